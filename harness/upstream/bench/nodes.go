package main

import (
	"fmt"
	"log"
	"maps"
	"os"
	"slices"
	"sync"
	"time"

	corev1 "k8s.io/api/core/v1"
)

const (
	density           = 30 // pods for each node, as in upstream's largest cluster: 150,000 on 5,000
	nodesPerNamespace = 100
)

// nodes fills hollow nodes with pods at an even pace, and measures the latencies that upstream has objectives for.
func nodes(r *run, count int) error {
	began := time.Now()
	if err := r.startUp(count); err != nil {
		return err
	}
	r.record("all nodes ready", "s", time.Since(began).Seconds())
	for i := 0; i < count; i += nodesPerNamespace {
		body := fmt.Appendf(nil, `{"apiVersion":"v1","kind":"Namespace","metadata":{"name":%q}}`, namespace(i))
		if err := r.admin.send("POST", "/api/v1/namespaces", body); err != nil {
			return err
		}
	}
	source, err := r.podSource(protobufType)
	if err != nil {
		return err
	}
	f := &filling{run: r, due: map[string]time.Time{}, starts: map[string]time.Duration{}, calls: map[string][]time.Duration{}}
	if _, err := startInformer(r.ctx, source, f.observe); err != nil {
		return err
	}
	r.settle()
	idleTime := r.fillTime / 30 // One heartbeat of each node.
	r.idle("idle without pods", idleTime)
	spent, err := r.measure(func() error { return f.fill(count) })
	f.report(count * density)
	r.record("CPU while pods start", "% of a core", 100*float64(spent.server)/float64(spent.wall))
	r.settle()
	r.idle(fmt.Sprintf("idle with %d pods", count*density), idleTime)
	if err != nil {
		return err
	}
	files, err := os.ReadDir(fmt.Sprintf("/proc/%d/fd", r.pids[0]))
	if err != nil {
		return err
	}
	r.record("open files", "", float64(len(files)))
	ready, err := r.readyNodes()
	if err == nil {
		r.record("nodes not ready at the end", "", float64(count-ready), losses)
	}
	return err
}

func namespace(deployment int) string { return fmt.Sprint("load-", deployment/nodesPerNamespace) }

// filling holds the observations of a cluster that is being filled.
type filling struct {
	*run
	lock   sync.Mutex
	due    map[string]time.Time       // by Deployment
	starts map[string]time.Duration   // by pod
	calls  map[string][]time.Duration // by kind of call
	failed int
}

func (f *filling) fill(deployments int) error {
	probes := int(10 * f.fillTime.Seconds())
	var all sync.WaitGroup
	f.pace(&all, "create a Deployment", deployments, func(i int) error {
		name := fmt.Sprint("web-", i)
		f.lock.Lock()
		f.due[name] = time.Now()
		f.lock.Unlock()
		return f.admin.createDeployment(namespace(i), name, density)
	})
	f.pace(&all, "create a Service", deployments, func(i int) error { return f.admin.createService(namespace(i), fmt.Sprint("web-", i)) })
	f.pace(&all, "create a ConfigMap", probes, func(i int) error {
		return f.admin.send("POST", core+"configmaps", configMap(fmt.Sprint("probe-", i), "", i, kibibyte))
	})
	f.pace(&all, "get a Node", probes, func(int) error { return f.admin.send("GET", "/api/v1/nodes/hollow-1", nil) })
	f.pace(&all, "list a namespace's pods", probes/30, func(int) error {
		return f.admin.send("GET", "/api/v1/namespaces/"+namespace(0)+"/pods", nil)
	})
	all.Wait()
	return f.until(time.Minute, func() error {
		f.lock.Lock()
		defer f.lock.Unlock()
		if len(f.starts) < deployments*density {
			return fmt.Errorf("%d of %d pods have started", len(f.starts), deployments*density)
		}
		return nil
	})
}

// pace spreads calls evenly. None waits for another, so that a stall counts for all calls that are due during it.
func (f *filling) pace(all *sync.WaitGroup, name string, count int, call func(i int) error) {
	for i := range count {
		due := time.Now().Add(f.fillTime * time.Duration(i) / time.Duration(count))
		all.Go(func() {
			if !f.sleep(time.Until(due)) {
				return
			}
			err := call(i)
			f.lock.Lock()
			defer f.lock.Unlock()
			f.calls[name] = append(f.calls[name], time.Since(due))
			if err != nil {
				if f.failed++; f.failed == 1 {
					log.Print(err)
				}
			}
		})
	}
}

func (f *filling) observe(pod *corev1.Pod) {
	f.lock.Lock()
	defer f.lock.Unlock()
	if _, known := f.starts[pod.Name]; !known && pod.Status.Phase == corev1.PodRunning {
		f.starts[pod.Name] = time.Since(f.due[pod.Labels["app"]])
	}
}

func (f *filling) report(pods int) {
	f.lock.Lock()
	defer f.lock.Unlock()
	for _, name := range slices.Sorted(maps.Keys(f.calls)) {
		f.record(fmt.Sprintf("%s: p99 of %d", name, len(f.calls[name])), "ms", milliseconds(percentile(f.calls[name], 99)), callLatency)
	}
	if starts := slices.Collect(maps.Values(f.starts)); len(starts) > 0 {
		f.record("start of a pod: p50", "ms", milliseconds(percentile(starts, 50)))
		f.record("start of a pod: p99", "ms", milliseconds(percentile(starts, 99)), startLatency)
	}
	f.record("failed calls", "", float64(f.failed), losses)
	f.record("pods that did not start", "", float64(max(pods-len(f.starts), 0)), losses)
}
