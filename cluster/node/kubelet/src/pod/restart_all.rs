//! The action `RestartAllContainers` of restart rules (KEP-5532): the pod starts over in its sandbox, with its volumes.
//!
//! ```text
//! an exit matches a rule ─▶ every container is reset ─▶ those that run are killed ─▶ init containers run again ─▶ ...
//! ```
//!
//! The exit of a container that is reset neither counts nor matches a rule.

use super::actions::Wanted;
use super::life::{DecisionBuilder, State};
use super::spec::{self, Kind};
use api::Timestamp;
use api::pod::RESTART_ALL;
use mark::sometimes;
use std::time::Duration;

impl DecisionBuilder<'_> {
    /// Resets all containers if an exit asks for that.
    pub(super) fn reset_if_asked(&mut self) {
        if self.view.wanted == Wanted::End || self.record.verdict.is_some() || self.sandbox.is_none() {
            return;
        }
        let asking = self.containers.iter().filter_map(|named| match self.state(named.name()) {
            State::Ended(exit) if spec::action(named.container, exit.code) == Some(RESTART_ALL) => {
                (!self.record.container(named.name()).is_reset()).then_some(exit.finished_at)
            }
            State::Fresh | State::Starting | State::Created(_) | State::Running(..) | State::Ended(_) => None,
        });
        // The sidecars of a complete pod are stopped, which must not start it again.
        if asking.min().is_none_or(|asked| self.completed_at().is_some_and(|completed| completed <= asked)) {
            return;
        }
        sometimes!("all containers of a pod restart");
        for named in self.containers.iter().filter(|named| named.kind != Kind::Ephemeral) {
            if let Some(record) = self.record.containers.get_mut(named.name()) {
                record.reset_starts = record.starts;
            }
        }
        self.record.initialized = None;
    }

    fn completed_at(&self) -> Option<Timestamp> {
        let regular = self.containers.iter().filter(|named| named.kind == Kind::Regular);
        let exits = regular.filter_map(|named| self.record.container(named.name()).exit.as_ref());
        exits.map(|exit| exit.finished_at).max().filter(|_| self.is_complete())
    }

    /// Returns whether containers that are reset still run.
    pub(super) fn is_restarting_all(&self) -> bool {
        let runs = |name| matches!(self.state(name), State::Running(..));
        self.containers.iter().any(|named| self.record.container(named.name()).is_reset() && runs(named.name()))
    }

    /// Kills the containers that are reset. As in Kubernetes, they get neither their grace period nor a preStop hook.
    pub(super) fn kill_reset(&mut self) {
        for named in self.containers.clone() {
            if let State::Running(container, _) = self.state(named.name())
                && self.record.container(named.name()).is_reset()
            {
                self.stop(container, Duration::ZERO, format!("Stopping container {} to restart all", named.name()));
            }
        }
        self.stops.iter_mut().for_each(|stop| stop.hook = false);
    }
}
