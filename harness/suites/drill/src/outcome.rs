//! The result of drills, as plain data. Times are simulated milliseconds.

use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::fmt;
use std::str::FromStr;

/// The result of all drills of an application.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Outcome {
    pub nodes: usize,
    pub zones: usize,
    /// Number of pods before the first fault.
    pub pods: usize,
    /// Number of runs, without those that tried remedies.
    pub runs: usize,
    /// The drills that ran. There are none if the application does not come up.
    pub drills: Vec<Drill>,
    /// The expectations that do not hold, the worst first.
    pub findings: Vec<Finding>,
    /// The measurements for each subject and drill, in that order.
    pub answers: Vec<Answer>,
    /// Sentences about what the simulated cluster assumed or left out.
    pub assumptions: Vec<String>,
    /// The workloads and Services that had no pods.
    pub unjudged: Vec<Unjudged>,
}

/// A part of the application about which the drills say nothing.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Unjudged {
    pub subject: Subject,
    /// A clause without a full stop.
    pub reason: String,
}

/// A kind of disruption.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Drill {
    /// A node loses power and does not return.
    NodeLoss,
    /// All nodes of a zone lose power and do not return.
    ZoneLoss,
    /// Each node in turn is cordoned, drained and uncordoned.
    Drain,
    /// Every workload gets a new version.
    Rollout,
    /// Every workload gets a version that never serves, and is then rolled back.
    BadRollout,
    /// The control plane is down for a while.
    ControlPlaneLoss,
    /// Reboots, partitions and deletions of pods follow each other.
    Storm,
    /// The old rendering of a chart is upgraded to the new one.
    Upgrade,
}

/// A workload, a Service, or another object that a finding is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Subject {
    pub namespace: String,
    pub name: String,
    pub kind: String,
}

/// One run. The same input and case give the same run.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Case {
    /// `None` for the start of the application, before any fault.
    pub drill: Option<Drill>,
    pub seed: u64,
    /// The node or zone that is lost.
    pub target: Option<String>,
    /// The rollout or drain that moved the pods before the loss.
    pub after: Option<Drill>,
}

/// The worst measurements of a subject in the runs of one drill.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Answer {
    pub subject: Subject,
    pub drill: Drill,
    /// Ready replicas, or endpoints of a Service, before the fault.
    pub replicas: u32,
    /// The minimum number that were ready and able to serve.
    pub fewest_ready: u32,
    /// The longest time of one run without any.
    pub outage_ms: u64,
    /// True if there was still none at the end of a run, so that `outage_ms` is only a lower bound.
    pub outage_lasts: bool,
    /// The longest stretch in which replicas were missing; `None` for never.
    pub heal_ms: Option<u64>,
    /// The longest time of one run in which some requests went to pods that had stopped or did not serve yet.
    pub lost_requests_ms: u64,
    /// The severity of the subject's worst finding in this drill.
    pub severity: Option<Severity>,
    /// For a Service, the workloads whose pods serve it.
    pub workloads: Vec<Subject>,
    /// Sentences that explain an outage or a failure to heal.
    pub causes: Vec<String>,
}

/// An expectation that does not hold, for one cause.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Finding {
    /// The subject that is affected worst.
    pub subject: Subject,
    /// All subjects that are affected.
    pub subjects: Vec<Subject>,
    pub violation: Violation,
    pub severity: Severity,
    pub weakness: Weakness,
    /// The workload that has the weakness.
    pub workload: Subject,
    /// One sentence with the subject, what happened and why.
    pub summary: String,
    /// Further sentences, such as the messages of the scheduler.
    pub details: Vec<String>,
    /// All drills in which it happened.
    pub drills: Vec<Drill>,
    /// The worst run, which the summary and the timeline describe.
    pub case: Case,
    pub timeline: Timeline,
    pub remedy: Option<Remedy>,
    #[serde(default)]
    pub evidence: Evidence,
    /// The causes whose remedies were seen to work, and the first suspect if its remedy did not.
    #[serde(default)]
    pub tried: Vec<Tried>,
}

/// The grounds on which a finding names its cause.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Evidence {
    /// Its remedy removed the failure.
    Confirmed,
    /// The run points to it, but no remedy has tested that.
    #[default]
    Inferred,
    /// It is only a suspect: the failure stayed with its remedy, and showed no other cause.
    Unconfirmed,
}

/// A possible cause of a finding, and the result of its remedy.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Tried {
    pub weakness: Weakness,
    pub workload: Subject,
    /// A clause without a full stop.
    pub cause: String,
    /// An imperative clause.
    pub remedy: String,
    /// True if the failure went away with it and the others that worked.
    pub worked: bool,
}

/// The effect of a finding on the verdict.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Severity {
    Failure,
    /// The application still passes. With the setting `strict` there are no warnings, only failures.
    Warning,
}

/// The ways in which an application fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Violation {
    /// It does not come up even without faults.
    NotUp,
    /// Its pods cannot start in a real cluster, for a reason that shows in the manifests.
    CannotStart,
    /// A port of a Service does not work even without faults.
    Unreachable,
    /// A Service sends some requests to pods that do not declare its port. A warning.
    Misrouted,
    /// The API server refuses a change of an upgrade.
    UpgradeRefused,
    DrainStuck,
    RolloutStuck,
    /// A Service has no working endpoint for longer than expected.
    Outage,
    /// Fewer replicas are ready than expected.
    TooFewReady,
    /// Healing takes longer than expected.
    SlowHealing,
    /// A workload without a Service has no ready pod for a while. A warning.
    Unavailable,
    /// A Service survives a drain only because its pods start quickly. A warning.
    UnprotectedDrain,
    /// Some requests go to pods that have stopped or do not serve yet. A warning.
    LostRequests,
    /// The manifests have a likely mistake whose effect a drill cannot see. A warning.
    Suspect,
}

