//go:build ignore

// Writes pod_security.tsv from the test data of the Pod Security Standards' reference implementation: the allowed pods,
// and the messages for the rejected ones.
//
//	go mod init facts && go get k8s.io/pod-security-admission@v0.35.0
//	go run read_pod_security.go "$(go list -m -f '{{.Dir}}' k8s.io/pod-security-admission)/test/testdata" >pod_security.tsv
package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"sort"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/pod-security-admission/api"
	"k8s.io/pod-security-admission/policy"
	"sigs.k8s.io/yaml"
)

var place = regexp.MustCompile(`(baseline|restricted)/v1\.(\d+)/(pass|fail)/(.+?)\d*\.yaml$`)

// decode reads a defaulted pod, and drops the fields that do not affect the decision.
func decode(file string) (corev1.Pod, any) {
	text, err := os.ReadFile(file)
	check(err)
	var pod corev1.Pod
	check(yaml.UnmarshalStrict(text, &pod))
	for i := range pod.Spec.Volumes {
		if pod.Spec.Volumes[i].VolumeSource == (corev1.VolumeSource{}) {
			pod.Spec.Volumes[i].EmptyDir = &corev1.EmptyDirVolumeSource{}
		}
	}
	short := map[string]any{"spec": pod.Spec, "metadata": map[string]any{"annotations": pod.Annotations}}
	var object any
	check(json.Unmarshal(encode(short), &object))
	for _, field := range []string{"initContainers", "containers", "ephemeralContainers"} {
		containers, _ := object.(map[string]any)["spec"].(map[string]any)[field].([]any)
		for _, container := range containers {
			delete(container.(map[string]any), "image")
			delete(container.(map[string]any), "resources")
		}
	}
	return pod, object
}

// compare collects the values by path that turn one object into the other.
func compare(path string, from, to any, edits map[string]any) {
	before, isObject := from.(map[string]any)
	after, stays := to.(map[string]any)
	if isObject && stays {
		for name := range before {
			if _, found := after[name]; !found {
				edits[path+"/"+strings.ReplaceAll(name, "/", "~1")] = nil
			}
		}
		for name, value := range after {
			compare(path+"/"+strings.ReplaceAll(name, "/", "~1"), before[name], value, edits)
		}
		return
	}
	first, isList := from.([]any)
	second, stays := to.([]any)
	if isList && stays && len(first) == len(second) {
		for i := range first {
			compare(fmt.Sprintf("%s/%d", path, i), first[i], second[i], edits)
		}
		return
	}
	if !reflect.DeepEqual(from, to) {
		edits[path] = to
	}
}

func main() {
	evaluator, err := policy.NewEvaluator(policy.DefaultChecks(), nil)
	check(err)
	files, err := filepath.Glob(os.Args[1] + "/*/*/*/*.yaml")
	check(err)
	rows := map[string]map[string][]int{}
	for _, file := range files {
		found := place.FindStringSubmatch(file)
		level, verdict, name := found[1], found[3], found[4]
		var minor int
		fmt.Sscan(found[2], &minor)
		pod, object := decode(file)
		rule := api.LevelVersion{Level: api.Level(level), Version: api.MajorMinorVersion(1, minor)}
		result := policy.AggregateCheckResults(evaluator.EvaluatePod(rule, &pod.ObjectMeta, &pod.Spec))
		if result.Allowed != (verdict == "pass") {
			panic(file)
		}
		var what any = object
		if name != "base" {
			_, base := decode(filepath.Join(filepath.Dir(filepath.Dir(file)), "pass", "base.yaml"))
			edits := map[string]any{}
			compare("", base, object, edits)
			what = edits
		}
		row := strings.Join([]string{name, string(encode(what)), result.ForbiddenDetail()}, "\t")
		if rows[row] == nil {
			rows[row] = map[string][]int{}
		}
		rows[row][level] = append(rows[row][level], minor)
	}
	var lines []string
	for row, levels := range rows {
		cells := strings.SplitN(row, "\t", 2)
		where := append(spans("baseline", levels["baseline"]), spans("restricted", levels["restricted"])...)
		lines = append(lines, strings.Join([]string{cells[0], strings.Join(where, " "), cells[1]}, "\t"))
	}
	sort.Strings(lines)
	fmt.Println(strings.Join(lines, "\n"))
}

// spans writes the minor versions of a level as ranges.
func spans(level string, minors []int) (spans []string) {
	sort.Ints(minors)
	for start, i := 0, 1; i <= len(minors); i++ {
		if i == len(minors) || minors[i] != minors[i-1]+1 {
			spans = append(spans, fmt.Sprintf("%s:%d-%d", level, minors[start], minors[i-1]))
			start = i
		}
	}
	return spans
}

func encode(value any) []byte {
	var out bytes.Buffer
	encoder := json.NewEncoder(&out)
	encoder.SetEscapeHTML(false)
	check(encoder.Encode(value))
	return bytes.TrimSpace(out.Bytes())
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
