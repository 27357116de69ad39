//! Replaces the pods of old templates by those of a new one. Upstream's `rolling.go` and `recreate.go`.
//!
//! **Invariant:** a rolling update never removes a pod that has to stay available, and never creates more pods than the
//! surge allows (`rollouts_respect_their_limits`).

use super::Rollout;
use super::sets::{self, Set};
use super::spec::Strategy;
use crate::fields::total;
use api::ObjectExt;

impl Rollout<'_> {
    /// Plans one step of a rolling update: grows the new ReplicaSet if possible, else shrinks the old ones if possible.
    pub(super) fn roll(&mut self) {
        if !self.ensure_new() {
            return;
        }
        if !self.grow_new() && !self.shrink_old() && self.is_complete(&self.stored) {
            self.clean_up();
        }
        self.report_progress();
    }

    /// Plans one step of the strategy Recreate: creates the new ReplicaSet once the last old pod is gone.
    pub(super) fn recreate(&mut self) {
        if self.old.iter().any(Set::is_active) {
            self.old.iter_mut().filter(|old| old.is_active()).for_each(|old| old.scale(0));
        } else if !self.old.iter().all(Set::is_observed) || self.do_old_pods_run() {
            self.plan.wait("old pods are still running");
        } else if self.ensure_new() {
            let replicas = self.wanted.replicas;
            self.new.iter_mut().filter(|new| new.replicas != replicas).for_each(|new| new.scale(replicas));
            if self.is_complete(&self.stored) {
                self.clean_up();
            }
        } else {
            return;
        }
        self.report_progress();
    }

    fn do_old_pods_run(&self) -> bool {
        self.old_pods_counted() > 0 || (self.view.old_pods_run)(self.new.as_ref().map(|new| new.set.uid()))
    }

    /// Returns the number of pods that the new ReplicaSet may have now.
    pub(super) fn new_size(&self, current: i32, total: i32) -> i32 {
        let replicas = self.wanted.replicas;
        match self.wanted.strategy {
            Strategy::Recreate => replicas,
            Strategy::RollingUpdate { surge, .. } => {
                let room = (replicas.saturating_add(surge) - total).max(0);
                current + room.min(replicas - current).max(0)
            }
        }
    }

    pub(super) fn total_replicas(&self) -> i32 {
        total(self.all().map(|set| set.replicas))
    }

    fn grow_new(&mut self) -> bool {
        let total = self.total_replicas();
        let replicas = self.wanted.replicas;
        let Some(current) = self.new.as_ref().map(|new| new.replicas) else { return false };
        let size = if current > replicas { replicas } else { self.new_size(current, total) };
        if size == current {
            return false;
        }
        self.new.iter_mut().for_each(|new| new.scale(size));
        true
    }

    fn shrink_old(&mut self) -> bool {
        if !self.old.iter().any(Set::is_active) {
            return false;
        }
        let new_unavailable: i32 = self.new.iter().map(|new| new.replicas - new.available()).sum();
        let max_count = (self.total_replicas() - self.wanted.min_available()).saturating_sub(new_unavailable);
        if max_count <= 0 {
            self.plan.wait("the maximum number of pods is already unavailable");
            return false;
        }
        let unhealthy = self.drop_unhealthy(max_count);
        let healthy = self.drop_healthy();
        unhealthy + healthy > 0
    }

    /// Removes unavailable old pods. They are removed first because they provide no capacity and block the rollout.
    fn drop_unhealthy(&mut self, max_count: i32) -> i32 {
        let mut dropped = 0;
        for old in self.old.iter_mut().filter(|old| old.is_active()) {
            let count = (old.replicas - old.available()).min(max_count - dropped);
            if count > 0 {
                old.scale(old.replicas - count);
                dropped += count;
            }
        }
        dropped
    }

    fn drop_healthy(&mut self) -> i32 {
        let available = total(self.all().map(Set::available));
        let max_count = available - self.wanted.min_available();
        let mut dropped = 0;
        for old in self.old.iter_mut().filter(|old| old.is_active()) {
            let count = old.replicas.min(max_count - dropped);
            if count > 0 {
                old.scale(old.replicas - count);
                dropped += count;
            }
        }
        dropped
    }

    /// Deletes old ReplicaSets beyond the history limit, but only if they are still as they were read: without pods.
    pub(super) fn clean_up(&mut self) {
        for old in sets::surplus(&self.old, self.wanted.history_limit) {
            self.cleanup.push(client::Write::delete(&*old.set));
        }
    }
}
