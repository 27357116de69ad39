//! Writes as values: the changes that a decision requests, each with its precondition.

use crate::codec;
use crate::premise::Premise;
use api::autoscaling::v1::Scale;
use api::certificates::v1::CertificateSigningRequest;
use api::core::v1::Pod;
use api::resource::{Resource, Subresource};
use api::{Object, ObjectExt, ObjectMeta};
use serde::Serialize;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

/// A single mutating request.
#[derive(Clone, PartialEq, Eq)]
pub struct Write {
    pub resource: Arc<Resource>,
    /// Empty for a cluster-scoped object.
    pub namespace: String,
    /// Name of the object. Creates have one too; see the barrier in the driver.
    pub name: String,
    pub verb: Verb,
    /// Facts about other objects that the driver confirms right before it sends the write.
    pub premises: Vec<Premise>,
    pub(crate) is_independent: bool,
    /// Set if a delete also applies to later versions of the object that have this membership.
    pub(crate) membership: Option<Box<Membership>>,
}

/// The metadata by which an object belongs to its workload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Membership {
    uid: Option<String>,
    owners: Vec<String>,
    labels: Option<BTreeMap<String, String>>,
}

impl Membership {
    pub(crate) fn of(object: &ObjectMeta) -> Self {
        let owners = object.owner_references.iter().flatten().map(|owner| owner.uid.clone()).collect();
        Self { uid: object.uid.clone(), owners, labels: object.labels.clone() }
    }
}

/// Change to an object, with its arguments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verb {
    /// Creates the object. After an unknown outcome the same create is repeated. If the name is then taken by an object
    /// of the same controlling owner, the create had succeeded.
    Create {
        /// The object as JSON.
        body: Arc<str>,
        /// UID of the controlling owner, if it has one.
        owner: Option<String>,
    },
    /// Replaces the object, or a subresource, if it still has the version in `body`.
    Update {
        /// The object as JSON, with `metadata.resourceVersion`.
        body: Arc<str>,
        /// A subresource, or `None` for the object itself.
        subresource: Option<Subresource>,
    },
    /// Merges a patch into the object (RFC 7386). `metadata.uid` and `metadata.resourceVersion` in the patch are
    /// preconditions.
    Patch {
        /// The patch as JSON.
        body: Arc<str>,
        /// A subresource, or `None` for the object itself.
        subresource: Option<Subresource>,
    },
    /// Deletes the object. Succeeds if it is already gone.
    Delete {
        /// UID that the object must have, if set.
        uid: Option<String>,
        /// Version that the object must have, if set.
        resource_version: Option<String>,
        /// Grace period in seconds, replacing the object's own.
        grace_s: Option<i64>,
        /// Treatment of its dependents; `None` for the kind's default.
        propagation: Option<Propagation>,
    },
    /// Creates a subresource of the object: a Pod's Binding or Eviction.
    CreateSubresource {
        /// The subresource's object as JSON.
        body: Arc<str>,
        subresource: Subresource,
    },
}

/// Treatment of the dependents of a deleted object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Propagation {
    /// They are kept, without this owner.
    Orphan,
    /// They are deleted after the object.
    Background,
    /// They are deleted before the object.
    Foreground,
}

impl Propagation {
    /// Returns the value for `DeleteOptions.propagationPolicy`.
    pub fn name(self) -> &'static str {
        match self {
            Propagation::Orphan => "Orphan",
            Propagation::Background => "Background",
            Propagation::Foreground => "Foreground",
        }
    }
}

impl Write {
    fn on<T: Object>(object: &T, verb: Verb) -> Self {
        Self::on_metadata(T::resource(), object.metadata(), verb)
    }

    /// Creates `object`, which must have a name.
    pub fn create<T: Object>(object: &T) -> Self {
        let owner = object.controller().map(|owner| owner.uid.clone());
        Self::on(object, Verb::Create { body: whole(object), owner })
    }

    /// Replaces the object if it still has the version of `object`.
    pub fn update<T: Object>(object: &T) -> Self {
        Self::on(object, Verb::Update { body: whole(object), subresource: None })
    }

    /// Replaces the object's status if the object still has the version of `object`.
    pub fn update_status<T: Object>(object: &T) -> Self {
        let body = text(codec::status_json(object));
        Self::on(object, Verb::Update { body, subresource: Some(Subresource::Status) })
    }

    /// Replaces the scale of an object of any kind if the object still has the version of `scale`.
    pub fn scale(resource: &Arc<Resource>, scale: &Scale) -> Self {
        let verb = Verb::Update { body: json(scale), subresource: Some(Subresource::Scale) };
        Self::on_metadata(resource, &scale.metadata, verb)
    }

    /// Replaces the approval conditions of a CertificateSigningRequest if it still has the version of `request`.
    pub fn decide(request: &CertificateSigningRequest) -> Self {
        Self::on(request, Verb::Update { body: whole(request), subresource: Some(Subresource::Approval) })
    }

    /// Merges `patch` into the object. A `metadata.uid` or `metadata.resourceVersion` in `patch` is a precondition.
    pub fn patch<T: Object, P: Serialize>(object: &T, patch: &P) -> Self {
        Self::on(object, Verb::Patch { body: json(patch), subresource: None })
    }

