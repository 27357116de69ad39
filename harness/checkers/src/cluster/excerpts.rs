//! The few fields that checkers read from StatefulSets, DaemonSets, Jobs, CronJobs, autoscalers, claims and volumes.
//! One type serves all of these kinds.

use super::facts::{Timeline, pod_node};
use super::objects::Parts;
use super::workload_facts::{owner_key, owners_of};
use super::{Commit, Object, Pod};
use api::ObjectMeta;
use api::apps::v1::DaemonSetUpdateStrategy;
use api::autoscaling::v2::{CrossVersionObjectReference, HorizontalPodAutoscalerBehavior};
use api::batch::v1::JobCondition;
use api::codec::Decode;
use api::core::v1::{ObjectReference, PodTemplateSpec};
use serde::Deserialize;

pub(crate) const RESOURCES: [&str; 7] = [
    "statefulsets",
    "daemonsets",
    "jobs",
    "cronjobs",
    "horizontalpodautoscalers",
    "persistentvolumeclaims",
    "persistentvolumes",
];

/// Registry prefixes.
pub(crate) const STATEFUL_SETS: &str = "/registry/apps/statefulsets/";
pub(crate) const DAEMON_SETS: &str = "/registry/apps/daemonsets/";
pub(crate) const JOBS: &str = "/registry/batch/jobs/";
pub(crate) const CRON_JOBS: &str = "/registry/batch/cronjobs/";
pub(crate) const CLAIMS: &str = "/registry/core/persistentvolumeclaims/";
pub(crate) const VOLUMES: &str = "/registry/core/persistentvolumes/";

#[derive(Clone, Debug, Deserialize)]
pub(crate) struct Excerpt {
    pub(crate) metadata: ObjectMeta,
    pub(crate) spec: Option<Spec>,
    pub(crate) status: Option<Status>,
}

impl Decode for Excerpt {
    fn from_json(json: &[u8]) -> serde_json::Result<Self> {
        serde_json::from_slice(json)
    }
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Spec {
    pub(crate) replicas: i64,
    #[serde(deserialize_with = "api::codec::field")]
    pub(crate) template: PodTemplateSpec,
    pub(crate) pod_management_policy: String,
    pub(crate) update_strategy: DaemonSetUpdateStrategy,
    pub(crate) min_ready_seconds: i32,
    pub(crate) suspend: bool,
    pub(crate) parallelism: usize,
    pub(crate) completions: Option<usize>,
    pub(crate) backoff_limit: usize,
    pub(crate) pod_replacement_policy: String,
    pub(crate) ttl_seconds_after_finished: Option<u64>,
    pub(crate) concurrency_policy: String,
    pub(crate) scale_target_ref: CrossVersionObjectReference,
    pub(crate) min_replicas: i64,
    pub(crate) max_replicas: i64,
    pub(crate) behavior: HorizontalPodAutoscalerBehavior,
    pub(crate) volume_name: String,
    pub(crate) claim_ref: ObjectReference,
    pub(crate) csi: Box<api::core::v1::CSIPersistentVolumeSource>,
    pub(crate) persistent_volume_reclaim_policy: String,
    pub(crate) resources: api::core::v1::VolumeResourceRequirements,
    pub(crate) ordinals: api::apps::v1::StatefulSetOrdinals,
    success_policy: Option<api::batch::v1::SuccessPolicy>,
}

impl Spec {
    /// Returns the number of successes that completes a Job. The success policies in trials only use counts.
    pub(crate) fn successes_needed(&self) -> usize {
        let rules = self.success_policy.iter().flat_map(|policy| &policy.rules);
        let counts = rules.filter_map(|rule| usize::try_from(rule.succeeded_count?).ok());
        counts.chain(self.completions).min().unwrap_or(1)
    }
}

#[derive(Clone, Debug, Default, Deserialize, PartialEq)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Status {
    pub(crate) observed_generation: i64,
    pub(crate) phase: String,
    pub(crate) replicas: i64,
    pub(crate) ready_replicas: i64,
    pub(crate) available_replicas: i64,
    pub(crate) updated_replicas: i64,
    pub(crate) current_number_scheduled: i64,
    pub(crate) number_misscheduled: i64,
    /// A number in a Job, and a list in a CronJob.
    pub(crate) active: serde_json::Value,
    pub(crate) ready: i64,
    pub(crate) terminating: i64,
    pub(crate) succeeded: usize,
    pub(crate) failed: usize,
    pub(crate) last_schedule_time: Option<api::Time>,
    conditions: Vec<JobCondition>,
}

impl Parts<Excerpt> {
    pub(crate) fn has_condition(&self, type_: &str) -> bool {
        self.reason(type_).is_some()
    }

    /// Returns the reason of a condition that is true.
    pub(crate) fn reason(&self, type_: &str) -> Option<&str> {
        let found = self.status.as_ref()?.conditions.iter().find(|it| it.type_ == type_ && it.status == "True")?;
        Some(found.reason.as_deref().unwrap_or_default())
    }

    /// Returns whether it is a Job that has finished.
    pub(crate) fn is_finished(&self) -> bool {
        self.has_condition("Complete") || self.has_condition("Failed")
    }
}

impl Object {
    pub(crate) fn excerpt(&self) -> Option<&Parts<Excerpt>> {
        let Object::Excerpt(excerpt) = self else { return None };
        Some(excerpt)
    }
}

impl Commit {
    /// Returns the object after the change, if its key has this prefix.
    pub(crate) fn excerpt(&self, prefix: &str) -> Option<&Parts<Excerpt>> {
        self.new.as_deref()?.excerpt().filter(|_| self.key.starts_with(prefix))
    }
}

impl<'a> Timeline<'a> {
    /// Returns the owner of the given kind of the object that a commit creates, as of that commit.
    pub(crate) fn creator(&self, commit: &Commit, kind: &str) -> Option<&'a Parts<Excerpt>> {
        let new = commit.new.as_deref().filter(|_| commit.creates())?;
        let owner = owners_of(new.metadata()).iter().find(|owner| owner.kind == kind)?;
        let found = self.at_revision(&owner_key(&commit.key, owner)?, commit.revision)?;
        found.excerpt().filter(|found| found.uid() == owner.uid)
    }
}

/// Returns the node that a daemon's pod is bound to, or that its affinity names.
pub(crate) fn daemon_node(pod: &Pod) -> &str {
    let named = || {
        let affinity = pod.spec.as_ref()?.affinity.as_ref()?.node_affinity.as_ref()?;
        let terms = &affinity.required_during_scheduling_ignored_during_execution.as_ref()?.node_selector_terms;
        terms.first()?.match_fields.as_ref()?.first()?.values.as_ref()?.first()
    };
    named().map_or(pod_node(pod), String::as_str)
}
