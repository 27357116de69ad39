//! The objects that were fetched, and the view through which a decision reads them and asks for more.

use crate::Error;
use crate::finding::{Finding, Subject};
use api::codec::Decode;
use api::core::v1::{Event, Pod};
use api::{Object, ObjectExt, ObjectMeta, Resource, Timestamp};
use client::Caches;
use serde_json::Value;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Number of single objects of a collection above which one listing is cheaper.
const MAX_GETS: usize = 16;
/// Length of a chain of objects. From an Ingress through a webhook to a claim it is 10.
const MAX_DEPTH: usize = 12;

/// A GET of one document, or of all pages of a listing.
#[derive(Clone)]
pub(crate) struct Read {
    pub path: String,
    /// The field selector of a listing.
    pub fields: String,
    pub is_list: bool,
    pub form: Form,
    /// The words for what is read, if it fails. Reads of one collection share them.
    what: String,
}

/// The form in which a response is kept.
#[derive(Clone, Copy)]
pub(crate) enum Form {
    Typed(fn(&mut Facts, &Value) -> serde_json::Result<()>),
    Json,
    /// Only metadata is requested, so that the data of Secrets stays on the server.
    Metadata,
    Text,
}

type ReadKey = (String, String, u8);

impl Read {
    /// Reads an object, or a collection if `name` is empty.
    pub(crate) fn json(resource: &Resource, namespace: &str, name: &str) -> Self {
        let place = if namespace.is_empty() { String::new() } else { format!(" in {namespace}") };
        let what = format!("{}{place}", resource.plural);
        Self { what, is_list: name.is_empty(), ..Self::document(resource.path(namespace, name)) }
    }

    pub(crate) fn metadata(resource: &Resource, namespace: &str, name: &str) -> Self {
        Self { form: Form::Metadata, ..Self::json(resource, namespace, name) }
    }

    pub(crate) fn document(path: String) -> Self {
        Self { what: path.clone(), path, fields: String::new(), is_list: false, form: Form::Json }
    }

    pub(crate) fn log(path: String) -> Self {
        Self { form: Form::Text, what: "logs".to_owned(), ..Self::document(path) }
    }

    fn typed<T: Object + Decode>(namespace: &str, name: &str) -> Self {
        let form = Form::Typed(|facts, value| {
            facts.caches.store_mut::<T>().put(Arc::new(T::from_value(value)?));
            Ok(())
        });
        Self { form, ..Self::json(T::resource(), namespace, name) }
    }

    fn key(&self) -> ReadKey {
        let form = match self.form {
            Form::Typed(_) => 0,
            Form::Json | Form::Text => 1,
            Form::Metadata => 2,
        };
        (self.path.clone(), self.fields.clone(), form)
    }
}

/// A read that failed, or that is yet to be made.
#[derive(Clone, Debug, Default)]
pub(crate) struct Unseen {
    /// The HTTP status, or 0.
    pub code: u16,
    pub message: String,
}

pub(crate) type Seen<T> = Result<T, Unseen>;

impl Unseen {
    pub(crate) fn because(reason: impl ToString) -> Self {
        Self { code: 0, message: reason.to_string() }
    }

    pub(crate) fn into_error(self, what: &str) -> Error {
        let remedy = match self.code {
            401 => "get a new kubeconfig from `seaworthy kubeconfig`",
            403 => "ask for a role that may read it, or use another --context",
            _ => "check the kubeconfig's server, and run `seaworthy status` there",
        };
        Error::Failed(format!("cannot read {what}: {}; {remedy}", self.message))
    }
}

/// The results of all reads so far.
#[derive(Default)]
pub(crate) struct Facts {
    results: BTreeMap<ReadKey, Seen<()>>,
    caches: Caches,
    values: BTreeMap<ReadKey, Vec<Value>>,
    /// Events by the UID of their object.
    events: BTreeMap<String, Vec<Event>>,
}

impl Facts {
    /// Keeps one object of a response.
    pub(crate) fn add(&mut self, read: &Read, value: Value) -> Seen<()> {
        match read.form {
            Form::Typed(keep) => keep(self, &value).map_err(Unseen::because)?,
            Form::Json | Form::Metadata | Form::Text => self.values.entry(read.key()).or_default().push(value),
        }
        Ok(())
    }

    pub(crate) fn finish(&mut self, read: &Read, result: Seen<()>) {
        self.results.insert(read.key(), result);
    }
}

/// The facts as one decision sees them. It records the reads that the decision lacked.
pub(crate) struct View<'a> {
    facts: &'a Facts,
    pub now: Timestamp,
    /// Reads by their collection.
    lacking: RefCell<BTreeMap<String, BTreeMap<ReadKey, Read>>>,
    unseen: RefCell<BTreeSet<String>>,
    examined: RefCell<BTreeMap<Subject, Finding>>,
    /// The objects whose examination is in progress.
    chain: RefCell<Vec<Subject>>,
}

impl<'a> View<'a> {
    pub(crate) fn new(facts: &'a Facts, now: Timestamp) -> Self {
        Self {
            facts,
            now,
            lacking: RefCell::default(),
            unseen: RefCell::default(),
            examined: RefCell::default(),
            chain: RefCell::default(),
        }
    }

    pub(crate) fn into_lacking(self) -> Vec<Read> {
        self.lacking.into_inner().into_values().flat_map(BTreeMap::into_values).collect()
    }

