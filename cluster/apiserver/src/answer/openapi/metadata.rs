//! Descriptions of the fields of `metadata`, which `kubectl explain` shows for every kind.

use api::schema::{Field, Type};

/// Returns the description of a field of ObjectMeta.
pub fn describe(ty: &Type, field: &Field) -> Option<&'static str> {
    if ty.short_name() != "ObjectMeta" {
        return None;
    }
    Some(match field.name {
        "annotations" => {
            "Annotations hold any text that tools want to keep with the object. Selectors cannot match them."
        }
        "creationTimestamp" => "CreationTimestamp is a timestamp that the server sets when it creates the object.",
        "deletionGracePeriodSeconds" => "DeletionGracePeriodSeconds is the time that a deleted object has to end.",
        "deletionTimestamp" => "DeletionTimestamp is set by the server once the object is being deleted.",
        "finalizers" => "Finalizers keep a deleted object until each of them has been removed.",
        "generateName" => "GenerateName is the prefix of a name that the server chooses if the object has none.",
        "generation" => "Generation increases with each change of the desired state.",
        "labels" => "Labels are the keys and values that selectors match.",
        "managedFields" => "ManagedFields record which client has set which fields, for server-side apply.",
        "name" => "Name is unique among the objects of a kind in a namespace, and cannot change.",
        "namespace" => "Namespace is the namespace of the object. Objects of cluster-scoped kinds have none.",
        "ownerReferences" => "OwnerReferences name the objects with which this one is deleted.",
        "resourceVersion" => "ResourceVersion changes with each write. An update that sends an old one fails.",
        "uid" => "UID tells this object from all others, including earlier ones of the same name.",
        _ => return None,
    })
}
