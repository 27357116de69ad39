package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"
)

// run is one step on one system in one round.
type run struct {
	niceness int // of the servers

	*options
	results           *results
	step, system, dir string
	round             int
	ctx               context.Context
	fail              context.CancelCauseFunc // ends the run's requests and waits
	cluster
}

func (r *run) execute(ctx context.Context, step func(*run) error) error {
	limit := stepTimeout * time.Duration(max(r.scale, float64(r.mostNodes)/nodesPerTimeout, 1))
	ctx, cancel := context.WithTimeoutCause(ctx, limit, fmt.Errorf("not finished after %v", limit))
	defer cancel()
	r.ctx, r.fail = context.WithCancelCause(ctx)
	defer r.stop()
	defer r.fail(nil)
	if err := os.MkdirAll(r.dir, 0o700); err != nil {
		return err
	}
	err := step(r)
	return cmp.Or(err, context.Cause(r.ctx))
}

// record adds a figure, unless the run has failed. The figure counts towards the aims that are given.
func (r *run) record(name, unit string, value float64, aims ...aim) {
	if r.ctx.Err() == nil {
		r.results.Figures = append(r.results.Figures, figure{r.step, name, unit, r.system, r.round, value, aims})
	}
}

// cost is the wall time and the CPU times of some work.
type cost struct {
	wall, client time.Duration
	server       time.Duration // includes etcd
	etcd         time.Duration
}

func (r *run) measure(work func() error) (cost, error) {
	began, client, server, etcd := time.Now(), r.cpu(os.Getpid()), r.cpu(r.pids...), r.cpu(r.etcdPids...)
	err := work()
	return cost{time.Since(began), r.cpu(os.Getpid()) - client, r.cpu(r.pids...) - server, r.cpu(r.etcdPids...) - etcd}, err
}

// cpu returns the user and system time of processes. Their clocks are more exact than the ticks in /proc.
func (r *run) cpu(pids ...int) (total time.Duration) {
	for _, pid := range pids {
		var now unix.Timespec
		clock := int32(^pid<<3 | 2) // As clock_getcpuclockid(3) computes it.
		if err := unix.ClockGettime(clock, &now); err != nil {
			r.fail(fmt.Errorf("process %d has ended; see the logs in %s", pid, r.dir))
		}
		total += time.Duration(now.Nano())
	}
	return total
}

// memory returns the resident megabytes of the cluster.
func (r *run) memory() float64 { return r.megabytes("VmRSS") }

// megabytes sums a field of /proc/PID/status over the cluster.
func (r *run) megabytes(name string) (total float64) {
	for _, pid := range r.pids {
		var kibibytes float64
		text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", pid))
		if err == nil {
			_, value, _ := strings.Cut(string(text), name+":")
			_, err = fmt.Sscan(value, &kibibytes)
		}
		if err != nil {
			r.fail(err)
		}
		total += kibibytes * 1024 / 1e6
	}
	return total
}

// idle records the cost of a cluster that gets no requests from the benchmark.
func (r *run) idle(name string, duration time.Duration, memoryAims ...aim) {
	r.record(name+": CPU", "% of a core", 100*r.cores(duration))
	r.record(name+": memory", "MB", r.memory(), memoryAims...)
}

// cores waits, and returns the number of cores that the cluster kept busy meanwhile.
func (r *run) cores(duration time.Duration) float64 {
	began, before := time.Now(), r.cpu(r.pids...)
	r.sleep(duration)
	return float64(r.cpu(r.pids...)-before) / float64(time.Since(began))
}

// settle waits up to ten seconds for the cluster to finish earlier work.
func (r *run) settle() {
	for range 20 {
		if r.cores(500*time.Millisecond) < 0.15 {
			return
		}
	}
}

// sleep returns false if the run has ended.
func (r *run) sleep(duration time.Duration) bool { return sleep(r.ctx, duration) }

func sleep(ctx context.Context, duration time.Duration) bool {
	select {
	case <-ctx.Done():
	case <-time.After(duration):
	}
	return ctx.Err() == nil
}

// until repeats a check until it passes.
func (r *run) until(limit time.Duration, check func() error) error {
	for began := time.Now(); ; {
		err := check()
		switch {
		case err == nil:
			return nil
		case time.Since(began) > limit:
			return fmt.Errorf("after %v: %w", limit, err)
		case !r.sleep(200 * time.Millisecond):
			return context.Cause(r.ctx)
		}
	}
}

// together makes count concurrent calls to a function, and returns one of the errors.
func together(count int, call func(i int) error) error {
	errs := make([]error, count)
	var all sync.WaitGroup
	for i := range count {
		all.Go(func() { errs[i] = call(i) })
	}
	all.Wait()
	return cmp.Or(errs...)
}

// percentile returns the nearest rank of at least one latency.
func percentile(latencies []time.Duration, percent int) time.Duration {
	slices.Sort(latencies)
	return latencies[(len(latencies)*percent+99)/100-1]
}

func milliseconds(d time.Duration) float64 { return d.Seconds() * 1e3 }

func microsecondsEach(d time.Duration, count int) float64 { return d.Seconds() * 1e6 / float64(count) }

func rate(count int, d time.Duration) float64 { return float64(count) / d.Seconds() }
