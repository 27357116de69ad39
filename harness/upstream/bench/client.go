package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"

	"k8s.io/client-go/rest"
)

const (
	jsonType     = "application/json"
	protobufType = "application/vnd.kubernetes.protobuf,application/json" // as client-go asks
	core         = "/api/v1/namespaces/default/"
)

// client has its own HTTP/2 connection, like each node and controller. It decodes as little as possible, because it
// shares CPUs with the server.
type client struct {
	ctx      context.Context
	http     http.Client
	host     string
	token    string
	accept   string
	header   http.Header
	response bytes.Buffer
}

// newClient spreads clients over the servers by their numbers.
func (r *run) newClient(number int) (*client, error) { return r.newClientFor(r.config, number) }

func (r *run) newClientFor(config *rest.Config, number int) (*client, error) {
	tls, err := rest.TLSConfigFor(config)
	if err != nil {
		return nil, err
	}
	transport := &http.Transport{TLSClientConfig: tls, ForceAttemptHTTP2: true, DisableCompression: true, MaxConnsPerHost: 1}
	host := r.hosts[number%len(r.hosts)]
	return &client{ctx: r.ctx, http: http.Client{Transport: transport}, host: host, token: config.BearerToken, accept: jsonType}, nil
}

// newClients returns clients that have connected.
func (r *run) newClients(count int) ([]*client, error) {
	clients := make([]*client, count)
	return clients, together(count, func(i int) (err error) {
		if clients[i], err = r.newClient(i); err != nil {
			return err
		}
		return clients[i].send("GET", core+"configmaps?limit=1", nil)
	})
}

// within returns a client on the same connection whose requests end with a context.
func (c *client) within(ctx context.Context) *client {
	return &client{ctx: ctx, http: c.http, host: c.host, token: c.token, accept: c.accept, header: c.header}
}

// as returns a client on the same connection that impersonates a user. Authorization and fairness apply to that user.
func (c *client) as(user string, groups ...string) *client {
	other := c.within(c.ctx)
	other.header = http.Header{"Impersonate-User": {user}, "Impersonate-Group": groups}
	return other
}

// statusError is a response that is not a success.
type statusError struct {
	error
	code int
}

func hasStatus(err error, code int) bool {
	status, ok := errors.AsType[statusError](err)
	return ok && status.code == code
}

// open returns the body of a successful response once it has begun.
func (c *client) open(method, path string, body []byte) (io.ReadCloser, error) {
	response, err := c.begin(method, path, body)
	if err != nil {
		return nil, err
	}
	return response.Body, nil
}

func (c *client) begin(method, path string, body []byte) (*http.Response, error) {
	request, err := http.NewRequestWithContext(c.ctx, method, c.host+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	maps.Copy(request.Header, c.header)
	request.Header.Set("Accept", c.accept)
	if method == "PATCH" {
		request.Header.Set("Content-Type", "application/merge-patch+json")
	} else if body != nil {
		request.Header.Set("Content-Type", jsonType)
	}
	if c.token != "" {
		request.Header.Set("Authorization", "Bearer "+c.token)
	}
	response, err := c.http.Do(request)
	if err != nil {
		return nil, err
	}
	if response.StatusCode >= 300 {
		defer response.Body.Close()
		reason, _ := io.ReadAll(io.LimitReader(response.Body, 300))
		return nil, statusError{fmt.Errorf("%s %s: %s: %s", method, path, response.Status, reason), response.StatusCode}
	}
	return response, nil
}

// send discards the response. It may be called concurrently.
func (c *client) send(method, path string, body []byte) error {
	return c.copy(io.Discard, method, path, body)
}

// do returns the response, which is valid until the next call.
func (c *client) do(method, path string, body []byte) ([]byte, error) {
	c.response.Reset()
	err := c.copy(&c.response, method, path, body)
	return c.response.Bytes(), err
}

func (c *client) copy(to io.Writer, method, path string, body []byte) error {
	response, err := c.open(method, path, body)
	if err != nil {
		return err
	}
	defer response.Close()
	_, err = io.Copy(to, response)
	return err
}

func (c *client) get(path string, into any) error {
	response, err := c.do("GET", path, nil)
	if err != nil {
		return err
	}
	return json.Unmarshal(response, into)
}

// field returns the first string of this name in compact JSON.
func field(document []byte, name string) string {
	_, rest, _ := bytes.Cut(document, []byte(`"`+name+`":"`))
	value, _, _ := bytes.Cut(rest, []byte(`"`))
	return string(value)
}

// share divides numbered requests among clients.
func share(clients []*client, count int, request func(c *client, number int) error) error {
	return together(len(clients), func(i int) error {
		for number := i; number < count; number += len(clients) {
			if err := request(clients[i], number); err != nil {
				return err
			}
		}
		return nil
	})
}
