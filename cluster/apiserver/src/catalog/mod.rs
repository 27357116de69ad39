//! The parts of the API that objects define: custom kinds, admission webhooks and policies, and aggregated APIs.
//!
//! A [`Catalog`] is immutable, and a request keeps the one with which it began. It is updated from a tree on demand, so
//! it is never older than the data that the server has read.
//!
//! A write's transaction compares the revisions of its kind's definition and of all admission configurations, so a
//! server that lags stores nothing under old rules.

pub mod api_service;
pub mod custom;

use crate::catalog::api_service::ApiService;
use crate::catalog::custom::{CustomKind, CustomVersion};
use crate::storage::keys;
use crate::storage::lookup::objects;
use crate::storage::stored::Stored;
use admission::Configuration;
use api::definition::CustomResourceDefinition;
use api::resource::{self, Kinds};
use api::{ObjectExt, Resource};
use rt::lock;
use rt::watch;
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use store::mvcc::{Span, Tree};

/// Key prefixes of definitions and of APIServices.
const DEFINITIONS: &[u8] = b"/registry/apiextensions.k8s.io/";
const SERVICES: &[u8] = b"/registry/apiregistration.k8s.io/";

/// The API as of some revision.
#[derive(Clone, Debug)]
pub struct Catalog {
    /// The built-in kinds, and the custom ones that are established.
    pub kinds: Arc<Kinds>,
    /// The revision of the tree in which `kinds` last changed.
    pub kinds_revision: i64,
    /// CustomResourceDefinitions by name.
    pub definitions: BTreeMap<String, Defined>,
    pub admission: Arc<Configuration>,
    /// APIServices by name.
    pub services: BTreeMap<String, Arc<ApiService>>,
}

/// A stored CustomResourceDefinition.
#[derive(Clone, Debug)]
pub struct Defined {
    pub stored: Stored,
    pub is_terminating: bool,
    /// The same `Arc` for as long as the kind is served in the same way.
    pub kind: Arc<CustomKind>,
}

/// The newest catalog of a server.
#[derive(Debug, Default)]
pub struct Catalogs {
    /// Revision up to which all changes are applied. Locked during an update.
    revision: Mutex<i64>,
    newest: watch::Sender<Arc<Catalog>>,
}

impl Catalogs {
    /// Returns a catalog that is at least as new as `tree`.
    pub fn at(&self, tree: &Tree) -> Arc<Catalog> {
        let mut revision = lock(&self.revision);
        if tree.revision() > *revision {
            let changed = Changed::since(tree, *revision);
            if changed != Changed::default() {
                self.newest.send_replace(Arc::new(self.newest().updated(tree, changed)));
            }
            *revision = tree.revision();
        }
        self.newest()
    }

    /// Returns the newest catalog that has been built.
    pub fn newest(&self) -> Arc<Catalog> {
        Arc::clone(&self.newest.borrow())
    }

    /// Subscribes to new catalogs. The watch hub asks for one at each revision.
    pub fn subscribe(&self) -> watch::Receiver<Arc<Catalog>> {
        self.newest.subscribe()
    }
}

/// The parts of a catalog that are out of date.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Changed {
    definitions: bool,
    admission: bool,
    services: bool,
}

impl Changed {
    fn since(tree: &Tree, revision: i64) -> Self {
        if revision == 0 || revision < tree.compacted() {
            return Self { definitions: true, admission: true, services: true };
        }
        let mut changed = Self::default();
        for change in tree.changes(revision + 1).flat_map(|(_, changes)| changes) {
            let key = &change.version.kv.key;
            changed.definitions |= key.starts_with(DEFINITIONS);
            changed.admission |= key.starts_with(&keys::ADMISSION.0);
            changed.services |= key.starts_with(SERVICES);
        }
        changed
    }
}

impl Default for Catalog {
    fn default() -> Self {
        let kinds = Arc::new(Kinds::built_in().clone());
        Self {
            kinds,
            kinds_revision: 0,
            definitions: BTreeMap::new(),
            admission: Arc::default(),
            services: BTreeMap::new(),
        }
    }
}

impl Catalog {
    /// Returns the rules of a resource of [`Self::kinds`] if it is a custom one.
    pub fn custom(&self, resource: &Arc<Resource>) -> Option<CustomVersion> {
        if self.definitions.is_empty() {
            return None;
        }
        let kind = &self.definitions.get(&resource.qualified())?.kind;
        kind.resources.iter().any(|own| Arc::ptr_eq(own, resource)).then(|| kind.version(&resource.version))?
    }

    /// Returns the APIService to which a group and version are delegated.
    pub fn aggregated(&self, group: &str, version: &str) -> Option<&Arc<ApiService>> {
        self.services.values().find(|it| it.group == group && it.version == version && it.is_remote())
    }

    fn updated(&self, tree: &Tree, changed: Changed) -> Self {
        let mut new = self.clone();
        if changed.definitions {
            new.definitions = self.read_definitions(tree);
            let (before, after) = (self.definitions.values(), new.definitions.values());
            if before.len() != after.len() || before.zip(after).any(|(a, b)| !Arc::ptr_eq(&a.kind, &b.kind)) {
                new.kinds = Arc::new(Kinds::with_custom(new.definitions.values().map(|it| it.kind.resources.clone())));
                new.kinds_revision = tree.revision();
            }
        }
        if changed.admission {
            let resources = admission::KINDS.iter().filter_map(|kind| resource::find(admission::GROUP, kind));
            let stored = resources.flat_map(|resource| objects(tree, resource, ""));
            let objects: Vec<Value> = stored.filter_map(|stored| readable(stored.decode())).collect();
            new.admission = Arc::new(self.admission.rebuilt(&objects));
        }
        if changed.services {
            let services = objects(tree, ApiService::resource(), "").into_iter().filter_map(|it| readable(it.read()));
            let services = services.map(|object| {
                let new = ApiService::parse(&object);
                let known = self.services.get(&new.name).filter(|known| ***known == new);
                (new.name.clone(), known.cloned().unwrap_or_else(|| Arc::new(new)))
            });
            new.services = services.collect();
        }
        new
    }

    fn read_definitions(&self, tree: &Tree) -> BTreeMap<String, Defined> {
        let resource = CustomResourceDefinition::resource();
        let (first, end) = keys::collection(resource, "");
        let span = Span::new(first, end);
        let definitions = tree.latest(&span).filter_map(|version| {
            let (_, name) = keys::place_of(resource, &version.kv.key)?;
            let (stored, known) = (Stored::of(resource, &version.kv), self.definitions.get(name));
            let defined = match known.filter(|known| known.stored.revision == stored.revision) {
                Some(unchanged) => unchanged.clone(),
                None => readable(Defined::read(stored, known))?,
            };
            Some((name.to_owned(), defined))
        });
        definitions.collect()
    }
}

impl Defined {
    fn read(stored: Stored, before: Option<&Self>) -> Result<Self, api::Status> {
        let summary: CustomResourceDefinition = stored.parse()?;
        let kind = match before.filter(|before| before.kind.is_defined_by(&summary)) {
            Some(before) => Arc::clone(&before.kind),
            None => Arc::new(CustomKind::new(&summary, &stored.read()?, stored.revision)),
        };
        Ok(Self { stored, is_terminating: summary.is_terminating(), kind })
    }
}

fn readable<T>(read: Result<T, api::Status>) -> Option<T> {
    read.inspect_err(|status| tracing::warn!(%status, "skipping an object that extends the API")).ok()
}
