//! The Secrets that nodes serve: those that Ingresses of the built-in controller name, and the default certificate.
//!
//! A node asks for all Secrets of the type `kubernetes.io/tls`, and its lists and watches show only these. A Secret
//! appears and disappears with the change of an Ingress, so it is shown with the revision of the list or the event, and
//! not with its own, which a client would take for a step back in time.
//!
//! **Invariant:** a node's list, followed by its watch, has exactly the served Secrets
//! (`a_node_gets_only_the_certificates_that_it_serves`).

use crate::changes::event::ObjectChange;
use crate::storage::encryption::Encryption;
use crate::storage::keys;
use crate::storage::stored::Stored;
use api::codec::Document;
use api::core::v1::{Secret, Service};
use api::networking::v1::{Ingress, IngressClass};
use api::{ObjectExt, ingress};
use bytes::Bytes;
use std::collections::BTreeSet;
use store::KeyValue;
use store::mvcc::{Change, Span, Tree};

/// The served Secrets as of one revision. They need not exist.
#[derive(Debug)]
pub struct Certificates {
    /// The revision from which they have been the same.
    pub since: i64,
    /// `None` if the controller is turned off.
    classes: Option<Vec<IngressClass>>,
    /// The key of each Secret, with the key of each Ingress that names it. That is empty for the default certificate.
    named: BTreeSet<(Bytes, Bytes)>,
    ingresses: Span,
    secrets: Span,
    /// The keys that decide which Ingresses are served.
    settings: [Span; 2],
}

impl Certificates {
    /// Reads the served Secrets at a revision that the tree has.
    pub fn at(tree: &Tree, revision: i64) -> Self {
        let all = |span| tree.at(span, revision).into_iter().flatten();
        let switch = Span::new(keys::object(Service::resource(), "default", "kubernetes"), Bytes::new());
        let (classes, ingresses) = (collection::<IngressClass>(), collection::<Ingress>());
        let is_on = !ingress::is_disabled(|_, _| all(&switch).find_map(parse::<Service>).map(Box::new));
        let mut served = Self {
            since: revision,
            classes: is_on.then(|| all(&classes).filter_map(parse).collect()),
            named: BTreeSet::new(),
            ingresses: ingresses.clone(),
            secrets: collection::<Secret>(),
            settings: [classes.clone(), switch.clone()],
        };
        let (namespace, name) = ingress::DEFAULT_CERTIFICATE;
        let default = is_on.then(|| (keys::object(Secret::resource(), namespace, name), Bytes::new()));
        served.named = all(&ingresses).flat_map(|kv| served.named_by(kv)).chain(default).collect();
        served
    }

    /// Returns the keys of the served Secrets.
    pub fn keys(&self) -> BTreeSet<Bytes> {
        self.named.iter().map(|(secret, _)| secret.clone()).collect()
    }

    /// Applies the changes of the next revision. Returns the changes of Secrets that nodes see.
    pub fn advance(&mut self, tree: &Tree, revision: i64, changes: &[Change], keys: &Encryption) -> Vec<ObjectChange> {
        let changed = |span: &Span| changes.iter().any(|change| span.contains(&change.version.kv.key));
        let toggled = if self.settings.iter().any(changed) {
            let before = std::mem::replace(self, Self::at(tree, revision)).keys();
            before.symmetric_difference(&self.keys()).cloned().collect()
        } else {
            self.rename(revision, changes)
        };
        let written = changes.iter().map(|change| &change.version.kv.key);
        let written = written.filter(|key| self.secrets.contains(key) && self.is_served(key));
        let shown = |key: &Bytes| {
            let span = Span::new(key.clone(), Bytes::new());
            let state = |is_served: bool, at| tree.at(&span, at).ok()?.next().filter(|_| is_served);
            let is_served = self.is_served(key);
            let (before, after) = (state(is_served != toggled.contains(key), revision - 1), state(is_served, revision));
            before.or(after)?;
            Some(ObjectChange::between(Secret::resource(), revision, key, [before, after], keys))
        };
        written.chain(&toggled).collect::<BTreeSet<_>>().into_iter().filter_map(shown).collect()
    }

    /// Applies the changes of Ingresses. Returns the Secrets that have begun or ceased to be served.
    fn rename(&mut self, revision: i64, changes: &[Change]) -> BTreeSet<Bytes> {
        let (mut old, mut new) = (Vec::new(), Vec::new());
        for change in changes.iter().filter(|change| self.ingresses.contains(&change.version.kv.key)) {
            old.extend(change.prev_kv().into_iter().flat_map(|kv| self.named_by(kv)));
            new.extend(self.named_by(&change.version.kv).into_iter().filter(|_| !change.version.removed));
        }
        let secrets: BTreeSet<Bytes> = old.iter().chain(&new).map(|(secret, _)| secret.clone()).collect();
        let before: Vec<bool> = secrets.iter().map(|secret| self.is_served(secret)).collect();
        for pair in &old {
            self.named.remove(pair);
        }
        self.named.extend(new);
        let toggled = secrets.into_iter().zip(before).filter(|(secret, was)| self.is_served(secret) != *was);
        let toggled: BTreeSet<Bytes> = toggled.map(|(secret, _)| secret).collect();
        if !toggled.is_empty() {
            self.since = revision;
        }
        toggled
    }

    /// Returns the entries of a stored Ingress. One that cannot be read grants nothing.
    fn named_by(&self, kv: &KeyValue) -> Vec<(Bytes, Bytes)> {
        let is_ours = |it: &Ingress| self.classes.as_ref().is_some_and(|classes| ingress::is_built_in(it, classes));
        let Some(ingress) = parse::<Ingress>(kv).filter(is_ours) else { return Vec::new() };
        let names = ingress.spec.iter().flat_map(|spec| spec.tls.iter().flatten()).flat_map(|tls| &tls.secret_name);
        // A copy, because the key may share its buffer with the value.
        let own = Bytes::copy_from_slice(&kv.key);
        names.map(|name| (keys::object(Secret::resource(), ingress.namespace(), name), own.clone())).collect()
    }

    fn is_served(&self, secret: &Bytes) -> bool {
        self.named.range((secret.clone(), Bytes::new())..).next().is_some_and(|(first, _)| first == secret)
    }
}

fn collection<T: Document>() -> Span {
    let (first, end) = keys::collection(T::resource(), "");
    Span::new(first, end)
}

fn parse<T: Document>(kv: &KeyValue) -> Option<T> {
    Stored::of(T::resource(), kv).typed().ok()
}
