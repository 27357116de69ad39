package main

import (
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

// rounds returns the figures of a row. A negative value stands for a round that failed.
func rounds(name, unit string, ours, theirs []float64, aims ...aim) (figures []figure) {
	for system, values := range map[string][]float64{seaworthy: ours, kubernetes: theirs} {
		for round, value := range values {
			if value >= 0 {
				figures = append(figures, figure{"step", name, unit, system, round, value, aims})
			}
		}
	}
	return figures
}

func check(t *testing.T, table string, lines ...string) {
	t.Helper()
	for _, line := range lines {
		if !strings.Contains(table, "\n"+line+"\n") {
			t.Errorf("no line %q in:\n%s", line, table)
		}
	}
}

func TestRatiosAreTakenWithinRounds(t *testing.T) {
	all := results{Figures: slices.Concat(
		rounds("rate", perSecond, []float64{100, 300, 800}, []float64{50, 10, 200}),
		rounds("time", "ms", []float64{2, 4}, []float64{1, 10}),
		rounds("gap", "ms", []float64{-1, 4}, []float64{100, 12}),
		rounds("zero", "ms", []float64{0}, []float64{12.34}),
	)}
	check(t, all.markdown(),
		"| rate | per second | 300 | 50 | 4 (2 to 30) |",
		"| time | ms | 3 | 5.50 | 1.50 (0.50 to 2.50) |",
		"| gap | ms | 4 | 56 | 3 |",
		"| zero | ms | 0 | 12.3 | - |")
}

func TestAimsCountTheRowsThatMeetThem(t *testing.T) {
	ratio, limit := aim{"cheap", true, 8}, aim{"small", false, 400}
	all := results{Figures: slices.Concat(
		rounds("a", "µs", []float64{10}, []float64{80}, ratio),
		rounds("b", "µs", []float64{10}, []float64{79}, ratio),
		rounds("c", "µs", []float64{10}, nil, ratio),
		rounds("d", "MB", []float64{400}, nil, limit),
		rounds("e", "MB", []float64{401}, []float64{1}, limit),
	)}
	check(t, all.markdown(), "| cheap | ratio of 8 | 7.90 to 8 | 1 of 3 |", "| small | at most 400 MB | 400 to 401 | 1 of 2 |")
}

func TestPercentilesAreNearestRanks(t *testing.T) {
	for _, test := range [][3]int{{1, 99, 1}, {10, 99, 10}, {100, 99, 99}, {101, 99, 100}, {5, 50, 3}} {
		var latencies []time.Duration
		for i := test[0]; i > 0; i-- {
			latencies = append(latencies, time.Duration(i))
		}
		if got := percentile(latencies, test[1]); int(got) != test[2] {
			t.Errorf("p%d of 1 to %d is %d, want %d", test[1], test[0], got, test[2])
		}
	}
}

func TestAFailedStepLosesNoOtherResult(t *testing.T) {
	broken := func(r *run) error {
		r.record("before", "s", 1)
		r.fail(errors.New("broken"))
		r.record("spoiled", "s", 1)
		return nil
	}
	working := func(r *run) error {
		r.record("after", "s", 2)
		return nil
	}
	systems := []string{seaworthy}
	o := &options{size: sizes["smoke"], out: t.TempDir(), steps: []step{{"a", systems, 1, broken}, {"b", systems, 1, working}}}
	if err := runSteps(t.Context(), o, &results{}); err != nil {
		t.Fatal(err)
	}
	table, err := os.ReadFile(filepath.Join(o.out, "table.md"))
	if err != nil || strings.Contains(string(table), "spoiled") {
		t.Fatal(err, string(table))
	}
	check(t, string(table), "| before | s | 1 | - | - |", "| after | s | 2 | - | - |", "FAILED a-seaworthy-1: broken")
}
