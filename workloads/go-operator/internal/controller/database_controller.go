// Package controller reconciles Databases. Every branch on a Bug is a planted mistake; see bugs.go.
package controller

import (
	"context"
	"fmt"
	"slices"
	"sync"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller/controllerutil"

	seav1 "sea.example/database-operator/api/v1"
)

const finalizer = "sea.example/delete-claims"

type reconciler struct {
	client.Client
	// apiReader bypasses the cache.
	apiReader client.Reader
	pods      *executor

	bug Bug
	// pendingLogLevels holds the UIDs of Databases, for the bug workInMemory.
	pendingLogLevels sync.Map
}

// Setup adds the controller to a manager.
func Setup(manager ctrl.Manager, bug Bug) error {
	pods, err := newExecutor(manager.GetConfig())
	if err != nil {
		return err
	}
	return ctrl.NewControllerManagedBy(manager).
		For(&seav1.Database{}).
		Owns(&appsv1.StatefulSet{}).
		Owns(&batchv1.Job{}).
		Owns(&corev1.ConfigMap{}).
		Owns(&corev1.Secret{}).
		Owns(&corev1.Service{}).
		Complete(&reconciler{Client: manager.GetClient(), apiReader: manager.GetAPIReader(), pods: pods, bug: bug})
}

// Reconcile brings one Database up to date. It can be interrupted at any point, and repeated.
func (r *reconciler) Reconcile(ctx context.Context, request ctrl.Request) (ctrl.Result, error) {
	// After a restart, the cache can be older than what the operator has already acted on.
	reader := r.apiReader
	if r.bug == cachedDatabase {
		reader = r.Client
	}
	db := &seav1.Database{}
	if err := reader.Get(ctx, request.NamespacedName, db); err != nil {
		if r.bug == noFinalizer && apierrors.IsNotFound(err) {
			return ctrl.Result{}, r.deleteClaims(ctx, request.NamespacedName)
		}
		return ctrl.Result{}, client.IgnoreNotFound(err)
	}
	ctrl.LoggerFrom(ctx).Info("reconciling", "generation", db.Generation)
	if !db.DeletionTimestamp.IsZero() {
		return ctrl.Result{}, r.finalize(ctx, db)
	}
	if r.bug != noFinalizer && controllerutil.AddFinalizer(db, finalizer) {
		if err := r.Update(ctx, db); err != nil {
			return ctrl.Result{}, err
		}
	}
	if err := r.reconcileObjects(ctx, db); err != nil {
		return ctrl.Result{}, err
	}
	var set appsv1.StatefulSet
	if err := r.Get(ctx, request.NamespacedName, &set); err != nil || set.Status.ReadyReplicas != db.Spec.Replicas {
		// The next change of the StatefulSet queues the Database again.
		return ctrl.Result{}, client.IgnoreNotFound(err)
	}
	return ctrl.Result{}, r.reconcileMembers(ctx, db)
}

func (r *reconciler) finalize(ctx context.Context, db *seav1.Database) error {
	if !controllerutil.RemoveFinalizer(db, finalizer) {
		return nil
	}
	if err := r.deleteClaims(ctx, client.ObjectKeyFromObject(db)); err != nil {
		return err
	}
	return client.IgnoreNotFound(r.Update(ctx, db))
}

// deleteClaims deletes the claims of the StatefulSet, which have no owner.
func (r *reconciler) deleteClaims(ctx context.Context, db types.NamespacedName) error {
	return r.DeleteAllOf(ctx, &corev1.PersistentVolumeClaim{},
		client.InNamespace(db.Namespace), client.MatchingLabels(labels(db.Name)))
}

// reconcileObjects writes the objects that a Database owns.
func (r *reconciler) reconcileObjects(ctx context.Context, db *seav1.Database) error {
	if err := r.createOnce(ctx, passwordSecret(db)); err != nil {
		return err
	}
	if err := r.createSchemaJob(ctx, db); err != nil {
		return err
	}
	if r.bug == workInMemory {
		if err := r.rememberNewLogLevel(ctx, db); err != nil {
			return err
		}
	}
	for _, object := range []runtime.ApplyConfiguration{configMap(db), service(db), statefulSet(db)} {
		if err := r.Apply(ctx, object, client.FieldOwner("database-operator"), client.ForceOwnership); err != nil {
			return err
		}
	}
	return nil
}

func (r *reconciler) createSchemaJob(ctx context.Context, db *seav1.Database) error {
	if r.bug == blindRetry || r.bug == cachedJobs {
		return r.createSchemaJobWithGeneratedName(ctx, db)
	}
	return r.createOnce(ctx, schemaJob(db))
}

// createOnce creates an object unless it exists. Its fixed name prevents a duplicate, even if the cache is behind.
func (r *reconciler) createOnce(ctx context.Context, object client.Object) error {
	if err := r.Get(ctx, client.ObjectKeyFromObject(object), object); !apierrors.IsNotFound(err) {
		return err
	}
	return client.IgnoreAlreadyExists(r.Create(ctx, object))
}

// reconcileMembers runs the commands that the status does not record yet, and then records them. All commands are
// idempotent.
func (r *reconciler) reconcileMembers(ctx context.Context, db *seav1.Database) error {
	before := db.DeepCopy()
	if err := r.joinMembers(ctx, db); err != nil {
		return err
	}
	if err := r.setLogLevel(ctx, db); err != nil {
		return err
	}
	if equality.Semantic.DeepEqual(before.Status, db.Status) {
		return nil
	}
	return r.Status().Update(ctx, db)
}

func (r *reconciler) joinMembers(ctx context.Context, db *seav1.Database) error {
	var first int32
	if r.bug == onlyNewestMember && len(db.Status.Members) > 0 {
		first = db.Spec.Replicas - 1
	}
	for ordinal := first; ordinal < db.Spec.Replicas; ordinal++ {
		pod := fmt.Sprintf("%s-%d", db.Name, ordinal)
		if slices.Contains(db.Status.Members, pod) {
			continue
		}
		if err := r.pods.run(ctx, db.Namespace, pod, "dbctl", "join", db.Name); err != nil {
			return err
		}
		db.Status.Members = append(db.Status.Members, pod)
	}
	return nil
}

// setLogLevel changes the level of running members, which read the ConfigMap only when they start.
func (r *reconciler) setLogLevel(ctx context.Context, db *seav1.Database) error {
	due := db.Status.LogLevel != db.Spec.LogLevel
	if r.bug == workInMemory {
		_, due = r.pendingLogLevels.Load(db.UID)
	}
	if due {
		for _, pod := range db.Status.Members {
			err := r.pods.run(ctx, db.Namespace, pod, "dbctl", "set-log-level", db.Spec.LogLevel)
			if err != nil && r.bug == droppedError {
				ctrl.LoggerFrom(ctx).Error(err, "cannot set the log level")
			} else if err != nil {
				return err
			}
		}
	}
	r.pendingLogLevels.Delete(db.UID)
	db.Status.LogLevel = db.Spec.LogLevel
	return nil
}
