//! Finds pods that the scheduler has parked although they fit: see [`client::audit`].

use super::Scheduler;
use crate::queue::Place;
use crate::schedule::{CycleInput, Decision, schedule_one};
use crate::view::View;
use api::core::v1::{Node, Pod};
use api::storage::v1::VolumeAttachment;
use client::audit::Overlooked;
use std::time::Duration;

impl Scheduler {
    /// Returns the parked pods that a new scheduler with the same caches would bind. Returns none while a decision is
    /// being written, because the caches do not show it.
    pub fn overlooked(&self) -> Vec<Overlooked> {
        let sizes = self.queue.sizes();
        if sizes.unschedulable + sizes.gated == 0 || sizes.in_flight > 0 || self.cache.assumed().next().is_some() {
            return Vec::new();
        }
        let fresh = self.rebuilt();
        let view = View { cache: &fresh.cache, caches: &fresh.caches, nominated: &fresh.nominated };
        let is_parked = |uid: &str| matches!(self.queue.place(uid), Some(Place::Unschedulable(_) | Place::Gated));
        let parked = fresh.queue.pods().filter(|pod| is_parked(&pod.uid) && !pod.is_gated());
        let found = parked.filter_map(|pod| {
            let (Decision::Bind(node), _) = schedule_one(view, pod, CycleInput { start: 0, draw: 0 }) else {
                return None;
            };
            Some(Overlooked {
                component: "scheduler",
                key: pod.key(),
                work: format!("bind it to {node}"),
                target: None,
                due_in: None,
            })
        });
        found.collect()
    }

    /// Builds a new scheduler from the caches and the nominations of waiting pods, which may not be cached yet.
    fn rebuilt(&self) -> Self {
        let (mut fresh, now) = (Self::new(self.profiles.clone()), Duration::ZERO);
        fresh.set_caches(self.caches.clone());
        self.caches.all::<VolumeAttachment>().for_each(|it| fresh.attachment_changed(None, Some(it), now));
        self.caches.all::<Node>().for_each(|node| fresh.put_node(node.clone(), now));
        self.caches.all::<Pod>().for_each(|pod| fresh.put_pod(pod.clone(), now));
        for pod in fresh.queue.pods() {
            if let Some(node) = self.nominated.node_of(&pod.uid) {
                fresh.nominated.set(pod.clone(), node);
            }
        }
        fresh.cache.settle();
        fresh
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Profiles;
    use crate::scheduler::Outcome;
    use crate::testing::{node, pod_object};
    use client::Caches;

    #[test]
    fn a_parked_pod_is_overlooked_once_the_caches_have_room_for_it() {
        let (n1, large, waiting) = (node("n1 cpu=2"), pod_object("large on=n1 cpu=2"), pod_object("waiting cpu=1"));
        let (mut scheduler, now) = (Scheduler::new(Profiles::default()), Duration::ZERO);
        let with_room = Caches::new().with((*n1).clone()).with((*waiting).clone());
        scheduler.set_caches(with_room.clone().with((*large).clone()));
        scheduler.put_node(n1, now);
        scheduler.put_pod(large, now);
        scheduler.put_pod(waiting, now);
        let job = scheduler.next(now, 0).unwrap();
        scheduler.finish(&job, &Outcome::Done, now);
        assert_eq!(scheduler.overlooked(), []);

        scheduler.set_caches(with_room);
        assert_eq!(scheduler.overlooked().iter().map(|it| &it.work).collect::<Vec<_>>(), ["bind it to n1"]);
        scheduler.remove_pod("large", now);
        assert_eq!(scheduler.overlooked(), []);
    }
}
