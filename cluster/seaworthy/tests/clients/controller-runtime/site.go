package main

import (
	"context"
	"errors"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"sigs.k8s.io/controller-runtime/pkg/webhook/admission"
)

var groupVersion = schema.GroupVersion{Group: "operator.example.com", Version: "v1"}

// Site is a set of web servers.
type Site struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitzero"`
	Spec              SiteSpec   `json:"spec"`
	Status            SiteStatus `json:"status,omitzero"`
}

type SiteSpec struct {
	Image    string `json:"image,omitempty"`
	Replicas int32  `json:"replicas"`
}

type SiteStatus struct {
	Ready int32 `json:"ready"`
	// Operator is the replica that wrote the status.
	Operator string `json:"operator"`
}

type SiteList struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata,omitzero"`
	Items           []Site `json:"items"`
}

func (site *Site) DeepCopyObject() runtime.Object {
	copied := *site
	site.ObjectMeta.DeepCopyInto(&copied.ObjectMeta)
	return &copied
}

func (list *SiteList) DeepCopyObject() runtime.Object {
	copied := SiteList{TypeMeta: list.TypeMeta, ListMeta: *list.ListMeta.DeepCopy()}
	for _, site := range list.Items {
		copied.Items = append(copied.Items, *site.DeepCopyObject().(*Site))
	}
	return &copied
}

// webhooks gives a Site an image, and refuses the tag latest.
type webhooks struct{}

func (webhooks) Default(_ context.Context, site *Site) error {
	if site.Spec.Image == "" {
		site.Spec.Image = "nginx:1"
	}
	return nil
}

func (webhooks) ValidateCreate(_ context.Context, site *Site) (admission.Warnings, error) {
	if strings.HasSuffix(site.Spec.Image, ":latest") {
		return nil, errors.New("the tag latest is not allowed")
	}
	return nil, nil
}

func (hooks webhooks) ValidateUpdate(ctx context.Context, _, site *Site) (admission.Warnings, error) {
	return hooks.ValidateCreate(ctx, site)
}

func (webhooks) ValidateDelete(context.Context, *Site) (admission.Warnings, error) {
	return nil, nil
}
