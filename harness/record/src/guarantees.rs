//! The table of guarantees: the promise of each, and whether breaking it is a safety or a liveness failure.
//!
//! Checkers judge by these ids, reports print these texts, and records name the ids. A guarantee enters the table when
//! it has a checker.

use faults::Ns;
use serde::{Deserialize, Serialize};
use std::fmt;

/// Defines [`Guarantee`] and [`GUARANTEES`] from rows of id, subject, side with its bound, and promise.
macro_rules! guarantees {
    (@bound) => { None };
    (@bound $bound:ident) => { Some($bound) };
    ($($id:ident $subject:ident $side:ident $(($bound:ident))? $text:literal;)*) => {
        /// The id of a guarantee in code, records and reports.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub enum Guarantee {
            $(#[doc = $text] $id,)*
        }

        /// All guarantees that have a checker, in order of [`Guarantee`].
        pub const GUARANTEES: &[GuaranteeRow] = &[$(GuaranteeRow {
            id: Guarantee::$id,
            text: $text,
            side: Side::$side,
            subject: Subject::$subject,
            scope: Subject::$subject.scope(),
            bound_ns: guarantees!(@bound $($bound)?),
        },)*];
    };
}

guarantees! {
    C1 Store Safety "Reads and writes happen one after the other, in real time.";
    C2 Store Safety "Later reads have each acknowledged write, or a newer one.";
    C3 Store Safety "Members that applied the same log hold the same state.";
    C4 Store Safety "What changes something raises the revision by exactly one.";
    C5 Store Safety "A term has at most one leader.";
    C6 Store Liveness(PROGRESS_NS) "While a majority is able and connected, writes commit.";
    C7 Store Safety "A watch brings every change once and in order.";
    C8 Controllers Liveness(CONVERGE_NS) "Every cache comes to equal the store.";
    C9 Store Safety "A lease outlives each acknowledged keep-alive by its TTL.";
    C10 Store Liveness(PROGRESS_NS) "A lease that nobody keeps alive ends in time.";
    C11 Controllers Safety "What a deposed leader writes is refused.";
    C11B Controllers Safety "No two processes believe that they lead at once.";
    C12 Store Safety "A transaction whose precondition fails never applies.";
    C13 Workloads Safety "At most one pod of a StatefulSet's identity runs.";
    C14 Nodes Safety "A container that is not restarted starts at most once.";
    C15 Nodes Safety "Succeeded and Failed are final.";
    C16 Scheduling Safety "A pod's node is written once.";
    C17 Scheduling Safety "Bindings never exceed what a node can allocate.";
    C18 Scheduling Liveness(CONVERGE_NS) "A pod that fits a ready node is bound in time.";
    C19 Workloads Liveness(CONVERGE_NS) "Replicas come to be ready, and are never too many.";
    C20 Workloads Safety "A rolling update keeps enough pods, and not too many.";
    C21 Workloads Liveness(CONVERGE_NS) "A rollout completes, or says that it cannot.";
    C22 Workloads Safety "A Job counts each of its successes once.";
    C23 Workloads Safety "A tick starts at most one Job, and a finished Job no pod.";
    C24 Workloads Safety "A node has at most one pod of a DaemonSet, surge aside.";
    C25 Workloads Safety "Evictions never exceed what their budget allows.";
    C26 Volumes Safety "A volume has one node, and stays while it is used.";
    C27 Volumes Safety "A bound claim keeps its volume, and shares it with none.";
    C28 Network Safety "Addresses are unique among the living.";
    C29 Controllers Safety "What has a living owner is not collected.";
    C30 Controllers Liveness(CONVERGE_NS) "Dependents of a missing owner go away in time.";
    C31 Api Safety "Finalizers hold, and a namespace that goes is empty.";
    C32 Network Liveness(CONVERGE_NS) "Endpoints and proxies come to equal the ready pods.";
    C33 Nodes Safety "Nodes are tainted no faster than their zone allows.";
    C34 Nodes Safety "A taint evicts once it is tolerated no more, not before.";
    C35 Nodes Safety "A restart of an agent or its runtime changes no container.";
    C36 Nodes Liveness(CONVERGE_NS) "A deleted pod is gone in time.";
    C37 Workloads Safety "An ordered StatefulSet waits for its lower ordinals.";
    C38 Nodes Liveness(FAILOVER_NS) "Pods of a lost node come to run elsewhere.";
    C39 Nodes Safety "A container is asked to end before it is made to.";
    C40 Controllers Liveness(CONVERGE_NS) "After the faults requests settle: no retry storm.";
    C41 Controllers Liveness(QUEUE_NS) "Queues stay short, and no key waits without end.";
    C42 Controllers Safety "Creations stay within what was asked for and lost.";
    C43 Network Safety "A Service leads only to its present endpoints.";
    C44 Network Safety "No connection comes about that policies forbid.";
    C45 Network Liveness(CONVERGE_NS) "One load balancer per port lists the ready nodes.";
    C46 Api Safety "Rights count once given, and soon end once taken.";
    C47 Api Safety "No pod is created beyond a quota.";
    C48 Nodes Liveness(CONVERGE_NS) "What really runs comes to be what the API says.";
    C49 Controllers Liveness(CONVERGE_NS) "What is being deleted goes away in time.";
    C50 Conformance Safety "Conformance tests pass, whatever strikes meanwhile.";
    C51 Nodes Liveness(CONVERGE_NS) "A node comes to be ready if and only if its agent runs.";
    C52 Api Safety "Tokens count until they end, and no longer.";
    C53 Nodes Safety "A pod succeeds or goes only after its containers did.";
    C54 Workloads Safety "An autoscaler keeps its bounds and does not flap.";
    C55 Workloads Liveness(CONVERGE_NS) "StatefulSets, DaemonSets and Jobs never stand still.";
    C56 Volumes Safety "A volume keeps its data wherever its pod goes.";
    C57 Api Safety "A field has the owners that managedFields names.";
    C58 Api Safety "A conversion loses nothing.";
    C59 Api Safety "Only what webhooks and schemas admitted is stored.";
    C60 Api Safety "Custom objects go first, and a name has one definition.";
    C61 Api Safety "The pages of a list show one revision, or end in 410.";
    C62 Network Safety "A node keeps the rules of a Service while it exists.";
    C63 Network Liveness(CONVERGE_NS) "Filters between pods come to equal the policies.";
    C64 Volumes Safety "Containers see whole, recent ConfigMaps and Secrets.";
    C65 Volumes Liveness(REFRESH_NS) "The files of pods come to match the API.";
    C66 Controllers Safety "No controller or scheduler overlooks work.";
    C67 Workloads Liveness(CONVERGE_NS) "The status of a workload comes to count its pods.";
    C68 Nodes Liveness(CONVERGE_NS) "The status of a pod comes to show its containers.";
    C69 Nodes Safety "Containers start in order, and are stopped for a reason.";
    C70 Scheduling Safety "Pods are bound and preempted as their rules allow.";
    C71 Workloads Safety "A Job keeps its limits, and ends for a reason.";
    C72 Api Safety "Only users change specs, and no counter goes back.";
    C73 Api Safety "The answer to a write is not older than the request.";
    C74 Api Safety "Reads and watches of the API show the store's history.";
    C75 Api Safety "Preconditions hold, and no patch is lost.";
    C76 Controllers Liveness(CONVERGE_NS) "Derived objects come to match their sources.";
    C77 Api Safety "A pod is admitted or refused by the rules in force.";
    C78 Nodes Safety "A node grants the resizes that fit, and no others.";
    C79 Nodes Safety "A full node evicts only the pods that fill it.";
    C80 Api Safety "Secrets are stored encrypted.";
    C81 Api Safety "No write of a component is refused as invalid.";
    C90 Cloud Safety "No volume's data is formatted, or deleted while wanted.";
    C91 Cloud Liveness(CLOUD_NS) "Nothing that costs money is leaked or made twice.";
    C92 Cloud Safety "Nothing without the cluster's tag is changed.";
    C93 Cloud Safety "The Node of a living instance is not removed.";
    C94 Cloud Liveness(CLOUD_NS) "A pod that a group could hold runs in time.";
    C95 Cloud Liveness(CLOUD_NS) "Load balancers and volumes come to match their objects.";
    C96 Cloud Safety "A ready node is terminated only after its drain.";
}

