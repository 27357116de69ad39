//! C18: a pod that fits on a ready node is bound in time.

use super::places::{NodeRequests, is_simple};
use crate::cluster::facts::{PODS, SECOND_NS, is_active, pod_node};
use crate::cluster::{Commit, Pod, World};
use crate::findings::Findings;
use faults::Ns;
use record::{CONVERGE_NS, Guarantee, Verdict};
use std::collections::{BTreeMap, BTreeSet};

/// Checks that in the quiet phase, no pod waits for longer than [`CONVERGE_NS`] while it fits on a node all the time.
///
/// If the node is filled by other pods, is cordoned or becomes unready, the time restarts when the pod fits again. Pods
/// whose scheduling depends on volumes or on the labels of namespaces are not checked. A pod that has waited for less
/// than the limit at the end of the trial is not checked.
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
            leaves(commit, &mut waiting, &mut findings);
            if let Some(pod) = commit.pods().1.filter(|pod| waits(pod)) {
                let known =
                    waiting.entry(key).or_insert_with(|| Waiting { pod, fits: BTreeMap::new(), longest_ns: None });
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
        pod.end(ended_ns);
        pod.judge(key, ended_ns, false, &mut findings);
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
    /// Longest time for which it fitted on a node without being bound, with the start of this time and the node.
    longest_ns: Option<(Ns, Ns, &'a str)>,
}

impl<'a> Waiting<'a> {
    /// Checks whether the pod fits on these nodes now.
    fn update_fits(&mut self, places: &NodeRequests<'a>, nodes: &BTreeSet<&'a str>, at_ns: Ns) {
        for name in nodes {
            if places.fits(self.pod, name) {
                self.fits.entry(name).or_insert(at_ns);
            } else if let Some(since_ns) = self.fits.remove(name) {
                self.fitted(name, since_ns, at_ns);
            }
        }
    }

    fn fitted(&mut self, name: &'a str, since_ns: Ns, at_ns: Ns) {
        let time = (at_ns.saturating_sub(since_ns), since_ns, name);
        if self.longest_ns.is_none_or(|longest| longest.0 < time.0) {
            self.longest_ns = Some(time);
        }
    }

    /// Records that the pod stops waiting.
    fn end(&mut self, at_ns: Ns) {
        for (name, since_ns) in std::mem::take(&mut self.fits) {
            self.fitted(name, since_ns, at_ns);
        }
    }

    fn judge(&self, key: &str, at_ns: Ns, bound: bool, findings: &mut Findings) {
        let Some((longest_ns, since_ns, node)) = self.longest_ns else { return };
        if !bound && longest_ns <= CONVERGE_NS {
            return;
        }
        findings.tested(1);
        findings.took(longest_ns);
        if longest_ns > CONVERGE_NS {
            let (from, waited) = (since_ns / SECOND_NS, longest_ns / SECOND_NS);
            let state = if bound { "bound only" } else { "not bound" };
            let text = format!(
                "{key} ({}) was {state} at {} s, although it fit on {node} for {waited} s from {from} s on",
                self.pod.uid(),
                at_ns / SECOND_NS
            );
            findings.violated(since_ns + CONVERGE_NS, text);
        }
    }
}

/// Checks and removes the pod if it stops waiting: it was bound, is being deleted, or was replaced by another pod.
fn leaves<'a>(commit: &'a Commit, waiting: &mut BTreeMap<&'a str, Waiting<'a>>, findings: &mut Findings) {
    let (old, new) = commit.pods();
    let Some(old) = old else { return };
    let same = new.filter(|new| new.uid() == old.uid());
    if same.is_some_and(waits) {
        return;
    }
    let Some(mut pod) = waiting.remove(&*commit.key) else { return };
    pod.end(commit.at_ns);
    pod.judge(&commit.key, commit.at_ns, same.is_some_and(|pod| !pod_node(pod).is_empty()), findings);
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
        history
            .flags(check, "pods/default/a (u-a) was not bound at 600 s, although it fit on n1 for 500 s from 100 s on");
    }

    #[test]
    fn a_pod_that_is_bound_late_is_flagged() {
        let mut history = history();
        history.at(200);
        pod(&mut history, "a", "");
        history.at(262);
        pod(&mut history, "a", ON_N1);
        history.flags(check, "was bound only at 262 s, although it fit on n1 for 62 s from 200 s on");
    }

    #[test]
    fn time_limit_restarts_when_other_pods_take_the_capacity() {
        let mut history = history();
        pod(&mut history, "a", "");
        history.at(150);
        pod(&mut history, "b", ON_N1);
        history.at(160).delete("core/pods/default/b").at(215);
        pod(&mut history, "a", ON_N1);
        history.passes(check, Guarantee::C18, 1);
        let mut late = super::tests::history();
        pod(&mut late, "a", "");
        late.at(165);
        pod(&mut late, "b", ON_N1);
        late.flags(check, "from 100 s on");
    }
}
