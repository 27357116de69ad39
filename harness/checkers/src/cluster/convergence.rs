//! The one rule of convergence: the state at the end of a trial counts, and not the time that it took to get there.
//!
//! A state that is still wrong fails only if nothing was pending for it, and its hosts could have worked on it for
//! [`CONVERGE_NS`].
//!
//! **Invariant:** a state that becomes right fails no guarantee, however late (`only_the_state_at_the_end_counts`).

use super::World;
use super::exclusions::Period;
use super::facts::SECOND_NS;
use crate::findings::Findings;
use record::CONVERGE_NS;

impl World<'_> {
    /// Judges a period in which a state differed from what was declared, although nothing was pending for it any more.
    /// `node` is the one that the work needs besides the servers. Returns false if the trial ended too early to tell.
    pub(crate) fn judge_difference(
        &self,
        node: Option<u32>,
        (from_ns, until_ns): Period,
        findings: &mut Findings,
        says: impl FnOnce() -> String,
    ) -> bool {
        let counted_ns = self.exclusions.longest_calm_ns(node, from_ns, until_ns);
        let is_over = until_ns < self.record.ended_ns;
        if !is_over && counted_ns <= CONVERGE_NS {
            return false;
        }
        findings.took(counted_ns);
        if !is_over {
            let from_s = from_ns.saturating_sub(self.record.origin_ns()) / SECOND_NS;
            findings.violated(until_ns, format!("{}, although nothing was pending from {from_s} s on", says()));
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use record::{Guarantee, Kind};

    #[test]
    fn only_the_state_at_the_end_counts() {
        let mut history = ClusterHistoryBuilder::new();
        history.inject(Kind::NodeLink, 50, 580).nodes = vec![1];
        let judge = |node, from_s: u64, until_s: u64| {
            history.read(|world| {
                let mut findings = Findings::of(Guarantee::C48);
                let period = (from_s * SECOND_NS, until_s * SECOND_NS);
                (
                    world.judge_difference(Some(node), period, &mut findings, String::new),
                    findings.verdict().violations.len(),
                )
            })
        };
        assert_eq!(judge(0, 100, 599), (true, 0));
        assert_eq!(judge(0, 539, 600), (true, 1));
        assert_eq!(judge(0, 540, 600), (false, 0));
        assert_eq!(judge(1, 100, 600), (false, 0));
    }
}
