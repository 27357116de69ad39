//! C18: a pod that fits on a ready node is bound.

use super::places::{NodeRequests, is_simple};
use crate::cluster::facts::{PODS, is_active, pod_node};
use crate::cluster::{Commit, Pod, World};
use crate::findings::Findings;
use faults::Ns;
use record::{Guarantee, Verdict};
use std::collections::{BTreeMap, BTreeSet};

/// Checks that no pod waits at the end although it has fitted on a node all the time. Pods whose scheduling depends on
/// volumes or on the labels of namespaces are not checked.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C18);
    let mut places = NodeRequests::default();
    let mut waiting: BTreeMap<&str, Waiting<'_>> = BTreeMap::new();
    let mut quiet = false;
    for commit in world.commits {
        if !quiet && commit.at_ns > world.quiet_ns {
            quiet = true;
            let names: BTreeSet<&str> = places.nodes().collect();
            waiting.values_mut().for_each(|pod| pod.update_fits(&places, &names, world.quiet_ns));
        }
        let touched = places.apply(commit);
        if let (key, true) = (&*commit.key, commit.key.starts_with(PODS)) {
            leaves(world, commit, &mut waiting, &mut findings);
            if let Some(pod) = commit.pods().1.filter(|pod| waits(pod)) {
                let known = waiting.entry(key).or_insert_with(|| Waiting { pod, fits: BTreeMap::new() });
                known.pod = pod;
                if quiet {
                    known.update_fits(&places, &places.nodes().collect(), commit.at_ns);
                }
            }
        }
        if quiet && !touched.is_empty() && !waiting.is_empty() {
            let mut all = None;
            for pod in waiting.values_mut() {
                // A pod on one node can attract or repel pods in its whole zone.
                let names = if places.depends_on_others(pod.pod) {
                    all.get_or_insert_with(|| places.nodes().chain(touched.iter().copied()).collect())
                } else {
                    &touched
                };
                pod.update_fits(&places, names, commit.at_ns);
            }
        }
    }
    let ended_ns = world.record.ended_ns;
    for (key, mut pod) in waiting {
        if !quiet {
            // Nothing changed in the quiet phase.
            pod.update_fits(&places, &places.nodes().collect(), world.quiet_ns.min(ended_ns));
        }
        pod.judge(world, key, ended_ns, &mut findings);
    }
    findings.verdict()
}

fn waits(pod: &Pod) -> bool {
    pod_node(pod).is_empty() && is_active(pod) && is_simple(pod)
}

/// A pending pod, and the nodes on which it fits, each with the time since which it has fitted.
struct Waiting<'a> {
    pod: &'a Pod,
    fits: BTreeMap<&'a str, Ns>,
}

impl<'a> Waiting<'a> {
    /// Checks whether the pod fits on these nodes now.
    fn update_fits(&mut self, places: &NodeRequests<'a>, nodes: &BTreeSet<&'a str>, at_ns: Ns) {
        for name in nodes {
            if places.fits(self.pod, name) {
                self.fits.entry(name).or_insert(at_ns);
            } else {
                self.fits.remove(name);
            }
        }
    }

    fn judge(&self, world: &World<'_>, key: &str, until_ns: Ns, findings: &mut Findings) {
        let Some((node, since_ns)) = self.fits.iter().min_by_key(|(_, since_ns)| **since_ns) else { return };
        let says = || format!("{key} ({}) fits on {node}, but is not bound", self.pod.uid());
        let is_judged = world.judge_difference(None, (*since_ns, until_ns), findings, says);
        findings.tested(is_judged.into());
    }
}

