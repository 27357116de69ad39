package main

import (
	"context"
	"log"
	"net/http"
	"sync"
	"time"
)

// load is a set of calls in the background, with their outcomes.
type load struct {
	run          *run
	ctx          context.Context
	cancel       context.CancelFunc
	callers      sync.WaitGroup
	began, ended time.Time

	lock               sync.Mutex
	latencies          []time.Duration
	done, shed, failed int
	lastFailure        error
}

func (r *run) newLoad() *load {
	ctx, cancel := context.WithCancel(r.ctx)
	return &load{run: r, ctx: ctx, cancel: cancel, began: time.Now()}
}

// repeat makes a call after a delay, and again after each pause.
func (l *load) repeat(delay, pause time.Duration, call func(context.Context) error) {
	l.callers.Go(func() {
		for ; sleep(l.ctx, delay); delay = pause {
			l.measure(call)
		}
	})
}

// measure makes one call. If the load stops first, the call counts only with the time that it has waited.
func (l *load) measure(call func(context.Context) error) {
	began := time.Now()
	err := call(l.ctx)
	l.lock.Lock()
	defer l.lock.Unlock()
	l.latencies = append(l.latencies, time.Since(began))
	switch {
	case l.ctx.Err() != nil:
	case err == nil:
		l.done++
	case hasStatus(err, http.StatusTooManyRequests):
		l.shed++
	default:
		l.failed, l.lastFailure = l.failed+1, err
	}
}

// reset forgets the calls that have ended.
func (l *load) reset() {
	l.lock.Lock()
	defer l.lock.Unlock()
	l.began, l.latencies, l.done, l.shed, l.failed = time.Now(), nil, 0, 0, 0
}

func stopLoads(loads ...*load) {
	for _, l := range loads {
		l.ended = time.Now()
		l.cancel()
	}
	for _, l := range loads {
		l.callers.Wait()
	}
}

// report records the figures of a stopped load.
func (l *load) report(name string, p99Aims, longestAims []aim) {
	if len(l.latencies) == 0 {
		return
	}
	l.run.record(name+" done", perSecond, rate(l.done, l.ended.Sub(l.began)))
	l.run.record(name+" refused with 429", "", float64(l.shed))
	l.run.record(name+" failed", "", float64(l.failed))
	l.run.record(name+": p99", "ms", milliseconds(percentile(l.latencies, 99)), p99Aims...)
	l.run.record(name+": longest", "ms", milliseconds(percentile(l.latencies, 100)), longestAims...)
	if l.failed > 0 {
		log.Printf("%s: last failure: %v", name, l.lastFailure)
	}
}
