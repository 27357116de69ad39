//! Explains a loss in a scenario by the state of the pods. Its steps overlap, so no single action can be blamed.

use super::{missing_probe, requests};
use crate::course::Cause;
use crate::outcome::Weakness;
use crate::state::{Replica, State};
use api::ObjectExt;
use controllers::pod;
use std::collections::BTreeMap;
use why::evidence::selector_mismatch;

const STARTING: &str = "had not started yet";

/// Describes the pods of a workload at the moment when a subject has lost some.
pub(super) fn of_loss(state: &State, index: usize, subject: usize) -> Cause {
    if let Some(cause) = requests::of_routing(state, index, subject).or_else(|| of_preemption(state, index)) {
        return cause;
    }
    let workload = &state.model.workloads[index];
    let name = &workload.subject;
    let replicas = || state.replicas().filter(|it| it.workload == index);
    let service = subject.checked_sub(state.model.workloads.len());
    let mismatch =
        |it: &Replica| selector_mismatch(&state.model.services[service?].selector, it.pod.labels(), &name.to_string());
    let mut counts = BTreeMap::<&str, u32>::new();
    replicas().for_each(|it| *counts.entry(condition(state, it)).or_default() += 1);
    let counts = Vec::from_iter(counts.iter().map(|(what, count)| format!("{count} {what}")));
    let (weakness, text) = if let Some(text) = replicas().filter(|it| it.counts).find_map(mismatch) {
        (Weakness::WrongSelector, text)
    } else if !workload.is_probed() && replicas().any(|it| condition(state, it) == STARTING && pod::is_ready(&it.pod)) {
        (Weakness::NoReadinessProbe, missing_probe(workload))
    } else if state.courses[index].wanted == 0 {
        let how = if state.gone.contains(&index) { "deleted" } else { "scaled to 0" };
        (Weakness::Other, format!("{name} had been {how}"))
    } else if counts.is_empty() {
        (Weakness::Other, format!("{name} had no pod"))
    } else {
        let is_unrouted =
            service.is_some_and(|it| state.traffic.working_endpoints(it).is_empty()) && replicas().any(|it| it.counts);
        let routes = if is_unrouted { "; the Service routed to none that serves" } else { "" };
        (Weakness::Other, format!("of the pods of {name}, {}{routes}", counts.join(", ")))
    };
    Cause { workload: index, weakness, text }
}

/// Blames the loss of a workload's pods on the scheduler, if that has preempted some.
pub(super) fn of_preemption(state: &State, index: usize) -> Option<Cause> {
    let name = state.preempted.contains(&index).then(|| state.model.subject(index))?;
    let text = format!("pods of {name} were preempted to make room for pods of higher priority");
    Some(Cause { workload: index, weakness: Weakness::Capacity, text })
}

fn condition(state: &State, replica: &Replica) -> &'static str {
    let traffic = &state.traffic;
    let uid = replica.pod.uid();
    match pod::node(&replica.pod) {
        _ if replica.counts => "served",
        "" => "had no node",
        node if traffic.down.contains(node) => "had a node that was down or cut off",
        _ if !pod::is_active(&replica.pod) => "had been deleted or evicted",
        _ if traffic.hung.contains(uid) => "hung",
        _ if traffic.missed_need(uid).is_some() => "did not reach a Service that they need",
        _ if traffic.serves(uid) => "ran, but did not pass their readiness probe",
        _ if traffic.has_stopped(uid) => "had a stopped container",
        _ => STARTING,
    }
}
