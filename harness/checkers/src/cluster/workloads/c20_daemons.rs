//! The DaemonSet part of C20: a rolling update deletes no ready pod while too many nodes lack one.

use crate::cluster::excerpts::{Spec, daemon_node};
use crate::cluster::facts::{NODES, PodLife, Timeline, condition, controller_uid, is_active, is_ready, taints};
use crate::cluster::workload_facts::{NAMESPACES, images, is_being_deleted, owner_key, owners_of};
use crate::cluster::{Commit, Pod, World};
use crate::findings::Findings;
use api::IntOrString;
use std::collections::{BTreeMap, BTreeSet};

/// Checks each deletion of a ready, outdated pod that only the rolling update explains. The controller's cache has the
/// last pod that it created for the set, so it knows of every node that has had no ready pod since then. Nodes that
/// were ever tainted or removed are skipped, because its cache of nodes may be of any age.
pub(crate) fn judge(world: &World<'_>, findings: &mut Findings) {
    let timeline = &world.timeline;
    let lives = &world.lives;
    for commit in world.commits {
        let (Some(old), Some(new)) = commit.pods() else { continue };
        if !is_active(old) || !is_being_deleted(&new.metadata) || condition(new, "DisruptionTarget").is_some() {
            continue;
        }
        let Some(limit) = limit_of_update(timeline, commit, old) else { continue };
        if world.is_deleted_by_user(commit) {
            continue;
        }
        let is_sibling = |life: &&PodLife<'_>| controller_uid(life.born().pod) == controller_uid(old);
        let mut siblings: Vec<_> =
            lives.iter().filter(is_sibling).filter(|life| life.born().revision < commit.revision).collect();
        let since = siblings.iter().map(|life| life.born().revision).max().unwrap_or(0);
        siblings.retain(|life| life.gone.is_none_or(|(_, gone)| gone > since));
        // For each node, whether each version of its pods was ready, from revision `since` on.
        let mut nodes: BTreeMap<&str, Vec<bool>> = BTreeMap::new();
        for life in &siblings {
            let first = life.versions.partition_point(|it| it.revision <= since).saturating_sub(1);
            let versions = life.versions[first..].iter().take_while(|it| it.revision < commit.revision);
            nodes.entry(daemon_node(life.born().pod)).or_default().extend(versions.map(|it| is_ready(it.pod)));
        }
        nodes.retain(|node, _| is_steady(timeline, node, commit.revision));
        let is_alone =
            siblings.iter().all(|life| life.uid == old.uid() || daemon_node(life.born().pod) != daemon_node(old));
        if !is_alone || nodes.get(daemon_node(old)).is_none_or(|ready| ready.contains(&false)) {
            continue;
        }
        findings.tested(1);
        let unserved: BTreeSet<_> = nodes.iter().filter(|(_, ready)| !ready.contains(&true)).map(|it| it.0).collect();
        if unserved.len() >= limit {
            let (key, revision) = (&commit.key, commit.revision);
            let text = format!(
                "{key} was deleted at revision {revision}, although {unserved:?} had no ready pod of its DaemonSet, \
                 whose maxUnavailable is {limit}"
            );
            findings.violated(commit.at_ns, text);
        }
    }
}

/// Returns the largest `maxUnavailable` that the controller may have read, if the pod is outdated and all of these
/// specs request a rolling update on all nodes.
fn limit_of_update(timeline: &Timeline<'_>, commit: &Commit, pod: &Pod) -> Option<usize> {
    let owner = owners_of(&pod.metadata).iter().find(|owner| owner.kind == "DaemonSet")?;
    let key = owner_key(&commit.key, owner)?;
    let set = timeline.at_revision(&key, commit.revision)?.excerpt().filter(|set| set.uid() == owner.uid)?;
    let namespace = timeline.at_revision(&format!("{NAMESPACES}{}", pod.namespace()), commit.revision);
    if is_being_deleted(&set.metadata) || namespace.is_some_and(|it| is_being_deleted(it.metadata())) {
        return None;
    }
    let observed = set.status.as_ref().map_or(0, |status| status.observed_generation);
    let history = timeline.history(&key).iter().take_while(|it| it.revision <= commit.revision);
    let versions = history.filter_map(|it| it.new.as_deref()?.excerpt());
    let read = versions.filter(|it| it.uid() == owner.uid && it.metadata.generation.unwrap_or(0) >= observed);
    let specs: Vec<&Spec> = read.filter_map(|it| it.spec.as_deref()).collect();
    let is_outdated = specs.iter().any(|spec| images(spec.template.spec.as_ref()) != images(pod.spec.as_deref()));
    let limits: Option<Vec<usize>> = specs.into_iter().map(max_unavailable).collect();
    limits?.into_iter().max().filter(|_| is_outdated)
}

