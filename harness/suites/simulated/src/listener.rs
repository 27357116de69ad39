//! The `tracing` subscriber through which a trial observes product code.
//!
//! It receives the events of crate `mark` and warnings, and writes what servers and agents log by default to their
//! [log streams](rt::log). Everything else is disabled at its call site and costs one load.

use crate::application::Application;
use crate::effects::Host;
use crate::observer::{Lead, Observer};
use faults::injector::{Effect, Sign};
use faults::{Actor, Ns};
use record::{ClusterEvent, Container};
use simulator::{HostId, World};
use std::fmt::{Debug, Write as _};
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;
use tracing::field::{Field, Visit};
use tracing::subscriber::DefaultGuard;
use tracing::{Event, Level, Metadata};

/// Receives the events of all processes of a trial.
pub struct Listener {
    pub(crate) world: World,
    /// The members' hosts, by index.
    pub(crate) members: Vec<HostId>,
    /// The nodes' hosts, by index.
    pub(crate) nodes: Vec<HostId>,
    pub(crate) observer: Arc<Mutex<Observer>>,
    /// Notified when a member is about to propose a compaction.
    pub(crate) compaction: Arc<Notify>,
    /// Notifies the fault injector of a host's event. Faults that wait for an effect are injected before this returns,
    /// and so before the process that triggered them continues.
    pub(crate) notify_storm: Box<NotifyStorm>,
    pub(crate) application: Option<Arc<dyn Application>>,
}

