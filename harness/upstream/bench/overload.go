package main

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"k8s.io/client-go/rest"
)

const (
	overloadServers = 3
	loadNamespaces  = 50
	fillers         = 48 // enough concurrent writes to share syncs of the log
)

// addOverload adds a step for each case, so that a cluster that does not recover fails only its own.
func (o *options) addOverload(cases string, clients, nodes counts) error {
	add := func(name string, count int, measure func(r *run, count int) error) {
		count = o.scaled(count)
		name = fmt.Sprintf("overload-%s-%d", name, count)
		o.steps = append(o.steps, step{name, []string{seaworthy, kubernetes}, 1, func(r *run) error { return measure(r, count) }})
	}
	times := func(count int) int { return int(float64(count) * o.scale) }
	for name := range strings.SplitSeq(cases, ",") {
		switch name {
		case "lists":
			clients := clients.or(o.scaled(30), o.scaled(300), o.scaled(1000))
			add(name, times(1500), func(r *run, pods int) error { return listStorms(r, pods, clients) })
		case "secrets":
			add(name, times(210), largeSecrets)
		case "volumes":
			add(name, times(10_000), boundVolumes)
		case "watches":
			for _, count := range nodes.or(times(o.watchingNodes)) {
				add(name, count, nodeWatches)
			}
		default:
			return fmt.Errorf("unknown case %q; see `cargo benchmark --help`", name)
		}
	}
	return nil
}

// listStorms has each number of clients of one service account list all pods.
func listStorms(r *run, pods int, clientCounts []int) error {
	if err := r.start(overloadServers); err != nil {
		return err
	}
	if err := r.allowReading("system:serviceaccounts:default"); err != nil {
		return err
	}
	if err := r.createPods(pods, 20, func(int) string { return "" }); err != nil {
		return err
	}
	clients, err := r.newAccount("storm", slices.Max(clientCounts))
	if err != nil {
		return err
	}
	others, err := r.newAccount("other", overloadServers)
	if err != nil {
		return err
	}
	for _, count := range clientCounts {
		r.settle()
		if failure := r.listStorm(clients[:count], others); failure != nil {
			err = errors.Join(err, fmt.Errorf("%d clients: %w", count, failure))
		}
	}
	return err
}

// newAccount returns connected clients of a new service account. They ask for gzip, and never decompress it.
func (r *run) newAccount(name string, count int) ([]*client, error) {
	if err := r.createAccount(name); err != nil {
		return nil, err
	}
	response, err := r.admin.do("POST", core+"serviceaccounts/"+name+"/token",
		[]byte(`{"apiVersion":"authentication.k8s.io/v1","kind":"TokenRequest","spec":{}}`))
	if err != nil {
		return nil, err
	}
	config := rest.AnonymousClientConfig(r.config)
	config.BearerToken = field(response, "token")
	clients := make([]*client, count)
	for i := range clients {
		if clients[i], err = r.newClientFor(config, i); err != nil {
			return nil, err
		}
		clients[i].header = http.Header{"Accept-Encoding": {"gzip"}}
		if err := r.until(r.recoveryLimit, func() error { return clients[i].send("GET", core+"pods", nil) }); err != nil {
			return nil, err
		}
	}
	return clients, nil
}

func (r *run) createAccount(name string) error {
	return r.create(r.admin, core+"serviceaccounts", fmt.Appendf(nil,
		`{"apiVersion":"v1","kind":"ServiceAccount","metadata":{"name":%q}}`, name))
}

func (r *run) listStorm(clients, others []*client) error {
	o, err := r.newObserver(fmt.Sprintf("%d clients: ", len(clients)))
	if err != nil {
		return err
	}
	list := func(clients []*client) *load {
		l := r.newLoad()
		for i, c := range clients {
			l.repeat(time.Second*time.Duration(i)/time.Duration(len(clients)), time.Second, func(ctx context.Context) error {
				return c.within(ctx).send("GET", "/api/v1/pods?resourceVersion=0", nil)
			})
		}
		return l
	}
	writes, storm, other := r.newLoad(), list(clients), list(others)
	for _, admin := range o.admins {
		keepWriting(writes, admin)
	}
	r.record(o.prefix+"server CPU", "% of a core", 100*r.cores(r.loadTime))
	ended := time.Now()
	stopLoads(writes, other, storm)
	storm.report(o.prefix+"lists", nil, nil)
	other.report(o.prefix+"another account's lists", nil, nil)
	writes.report(o.prefix+"administrator's writes", []aim{stormLatency}, []aim{longestWrite})
	return errors.Join(o.awaitRecovery(ended, o.firstPod()), o.reportLeaders(0))
}

// largeSecrets restarts a cluster with Secrets of 1 MB in one namespace.
func largeSecrets(r *run, count int) error {
	if err := r.start(overloadServers); err != nil {
		return err
	}
	for i := range count {
		if err := r.create(r.admin, core+"secrets", fmt.Appendf(nil,
			`{"apiVersion":"v1","kind":"Secret","metadata":{"name":"large-%d"},"data":{"text":"%s"}}`,
			i, base64.StdEncoding.EncodeToString([]byte(randomText(1e6))))); err != nil {
			return err
		}
	}
	return r.restart(nil)
}

