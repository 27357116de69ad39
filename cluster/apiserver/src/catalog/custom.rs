//! Objects of custom kinds: their rules, and their conversion between the requested version and the storage version.
//!
//! ```text
//! stored ─▶ pruned and defaulted in its own version ─▶ converted ─▶ response
//! request ─▶ validated in its own version ─▶ converted ─▶ pruned and defaulted ─▶ stored
//! ```
//!
//! **Invariant:** a write depends on the revision of its definition. So an object that is newer than its definition
//! fits the current schema and is served without being parsed, and none is created after the definition's deletion has
//! begun (`a_lagging_server_writes_by_the_current_definition`).

use crate::catalog::Catalog;
use crate::storage::keys;
use crate::storage::stored::{Stored, document_of};
use crate::txn::pending::PendingTxn;
use api::definition::CustomResourceDefinition;
use api::resource::Source;
use api::selector::Fields;
use api::{ObjectExt, Resource, Status, document};
use apply::Schema;
use crd::{Conversion, Definition, Version};
use serde_json::Value;
use std::sync::{Arc, OnceLock};

/// A custom kind with all its versions.
#[derive(Debug)]
pub struct CustomKind {
    pub definition: Definition,
    /// The served versions; none until the definition is established.
    pub resources: Vec<Arc<Resource>>,
    generation: i64,
    /// A revision of the definition. Objects that were written later fit its schemas.
    pub since: i64,
    /// The merge schema of each version, built at its first write.
    schemas: Vec<OnceLock<Schema>>,
}

/// A version of a custom kind.
#[derive(Clone, Debug)]
pub struct CustomVersion {
    pub kind: Arc<CustomKind>,
    index: usize,
}

impl CustomKind {
    /// Creates the kind of a definition that was stored at `revision`.
    pub fn new(summary: &CustomResourceDefinition, whole: &Value, revision: i64) -> Self {
        let definition = Definition::parse(whole);
        Self {
            resources: summary.resources().into_iter().map(Arc::new).collect(),
            generation: summary.generation(),
            since: revision,
            schemas: definition.versions.iter().map(|_| OnceLock::new()).collect(),
            definition,
        }
    }

    /// Returns whether a later state of the definition is served in the same way.
    pub fn is_defined_by(&self, summary: &CustomResourceDefinition) -> bool {
        (self.definition.uid.as_str(), self.generation) == (summary.uid(), summary.generation())
            && self.resources.iter().map(|resource| &**resource).eq(&summary.resources())
    }

    /// Returns a fingerprint that changes whenever the kind is served differently.
    pub fn edition(&self) -> String {
        format!("{} {} {:?}", self.definition.uid, self.generation, self.definition.names)
    }

    /// Returns a version by its name, even if it is not served.
    pub fn version(self: &Arc<Self>, name: &str) -> Option<CustomVersion> {
        let index = self.definition.versions.iter().position(|version| version.name == name)?;
        Some(CustomVersion { kind: Arc::clone(self), index })
    }

    /// Returns the resource in a version, which need not be served.
    pub fn resource(&self, version: &str) -> Resource {
        let Definition { name, group, names, namespaced, .. } = &self.definition;
        Resource {
            group: group.clone().into(),
            version: version.to_owned().into(),
            kind: names.kind.clone().into(),
            plural: name.split('.').next().unwrap_or_default().to_owned().into(),
            namespaced: *namespaced,
            source: Source::Store,
            ..Resource::of_body([""; 4], "")
        }
    }

    /// Prunes and defaults an object by the schema of its own version.
    pub fn conform(&self, object: &mut Value) {
        if let Some(version) = self.definition.version(version_of(object)) {
            version.read_stored(object);
        }
    }

    /// Returns the document that stores an object in its own version.
    pub fn document(&self, mut object: Value) -> Vec<u8> {
        self.conform(&mut object);
        document_of(&self.resource(version_of(&object)), &object)
    }
}

fn version_of(object: &Value) -> &str {
    object["apiVersion"].as_str().and_then(|api_version| api_version.rsplit('/').next()).unwrap_or_default()
}

impl PartialEq for CustomVersion {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.kind, &other.kind) && self.index == other.index
    }
}

impl Eq for CustomVersion {}

/// Converts an object to a version that differs only in its name and schema.
pub fn relabel(object: &mut Value, to: &Version) {
    object["apiVersion"] = to.api_version.clone().into();
    to.prune(object);
}

impl CustomVersion {
    /// Returns whether an object was stored under the current definition, in the version of its `resource`.
    ///
    /// # Errors
    /// 500 if it cannot be read.
    pub fn is_current(&self, stored: &Stored) -> Result<bool, Status> {
        Ok(stored.revision > self.kind.since && document::after_head(&stored.resource, stored.json()?).is_some())
    }

    /// Returns a stored object in this version, for callers that cannot wait.
    ///
    /// # Errors
    /// 500 if only a webhook can convert it.
    pub fn convert_without_webhook(&self, mut object: Value) -> Result<Value, Status> {
        let (to, definition) = (self.rules(), &self.kind.definition);
        self.kind.conform(&mut object);
        if object["apiVersion"] != *to.api_version {
            if definition.conversion != Conversion::None {
                let why = format!("{} are stored in {}; use that version", definition.name, object["apiVersion"]);
                return Err(Status::internal(why));
            }
            relabel(&mut object, to);
        }
        Ok(object)
    }

    /// Returns the rules for objects of this version.
    pub fn rules(&self) -> &Version {
        &self.kind.definition.versions[self.index]
    }

    /// Returns the merge schema of this version.
    pub fn schema(&self) -> Schema {
        self.kind.schemas[self.index].get_or_init(|| Schema::custom(&self.rules().schema)).clone()
    }

    /// Makes a write depend on the definition under which its body was decoded.
    ///
    /// # Errors
    /// 503 if the definition has changed since; 403 for a creation while the definition is being deleted.
    pub fn enter(
        &self,
        catalog: &Catalog,
        (resource, object): (&Resource, &str),
        creates: bool,
        txn: &mut PendingTxn,
    ) -> Result<(), Status> {
        let name = &self.kind.definition.name;
        let Some(defined) = catalog.definitions.get(name).filter(|it| Arc::ptr_eq(&it.kind, &self.kind)) else {
            mark::sometimes!("definition changed during a write of its kind");
            let mut status = Status::unavailable(format!("the definition {name} has just changed; try again"));
            status.details.retry_after_seconds = Some(1);
            return Err(status);
        };
        if creates && defined.is_terminating {
            mark::sometimes!("create of a kind that is being deleted");
            let why = "create not allowed while custom resource definition is terminating";
            return Err(Status::forbidden(resource, object, why));
        }
        txn.expect(keys::object(&defined.stored.resource, "", name), defined.stored.revision);
        Ok(())
    }

    /// Removes the requirements on the version's selectable fields from a selector, and returns them. They can be
    /// evaluated only after objects are converted.
    pub fn take_own_fields(&self, fields: &mut Fields) -> Fields {
        let own = self.rules().selectable_fields();
        Fields { requirements: fields.requirements.extract_if(.., |it| own.contains(&it.field)).collect() }
    }

    /// Returns whether an object of this version meets the requirements that [`Self::take_own_fields`] returned.
    pub fn selects(&self, fields: &Fields, object: &Value) -> bool {
        let value = |field| self.rules().field(object, field).unwrap_or_default();
        fields.requirements.iter().all(|wanted| (value(&wanted.field) == wanted.value) == wanted.equal)
    }
}
