//! Decides from the replies of other members whether a member still belongs to its cluster. Pure.
//!
//! A member that was removed or left behind receives no more entries, so it has to poll the others.
//!
//! **Invariant:** a later generation never stops a working majority (`a_majority_outlasts_a_later_generation`).

use super::peer::inquiry::{Description, Replies, descriptions};
use super::{MemberConfig, Refusal};
use crate::roster::Roster;
use crate::wal::Identity;
use std::collections::BTreeSet;

/// Number of consecutive surveys after which a member without a majority yields to a later generation. One is not
/// enough, because an inquiry may be lost.
const SURVEYS_AFTER_START: u32 = 3;

/// The same threshold for a member that has had a leader since it started: 30 s, enough for a peer to restart.
const SURVEYS_AFTER_LEADER: u32 = 15;

/// Returns whether `other` is in the cluster of member `own`. Clusters that were founded before rosters on the same
/// addresses differ only in their rosters.
pub fn is_same_cluster(own: Identity, roster: &Roster, other: &Description) -> bool {
    let differs = roster.is_agreed() && other.roster.is_agreed() && roster.cluster != other.roster.cluster;
    own.cluster == other.identity.cluster && !differs
}

/// Returns the reason why member `own` has to stop at once, if the replies show one.
pub fn judge(own: Identity, roster: &Roster, config: &MemberConfig, replies: &Replies) -> Option<Refusal> {
    let (fellows, strangers): (Vec<_>, Vec<_>) =
        descriptions(replies).partition(|(_, other)| is_same_cluster(own, roster, other));
    if fellows.iter().any(|(_, other)| other.roster.has_removed(own.member)) {
        return Some(Refusal::Removed);
    }
    let unrelated: Vec<_> = strangers.into_iter().filter(|(_, other)| !is_same_family(roster, other)).collect();
    let size = |cluster| unrelated.iter().filter(|(_, other)| other.identity.cluster == cluster).count();
    let is_outnumbered = unrelated.iter().any(|(_, other)| 2 * size(other.identity.cluster) > config.members.len());
    (fellows.is_empty() && is_outnumbered).then_some(Refusal::Foreign)
}

/// Returns the addresses at which a later generation of the cluster has replied.
pub fn successors<'a>(roster: &'a Roster, replies: &'a Replies) -> impl Iterator<Item = &'a String> {
    let order = |roster: &Roster| (roster.generation, roster.cluster);
    let is_later = move |other: &Description| is_same_family(roster, other) && order(&other.roster) > order(roster);
    descriptions(replies).filter(move |(_, other)| is_later(other)).map(|(address, _)| address)
}

fn is_same_family(roster: &Roster, other: &Description) -> bool {
    other.roster.family == roster.family && other.roster.generation.max(roster.generation) > 0
}

/// A running member's observations of later generations of its cluster.
#[derive(Default)]
pub struct Succession {
    had_leader: bool,
    /// True once both clusters were seen to work at the same time. Each may then have writes that the other lacks, so
    /// the operator has to choose between them.
    is_contested: bool,
    /// Number of surveys in a row that have found a successor and no majority.
    surveys: u32,
}

impl Succession {
    /// Records that the member knows a leader.
    pub fn led(&mut self) {
        (self.had_leader, self.surveys) = (true, 0);
    }

    /// Records the result of a survey, and returns whether member `own` is superseded.
    pub fn on_survey_replies(&mut self, own: Identity, roster: &Roster, has_leader: bool, replies: &Replies) -> bool {
        // A backup that is tested on a machine outside of the roster must not stop any member.
        let is_members = |address: &String| roster.members.values().any(|entry| entry.address.peer == *address);
        let has_successor = successors(roster, replies).any(is_members);
        self.is_contested |= has_successor && has_leader;
        let is_left_behind = has_successor && !self.is_contested && !has_majority(own, roster, replies);
        self.surveys = if is_left_behind { self.surveys + 1 } else { 0 };
        self.surveys >= if self.had_leader { SURVEYS_AFTER_LEADER } else { SURVEYS_AFTER_START }
    }
}

/// Returns whether the members that have replied have a leader, or can elect one together with `own`.
fn has_majority(own: Identity, roster: &Roster, replies: &Replies) -> bool {
    let fellows = descriptions(replies).map(|(_, other)| other).filter(|other| is_same_cluster(own, roster, other));
    let running: BTreeSet<_> = fellows.clone().map(|other| other.identity.member).chain([own.member]).collect();
    let newest = fellows.clone().map(|other| &other.roster).chain([roster]).max_by_key(|roster| roster.version);
    let voters = newest.unwrap_or(roster).voters();
    fellows.clone().any(|other| other.leads)
        || 2 * voters.iter().filter(|id| running.contains(id)).count() > voters.len()
}
