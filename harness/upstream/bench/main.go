// Command bench measures Seaworthy beside Kubernetes. `cargo benchmark` checks the arguments, builds the programs and runs this one
// in a network namespace. docs/results/performance.md describes the steps.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"log"
	"net"
	"os"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// The longest step takes six minutes at its default size. A larger one gets this time for each nodesPerTimeout nodes.
const (
	stepTimeout     = 15 * time.Minute
	nodesPerTimeout = 1250
)

// size is the amount of work in a run.
type size struct {
	rounds        int
	divisor       int           // of the numbers of objects, watchers and nodes
	requestTime   time.Duration // for each verb
	fillTime      time.Duration // for the pods of the step "nodes"
	loadTime      time.Duration // for each observation of the step "overload"
	recoveryLimit time.Duration // after which a cluster counts as not recovered
	watchingNodes int           // in the case "watches", before the divisor
}

var sizes = map[string]size{
	"smoke": {1, 50, 200 * time.Millisecond, 6 * time.Second, 2 * time.Second, 90 * time.Second, 150},
	"short": {1, 1, 2 * time.Second, 5 * time.Minute, 10 * time.Second, 90 * time.Second, 150},
	"full":  {3, 1, 5 * time.Second, 5 * time.Minute, 40 * time.Second, 5 * time.Minute, 500},
}

func (s size) scaled(count int) int { return max(count/s.divisor, 1) }

type options struct {
	size
	program, script, out string
	steps                []step
	only                 string  // the one system to run, if any
	scale                float64 // of the objects and nodes of the step "overload"
	mostNodes            int     // that -nodes asks for
}

// counts is a flag with positive numbers, separated by commas.
type counts []int

func (c *counts) parse(list string) error {
	for text := range strings.SplitSeq(list, ",") {
		count, err := strconv.Atoi(text)
		if err != nil || count < 1 {
			return fmt.Errorf("%q is not a positive number", text)
		}
		*c = append(*c, count)
	}
	return nil
}

func (c counts) or(defaults ...int) []int {
	if len(c) == 0 {
		return defaults
	}
	return c
}

// step is a group of measurements that starts its own clusters.
type step struct {
	name    string
	systems []string
	rounds  int
	run     func(*run) error
}

func main() {
	log.SetFlags(log.Ltime)
	o, err := parse()
	if err == nil {
		err = prepare(o)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "error:", err)
		os.Exit(2)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	all := &results{}
	err = runSteps(ctx, o, all)
	fmt.Print(all.markdown())
	log.Printf("the table, the figures and the logs are in %s", o.out)
	if err != nil {
		log.Fatal(err)
	}
	if len(all.Failures) > 0 {
		os.Exit(1)
	}
}

func parse() (*options, error) {
	o := &options{}
	flag.StringVar(&o.program, "program", "", "the program seaworthy")
	flag.StringVar(&o.script, "script", "", "harness/upstream/compare/kubernetes.sh")
	flag.StringVar(&o.out, "out", "", "directory in which the run gets a directory")
	sizeName := flag.String("size", "", "smoke, short or full")
	var nodeCounts, clientCounts counts
	flag.Func("nodes", "numbers of nodes, separated by commas", nodeCounts.parse)
	flag.Func("clients", "numbers of clients in the list storm, separated by commas", clientCounts.parse)
	cases := flag.String("cases", "lists,secrets,volumes,watches", "cases of the step overload")
	flag.Float64Var(&o.scale, "scale", 1, "factor for the objects and nodes of the step overload")
	system := flag.String("system", "", "seaworthy or kubernetes; both by default")
	flag.Parse()
	if !(o.scale > 0 && o.scale <= 100) {
		return nil, errors.New("--scale must be above 0 and at most 100")
	}
	if o.only = map[string]string{"seaworthy": seaworthy, "kubernetes": kubernetes}[*system]; o.only == "" && *system != "" {
		return nil, fmt.Errorf("unknown system %q; see `cargo benchmark --help`", *system)
	}
	o.mostNodes = slices.Max(nodeCounts.or(1))
	var known bool
	if o.size, known = sizes[*sizeName]; !known {
		return nil, fmt.Errorf("unknown size %q; see `cargo benchmark --help`", *sizeName)
	}
	o.recoveryLimit *= time.Duration(max(o.mostNodes/nodesPerTimeout, 1))
	compared := map[string]func(*run) error{
		"requests": requests, "pods": pods, "watch": watch, "large": large, "rollout": rollout, "servers": servers, "etcd": etcd,
	}
	for _, name := range flag.Args() {
		switch {
		case compared[name] != nil:
			o.steps = append(o.steps, step{name, []string{seaworthy, kubernetes}, o.rounds, compared[name]})
		case name == "growth":
			o.steps = append(o.steps, step{name, []string{seaworthy}, o.rounds, growth})
		case name == "nodes":
			for _, count := range nodeCounts.or(100, 300, 1000) {
				count = o.scaled(count)
				fill := func(r *run) error { return nodes(r, count) }
				o.steps = append(o.steps, step{fmt.Sprint("nodes-", count), []string{seaworthy}, 1, fill})
			}
		case name == "overload":
			if err := o.addOverload(*cases, clientCounts, nodeCounts); err != nil {
				return nil, err
			}
		default:
			return nil, fmt.Errorf("unknown step %q; see `cargo benchmark --help`", name)
		}
	}
	return o, nil
}

// prepare checks that the network is the run's own, since the ports are fixed, and creates the run's directory.
func prepare(o *options) error {
	interfaces, err := net.Interfaces()
	if err != nil {
		return err
	}
	if slices.ContainsFunc(interfaces, func(i net.Interface) bool { return i.Flags&(net.FlagUp|net.FlagLoopback) == net.FlagUp }) {
		return errors.New("this network has more than loopback; use `cargo benchmark`")
	}
	if err := os.MkdirAll(o.out, 0o755); err != nil {
		return err
	}
	o.out, err = os.MkdirTemp(o.out, time.Now().Format("20060102-1504-"))
	return err
}

// runSteps lets the systems take turns, and saves the results after each. A failure ends only its own turn.
func runSteps(ctx context.Context, o *options, all *results) error {
	for round := 1; round <= o.rounds; round++ {
		for _, step := range o.steps {
			if round > step.rounds {
				continue
			}
			for _, system := range step.systems {
				if system != cmp.Or(o.only, system) {
					continue
				}
				name := fmt.Sprintf("%s-%s-%d", step.name, strings.ToLower(system), round)
				log.Print(name)
				r := &run{options: o, results: all, step: step.name, system: system, round: round, dir: filepath.Join(o.out, name)}
				if err := r.execute(ctx, step.run); err != nil {
					log.Printf("%s failed: %v", name, err)
					all.Failures = append(all.Failures, fmt.Sprintf("%s: %v", name, err))
				}
				if err := errors.Join(all.save(o.out), context.Cause(ctx)); err != nil {
					return err
				}
			}
		}
	}
	return nil
}
