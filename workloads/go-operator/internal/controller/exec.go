package controller

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/kubernetes/scheme"
	corev1client "k8s.io/client-go/kubernetes/typed/core/v1"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/remotecommand"
	ctrl "sigs.k8s.io/controller-runtime"
)

// commandTimeout keeps a pod that hangs from blocking the other Databases.
const commandTimeout = 30 * time.Second

// executor runs commands in pods.
type executor struct {
	config *rest.Config
	client rest.Interface
}

func newExecutor(config *rest.Config) (*executor, error) {
	core, err := corev1client.NewForConfig(config)
	if err != nil {
		return nil, err
	}
	return &executor{config: config, client: core.RESTClient()}, nil
}

func (e *executor) run(ctx context.Context, namespace, pod string, command ...string) error {
	ctrl.LoggerFrom(ctx).Info("running a command", "pod", pod, "command", command)
	request := e.client.Get().Namespace(namespace).Resource("pods").Name(pod).SubResource("exec").
		VersionedParams(&corev1.PodExecOptions{Command: command, Stdout: true}, scheme.ParameterCodec)
	stream, err := remotecommand.NewWebSocketExecutor(e.config, http.MethodGet, request.URL().String())
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	if err := stream.StreamWithContext(ctx, remotecommand.StreamOptions{Stdout: io.Discard}); err != nil {
		return fmt.Errorf("cannot run %q in pod %s: %w", command, pod, err)
	}
	return nil
}
