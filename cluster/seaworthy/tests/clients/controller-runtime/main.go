// A typical controller-runtime operator: it applies a Deployment for each Site.
//
// Usage: operator NAME PORT. It serves its webhooks at PORT with tls.crt and tls.key, and reconciles while it holds the lease.
package main

import (
	"context"
	"log"
	"os"
	"strconv"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	appsapply "k8s.io/client-go/applyconfigurations/apps/v1"
	coreapply "k8s.io/client-go/applyconfigurations/core/v1"
	metaapply "k8s.io/client-go/applyconfigurations/meta/v1"
	"k8s.io/client-go/kubernetes/scheme"
	"k8s.io/client-go/tools/leaderelection/resourcelock"
	"k8s.io/klog/v2"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/client"
	"sigs.k8s.io/controller-runtime/pkg/controller/controllerutil"
	metrics "sigs.k8s.io/controller-runtime/pkg/metrics/server"
	"sigs.k8s.io/controller-runtime/pkg/webhook"
)

const finalizer = "operator.example.com/site"

func main() {
	if len(os.Args) != 3 {
		log.Fatal("usage: operator NAME PORT")
	}
	if err := run(os.Args[1], os.Args[2]); err != nil {
		log.Fatal(err)
	}
}

func run(name, portText string) error {
	port, err := strconv.Atoi(portText)
	if err != nil {
		return err
	}
	ctrl.SetLogger(klog.Background())
	scheme.Scheme.AddKnownTypes(groupVersion, &Site{}, &SiteList{})
	metav1.AddToGroupVersion(scheme.Scheme, groupVersion)

	config := ctrl.GetConfigOrDie()
	lease, renew, retry := 6*time.Second, 4*time.Second, 500*time.Millisecond
	// Use a custom lock, because the manager's default would hold the lease under the host name.
	identity := resourcelock.ResourceLockConfig{Identity: name}
	lock, err := resourcelock.NewFromKubeconfig(resourcelock.LeasesResourceLock, "operator", "sites", identity, config, renew)
	if err != nil {
		return err
	}
	manager, err := ctrl.NewManager(config, ctrl.Options{
		LeaderElection:                      true,
		LeaderElectionResourceLockInterface: lock,
		LeaseDuration:                       &lease,
		RenewDeadline:                       &renew,
		RetryPeriod:                         &retry,
		Metrics:                             metrics.Options{BindAddress: "0"},
		WebhookServer:                       webhook.NewServer(webhook.Options{Host: "127.0.0.1", Port: port, CertDir: "."}),
	})
	if err != nil {
		return err
	}
	err = ctrl.NewWebhookManagedBy(manager, &Site{}).
		WithDefaulter(webhooks{}).WithDefaulterCustomPath("/default").
		WithValidator(webhooks{}).WithValidatorCustomPath("/validate").
		Complete()
	if err != nil {
		return err
	}
	err = ctrl.NewControllerManagedBy(manager).For(&Site{}).Owns(&appsv1.Deployment{}).
		Complete(reconciler{manager.GetClient(), name})
	if err != nil {
		return err
	}
	return manager.Start(ctrl.SetupSignalHandler())
}

type reconciler struct {
	client.Client
	name string
}

func (r reconciler) Reconcile(ctx context.Context, request ctrl.Request) (ctrl.Result, error) {
	site := &Site{}
	if err := r.Get(ctx, request.NamespacedName, site); err != nil {
		return ctrl.Result{}, client.IgnoreNotFound(err)
	}
	if site.DeletionTimestamp != nil {
		controllerutil.RemoveFinalizer(site, finalizer)
		return ctrl.Result{}, r.Update(ctx, site)
	}
	if controllerutil.AddFinalizer(site, finalizer) {
		return ctrl.Result{}, r.Update(ctx, site)
	}
	if err := r.Apply(ctx, deployment(site), client.FieldOwner("sites"), client.ForceOwnership); err != nil {
		return ctrl.Result{}, err
	}
	// The cache may not have the Deployment yet. When it arrives, the Site is requeued.
	owned := &appsv1.Deployment{}
	if err := r.Get(ctx, request.NamespacedName, owned); err != nil {
		return ctrl.Result{}, client.IgnoreNotFound(err)
	}
	site.Status = SiteStatus{Ready: owned.Status.ReadyReplicas, Operator: r.name}
	return ctrl.Result{}, r.Status().Update(ctx, site)
}

func deployment(site *Site) *appsapply.DeploymentApplyConfiguration {
	labels := map[string]string{"site": site.Name}
	owner := metaapply.OwnerReference().WithAPIVersion(groupVersion.String()).WithKind("Site").
		WithName(site.Name).WithUID(site.UID).WithController(true).WithBlockOwnerDeletion(true)
	pod := coreapply.PodSpec().WithContainers(coreapply.Container().WithName("web").WithImage(site.Spec.Image))
	return appsapply.Deployment(site.Name, site.Namespace).WithOwnerReferences(owner).WithSpec(
		appsapply.DeploymentSpec().WithReplicas(site.Spec.Replicas).
			WithSelector(metaapply.LabelSelector().WithMatchLabels(labels)).
			WithTemplate(coreapply.PodTemplateSpec().WithLabels(labels).WithSpec(pod)))
}
