//! The identity and the members of a cluster. Part of the replicated state from [`crate::Format::ROSTER`] on.
//!
//! A member's ID belongs to its disk and is never reused. A machine that has lost its disk has also lost its votes and
//! its acknowledged entries, so it can only rejoin as a new member.
//!
//! ```text
//! empty disk ─ admitted ─▶ learner ─ caught up ─▶ (the silent voter of its name is removed) ─▶ voter ─▶ removed
//! ```
//!
//! Each step is one entry of the log that holds the whole next roster. The leader chooses it with [`plan`].

pub(crate) mod plan;

use raft::{Index, NodeId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Maximum number of members. A leader sends every entry to every member; etcd also advises at most seven.
pub const MAX_MEMBERS: usize = 7;

/// Placeholder peer address of a single member that does not listen. It is never dialled.
pub const NO_PEER: &str = "embedded:1";

/// The identity and the members of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Roster {
    /// Random ID of the cluster. A restore makes a new one.
    pub cluster: u64,
    /// ID with which the cluster was first founded. Restores keep it.
    pub family: u64,
    /// Orders the clusters of a family: 0, or the time of the restore in Unix seconds.
    pub generation: u64,
    /// Incremented by each change. 0 marks a roster that comes from the configuration and is not in the log.
    pub version: u64,
    /// The members by ID. During a replacement, a voter and a learner have the same name.
    pub members: BTreeMap<NodeId, RosterEntry>,
    /// ID of the next member that joins.
    pub next_id: NodeId,
}

/// A member in a [`Roster`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RosterEntry {
    pub address: MemberAddress,
    /// False for a learner, which receives the log but does not count towards a majority.
    pub voter: bool,
    /// Random number of the empty directory for which the ID was reserved, or 0.
    pub disk: u64,
    /// An index that the member has persisted. A directory whose log ends before it is an old copy.
    pub reached: Index,
}

/// Name and addresses of a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberAddress {
    /// Name of the member, which a replacement machine inherits.
    pub name: String,
    /// Address for other members: `host:port`.
    pub peer: String,
    /// Address for clients: `host:port`.
    pub client: String,
}

impl MemberAddress {
    /// Creates the value from its three parts.
    pub fn new(name: &str, peer: &str, client: &str) -> Self {
        Self { name: name.to_owned(), peer: peer.to_owned(), client: client.to_owned() }
    }
}

impl Roster {
    /// Returns a roster of version 0 in which all of `members` vote.
    pub fn listed(cluster: u64, members: &BTreeMap<NodeId, MemberAddress>) -> Self {
        let voter =
            |address: &MemberAddress| RosterEntry { address: address.clone(), voter: true, disk: 0, reached: 0 };
        Self {
            cluster,
            family: cluster,
            generation: 0,
            version: 0,
            members: members.iter().map(|(id, address)| (*id, voter(address))).collect(),
            next_id: members.keys().max().map_or(1, |last| last.saturating_add(1)),
        }
    }

    /// Returns whether the roster comes from the log.
    pub fn is_agreed(&self) -> bool {
        self.version > 0
    }

    /// Returns whether this is still the roster that a restore or a recovery has made.
    pub(crate) fn is_as_restored(&self) -> bool {
        self.generation > 0 && self.version == 1
    }

    /// Returns the generation of a successor to this cluster. The time also orders two restores of the same backup.
    pub fn next_generation(&self, now: rt::time::Timestamp) -> u64 {
        u64::try_from(now.unix_ns / 1_000_000_000).unwrap_or(0).max(self.generation + 1)
    }

    /// Returns the IDs of the voters in ascending order.
    pub fn voters(&self) -> Vec<NodeId> {
        self.members.iter().filter(|(_, entry)| entry.voter).map(|(id, _)| *id).collect()
    }

    /// Returns the IDs of the learners in ascending order.
    pub fn learners(&self) -> Vec<NodeId> {
        self.members.iter().filter(|(_, entry)| !entry.voter).map(|(id, _)| *id).collect()
    }

    /// Returns whether `id` is not a member and never will be. A true result is reliable even from an old roster.
    pub fn has_removed(&self, id: NodeId) -> bool {
        self.is_agreed() && id < self.next_id && !self.members.contains_key(&id)
    }

    /// Returns the members that have this name.
    pub fn named<'a>(&'a self, name: &'a str) -> impl Iterator<Item = (NodeId, &'a RosterEntry)> {
        self.members.iter().filter(move |(_, entry)| entry.address.name == name).map(|(id, entry)| (*id, entry))
    }

    /// Returns the ID that is reserved for the empty directory `disk`.
    pub fn id_of(&self, disk: u64) -> Option<NodeId> {
        self.members.iter().find(|(_, entry)| entry.disk == disk).map(|(id, _)| *id)
    }

    /// Returns the roster's share of the state's hash.
    pub(crate) fn hash(&self) -> u64 {
        rt::hash::fnv64(postcard::to_vec(self).expect("plain data encodes into memory"))
    }
}

/// Returns a random number other than 0, to identify a cluster or a directory.
pub fn random_id() -> u64 {
    u64::from_le_bytes(rt::random::secret("store identity")).max(1)
}
