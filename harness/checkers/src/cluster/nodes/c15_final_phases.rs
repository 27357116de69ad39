//! C15: the phases Succeeded and Failed are final.

use crate::cluster::World;
use crate::cluster::facts::{is_terminal, pod_phase};
use crate::findings::Findings;
use record::{Guarantee, Verdict};

/// Checks that a pod in a final phase stays in this phase as long as its UID exists.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C15);
    for commit in world.commits {
        let (Some(old), Some(new)) = commit.pods() else { continue };
        let (before, after) = (pod_phase(old), pod_phase(new));
        if old.metadata.uid != new.metadata.uid || !is_terminal(old) {
            // A pod that enters a final phase could leave it from now on, so this counts as a test.
            findings.tested(u64::from(before != after && is_terminal(new)));
            continue;
        }
        if before != after {
            let text = format!("{} went from {before} to {after} at revision {}", commit.key, commit.revision);
            findings.violated(commit.at_ns, text);
        }
    }
    findings.verdict()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::{ClusterHistoryBuilder, pod};

    fn history() -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        for phase in ["Pending", "Running", "Failed", "Failed"] {
            history.put("core/pods/default/a", &pod("a", "uid-a", "", &format!(r#""phase":"{phase}""#)));
        }
        history
    }

    #[test]
    fn a_final_phase_that_stays_passes() {
        let mut history = history();
        // Another pod with the same name starts from the beginning.
        history
            .delete("core/pods/default/a")
            .put("core/pods/default/a", &pod("a", "uid-b", "", r#""phase":"Pending""#));
        history.passes(check, Guarantee::C15, 1);
    }

    #[test]
    fn leaving_a_final_phase_is_flagged() {
        for phase in ["Succeeded", "Running"] {
            let mut history = history();
            history.put("core/pods/default/a", &pod("a", "uid-a", "", &format!(r#""phase":"{phase}""#)));
            history.flags(check, &format!("/registry/core/pods/default/a went from Failed to {phase}"));
        }
    }
}