/// Longest election timeout of the store's members.
pub const ELECTION_NS: Ns = 2_000_000_000;

/// Time that a store member may take to recover once it can: ten election timeouts, because several elections may end
/// in split votes.
pub const PROGRESS_NS: Ns = 10 * ELECTION_NS;

/// Time that an orchestrator may take to recover once all faults are over.
pub const CONVERGE_NS: Ns = 60_000_000_000;

/// Time that a node may take to update or remove the files of a pod. Kubernetes looks every 60 to 90 seconds.
pub const REFRESH_NS: Ns = 90_000_000_000;

/// Time until the pods of a lost node run elsewhere: 50 s to detect that the node is lost, 300 s until the pods'
/// tolerations end, and [`CONVERGE_NS`] to replace them.
pub const FAILOVER_NS: Ns = 50_000_000_000 + 300_000_000_000 + CONVERGE_NS;

/// Time that a cluster in a cloud may take to recover, with the trials' shortened waits: one [`CONVERGE_NS`] each for the
/// control plane and the backoff, for a new machine, and for a volume to follow its pod.
pub const CLOUD_NS: Ns = 3 * CONVERGE_NS;

/// Longest time that a key may wait in a queue: the longest backoff, 300 s, and [`CONVERGE_NS`] for its turn.
pub const QUEUE_NS: Ns = 300_000_000_000 + CONVERGE_NS;