fn max_unavailable(spec: &Spec) -> Option<usize> {
    let (rolling, pod) = (spec.update_strategy.rolling_update.as_ref()?, spec.template.spec.as_ref()?);
    let is_everywhere = pod.node_selector.is_none() && pod.affinity.is_none() && pod.node_name.is_none();
    match rolling.max_unavailable {
        Some(IntOrString::Int(limit @ 1..)) if is_everywhere && spec.min_ready_seconds == 0 => limit.try_into().ok(),
        Some(_) | None => None,
    }
}

/// Returns whether a node has existed without taints since it first had none.
fn is_steady(timeline: &Timeline<'_>, node: &str, revision: i64) -> bool {
    let history = timeline.history(&format!("{NODES}{node}")).iter().take_while(|it| it.revision <= revision);
    let is_plain = |commit: &&&Commit| commit.nodes().1.is_some_and(|node| taints(node).is_empty());
    let mut since_plain = history.skip_while(|it| !is_plain(it) && !it.removes()).peekable();
    since_plain.peek().is_some() && since_plain.all(|it| is_plain(&it))
}

#[cfg(test)]
mod tests {
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use crate::cluster::workloads::c20_rolling_updates::check;
    use record::Guarantee;
    use serde_json::{Value, json};

    fn put_pod(history: &mut ClusterHistoryBuilder, node: &str, ready: bool, metadata: &Value) {
        let ready = json!({"type": "Ready", "status": if ready { "True" } else { "False" }});
        let spec = json!({"nodeName": node, "containers": [{"name": "main", "image": "old"}]});
        let pod = json!({"metadata": metadata, "spec": spec, "status": {"phase": "Running", "conditions": [ready]}});
        history.object("core/pods", node, Some("apps/DaemonSet/d"), pod);
    }

    /// Returns a history in which the ready pod of `n1` is deleted after that of `n2` had these states.
    fn updated(limit: u32, second: &[bool], taints: &Value) -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        for (node, taints) in [("n1", &json!([])), ("n2", &json!([])), ("n2", taints)] {
            let object = json!({"metadata": {"name": node}, "spec": {"taints": taints}});
            history.put(&format!("core/nodes/{node}"), &object.to_string());
        }
        let template = json!({"spec": {"containers": [{"name": "main", "image": "new"}]}});
        let spec = json!({"template": template, "updateStrategy": {"rollingUpdate": {"maxUnavailable": limit}}});
        history.object("apps/daemonsets", "d", None, json!({"spec": spec}));
        put_pod(&mut history, "n1", true, &json!({}));
        second.iter().for_each(|ready| put_pod(&mut history, "n2", *ready, &json!({})));
        put_pod(&mut history, "n1", true, &json!({"deletionTimestamp": "2026-01-01T00:00:00Z"}));
        history
    }

    #[test]
    fn ready_pod_is_kept_while_too_many_nodes_lack_one() {
        updated(1, &[false], &json!([])).flags(check, r#"although {"n2"} had no ready pod"#);
        updated(2, &[false], &json!([])).passes(check, Guarantee::C20, 1);
    }

    #[test]
    fn the_controller_may_have_seen_a_ready_pod_or_a_tainted_node() {
        updated(1, &[false, true, false], &json!([])).passes(check, Guarantee::C20, 1);
        updated(1, &[false], &json!([{"key": "a", "effect": "NoSchedule"}])).passes(check, Guarantee::C20, 1);
    }
}
