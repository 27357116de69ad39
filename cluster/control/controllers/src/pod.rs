//! Properties of pods that several controllers need. Upstream's `podutil` and `controller_utils`.

pub(crate) use api::pod::{is_terminal, phase};

use api::core::v1::{ContainerStatus, Pod, PodCondition, PodTemplateSpec};
use api::{ObjectExt, ObjectMeta, SignedDuration, Timestamp};
use client::Plan;
use std::sync::Arc;
use std::time::Duration;

/// Limit on creates or deletes per plan, upstream's `burstReplicas`: a wrong number must not flood the cluster before
/// it can be corrected.
pub(crate) fn burst() -> usize {
    rt::knob("pods per plan", 500, 2)
}

/// Returns the node that a pod is bound to, or an empty string if there is none yet.
pub fn node(pod: &Pod) -> &str {
    pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()).unwrap_or_default()
}

/// Returns whether a pod counts as a replica: neither terminated nor being deleted.
pub fn is_active(pod: &Pod) -> bool {
    !is_terminal(pod) && !pod.is_terminating()
}

/// Returns a condition of a pod.
pub fn condition<'a>(pod: &'a Pod, type_: &str) -> Option<&'a PodCondition> {
    pod.status.as_ref()?.conditions.as_ref()?.iter().find(|condition| condition.type_ == type_)
}

/// Returns whether a pod's condition Ready is true.
pub fn is_ready(pod: &Pod) -> bool {
    condition(pod, "Ready").is_some_and(|ready| ready.status == "True")
}

/// Returns the time since which a pod is ready, or `None` if it is not ready or the time is missing.
pub fn ready_since(pod: &Pod) -> Option<Timestamp> {
    let ready = condition(pod, "Ready").filter(|ready| ready.status == "True")?;
    ready.last_transition_time.as_ref().map(|time| time.0)
}

/// Returns whether a pod has been ready for at least `min_ready_seconds`.
pub fn is_available(pod: &Pod, min_ready_seconds: i32, now: Timestamp) -> bool {
    is_ready(pod) && available_in(pod, min_ready_seconds, now).is_some_and(|wait| wait.is_zero())
}

/// Returns the time until a pod becomes available if it stays ready: zero if it is available, `None` if it is not
/// ready. At most `min_ready_seconds`, even if clocks are wrong.
pub fn available_in(pod: &Pod, min_ready_seconds: i32, now: Timestamp) -> Option<Duration> {
    if !is_ready(pod) {
        return None;
    }
    let Ok(min_ready @ 1..) = u64::try_from(min_ready_seconds) else { return Some(Duration::ZERO) };
    let since = ready_since(pod)?;
    let elapsed = now.duration_since(since);
    let left = SignedDuration::from_secs(i64::from(min_ready_seconds)) - elapsed.max(SignedDuration::ZERO);
    Some(Duration::try_from(left).unwrap_or(Duration::ZERO).min(Duration::from_secs(min_ready)))
}

/// Requeues `plan` for the time when the next of these pods becomes available.
pub(crate) fn requeue_when_available(pods: &[Arc<Pod>], min_ready_seconds: i32, now: Timestamp, plan: &mut Plan) {
    let waits = pods.iter().filter_map(|pod| available_in(pod, min_ready_seconds, now));
    waits.filter(|wait| !wait.is_zero()).for_each(|wait| plan.requeue(wait));
}

/// Returns the statuses of a pod's containers and init containers.
pub(crate) fn container_statuses(pod: &Pod) -> impl Iterator<Item = &ContainerStatus> {
    let lists = pod.status.iter().flat_map(|status| [&status.container_statuses, &status.init_container_statuses]);
    lists.flatten().flatten()
}

/// Returns the highest restart counts of a regular container and of a sidecar. Compared as a pair, sidecars only matter
/// between pods whose regular containers are equal. Upstream's `maxContainerRestarts`.
pub fn restarts(pod: &Pod) -> (i32, i32) {
    let Some(status) = &pod.status else { return (0, 0) };
    let regular = status.container_statuses.iter().flatten().map(|container| container.restart_count).max();
    let is_sidecar = |name: &str| pod.spec.iter().flat_map(api::pod::sidecars).any(|sidecar| sidecar.name == name);
    let inits = status.init_container_statuses.iter().flatten();
    let sidecars = inits.filter(|container| is_sidecar(&container.name)).map(|container| container.restart_count).max();
    (regular.unwrap_or(0), sidecars.unwrap_or(0))
}

/// Creates a pod with the labels, annotations, finalizers and spec of a template. It still lacks a name and an owner.
pub fn from_template(template: &PodTemplateSpec, namespace: &str) -> Pod {
    let metadata = template.metadata.clone().unwrap_or_default();
    Pod {
        metadata: ObjectMeta {
            namespace: Some(namespace.to_owned()),
            labels: metadata.labels,
            annotations: metadata.annotations,
            finalizers: metadata.finalizers,
            ..ObjectMeta::default()
        },
        spec: template.spec.clone(),
        status: None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::Time;
    use api::core::v1::PodStatus;

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    fn ready_at(second: i64) -> Pod {
        let ready = PodCondition {
            type_: "Ready".to_owned(),
            status: "True".to_owned(),
            last_transition_time: Some(Time(at(second))),
            ..PodCondition::default()
        };
        Pod { status: Some(PodStatus { conditions: Some(vec![ready]), ..PodStatus::default() }), ..Pod::default() }
    }

    #[test]
    fn a_pod_is_available_after_having_been_ready_long_enough() {
        let pod = ready_at(100);
        assert!(is_available(&pod, 0, at(100)));
        assert!(!is_available(&pod, 10, at(109)));
        assert!(is_available(&pod, 10, at(110)));
        assert!(!is_available(&Pod::default(), 0, at(110)));
    }

    #[test]
    fn a_slow_clock_never_extends_the_wait_beyond_min_ready_seconds() {
        let pod = ready_at(100);
        assert_eq!(available_in(&pod, 10, at(104)), Some(Duration::from_secs(6)));
        assert_eq!(available_in(&pod, 10, at(0)), Some(Duration::from_secs(10)));
        assert_eq!(available_in(&pod, 10, at(500)), Some(Duration::ZERO));
        assert_eq!(available_in(&Pod::default(), 10, at(500)), None);
    }
}
