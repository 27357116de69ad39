//! Reasons why a member with a readable data directory must not take part in its cluster.

use remedy::Remedy;

/// The safe remedy for a member whose directory cannot be used. Restoring a copy is unsafe, because it lacks votes and
/// acknowledged entries.
pub(crate) const REMEDY: Remedy = Remedy::RejoinOrRecover;

/// Reason why a member must not continue with its directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The member's ID was removed.
    #[error("this member was removed from its cluster, or replaced. To join again, {}", Remedy::Rejoin)]
    Removed,
    /// A later generation of the cluster exists.
    #[error("the cluster was restored or recovered without this member. To join it, {}", Remedy::Rejoin)]
    Superseded,
    /// Most of the listed members belong to another cluster.
    #[error("this data directory belongs to another cluster than the listed members. To join them, {}", Remedy::Rejoin)]
    Foreign,
    /// The log ends before an entry that the member had persisted.
    #[error("this data directory is an old copy: it lacks entries that the member has acknowledged. {REMEDY}")]
    Outdated,
    /// The state or the committed entries differ from the majority's.
    #[error(
        "this member's data has diverged from the majority's; keep it, since it may hold writes that they lack. \
         {REMEDY}"
    )]
    Diverged,
    /// The same member runs elsewhere.
    #[error(
        "this data directory is a copy of a member that runs at another address. To add a member, choose a new name, \
         {}",
        Remedy::Rejoin
    )]
    Duplicate,
}

impl Refusal {
    /// The refusals that no configuration change can fix, each with its marker file in the directory. Without the
    /// marker, the member would serve after a restart until it contacted the others again.
    pub(crate) const FINAL: [(Refusal, &str); 4] = [
        (Refusal::Removed, "REMOVED"),
        (Refusal::Superseded, "SUPERSEDED"),
        (Refusal::Outdated, "OUTDATED"),
        (Refusal::Diverged, "DIVERGED"),
    ];
}
