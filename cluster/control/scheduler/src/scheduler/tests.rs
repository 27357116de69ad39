//! Tests of the scheduler with a small cluster, whose updates arrive late and whose jobs may fail.

use super::*;
use crate::schedule::schedule_one;
use crate::testing::{node, pod_object};
use proptest::prelude::*;
use std::collections::{BTreeSet, VecDeque};

fn seconds(n: u64) -> Duration {
    Duration::from_secs(n)
}

/// The pods and nodes of the API server, and the updates that the scheduler has not received yet.
#[derive(Default)]
struct Cluster {
    scheduler: Scheduler,
    now: Duration,
    /// Description of each node, by name.
    nodes: BTreeMap<String, String>,
    /// CPUs of each node that ever existed, in thousandths.
    cpus: BTreeMap<String, i128>,
    /// Description of each pod, and the node to which it is bound.
    pods: BTreeMap<String, (String, Option<String>)>,
    lagging: VecDeque<Update>,
    jobs: Vec<Job>,
    draws: u64,
}

#[derive(Clone)]
enum Update {
    Node(String),
    NodeGone(String),
    Pod(String),
    PodGone(String),
}

impl Cluster {
    fn new() -> Self {
        Self { scheduler: Scheduler::new(Profiles::default()), ..Self::default() }
    }

    fn node(&mut self, text: &str) {
        let facts = crate::node::NodeFacts::new(node(text));
        self.cpus.insert(facts.name().to_owned(), facts.allocatable.cpu_milli);
        self.nodes.insert(facts.name().to_owned(), text.to_owned());
        self.lagging.push_back(Update::Node(text.to_owned()));
    }

    fn remove_node(&mut self, name: &str) {
        if self.nodes.remove(name).is_some() {
            self.lagging.push_back(Update::NodeGone(name.to_owned()));
        }
    }

    fn create(&mut self, text: &str) {
        let name = text.split_whitespace().next().expect("a pod has a name").to_owned();
        if self.pods.contains_key(&name) {
            return;
        }
        self.pods.insert(name, (text.to_owned(), None));
        self.lagging.push_back(Update::Pod(text.to_owned()));
    }

    fn delete(&mut self, name: &str) {
        if self.pods.remove(name).is_some() {
            self.lagging.push_back(Update::PodGone(name.to_owned()));
        }
    }

    /// Sends the scheduler the next update.
    fn deliver_update(&mut self) {
        let (scheduler, now) = (&mut self.scheduler, self.now);
        match self.lagging.pop_front() {
            None => {}
            Some(Update::Node(text)) => scheduler.put_node(node(&text), now),
            Some(Update::NodeGone(name)) => scheduler.remove_node(&name, now),
            Some(Update::Pod(text)) => scheduler.put_pod(pod_object(&text), now),
            Some(Update::PodGone(uid)) => scheduler.remove_pod(&uid, now),
        }
    }

    fn decide(&mut self) {
        self.draws = self.draws.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        let mut forgetful = Scheduler { failures: Failures::default(), ..self.scheduler.clone() };
        let job = self.scheduler.next(self.now, self.draws);
        assert_eq!(job, forgetful.next(self.now, self.draws));
        self.jobs.extend(job);
    }

    /// Executes one of the jobs, or lets it fail.
    fn perform(&mut self, which: usize, fails: bool) {
        if self.jobs.is_empty() {
            return;
        }
        let job = self.jobs.remove(which % self.jobs.len());
        let name = job.pod.name().to_owned();
        let outcome = if !self.pods.contains_key(&name) {
            Outcome::Gone
        } else if fails {
            Outcome::Failed
        } else {
            match &job.task {
                Task::Bind(node) => self.bind(&name, node),
                Task::Fail(Failure { nomination: Nomination::Preempt(preemption), .. }) => {
                    preemption.victims.iter().for_each(|victim| self.delete(victim.name()));
                }
                Task::Fail(_) | Task::ReportGated => {}
            }
            Outcome::Done
        };
        self.scheduler.finish(&job, &outcome, self.now);
    }

    fn bind(&mut self, name: &str, node: &str) {
        let Some((text, bound)) = self.pods.get_mut(name) else { return };
        assert_eq!(bound.replace(node.to_owned()), None, "{name} is bound once");
        self.lagging.push_back(Update::Pod(format!("{text} on={node}")));
    }

