//! The table of guarantees: the promise of each, and whether breaking it is a safety or a liveness failure.
//!
//! Checkers judge by these ids, reports print these texts, and records name the ids. A guarantee enters the table when
//! it has a checker.
//!
//! **Invariant:** [`GUARANTEES`] holds every [`Guarantee`] once, in order
//! (`the_table_holds_each_guarantee_once_in_order`).

use faults::Ns;
use serde::{Deserialize, Serialize};
use std::fmt;

/// All guarantees that have a checker, in order of [`Guarantee`].
pub const GUARANTEES: &[GuaranteeRow] = &[
    GuaranteeRow {
        id: Guarantee::C1,
        text: "Reads and writes happen one after the other, in real time.",
        side: Side::Safety,
        bound_ns: None,
        scope: Scope::Store,
    },
    GuaranteeRow {
        id: Guarantee::C2,
        text: "Later reads have each acknowledged write, or a newer one.",
        side: Side::Safety,
        bound_ns: None,
        scope: Scope::Store,
    },
    GuaranteeRow {
        id: Guarantee::C3,
        text: "Members that applied the same log hold the same state.",
        side: Side::Safety,
        bound_ns: None,
        scope: Scope::Store,
    },
    GuaranteeRow {
        id: Guarantee::C4,
        text: "What changes something raises the revision by exactly one.",
        side: Side::Safety,
        bound_ns: None,
        scope: Scope::Store,
    },
    GuaranteeRow {
        id: Guarantee::C5,
        text: "A term has at most one leader.",
        side: Side::Safety,
        bound_ns: None,
        scope: Scope::Store,
    },
    GuaranteeRow {
        id: Guarantee::C6,
        text: "While a majority is able and connected, writes commit.",
        side: Side::Liveness,
        bound_ns: Some(PROGRESS_NS),
        scope: Scope::Store,
    },
    GuaranteeRow {
        id: Guarantee::C7,
        text: "A watch brings every change once and in order.",
        side: Side::Safety,
        bound_ns: None,
        scope: Scope::Store,
    },
    GuaranteeRow {
        id: Guarantee::C8,
        text: "Every cache comes to equal the store.",
        side: Side::Liveness,
        bound_ns: Some(CONVERGE_NS),
        scope: Scope::Cluster,
    },
    GuaranteeRow {
        id: Guarantee::C9,
        text: "A lease outlives each acknowledged keep-alive by its TTL.",
        side: Side::Safety,
        bound_ns: None,
        scope: Scope::Store,
    },
    GuaranteeRow {
        id: Guarantee::C10,
        text: "A lease that nobody keeps alive ends in time.",
        side: Side::Liveness,
        bound_ns: Some(PROGRESS_NS),
        scope: Scope::Store,
    },
    GuaranteeRow {
        id: Guarantee::C11,
        text: "What a deposed leader writes is refused.",
        side: Side::Safety,
        bound_ns: None,
        scope: Scope::Cluster,
    },
    GuaranteeRow {
        id: Guarantee::C11B,
        text: "No two processes believe that they lead at once.",
        side: Side::Safety,
        bound_ns: None,
        scope: Scope::Cluster,
    },
    GuaranteeRow {
        id: Guarantee::C12,
        text: "A transaction whose precondition fails never applies.",
        side: Side::Safety,
        bound_ns: None,
        scope: Scope::Store,
    },
    GuaranteeRow {
        id: Guarantee::C13,
        text: "At most one pod of a StatefulSet's identity runs.",
        side: Side::Safety,
        scope: Scope::Cluster,
        bound_ns: None,
    },
    GuaranteeRow {
        id: Guarantee::C14,
        text: "A container that is not restarted starts at most once.",
        side: Side::Safety,
        bound_ns: None,
        scope: Scope::Cluster,
    },
    GuaranteeRow {
        id: Guarantee::C15,
        text: "Succeeded and Failed are final.",
        side: Side::Safety,
        bound_ns: None,
        scope: Scope::Cluster,
    },
    GuaranteeRow {
        id: Guarantee::C16,
        text: "A pod's node is written once.",
        side: Side::Safety,
        bound_ns: None,
        scope: Scope::Cluster,
    },
    GuaranteeRow {
        id: Guarantee::C17,
        text: "Bindings never exceed what a node can allocate.",
        side: Side::Safety,
        bound_ns: None,
        scope: Scope::Cluster,
    },
    GuaranteeRow {
        id: Guarantee::C18,
        text: "A pod that fits a ready node is bound in time.",
        side: Side::Liveness,
        bound_ns: Some(CONVERGE_NS),
        scope: Scope::Cluster,
    },
    GuaranteeRow {
        id: Guarantee::C19,
        text: "Replicas come to be ready, and are never too many.",
        side: Side::Liveness,
        bound_ns: Some(CONVERGE_NS),
        scope: Scope::Cluster,
    },
    GuaranteeRow {
        id: Guarantee::C20,
        text: "A rolling update keeps enough pods, and not too many.",
        side: Side::Safety,
        bound_ns: None,
        scope: Scope::Cluster,
    },
    GuaranteeRow {
        id: Guarantee::C21,
        text: "A rollout completes, or says that it cannot.",
        side: Side::Liveness,
        bound_ns: Some(CONVERGE_NS),
        scope: Scope::Cluster,
    },
    GuaranteeRow {
        id: Guarantee::C22,
        text: "A Job counts each of its successes once.",
        side: Side::Safety,
        scope: Scope::Cluster,
        bound_ns: None,
    },
    GuaranteeRow {
        id: Guarantee::C23,
        text: "A tick starts at most one Job, and a finished Job no pod.",
        side: Side::Safety,
        scope: Scope::Cluster,
        bound_ns: None,
    },
    GuaranteeRow {
        id: Guarantee::C24,
        text: "A node has at most one pod of a DaemonSet, surge aside.",
        side: Side::Safety,
        scope: Scope::Cluster,
        bound_ns: None,
    },
    GuaranteeRow {
        id: Guarantee::C25,
        text: "Evictions never exceed what their budget allows.",
        side: Side::Safety,
        bound_ns: None,
        scope: Scope::Cluster,
    },
    GuaranteeRow {
        id: Guarantee::C26,
        text: "A volume has one node, and stays while it is used.",
        side: Side::Safety,
        scope: Scope::Cluster,
        bound_ns: None,
    },
    GuaranteeRow {
        id: Guarantee::C27,
        text: "A bound claim keeps its volume, and shares it with none.",
        side: Side::Safety,
        scope: Scope::Cluster,
        bound_ns: None,
    },
    GuaranteeRow {
        id: Guarantee::C28,
        text: "Addresses are unique among the living.",
        side: Side::Safety,
        bound_ns: None,
        scope: Scope::Cluster,
    },
    GuaranteeRow {
        id: Guarantee::C29,
        text: "What has a living owner is not collected.",
        side: Side::Safety,
        bound_ns: None,
        scope: Scope::Cluster,
    },
    GuaranteeRow {
        id: Guarantee::C30,
        text: "Dependents of a missing owner go away in time.",
        side: Side::Liveness,
        bound_ns: Some(CONVERGE_NS),
        scope: Scope::Cluster,
    },
    GuaranteeRow {
        id: Guarantee::C31,
        text: "Finalizers hold, and a namespace that goes is empty.",
        side: Side::Safety,
        bound_ns: None,
        scope: Scope::Cluster,
    },
    GuaranteeRow {
        id: Guarantee::C32,
        text: "Endpoints and proxies come to equal the ready pods.",
        side: Side::Liveness,
        bound_ns: Some(CONVERGE_NS),
        scope: Scope::Cluster,
    },
    GuaranteeRow {
        id: Guarantee::C33,
        text: "Nodes are tainted no faster than their zone allows.",
        side: Side::Safety,
        bound_ns: None,
        scope: Scope::Cluster,
    },
    GuaranteeRow {
        id: Guarantee::C34,
        text: "A taint evicts once it is tolerated no more, not before.",
        side: Side::Safety,
        bound_ns: None,
        scope: Scope::Cluster,
    },
    GuaranteeRow {
        id: Guarantee::C35,
        text: "A restart of an agent or its runtime changes no container.",
        side: Side::Safety,
        bound_ns: None,
        scope: Scope::Cluster,
    },
    GuaranteeRow {
        id: Guarantee::C36,
        text: "A deleted pod is gone in time.",
        side: Side::Liveness,
        bound_ns: Some(CONVERGE_NS),
        scope: Scope::Cluster,
    },
    GuaranteeRow {
        id: Guarantee::C37,
        text: "An ordered StatefulSet waits for its lower ordinals.",
        side: Side::Safety,
        scope: Scope::Cluster,
        bound_ns: None,
    },
    GuaranteeRow {
        id: Guarantee::C38,
        text: "Pods of a lost node come to run elsewhere.",
        side: Side::Liveness,
        bound_ns: Some(FAILOVER_NS),
        scope: Scope::Cluster,
    },
    GuaranteeRow {
        id: Guarantee::C39,
        text: "A container is asked to end before it is made to.",
        side: Side::Safety,
        bound_ns: None,
        scope: Scope::Cluster,
    },
    GuaranteeRow {
        id: Guarantee::C40,
        text: "After the faults requests settle: no retry storm.",
        side: Side::Liveness,
        bound_ns: Some(CONVERGE_NS),
        scope: Scope::Cluster,
    },
    GuaranteeRow {
        id: Guarantee::C41,
        text: "Queues stay short, and no key waits without end.",
        side: Side::Liveness,
        bound_ns: Some(QUEUE_NS),
        scope: Scope::Cluster,
    },
    GuaranteeRow {
        id: Guarantee::C42,
        text: "Creations stay within what was asked for and lost.",
        side: Side::Safety,
        bound_ns: None,
        scope: Scope::Cluster,
    },
    GuaranteeRow {
        id: Guarantee::C43,
        text: "A Service leads only to its present endpoints.",
        side: Side::Safety,
        bound_ns: None,
        scope: Scope::Cluster,
    },
    GuaranteeRow {
        id: Guarantee::C44,
        text: "No connection comes about that policies forbid.",
        side: Side::Safety,
        bound_ns: None,
        scope: Scope::Cluster,
    },
    GuaranteeRow {
        id: Guarantee::C45,
        text: "Load balancers come to list exactly the ready nodes.",
        side: Side::Liveness,
        bound_ns: Some(CONVERGE_NS),
        scope: Scope::Cluster,
    },
    GuaranteeRow {
        id: Guarantee::C46,
        text: "Rights count once given, and soon end once taken.",
        side: Side::Safety,
        bound_ns: None,
        scope: Scope::Cluster,
    },
    GuaranteeRow {
        id: Guarantee::C47,
        text: "No pod is created beyond a quota.",
        side: Side::Safety,
        bound_ns: None,
        scope: Scope::Cluster,
    },
    GuaranteeRow {
        id: Guarantee::C48,
        text: "What really runs comes to be what the API says.",
        side: Side::Liveness,
        bound_ns: Some(CONVERGE_NS),
        scope: Scope::Cluster,
    },
    GuaranteeRow {
        id: Guarantee::C49,
        text: "What is being deleted goes away in time.",
        side: Side::Liveness,
        bound_ns: Some(CONVERGE_NS),
        scope: Scope::Cluster,
    },
    GuaranteeRow {
        id: Guarantee::C50,
        text: "Conformance tests pass, whatever strikes meanwhile.",
        side: Side::Safety,
        bound_ns: None,
        scope: Scope::Tests,
    },
    GuaranteeRow {
        id: Guarantee::C51,
        text: "A node comes to be ready if and only if its agent runs.",
        side: Side::Liveness,
        bound_ns: Some(CONVERGE_NS),
        scope: Scope::Cluster,
    },
    GuaranteeRow {
        id: Guarantee::C52,
        text: "Tokens count until they end, and no longer.",
        side: Side::Safety,
        bound_ns: None,
        scope: Scope::Cluster,
    },
    GuaranteeRow {
        id: Guarantee::C53,
        text: "A pod succeeds or goes only after its containers did.",
        side: Side::Safety,
        scope: Scope::Cluster,
        bound_ns: None,
    },
    GuaranteeRow {
        id: Guarantee::C54,
        text: "An autoscaler keeps its bounds and does not flap.",
        side: Side::Safety,
        scope: Scope::Cluster,
        bound_ns: None,
    },
    GuaranteeRow {
        id: Guarantee::C55,
        text: "StatefulSets, DaemonSets and Jobs never stand still.",
        side: Side::Liveness,
        scope: Scope::Cluster,
        bound_ns: Some(CONVERGE_NS),
    },
    GuaranteeRow {
        id: Guarantee::C56,
        text: "A volume keeps its data wherever its pod goes.",
        side: Side::Safety,
        scope: Scope::Cluster,
        bound_ns: None,
    },
    GuaranteeRow {
        id: Guarantee::C57,
        text: "A field has the owners that managedFields names.",
        side: Side::Safety,
        scope: Scope::Cluster,
        bound_ns: None,
    },
    GuaranteeRow {
        id: Guarantee::C58,
        text: "A conversion loses nothing.",
        side: Side::Safety,
        scope: Scope::Cluster,
        bound_ns: None,
    },
    GuaranteeRow {
        id: Guarantee::C59,
        text: "Only what webhooks and schemas admitted is stored.",
        side: Side::Safety,
        scope: Scope::Cluster,
        bound_ns: None,
    },
    GuaranteeRow {
        id: Guarantee::C60,
        text: "Custom objects go first, and a name has one definition.",
        side: Side::Safety,
        scope: Scope::Cluster,
        bound_ns: None,
    },
    GuaranteeRow {
        id: Guarantee::C61,
        text: "The pages of a list show one revision, or end in 410.",
        side: Side::Safety,
        scope: Scope::Cluster,
        bound_ns: None,
    },
    GuaranteeRow {
        id: Guarantee::C62,
        text: "A node keeps the rules of a Service while it exists.",
        side: Side::Safety,
        scope: Scope::Cluster,
        bound_ns: None,
    },
    GuaranteeRow {
        id: Guarantee::C63,
        text: "Filters between pods come to equal the policies.",
        side: Side::Liveness,
        scope: Scope::Cluster,
        bound_ns: Some(CONVERGE_NS),
    },
];

