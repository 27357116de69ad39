// Package v1 defines the kind Database. It must agree with config/crd.
package v1

import (
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
)

// GroupVersion is the API group and version of Database.
var GroupVersion = schema.GroupVersion{Group: "sea.example", Version: "v1"}

// AddToScheme registers the types of this package.
func AddToScheme(scheme *runtime.Scheme) error {
	scheme.AddKnownTypes(GroupVersion, &Database{}, &DatabaseList{})
	metav1.AddToGroupVersion(scheme, GroupVersion)
	return nil
}

// Database is a replicated database.
type Database struct {
	metav1.TypeMeta   `json:",inline"`
	metav1.ObjectMeta `json:"metadata,omitempty"`

	Spec   DatabaseSpec   `json:"spec"`
	Status DatabaseStatus `json:"status,omitzero"`
}

// DatabaseSpec is the desired state of a Database.
type DatabaseSpec struct {
	// Replicas is the number of members. An update may add one member, and remove none.
	Replicas int32 `json:"replicas"`
	// LogLevel takes effect without a restart.
	LogLevel string `json:"logLevel"`
}

// DatabaseStatus records the commands that have succeeded in the pods.
type DatabaseStatus struct {
	// Members are the pods that have joined the database.
	Members []string `json:"members,omitempty"`
	// LogLevel is the level that all members use.
	LogLevel string `json:"logLevel,omitempty"`
}

// DatabaseList is a list of Databases.
type DatabaseList struct {
	metav1.TypeMeta `json:",inline"`
	metav1.ListMeta `json:"metadata,omitempty"`

	Items []Database `json:"items"`
}

// DeepCopy returns a copy that shares no memory with the original.
func (in *Database) DeepCopy() *Database {
	out := *in
	in.ObjectMeta.DeepCopyInto(&out.ObjectMeta)
	out.Status.Members = slices.Clone(in.Status.Members)
	return &out
}

// DeepCopyObject implements runtime.Object.
func (in *Database) DeepCopyObject() runtime.Object {
	return in.DeepCopy()
}

// DeepCopyObject implements runtime.Object.
func (in *DatabaseList) DeepCopyObject() runtime.Object {
	out := DatabaseList{TypeMeta: in.TypeMeta, ListMeta: *in.ListMeta.DeepCopy()}
	for _, item := range in.Items {
		out.Items = append(out.Items, *item.DeepCopy())
	}
	return &out
}
