//! The barrier: performs a write until its outcome is definite, and determines what the caches must contain before its
//! key is reconciled again.
//!
//! - A create names its object. After an unknown outcome the same create is retried until it succeeds, is refused, or
//!   finds its name taken by an object of the same owner. The retry begins a new round, so that the earlier attempt
//!   cannot apply after any later write.
//! - An update or patch with an unknown outcome is not repeated. Instead the object is read from the API server, and
//!   its key is reconciled again once the cache has that version.
//! - A delete with a UID is repeated until it succeeds or the object no longer exists. After a conflict the object is
//!   read, because an earlier attempt may have caused it.
//!
//! **Invariant:** a key is reconciled only after the writes of its last plan are definite and in the caches
//! (tests/integration/driver.rs: `a_key_waits_until_its_writes_are_in_the_cache`).

use crate::backoff::Backoff;
use crate::client::Client;
use crate::error::Error;
use crate::fence::Rounds;
use crate::informer::Following;
use crate::wire::revision_of;
use crate::write::{Membership, Verb, Write};
use api::resource::Subresource;
use api::{ObjectMeta, Resource, Status};
use mark::sometimes;
use rt::random::Random;
use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

/// Initial delay before a write with an unknown outcome is retried or checked.
const BASE_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Maximum delay between retries. The write's key is blocked in the meantime.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(5);
/// Number of times that the delete of a replica follows a change of its status, before its key is reconciled again.
const MAX_NEWER_VERSIONS: usize = 3;

/// Condition on the caches after a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Seen {
    /// The cache of a kind is complete up to a revision.
    Revision(Arc<Resource>, i64),
    /// An object is deleted or has a deletion timestamp.
    Gone {
        resource: Arc<Resource>,
        namespace: String,
        name: String,
        /// UID of the object. A new object of the same name has another one.
        uid: String,
    },
}

/// Result of a write that succeeded.
#[derive(Debug, Default)]
pub(crate) struct Done {
    /// Conditions on the caches to wait for.
    pub(crate) seen: Vec<Seen>,
    /// True if an earlier attempt had already succeeded, which the plan did not know.
    pub(crate) again: bool,
}

/// Result of a write that failed, or whose effect is unknown.
#[derive(Debug)]
pub(crate) enum Failure {
    /// The object has changed since the plan was made. Wait for these conditions before the next plan.
    Conflict(Vec<Seen>),
    /// The API server refused the write.
    Refused(Box<Status>),
    /// No API server could be reached, or none was able to perform the write.
    Unreachable(String),
    /// A leader with a newer epoch has written: this process no longer leads.
    Stale,
}

/// Executor of writes.
pub(crate) struct Barrier {
    pub(crate) client: Client,
    rounds: Arc<Rounds>,
    following: Following,
    random: Random,
    backoff: Backoff,
}

impl Barrier {
    pub(crate) fn new(client: Client, rounds: Arc<Rounds>, following: Following, random: Random) -> Self {
        Self { client, rounds, following, random, backoff: Backoff::new(BASE_RETRY_DELAY, MAX_RETRY_DELAY) }
    }

    /// Returns a barrier with its own backoff, for a write that may overlap with others.
    pub(crate) fn fork(&mut self) -> Self {
        let random = Random::from_seed(self.random.next_u64());
        Self::new(self.client.clone(), Arc::clone(&self.rounds), self.following.clone(), random)
    }

    /// Performs `write` until its outcome is definite.
    pub(crate) async fn perform(mut self, write: &Write) -> Result<Done, Failure> {
        match &write.verb {
            Verb::Create { owner, .. } => self.create(write, owner.as_deref()).await,
            Verb::Update { .. } | Verb::Patch { .. } => self.change(write).await,
            Verb::CreateSubresource { subresource, .. } => match subresource {
                Subresource::Eviction => {
                    let uid = self.cached_uid(write);
                    let done = self.change(write).await?;
                    Ok(Done { seen: done.seen.into_iter().chain(gone(write, uid)).collect(), ..done })
                }
                Subresource::Status
                | Subresource::Scale
                | Subresource::Binding
                | Subresource::EphemeralContainers
                | Subresource::Resize
                | Subresource::Approval
                | Subresource::Finalize
                | Subresource::Token
                | Subresource::Connect(_) => self.change(write).await,
            },
            Verb::Delete { uid: Some(uid), .. } => self.delete(write, uid.clone()).await,
            Verb::Delete { uid: None, .. } => {
                let uid = self.cached_uid(write);
                match self.change(write).await {
                    Ok(done) => Ok(Done { seen: done.seen.into_iter().chain(gone(write, uid)).collect(), ..done }),
                    Err(Failure::Refused(status)) if status.code == 404 => {
                        Ok(Done { seen: gone(write, uid).into_iter().collect(), again: false })
                    }
                    Err(failure) => Err(failure),
                }
            }
        }
    }

    /// Waits until the caches meet all conditions.
    pub(crate) async fn wait(&self, seen: &[Seen]) {
        for seen in seen {
            match seen {
                Seen::Revision(resource, revision) => self.following.seen(resource, *revision).await,
                Seen::Gone { resource, namespace, name, uid } => {
                    self.following.gone(resource, namespace, name, uid).await;
                }
            }
        }
    }

    async fn create(&mut self, write: &Write, owner: Option<&str>) -> Result<Done, Failure> {
        let mut unknown = false;
        loop {
            let round = self.rounds.current();
            let error = match self.client.perform_in(round, write).await {
                Ok(written) => return Ok(done(write, written.resource_version)),
                Err(error) => error,
            };
            if error.is_already_exists() {
                return self.existing(write, owner, unknown, error).await;
            }
            if error.is_stale_round() {
                self.rounds.skip(round);
                self.pause().await;
                continue;
            }
            if error.is_unknown() {
                self.rounds.end(round);
            }
            unknown |= error.is_unknown();
            if !unknown || error.is_refusal() {
                return Err(failure(error));
            }
            sometimes!("create repeated after an unknown outcome");
            self.pause().await;
        }
    }

