//! A part of C25: an eviction leaves as many ready pods as the spec of its budget requires, regardless of the budget's
//! status.

use crate::cluster::excerpts::STATEFUL_SETS;
use crate::cluster::facts::{PODS, Timeline, condition, controller_uid, is_active, is_ready};
use crate::cluster::knowledge::Knowledge;
use crate::cluster::workload_facts::{controller_of, deployment_size, set_size};
use crate::cluster::{Budget, Commit, Object, Pod, World};
use api::IntOrString;
use api::selector;
use std::collections::BTreeMap;

/// Registry prefixes of the objects that specify a number of pods.
const OWNERS: [&str; 4] = [
    "/registry/apps/replicasets/",
    "/registry/apps/deployments/",
    STATEFUL_SETS,
    "/registry/core/replicationcontrollers/",
];

/// Returns why the spec of `budget` forbids the eviction of a ready pod by `commit`, if it does.
///
/// The disruption controller may have decided from any state of the pods and their owners since the last one that it
/// has certainly seen. The eviction is wrong if every one of these states, minus the evictions since, forbids it. The
/// spec is the one at the eviction, because a budget whose newest spec has not been observed allows none.
pub(crate) fn breach(world: &World<'_>, commit: &Commit, budget: &Budget) -> Option<String> {
    let knowledge = Knowledge::new(world, |_| false, std::iter::empty());
    let (known, _) = world.revisions(knowledge.known_ns(commit.since_ns), commit.at_ns);
    let namespace = budget.namespace();
    let of = |prefix: &str| format!("{prefix}{namespace}/");
    let (pods, owners) = (of(PODS), OWNERS.map(of));
    let times = |prefixes: &[&String]| {
        let keys = prefixes.iter().flat_map(|prefix| world.timeline.below(prefix)).flat_map(|(_, history)| history);
        let changes = keys.map(|commit| commit.revision).filter(|it| (known + 1..commit.revision).contains(it));
        changes.chain([known]).collect::<std::collections::BTreeSet<i64>>()
    };
    let healthy = |revision| healthy_at(&world.timeline, &pods, budget, revision, commit.revision);
    let wanted = |revision| demanded(&world.timeline, &pods, budget, revision);
    // Fast path: the last state allows nearly every eviction, and checking all states would take a fifth of the running
    // time of a standard trial.
    if wanted(commit.revision - 1).is_some_and(|least| healthy(commit.revision - 1) > least) {
        return None;
    }
    let most = times(&[&pods]).into_iter().map(healthy).max()?;
    let least = times(&owners.iter().chain([&pods]).collect::<Vec<_>>()).into_iter().filter_map(wanted).min();
    match least {
        Some(least) if most > least => None,
        Some(least) => Some(format!("at most {most} pods were ready before, and the budget demands {least}")),
        None => Some("the budget depends on an owner that does not exist".to_owned()),
    }
}

/// Returns the pods of a budget at a revision.
fn pods_of<'a>(timeline: &Timeline<'a>, pods: &str, budget: &Budget, revision: i64) -> Vec<(&'a str, &'a Pod)> {
    let selector = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    let all = timeline.below(pods).filter_map(|(key, _)| Some((key, timeline.at_revision(key, revision)?.pod()?)));
    all.filter(|(_, pod)| selector.is_some_and(|selector| selector::matches(selector, pod.labels()))).collect()
}

/// Returns the number of ready pods at `revision`, minus those that were evicted between `revision` and `until`. As in
/// Kubernetes, evicting a pod that has become unready does not count against a budget.
fn healthy_at(timeline: &Timeline<'_>, pods: &str, budget: &Budget, revision: i64, until: i64) -> usize {
    let is_healthy = |pod: &Pod| is_active(pod) && is_ready(pod) && !is_evicted(pod);
    let stays = |(key, pod): &(&str, &Pod)| {
        let mut since = timeline.history(key).iter().filter(|it| (revision + 1..until).contains(&it.revision));
        let evicts = |old: &Pod, new: &Pod| new.uid() == pod.uid() && is_healthy(old) && is_evicted(new);
        !since.any(|it| matches!(it.pods(), (Some(old), Some(new)) if evicts(old, new)))
    };
    pods_of(timeline, pods, budget, revision).iter().filter(|(_, pod)| is_healthy(pod)).filter(|it| stays(it)).count()
}

