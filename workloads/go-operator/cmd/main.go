// The manager of an example operator for `seatrial operator`.
package main

import (
	"errors"
	"flag"
	"os"

	"k8s.io/apimachinery/pkg/runtime"
	clientgoscheme "k8s.io/client-go/kubernetes/scheme"
	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/log/zap"
	metricsserver "sigs.k8s.io/controller-runtime/pkg/metrics/server"

	seav1 "sea.example/database-operator/api/v1"
	"sea.example/database-operator/internal/controller"
	"sea.example/database-operator/internal/webhook"
)

func main() {
	var bug controller.Bug
	flag.Func("bug", "plant the bug that this `kind` of fault shows", bug.Set)
	flag.Parse()
	ctrl.SetLogger(zap.New(zap.ConsoleEncoder()))
	if err := run(bug); err != nil {
		ctrl.Log.Error(err, "cannot run the manager")
		os.Exit(1)
	}
}

func run(bug controller.Bug) error {
	scheme := runtime.NewScheme()
	if err := errors.Join(clientgoscheme.AddToScheme(scheme), seav1.AddToScheme(scheme)); err != nil {
		return err
	}
	config, err := ctrl.GetConfig()
	if err != nil {
		return err
	}
	manager, err := ctrl.NewManager(config, ctrl.Options{
		Scheme:  scheme,
		Metrics: metricsserver.Options{BindAddress: "0"},
	})
	if err != nil {
		return err
	}
	if err := errors.Join(controller.Setup(manager, bug), webhook.Setup(manager)); err != nil {
		return err
	}
	return manager.Start(ctrl.SetupSignalHandler())
}
