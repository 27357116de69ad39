package main

import (
	"bufio"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"
)

// watch sends the updates of one ConfigMap to many watchers: first as fast as one client writes, then at two rates. The
// second is near Kubernetes' limit on two cores, so that latencies under load are compared at the same rate.
func watch(r *run) error {
	if err := r.start(1); err != nil {
		return err
	}
	watchers, err := r.newClients(r.scaled(500))
	if err != nil {
		return err
	}
	updates := r.scaled(200)
	for i, test := range []struct {
		name string
		pace time.Duration
	}{{"unpaced", 0}, {"20 updates a second", 50 * time.Millisecond}, {"50 updates a second", 20 * time.Millisecond}} {
		spent, latencies, err := r.fanOut(fmt.Sprint("watched-", i), watchers, updates, test.pace)
		if err != nil {
			return err
		}
		name, events := fmt.Sprintf("event at %d watchers, %s", len(watchers), test.name), updates*len(watchers)
		r.record(name, perSecond, rate(events, spent.wall))
		r.record(name+": p99 to the last watcher", "ms", milliseconds(percentile(latencies, 99)))
		r.record(name+": server CPU", "µs", microsecondsEach(spent.server, events), eventCPU)
	}
	return nil
}

// fanOut returns the time that each update took to reach the last watcher.
func (r *run) fanOut(name string, watchers []*client, updates int, pace time.Duration) (cost, []time.Duration, error) {
	created, err := r.admin.do("POST", core+"configmaps", configMap(name, "", 0, kibibyte))
	if err != nil {
		return cost{}, nil, err
	}
	version := field(created, "resourceVersion")
	written, arrived := make([]time.Time, updates), make([][]time.Time, updates)
	for i := range arrived {
		arrived[i] = make([]time.Time, len(watchers))
	}
	var listening, finished sync.WaitGroup
	for w, watcher := range watchers {
		listening.Add(1)
		finished.Go(func() {
			begun := sync.OnceFunc(listening.Done)
			defer begun()
			if err := watcher.follow(version, updates, begun, func(i int) { arrived[i][w] = time.Now() }); err != nil {
				r.fail(err)
			}
		})
	}
	listening.Wait()
	spent, err := r.measure(func() error {
		for i := range updates {
			written[i] = time.Now()
			if err := r.admin.send("PUT", core+"configmaps/"+name, configMap(name, "", i+1, kibibyte)); err != nil {
				return err
			}
			r.sleep(pace - time.Since(written[i]))
		}
		finished.Wait()
		return nil
	})
	if err != nil {
		return cost{}, nil, err
	}
	latencies := make([]time.Duration, updates)
	for i := range latencies {
		latencies[i] = slices.MaxFunc(arrived[i], time.Time.Compare).Sub(written[i])
	}
	return spent, latencies, nil
}

// follow watches until it has seen all updates. A server may end the watch of a slow client, which then resumes.
func (c *client) follow(version string, updates int, begun func(), seen func(update int)) error {
	update := 0
	for range updates {
		body, err := c.open("GET", core+"configmaps?watch=true&resourceVersion="+version, nil)
		if err != nil {
			return err
		}
		defer body.Close()
		begun()
		for events := bufio.NewScanner(body); events.Scan() && events.Err() == nil; {
			if field(events.Bytes(), "type") != "MODIFIED" {
				return fmt.Errorf("watch from %s: %.300s", version, events.Bytes())
			}
			version = field(events.Bytes(), "resourceVersion")
			seen(update)
			if update++; update == updates {
				return nil
			}
		}
	}
	return errors.New("the server keeps ending a watch")
}
