// Package webhook validates changes of Databases.
package webhook

import (
	"context"
	"errors"

	ctrl "sigs.k8s.io/controller-runtime"
	"sigs.k8s.io/controller-runtime/pkg/webhook/admission"

	seav1 "sea.example/database-operator/api/v1"
)

// Setup serves the webhook of config/webhook.
func Setup(manager ctrl.Manager) error {
	return ctrl.NewWebhookManagedBy(manager, &seav1.Database{}).WithValidator(validator{}).Complete()
}

type validator struct{}

func (validator) ValidateCreate(context.Context, *seav1.Database) (admission.Warnings, error) {
	return nil, nil
}

func (validator) ValidateUpdate(_ context.Context, old, updated *seav1.Database) (admission.Warnings, error) {
	if added := updated.Spec.Replicas - old.Spec.Replicas; added < 0 || added > 1 {
		return nil, errors.New("spec.replicas can only grow, by one member at a time")
	}
	return nil, nil
}

func (validator) ValidateDelete(context.Context, *seav1.Database) (admission.Warnings, error) {
	return nil, nil
}