// boundVolumes restarts a cluster with bound volumes and claims. It binds them itself while no controllers run, because
// Kubernetes binds one at a time.
func boundVolumes(r *run, count int) (err error) {
	if r.system == kubernetes {
		err = r.startKubernetes(overloadServers, "")
	} else {
		err = r.startServers(overloadServers, "--disable", "*")
	}
	if err != nil {
		return err
	}
	if err := r.createNamespaces(); err != nil {
		return err
	}
	// Otherwise the first pod would also wait for a controller to create its account.
	if err := r.createAccount("default"); err != nil {
		return err
	}
	if err := r.populate(count, r.createBoundVolume); err != nil {
		return err
	}
	return r.restart(nil)
}

func (r *run) createBoundVolume(c *client, i int) error {
	const volumes, modes, size = "/api/v1/persistentvolumes", `"accessModes":["ReadWriteOnce"]`, `{"storage":"1Gi"}`
	name, claims := fmt.Sprint("data-", i), "/api/v1/namespaces/"+loadNamespace(i)+"/persistentvolumeclaims"
	createBound := func(path, status string, object []byte) (uid string, err error) {
		if err := r.create(c, path, object); err != nil {
			return "", err
		}
		err = r.until(r.recoveryLimit, func() error {
			response, err := c.do("PATCH", path+"/"+name+"/status", []byte(`{"status":{"phase":"Bound"`+status+`}}`))
			uid = field(response, "uid")
			return err
		})
		return uid, err
	}
	uid, err := createBound(claims, ","+modes+`,"capacity":`+size, fmt.Appendf(nil,
		`{"apiVersion":"v1","kind":"PersistentVolumeClaim","metadata":{"name":%q,"annotations":{"pv.kubernetes.io/bind-completed":"yes"}},
		"spec":{"volumeName":%[1]q,"storageClassName":"",%s,"resources":{"requests":%s}}}`, name, modes, size))
	if err != nil {
		return err
	}
	_, err = createBound(volumes, "", fmt.Appendf(nil,
		`{"apiVersion":"v1","kind":"PersistentVolume","metadata":{"name":%q},"spec":{%s,"capacity":%s,
		"csi":{"driver":"csi.example.com","volumeHandle":%[1]q},
		"claimRef":{"apiVersion":"v1","kind":"PersistentVolumeClaim","name":%[1]q,"namespace":%[4]q,"uid":%[5]q}}}`,
		name, modes, size, loadNamespace(i), uid))
	return err
}

// allowReading lets a group list and watch everything.
func (r *run) allowReading(group string) error {
	const version = "rbac.authorization.k8s.io/v1"
	return errors.Join(
		r.create(r.admin, "/apis/"+version+"/clusterroles", fmt.Appendf(nil,
			`{"apiVersion":%q,"kind":"ClusterRole","metadata":{"name":"reader"},
			"rules":[{"apiGroups":["*"],"resources":["*"],"verbs":["list","watch"]}]}`, version)),
		r.create(r.admin, "/apis/"+version+"/clusterrolebindings", fmt.Appendf(nil,
			`{"apiVersion":%q,"kind":"ClusterRoleBinding","metadata":{"name":"reader"},
			"roleRef":{"kind":"ClusterRole","name":"reader"},"subjects":[{"kind":"Group","name":%q}]}`, version, group)))
}

// createPods names a scheduler that does not exist, so that pods without a node never change.
func (r *run) createPods(count, variables int, node func(pod int) string) error {
	if err := r.createNamespaces(); err != nil {
		return err
	}
	env := make([]string, variables)
	for i := range env {
		env[i] = fmt.Sprintf(`{"name":"VARIABLE_%d","value":%q}`, i, randomText(32))
	}
	return r.populate(count, func(c *client, i int) error {
		return r.create(c, "/api/v1/namespaces/"+loadNamespace(i)+"/pods", fmt.Appendf(nil,
			`{"apiVersion":"v1","kind":"Pod","metadata":{"name":%q},"spec":{"schedulerName":"none","nodeName":%q,
			"containers":[{"name":"web","image":"hollow/web:1","env":[%s]}]}}`, podName(i), node(i), strings.Join(env, ",")))
	})
}

func (r *run) createNamespaces() error {
	return together(loadNamespaces, func(i int) error {
		return r.create(r.admin, "/api/v1/namespaces", fmt.Appendf(nil,
			`{"apiVersion":"v1","kind":"Namespace","metadata":{"name":%q}}`, loadNamespace(i)))
	})
}

func loadNamespace(object int) string { return fmt.Sprint("load-", object%loadNamespaces) }

func (r *run) populate(count int, create func(c *client, number int) error) error {
	clients, err := r.newClients(min(count, fillers))
	if err != nil {
		return err
	}
	return share(clients, count, create)
}

// create retries, because filling a cluster can already overload it.
func (r *run) create(c *client, path string, object []byte) error {
	return r.until(r.recoveryLimit, func() error { return ignoreConflict(c.send("POST", path, object)) })
}

func ignoreConflict(err error) error {
	if hasStatus(err, http.StatusConflict) {
		return nil
	}
	return err
}