    fn check_capacity(&self) {
        let mut used: BTreeMap<&str, i128> = BTreeMap::new();
        for (text, node) in self.pods.values() {
            if let Some(node) = node {
                *used.entry(node).or_default() += crate::testing::pod(text).requests.cpu_milli;
            }
        }
        for (node, used) in used {
            assert!(used <= self.cpus[node], "{node} has {} and gives {used}", self.cpus[node]);
        }
    }

    fn check_none_lost(&self) {
        let untold: BTreeSet<String> = self
            .lagging
            .iter()
            .filter_map(|it| match it {
                Update::Pod(text) => text.split_whitespace().next().map(str::to_owned),
                Update::PodGone(name) => Some(name.clone()),
                Update::Node(_) | Update::NodeGone(_) => None,
            })
            .collect();
        for name in self.pods.keys().filter(|name| !untold.contains(*name)) {
            let known = self.scheduler.queue.place(name).is_some() || self.scheduler.cache.pod(name).is_some();
            assert!(known, "{name} is lost");
        }
    }

    /// Runs until nothing happens any more, for a shorter time than the queue's flush.
    fn settle(&mut self) {
        for _ in 0..40 {
            // Mutual preemption settles in far fewer steps than this.
            for _ in 0..200 {
                let busy = !self.lagging.is_empty() || !self.jobs.is_empty() || self.scheduler.is_ready();
                if !busy {
                    break;
                }
                while !self.lagging.is_empty() {
                    self.deliver_update();
                }
                self.decide();
                self.perform(0, false);
                self.check_capacity();
            }
            self.now += seconds(1);
            self.scheduler.advance(self.now);
        }
    }

    /// Checks that no waiting pod fits on a node.
    fn check_all_placed(&mut self) {
        self.scheduler.cache.settle();
        let scheduler = &self.scheduler;
        let view = View { cache: &scheduler.cache, caches: &scheduler.caches, nominated: &scheduler.nominated };
        for pod in scheduler.queue.pods().filter(|pod| !pod.is_gated()) {
            let (decision, _) = schedule_one(view, pod, CycleInput::default());
            let fits = matches!(decision, Decision::Bind(_));
            assert!(!fits, "{} waits in {:?} but {decision:?}", pod.name(), scheduler.queue.place(&pod.uid));
        }
    }
}

#[test]
fn places_pods_and_parks_the_rest_until_capacity_is_freed() {
    let mut cluster = Cluster::new();
    cluster.node("n1 cpu=2");
    cluster.create("a cpu=2");
    cluster.settle();
    assert_eq!(cluster.pods["a"].1.as_deref(), Some("n1"));
    cluster.create("b cpu=1");
    cluster.settle();
    assert_eq!((cluster.pods["b"].1.clone(), cluster.scheduler.summary(cluster.now).queue.unschedulable), (None, 1));
    cluster.delete("a");
    cluster.settle();
    assert_eq!(cluster.pods["b"].1.as_deref(), Some("n1"));
}

#[test]
fn a_binding_that_differs_from_the_assumption_wakes_blocked_pods() {
    for (waiting, bound, parked) in [
        ("b anti:host:team=red", "a on=n1 cpu=2 label:team=red", 1),
        ("b anti:host:team=red", "a on=n1 cpu=2 label:team=green", 0),
        ("b cpu=1", "a on=n1 cpu=2 label:team=green", 1),
        ("b cpu=1", "a on=n1 cpu=1 label:team=red", 0),
        ("b cpu=1", "a on=n2 cpu=2 label:team=red", 0),
    ] {
        let (mut scheduler, now) = (Scheduler::new(Profiles::default()), Duration::ZERO);
        scheduler.put_node(node("n1 cpu=2"), now);
        for pod in ["a cpu=2 label:team=red", waiting] {
            scheduler.put_pod(pod_object(pod), now);
            let job = scheduler.next(now, 0).unwrap();
            scheduler.finish(&job, &Outcome::Done, now);
        }
        assert_eq!(scheduler.summary(now).queue.unschedulable, 1);
        scheduler.put_pod(pod_object(bound), now);
        assert_eq!(scheduler.summary(now).queue.unschedulable, parked, "{waiting} after {bound}");
    }
}

