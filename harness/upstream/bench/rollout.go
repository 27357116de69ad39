package main

import (
	"context"
	"fmt"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// rollout measures the time until the pods of a Deployment are created and bound. The nodes have no agents.
func rollout(r *run) error {
	if err := r.start(1); err != nil {
		return err
	}
	if err := r.registerNodes(r.scaled(100)); err != nil {
		return err
	}
	source, err := r.podSource(protobufType)
	if err != nil {
		return err
	}
	replicas, bound := r.scaled(3000), map[string]bool{}
	pending, finish := context.WithCancel(r.ctx)
	defer finish()
	if _, err := startInformer(pending, source, func(pod *corev1.Pod) {
		if pod.Spec.NodeName != "" {
			bound[pod.Name] = true
		}
		if len(bound) == replicas {
			finish()
		}
	}); err != nil {
		return err
	}
	r.settle()
	spent, err := r.measure(func() error {
		err := r.admin.createDeployment("default", "web", replicas)
		if err == nil {
			<-pending.Done()
		}
		return err
	})
	if err != nil {
		return err
	}
	name := fmt.Sprintf("%d pods created and bound", replicas)
	r.record(name, "s", spent.wall.Seconds(), rolloutTime)
	r.record(name+": server CPU", "s", spent.server.Seconds())
	return nil
}

// registerNodes creates ready Nodes, and keeps them ready until the run ends.
func (r *run) registerNodes(count int) error {
	admin := r.admin
	for i := range count {
		if err := admin.send("POST", "/api/v1/nodes", readyNode(i)); err != nil {
			return err
		}
		if err := admin.send("POST", leases, lease(i)); err != nil {
			return err
		}
	}
	go func() {
		for i := 0; r.sleep(10 * time.Second / time.Duration(count)); i = (i + 1) % count {
			if err := admin.send("PATCH", fmt.Sprint(leases, "/node-", i), lease(i)); err != nil {
				r.fail(err)
			}
		}
	}()
	return r.awaitNodes(count)
}

func readyNode(i int) []byte {
	return fmt.Appendf(nil, `{"apiVersion":"v1","kind":"Node","metadata":{"name":"node-%d","labels":{"kubernetes.io/hostname":"node-%[1]d"}},
		"status":{"capacity":%s,"allocatable":%[2]s,"conditions":[{"type":"Ready","status":"True"}]}}`,
		i, `{"cpu":"4","memory":"16Gi","pods":"110"}`)
}

const leases = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"

func lease(i int) []byte {
	return fmt.Appendf(nil, `{"apiVersion":"coordination.k8s.io/v1","kind":"Lease","metadata":{"name":"node-%d"},
		"spec":{"leaseDurationSeconds":40,"renewTime":%q}}`, i, time.Now().UTC().Format(metav1.RFC3339Micro))
}

// growth compares the CPU time that a Deployment behind a Service takes to become ready, at two sizes.
func growth(r *run) error {
	const podsPerNode = 50
	var cpu [2]float64
	for i, nodes := range []int{r.scaled(10), 10 * r.scaled(10)} {
		if err := r.startUp(nodes); err != nil {
			return err
		}
		if err := r.admin.createService("default", "web"); err != nil {
			return err
		}
		r.settle()
		replicas := nodes * podsPerNode
		spent, err := r.measure(func() error {
			if err := r.admin.createDeployment("default", "web", replicas); err != nil {
				return err
			}
			return r.until(stepTimeout, func() error { return r.admin.checkServing("web", replicas) })
		})
		if err != nil {
			return err
		}
		name := fmt.Sprintf("%d pods ready on %d nodes", replicas, nodes)
		cpu[i] = spent.server.Seconds()
		r.record(name, "s", spent.wall.Seconds())
		r.record(name+": CPU", "s", cpu[i])
		r.record(name+": memory", "MB", r.memory())
		r.stop()
	}
	r.record("CPU for ten times the size", "×", cpu[1]/cpu[0], growthCPU)
	return nil
}

// checkServing fails unless all replicas are ready in the Deployment's status and in the EndpointSlices.
func (c *client) checkServing(name string, replicas int) error {
	var deployment struct{ Status struct{ ReadyReplicas int } }
	if err := c.get("/apis/apps/v1/namespaces/default/deployments/"+name, &deployment); err != nil {
		return err
	}
	if ready := deployment.Status.ReadyReplicas; ready < replicas {
		return fmt.Errorf("%d of %d pods are ready", ready, replicas)
	}
	var list struct {
		Items []struct {
			Endpoints []struct{ Conditions struct{ Ready bool } }
		}
	}
	if err := c.get("/apis/discovery.k8s.io/v1/endpointslices?labelSelector=kubernetes.io/service-name%3D"+name, &list); err != nil {
		return err
	}
	ready := 0
	for _, slice := range list.Items {
		for _, endpoint := range slice.Endpoints {
			if endpoint.Conditions.Ready {
				ready++
			}
		}
	}
	if ready < replicas {
		return fmt.Errorf("%d of %d endpoints are ready", ready, replicas)
	}
	return nil
}

// createDeployment declares no port, for which each hollow pod would take a file descriptor.
func (c *client) createDeployment(namespace, name string, replicas int) error {
	return c.send("POST", "/apis/apps/v1/namespaces/"+namespace+"/deployments", fmt.Appendf(nil,
		`{"apiVersion":"apps/v1","kind":"Deployment","metadata":{"name":%q},"spec":{"replicas":%d,
		"selector":{"matchLabels":{"app":%[1]q}},"template":{"metadata":{"labels":{"app":%[1]q}},"spec":{"containers":[
		{"name":"web","image":"hollow/web:1","resources":{"requests":{"cpu":"10m","memory":"10Mi"}}}]}}}}`, name, replicas))
}

func (c *client) createService(namespace, name string) error {
	return c.send("POST", "/api/v1/namespaces/"+namespace+"/services", fmt.Appendf(nil,
		`{"apiVersion":"v1","kind":"Service","metadata":{"name":%q},"spec":{"selector":{"app":%[1]q},"ports":[{"port":80}]}}`, name))
}
