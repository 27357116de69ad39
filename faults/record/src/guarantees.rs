//! The types of the [table of guarantees](crate::guarantee_table), and the time bounds of liveness.

use faults::{Assumption, Ns};
use serde::{Deserialize, Serialize};
use std::fmt;

/// Defines [`Guarantee`] and [`GUARANTEES`].
macro_rules! guarantees {
    (@bound) => { None };
    (@bound $bound:ident) => { Some($bound) };
    ($($(#[doc = $doc:literal])* $id:ident $name:literal $subject:ident $side:ident $(($bound:ident))? $text:literal
        => $scope:ident $(($check:expr))? $(assumes [$($assumed:ident)*])? $(marks [$($mark:literal)*])?;)*) => {
        /// The id of a guarantee in code, records and reports.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
        pub enum Guarantee {
            $(#[doc = $text] $id,)*
        }

        /// All guarantees, in order of [`Guarantee`].
        pub const GUARANTEES: &[GuaranteeRow] = &[$(GuaranteeRow {
            id: Guarantee::$id,
            name: $name,
            text: $text,
            details: concat!($($doc),*).trim_ascii(),
            side: Side::$side,
            subject: Subject::$subject,
            scope: Scope::$scope,
            assumes: &[$($(Assumption::$assumed),*)?],
            marks: &[$($($mark),*)?],
            bound_ns: guarantees!(@bound $($bound)?),
        },)*];
    };
}

crate::guarantee_table!(guarantees);

/// Longest election timeout of the store's members.
pub const ELECTION_NS: Ns = 2_000_000_000;

/// Time that a store member may take to recover once it can: ten election timeouts, because several elections may end
/// in split votes.
pub const PROGRESS_NS: Ns = 10 * ELECTION_NS;

/// Time that an orchestrator may take to recover once all faults are over.
pub const CONVERGE_NS: Ns = 60_000_000_000;

/// Time that a node may take to update or remove the files of a pod. Kubernetes syncs them every 60 to 90 seconds.
pub const REFRESH_NS: Ns = 90_000_000_000;

/// Time until the pods of a lost node run elsewhere: 50 s to detect that the node is lost, 300 s until the pods'
/// tolerations expire, and [`CONVERGE_NS`] to replace them.
pub const FAILOVER_NS: Ns = 50_000_000_000 + 300_000_000_000 + CONVERGE_NS;

/// Time until another server leads the controllers or the scheduler after the leader's server was lost.
pub const TAKEOVER_NS: Ns = 4_000_000_000;

/// Time until new connections avoid a lost node.
pub const TRAFFIC_NS: Ns = 4_000_000_000;

/// Time for which all calls to a Service may fail while one of its pods could respond. A client that picks pods at
/// random needs several attempts if most of them are gone.
pub const CALL_NS: Ns = 20_000_000_000;
/// Time until a container runs again after its first crash: 10 s of backoff, and the waits of a new agent for a server.
pub const RESTART_NS: Ns = 20_000_000_000;
/// Timeout of a request through an Ingress: enough to find that a node is lost, and to try another pod.
pub const INGRESS_NS: Ns = 10_000_000_000;
/// Time until a pod that fills a disk is evicted. A node measures every 10 s, and first frees what it can.
pub const DISK_EVICTION_NS: Ns = 40_000_000_000;
/// Time until a node has switched away from an unresponsive API server.
pub const LEAVE_NS: Ns = 3_000_000_000;

/// Time until the pods of a lost node are evicted with `--failover fast`: 10 s to detect the loss, 4 s of toleration,
/// and 4 s for the granularity of the controller's clock and for the writes.
pub const FAST_EVICTION_NS: Ns = 18_000_000_000;

/// Time that an administrator's write may take under the load of other clients.
pub const LOADED_WRITE_NS: Ns = 2_000_000_000;
/// Time between two responses to a user beside a flood, of which it spends up to 2 s pausing and watching.
pub const FAIR_NS: Ns = 5_000_000_000;
/// Time within which `status` names a lasting fault.
pub const ALARM_NS: Ns = 30_000_000_000;
/// Time after an overload within which a cluster is as before.
pub const RECOVERY_NS: Ns = 30_000_000_000;

/// Time that a cluster in a cloud may take to recover, given the shortened timeouts of trials: one [`CONVERGE_NS`] each
/// for the control plane and the backoff, for a new machine, and for a volume to follow its pod.
pub const CLOUD_NS: Ns = 3 * CONVERGE_NS;

/// Time without progress after which an application counts as stuck: enough for [`FAILOVER_NS`] and for any backoff.
pub const STUCK_NS: Ns = 450_000_000_000;

impl Guarantee {
    /// Returns the guarantee's row in [`GUARANTEES`].
    pub fn guaranteed(self) -> &'static GuaranteeRow {
        &GUARANTEES[self as usize]
    }

    /// Returns one assumption, for a checker whose parts need different ones. Panics unless the row lists it.
    pub fn assumed(self, assumption: Assumption) -> [Assumption; 1] {
        assert!(self.assumes().contains(&assumption), "the row of {self} must list {assumption:?}");
        [assumption]
    }

    /// Returns true if its bound leaves room for one fault only. It then fails only trials with fixed faults, and is
    /// merely measured in the others.
    pub fn is_tight(self) -> bool {
        use Guarantee::{C38, C107, C108, C109, C110, C116, C117, C118};
        [C38, C107, C108, C109, C110, C116, C117, C118].contains(&self)
    }

    /// Returns all assumptions of the row.
    pub fn assumes(self) -> &'static [Assumption] {
        self.guaranteed().assumes
    }

    /// Returns the guarantee with this id, such as `C11b`.
    pub fn find(id: &str) -> Option<Self> {
        GUARANTEES.iter().map(|row| row.id).find(|it| it.to_string() == id)
    }

    /// Returns the name with the number, such as `durability (C2)`.
    pub fn titled(self) -> String {
        format!("{} ({self})", self.guaranteed().name)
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
    /// A word or two that reports show beside the id.
    pub name: &'static str,
    /// A one-sentence summary.
    pub text: &'static str,
    /// The template of [`Self::description`].
    pub(crate) details: &'static str,
    pub side: Side,
    pub subject: Subject,
    pub scope: Scope,
    /// The guarantee is not checked where one of these is broken.
    pub assumes: &'static [Assumption],
    /// Marks that show that its mechanism ran. A simulated trial that reaches none of them has not exercised it. Empty
    /// if the checker's own count of cases shows that.
    pub marks: &'static [&'static str],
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
    Scripts,
    Operations,
    Application,
    Processes,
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
            Self::Scripts => "scripts",
            Self::Operations => "operations",
            Self::Application => "application",
            Self::Processes => "processes",
        }
    }
}

/// The trials in which a guarantee is checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The store. Checked in every trial.
    Store,
    /// The orchestrator. Checked in trials that have one.
    Cluster,
    /// The assertions of conformance tests. Checked in trials that run them.
    Tests,
    /// The cloud controllers. Checked in trials that have a cloud.
    Cloud,
    /// The program as an administrator runs it. Checked in the scenario `operations`, which checks nothing else.
    Operations,
    /// A user's manifests. Checked in scenarios that have some.
    Application,
    /// The processes at the end. Checked in simulated trials other than `operations`.
    Inspection,
    /// Checked by scripts, and in no trial.
    Scripts,
}

/// The class of a guarantee: safety or liveness.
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
    fn each_guarantee_has_a_short_summary_and_liveness_has_a_bound() {
        for g in GUARANTEES {
            assert_eq!(g.id.guaranteed(), g);
            assert!(g.text.ends_with('.') && g.text.matches('.').count() == 1, "{} is one sentence", g.id);
            assert!(g.name.len() <= 18 && GUARANTEES.iter().filter(|it| it.name == g.name).count() == 1, "{}", g.id);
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
