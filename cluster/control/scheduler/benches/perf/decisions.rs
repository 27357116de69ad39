//! The scheduler's decisions alone, on one thread. Every write succeeds and is observed at once.
//!
//! The time includes all that the scheduler does for a pod except I/O: the queue, the cycle and the cache.

use crate::templates::Item;
use crate::workloads::{Action, MEASURED, Script};
use api::core::v1::{Pod, Service};
use api::{Object, ObjectExt};
use client::Caches;
use rt::random::Random;
use rt::time::Instant;
use scheduler::Profiles;
use scheduler::preemption::Nomination;
use scheduler::scheduler::{Job, Outcome, Scheduler, Task};
use std::sync::Arc;
use std::time::Duration;

/// Returns the time in which the measured pods are scheduled.
pub fn measure(script: &Script) -> Duration {
    let mut cluster = Cluster {
        scheduler: Scheduler::new(Profiles::default()),
        caches: Caches::new(),
        random: Random::from_seed(1),
        began: Instant::now(),
    };
    script.namespaces.iter().chain(&script.objects).for_each(|item| cluster.create(item.clone()));
    for pods in &script.initial {
        pods.iter().for_each(|pod| cluster.create_pod(pod.clone()));
        while let Some(job) = cluster.step() {
            assert!(!matches!(job.task, Task::Fail(_)), "an initial pod does not fit: {:?}", job.task);
        }
    }
    let (pods, mut churn) = (script.measured.clone(), script.churn().peekable());
    let (began, mut left) = (Instant::now(), pods.len());
    pods.into_iter().for_each(|pod| cluster.create_pod(pod));
    while left > 0 {
        if let Some((_, actions)) = churn.next_if(|(at, _)| *at <= began.elapsed()) {
            actions.into_iter().for_each(|action| cluster.act(action));
        }
        let job = cluster.step().expect("a measured pod waits");
        if job.pod.namespace() == MEASURED {
            assert!(matches!(job.task, Task::Bind(_)), "a measured pod does not fit: {:?}", job.task);
            left -= 1;
        }
    }
    began.elapsed()
}

struct Cluster {
    scheduler: Scheduler,
    caches: Caches,
    random: Random,
    began: Instant,
}

impl Cluster {
    /// Schedules one pod and applies the decision.
    fn step(&mut self) -> Option<Job> {
        let now = self.began.elapsed();
        let job = self.scheduler.next(now, self.random.next_u64())?;
        self.scheduler.finish(&job, &Outcome::Done, now);
        match &job.task {
            Task::Bind(node) => {
                let mut bound = Pod::clone(&job.pod.pod);
                bound.spec.get_or_insert_default().node_name = Some(node.to_string());
                self.scheduler.put_pod(Arc::new(bound), now);
            }
            Task::Fail(failure) => {
                if let Nomination::Preempt(preemption) = &failure.nomination {
                    preemption.victims.iter().for_each(|victim| self.scheduler.remove_pod(&victim.uid, now));
                }
            }
            Task::ReportGated => {}
        }
        Some(job)
    }

    fn act(&mut self, action: Action) {
        let now = self.began.elapsed();
        match action {
            Action::Create(item) => self.create(item),
            Action::Delete(Item::Pod(pod)) => self.scheduler.remove_pod(&uid(&pod), now),
            Action::Delete(Item::Node(node)) => self.scheduler.remove_node(node.name(), now),
            Action::Delete(Item::Service(service)) => {
                self.caches.store_mut::<Service>().remove(service.namespace(), service.name());
                self.scheduler.set_caches(self.caches.clone());
            }
            Action::Delete(_) => unreachable!("no workload deletes other kinds"),
        }
    }

    fn create(&mut self, item: Item) {
        match item {
            Item::Pod(pod) => self.create_pod(*pod),
            Item::Node(node) => self.scheduler.put_node(node.into(), self.began.elapsed()),
            Item::Namespace(object) => self.cache(*object),
            Item::PriorityClass(object) => self.cache(*object),
            Item::CsiNode(object) => self.cache(*object),
            Item::Volume(object) => self.cache(*object),
            Item::Claim(object) => self.cache(*object),
            Item::Service(object) => self.cache(*object),
        }
    }

    fn create_pod(&mut self, mut pod: Pod) {
        pod.metadata.uid = Some(uid(&pod));
        self.scheduler.put_pod(Arc::new(pod), self.began.elapsed());
    }

    fn cache<T: Object>(&mut self, object: T) {
        self.caches.store_mut().put(Arc::new(object));
        self.scheduler.set_caches(self.caches.clone());
    }
}

fn uid(pod: &Pod) -> String {
    format!("{}/{}", pod.namespace(), pod.name())
}