impl Guarantee {
    /// Returns the guarantee's row in [`GUARANTEES`].
    pub fn guaranteed(self) -> &'static GuaranteeRow {
        &GUARANTEES[self as usize]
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
    pub subject: Subject,
    pub scope: Scope,
    /// Largest allowed value of [`crate::Verdict::largest_ns`]. `None` for a guarantee without a time bound.
    pub bound_ns: Option<Ns>,
}

/// The part of the system that a guarantee is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    Store,
    Api,
    Controllers,
    Workloads,
    Scheduling,
    Nodes,
    Network,
    Volumes,
    Cloud,
    Conformance,
}

impl Subject {
    /// Returns the name that reports show.
    pub fn name(self) -> &'static str {
        match self {
            Self::Store => "store",
            Self::Api => "API",
            Self::Controllers => "controllers",
            Self::Workloads => "workloads",
            Self::Scheduling => "scheduling",
            Self::Nodes => "nodes and pods",
            Self::Network => "network",
            Self::Volumes => "volumes",
            Self::Cloud => "cloud",
            Self::Conformance => "conformance",
        }
    }

    const fn scope(self) -> Scope {
        match self {
            Self::Store => Scope::Store,
            Self::Api
            | Self::Controllers
            | Self::Workloads
            | Self::Scheduling
            | Self::Nodes
            | Self::Network
            | Self::Volumes => Scope::Cluster,
            Self::Cloud => Scope::Cloud,
            Self::Conformance => Scope::Tests,
        }
    }
}

/// The trials in which a guarantee is judged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The store. Judged in every trial.
    Store,
    /// The orchestrator. Judged in trials that have one.
    Cluster,
    /// Whatever conformance tests expect. Judged in trials that run them.
    Tests,
    /// The cloud controllers. Judged in trials that have a cloud.
    Cloud,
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
    fn each_guarantee_has_a_short_promise_and_a_bound_if_it_can_be_late() {
        for g in GUARANTEES {
            assert_eq!(g.id.guaranteed(), g);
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
