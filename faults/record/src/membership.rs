//! The identities of members, the majorities that the store needed, and its restores.
//!
//! Everywhere in a record, `member` is the number of a host. Raft IDs appear only here. The clusters of a trial are
//! numbered from 0, and each restore starts a new one.

use crate::KeyValue;
use faults::Ns;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The history of the membership. Each list is in order of time. If all are empty, every host was always a voter of one
/// cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Membership {
    pub directories: Vec<DirectoryChange>,
    pub identities: Vec<Identity>,
    pub quorums: Vec<Quorum>,
    pub restores: Vec<Restore>,
}

impl Membership {
    /// Returns the number of the cluster that a host's process belonged to at this time.
    pub fn cluster_of(&self, member: u32, at_ns: Ns) -> usize {
        self.directory_of(member, at_ns).map_or(0, |change| change.cluster)
    }

    /// Returns the last change of a host's directory up to this time.
    pub fn directory_of(&self, member: u32, at_ns: Ns) -> Option<&DirectoryChange> {
        self.directories.iter().rfind(|change| change.member == member && change.at_ns <= at_ns)
    }

    /// Returns the number of the cluster that has this revision.
    pub fn cluster_with(&self, revision: i64) -> usize {
        self.restores.iter().take_while(|restore| restore.revision <= revision).count()
    }
}

/// The first start of a member after the harness replaced or damaged its directory.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DirectoryChange {
    pub at_ns: Ns,
    pub member: u32,
    /// Number of the cluster that it should be part of.
    pub cluster: usize,
    pub empty: bool,
}

/// The first sample in which a directory had these IDs.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Identity {
    pub at_ns: Ns,
    pub member: u32,
    pub cluster_id: u64,
    pub raft_id: u64,
}

/// The quorum requirement of the newest cluster from a given time on.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Quorum {
    pub at_ns: Ns,
    /// The configurations that may be in effect, newest last. Empty until the cluster is bootstrapped or restored.
    pub configurations: Vec<VoterSet>,
}

impl Quorum {
    /// Returns whether the hosts for which `has` holds are a majority, whichever configuration is in force.
    pub fn is_met(&self, has: impl Fn(u32) -> bool) -> bool {
        !self.configurations.is_empty() && self.configurations.iter().all(|voters| voters.is_majority(&has))
    }
}

/// A Raft configuration by host, including pending changes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct VoterSet {
    /// Voters that have their data and are not being removed.
    pub staying: BTreeSet<u32>,
    /// Voters whose removal was requested.
    pub leaving: BTreeSet<u32>,
    /// Learners, which may be promoted at any time.
    pub learners: BTreeSet<u32>,
    /// Number of voters and learners that have lost their data or address.
    pub lost: usize,
}

impl VoterSet {
    /// Returns whether the present hosts are a majority in the worst case, in which joining and leaving members count
    /// as voters only if they are absent.
    fn is_majority(&self, has: impl Fn(u32) -> bool) -> bool {
        let all = self.staying.iter().chain(&self.leaving).chain(&self.learners);
        let absent = self.lost + all.filter(|member| !has(**member)).count();
        absent == 0 || self.staying.iter().filter(|member| has(**member)).count() > absent
    }
}

/// The start of a new cluster from the data of the one before it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Restore {
    /// Time at which the old cluster was abandoned.
    pub at_ns: Ns,
    /// Time at which the snapshot was requested; `None` if a survivor's directory was used.
    pub snapshot_ns: Option<Ns>,
    /// Revision up to which the data is known to be committed.
    pub committed: i64,
    /// Last revision of the data. A survivor may have more than is committed.
    pub last: i64,
    /// First revision of the new cluster.
    pub revision: i64,
    /// Contents of the new cluster, by key.
    pub keys: Vec<KeyValue>,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Takes one letter per host: staying (s), going (g), learner (l) or lost (x). Uppercase means present.
    fn is_majority(hosts: &str) -> bool {
        let of = |role| (0..).zip(hosts.to_lowercase().chars()).filter(|it| it.1 == role).map(|it| it.0).collect();
        let voters =
            VoterSet { staying: of('s'), leaving: of('g'), learners: of('l'), lost: hosts.matches('x').count() };
        voters.is_majority(|host| hosts.as_bytes()[host as usize].is_ascii_uppercase())
    }

    #[test]
    fn majority_holds_for_any_outcome_of_pending_changes() {
        for hosts in ["S", "SSs", "SSx", "SSg", "SSxL", "GGG", "SL"] {
            assert!(is_majority(hosts), "{hosts}");
        }
        for hosts in ["Ss", "SSss", "Ssx", "SGx", "SsxL", "SSsl", "Sl"] {
            assert!(!is_majority(hosts), "{hosts}");
        }
    }
}
