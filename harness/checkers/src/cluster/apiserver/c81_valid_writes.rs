//! C81: the API server refuses no write of a component as invalid.

use crate::cluster::World;
use crate::findings::Findings;
use record::{ClusterEvent, Guarantee, Verdict};

pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C81);
    // A user's valid template can give an invalid pod, as with the defaults of a LimitRange.
    let events = world.record.cluster.cluster_events.iter().filter(|_| world.record.config.application.is_none());
    for cluster_event in events {
        if let ClusterEvent::InvalidWrite { at_ns, warning } = cluster_event {
            findings.violated(*at_ns, warning.clone());
        }
        if matches!(cluster_event, ClusterEvent::Effect { .. } | ClusterEvent::InvalidWrite { .. }) {
            findings.tested(1);
        }
    }
    findings.verdict()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;

    #[test]
    fn one_invalid_write_is_a_failure() {
        let with = |cluster_event| {
            let mut history = ClusterHistoryBuilder::new();
            history.record.cluster.cluster_events.push(cluster_event);
            history
        };
        with(ClusterEvent::Effect { at_ns: 0, member: 0, controller: "c".into(), key: "k".into() }).passes(
            check,
            Guarantee::C81,
            1,
        );
        with(ClusterEvent::InvalidWrite { at_ns: 0, warning: "PUT is invalid".into() }).flags(check, "PUT is invalid");
    }
}
