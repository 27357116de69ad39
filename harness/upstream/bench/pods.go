package main

import (
	"bytes"
	_ "embed"
	"encoding/binary"
	"errors"
	"fmt"
	"net/url"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
)

// A typical pod from a chart. Its scheduler does not exist, so it never changes.
//
//go:embed pod.json
var pod []byte

type encoding struct{ name, accept string }

var encodings = []encoding{{"JSON", jsonType}, {"protobuf", protobufType}}

// pods stores many pods, and measures memory, lists and informers.
func pods(r *run) error {
	if err := r.start(1); err != nil {
		return err
	}
	r.idle("idle and empty", r.requestTime)
	clients, err := r.newClients(16)
	if err != nil {
		return err
	}
	count := r.scaled(10_000)
	spent, err := r.measure(func() error {
		return share(clients, count, func(c *client, i int) error {
			return c.send("POST", core+"pods", bytes.Replace(pod, []byte("NAME"), []byte(podName(i)), 1))
		})
	})
	if err != nil {
		return err
	}
	r.record("create a pod", perSecond, rate(count, spent.wall))
	r.record("create a pod: server CPU", "µs", microsecondsEach(spent.server, count))
	r.settle()
	r.idle(fmt.Sprintf("idle with %d pods", count), r.requestTime, podMemory)
	for _, encoding := range encodings {
		// The first list has a row of its own, because a server may keep what it has encoded.
		for _, test := range []struct {
			name           string
			limit, repeats int
		}{{"first list", 0, 1}, {"repeated list", 0, 5}, {"repeated list by pages", r.scaled(500), 5}} {
			if err := r.lists(test.name+" in "+encoding.name, encoding.accept, test.limit, test.repeats); err != nil {
				return err
			}
		}
	}
	r.record("memory after the lists", "MB", r.memory(), podMemory)
	return r.informers(clients, count)
}

func podName(number int) string { return fmt.Sprintf("pod-%05d", number) }

func (r *run) lists(name, accept string, limit, repeats int) error {
	c, err := r.newClient(0)
	if err != nil {
		return err
	}
	c.accept = accept
	size := 0
	spent, err := r.measure(func() (err error) {
		for i := 0; i < repeats && err == nil; i++ {
			size, err = c.listPods(limit)
		}
		return err
	})
	if err != nil {
		return err
	}
	if repeats == 1 {
		r.record(name+": size", "MB", float64(size)/1e6)
	}
	r.record(name, "ms", milliseconds(spent.wall)/float64(repeats))
	r.record(name+": server CPU", "ms", milliseconds(spent.server)/float64(repeats), listCPU)
	return nil
}

func (c *client) listPods(limit int) (size int, err error) {
	for token := ""; ; {
		page, err := c.do("GET", fmt.Sprintf("%spods?limit=%d&continue=%s", core, limit, url.QueryEscape(token)), nil)
		size += len(page)
		if limit == 0 || err != nil {
			return size, err
		}
		if token, err = continueToken(page); token == "" {
			return size, err
		}
	}
}

// continueToken reads the metadata of a list without decoding its items.
func continueToken(page []byte) (string, error) {
	body, isProtobuf := bytes.CutPrefix(page, []byte("k8s\x00"))
	if !isProtobuf {
		return field(page, "continue"), nil
	}
	var envelope runtime.Unknown
	if err := envelope.Unmarshal(body); err != nil {
		return "", err
	}
	rest, isFirstField := bytes.CutPrefix(envelope.Raw, []byte{1<<3 | 2})
	length, read := binary.Uvarint(rest)
	if !isFirstField || read <= 0 || length > uint64(len(rest)-read) {
		return "", errors.New("a list in protobuf does not begin with its metadata")
	}
	var metadata metav1.ListMeta
	err := metadata.Unmarshal(rest[read:][:length])
	return metadata.Continue, err
}