/// Checks and removes the pod if it stops waiting: it was bound, is being deleted, or was replaced by another pod.
fn leaves<'a>(
    world: &World<'_>,
    commit: &'a Commit,
    waiting: &mut BTreeMap<&'a str, Waiting<'a>>,
    findings: &mut Findings,
) {
    let (old, new) = commit.pods();
    let Some(old) = old else { return };
    let same = new.filter(|new| new.uid() == old.uid());
    if same.is_some_and(waits) {
        return;
    }
    if let Some(pod) = waiting.remove(&*commit.key).filter(|_| same.is_some_and(|pod| !pod_node(pod).is_empty())) {
        pod.judge(world, &commit.key, commit.at_ns.min(world.record.ended_ns - 1), findings);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;

    /// Adds a node. `spec` has further fields, such as `"unschedulable":true`.
    fn node(history: &mut ClusterHistoryBuilder, name: &str, ready: bool, spec: &str) {
        let json = format!(
            r#"{{"metadata":{{"name":"{name}","labels":{{"disk":"{name}"}}}},"spec":{{{spec}}},"status":{{"allocatable":{{"cpu":"1","pods":"2"}},"conditions":[{{"type":"Ready","status":"{}"}}]}}}}"#,
            if ready { "True" } else { "Unknown" }
        );
        history.put(&format!("core/nodes/{name}"), &json);
    }

    fn pod(history: &mut ClusterHistoryBuilder, name: &str, spec: &str) {
        let json = format!(
            r#"{{"metadata":{{"name":"{name}","uid":"u-{name}"}},"spec":{{{spec}"containers":[{{"name":"c","resources":{{"requests":{{"cpu":"600m"}}}}}}]}}}}"#
        );
        history.put(&format!("core/pods/default/{name}"), &json);
    }

    const ON_N1: &str = r#""nodeName":"n1","#;

    /// A history whose quiet phase starts at 100 s.
    fn history() -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        node(&mut history, "n1", true, "");
        history
    }

    #[test]
    fn pods_that_are_bound_in_time_pass() {
        let mut history = history();
        pod(&mut history, "before", "");
        history.at(50);
        pod(&mut history, "a", "");
        history.at(90);
        pod(&mut history, "before", ON_N1);
        history.at(120).delete("core/pods/default/before").at(170);
        pod(&mut history, "a", ON_N1);
        history.passes(check, Guarantee::C18, 1);
    }

    #[test]
    fn a_pod_that_never_fits_is_not_judged() {
        for (spec, ready, why) in [
            ("", false, ""),
            (r#""unschedulable":true"#, true, ""),
            (r#""taints":[{"key":"k","effect":"NoSchedule"}]"#, true, ""),
            ("", true, r#""nodeSelector":{"disk":"n2"},"#),
            ("", true, r#""schedulingGates":[{"name":"g"}],"#),
            (
                "",
                true,
                r#""affinity":{"podAffinity":{"requiredDuringSchedulingIgnoredDuringExecution":[{"topologyKey":"k"}]}},"#,
            ),
        ] {
            let mut history = ClusterHistoryBuilder::new();
            node(&mut history, "n1", ready, spec);
            pod(&mut history, "a", why);
            history.passes(check, Guarantee::C18, 0);
        }
        let mut full = history();
        pod(&mut full, "b", ON_N1);
        pod(&mut full, "a", "");
        full.passes(check, Guarantee::C18, 0);
    }

    #[test]
    fn pod_within_its_time_limit_at_the_end_is_not_judged() {
        let mut history = history();
        history.at(580);
        pod(&mut history, "a", "");
        history.passes(check, Guarantee::C18, 0);
    }

    #[test]
    fn a_pod_that_stays_unbound_is_flagged() {
        let mut history = history();
        pod(&mut history, "a", r#""nodeSelector":{"disk":"n1"},"tolerations":[{"operator":"Exists"}],"#);
        history.flags(check, "(u-a) fits on n1, but is not bound, although nothing was pending from 100 s on");
    }

    #[test]
    fn a_pod_is_not_expected_while_other_pods_take_the_capacity() {
        let mut history = history();
        pod(&mut history, "a", "");
        pod(history.at(200), "b", ON_N1);
        history.passes(check, Guarantee::C18, 0);
        history.at(300).delete("core/pods/default/b").flags(check, "from 300 s on");
    }
}
