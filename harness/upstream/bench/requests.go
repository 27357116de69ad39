package main

import (
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"slices"
	"time"
)

// requests measures each verb on one server.
func requests(r *run) error {
	if err := r.start(1); err != nil {
		return err
	}
	return r.verbs([]int{1, 16, 128}, func(s sample) {
		if s.verb == "get" {
			r.recordSample(s, nil, []aim{getCPU})
		} else {
			r.recordSample(s, []aim{writeRate}, []aim{writeCPU})
		}
	})
}

// servers measures each verb on three servers.
func servers(r *run) error {
	if err := r.start(3); err != nil {
		return err
	}
	r.idle("idle and empty", r.requestTime)
	return r.verbs([]int{18}, func(s sample) { r.recordSample(s, nil, nil) })
}

// etcd measures each verb on an etcd that kubernetes.sh has started. In Seaworthy's turn kube-apiserver is idle and not counted.
func etcd(r *run) error {
	if err := r.startKubernetes(1, ""); err != nil {
		return err
	}
	if r.system == seaworthy {
		r.pids = slices.Clone(r.etcdPids)
		if err := r.startUp(0, "--etcd-endpoints", "http://"+address(kubernetesPort+1, 0)); err != nil {
			return err
		}
	}
	r.settle()
	return r.verbs([]int{16}, func(s sample) {
		var aims []aim
		if s.verb != "get" {
			aims = []aim{etcdWrites}
		}
		r.record(s.name, perSecond, rate(len(s.latencies), s.wall))
		r.record(s.name+": without etcd's CPU", perCPUSecond, rate(len(s.latencies), s.server-s.etcd), aims...)
		r.record(s.name+": with etcd's CPU", perCPUSecond, rate(len(s.latencies), s.server))
	})
}

// large measures the memory that the history of a large object takes.
func large(r *run) error {
	if err := r.start(1); err != nil {
		return err
	}
	text, updates, peak := randomText(1e6), r.scaled(1000), 0.0
	if err := r.admin.send("POST", core+"configmaps", configMap("large", "", 0, text)); err != nil {
		return err
	}
	spent, err := r.measure(func() error {
		for i := range updates {
			if err := r.admin.send("PUT", core+"configmaps/large", configMap("large", "", i+1, text)); err != nil {
				return err
			}
			peak = max(peak, r.memory())
		}
		return nil
	})
	if err != nil {
		return err
	}
	name := fmt.Sprintf("%d updates of 1 MB", updates)
	r.record(name, perSecond, rate(updates, spent.wall))
	r.record(name+": peak memory", "MB", peak)
	r.record(name+": memory afterwards", "MB", r.memory(), historyMemory)
	return nil
}

// sample is the measurement of one verb with one number of clients.
type sample struct {
	cost
	verb, name string
	latencies  []time.Duration
}

func (r *run) recordSample(s sample, rateAims, cpuAims []aim) {
	r.record(s.name, perSecond, rate(len(s.latencies), s.wall), rateAims...)
	r.record(s.name+": p99", "ms", milliseconds(percentile(s.latencies, 99)))
	r.record(s.name+": server CPU", "µs", microsecondsEach(s.server, len(s.latencies)), cpuAims...)
}

// verbs has each number of clients create, get, update and patch ConfigMaps for a fixed time, and delete all of them.
func (r *run) verbs(clientCounts []int, report func(sample)) error {
	for _, count := range clientCounts {
		clients, err := r.newClients(count)
		if err != nil {
			return err
		}
		owners := make([]owner, count)
		for i := range owners {
			owners[i] = owner{client: clients[i], number: i}
		}
		for _, verb := range []string{"create", "get", "update", "patch", "delete"} {
			latencies := make([][]time.Duration, count)
			spent, err := r.measure(func() error {
				deadline := time.Now().Add(r.requestTime)
				return together(count, func(i int) (err error) {
					latencies[i], err = owners[i].repeat(verb, deadline)
					return err
				})
			})
			if err != nil {
				return err
			}
			report(sample{spent, verb, fmt.Sprintf("%s, %d at once", verb, count), slices.Concat(latencies...)})
		}
	}
	return nil
}

// owner is a client with the versions of its own ConfigMaps, so that no request conflicts.
type owner struct {
	*client
	number   int
	versions []string
}

func (o *owner) repeat(verb string, deadline time.Time) (latencies []time.Duration, err error) {
	for done := false; !done && err == nil; {
		began := time.Now()
		err = o.request(verb, len(latencies))
		latencies = append(latencies, time.Since(began))
		if verb == "delete" {
			done = len(latencies) == len(o.versions)
		} else {
			done = time.Now().After(deadline)
		}
	}
	return latencies, err
}

func (o *owner) request(verb string, i int) (err error) {
	if verb == "create" {
		o.versions = append(o.versions, "")
	}
	at := i % len(o.versions)
	name := fmt.Sprintf("load-%d-%d", o.number, at)
	path := core + "configmaps/" + name
	var response []byte
	switch verb {
	case "create":
		response, err = o.do("POST", core+"configmaps", configMap(name, "", i, kibibyte))
	case "update":
		response, err = o.do("PUT", path, configMap(name, o.versions[at], i+1, kibibyte))
	case "get":
		return o.send("GET", path, nil)
	case "patch":
		return o.send("PATCH", path, labelPatch(i))
	case "delete":
		return o.send("DELETE", path, nil)
	}
	o.versions[at] = field(response, "resourceVersion")
	return err
}

var kibibyte = randomText(1024)

// configMap includes a number, because servers do not store an update that changes nothing.
func configMap(name, version string, number int, text string) []byte {
	return fmt.Appendf(nil, `{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"%s","resourceVersion":"%s"},`+
		`"data":{"number":"%d","text":"%s"}}`, name, version, number, text)
}

func labelPatch(number int) []byte {
	return fmt.Appendf(nil, `{"metadata":{"labels":{"number":"%d"}}}`, number)
}

// randomText returns text that compression hardly shrinks.
func randomText(length int) string {
	data := make([]byte, length)
	rand.Read(data)
	return base64.URLEncoding.EncodeToString(data)[:length]
}
