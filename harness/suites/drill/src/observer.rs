//! Counts the ready replicas of each workload, and the working endpoints of each Service, during a run.
//!
//! A pod counts while the API shows it as ready and not terminating, and it can really serve: its node is up, and its
//! start time has passed. So an outage begins when a node dies, not when the control plane notices.

use crate::causes;
use crate::course::{Cause, Course};
use crate::hooks::UPGRADE;
use crate::outcome::Event;
use crate::state::{Disruption, MAX_WAIT, Replica, Stage, State, is_preempted, stage};
use crate::traffic::Traffic;
use crate::workload::containers::{Version, pre_stop_seconds, replica_of};
use crate::workload::{Kind, Model, Workload};
use api::apps::v1::DaemonSet;
use api::core::v1::{Node, PersistentVolumeClaim, Pod};
use api::{ObjectExt, is_node_ready};
use client::Change;
use controllers::pod;
use simulator::World;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use std::time::Duration;

/// Time in which the control plane notices a lost node, and retries failed operations.
const REACTION: Duration = Duration::from_secs(75);
/// Time in which EndpointSlices follow a change of a pod.
const SLICE_DELAY: Duration = Duration::from_millis(100);
/// Time after which a volume is detached from a lost node.
const FORCED_DETACH: Duration = Duration::from_secs(360);
/// Maximum backoff of a controller whose writes were refused.
const MAX_BACKOFF: Duration = Duration::from_secs(300);
/// Number of failed pods that ends all waiting. A controller replaces the pods that a node rejects without pause.
const MAX_FAILED_PODS: usize = 100;

pub(crate) struct Observer {
    state: State,
    /// Each with the workload that it concerns, unless it concerns all.
    pub events: Vec<(Option<usize>, Event)>,
    /// The hook that Helm waits for in vain. Nothing else is expected then.
    pub blocking_hook: Option<usize>,
    /// True once a webhook has blocked a request, so that controllers may be in backoff.
    has_webhook_failed: bool,
    /// The version that workloads should have.
    version: Version,
    /// The workloads that a step of a scenario has given another one.
    own_versions: BTreeMap<usize, Version>,
    /// Minimum time without progress after which nothing is expected to change any more.
    pub patience: Duration,
    world: World,
    /// The longest time that one pod takes to stop and another to start.
    slowest: Duration,
    /// Number of pods that count, by subject.
    ready: Vec<u32>,
    /// The Services that have to be measured again.
    outdated: BTreeSet<usize>,
    /// The Services that currently lose requests, each with the start and the cause.
    losing: BTreeMap<usize, (u64, Cause)>,
    failed_pods: usize,
    began_ns: u64,
    progress_ns: u64,
}

impl Deref for Observer {
    type Target = State;

    fn deref(&self) -> &State {
        &self.state
    }
}

impl DerefMut for Observer {
    fn deref_mut(&mut self) -> &mut State {
        &mut self.state
    }
}

impl Observer {
    pub(crate) fn new(model: Arc<Model>, world: World) -> Self {
        let turnover = |it: &Workload| {
            let hook = api::pod::long_running_containers(&it.pod).filter_map(pre_stop_seconds).max().unwrap_or(0);
            it.start_time().min(MAX_WAIT) + Duration::from_secs(u64::from(hook) + u64::from(it.timing.shutdown_seconds))
        };
        let all = model.workloads.iter().flat_map(|it| [it, it.at(Version::Previous)].into_iter().chain(&it.later));
        let course = |subject| {
            let workloads = Some(subject).filter(|it| *it < model.workloads.len()).into_iter().collect();
            Course { workloads, ready: vec![(0, 0)], ..Course::default() }
        };
        let state = State {
            model: model.clone(),
            traffic: Traffic::new(model.clone()),
            courses: (0..model.subjects().count()).map(course).collect(),
            disruption: None,
            preempted: BTreeSet::new(),
            gone: BTreeSet::new(),
            failing_webhook: None,
            self_admitted: BTreeMap::new(),
            replicas: BTreeMap::new(),
            claims: BTreeMap::new(),
            held: Vec::new(),
        };
        Self {
            events: Vec::new(),
            blocking_hook: None,
            has_webhook_failed: false,
            version: Version::First,
            own_versions: BTreeMap::new(),
            patience: Duration::ZERO,
            world,
            slowest: all.map(turnover).max().unwrap_or_default() + lag(&model),
            ready: model.subjects().map(|_| 0).collect(),
            outdated: BTreeSet::new(),
            losing: BTreeMap::new(),
            failed_pods: 0,
            began_ns: 0,
            progress_ns: 0,
            state,
        }
    }