#[test]
fn a_nominated_pod_that_changes_wakes_the_pods_that_it_kept_out() {
    for (waiting, changed, parked) in [
        ("b anti:host:team=red", "a nominated=n1 cpu=2 label:team=red", true),
        ("b anti:host:team=red", "a nominated=n1 cpu=2 label:team=green", false),
        ("b anti:host:team=red", "a on=n1 cpu=2 label:team=green", false),
        ("b cpu=1", "a nominated=n1 cpu=2 label:team=green", true),
        ("b cpu=1", "a nominated=n1 cpu=1 label:team=red", false),
        ("b cpu=1", "a nominated=n2 cpu=2 label:team=red", false),
        ("b cpu=1", "a on=n1 cpu=1 label:team=red", false),
    ] {
        let (mut scheduler, now) = (Scheduler::new(Profiles::default()), seconds(1));
        scheduler.put_node(node("n1 cpu=2"), Duration::ZERO);
        scheduler.put_pod(pod_object(waiting), Duration::ZERO);
        scheduler.put_pod(pod_object("a nominated=n1 cpu=2 label:team=red"), now);
        let job = scheduler.next(now, 0).unwrap();
        scheduler.finish(&job, &Outcome::Done, now);
        assert_eq!(scheduler.summary(now).queue.unschedulable, 1);
        scheduler.put_pod(pod_object(changed), now);
        assert_eq!(scheduler.summary(now).queue.unschedulable == 1, parked, "{waiting} after {changed}");
    }
}

#[test]
fn a_pod_is_the_first_of_its_set_once_the_node_of_the_others_is_removed() {
    let mut cluster = Cluster::new();
    cluster.node("n1 cpu=1 zone=a");
    cluster.create("a cpu=1 label:app=z");
    cluster.settle();
    cluster.node("n2 cpu=1 zone=b");
    cluster.create("b cpu=1 label:app=z near:zone:app=z");
    cluster.settle();
    assert_eq!(cluster.pods["b"].1, None);
    cluster.remove_node("n1");
    cluster.settle();
    assert_eq!(cluster.pods["b"].1.as_deref(), Some("n2"));
}

#[test]
fn a_failed_bind_releases_its_reservation() {
    let mut cluster = Cluster::new();
    cluster.node("n1 cpu=2");
    cluster.create("a cpu=2");
    (0..2).for_each(|_| cluster.deliver_update());
    cluster.decide();
    assert_eq!(cluster.scheduler.summary(cluster.now).assumed, [("a".to_owned(), "n1".to_owned())]);
    cluster.perform(0, true);
    let summary = cluster.scheduler.summary(cluster.now);
    assert_eq!((summary.assumed.len(), summary.queue.backoff, summary.placed), (0, 1, 0));
    cluster.settle();
    assert_eq!(cluster.pods["a"].1.as_deref(), Some("n1"));
}

#[test]
fn a_bound_pod_keeps_its_place_until_it_is_seen_there() {
    let mut cluster = Cluster::new();
    cluster.node("n1 cpu=2");
    cluster.create("a cpu=2");
    (0..2).for_each(|_| cluster.deliver_update());
    cluster.decide();
    cluster.perform(0, false);
    // An older version of the pod arrives late. It is not scheduled again.
    cluster.scheduler.put_pod(pod_object("a cpu=2"), cluster.now);
    cluster.decide();
    assert!(cluster.jobs.is_empty());
    assert_eq!(cluster.scheduler.summary(cluster.now).assumed.len(), 1);
    cluster.now += seconds(100_000);
    cluster.scheduler.advance(cluster.now);
    assert_eq!(cluster.scheduler.summary(cluster.now).assumed.len(), 1, "it never expires");
    cluster.settle();
    let summary = cluster.scheduler.summary(cluster.now);
    assert_eq!((summary.assumed.len(), summary.placed), (0, 1));
}

#[test]
fn capacity_freed_while_a_failure_is_written_is_not_missed() {
    let mut cluster = Cluster::new();
    cluster.node("n1 cpu=2");
    cluster.create("a cpu=2");
    cluster.settle();
    cluster.create("b cpu=2");
    cluster.deliver_update();
    cluster.decide();
    cluster.delete("a");
    cluster.deliver_update();
    cluster.perform(0, false);
    assert_eq!(cluster.scheduler.summary(cluster.now).queue.unschedulable, 0);
    cluster.settle();
    assert_eq!(cluster.pods["b"].1.as_deref(), Some("n1"));
}

#[test]
fn a_preempting_pod_gets_the_capacity_that_it_freed() {
    let mut cluster = Cluster::new();
    cluster.node("n1 cpu=2");
    cluster.create("low cpu=2");
    cluster.settle();
    cluster.create("high cpu=2 prio=9");
    cluster.create("mid cpu=2 prio=5");
    cluster.settle();
    assert_eq!(cluster.pods["high"].1.as_deref(), Some("n1"));
    assert_eq!(cluster.pods["mid"].1, None);
    assert!(!cluster.pods.contains_key("low"));
    assert_eq!(cluster.scheduler.summary(cluster.now).nominated, 0);
}