/// A callback with the time, the host and its event.
pub(crate) type NotifyStorm = dyn Fn(Ns, Host, Sign<'_>) + Send + Sync;

impl Listener {
    /// Creates a listener that only observes.
    pub fn without_faults(
        world: World,
        members: Vec<HostId>,
        nodes: Vec<HostId>,
        observer: Arc<Mutex<Observer>>,
    ) -> Self {
        let notify_storm = Box::new(|_, _, _: Sign<'_>| {});
        Self { world, members, nodes, observer, compaction: Arc::default(), notify_storm, application: None }
    }

    /// Receives the events of this thread, until the guard is dropped.
    pub fn listen(self) -> DefaultGuard {
        simcluster::listen(|metadata| wanted(metadata) || is_logged(metadata), move |event| self.handle(event))
    }

    fn handle(&self, event: &Event<'_>) {
        let at_ns = self.world.now_ns();
        let host = World::current_host();
        let number = |hosts: &[HostId]| {
            let at = hosts.iter().position(|other| Some(*other) == host)?;
            u32::try_from(at).ok()
        };
        let member = number(&self.members);
        let from = || member.map(Host::Member).or_else(|| number(&self.nodes).map(Host::Node));
        let mut observer = rt::lock(&self.observer);
        match event.metadata().target() {
            _ if observer.auditing => {}
            mark::MARK => {
                let text = Text::of(event);
                observer.mark(at_ns, member, &text);
                drop(observer);
                if let Some(from) = from() {
                    (self.notify_storm)(at_ns, from, Sign::Mark(&text));
                }
            }
            mark::LEAD => {
                let mut fields = LeadershipEvent::default();
                event.record(&mut fields);
                if let (Some(lead), Some(member)) = (fields.lead(), member) {
                    observer.lead(at_ns, member, lead);
                }
                match fields.compaction {
                    Some(Compaction::Asked) => self.compaction.notify_one(),
                    Some(Compaction::Done) => {
                        observer.record_event(ClusterEvent::Compacts { at_ns, revision: fields.revision })
                    }
                    None => {}
                }
                if let (Some(leads), Some(member)) = (fields.elected, member) {
                    observer.record_event(ClusterEvent::Elected {
                        at_ns,
                        member,
                        lease: fields.lease,
                        epoch: fields.epoch,
                        leads,
                    });
                }
            }
            mark::EFFECT => {
                // Events of a process that a fault ended in the middle of a step do not count.
                let runs = host.is_some_and(|host| self.world.is_running(host));
                let Some(from) = from().filter(|_| runs) else { return };
                let mut fields = ComponentEvent::default();
                event.record(&mut fields);
                let effect = fields.effect();
                if let Some(member) = member {
                    observer.effect(at_ns, member);
                    if effect.before {
                        let ComponentEvent { controller, key, .. } = fields;
                        observer.record_event(ClusterEvent::Effect { at_ns, member, controller, key });
                    }
                }
                drop(observer);
                (self.notify_storm)(at_ns, from, Sign::Effect(effect));
            }
            mark::WRITE => {
                let mut writer = Writer::default();
                event.record(&mut writer);
                observer.wrote(writer.revision, &writer.user, &writer.agent, writer.epoch);
            }
            mark::CONTAINER => {
                let mut fields = ComponentEvent::default();
                event.record(&mut fields);
                if let Some(application) = &self.application
                    && matches!(fields.event.as_str(), "signalled" | "exited")
                {
                    application.container_stopped(&fields.pod_uid, &fields.container);
                }
                if let Some(node) = number(&self.nodes)
                    && let Some(cluster_event) = fields.cluster_event(at_ns, node, |id| observer.runs(node, id))
                {
                    observer.record_event(cluster_event);
                }
            }
            target => {
                let warning = Warning::of(event);
                let is_of_product = member.or(number(&self.nodes)).is_some();
                if wanted(event.metadata()) {
                    observer.warned(at_ns, member, &warning);
                }
                if target == client::INVALID_WRITE && is_of_product {
                    observer.record_event(ClusterEvent::InvalidWrite { at_ns, warning: warning.clone() });
                }
                drop(observer);
                if is_of_product && is_logged(event.metadata()) {
                    rt::log::write(warning + "\n");
                }
            }
        }
    }
}

fn wanted(metadata: &Metadata<'_>) -> bool {
    match metadata.target() {
        mark::MARK | mark::LEAD | mark::EFFECT | mark::WRITE | mark::CONTAINER => true,
        _ => metadata.is_event() && *metadata.level() <= Level::WARN,
    }
}

/// Returns whether the program's default filter lets an event of the product through.
fn is_logged(metadata: &Metadata<'_>) -> bool {
    metadata.is_event() && *metadata.level() <= Level::INFO && !metadata.target().starts_with("madsim")
}

/// Passes the events of this thread to `handle`, until the guard is dropped.
pub(crate) fn listen(handle: impl Fn(&Event<'_>) + Send + Sync + 'static) -> DefaultGuard {
    simcluster::listen(wanted, handle)
}

/// An event that concerns every kind of trial.
pub(crate) enum CommonEvent {
    Mark(String),
    Warning(String),
}

impl CommonEvent {
    pub(crate) fn of(event: &Event<'_>) -> Option<Self> {
        match event.metadata().target() {
            mark::MARK => Some(Self::Mark(Text::of(event))),
            mark::LEAD | mark::EFFECT | mark::WRITE | mark::CONTAINER => None,
            _ => Some(Self::Warning(Warning::of(event))),
        }
    }
}

/// The fields of [`mark::wrote`].
#[derive(Default)]
struct Writer {
    revision: i64,
    user: String,
    agent: String,
    epoch: String,
}

impl Visit for Writer {
    fn record_i64(&mut self, _: &Field, revision: i64) {
        self.revision = revision;
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        value.clone_into(match field.name() {
            "user" => &mut self.user,
            "epoch" => &mut self.epoch,
            _ => &mut self.agent,
        });
    }

    fn record_debug(&mut self, _: &Field, _: &dyn Debug) {}
}

/// The text of a mark.
#[derive(Default)]
struct Text {
    mark: String,
}

impl Text {
    fn of(event: &Event<'_>) -> String {
        let mut text = Self::default();
        event.record(&mut text);
        text.mark
    }
}

impl Visit for Text {
    fn record_str(&mut self, field: &Field, value: &str) {
        if field.name() == "mark" {
            value.clone_into(&mut self.mark);
        }
    }

    fn record_debug(&mut self, _: &Field, _: &dyn Debug) {}
}

/// An event about leadership or compaction.
#[derive(Default)]
struct LeadershipEvent {
    what: Option<LeadershipChange>,
    term: u64,
    index: u64,
    entry_term: u64,
    /// True if a process now holds a Lease, false if it no longer does.
    elected: Option<bool>,
    lease: String,
    epoch: i64,
    /// A compaction of the history before `revision`.
    compaction: Option<Compaction>,
    revision: i64,
}

enum Compaction {
    Asked,
    Done,
}

enum LeadershipChange {
    Leads,
    StepsDown,
    Commits,
}

impl LeadershipEvent {
    fn lead(&self) -> Option<Lead> {
        let LeadershipEvent { term, index, entry_term, .. } = *self;
        Some(match self.what.as_ref()? {
            LeadershipChange::Leads => Lead::Leads { term },
            LeadershipChange::StepsDown => Lead::StepsDown { term },
            LeadershipChange::Commits => Lead::Commits { term, index, entry_term },
        })
    }
}

impl Visit for LeadershipEvent {
    fn record_u64(&mut self, field: &Field, value: u64) {
        match field.name() {
            "term" => self.term = value,
            "index" => self.index = value,
            "entry_term" => self.entry_term = value,
            _ => {}
        }
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        match field.name() {
            "transitions" => self.epoch = value,
            "revision" => self.revision = value,
            _ => {}
        }
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        if field.name() == "lease" {
            value.clone_into(&mut self.lease);
        }
        if field.name() == "lead" {
            self.compaction = match value {
                "compacts" => Some(Compaction::Asked),
                "compacted" => Some(Compaction::Done),
                _ => None,
            };
            self.elected = match value {
                "elected" => Some(true),
                "unelected" => Some(false),
                _ => None,
            };
            self.what = match value {
                "leads" => Some(LeadershipChange::Leads),
                "steps down" => Some(LeadershipChange::StepsDown),
                "commits" => Some(LeadershipChange::Commits),
                _ => None,
            };
        }
    }

    fn record_debug(&mut self, _: &Field, _: &dyn Debug) {}
}

/// An event about a write of a controller or about a container.
#[derive(Default)]
struct ComponentEvent {
    event: String,
    phase: String,
    controller: String,
    key: String,
    pod_uid: String,
    container: String,
    id: String,
    address: String,
    code: i32,
    signal: String,
    /// Number of a write in its plan.
    index: u64,
}

impl ComponentEvent {
    fn effect(&self) -> Effect {
        let of = match &*self.controller {
            "kubelet" => Actor::Agent,
            "kube-proxy" => Actor::Proxy,
            "scheduler" => Actor::Scheduler,
            _ => Actor::ControlPlane,
        };
        Effect { of, index: self.index, before: self.phase == "before" }
    }

    fn cluster_event(self, at_ns: Ns, node: u32, runs: impl Fn(&str) -> bool) -> Option<ClusterEvent> {
        let address = self.address.parse().ok();
        let container = Container { at_ns, node, pod_uid: self.pod_uid, name: self.container, id: self.id, address };
        match self.event.as_str() {
            "started" => Some(ClusterEvent::Started(container)),
            "exited" if runs(&container.id) => Some(ClusterEvent::Exited { container, code: self.code }),
            "signalled" => Some(ClusterEvent::Signalled { container, kill: self.signal == "SIGKILL" }),
            "adopted" if !runs(&container.id) => Some(ClusterEvent::Started(container)),
            // Adopted and probed containers keep running, and an exit may be reported twice.
            _ => None,
        }
    }
}

impl Visit for ComponentEvent {
    fn record_u64(&mut self, field: &Field, value: u64) {
        if field.name() == "index" {
            self.index = value;
        }
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        if field.name() == "code" {
            self.code = i32::try_from(value).unwrap_or(i32::MAX);
        }
    }

    fn record_str(&mut self, field: &Field, value: &str) {
        let text = match field.name() {
            "container" => &mut self.event,
            "phase" => &mut self.phase,
            "controller" => &mut self.controller,
            "key" => &mut self.key,
            "pod_uid" => &mut self.pod_uid,
            "name" => &mut self.container,
            "id" => &mut self.id,
            "address" => &mut self.address,
            "signal" => &mut self.signal,
            _ => return,
        };
        value.clone_into(text);
    }

    fn record_debug(&mut self, _: &Field, _: &dyn Debug) {}
}

/// A warning formatted as one line: its message, then its fields.
struct Warning(String);

impl Warning {
    fn of(event: &Event<'_>) -> String {
        let mut warning = Self(format!("{}:", event.metadata().target()));
        event.record(&mut warning);
        warning.0
    }
}

impl Visit for Warning {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        // Writing to a string cannot fail.
        let _ = match field.name() {
            "message" => write!(self.0, " {value:?}"),
            name => write!(self.0, " {name}={value:?}"),
        };
        while let Some(at) = self.0.find('\n') {
            self.0.replace_range(at..=at, " ");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::effects::Topology;
    use std::net::Ipv4Addr;

    #[test]
    fn a_process_that_dies_at_an_effect_emits_nothing_after_it() {
        let seen = simulator::run(simulator::Config::default(), |world: World| async move {
            let host = world.add_host("s1", Ipv4Addr::new(10, 0, 0, 1).into());
            let topology = Topology { members: 1, client_hosts: 0, nodes: 0 };
            let observer = Arc::new(Mutex::new(Observer::new(topology, false)));
            let killer = world.clone();
            let listener = Listener {
                application: None,
                world: world.clone(),
                members: vec![host],
                nodes: vec![],
                observer: observer.clone(),
                compaction: Arc::default(),
                notify_storm: Box::new(move |_, _, sign| {
                    if sign == Sign::Effect(Effect { of: Actor::ControlPlane, index: 1, before: false }) {
                        killer.kill(host);
                    }
                }),
            };
            let _listening = listener.listen();
            let process = || async {
                for index in 0..4 {
                    mark::effect("controller", "key", index, true);
                    mark::effect("controller", "key", index, false);
                }
                std::future::pending().await
            };
            world.start(host, move || Box::pin(process()));
            world.sleep_ns(1_000).await;
            assert!(!world.is_running(host));
            rt::lock(&observer).take_judged().archives.cluster_events.all().len()
        });
        assert_eq!(seen, Ok(2), "the two effects before");
    }
}