    /// Sets the version and the replicas that workloads should have after an installation or an upgrade.
    pub(crate) fn expect_rendering(&mut self, version: Version) {
        let is_upgrade = self.version == Version::Previous;
        self.version = version;
        for (workload, course) in self.state.model.workloads.iter().zip(&mut self.state.courses) {
            let is_skipped =
                workload.previous.is_none() && workload.hook.as_ref().is_some_and(|it| !it.runs_in(UPGRADE));
            course.wanted = match version {
                Version::Previous => {
                    workload.previous.as_ref().filter(|it| !it.is_passing()).map_or(0, |it| it.replicas)
                }
                _ if workload.is_passing() || (is_upgrade && is_skipped) => 0,
                _ if workload.is_removed || workload.is_added || (is_upgrade && workload.kind == Kind::Job) => 0,
                // The status of a DaemonSet gives its size.
                _ if workload.kind == Kind::DaemonSet && course.wanted > 0 => course.wanted,
                _ => workload.replicas,
            };
        }
    }

    /// Sets the version that workloads should have after a rollout.
    pub(crate) fn expect_version(&mut self, version: Version) {
        self.version = version;
    }

    /// Sets the version that one workload should have.
    pub(crate) fn expect_own_version(&mut self, workload: usize, version: Version) {
        self.own_versions.insert(workload, version);
    }

    /// Returns the version that a workload should have.
    pub(crate) fn version_of(&self, workload: usize) -> Version {
        self.own_versions.get(&workload).copied().unwrap_or(self.version)
    }

    /// Sets the number of replicas that a workload should have from now on.
    pub(crate) fn resize(&mut self, workload: usize, replicas: u32) {
        let now_ms = self.now_ms();
        let course = &mut self.courses[workload];
        if course.wanted != replicas {
            course.resized.push((now_ms, std::mem::replace(&mut course.wanted, replicas)));
        }
    }

    /// Expects all current pods of a workload to be replaced.
    pub(crate) fn expect_restart(&mut self, workload: usize) {
        self.replicas.values_mut().filter(|it| it.workload == workload).for_each(|it| it.is_restarted = true);
    }

    /// Discards everything that was measured so far, and measures from now on.
    pub(crate) fn begin(&mut self) {
        let now_ns = self.world.now_ns();
        // A scenario's record counts from the full second, which the simulator's timers overshoot.
        self.began_ns = if self.model.is_scenario { now_ns - now_ns % 1_000_000_000 } else { now_ns };
        self.disruption = None;
        self.events.clear();
        self.preempted.clear();
        self.losing.clear();
        self.held = causes::held_claims(self);
        self.traffic.watch_working_ports();
        let services = self.model.workloads.len();
        for subject in 0..self.courses.len() {
            let mut workloads = BTreeSet::from([subject]);
            if let Some(service) = subject.checked_sub(services) {
                self.ready[subject] = self.traffic.working_endpoints(service).len() as u32;
                let routing = &self.traffic.routings[service];
                let routes = routing.current.iter().filter(|_| self.model.is_judged(subject));
                let backends = routes.flat_map(|it| self.traffic.serving(it));
                workloads = backends.filter_map(|it| Some(self.traffic.origin(&it.pod_uid)?.0)).collect();
            }
            let ready = if self.model.is_judged(subject) { self.ready[subject] } else { 0 };
            self.courses[subject] =
                Course { workloads, replicas: ready, wanted: ready, ready: vec![(0, ready)], ..Course::default() };
        }
    }

    /// Ends the measurement, and returns the course of each subject.
    pub(crate) fn finish(&mut self) -> Vec<Course> {
        for service in 0..self.model.services.len() {
            self.set_losing(service, None);
        }
        let incomplete = self.incomplete();
        let mut courses = self.courses.clone();
        // A Service has healed if its workloads have, even if they are now smaller.
        for course in &mut courses[self.model.workloads.len()..] {
            if course.last() > 0 && course.workloads.iter().all(|it| !incomplete.contains(it)) {
                course.wanted = course.wanted.min(course.last());
            }
        }
        courses
    }

    pub(crate) fn now_ms(&self) -> u64 {
        (self.world.now_ns() - self.began_ns) / 1_000_000
    }

    /// Records an action of the drill.
    pub(crate) fn act(&mut self, text: String) {
        self.events.push((None, Event { at_ms: self.now_ms(), is_fault: true, text }));
        self.note_progress();
    }

