//! C13: at most one pod of a StatefulSet's identity runs at a time.

use crate::cluster::World;
use crate::cluster::facts::PodLife;
use crate::cluster::nodes::c53_ends_of_pods::is_forced;
use crate::cluster::runs::instances;
use crate::cluster::workload_facts::owners_of;
use crate::findings::Findings;
use record::{Guarantee, Verdict};

/// Checks that the containers of a pod have actually exited before those of a later pod with its name start, unless a
/// user forced its deletion or removed its node.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C13);
    let span = |life: &PodLife<'_>| {
        let containers = life.born().pod.spec.iter().flat_map(|spec| &spec.containers);
        let spans =
            containers.flat_map(|it| instances(&world.runs, life.uid, &it.name)).map(|run| (run.from_ns, run.until_ns));
        spans.reduce(|all, one| (all.0.min(one.0), all.1.max(one.1)))
    };
    let is_stateful =
        |life: &&PodLife<'_>| owners_of(&life.born().pod.metadata).iter().any(|it| it.kind == "StatefulSet");
    let ran: Vec<_> = world.lives.iter().filter(is_stateful).filter_map(|life| Some((span(life)?, life))).collect();
    for (((_, ended_ns), old), ((started_ns, _), new)) in ran.iter().zip(ran.iter().skip(1)) {
        if old.key == new.key && !is_forced(world, old) {
            findings.tested(1);
            if *ended_ns > started_ns + world.record.slack_ns {
                findings
                    .violated(*started_ns, format!("{} ran twice at once: as {} and as {}", new.key, old.uid, new.uid));
            }
        }
    }
    findings.verdict()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use serde_json::json;

    fn replaced(has_ended: bool) -> ClusterHistoryBuilder {
        let pod = |uid: &str| json!({"metadata": {"uid": uid}, "spec": {"containers": [{"name": "c"}]}});
        let mut history = ClusterHistoryBuilder::new();
        history.object("core/pods", "db-0", Some("apps/StatefulSet/db"), pod("old")).starts(0, "old", "c", "1").at(5);
        if has_ended {
            history.exits(0, "old", "c", "1", 0);
        }
        history.delete("core/pods/default/db-0").at(6);
        history.object("core/pods", "db-0", Some("apps/StatefulSet/db"), pod("new")).starts(1, "new", "c", "2");
        history
    }

    #[test]
    fn a_replacement_starts_only_after_the_old_containers_have_ended() {
        replaced(true).passes(check, Guarantee::C13, 1);
        replaced(false).flags(check, "ran twice at once");
    }
}
