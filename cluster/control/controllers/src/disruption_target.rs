//! The condition that a controller sets on a pod before it deletes it, so that users can see the reason.

use crate::pod;
use api::core::v1::{Pod, PodCondition};
use api::{ObjectExt, Timestamp};
use client::{Premise, Write};

const DISRUPTION_TARGET: &str = "DisruptionTarget";

/// Sets the condition DisruptionTarget on the status of `pod`. Returns whether that changed anything.
pub(crate) fn mark_disrupted(pod: &mut Pod, reason: &str, message: &str, now: Timestamp) -> bool {
    let old = pod::condition(pod, DISRUPTION_TARGET);
    if old.is_some_and(|old| old.status == "True" && old.reason.as_deref() == Some(reason)) {
        return false;
    }
    let since = old.filter(|old| old.status == "True").and_then(|old| old.last_transition_time.clone());
    let condition = PodCondition {
        type_: DISRUPTION_TARGET.to_owned(),
        status: "True".to_owned(),
        reason: Some(reason.to_owned()),
        message: Some(message.to_owned()),
        last_transition_time: Some(since.unwrap_or_else(|| api::object::seconds(now))),
        observed_generation: Some(pod.generation()).filter(|generation| *generation > 0),
        last_probe_time: None,
    };
    let conditions = pod.status.get_or_insert_default().conditions.get_or_insert_default();
    conditions.retain(|condition| condition.type_ != DISRUPTION_TARGET);
    conditions.push(condition);
    true
}

/// Creates the writes that store the status of `marked`, if there is one, and then `delete` the pod. The first one
/// checks the pod's version, and the `cause` in its node.
pub(crate) fn mark_and_delete(marked: Option<&Pod>, delete: Write, cause: Option<Premise>) -> Vec<Write> {
    match marked {
        Some(marked) => vec![Write::update_status(marked).only_if(cause), delete.in_any_version()],
        None => vec![delete.only_if(cause)],
    }
}