    /// Records an action of the drill that takes pods away.
    pub(crate) fn announce(&mut self, disruption: Disruption, text: String) {
        self.disruption = Some(disruption);
        self.act(text);
    }

    /// Records a reaction of the cluster.
    pub(crate) fn note(&mut self, workload: Option<usize>, text: String) {
        self.events.push((workload, Event { at_ms: self.now_ms(), is_fault: false, text }));
    }

    pub(crate) fn note_progress(&mut self) {
        self.progress_ns = self.world.now_ns();
    }

    /// Follows the cluster's objects. Returns whether routes have changed, so that [`Self::propagate`] is due after the
    /// routing lag.
    pub(crate) fn apply(&mut self, changes: &[Change]) -> bool {
        for change in changes {
            let new = change.new::<Pod>();
            if let Some(old) = change.old::<Pod>().filter(|old| new.as_ref().is_none_or(|new| new.uid() != old.uid())) {
                self.traffic.container_stopped(old.uid(), None);
                self.recount(old.uid());
                if self.replicas.remove(old.uid()).is_some() {
                    self.note_progress();
                }
            }
            if let Some(pod) = new {
                self.pod_changed(pod);
            }
            if let Some(old) = change.old::<PersistentVolumeClaim>() {
                self.claims.remove(old.uid());
            }
            self.claims.extend(change.new::<PersistentVolumeClaim>().map(|it| (it.uid().to_owned(), it)));
            if let (Some(old), Some(new)) = (change.old::<Node>(), change.new::<Node>()) {
                self.node_changed(&old, &new);
            }
            if let Some(set) = change.new::<DaemonSet>().filter(|_| self.traffic.down.is_empty()) {
                self.daemon_set_changed(&set);
            }
        }
        let due_ns = self.world.now_ns() + u64::from(self.model.settings.routing_lag_seconds) * 1_000_000_000;
        let rerouted = self.state.traffic.apply(changes, due_ns);
        self.outdated.extend(&rerouted);
        self.sample();
        !rerouted.is_empty()
    }

    /// Makes requests take the routes whose lag has passed.
    pub(crate) fn propagate(&mut self) {
        self.outdated.extend(self.state.traffic.propagate(self.world.now_ns()));
        self.sample();
    }

    fn pod_changed(&mut self, pod: Arc<Pod>) {
        let Some((workload, version)) = replica_of(&pod) else { return };
        let new = || Replica {
            pod: pod.clone(),
            workload,
            version,
            counts: false,
            is_restarted: false,
            stage: Stage::Created,
        };
        let replica = self.replicas.entry(pod.uid().to_owned()).or_insert_with(new);
        // A pod without a controller gets a new version in place.
        (replica.pod, replica.version) = (pod.clone(), version);
        let (stage, text) = stage(&pod);
        if stage > replica.stage {
            replica.stage = stage;
            if stage == Stage::Terminating && replica.counts {
                self.check_grace_period(workload, version);
            }
            self.failed_pods += usize::from(stage == Stage::Failed);
            self.note(Some(workload), format!("{} {text}", pod.name()));
            self.note_progress();
        }
        // A scenario samples the store, so it may show the reason only after the container has stopped.
        if is_preempted(&pod) && self.preempted.insert(workload) && self.traffic.has_stopped(pod.uid()) {
            for subject in 0..self.courses.len() {
                let course = &self.courses[subject];
                if course.workloads.contains(&workload) && course.last() == course.fewest() {
                    self.explain_loss(subject);
                }
            }
        }
        self.recount(pod.uid());
    }

    /// Counts the requests that are cut off if a pod that begins to terminate lacks the time to finish them.
    fn check_grace_period(&mut self, index: usize, version: Version) {
        let State { model, courses, .. } = &mut self.state;
        let workload = model.workloads[index].at(version);
        for (service, course) in model.services.iter().zip(&mut courses[model.workloads.len()..]) {
            if course.workloads.contains(&index)
                && let Some((cause, lacking_ms)) = causes::of_short_grace_period(service, index, workload)
            {
                course.add_lost_requests(&cause, lacking_ms);
            }
        }
    }

    fn node_changed(&mut self, old: &Node, new: &Node) {
        if is_node_ready(old) != is_node_ready(new) {
            let state = if is_node_ready(new) { "Ready" } else { "NotReady" };
            self.note(None, format!("node {} is {state}", new.name()));
        }
        // The nodes of a large zone are tainted one by one.
        if old.spec != new.spec {
            self.note_progress();
        }
    }

