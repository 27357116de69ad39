//! Premises: the facts about other objects on which a deletion rests.
//!
//! A write's own preconditions cover only the object that it changes. The reason to delete is usually in another
//! object, which the controller knows from a cache: an owner that is gone, a node's taint, a number of replicas. A
//! cache can be late or wrong, and a deletion cannot be undone, so the driver reads that object from the API first.
//!
//! **Invariant:** a write is sent only after the API has confirmed its premises, and a plan deletes only after the API
//! has confirmed the object of its key (`a_stale_cache_deletes_nothing`).

use crate::barrier::{Failure, Seen, failure, version};
use crate::client::Client;
use api::{Object, ObjectExt, ObjectMeta, Resource};
use mark::sometimes;
use rt::lock;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};

/// Number of deleted owners that are remembered. The dependents of one owner are collected together, so few suffice.
const MAX_REMEMBERED: usize = 64;

/// A fact about an object that a controller has taken from its caches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Premise {
    pub resource: Arc<Resource>,
    pub namespace: String,
    pub name: String,
    fact: Fact,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Fact {
    /// No object has the name.
    Absent,
    /// No object of the name has this UID. That is final, because UIDs are never used again.
    Gone(String),
    /// The object has this UID, generation and finalizers. Its status may have changed.
    Generation(Option<String>, i64, Option<Vec<String>>),
    /// The object has this version.
    Version(Option<String>),
}

impl Premise {
    /// Returns the premise that no object has this name.
    pub fn absent(resource: &Arc<Resource>, namespace: &str, name: &str) -> Self {
        Self::new(resource, namespace, name, Fact::Absent)
    }

    /// Returns the premise that the object with this name and UID no longer exists.
    pub fn gone(resource: &Arc<Resource>, namespace: &str, name: &str, uid: &str) -> Self {
        Self::new(resource, namespace, name, Fact::Gone(uid.to_owned()))
    }

    /// Returns the premise that an object still asks for the same.
    pub fn unchanged<T: Object>(object: &T) -> Self {
        Self::unchanged_metadata(T::resource(), object.metadata())
    }

    /// Like [`Self::unchanged`], for an object of any kind.
    pub fn unchanged_metadata(resource: &Arc<Resource>, object: &ObjectMeta) -> Self {
        let [namespace, name] = [&object.namespace, &object.name].map(|text| text.as_deref().unwrap_or_default());
        Self::new(resource, namespace, name, Fact::of(object))
    }

    /// Returns the premise that an object has exactly this version, or is absent if there is none.
    pub fn at_version(resource: &Arc<Resource>, namespace: &str, name: &str, version: Option<String>) -> Self {
        Self::new(resource, namespace, name, if version.is_some() { Fact::Version(version) } else { Fact::Absent })
    }

    fn new(resource: &Arc<Resource>, namespace: &str, name: &str, fact: Fact) -> Self {
        Self { resource: Arc::clone(resource), namespace: namespace.to_owned(), name: name.to_owned(), fact }
    }

    /// Returns whether the premise is true, given the object that has the name now.
    pub fn holds(&self, found: Option<&ObjectMeta>) -> bool {
        match &self.fact {
            Fact::Absent => found.is_none(),
            Fact::Gone(uid) => found.is_none_or(|found| found.uid.as_ref() != Some(uid)),
            Fact::Generation(..) => found.is_some_and(|found| Fact::of(found) == self.fact),
            Fact::Version(version) => found.is_some_and(|found| found.resource_version == *version),
        }
    }
}

impl Fact {
    fn of(object: &ObjectMeta) -> Self {
        match object.generation {
            Some(generation) => Self::Generation(object.uid.clone(), generation, object.finalizers.clone()),
            None => Self::Version(object.resource_version.clone()),
        }
    }
}

/// The reader that confirms the premises of one term.
pub(crate) struct Premises {
    client: Client,
    /// The latest premises that were confirmed and are final.
    remembered: Mutex<VecDeque<Premise>>,
}

impl Premises {
    pub(crate) fn new(client: Client) -> Self {
        Self { client, remembered: Mutex::default() }
    }

    /// Reads the objects of `premises` from the API.
    ///
    /// # Errors
    /// A conflict if one is false, and the failure of a read.
    pub(crate) async fn confirm(&self, premises: &[Premise]) -> Result<(), Failure> {
        for premise in premises {
            if lock(&self.remembered).contains(premise) {
                continue;
            }
            let found = self.read(premise).await?;
            if !premise.holds(found.as_ref()) {
                sometimes!("a deletion rested on a stale cache");
                let seen = found.map(|found| Seen::Revision(Arc::clone(&premise.resource), version(&found)));
                return Err(Failure::Conflict(seen.into_iter().collect()));
            }
            if matches!(premise.fact, Fact::Gone(_)) {
                let mut remembered = lock(&self.remembered);
                remembered.push_front(premise.clone());
                remembered.truncate(MAX_REMEMBERED);
            }
        }
        Ok(())
    }

    async fn read(&self, premise: &Premise) -> Result<Option<ObjectMeta>, Failure> {
        match self.client.get_metadata(&premise.resource, &premise.namespace, &premise.name).await {
            Ok(found) => Ok(Some(found)),
            Err(error) if !error.is_not_found() => Err(failure(error)),
            Err(error) if error.status().is_some_and(|it| it.details.name.as_ref() == Some(&premise.name)) => Ok(None),
            // The path is unknown, as after a change of the kind's versions. Its objects may well exist.
            Err(_) => Err(Failure::Conflict(Vec::new())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::core::v1::Node;

    /// Parses `UID VERSION [GENERATION [FINALIZER]]`.
    fn object(text: &str) -> ObjectMeta {
        let mut words = text.split(' ').map(str::to_owned);
        ObjectMeta {
            uid: words.next(),
            resource_version: words.next(),
            generation: words.next().map(|word| word.parse().unwrap()),
            finalizers: words.next().map(|word| vec![word]),
            ..ObjectMeta::default()
        }
    }

    #[test]
    fn a_premise_holds_only_while_its_object_asks_for_the_same() {
        let check = |premise: Premise, expected: &str| {
            let found = ["a 1", "a 2", "a 1 1", "a 2 1", "a 2 2", "a 2 1 orphan", "b 2 1"].map(object);
            let all = found.iter().map(Some).chain([None]);
            assert_eq!(all.map(|it| if premise.holds(it) { 'y' } else { '-' }).collect::<String>(), expected);
        };
        check(Premise::absent(Node::resource(), "", "n"), "-------y");
        check(Premise::gone(Node::resource(), "", "n", "a"), "------yy");
        check(Premise::unchanged_metadata(Node::resource(), &object("a 1")), "y-y-----");
        check(Premise::at_version(Node::resource(), "", "n", Some("2".to_owned())), "-y-yyyy-");
        check(Premise::unchanged_metadata(Node::resource(), &object("a 1 1")), "--yy----");
    }
}
