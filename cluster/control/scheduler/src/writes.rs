//! The scheduler's writes for a pod, as values: bindings, conditions, nominations, Events.

use crate::message::with_advice;
use crate::pod::PodInfo;
use crate::preemption::{DISRUPTION_TARGET, Nomination, PREEMPTED};
use crate::schedule::Failure;
use api::core::v1::{Binding, ObjectReference, Pod, PodCondition};
use api::object::seconds;
use api::resource::Subresource;
use api::{ObjectExt, ObjectMeta, Timestamp};
use client::plan::reference;
use client::{Note, Write};
use serde::Serialize;

const SCHEDULED: &str = "PodScheduled";
/// Upstream's message for a pod that its scheduling gates block.
const GATED: &str = "Scheduling is blocked due to non-empty scheduling gates";

/// Binds a pod to a node, on the condition that its UID is unchanged.
pub fn bind(pod: &Pod, node: &str) -> Write {
    let some = |text: &str| Some(text.to_owned());
    let metadata = ObjectMeta {
        name: some(pod.name()),
        namespace: some(pod.namespace()),
        uid: some(pod.uid()),
        ..ObjectMeta::default()
    };
    let target = ObjectReference { kind: some("Node"), name: some(node), ..ObjectReference::default() };
    Write::create_subresource(pod, Subresource::Binding, &Binding { metadata, target })
}

/// Writes to a pod's status why it fits on no node, and its nomination. Returns `None` if the status says so already.
pub fn unschedulable(pod: &Pod, message: &str, nomination: &Nomination, now: Timestamp) -> Option<Write> {
    let held = pod.status.as_ref().and_then(|status| status.nominated_node_name.as_deref()).unwrap_or_default();
    let nominated = match nomination {
        Nomination::Keep => None,
        Nomination::Clear => (!held.is_empty()).then_some(None),
        Nomination::Preempt(preemption) => (held != &*preemption.node).then(|| Some(preemption.node.to_string())),
    };
    let conditions = with_condition(pod, not_scheduled(pod, "Unschedulable", message), now);
    if conditions.is_none() && nominated.is_none() {
        return None;
    }
    Some(patch(pod, Fields { conditions, nominated }))
}

/// Writes to a pod's status that its scheduling gates block it. Returns `None` if the status says so already.
pub fn gated(pod: &Pod, now: Timestamp) -> Option<Write> {
    let conditions = with_condition(pod, not_scheduled(pod, "SchedulingGated", GATED), now)?;
    Some(patch(pod, Fields { conditions: Some(conditions), nominated: None }))
}

/// Returns whether a pod's status says that its scheduling gates block it.
pub fn says_gated(pod: &Pod) -> bool {
    let conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    conditions.into_iter().any(|it| it.type_ == SCHEDULED && it.reason.as_deref() == Some("SchedulingGated"))
}

/// Removes the nomination from a pod's status. Returns `None` if there is none.
pub fn no_longer_nominated(pod: &Pod) -> Option<Write> {
    let held = pod.status.as_ref().and_then(|status| status.nominated_node_name.as_deref()).unwrap_or_default();
    (!held.is_empty()).then(|| patch(pod, Fields { conditions: None, nominated: Some(None) }))
}

/// Writes to a pod's status that it is evicted for another pod. Returns `None` if the status says so already.
pub fn preempted(victim: &Pod, scheduler: &str, now: Timestamp) -> Option<Write> {
    let condition = PodCondition {
        type_: DISRUPTION_TARGET.to_owned(),
        status: "True".to_owned(),
        reason: Some(PREEMPTED.to_owned()),
        message: Some(format!("{scheduler}: preempting to accommodate a higher priority pod")),
        observed_generation: generation(victim),
        ..PodCondition::default()
    };
    let conditions = with_condition(victim, condition, now)?;
    Some(patch(victim, Fields { conditions: Some(conditions), nominated: None }))
}