    fn daemon_set_changed(&mut self, set: &DaemonSet) {
        let is_it = |it: &Workload| {
            it.kind == Kind::DaemonSet
                && !it.is_removed
                && !it.at(self.version).is_passing()
                && it.subject.name == set.name()
                && it.subject.namespace == set.namespace()
        };
        let status = set.status.as_ref().filter(|status| status.observed_generation.is_some());
        if let (Some(index), Some(status)) = (self.model.workloads.iter().position(is_it), status) {
            self.courses[index].wanted = status.desired_number_scheduled.unsigned_abs();
        }
    }

    /// Records a change of the containers of a pod.
    pub(crate) fn change_containers<T>(&mut self, uid: &str, change: impl FnOnce(&mut Traffic) -> T) -> T {
        let result = change(&mut self.traffic);
        self.recount(uid);
        self.sample();
        result
    }

    /// Sets the nodes that are down.
    pub(crate) fn set_down(&mut self, nodes: BTreeSet<String>) {
        self.traffic.down = nodes;
        for uid in self.replicas.keys().cloned().collect::<Vec<_>>() {
            self.recount(&uid);
        }
        self.sample();
    }

    /// Sets whether clients run on a node.
    pub(crate) fn set_clients(&mut self, node: &str, has_clients: bool) {
        self.traffic.without_clients.retain(|it| it != node);
        self.traffic.without_clients.extend((!has_clients).then(|| node.to_owned()));
        self.outdated.extend(0..self.state.model.services.len());
        self.sample();
    }

    /// Records that the containers of a node that is down have died.
    pub(crate) fn containers_died(&mut self, node: &str) {
        for (_, pod) in self.pods_on(node) {
            self.traffic.container_stopped(pod.uid(), None);
        }
    }

    /// Stops expecting the pods of DaemonSets on the nodes that are down.
    pub(crate) fn write_off_nodes(&mut self) {
        let lost = self.state.replicas.values().filter(|it| self.state.traffic.down.contains(pod::node(&it.pod)));
        let is_daemon = |it: &Workload| it.kind == Kind::DaemonSet && !it.is_passing();
        for replica in lost.filter(|it| is_daemon(&self.state.model.workloads[it.workload])) {
            let wanted = &mut self.state.courses[replica.workload].wanted;
            *wanted = wanted.saturating_sub(1).max(1);
        }
    }

    /// Returns whether a port of a Service has a ready pod for a call of a webhook. `blocking` is the webhook's name if
    /// a failed call blocks the request.
    pub(crate) fn call_webhook(&mut self, service: usize, port: u16, blocking: Option<&str>) -> bool {
        let is_served = self.serves(service, port);
        if is_served {
            self.failing_webhook.take_if(|(failing, _)| *failing == service);
        } else if let Some(name) = blocking {
            if self.failing_webhook.replace((service, name.to_owned())).is_none() {
                self.note(None, format!("webhook {name} is down, and blocks requests to the API server"));
            }
            self.has_webhook_failed = true;
        }
        is_served
    }

    fn recount(&mut self, uid: &str) {
        let Some(replica) = self.state.replicas.get_mut(uid) else { return };
        let counts = pod::is_ready(&replica.pod)
            && pod::is_active(&replica.pod)
            && !self.state.traffic.down.contains(pod::node(&replica.pod))
            && self.state.traffic.serves(uid);
        let ready = &mut self.ready[replica.workload];
        *ready = *ready + u32::from(counts) - u32::from(replica.counts);
        replica.counts = counts;
        let services = self.state.traffic.routings.iter().enumerate();
        self.outdated
            .extend(services.filter(|(_, it)| it.workloads.contains(&replica.workload)).map(|(index, _)| index));
    }

    /// Extends the courses whose count has changed, and explains each new low while the evidence is there.
    fn sample(&mut self) {
        let now_ms = self.now_ms();
        for service in std::mem::take(&mut self.outdated) {
            let subject = self.model.workloads.len() + service;
            let working = self.traffic.working_endpoints(service).len() as u32;
            let ready = if self.traffic.has_local_outage(service) { 0 } else { working };
            self.ready[subject] = ready;
            self.courses[subject].forget_short_dip(now_ms, ready);
            // During an outage all requests fail, which is reported as such.
            let cause = if ready > 0 { causes::of_lost_requests(self, service) } else { None };
            self.set_losing(service, cause);
            let is_degraded = ready > 0 && self.traffic.has_failing_endpoint(service);
            self.courses[subject].set_degraded(now_ms, is_degraded);
        }
        for subject in 0..self.courses.len() {
            let course = &self.courses[subject];
            let ready = self.ready[subject];
            if course.last() == ready {
                continue;
            }
            let has_healed = ready > course.last() && ready >= course.wanted;
            if ready < course.fewest() {
                self.explain_loss(subject);
            }
            if has_healed {
                self.preempted.remove(&subject);
            }
            self.courses[subject].ready.push((now_ms, ready));
        }
    }