#[test]
fn gated_pods_are_reported_once_and_wait() {
    let mut cluster = Cluster::new();
    cluster.node("n1");
    cluster.create("a gate");
    cluster.settle();
    assert_eq!((cluster.pods["a"].1.clone(), cluster.scheduler.summary(cluster.now).queue.gated), (None, 1));
    cluster.scheduler.put_pod(pod_object("a"), cluster.now);
    cluster.settle();
    assert_eq!(cluster.pods["a"].1.as_deref(), Some("n1"));
}

#[test]
fn pods_of_other_schedulers_and_terminating_pods_are_ignored() {
    let mut cluster = Cluster::new();
    cluster.node("n1");
    cluster.create("other scheduler=mine");
    cluster.create("leaving ending");
    cluster.create("ended phase=Failed");
    while !cluster.lagging.is_empty() {
        cluster.deliver_update();
    }
    cluster.decide();
    assert!(cluster.jobs.is_empty());
}

#[test]
fn each_pod_is_placed_by_the_profile_that_it_names_and_all_share_the_nodes() {
    let packing = "{name: NodeResourcesFit, args: {scoringStrategy: {type: MostAllocated}}}";
    let profiles =
        format!("profiles: [{{schedulerName: spreads}}, {{schedulerName: packs, pluginConfig: [{packing}]}}]");
    let profiles = format!("{}{profiles}", crate::testing::CONFIG_HEAD).parse().unwrap();
    let mut cluster = Cluster { scheduler: Scheduler::new(profiles), ..Cluster::default() };
    cluster.node("n1 cpu=4 mem=4Gi");
    cluster.node("n2 cpu=16 mem=16Gi");
    for pod in ["a scheduler=spreads", "b scheduler=packs", "c scheduler=packs", "d scheduler=packs", "e"] {
        cluster.create(&format!("{pod} cpu=2 mem=2Gi"));
        cluster.settle();
    }
    let nodes: Vec<Option<&str>> = cluster.pods.values().map(|(_, node)| node.as_deref()).collect();
    assert_eq!(nodes, [Some("n2"), Some("n1"), Some("n1"), Some("n2"), None]);
}

#[test]
fn priority_comes_from_the_class_if_the_spec_has_none() {
    use api::scheduling::v1::PriorityClass;
    let mut class = PriorityClass { value: Some(7), ..PriorityClass::default() };
    class.metadata.name = Some("gold".to_owned());
    let mut scheduler = Scheduler::new(Profiles::default());
    scheduler.put_pod(pod_object("a class=gold"), seconds(0));
    scheduler.put_pod(pod_object("b prio=3"), seconds(0));
    scheduler.set_caches(Caches::new().with(class));
    scheduler.priority_classes_changed(seconds(1));
    assert_eq!(scheduler.next(seconds(1), 0).map(|job| job.pod.name().to_owned()).as_deref(), Some("a"));
}

#[derive(Clone, Debug)]
enum Step {
    Create(usize, usize),
    Delete(usize),
    Node(usize, usize),
    RemoveNode(usize),
    Tell(usize),
    Decide,
    Perform(usize, bool),
    Wait(u64),
}

const PODS: [&str; 12] = [
    "cpu=1",
    "cpu=2",
    "cpu=3 prio=5",
    "cpu=1 prio=9",
    "port=80",
    "cpu=1 label:app=x anti:host:app=x",
    "cpu=1 label:app=x",
    "label:app=y spread:zone:1:hard:app=y",
    "label:app=z near:zone:app=z",
    "cpu=1 select:disk=ssd",
    "cpu=1 near:host:app=x",
    "gate",
];