/// The kinds of cause. If several explain the same loss, the first is suspected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Weakness {
    /// An object, key or port that something refers to does not exist, or is deleted by an upgrade.
    MissingObject,
    InvalidImage,
    /// Helm creates or deletes an object at the wrong time, because it or its user is a hook.
    Hook,
    /// An upgrade sets the replicas to 0.
    ZeroReplicas,
    /// A Service's selector matches no pod, and nearly matches a workload.
    WrongSelector,
    /// No container has a Service's target port.
    WrongPort,
    /// A probe names a port that its container does not declare.
    ProbePort,
    /// A Service or a budget also selects the pods of another workload, such as a Job.
    SharedLabels,
    /// An upgrade moves a Service to pods that are not ready yet.
    SelectorChange,
    /// An upgrade applies `spec.replicas` to a workload that an autoscaler has scaled up.
    ReplicasReset,
    /// An upgrade removes a Service or one of its ports.
    RemovedAddress,
    /// The API server refuses a change, usually that of an immutable field.
    Immutable,
    /// A webhook that is down blocks requests to the API server.
    Webhook,
    /// A Service sends requests only to pods on the client's node.
    LocalTraffic,
    SingleReplica,
    /// Too many replicas are on one node or in one zone.
    Colocation,
    Strategy,
    NoReadinessProbe,
    /// A budget is missing, or allows too many evictions.
    LooseBudget,
    TightBudget,
    /// Several budgets select the same pod.
    OverlappingBudgets,
    Capacity,
    /// Other pods keep a pod from every node, by affinity or host ports.
    Exclusion,
    /// A spread constraint keeps a pod from every node.
    Skew,
    /// The API server refuses new pods, for example by a quota.
    Admission,
    /// A liveness or startup probe kills a container before it has started.
    ImpatientProbe,
    /// Pods stay bound to a lost node.
    Toleration,
    /// A new pod waits for a volume that the old pod still uses.
    MultiAttach,
    Volume,
    /// A StatefulSet with `OrderedReady` does not replace a broken pod after a rollback.
    OrderedRollback,
    /// A Service for clients has `publishNotReadyAddresses`.
    UnreadyEndpoints,
    /// Pods stop before requests stop arriving.
    NoPreStop,
    /// The preStop hook and the shutdown do not fit into the grace period.
    GracePeriod,
    /// A container stops before another that seems to need it.
    EarlySidecar,
    Other,
}

/// The course of one run for one subject. Times count from the start of the drill.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Timeline {
    pub duration_ms: u64,
    /// Number of replicas that the subject should have.
    pub replicas: u32,
    /// Pairs of a time and the number of ready replicas from then on, beginning at 0.
    pub ready: Vec<(u64, u32)>,
    pub events: Vec<Event>,
}

/// An entry of a timeline.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Event {
    pub at_ms: u64,
    /// True for an action of the drill, false for a reaction of the cluster.
    pub is_fault: bool,
    pub text: String,
}

/// A change that removed a finding on the same seeds, and made nothing else worse.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Remedy {
    /// An imperative sentence.
    pub summary: String,
    pub changes: Vec<Change>,
    /// Number of runs in which it was tried.
    pub runs: usize,
}

/// A part of a remedy.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "action")]
pub enum Change {
    /// A strategic merge patch, the default type of `kubectl patch`.
    Patch { subject: Subject, patch: Value },
    /// A new object, for `kubectl apply`.
    Create { object: Value },
    /// An object that has to be removed.
    Delete { subject: Subject },
    /// One more node like each of these.
    AddNodes { like: Vec<String> },
    /// An `[[expect]]` entry for the settings file, as TOML.
    Expect { settings: String },
}

impl Outcome {
    /// Returns whether all findings are warnings.
    pub fn passed(&self) -> bool {
        self.findings.iter().all(|it| it.severity == Severity::Warning)
    }
}

impl Drill {
    /// All drills, in the order in which they run.
    pub const ALL: [Self; 8] = [
        Self::NodeLoss,
        Self::ZoneLoss,
        Self::Drain,
        Self::Rollout,
        Self::BadRollout,
        Self::ControlPlaneLoss,
        Self::Storm,
        Self::Upgrade,
    ];

    /// Returns the name on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::NodeLoss => "node-loss",
            Self::ZoneLoss => "zone-loss",
            Self::Drain => "drain",
            Self::Rollout => "rollout",
            Self::BadRollout => "bad-rollout",
            Self::ControlPlaneLoss => "control-plane-loss",
            Self::Storm => "storm",
            Self::Upgrade => "upgrade",
        }
    }
}

impl FromStr for Drill {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let unknown = || format!("no drill is named {name:?}; drills are: {}", Self::ALL.map(Self::name).join(", "));
        Self::ALL.into_iter().find(|drill| drill.name() == name).ok_or_else(unknown)
    }
}

impl fmt::Display for Drill {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.namespace.as_str() {
            "" | "default" => write!(f, "{} {}", self.kind, self.name),
            namespace => write!(f, "{} {namespace}/{}", self.kind, self.name),
        }
    }
}
