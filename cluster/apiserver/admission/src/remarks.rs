//! The results of admission besides its verdict: warnings for the client, and annotations for the audit log.

use crate::warnings::Warnings;
use std::collections::BTreeMap;

/// Maximum size of the annotations that webhooks and policies add to one request, the same as for those of an object.
const MAX_BYTES: usize = 256 << 10;

/// The warnings and audit annotations of a request. They are kept if it is denied.
#[derive(Debug, Default)]
pub struct Remarks {
    pub warnings: Warnings,
    /// `None` unless the request is audited.
    pub annotations: Option<Annotations>,
}

/// The audit annotations of a request.
#[derive(Debug, Default)]
pub struct Annotations {
    values: BTreeMap<String, String>,
    bytes: usize,
    pub(crate) with_patches: bool,
}

impl Annotations {
    /// Creates an empty set. Patches of webhooks reveal parts of the object, so they are recorded only on request.
    pub fn new(with_patches: bool) -> Self {
        Self { with_patches, ..Self::default() }
    }

    /// Sets an annotation of the server itself, which no webhook or policy can replace.
    pub fn set(&mut self, key: String, value: String) {
        self.values.insert(key, value);
    }

    /// Adds an annotation, unless its key is invalid or taken, or there is no room left.
    pub(crate) fn add(&mut self, key: String, value: String) {
        let bytes = self.bytes + key.len() + value.len();
        if bytes <= MAX_BYTES && !self.values.contains_key(&key) && api::names::qualified_name(&key).is_empty() {
            self.bytes = bytes;
            self.values.insert(key, value);
        }
    }

    /// Returns the annotations by their keys.
    pub fn into_map(self) -> BTreeMap<String, String> {
        self.values
    }
}