const NODES: [&str; 6] = [
    "cpu=3",
    "cpu=4 zone=a",
    "cpu=4 zone=b label:disk=ssd",
    "cpu=4 unschedulable",
    "cpu=4 taint:x:NoSchedule",
    "cpu=5 zone=a pods=3",
];

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (0..14_usize, 0..PODS.len()).prop_map(|(pod, kind)| Step::Create(pod, kind)),
        2 => (0..14_usize).prop_map(Step::Delete),
        // Nodes only grow: a node that shrinks may have less than its pods use.
        2 => (0..4_usize, 0..NODES.len()).prop_map(|(node, kind)| Step::Node(node, kind)),
        1 => (0..4_usize).prop_map(Step::RemoveNode),
        5 => (1..4_usize).prop_map(Step::Tell),
        6 => Just(Step::Decide),
        5 => (0..8_usize, prop::bool::weighted(0.2)).prop_map(|(job, fails)| Step::Perform(job, fails)),
        2 => (0..12_u64).prop_map(Step::Wait),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(200))]

    #[test]
    fn capacity_is_never_exceeded_and_no_pod_is_lost(steps in proptest::collection::vec(step(), 1..150)) {
        let mut cluster = Cluster::new();
        for (number, step) in steps.into_iter().enumerate() {
            match step {
                Step::Create(pod, kind) => cluster.create(&format!("p{pod}-{number} {}", PODS[kind])),
                Step::Delete(pod) => {
                    let prefix = format!("p{pod}-");
                    let name = cluster.pods.keys().find(|name| name.starts_with(&prefix)).cloned();
                    name.into_iter().for_each(|name| cluster.delete(&name));
                }
                Step::Node(number, kind) => {
                    let text = format!("n{number} {}", NODES[kind]);
                    let cpu = crate::node::NodeFacts::new(node(&text)).allocatable.cpu_milli;
                    if cluster.cpus.get(&format!("n{number}")).is_none_or(|before| *before <= cpu) {
                        cluster.node(&text);
                    }
                }
                Step::RemoveNode(number) => cluster.remove_node(&format!("n{number}")),
                Step::Tell(times) => (0..times).for_each(|_| cluster.deliver_update()),
                Step::Decide => cluster.decide(),
                Step::Perform(job, fails) => cluster.perform(job, fails),
                Step::Wait(s) => {
                    cluster.now += seconds(s);
                    cluster.scheduler.advance(cluster.now);
                }
            }
            cluster.check_capacity();
            cluster.check_none_lost();
        }
        while !cluster.jobs.is_empty() {
            cluster.perform(0, false);
        }
        cluster.settle();
        cluster.check_none_lost();
        cluster.check_all_placed();
    }
}

#[test]
fn a_failure_is_not_shared_across_a_change_that_wakes_no_pod() {
    // An assumed pod, a nominated one, and one that grows.
    for change in ["x label:a=b mem=9Gi", "x label:a=b cpu=8 mem=9Gi prio=5", "old on=n cpu=8 mem=9Gi"] {
        let mut scheduler = Scheduler::default();
        scheduler.put_node(node("n"), seconds(0));
        let [_, before, _, after] = ["old on=n cpu=8", "a cpu=1 mem=9Gi", change, "b cpu=1 mem=9Gi"].map(|text| {
            scheduler.put_pod(pod_object(text), seconds(0));
            format!("{:?}", scheduler.next(seconds(0), 0).map(|job| job.task)).contains("Insufficient memory")
        });
        assert!(!before && after, "{change}");
    }
}

#[test]
fn the_objects_read_for_a_pod_do_not_grow_with_services_and_volumes() {
    use api::codec::Decode;
    use api::core::v1::{PersistentVolume, PersistentVolumeClaim, Service};
    use serde_json::json;

    let reads = |size: usize| {
        let class =
            json!({"metadata": {"name": "late"}, "provisioner": "disk", "volumeBindingMode": "WaitForFirstConsumer"});
        let claim = json!({"metadata": {"namespace": "d", "name": "data"}, "spec": {"storageClassName": "late"}});
        let mut caches = Caches::new()
            .with(api::storage::v1::StorageClass::from_value(&class).unwrap())
            .with(PersistentVolumeClaim::from_value(&claim).unwrap());
        for name in (0..size).map(|number| number.to_string()) {
            let service = json!({"metadata": {"namespace": "d", "name": name}, "spec": {"selector": {"app": name}}});
            let volume = json!({"metadata": {"name": name}, "spec": {"claimRef": {"namespace": "d", "name": name}}});
            caches = caches
                .with(Service::from_value(&service).unwrap())
                .with(PersistentVolume::from_value(&volume).unwrap());
        }
        let caches = caches.counting();
        let mut scheduler = Scheduler::default();
        scheduler.set_caches(caches.clone());
        ["a", "b"].into_iter().for_each(|name| scheduler.put_node(node(name), Duration::ZERO));
        let pod = json!({
            "metadata": {"namespace": "d", "name": "p", "uid": "p", "labels": {"app": "1"}},
            "spec": {"volumes": [{"name": "v", "persistentVolumeClaim": {"claimName": "data"}}]},
        });
        scheduler.put_pod(Arc::new(Pod::from_value(&pod).unwrap()), Duration::ZERO);
        assert!(matches!(scheduler.next(Duration::ZERO, 0).unwrap().task, Task::Bind(_)));
        caches.reads()
    };
    assert_eq!(reads(10), reads(100));
}