    /// Merges `patch` into the object's status, with the same preconditions as [`Write::patch`].
    pub fn patch_status<T: Object, P: Serialize>(object: &T, patch: &P) -> Self {
        Self::on(object, Verb::Patch { body: json(patch), subresource: Some(Subresource::Status) })
    }

    /// Deletes the object if it still has the UID and the version of `object`.
    pub fn delete<T: Object>(object: &T) -> Self {
        Self::delete_metadata(T::resource(), object.metadata())
    }

    /// Deletes a workload's pod if it still has the UID, the owners and the labels of `pod`. Its status changes too
    /// often to require its version.
    pub fn delete_replica(pod: &Pod) -> Self {
        Self { membership: Some(Box::new(Membership::of(&pod.metadata))), ..Self::delete(pod) }
    }

    /// Replaces the finalizers through the subresource `finalize` if the object still has the version of `object`.
    pub fn finalize<T: Object>(object: &T) -> Self {
        Self::on(object, Verb::Update { body: whole(object), subresource: Some(Subresource::Finalize) })
    }

    /// Merges `patch` into the metadata of an object of any kind. A UID or version in `patch` is a precondition.
    pub fn patch_metadata(resource: &Arc<Resource>, object: &ObjectMeta, patch: &ObjectMeta) -> Self {
        let body = json(&BTreeMap::from([("metadata", patch)]));
        Self::on_metadata(resource, object, Verb::Patch { body, subresource: None })
    }

    /// Deletes an object of any kind if it still has the UID and the version of `object`.
    pub fn delete_metadata(resource: &Arc<Resource>, object: &ObjectMeta) -> Self {
        let (uid, resource_version) = (object.uid.clone(), object.resource_version.clone());
        Self::on_metadata(resource, object, Verb::Delete { uid, resource_version, grace_s: None, propagation: None })
    }

    fn on_metadata(resource: &Arc<Resource>, object: &ObjectMeta, verb: Verb) -> Self {
        let namespace = object.namespace.clone().unwrap_or_default();
        Self {
            resource: Arc::clone(resource),
            namespace,
            name: object.name.clone().unwrap_or_default(),
            verb,
            premises: Vec::new(),
            is_independent: false,
            membership: None,
        }
    }

    /// Creates a subresource of the object: a Pod's Binding or Eviction.
    pub fn create_subresource<T: Object, B: Serialize>(object: &T, subresource: Subresource, body: &B) -> Self {
        Self::on(object, Verb::CreateSubresource { body: json(body), subresource })
    }

    /// Lets the driver send this write together with adjacent independent writes of the same verb. Any subset of them
    /// may take effect, in any order. They still follow the plan's earlier writes, and precede its later ones.
    pub fn independent(self) -> Self {
        Self { is_independent: true, ..self }
    }

    /// Makes the driver send this write only if the API confirms these premises.
    pub fn only_if(mut self, premises: impl IntoIterator<Item = Premise>) -> Self {
        self.premises.extend(premises);
        self
    }

    /// Lets a delete apply to any version of the object. That is right if the previous write has checked and changed
    /// the version, or if no change could save the object.
    pub fn in_any_version(mut self) -> Self {
        if let Verb::Delete { resource_version, .. } = &mut self.verb {
            *resource_version = None;
        }
        self
    }

    /// Sets the grace period of a delete.
    pub fn with_grace(mut self, seconds: i64) -> Self {
        if let Verb::Delete { grace_s, .. } = &mut self.verb {
            *grace_s = Some(seconds);
        }
        self
    }

    /// Sets the propagation policy of a delete.
    pub fn with_propagation(mut self, policy: Propagation) -> Self {
        if let Verb::Delete { propagation, .. } = &mut self.verb {
            *propagation = Some(policy);
        }
        self
    }
}

/// Encodes an object as JSON.
fn whole<T: Object>(object: &T) -> Arc<str> {
    text(codec::json(object))
}

/// Encodes a patch, or the object of a subresource, as JSON.
fn json<T: Serialize>(value: &T) -> Arc<str> {
    // Only maps whose keys are not strings fail to encode, and neither API types nor patches have any.
    text(serde_json::to_vec(value).expect("an API object has a form in JSON"))
}

fn text(json: Vec<u8>) -> Arc<str> {
    String::from_utf8(json).expect("JSON is text").into()
}

/// Format for golden tests: `create replicasets default/web-1`.
impl fmt::Display for Write {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (verb, subresource) = match &self.verb {
            Verb::Create { .. } => ("create", None),
            Verb::Update { subresource, .. } => ("update", *subresource),
            Verb::Patch { subresource, .. } => ("patch", *subresource),
            Verb::Delete { .. } => ("delete", None),
            Verb::CreateSubresource { subresource, .. } => ("create", Some(*subresource)),
        };
        write!(f, "{verb} {}", self.resource.plural)?;
        if let Some(subresource) = subresource {
            write!(f, "/{}", subresource.name())?;
        }
        if self.namespace.is_empty() {
            write!(f, " {}", self.name)
        } else {
            write!(f, " {}/{}", self.namespace, self.name)
        }
    }
}

impl fmt::Debug for Write {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self} {:?}", self.verb)
    }
}
