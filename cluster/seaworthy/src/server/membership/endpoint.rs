//! The endpoints under `/seaworthy/members`.
//!
//! | request | response |
//! |---|---|
//! | `GET` | the [`MemberList`] |
//! | `POST remove`, with a [`RemoveRequest`] | the [`Removal`] |
//! | `GET invitation` | the servers and ranges for a server that joins |
//! | `POST introduce`, with the API address of a server of another cluster | nothing |

use super::{Named, Ranges, Tracker};
use crate::server::admin::{self, Area, Report};
use api::Status;
use apiserver::{BoxFuture, ExtensionRequest, ExtensionResponse};
use roles::StoreHandle;
use rt::time::timeout;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use store::roster::RosterEntry;
use store::server::MembershipError;

/// Time that a listing waits for a majority before it falls back to local state.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

/// The members of a cluster, as one server knows them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberList {
    /// The cluster's ID in hexadecimal.
    pub cluster_id: String,
    /// The members in the order of their IDs.
    pub members: Vec<MemberInfo>,
}

/// A member of the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberInfo {
    /// Its ID, which is tied to its disk; 0 if the responding server has not joined yet.
    pub id: u64,
    #[serde(flatten)]
    pub server: Named,
    pub role: MemberRole,
}

/// The Raft role of a member.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum MemberRole {
    /// The voter that orders all writes.
    Leader,
    /// Counts towards the majority.
    Voter,
    /// Receives the log, and becomes a voter once it has caught up.
    Learner,
    /// Only known from the configuration of a server that has not joined yet.
    Listed,
    /// Not a Raft member, because the state is in an external etcd.
    Stateless,
}

/// A request to remove a member.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RemoveRequest {
    /// Its name or ID.
    pub member: String,
}

/// The response to a [`RemoveRequest`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Removal {
    /// `None` if the member had been removed before.
    pub removed: Option<MemberInfo>,
}

/// The settings that a server takes over from the cluster that it joins.
#[derive(Serialize, Deserialize)]
pub(super) struct Invitation {
    pub(super) servers: Vec<Named>,
    pub(super) ranges: Ranges,
    #[serde(default)]
    pub(super) etcd: bool,
    /// The size and the quota of an embedded store; 0 from older releases.
    #[serde(default)]
    pub(super) bytes: u64,
    #[serde(default)]
    pub(super) quota_bytes: u64,
}

impl Invitation {
    /// Returns the lowest quota with which a server may join, since the lowest applies to all. It leaves the store room
    /// to double, or else half of the room that it has now, so that a full cluster can still replace a server.
    pub(super) fn needed_quota_bytes(&self) -> u64 {
        self.bytes.saturating_mul(2).min(self.bytes.midpoint(self.quota_bytes)).min(self.quota_bytes)
    }
}

impl MemberRole {
    /// Returns the name used in tables and JSON.
    pub fn name(self) -> &'static str {
        match self {
            MemberRole::Leader => "leader",
            MemberRole::Voter => "voter",
            MemberRole::Learner => "learner",
            MemberRole::Listed => "listed",
            MemberRole::Stateless => "stateless",
        }
    }
}

impl Area for Tracker {
    fn answer<'a>(
        &'a self,
        rest: &'a str,
        request: ExtensionRequest<'a>,
    ) -> BoxFuture<'a, Result<ExtensionResponse, Status>> {
        Box::pin(async move {
            match (request.method, rest) {
                ("GET", "") => admin::json(&self.members().await),
                ("GET", "invitation") => admin::json(&self.invitation().await?),
                ("POST", "remove") => admin::json(&self.remove(admin::parse(&request)?).await?),
                ("POST", "introduce") => {
                    self.introduce(admin::parse(&request)?);
                    admin::json(&())
                }
                _ => Err(admin::not_found()),
            }
        })
    }

    fn report(&self, report: &mut Report) {
        report.problems.extend(self.problems());
        report.settings = super::settings::reported(&self.settings, &self.store);
    }
}

