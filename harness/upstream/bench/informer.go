package main

import (
	"context"
	"fmt"
	goruntime "runtime"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
)

// informers measures the CPU time of the server and of client-go, for filling an informer and for events.
func (r *run) informers(writers []*client, pods int) error {
	for round, encoding := range encodings {
		source, err := r.podSource(encoding.accept)
		if err != nil {
			return err
		}
		version := ""
		err = r.measureBothEnds("informer sync in "+encoding.name, func() error {
			ctx, stop := context.WithCancel(r.ctx)
			defer stop()
			informer, err := startInformer(ctx, source, func(*corev1.Pod) {})
			if err != nil {
				return err
			}
			if cached := len(informer.GetStore().ListKeys()); cached != pods {
				return fmt.Errorf("the informer has %d of %d pods", cached, pods)
			}
			version = informer.LastSyncResourceVersion()
			return nil
		})
		if err != nil {
			return err
		}
		// The writes come before the watch, so that their CPU time is not counted.
		events := pods / 10
		patch := func(c *client, i int) error { return c.send("PATCH", core+"pods/"+podName(i), labelPatch(round)) }
		if err := share(writers, events, patch); err != nil {
			return err
		}
		name := fmt.Sprintf("%d events in %s", events, encoding.name)
		if err := r.measureBothEnds(name, func() error { return receive(r.ctx, source, version, events) }); err != nil {
			return err
		}
	}
	return nil
}

func (r *run) measureBothEnds(name string, work func() error) error {
	goruntime.GC()
	r.settle()
	spent, err := r.measure(work)
	if err == nil {
		r.record(name+": server CPU", "ms", milliseconds(spent.server))
		r.record(name+": client CPU", "ms", milliseconds(spent.client))
		r.record(name+": CPU of both", "ms", milliseconds(spent.server+spent.client))
	}
	return err
}

// podSource lists and watches all pods. A clientset would do the same, and takes minutes to compile.
func (r *run) podSource(accept string) (*cache.ListWatch, error) {
	scheme := runtime.NewScheme()
	if err := corev1.AddToScheme(scheme); err != nil {
		return nil, err
	}
	config := rest.CopyConfig(r.config)
	config.APIPath, config.GroupVersion = "/api", &corev1.SchemeGroupVersion
	config.NegotiatedSerializer = serializer.NewCodecFactory(scheme).WithoutConversion()
	config.AcceptContentTypes, config.QPS, config.DisableCompression = accept, -1, true
	client, err := rest.RESTClientFor(config)
	return cache.NewListWatchFromClient(client, "pods", metav1.NamespaceAll, fields.Everything()), err
}

// startInformer returns once the informer has synced. It passes each version of a pod to observe, one at a time.
func startInformer(ctx context.Context, source *cache.ListWatch, observe func(*corev1.Pod)) (cache.SharedInformer, error) {
	informer := cache.NewSharedInformer(source, &corev1.Pod{}, 0)
	if _, err := informer.AddEventHandler(cache.ResourceEventHandlerFuncs{
		AddFunc:    func(pod any) { observe(pod.(*corev1.Pod)) },
		UpdateFunc: func(_, pod any) { observe(pod.(*corev1.Pod)) },
	}); err != nil {
		return nil, err
	}
	go informer.RunWithContext(ctx)
	cache.WaitForCacheSync(ctx.Done(), informer.HasSynced)
	return informer, context.Cause(ctx)
}

func receive(ctx context.Context, source *cache.ListWatch, version string, events int) error {
	watcher, err := source.WatchWithContext(ctx, metav1.ListOptions{ResourceVersion: version})
	if err != nil {
		return err
	}
	defer watcher.Stop()
	for i := range events {
		if event := <-watcher.ResultChan(); event.Type != "MODIFIED" {
			return fmt.Errorf("the watch broke after %d of %d events: %.300s", i, events, fmt.Sprint(event))
		}
	}
	return nil
}