/// Returns the Event for a pod that was bound.
pub fn note_scheduled(pod: &PodInfo, node: &str) -> Note {
    let message = format!("Successfully assigned {} to {node}", pod.key());
    Note { regarding: reference(&*pod.pod), warning: false, reason: "Scheduled", message }
}

/// Returns the Event for a pod that fits on no node. The pod's condition has only upstream's message, for tools.
pub fn note_failed(pod: &PodInfo, failure: &Failure) -> Note {
    let message = with_advice(&failure.message, &failure.advice);
    Note { regarding: reference(&*pod.pod), warning: true, reason: "FailedScheduling", message }
}

/// Returns the Event for a pod that is evicted for another pod.
pub fn note_preempted(victim: &PodInfo, by: &PodInfo, node: &str) -> Note {
    let message = format!("Preempted by pod {} on node {node}", by.uid);
    Note { regarding: reference(&*victim.pod), warning: false, reason: "Preempted", message }
}

fn not_scheduled(pod: &Pod, reason: &str, message: &str) -> PodCondition {
    PodCondition {
        type_: SCHEDULED.to_owned(),
        status: "False".to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message.to_owned()),
        observed_generation: generation(pod),
        ..PodCondition::default()
    }
}

fn generation(pod: &Pod) -> Option<i64> {
    Some(pod.generation()).filter(|generation| *generation > 0)
}

/// Returns the pod's conditions with `condition` added or replaced; `None` if nothing changes. The transition time only
/// changes with the condition's status.
fn with_condition(pod: &Pod, mut condition: PodCondition, now: Timestamp) -> Option<Vec<PodCondition>> {
    let mut conditions = pod.status.as_ref().and_then(|status| status.conditions.clone()).unwrap_or_default();
    condition.last_transition_time = Some(seconds(now));
    match conditions.iter_mut().find(|it| it.type_ == condition.type_) {
        None => conditions.push(condition),
        Some(old) => {
            if old.status == condition.status {
                condition.last_transition_time.clone_from(&old.last_transition_time);
            }
            condition.last_probe_time.clone_from(&old.last_probe_time);
            if *old == condition {
                return None;
            }
            *old = condition;
        }
    }
    Some(conditions)
}

#[derive(Serialize)]
struct StatusPatch {
    metadata: Precondition,
    status: Fields,
}

/// Precondition of a patch. A merge patch replaces the whole list of conditions, so it must only apply to the version
/// from which the list was taken.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Precondition {
    uid: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    resource_version: String,
}

#[derive(Serialize)]
struct Fields {
    #[serde(skip_serializing_if = "Option::is_none")]
    conditions: Option<Vec<PodCondition>>,
    /// `Some(None)` removes the nomination.
    #[serde(rename = "nominatedNodeName", skip_serializing_if = "Option::is_none")]
    nominated: Option<Option<String>>,
}