    /// Handles a create whose name is taken. If the existing object has the same owner, an earlier attempt at this
    /// create succeeded.
    async fn existing(
        &mut self,
        write: &Write,
        owner: Option<&str>,
        unknown: bool,
        error: Error,
    ) -> Result<Done, Failure> {
        let Some(metadata) = self.read(write).await? else {
            sometimes!("create found its name taken and then free");
            return Ok(Done { seen: Vec::new(), again: true });
        };
        let controller = metadata.owner_references.iter().flatten().find(|owner| owner.controller == Some(true));
        let own = match (owner, controller) {
            (Some(owner), Some(controller)) => owner == controller.uid,
            (Some(_), None) => false,
            // Without an owner, an earlier attempt with an unknown outcome is the most likely creator.
            (None, _) => unknown,
        };
        if !own {
            sometimes!("create found its name taken by another's object");
            return Err(failure(error));
        }
        sometimes!("create answered AlreadyExists by own object");
        Ok(Done { again: true, ..done(write, version(&metadata)) })
    }

    /// Performs a write that applies only to the version or UID that the plan was based on.
    async fn change(&mut self, write: &Write) -> Result<Done, Failure> {
        let error = match self.client.perform_in(self.rounds.current(), write).await {
            Ok(written) => return Ok(done(write, written.resource_version)),
            Err(error) => error,
        };
        if !error.is_unknown() {
            return Err(failure(error));
        }
        sometimes!("update of unknown outcome is read again");
        let metadata = self.read(write).await?;
        let seen = metadata.map(|metadata| Seen::Revision(Arc::clone(&write.resource), version(&metadata)));
        Err(Failure::Conflict(seen.into_iter().collect()))
    }

    async fn delete(&mut self, write: &Write, uid: String) -> Result<Done, Failure> {
        let (mut write, mut newer_versions) = (Cow::Borrowed(write), 0);
        loop {
            match self.delete_version(&write, uid.clone()).await {
                Err(Failure::Conflict(_)) => {}
                result => return result,
            }
            let Some(now) = self.read(&write).await? else {
                return Err(Failure::Conflict(gone(&write, Some(uid)).into_iter().collect()));
            };
            if write.membership.as_deref() != Some(&Membership::of(&now)) || newer_versions == MAX_NEWER_VERSIONS {
                return Err(Failure::Conflict(done(&write, version(&now)).seen));
            }
            sometimes!("a replica has changed before its deletion");
            newer_versions += 1;
            if let Verb::Delete { resource_version, .. } = &mut write.to_mut().verb {
                *resource_version = now.resource_version;
            }
        }
    }

    async fn delete_version(&mut self, write: &Write, uid: String) -> Result<Done, Failure> {
        let mut unknown = false;
        loop {
            match self.client.perform_in(self.rounds.current(), write).await {
                Ok(written) => {
                    let mut done = done(write, written.resource_version);
                    done.seen.extend(gone(write, Some(uid)));
                    return Ok(done);
                }
                Err(error) if error.is_not_found() => {
                    return Ok(Done { seen: gone(write, Some(uid)).into_iter().collect(), again: false });
                }
                Err(error) => {
                    unknown |= error.is_unknown();
                    if !unknown || error.is_refusal() {
                        return Err(failure(error));
                    }
                }
            }
            sometimes!("delete repeated after an unknown outcome");
            self.pause().await;
        }
    }

    /// Reads the current object, or `None` if there is none. Retries until an API server responds.
    async fn read(&mut self, write: &Write) -> Result<Option<ObjectMeta>, Failure> {
        loop {
            match self.client.get_metadata(&write.resource, &write.namespace, &write.name).await {
                Ok(metadata) => return Ok(Some(metadata)),
                Err(error) if error.is_not_found() => return Ok(None),
                Err(error) if error.is_refusal() => return Err(failure(error)),
                Err(_) => self.pause().await,
            }
        }
    }

    fn cached_uid(&self, write: &Write) -> Option<String> {
        let caches = self.following.caches();
        caches.metadata_of(&write.resource, &write.namespace, &write.name).and_then(|metadata| metadata.uid.clone())
    }

    async fn pause(&mut self) {
        rt::time::sleep(self.backoff.next(&mut self.random)).await;
    }
}

pub(crate) fn failure(error: Error) -> Failure {
    if error.is_stale_fence() {
        return Failure::Stale;
    }
    if error.is_conflict() {
        return Failure::Conflict(Vec::new());
    }
    match error {
        Error::Status(status) => Failure::Refused(status),
        Error::Unreachable(why) | Error::Unknown(why) | Error::Malformed(why) => Failure::Unreachable(why),
    }
}

fn done(write: &Write, revision: i64) -> Done {
    let seen = (revision > 0).then_some(Seen::Revision(Arc::clone(&write.resource), revision));
    Done { seen: seen.into_iter().collect(), again: false }
}

fn gone(write: &Write, uid: Option<String>) -> Option<Seen> {
    let (namespace, name) = (write.namespace.clone(), write.name.clone());
    uid.map(|uid| Seen::Gone { resource: Arc::clone(&write.resource), namespace, name, uid })
}

pub(crate) fn version(metadata: &ObjectMeta) -> i64 {
    revision_of(metadata.resource_version.as_deref().unwrap_or_default())
}