/// Returns whether the eviction API evicts a pod.
pub(crate) fn is_evicted(pod: &Pod) -> bool {
    let target = condition(pod, "DisruptionTarget").filter(|target| target.status == "True");
    target.is_some_and(|target| target.reason.as_deref() == Some("EvictionByEvictionAPI"))
}

/// Returns the number of pods that must stay ready, given the sizes of their owners at `revision`. `None` if an owner
/// does not exist.
fn demanded(timeline: &Timeline<'_>, pods: &str, budget: &Budget, revision: i64) -> Option<usize> {
    let spec = budget.spec.as_ref()?;
    let of = |amount: &IntOrString, all: i64| match amount {
        IntOrString::Int(number) => i64::from(*number),
        IntOrString::String(text) => {
            let percent: i64 = text.strip_suffix('%').and_then(|digits| digits.parse().ok()).unwrap_or(0);
            (percent * all + 99) / 100
        }
    };
    let demanded = match (&spec.min_available, &spec.max_unavailable) {
        (_, Some(amount)) => {
            let all = wanted(timeline, pods, budget, revision)?;
            all - of(amount, all)
        }
        (Some(amount @ IntOrString::Int(_)), None) => of(amount, 0),
        (Some(amount), None) => of(amount, wanted(timeline, pods, budget, revision)?),
        (None, None) => 0,
    };
    Some(usize::try_from(demanded).unwrap_or(0))
}

/// Returns the number of pods that the owners of a budget's pods want.
fn wanted(timeline: &Timeline<'_>, pods: &str, budget: &Budget, revision: i64) -> Option<i64> {
    let mut sizes: BTreeMap<&str, i64> = BTreeMap::new();
    let prefixes = OWNERS.map(|prefix| format!("{prefix}{}/", budget.namespace()));
    let with_uid = |uid: &str| {
        let keys = prefixes.iter().flat_map(|prefix| timeline.below(prefix));
        keys.filter_map(|(key, _)| timeline.at_revision(key, revision)).find(|object| object.uid() == uid)
    };
    for (_, pod) in pods_of(timeline, pods, budget, revision) {
        let Some(uid) = controller_uid(pod) else { continue };
        let owner = with_uid(uid)?;
        let owner = controller_of(owner.metadata()).map_or(Some(owner), with_uid)?;
        let size = match owner {
            Object::ReplicaSet(set) => set_size(set),
            Object::Deployment(deployment) => deployment.spec.as_ref().map_or(1, |spec| deployment_size(spec)),
            Object::Excerpt(set) => set.spec.as_ref()?.replicas,
            other => other.json()?["spec"]["replicas"].as_i64()?,
        };
        sizes.insert(owner.uid(), size);
    }
    Some(sizes.into_values().sum())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;

    #[test]
    fn stateful_sets_and_replication_controllers_have_sizes_too() {
        for resource in ["apps/statefulsets", "core/replicationcontrollers"] {
            let mut history = ClusterHistoryBuilder::new();
            let pod = r#"{"metadata":{"ownerReferences":[{"apiVersion":"v1","kind":"K","name":"o","uid":"o","controller":true}]}}"#;
            let budget = r#"{"metadata":{"namespace":"assorted"},"spec":{"selector":{},"maxUnavailable":1}}"#;
            history.put(&format!("{resource}/assorted/o"), r#"{"metadata":{"uid":"o"},"spec":{"replicas":3}}"#);
            history.put("core/pods/assorted/p", pod).put("policy/poddisruptionbudgets/assorted/b", budget);
            history.read(|world| {
                let Some(Object::Budget(budget)) = world.commits[2].new.as_deref() else { panic!("no budget") };
                assert_eq!(demanded(&world.timeline, PODS, budget, 4), Some(2));
            });
        }
    }
}