/// Longest election timeout of the store's members.
pub const ELECTION_NS: Ns = 2_000_000_000;

/// Time that a store member may take to recover once it can: ten election timeouts, because several elections may end
/// in split votes.
pub const PROGRESS_NS: Ns = 10 * ELECTION_NS;

/// Time that an orchestrator may take to recover once all faults are over.
pub const CONVERGE_NS: Ns = 60_000_000_000;

/// Time until the pods of a lost node run elsewhere: 50 s to detect that the node is lost, 300 s until the pods'
/// tolerations end, and [`CONVERGE_NS`] to replace them.
pub const FAILOVER_NS: Ns = 50_000_000_000 + 300_000_000_000 + CONVERGE_NS;

/// Longest time that a key may wait in a queue: the longest backoff, 300 s, and [`CONVERGE_NS`] for its turn.
pub const QUEUE_NS: Ns = 300_000_000_000 + CONVERGE_NS;

/// The id of a guarantee in code, records and reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Guarantee {
    /// Strict serializability.
    C1,
    /// Acknowledged writes stay.
    C2,
    /// Replicas agree.
    C3,
    /// Revisions count transactions.
    C4,
    /// One leader per term.
    C5,
    /// Progress of a connected majority.
    C6,
    /// Watches.
    C7,
    /// Caches converge.
    C8,
    /// Leases live long enough.
    C9,
    /// Leases do not live too long.
    C10,
    /// One effective leader.
    C11,
    /// One believed leader.
    C11B,
    /// Failed preconditions.
    C12,
    /// One pod per identity.
    C13,
    /// At most one start.
    C14,
    /// Final phases.
    C15,
    /// One binding per pod.
    C16,
    /// Capacity of nodes.
    C17,
    /// Scheduling.
    C18,
    /// Replicas.
    C19,
    /// Rolling updates.
    C20,
    /// Rollouts end.
    C21,
    /// Counts of Jobs.
    C22,
    /// Starts of Jobs and their pods.
    C23,
    /// One daemon per node.
    C24,
    /// Disruption budgets.
    C25,
    /// Attachments of volumes.
    C26,
    /// Bindings of volumes.
    C27,
    /// Unique addresses.
    C28,
    /// Living owners.
    C29,
    /// Garbage collection.
    C30,
    /// Finalizers.
    C31,
    /// Endpoints and proxies of Services.
    C32,
    /// Taints per zone.
    C33,
    /// Tolerations.
    C34,
    /// Restarts of agents and runtimes.
    C35,
    /// Deletion of pods.
    C36,
    /// Order of StatefulSets.
    C37,
    /// Failover of pods.
    C38,
    /// Graceful termination.
    C39,
    /// Request rate after faults.
    C40,
    /// Lengths of queues.
    C41,
    /// Creations of pods.
    C42,
    /// Endpoints that connections to Services reach.
    C43,
    /// NetworkPolicies.
    C44,
    /// Addresses of load-balanced Services.
    C45,
    /// Rights of users.
    C46,
    /// Quotas.
    C47,
    /// Containers that really run.
    C48,
    /// Deletions of all kinds.
    C49,
    /// Conformance tests.
    C50,
    /// Readiness of nodes.
    C51,
    /// Tokens of service accounts.
    C52,
    /// The end of pods.
    C53,
    /// Autoscalers.
    C54,
    /// Progress of workloads.
    C55,
    /// Data of volumes.
    C56,
    /// Owners of fields.
    C57,
    /// Conversions.
    C58,
    /// Admission.
    C59,
    /// Definitions of custom kinds.
    C60,
    /// Pages of lists.
    C61,
    /// Rules of Services.
    C62,
    /// Filters between pods.
    C63,
}

