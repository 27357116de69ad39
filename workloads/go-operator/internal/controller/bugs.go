package controller

import (
	"context"
	"fmt"
	"slices"

	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/client-go/util/retry"
	"sigs.k8s.io/controller-runtime/pkg/client"

	seav1 "sea.example/database-operator/api/v1"
)

// Bug selects a planted bug by the kind of fault that shows it. The zero value selects none.
type Bug string

const (
	// Only the process remembers that the pods still need a new log level.
	workInMemory Bug = "kill"
	// A command that fails is logged, and recorded as done.
	droppedError Bug = "fail"
	// The creation of a Job with a generated name is repeated after an error, although it may have succeeded.
	blindRetry Bug = "lost"
	// A Job with a generated name is created whenever the cache has none.
	cachedJobs Bug = "late"
	// The claims are deleted in response to the deletion event, without a finalizer.
	noFinalizer Bug = "missed"
	// Only the newest pod joins, because the webhook admits one new member at a time.
	onlyNewestMember Bug = "coalesced"
	// The Database is read from the cache, where it can be a terminating predecessor of the same name.
	cachedDatabase Bug = "stale"
)

// Set parses the value of a flag.
func (b *Bug) Set(value string) error {
	bugs := []Bug{workInMemory, droppedError, blindRetry, cachedJobs, noFinalizer, onlyNewestMember, cachedDatabase}
	if !slices.Contains(bugs, Bug(value)) {
		return fmt.Errorf("must be one of %v", bugs)
	}
	*b = Bug(value)
	return nil
}

// rememberNewLogLevel notes that the ConfigMap is about to change.
func (r *reconciler) rememberNewLogLevel(ctx context.Context, db *seav1.Database) error {
	var current corev1.ConfigMap
	if err := r.apiReader.Get(ctx, client.ObjectKeyFromObject(db), &current); client.IgnoreNotFound(err) != nil {
		return err
	}
	if current.Data[logLevelKey] != db.Spec.LogLevel {
		r.pendingLogLevels.Store(db.UID, true)
	}
	return nil
}

// createSchemaJobWithGeneratedName creates the Job unless it finds one by its labels.
func (r *reconciler) createSchemaJobWithGeneratedName(ctx context.Context, db *seav1.Database) error {
	reader := r.apiReader
	if r.bug == cachedJobs {
		reader = r.Client
	}
	var jobs batchv1.JobList
	err := reader.List(ctx, &jobs, client.InNamespace(db.Namespace), client.MatchingLabels(labels(db.Name)))
	if err != nil || len(jobs.Items) > 0 {
		return err
	}
	job := schemaJob(db)
	job.GenerateName = job.Name + "-"
	job.Name = ""
	if r.bug == blindRetry {
		return retry.OnError(retry.DefaultBackoff, isTransient, func() error { return r.Create(ctx, job) })
	}
	return r.Create(ctx, job)
}

func isTransient(err error) bool {
	return apierrors.IsInternalError(err) || apierrors.IsTimeout(err)
}
