//! `cluster.json`: the last known state of a data directory's cluster. It is outside the store, because it is needed to
//! open the store, to replace a damaged one, and by commands while the server runs.

use crate::server::ServerProcessError;
use apiserver::ServiceCidr;
use remedy::Remedy;
use roles::{PodRange, files};
use rt::disk::Dir;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io;
use store::roster::{NO_PEER, Roster};
use store::server::MemberAddress;

const FILE: &str = "cluster.json";

/// Maximum number of names of removed servers to keep: enough to replace the largest cluster twice.
const MAX_FORMER: usize = 14;

/// Maximum number of addresses of related clusters to keep: enough for three clusters of the largest size.
const MAX_RELATIVES: usize = 21;

/// The cluster as its server saw it last.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct KnownCluster {
    pub(crate) own: Named,
    pub(crate) others: Vec<Named>,
    pub(crate) ranges: Ranges,
    /// [`Roster::family`], once a roster has been agreed.
    pub(crate) family: Option<u64>,
    /// Names of removed servers, newest first. They distinguish a repeated removal from a mistyped name.
    pub(crate) former: Vec<String>,
    /// API addresses at which another cluster with the same credentials may run, newest first: those of the cluster
    /// that this one was restored or recovered from, and those that this directory had before it was moved or copied.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) relatives: Vec<String>,
    /// True from a restore or a recovery without `--force` until a start has found the old cluster gone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_unchecked: bool,
    /// The highest quota that this server has had, by which `status` tells that its memory has shrunk.
    #[serde(default)]
    pub(crate) highest_quota_bytes: u64,
}

/// A server with the addresses at which others reach it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Named {
    pub name: String,
    /// `host:port` where members of the store reach it.
    pub peer: String,
    /// `host:port` of its API server.
    pub api: String,
}

/// The address ranges on which all servers of a cluster must agree.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Ranges {
    #[serde(with = "text")]
    pub(crate) pods: PodRange,
    #[serde(with = "text")]
    pub(crate) services: ServiceCidr,
}

impl KnownCluster {
    /// Returns the state with which a server starts. It keeps the history of the last run.
    pub(crate) fn new(own: Named, others: Vec<Named>, ranges: Ranges, last: Option<Self>) -> Self {
        let Some(last) = last else {
            let (family, former, relatives, is_unchecked, highest_quota_bytes) = Default::default();
            return Self { own, others, ranges, family, former, relatives, is_unchecked, highest_quota_bytes };
        };
        let left = (last.own.api != own.api && last.own.peer != NO_PEER).then_some(last.own.api);
        let relatives = bounded(left.into_iter().chain(last.relatives));
        Self { own, others, ranges, relatives, ..last }
    }

    /// Returns the state for the only server of a successor cluster. `roster` is the roster of the restored store.
    pub(crate) fn succeeded(&self, roster: Option<&Roster>, is_forced: bool) -> Self {
        let members = roster.iter().flat_map(|roster| roster.members.values()).map(|entry| &entry.address);
        let members = members.filter(|address| address.peer != NO_PEER).map(|address| address.client.clone());
        let relatives = bounded(members.chain(self.api_servers()).chain(self.relatives.clone()));
        // A server that knows no others takes the Leases of controllers and scheduler at once.
        Self { relatives, is_unchecked: !is_forced, ..Self::new(self.own.clone(), Vec::new(), self.ranges, None) }
    }

    /// Returns whether the directory was restored or recovered, and no server has run on it since.
    pub(crate) fn is_just_restored(&self) -> bool {
        self.family.is_none() && !self.relatives.is_empty() && self.others.is_empty()
    }

    /// Reads the file of a data directory, if both exist. Creates nothing.
    pub(crate) async fn read(data_dir: &str) -> Result<Option<Self>, ServerProcessError> {
        let json = files::peek(&format!("{data_dir}/{FILE}")).await.map_err(|error| failed(data_dir, error))?;
        json.map(|json| serde_json::from_slice(&json)).transpose().map_err(|error| {
            let remedy = "remove this file, and start the server with its name, addresses and CIDR ranges";
            failed(data_dir, io::Error::other(format!("{error}; {remedy}")))
        })
    }

    /// Writes the file, unless it is unchanged.
    pub(crate) async fn write(&self, dir: &Dir) -> Result<(), ServerProcessError> {
        let text = serde_json::to_string_pretty(self).map_err(|error| failed(dir.path(), error.into()))?;
        files::replace(dir, FILE, &text).await.map_err(|error| failed(dir.path(), error))
    }

    /// Returns the addresses of all API servers, beginning with this one.
    pub(crate) fn api_servers(&self) -> Vec<String> {
        [&self.own].into_iter().chain(&self.others).map(|server| server.api.clone()).collect()
    }

    /// Returns the state after member `own` has seen a roster, or `None` if the roster belongs to another cluster.
    pub(super) fn updated(&self, roster: &Roster, own: u64) -> Option<Self> {
        if !roster.is_agreed() {
            return Some(self.clone());
        }
        if self.family.is_some_and(|family| family != roster.family) {
            return None;
        }
        let others = roster.members.iter().filter(|(id, entry)| **id != own && entry.address.name != self.own.name);
        let names = self.others.iter().map(|server| &server.name).chain(&self.former);
        let mut former: Vec<String> = Vec::new();
        for name in names.filter(|name| roster.named(name).next().is_none()) {
            if !former.contains(name) && former.len() < MAX_FORMER {
                former.push(name.clone());
            }
        }
        let others = others.map(|(_, entry)| Named::from(&entry.address)).collect();
        Some(Self { others, former, family: Some(roster.family), ..self.clone() })
    }
}

impl Ranges {
    /// Returns the error for a server whose flags contradict these ranges of its cluster.
    pub(crate) fn contradicted(self) -> ServerProcessError {
        let Self { pods, services } = self;
        ServerProcessError::Config(format!(
            "the cluster has --pod-cidr {pods} and --service-cidr {services}, and other ranges would give out \
             addresses that do not work; {}",
            Remedy::UseClusterSettings
        ))
    }
}

/// Removes duplicate addresses, and keeps at most [`MAX_RELATIVES`].
pub(super) fn bounded(addresses: impl Iterator<Item = String>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    addresses.filter(|address| seen.insert(address.clone())).take(MAX_RELATIVES).collect()
}

impl From<&MemberAddress> for Named {
    fn from(address: &MemberAddress) -> Self {
        Self { name: address.name.clone(), peer: address.peer.clone(), api: address.client.clone() }
    }
}

impl From<&Named> for MemberAddress {
    fn from(server: &Named) -> Self {
        Self::new(&server.name, &server.peer, &server.api)
    }
}

fn failed(data_dir: &str, error: io::Error) -> ServerProcessError {
    ServerProcessError::Io { file: format!("{data_dir}/{FILE}"), error }
}

/// Serializes a value in the syntax of its flag.
mod text {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serializer};
    use std::fmt::Display;
    use std::str::FromStr;

    pub(super) fn serialize<S: Serializer>(value: &impl Display, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(value)
    }

    pub(super) fn deserialize<'de, T: FromStr<Err: Display>, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<T, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
    }
}