impl Guarantee {
    /// Returns the guarantee's row in [`GUARANTEES`].
    pub fn guaranteed(self) -> &'static GuaranteeRow {
        GUARANTEES.iter().find(|g| g.id == self).expect("the table holds every guarantee, as its test says")
    }
}

impl fmt::Display for Guarantee {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            // The id has a lowercase letter.
            Guarantee::C11B => f.pad("C11b"),
            other => f.pad(&format!("{other:?}")),
        }
    }
}

/// One row of the table of guarantees.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct GuaranteeRow {
    pub id: Guarantee,
    /// The promise, in one sentence.
    pub text: &'static str,
    pub side: Side,
    pub scope: Scope,
    /// Largest allowed value of [`crate::Verdict::largest_ns`]. `None` for a guarantee without a time bound.
    pub bound_ns: Option<Ns>,
}

/// The part of the system that a guarantee is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The store. Judged in every trial.
    Store,
    /// The orchestrator. Judged in trials that have one.
    Cluster,
    /// Whatever conformance tests expect. Judged in trials that run them.
    Tests,
}

/// The meaning of a guarantee's failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Side {
    /// Something wrong happened.
    Safety,
    /// Something that should have happened did not happen in time.
    Liveness,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_holds_each_guarantee_once_in_order() {
        use Guarantee::*;
        let ids: Vec<_> = GUARANTEES.iter().map(|g| g.id).collect();
        let all = [
            C1, C2, C3, C4, C5, C6, C7, C8, C9, C10, C11, C11B, C12, C13, C14, C15, C16, C17, C18, C19, C20, C21, C22,
            C23, C24, C25, C26, C27, C28, C29, C30, C31, C32, C33, C34, C35, C36, C37, C38, C39, C40, C41, C42, C43,
            C44, C45, C46, C47, C48, C49, C50, C51, C52, C53, C54, C55, C56, C57, C58, C59, C60, C61, C62, C63,
        ];
        assert_eq!(ids, all);
        for g in GUARANTEES {
            // A new variant breaks the compilation of this match, and so reminds its author to add it to `all`.
            match g.id {
                C1 | C2 | C3 | C4 | C5 | C6 | C7 | C8 | C9 | C10 | C11 | C11B | C12 | C13 | C14 | C15 | C16 | C17
                | C18 | C19 | C20 | C21 | C22 | C23 | C24 | C25 | C26 | C27 | C28 | C29 | C30 | C31 | C32 | C33
                | C34 | C35 | C36 | C37 | C38 | C39 | C40 | C41 | C42 | C43 | C44 | C45 | C46 | C47 | C48 | C49
                | C50 | C51 | C52 | C53 | C54 | C55 | C56 | C57 | C58 | C59 | C60 | C61 | C62 | C63 => {
                    assert_eq!(g.id.guaranteed(), g)
                }
            }
            assert!(g.text.ends_with('.') && g.text.matches('.').count() == 1, "{} is one sentence", g.id);
            assert!(g.text.len() <= 58, "{}: the report's table fits a terminal of 120 columns", g.id);
            assert_eq!(g.bound_ns.is_some(), g.side == Side::Liveness, "{}: what is late needs a bound", g.id);
        }
    }

    #[test]
    fn a_guarantee_is_written_as_its_id() {
        assert_eq!(serde_json::to_string(&Guarantee::C10).unwrap(), "\"C10\"");
        assert_eq!(serde_json::from_str::<Guarantee>("\"C7\"").unwrap(), Guarantee::C7);
        assert_eq!(Guarantee::C12.to_string(), "C12");
    }
}