    /// Describes the reads that were needed and have failed.
    pub(crate) fn unseen(&self) -> Vec<String> {
        self.unseen.borrow().iter().cloned().collect()
    }

    /// Returns the typed objects. Only those kinds are complete that have been listed.
    pub(crate) fn caches(&self) -> &'a Caches {
        &self.facts.caches
    }

    fn need(&self, read: Read) -> Seen<()> {
        let Some(result) = self.facts.results.get(&read.key()) else {
            self.lacking.borrow_mut().entry(read.what.clone()).or_default().insert(read.key(), read);
            return Err(Unseen::default());
        };
        result.clone().inspect_err(|unseen| {
            let reason = if unseen.code == 403 { "forbidden" } else { &unseen.message };
            self.unseen.borrow_mut().insert(format!("{}: {reason}", read.what));
        })
    }

    /// Returns an object, or `None` if it certainly does not exist.
    pub(crate) fn get<T: Object + Decode>(&self, namespace: &str, name: &str) -> Seen<Option<&'a T>> {
        let found = self.caches().get::<T>(namespace, name);
        if found.is_none() {
            self.need_one(Read::typed::<T>(namespace, name), Read::typed::<T>(namespace, ""))?;
        }
        Ok(found.map(|it| &**it))
    }

    fn need_one(&self, one: Read, all: Read) -> Seen<()> {
        let are_many = self.lacking.borrow().get(&all.what).is_some_and(|reads| reads.len() >= MAX_GETS);
        let is_listed = self.facts.results.contains_key(&all.key());
        // An object that a listing lacks may be newer than it, so its own read decides.
        self.need(if are_many && !is_listed { all } else { one })
    }

    pub(crate) fn list<T: Object + Decode>(&self, namespace: &str) -> Seen<impl Iterator<Item = &'a T>> {
        self.need(Read::typed::<T>(namespace, ""))?;
        Ok(self.caches().list::<T>(namespace).map(|it| &**it))
    }

    /// Returns the objects of a kind whose controller is `owner`.
    pub(crate) fn controlled<T: Object + Decode>(&self, owner: &impl Object) -> Seen<Vec<&'a T>> {
        self.need(Read::typed::<T>(owner.namespace(), ""))?;
        Ok(self.caches().controlled::<T>(owner.uid()).map(|it| &**it).collect())
    }

    pub(crate) fn pods_on(&self, node: &str) -> Seen<Vec<&'a Pod>> {
        self.need(Read { fields: format!("spec.nodeName={node}"), ..Read::typed::<Pod>("", "") })?;
        Ok(self.caches().pods_on(node).map(|it| &**it).collect())
    }

    /// Returns the objects of an untyped read. There are none if the object does not exist.
    pub(crate) fn values(&self, read: Read) -> Seen<&'a [Value]> {
        let values = self.facts.values.get(&read.key());
        self.need(read).map(|()| values.map(Vec::as_slice).unwrap_or_default())
    }

    pub(crate) fn metadata(&self, read: Read) -> Seen<Vec<ObjectMeta>> {
        self.values(read)?.iter().map(|it| ObjectMeta::from_value(&it["metadata"]).map_err(Unseen::because)).collect()
    }

    /// Returns an object's Events that have one of these reasons, the latest first.
    pub(crate) fn events(&self, object: &ObjectMeta, reasons: &[&str]) -> Vec<&'a Event> {
        let form = Form::Typed(|facts, value| {
            let event = Event::from_value(value)?;
            facts.events.entry(event.involved_object.uid.clone().unwrap_or_default()).or_default().push(event);
            Ok(())
        });
        let all = Read::json(Event::resource(), object.namespace.as_deref().unwrap_or("default"), "");
        for reason in reasons {
            _ = self.need(Read { form, fields: format!("reason={reason}"), ..all.clone() });
        }
        let own = object.uid.iter().filter_map(|uid| self.facts.events.get(uid)).flatten();
        let mut events: Vec<_> = own.filter(|it| reasons.contains(&or_empty(&it.reason))).collect();
        events.sort_by_key(|it| std::cmp::Reverse((last_seen(it), it.resource_version().parse::<i64>().ok())));
        events
    }

    pub(crate) fn is_examining(&self, subject: &Subject) -> bool {
        self.chain.borrow().contains(subject)
    }

    /// Examines each object once, and ends cycles.
    pub(crate) fn once(&self, subject: Subject, examine: impl FnOnce() -> Finding) -> Finding {
        if let Some(known) = self.examined.borrow().get(&subject) {
            return known.clone();
        }
        if self.chain.borrow().len() >= MAX_DEPTH {
            return Finding::waiting("is not examined").next(subject.why()).about(subject);
        }
        if self.is_examining(&subject) {
            return Finding::waiting("is shown above").about(subject);
        }
        self.chain.borrow_mut().push(subject.clone());
        let finding = examine().about(subject.clone()).bounded();
        self.chain.borrow_mut().pop();
        self.examined.borrow_mut().insert(subject, finding.clone());
        finding
    }
}

/// Returns the time at which an Event last happened.
pub(crate) fn last_seen(event: &Event) -> Timestamp {
    let series = event.series.as_ref().and_then(|it| it.last_observed_time.as_ref()).map(|it| it.0);
    series.or(event.last_timestamp.as_ref().map(|it| it.0)).unwrap_or_else(|| event.created())
}

pub(crate) fn or_empty(text: &Option<String>) -> &str {
    text.as_deref().unwrap_or_default()
}

pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(crate) fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}