impl Tracker {
    /// Lists the members: the current ones if a majority responds, and otherwise the last known ones.
    pub(crate) async fn members(&self) -> MemberList {
        if self.store.has_leader() {
            drop(timeout(CATCH_UP_TIMEOUT, self.store.tree()).await);
        }
        let (roster, own) = (self.store.roster(), self.known().own);
        let (member, leader) = (self.store.member(), self.store.leader());
        let is_listed = !roster.is_agreed() && self.store.joining().is_some();
        let reported = match &self.store {
            StoreHandle::Embedded(local) => local.health().addresses,
            StoreHandle::Etcd(_) => BTreeMap::new(),
        };
        let info = |(&id, entry): (&u64, &RosterEntry)| {
            // The roster records a new address only while there is a leader, and that of `up` has no real addresses.
            let address = reported.get(&id).filter(|it| it.name == entry.address.name).unwrap_or(&entry.address);
            let server = if id == member { own.clone() } else { Named::from(address) };
            if is_listed {
                return MemberInfo { id: 0, server, role: MemberRole::Listed };
            }
            let role = match entry.voter {
                _ if self.store.is_etcd() => MemberRole::Stateless,
                _ if id == leader => MemberRole::Leader,
                true => MemberRole::Voter,
                false => MemberRole::Learner,
            };
            MemberInfo { id, server, role }
        };
        MemberList {
            cluster_id: format!("{:016x}", roster.cluster),
            members: roster.members.iter().map(info).collect(),
        }
    }

    async fn invitation(&self) -> Result<Invitation, Status> {
        if let Some(why) = &self.closed {
            return Err(refused(why.clone()));
        }
        let servers = self.members().await.members.into_iter().map(|member| member.server).collect();
        let (bytes, quota_bytes) = match &self.store {
            StoreHandle::Embedded(local) => (local.view().bytes, local.quota_bytes()),
            StoreHandle::Etcd(_) => (0, 0),
        };
        Ok(Invitation { servers, ranges: self.known().ranges, etcd: self.store.is_etcd(), bytes, quota_bytes })
    }

    async fn remove(&self, RemoveRequest { member: wanted }: RemoveRequest) -> Result<Removal, Status> {
        if let Err(error) = self.store.tree().await {
            if self.store.is_etcd() {
                return Err(Status::unavailable(error.to_string()));
            }
            return Err(Status::unavailable(format!(
                "only a majority of the servers can remove one ({error}); `seaworthy status` says how to get it back"
            )));
        }
        let members = self.members().await.members;
        let is_wanted = |member: &&MemberInfo| member.server.name == wanted || member.id.to_string() == wanted;
        let member = match members.iter().filter(is_wanted).collect::<Vec<_>>()[..] {
            [member] => member.clone(),
            [] if self.was_member(&wanted) => return Ok(Removal { removed: None }),
            [] => {
                let names: Vec<&str> = members.iter().map(|member| member.server.name.as_str()).collect();
                let message = format!("no member has the name or ID {wanted}; the members are {}", names.join(", "));
                return Err(Status::new(404, "NotFound", message));
            }
            [first, second, ..] => {
                return Err(refused(format!(
                    "{wanted} matches the members {} and {}; give an ID",
                    first.id, second.id
                )));
            }
        };
        match self.store.remove_member(member.id).await {
            Ok(()) => Ok(Removal { removed: Some(member) }),
            Err(MembershipError::Refused(why)) => Err(refused(why)),
            Err(MembershipError::Unavailable(why)) => Err(Status::unavailable(why)),
        }
    }

    fn was_member(&self, wanted: &str) -> bool {
        let known = self.known();
        let mut names = known.others.iter().map(|server| &server.name).chain(&known.former);
        names.any(|name| name == wanted)
            || wanted.parse().is_ok_and(|id| id != 0 && self.store.roster().has_removed(id))
    }
}

fn refused(why: String) -> Status {
    Status::new(409, "Conflict", why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_join_leaves_the_store_room() {
        let needed = |bytes, quota_bytes| {
            Invitation { servers: Vec::new(), ranges: Ranges::default(), etcd: false, bytes, quota_bytes }
                .needed_quota_bytes()
        };
        assert_eq!([needed(39, 6000), needed(80, 100), needed(120, 100), needed(0, 0)], [78, 90, 100, 0]);
    }
}
