//! Pods, in the order of their life: scheduling, the node, volumes and the sandbox, containers, readiness gates.

use super::{container, follow, node};
use crate::evidence::{clause, is_multi_attach, scheduler_reason, toleration};
use crate::finding::{Finding, Subject};
use crate::planner::IF_IT_LASTS;
use crate::view::{Seen, View, or_empty};
use api::core::v1::{PersistentVolumeClaim, Pod, PodSpec};
use api::{ObjectExt, volume};
use controllers::pod;

pub(super) fn examine(view: &View<'_>, pod: &Pod) -> Seen<Finding> {
    let Some(spec) = &pod.spec else { return Ok(Finding::waiting("has no spec")) };
    Ok(match api::pod::phase(pod) {
        "Succeeded" => Finding::healthy("has completed"),
        "Failed" => Finding::waiting("has failed").with(failed(view, pod, spec)),
        _ if pod::is_ready(pod) => {
            Finding::judged(container::restarted(view, pod, spec), "is ready", "is ready now, but keeps restarting")
        }
        _ if pod::node(pod).is_empty() => Finding::waiting("is not scheduled").with(unscheduled(view, pod, spec)),
        _ => Finding::waiting("is not ready").with(unready(view, pod, spec)),
    })
}

fn failed(view: &View<'_>, pod: &Pod, spec: &PodSpec) -> Vec<Finding> {
    match pod.status.as_ref().filter(|status| status.message.is_some()) {
        Some(status) => {
            let text = format!("{}: {}", status.reason.as_deref().unwrap_or("Failed"), or_empty(&status.message));
            vec![Finding::cause(text, "correct that, and replace the pod; a failed pod never runs again")]
        }
        None => container::examine_all(view, pod, spec),
    }
}

fn unscheduled(view: &View<'_>, pod: &Pod, spec: &PodSpec) -> Vec<Finding> {
    if let Some(gate) = spec.scheduling_gates.iter().flatten().next() {
        let next = "check the controller that owns the gate, or remove it from spec.schedulingGates";
        return vec![Finding::cause(format!("it has the scheduling gate {}", gate.name), next)];
    }
    let mut findings = claims(view, pod);
    if findings.iter().any(Finding::has_cause) {
        return findings;
    }
    let nominated = pod.status.as_ref().map_or("", |status| or_empty(&status.nominated_node_name));
    findings.push(match (scheduler_reason(pod), or_empty(&spec.scheduler_name)) {
        _ if !nominated.is_empty() => Finding::waiting(format!("the scheduler is preparing node {nominated} for it")),
        (Some(reason), _) => {
            let advice = advice(view, pod, &reason);
            Finding::cause(reason, advice.unwrap_or_else(|| "change the pod or the nodes so that one fits".to_owned()))
        }
        (None, "" | "default-scheduler") => Finding::waiting("the scheduler has not decided yet").next(IF_IT_LASTS),
        (None, other) => Finding::waiting(format!("it asks for the scheduler {other}, which has not decided"))
            .next("check that this scheduler runs, or remove spec.schedulerName"),
    });
    findings
}

fn claims(view: &View<'_>, pod: &Pod) -> Vec<Finding> {
    let all = volume::claims_of(pod).map(|(_, name)| {
        let claim = view.get::<PersistentVolumeClaim>(pod.namespace(), &name).ok().flatten();
        match claim.filter(|claim| claim.is_terminating()) {
            Some(claim) => Finding::cause("is being deleted, so no new pod can use it", Subject::of(claim).why())
                .about(Subject::of(claim)),
            None => follow::<PersistentVolumeClaim>(view, pod.namespace(), &name),
        }
    });
    all.filter(Finding::is_problem).collect()
}

/// Returns the remedy that the scheduler gave with its current reason.
fn advice(view: &View<'_>, pod: &Pod, reason: &str) -> Option<String> {
    let events = view.events(&pod.metadata, &["FailedScheduling"]);
    let message = events.iter().map(|it| or_empty(&it.message)).find(|it| it.starts_with(reason))?;
    Some(clause(message.rsplit_once("It would help to ")?.1))
}

fn unready(view: &View<'_>, pod: &Pod, spec: &PodSpec) -> Vec<Finding> {
    // The rest of the status is stale if the node is down.
    if let Some(outage) = node::outage(view, pod::node(pod)) {
        let note = "it tolerates an unreachable node without a limit, so it is not replaced";
        return [outage].into_iter().chain(toleration(pod).is_none().then(|| Finding::note(note))).collect();
    }
    let holds = |condition: &str| pod::condition(pod, condition).is_some_and(|it| it.status == "True");
    if !holds("PodReadyToStartContainers")
        && let Some(finding) = sandbox(view, pod)
    {
        return vec![finding];
    }
    let containers = container::examine_all(view, pod, spec);
    if !containers.is_empty() {
        return containers;
    }
    if let Some(finding) = container::lingering(pod, spec) {
        return vec![finding];
    }
    let gates = spec.readiness_gates.iter().flatten().map(|it| &it.condition_type).filter(|it| !holds(it));
    let next = "check the controller that sets this condition, or remove the gate";
    gates.map(|gate| Finding::cause(format!("its readiness gate {gate} is not True"), next)).collect()
}

/// Explains a pod that has no sandbox by the latest failure on the way to one.
fn sandbox(view: &View<'_>, pod: &Pod) -> Option<Finding> {
    let attach = view.events(&pod.metadata, &["FailedAttachVolume", "SuccessfulAttachVolume"]);
    let later = view.events(&pod.metadata, &["FailedMount", "FailedCreatePodSandBox"]);
    // A volume that is not attached also fails to mount.
    let event = attach.first().filter(|it| or_empty(&it.reason) == "FailedAttachVolume").or(later.first())?;
    let message = or_empty(&event.message);
    let next = match or_empty(&event.reason) {
        _ if is_multi_attach(message) => {
            "stop the pod that has the volume; a Deployment with a ReadWriteOnce volume needs the strategy Recreate"
        }
        "FailedAttachVolume" => "check the volume and its CSI driver",
        "FailedMount" => "provide what the volume needs, or correct it in the pod's spec",
        _ => "check the runtime and the network of the pod's node with `seaworthy agent --check`",
    };
    Some(Finding::cause(container::without_identity(pod, message), next))
}
