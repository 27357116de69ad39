package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"time"
)

const (
	callTimeout   = 10 * time.Second       // as a kubelet allows for its Lease
	writeInterval = 150 * time.Millisecond // at each server: 200 writes in ten seconds, enough for a p99
)

// serial numbers the administrator's objects.
var serial atomic.Int64

// observer is an administrator who follows a cluster through one disturbance.
type observer struct {
	*run
	prefix string    // of its figures
	admins []*client // one for each server
	before terms
}

// terms are the numbers of elections of the store and of the controllers.
type terms struct{ store, controllers int64 }

// milestone is a part of a recovery. Its function waits until it is reached.
type milestone struct {
	name  string
	await func(context.Context) error
}

func (r *run) newObserver(prefix string) (o *observer, err error) {
	o = &observer{run: r, prefix: prefix, admins: make([]*client, len(r.hosts))}
	for i := range o.admins {
		if o.admins[i], err = r.newClient(i); err != nil {
			return nil, err
		}
	}
	o.before, err = o.terms()
	return o, err
}

// restart kills and starts all servers. It observes them beyond their recovery, since a leader may stall after its first pod.
func (r *run) restart(nodes *fleet) error {
	o, err := r.newObserver("")
	if err != nil {
		return err
	}
	r.kill()
	began, writes := time.Now(), r.newLoad()
	if err := r.respawn(); err != nil {
		return err
	}
	var first sync.Once
	milestones := []milestone{o.firstPod(), {"all servers accept writes", func(ctx context.Context) error {
		err := together(len(o.admins), func(i int) error {
			err := retry(ctx, o.admins[i].write)
			if err == nil {
				first.Do(writes.reset)
				keepWriting(writes, o.admins[i])
			}
			return err
		})
		if nodes != nil {
			nodes.renewals.reset()
		}
		return err
	}}}
	if nodes != nil {
		milestones = append(milestones, nodes.watchingSince(began))
	}
	err = o.awaitRecovery(began, milestones...)
	rollouts := r.newLoad()
	rollouts.repeat(0, 500*time.Millisecond, o.rollOut)
	r.sleep(r.loadTime)
	stopLoads(writes, rollouts)
	r.record("further Deployments with a pod", perSecond, rate(rollouts.done, r.loadTime))
	writes.report("administrator's writes", nil, []aim{longestWrite})
	err = errors.Join(err, r.readPids())
	r.record("server CPU since the restart", "s", r.cpu(r.pids...).Seconds())
	r.record("peak memory", "MB", r.megabytes("VmHWM"))
	r.record("memory at the end", "MB", r.memory())
	return errors.Join(err, o.reportLeaders(1))
}

// awaitRecovery records the time until each milestone, and fails if one is not reached within the limit.
func (o *observer) awaitRecovery(since time.Time, milestones ...milestone) error {
	ctx, cancel := context.WithDeadline(o.ctx, since.Add(o.recoveryLimit))
	defer cancel()
	times := make([]time.Duration, len(milestones))
	err := together(len(milestones), func(i int) error {
		if err := milestones[i].await(ctx); err != nil {
			return fmt.Errorf("not recovered after %v of waiting until %s: %w", o.recoveryLimit, milestones[i].name, err)
		}
		times[i] = time.Since(since)
		return nil
	})
	for i, milestone := range milestones {
		if times[i] > 0 {
			o.record(o.prefix+"recovery until "+milestone.name, "s", times[i].Seconds())
		}
	}
	if o.ctx.Err() != nil {
		return context.Cause(o.ctx)
	}
	return err
}

func (o *observer) firstPod() milestone { return milestone{"a new Deployment has a pod", o.rollOut} }

// rollOut creates a Deployment and waits for its pod.
func (o *observer) rollOut(ctx context.Context) error {
	name := fmt.Sprint("probe-", serial.Add(1))
	if err := o.ask(ctx, func(c *client) error { return ignoreConflict(c.createDeployment("default", name, 1)) }); err != nil {
		return err
	}
	return o.ask(ctx, func(c *client) error {
		var pods struct{ Items []struct{} }
		if err := c.get(core+"pods?labelSelector=app%3D"+name, &pods); err != nil || len(pods.Items) > 0 {
			return err
		}
		return errors.New("it has none")
	})
}

// keepWriting lets no write wait for another, so that a stall counts for all that are due during it.
func keepWriting(writes *load, admin *client) {
	writes.callers.Go(func() {
		for sleep(writes.ctx, writeInterval) {
			writes.callers.Go(func() { writes.measure(bounded(admin.write)) })
		}
	})
}

func (c *client) write(ctx context.Context) error {
	return c.within(ctx).send("POST", core+"configmaps", configMap(fmt.Sprint("probe-", serial.Add(1)), "", 0, kibibyte))
}

// reportLeaders records the elections beyond those that the disturbance requires.
func (o *observer) reportLeaders(required int64) error {
	after, err := o.terms()
	if after.store > 0 {
		o.record(o.prefix+"extra terms of the store", "", float64(max(after.store-o.before.store-required, 0)), leaderChanges)
	}
	if after.controllers > 0 {
		extra := max(after.controllers-o.before.controllers-required, 0)
		o.record(o.prefix+"extra terms of the controllers", "", float64(extra), leaderChanges)
	}
	return err
}

// terms returns 0 for the controllers if they have no Lease, as in kubernetes.sh.
func (o *observer) terms() (now terms, err error) {
	ctx, cancel := context.WithTimeout(o.ctx, overloadServers*callTimeout)
	defer cancel()
	err = o.ask(ctx, func(c *client) error {
		term, err := o.storeTerm(c)
		if err != nil {
			return err
		}
		now.store = term
		var lease struct {
			Spec struct{ LeaseTransitions int64 }
		}
		err = c.get("/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kube-controller-manager", &lease)
		if err == nil {
			now.controllers = lease.Spec.LeaseTransitions + 1
		} else if !hasStatus(err, http.StatusNotFound) {
			return err
		}
		return nil
	})
	return now, err
}

func (o *observer) storeTerm(c *client) (int64, error) {
	if o.system == seaworthy {
		var view struct{ Store struct{ Term int64 } }
		err := c.get("/debug/view", &view)
		return view.Store.Term, err
	}
	etcd := &client{ctx: c.ctx, http: c.http, host: "http://" + address(kubernetesPort+1, 0), accept: jsonType}
	status, err := etcd.do("POST", "/v3/maintenance/status", []byte("{}"))
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(field(status, "raftTerm"), 10, 64)
}

// ask tries the servers in turn until a call succeeds.
func (o *observer) ask(ctx context.Context, call func(*client) error) error {
	turn := 0
	return retry(ctx, func(ctx context.Context) error {
		turn++
		return call(o.admins[turn%len(o.admins)].within(ctx))
	})
}

// retry returns the last error if the context ends before a call succeeds.
func retry(ctx context.Context, call func(context.Context) error) error {
	for {
		if err := bounded(call)(ctx); err == nil || !sleep(ctx, 100*time.Millisecond) {
			return err
		}
	}
}

func bounded(call func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		ctx, cancel := context.WithTimeout(ctx, callTimeout)
		defer cancel()
		return call(ctx)
	}
}
