//! Type-erased objects, as used by lists, watches, caches and changes.
//!
//! No code between the API server's response and a typed accessor depends on the type. That code, especially the
//! asynchronous part, is therefore compiled once in this crate, and not for every kind in every crate that uses it.

use api::meta::v1::OwnerReference;
use api::{Object, ObjectMeta};
use std::any::Any;
use std::sync::Arc;

/// An `Arc<T>` of an object, without its type.
pub(crate) trait Held: Any + Send + Sync {
    /// Returns the `Arc<T>`.
    fn any(&self) -> &dyn Any;
    fn metadata(&self) -> &ObjectMeta;
}

impl<T: Object> Held for Arc<T> {
    fn any(&self) -> &dyn Any {
        self
    }
    fn metadata(&self) -> &ObjectMeta {
        (**self).metadata()
    }
}

/// The methods of `api::ObjectExt`, for type-erased objects.
impl dyn Held {
    pub(crate) fn name(&self) -> &str {
        self.metadata().name.as_deref().unwrap_or_default()
    }

    pub(crate) fn namespace(&self) -> &str {
        self.metadata().namespace.as_deref().unwrap_or_default()
    }

    pub(crate) fn uid(&self) -> &str {
        self.metadata().uid.as_deref().unwrap_or_default()
    }

    pub(crate) fn version(&self) -> &str {
        self.metadata().resource_version.as_deref().unwrap_or_default()
    }

    pub(crate) fn owners(&self) -> &[OwnerReference] {
        self.metadata().owner_references.as_deref().unwrap_or_default()
    }

    pub(crate) fn controller(&self) -> Option<&OwnerReference> {
        self.owners().iter().find(|owner| owner.controller == Some(true))
    }
}

/// A shared type-erased object.
pub(crate) type Erased = Arc<dyn Held>;

/// Erases the type of an object.
pub(crate) fn hold<T: Object>(object: T) -> Erased {
    Arc::new(Arc::new(object))
}

/// Returns the object with its type, or `None` if it is of another kind.
pub(crate) fn typed<T: Object>(held: &dyn Held) -> Option<&Arc<T>> {
    held.any().downcast_ref()
}

/// Unwraps the object. There must be no other reference to it.
pub(crate) fn take<T: Object>(held: Erased) -> T {
    let any: Arc<dyn Any + Send + Sync> = held;
    let object = any.downcast::<Arc<T>>().ok().and_then(Arc::into_inner).and_then(Arc::into_inner);
    object.expect("a codec reads objects of its own type, and only its caller has them")
}
