package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// More is better in these units, and less in all others.
const (
	perSecond    = "per second"
	perCPUSecond = "per CPU second"
)

// aim is a target that several rows may count towards.
type aim struct {
	name    string
	isRatio bool // The bound is the least ratio. Otherwise it is the limit of Seaworthy's own figure.
	bound   float64
}

var (
	growthCPU     = aim{"CPU for ten times the pods and nodes", false, 12}
	rolloutTime   = aim{"pods of one Deployment created and bound", true, 5}
	writeRate     = aim{"writes per second", true, 5}
	writeCPU      = aim{"server CPU for a write", true, 8}
	getCPU        = aim{"server CPU for a get", true, 12}
	listCPU       = aim{"server CPU for a list", true, 12}
	eventCPU      = aim{"server CPU for an event", true, 5}
	podMemory     = aim{"memory with stored pods", true, 5}
	historyMemory = aim{"memory after updates of 1 MB", false, 400}
	etcdWrites    = aim{"writes per CPU second on etcd", true, 2}
	callLatency   = aim{"p99 of a call", false, 1000}
	startLatency  = aim{"p99 of a pod's start", false, 5000}
	losses        = aim{"failed calls, pods and nodes", false, 0}
	leaderChanges = aim{"changes of leader under overload", false, 0}
	stormLatency  = aim{"the administrator's p99 in a list storm", true, 2}
	longestWrite  = aim{"the administrator's longest write", false, 2000}
)

type figure struct {
	Step, Name, Unit, System string
	Round                    int
	Value                    float64
	aims                     []aim
}

type results struct {
	Figures  []figure
	Failures []string
}

func (r *results) save(dir string) error {
	figures, err := json.MarshalIndent(r, "", " ")
	return errors.Join(err,
		os.WriteFile(filepath.Join(dir, "figures.json"), figures, 0o644),
		os.WriteFile(filepath.Join(dir, "table.md"), []byte(r.markdown()), 0o644))
}

// markdown returns a table for each step, the aims and the failures.
func (r *results) markdown() string {
	var out strings.Builder
	out.WriteString("Figures are medians of the rounds. A ratio above 1 is in Seaworthy's favour.\n")
	var aims []aim
	counted := map[aim][]row{}
	for _, step := range group(r.Figures, func(f figure) string { return f.Step }) {
		fmt.Fprintf(&out, "\n| %s | unit | Seaworthy | Kubernetes | ratio |\n|---|---|---|---|---|\n", step[0].Step)
		for _, row := range group(step, func(f figure) string { return f.Name }) {
			ratio := formatMedian(row.ratios())
			if len(row.ratios()) > 1 {
				ratio += " (" + formatRange(row.ratios()) + ")"
			}
			ours, theirs := formatMedian(row.values(seaworthy)), formatMedian(row.values(kubernetes))
			fmt.Fprintf(&out, "| %s | %s | %s | %s | %s |\n", row[0].Name, row[0].Unit, ours, theirs, ratio)
			for _, aim := range row[0].aims {
				if counted[aim] == nil {
					aims = append(aims, aim)
				}
				counted[aim] = append(counted[aim], row)
			}
		}
	}
	if len(aims) > 0 {
		out.WriteString("\n| aim | target | measured | rows that meet it |\n|---|---|---|---|\n")
	}
	for _, aim := range aims {
		out.WriteString(aim.judge(counted[aim]))
	}
	for _, failure := range r.Failures {
		fmt.Fprintf(&out, "\nFAILED %s\n", failure)
	}
	return out.String()
}

// judge returns the line of an aim. A row without the figures that it needs does not meet it.
func (a aim) judge(rows []row) string {
	var medians []float64
	met := 0
	for _, row := range rows {
		values := row.values(seaworthy)
		if a.isRatio {
			values = row.ratios()
		}
		if len(values) == 0 {
			continue
		}
		value := median(values)
		medians = append(medians, value)
		if a.isRatio && value >= a.bound || !a.isRatio && value <= a.bound {
			met++
		}
	}
	target := strings.TrimSpace(fmt.Sprintf("at most %g %s", a.bound, rows[0][0].Unit))
	if a.isRatio {
		target = fmt.Sprintf("ratio of %g", a.bound)
	}
	return fmt.Sprintf("| %s | %s | %s | %d of %d |\n", a.name, target, formatRange(medians), met, len(rows))
}

// row is one measurement on all systems and in all rounds.
type row []figure

// group keeps the order in which keys first appear.
func group(figures []figure, key func(figure) string) (groups []row) {
	for _, f := range figures {
		if i := slices.IndexFunc(groups, func(g row) bool { return key(g[0]) == key(f) }); i >= 0 {
			groups[i] = append(groups[i], f)
		} else {
			groups = append(groups, row{f})
		}
	}
	return groups
}

func (r row) values(system string) (values []float64) {
	for _, f := range r {
		if f.System == system {
			values = append(values, f.Value)
		}
	}
	return values
}

// ratios compares within each round, because the speed of a shared machine drifts.
func (r row) ratios() (ratios []float64) {
	for _, round := range group(r, func(f figure) string { return fmt.Sprint(f.Round) }) {
		over, under := round.values(kubernetes), round.values(seaworthy)
		if r[0].Unit == perSecond || r[0].Unit == perCPUSecond {
			over, under = under, over
		}
		if len(over) > 0 && len(under) > 0 && under[0] > 0 {
			ratios = append(ratios, over[0]/under[0])
		}
	}
	return ratios
}

func median(values []float64) float64 {
	slices.Sort(values)
	return (values[(len(values)-1)/2] + values[len(values)/2]) / 2
}

func formatMedian(values []float64) string {
	if len(values) == 0 {
		return "-"
	}
	return format(median(values))
}

func formatRange(values []float64) string {
	if len(values) == 0 || slices.Min(values) == slices.Max(values) {
		return formatMedian(values)
	}
	return format(slices.Min(values)) + " to " + format(slices.Max(values))
}

func format(value float64) string {
	switch {
	case value >= 100 || value == math.Trunc(value):
		return fmt.Sprintf("%.0f", value)
	case value >= 10:
		return fmt.Sprintf("%.1f", value)
	default:
		return fmt.Sprintf("%.2f", value)
	}
}