fn patch(pod: &Pod, status: Fields) -> Write {
    let metadata = Precondition { uid: pod.uid().to_owned(), resource_version: pod.resource_version().to_owned() };
    Write::patch_status(pod, &StatusPatch { metadata, status })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::preemption::Preemption;
    use crate::testing::{at, pod_object};
    use expect_test::{Expect, expect};

    fn check(write: Option<Write>, expected: Expect) {
        expected.assert_eq(&write.map_or("nothing".to_owned(), |write| format!("{write:?}")));
    }

    #[test]
    fn a_binding_names_the_pods_uid() {
        check(
            Some(bind(&pod_object("a uid=u1"), "n1")),
            expect![[
                r#"create pods/binding default/a CreateSubresource { body: "{\"apiVersion\":\"v1\",\"kind\":\"Binding\",\"metadata\":{\"name\":\"a\",\"namespace\":\"default\",\"uid\":\"u1\"},\"target\":{\"kind\":\"Node\",\"name\":\"n1\"}}", subresource: Binding }"#
            ]],
        );
    }

    #[test]
    fn a_failure_becomes_a_condition_once() {
        let pod = pod_object("a version=7 preempted");
        check(
            unschedulable(&pod, "why", &Nomination::Clear, at(5)),
            expect![[
                r#"patch pods/status default/a Patch { body: "{\"metadata\":{\"uid\":\"a\",\"resourceVersion\":\"7\"},\"status\":{\"conditions\":[{\"reason\":\"PreemptionByScheduler\",\"status\":\"True\",\"type\":\"DisruptionTarget\"},{\"lastTransitionTime\":\"1970-01-01T00:00:05Z\",\"message\":\"why\",\"reason\":\"Unschedulable\",\"status\":\"False\",\"type\":\"PodScheduled\"}]}}", subresource: Some(Status) }"#
            ]],
        );
        let mut said = (*pod).clone();
        let conditions = with_condition(&said, not_scheduled(&said, "Unschedulable", "why"), at(5));
        said.status.get_or_insert_default().conditions = conditions;
        check(unschedulable(&said, "why", &Nomination::Clear, at(9)), expect![["nothing"]]);
        // A new message does not change the transition time.
        check(
            unschedulable(&said, "other", &Nomination::Keep, at(9)),
            expect![[
                r#"patch pods/status default/a Patch { body: "{\"metadata\":{\"uid\":\"a\",\"resourceVersion\":\"7\"},\"status\":{\"conditions\":[{\"reason\":\"PreemptionByScheduler\",\"status\":\"True\",\"type\":\"DisruptionTarget\"},{\"lastTransitionTime\":\"1970-01-01T00:00:05Z\",\"message\":\"other\",\"reason\":\"Unschedulable\",\"status\":\"False\",\"type\":\"PodScheduled\"}]}}", subresource: Some(Status) }"#
            ]],
        );
    }

    #[test]
    fn nominations_are_set_and_cleared() {
        let preemption = Preemption { node: "n1".into(), victims: vec![], no_longer_nominated: vec![] };
        let nomination = Nomination::Preempt(preemption);
        check(
            unschedulable(&pod_object("a"), "why", &nomination, at(5)),
            expect![[
                r#"patch pods/status default/a Patch { body: "{\"metadata\":{\"uid\":\"a\"},\"status\":{\"conditions\":[{\"lastTransitionTime\":\"1970-01-01T00:00:05Z\",\"message\":\"why\",\"reason\":\"Unschedulable\",\"status\":\"False\",\"type\":\"PodScheduled\"}],\"nominatedNodeName\":\"n1\"}}", subresource: Some(Status) }"#
            ]],
        );
        check(
            no_longer_nominated(&pod_object("a nominated=n2")),
            expect![[
                r#"patch pods/status default/a Patch { body: "{\"metadata\":{\"uid\":\"a\"},\"status\":{\"nominatedNodeName\":null}}", subresource: Some(Status) }"#
            ]],
        );
        check(no_longer_nominated(&pod_object("a")), expect![["nothing"]]);
    }

    #[test]
    fn victims_and_gated_pods_get_a_condition() {
        check(
            preempted(&pod_object("v"), "default-scheduler", at(5)),
            expect![[
                r#"patch pods/status default/v Patch { body: "{\"metadata\":{\"uid\":\"v\"},\"status\":{\"conditions\":[{\"lastTransitionTime\":\"1970-01-01T00:00:05Z\",\"message\":\"default-scheduler: preempting to accommodate a higher priority pod\",\"reason\":\"PreemptionByScheduler\",\"status\":\"True\",\"type\":\"DisruptionTarget\"}]}}", subresource: Some(Status) }"#
            ]],
        );
        check(
            gated(&pod_object("g gate"), at(5)),
            expect![[
                r#"patch pods/status default/g Patch { body: "{\"metadata\":{\"uid\":\"g\"},\"status\":{\"conditions\":[{\"lastTransitionTime\":\"1970-01-01T00:00:05Z\",\"message\":\"Scheduling is blocked due to non-empty scheduling gates\",\"reason\":\"SchedulingGated\",\"status\":\"False\",\"type\":\"PodScheduled\"}]}}", subresource: Some(Status) }"#
            ]],
        );
    }
}
