//! The keys that servers keep beside the cluster's own, and the decisions about them. Pure.

use crate::Error;
use crate::error::unavailable;
use bytes::Bytes;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use store::mvcc::Tree;
use store::roster::{MemberAddress, Roster, RosterEntry};
use store::{
    Compare, CompareResult, CompareTarget, DeleteRangeRequest, Format, KeyValue, PutRequest, RequestOp, TxnRequest,
};

/// Prefix of these keys. Snapshots omit them.
pub(crate) const META: &[u8] = b"/meta/";
/// Key of the [`Marker`].
pub(crate) const MARKER: Bytes = Bytes::from_static(b"/meta/cluster");
/// Key of the [`Servers`].
pub(crate) const SERVERS: Bytes = Bytes::from_static(b"/meta/servers");
/// A key that is never written.
pub(crate) const ABSENT: Bytes = Bytes::from_static(b"/meta/absent");
/// The first key and the end of all keys of a cluster.
pub(crate) const ALL: (Bytes, Bytes) = (Bytes::from_static(b"/"), Bytes::from_static(b"0"));

/// The claim of a cluster to a prefix. Once it is complete, only its format can change.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Marker {
    pub(crate) cluster: u64,
    /// The store format of the values.
    pub(crate) format: Format,
    /// The difference between the cluster's revisions and etcd's.
    pub(crate) offset: i64,
    /// False during a restore.
    pub(crate) complete: bool,
}

/// The servers of a cluster, running or not. Key rotations wait for all of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Servers {
    pub(crate) roster: Roster,
    /// Hash of a certificate authority that the cluster has or had.
    pub(crate) authority: String,
}

/// The identity of a server and its cluster, as saved in its data directory. Numbers are 0 until they are known.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Identity {
    pub cluster: u64,
    /// The server's ID in the roster.
    pub member: u64,
    /// Random number of the directory.
    pub disk: u64,
    /// A revision that the server has seen.
    pub revision: i64,
}

impl Marker {
    pub(crate) fn of(tree: &Tree) -> Result<Self, Error> {
        parse(tree.get(&MARKER).ok_or(Error::Missing)?)
    }

    /// Checks that a server that reads formats up to `reads` can use the cluster.
    pub(crate) fn check_format(&self, reads: Format) -> Result<(), Error> {
        self.format.within(reads).map(drop).map_err(|_| Error::Format(self.format.number()))
    }

    /// Returns the marker with a newer format, if the heartbeats of all servers announce one. Those of servers that
    /// read only [`Format::ROSTER`] are null.
    pub(crate) fn upgraded(tree: &Tree) -> Option<Self> {
        let announced = |member: &u64| parse::<Format>(tree.get(&heartbeat(*member))?).ok();
        let format = Servers::of(tree).ok()?.roster.members.keys().map(announced).min()??;
        Self::of(tree).ok().filter(|marker| marker.format < format).map(|marker| Self { format, ..marker })
    }
}

impl Servers {
    pub(crate) fn of(tree: &Tree) -> Result<Self, Error> {
        parse(tree.get(&SERVERS).ok_or(Error::Missing)?)
    }

    /// Adds or updates a server, and returns its ID. It replaces a stopped server of the same name.
    pub(crate) fn admit(
        &mut self,
        identity: Identity,
        own: &MemberAddress,
        authorities: &[String],
        is_running: impl Fn(u64) -> bool,
    ) -> Result<u64, Error> {
        let roster = &mut self.roster;
        let id = match roster.id_of(identity.disk) {
            Some(id) if roster.members[&id].address == *own => return Ok(id),
            Some(id) => id,
            None if identity.member != 0 && roster.has_removed(identity.member) => return Err(Error::Removed),
            None if !authorities.contains(&self.authority) => return Err(Error::OtherAuthority),
            None => roster.next_id,
        };
        let is_replaced = |other: u64, entry: &RosterEntry| other == id || entry.address.name == own.name;
        if let Some((_, rival)) =
            roster.members.iter().find(|(other, entry)| is_replaced(**other, entry) && is_running(**other))
        {
            let MemberAddress { name, client, .. } = &rival.address;
            let why =
                format!("waiting for {name} at {client} to stop; a further server needs its own --name and --data-dir");
            return Err(unavailable(why).into());
        }
        roster.members.retain(|other, entry| !is_replaced(*other, entry));
        roster.members.insert(id, RosterEntry { address: own.clone(), voter: true, disk: identity.disk, reached: 0 });
        roster.next_id = roster.next_id.max(id + 1);
        roster.version += 1;
        Ok(id)
    }

    /// Returns the transaction that stores this, unless the stored value has changed since `tree`.
    pub(crate) fn replace(&self, tree: &Tree) -> TxnRequest {
        let revision = tree.get(&SERVERS).map_or(0, |kv| kv.mod_revision);
        txn(vec![changed_at((SERVERS, Bytes::new()), revision)], vec![put(SERVERS, self, 0)])
    }
}

/// Returns the key that exists while a server runs. Its value is the newest format that the server reads.
pub(crate) fn heartbeat(member: u64) -> Bytes {
    format!("/meta/running/{member}").into()
}

pub(crate) fn parse<T: DeserializeOwned>(kv: &KeyValue) -> Result<T, Error> {
    serde_json::from_slice(&kv.value).map_err(|_| Error::ForeignKey(String::from_utf8_lossy(&kv.key).into_owned()))
}

pub(crate) fn txn(compare: Vec<Compare>, success: Vec<RequestOp>) -> TxnRequest {
    TxnRequest { compare, success, failure: Vec::new() }
}

/// Requires that keys were last changed at `revision`, or do not exist if it is 0.
pub(crate) fn changed_at((key, range_end): (Bytes, Bytes), revision: i64) -> Compare {
    Compare { key, range_end, target: CompareTarget::ModRevision(revision), result: CompareResult::Equal }
}

pub(crate) fn put(key: Bytes, value: &impl Serialize, lease: i64) -> RequestOp {
    let value = serde_json::to_vec(value).expect("records are plain data").into();
    RequestOp::Put(PutRequest { key, value, lease, prev_kv: false })
}

pub(crate) fn delete((key, range_end): (Bytes, Bytes)) -> RequestOp {
    RequestOp::DeleteRange(DeleteRangeRequest { key, range_end, prev_kv: false })
}
