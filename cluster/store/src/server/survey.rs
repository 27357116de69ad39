//! The judgement whether a member still belongs to its cluster, from the replies of others. Pure.
//!
//! A member that was removed or left behind receives no more entries, so it has to ask.

use super::peer::inquiry::{Description, Replies, descriptions};
use super::{MemberConfig, Refusal};
use crate::roster::Roster;
use crate::wal::Identity;

/// Returns whether `other` is in the cluster of member `own`. Clusters that were founded before rosters on the same
/// addresses differ only in their rosters.
pub fn is_same_cluster(own: Identity, roster: &Roster, other: &Description) -> bool {
    let differs = roster.is_agreed() && other.roster.is_agreed() && roster.cluster != other.roster.cluster;
    own.cluster == other.identity.cluster && !differs
}

/// Returns the reason why member `own` has to stop, if the replies show one.
pub fn judge(own: Identity, roster: &Roster, config: &MemberConfig, replies: &Replies) -> Option<Refusal> {
    let (fellows, strangers): (Vec<_>, Vec<_>) =
        descriptions(replies).partition(|(_, other)| is_same_cluster(own, roster, other));
    if fellows.iter().any(|(_, other)| other.roster.has_removed(own.member)) {
        return Some(Refusal::Removed);
    }
    let (relatives, unrelated): (Vec<_>, Vec<_>) = strangers.into_iter().partition(|(_, other)| {
        other.roster.family == roster.family && other.roster.generation.max(roster.generation) > 0
    });
    // A backup that is tried out on a machine outside of the roster must not stop the cluster. But if it was restored on
    // each of the listed machines, only one of them may remain.
    let is_just_restored = roster.generation > 0 && roster.version == 1;
    let counts =
        |address: &String| is_just_restored || roster.members.values().any(|entry| entry.address.peer == *address);
    let order = |roster: &Roster| (roster.generation, roster.cluster);
    if relatives.iter().any(|(address, other)| order(&other.roster) > order(roster) && counts(address)) {
        return Some(Refusal::Superseded);
    }
    let size = |cluster| unrelated.iter().filter(|(_, other)| other.identity.cluster == cluster).count();
    let is_outnumbered = unrelated.iter().any(|(_, other)| 2 * size(other.identity.cluster) > config.members.len());
    (fellows.is_empty() && is_outnumbered).then_some(Refusal::Foreign)
}