    fn explain_loss(&mut self, subject: usize) {
        let causes = self.courses[subject].workloads.iter().filter_map(|it| causes::of_loss(self, *it, subject));
        self.courses[subject].loss = causes.min_by_key(|cause| cause.weakness);
    }

    /// Sets the reason why a Service loses requests from now on, and records the period that ends.
    fn set_losing(&mut self, service: usize, cause: Option<Cause>) {
        if self.losing.get(&service).map(|(_, cause)| cause) == cause.as_ref() {
            return;
        }
        let now_ms = self.now_ms();
        let subject = self.model.workloads.len() + service;
        if let Some((since_ms, ended)) = self.losing.remove(&service)
            && self.courses[subject].add_lost_requests(&ended, now_ms - since_ms)
        {
            let seconds = (now_ms - since_ms) as f64 / 1_000.0;
            let text = format!("some requests to {} have failed for {seconds:.1} s", self.model.subject(subject));
            self.note(Some(ended.workload), text);
        }
        self.losing.extend(cause.map(|cause| (service, (now_ms, cause))));
    }

    /// Returns the workloads that lack ready replicas, or have pods that a rollout should replace.
    pub(crate) fn incomplete(&self) -> Vec<usize> {
        if let Some(hook) = self.blocking_hook {
            return vec![hook];
        }
        let mut outdated = vec![0; self.model.workloads.len()];
        // Before an upgrade, the workloads that it does not change have their final version already.
        let is_outdated = |it: &Replica| {
            it.is_restarted || (it.version != self.version_of(it.workload) && self.version != Version::Previous)
        };
        for replica in self.replicas().filter(|it| is_outdated(it) && pod::is_active(&it.pod)) {
            outdated[replica.workload] += 1;
        }
        let is_incomplete = |&index: &usize| {
            let workload = &self.model.workloads[index];
            self.ready[index] < self.courses[index].wanted
                || (outdated[index] > 0 && workload.rolls() && outdated[index] > workload.partition())
        };
        (0..self.model.workloads.len()).filter(is_incomplete).collect()
    }

    /// Returns whether all workloads are complete, old pods are gone, and requests take the current routes.
    pub(crate) fn is_settled(&self) -> bool {
        let is_leaving = |it: &Replica| {
            let workload = &self.model.workloads[it.workload];
            let is_removed = workload.is_removed && workload.hook.is_none() && self.version != Version::Previous;
            (is_removed || it.pod.is_terminating()) && !self.traffic.down.contains(pod::node(&it.pod))
        };
        let is_quiet = Duration::from_nanos(self.world.now_ns() - self.progress_ns) >= SLICE_DELAY;
        is_quiet && self.traffic.is_settled() && self.incomplete().is_empty() && !self.replicas().any(is_leaving)
    }

    /// Returns whether no pod has made progress for longer than any timeout that could still expire.
    pub(crate) fn is_stalled(&self) -> bool {
        let quiet = Duration::from_nanos(self.world.now_ns() - self.progress_ns);
        let usual = REACTION + self.slowest + if self.has_webhook_failed { MAX_BACKOFF } else { Duration::ZERO };
        let timeout = || usual + self.replicas().map(|it| self.timeout_of(it)).max().unwrap_or_default();
        self.failed_pods > MAX_FAILED_PODS
            || quiet > MAX_WAIT
            || (quiet > usual.max(self.patience) && quiet > timeout())
    }

    /// Returns the time for which a lost node may keep a pod, or the volume that it waits for.
    fn timeout_of(&self, replica: &Replica) -> Duration {
        let pod = &replica.pod;
        if self.traffic.down.is_empty() || pod.is_terminating() {
            Duration::ZERO
        } else if self.traffic.down.contains(pod::node(pod)) {
            why::evidence::toleration(pod).unwrap_or_default().min(MAX_WAIT)
        } else if replica.stage == Stage::Bound && api::volume::claims_of(pod).next().is_some() {
            FORCED_DETACH + REACTION
        } else {
            Duration::ZERO
        }
    }
}

/// Returns the time from a change of an EndpointSlice until requests follow it.
pub(crate) fn lag(model: &Model) -> Duration {
    Duration::from_secs(model.settings.routing_lag_seconds.into())
}
