//! Keeps the daemons of a trial running on their hosts, injects faults, and collects the hosts' events.
//!
//! ```text
//! System: daemons ───┐                 start, lease, wipe, reboot
//!                    ├─▶ Supervisor ◀───────────────────────────────▶ hosts
//! the injector ──────┘       │         starts, exits, log lines, heals
//!                            └─▶ Observed
//! ```
//!
//! The supervisor never heals a fault: each host does so when the lease ends.

use crate::actions::Action;
use crate::clock::{Clock, SECOND};
use crate::daemon::{Daemon, NodeRuntime, Role, server_dir};
use crate::events::{EventKind, ProcessEvent};
use crate::injector::DueFault;
use crate::logs::{self, Event, LogEvent};
use crate::placement::Placement;
use crate::process::Error;
use crate::witness::Witness;
use faults::Ns;
use faults::aim::Host;
use hosts::{Change, Fault, Hosts, Lease, Signal, Victim};
use record::Panic;
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::{Duration, Instant};

/// Time after which a process that received SIGTERM counts as hung. Requests in progress take a few seconds at most.
const STOP_TIMEOUT: Duration = Duration::from_secs(30);

/// Delay before a process that exited is restarted, as an init system would do.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// Timeout for each startup step. Long enough for a machine that is emulated or is compiling at the same time.
const READY_TIMEOUT: Duration = Duration::from_secs(300);

/// Time after which a startup step says that it still waits. Most take a few seconds.
const SLOW_START: Duration = Duration::from_secs(30);

/// Interval between checks while the cluster starts or stops.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A process may still exit from a full disk this long after the disk has room again.
const FULL_DISK_GRACE_NS: Ns = 2 * SECOND;

/// The daemons and faults on all hosts of a trial. Dropping it closes the hosts.
pub(crate) struct Supervisor {
    /// The observer of each node's containerd.
    witnesses: Vec<Witness>,
    hosts: Hosts,
    placement: Placement,
    directory: PathBuf,
    clock: Clock,
    daemons: BTreeMap<String, Supervised>,
    /// The faults that hosts have not healed yet, by machine and lease, each with its id in the schedule.
    leases: BTreeMap<(usize, Lease), (u32, Fault)>,
    /// The machines that are down, each with the id of its fault.
    reboots: BTreeMap<usize, u32>,
    /// The last time at which the disk of a machine was known to be full.
    full_ns: BTreeMap<usize, Ns>,
    /// The running containers, by node and id.
    containers: BTreeSet<(u32, String)>,
    observed: Observed,
    /// Number of events that [`Supervisor::poll`] has returned.
    polled: usize,
}

/// Everything that the hosts reported.
#[derive(Debug, Default)]
pub(crate) struct Observed {
    pub(crate) events: Vec<ProcessEvent>,
    /// Panics, unexpected exits and slow stops.
    pub(crate) panics: Vec<Panic>,
}

struct Supervised {
    daemon: Daemon,
    machine: usize,
    is_running: bool,
    /// Time at which it is started, as soon as its machine is up.
    start_at: Option<Instant>,
    /// Time by which it must have ended after SIGTERM, and the id of the fault that sent the signal.
    stopping: Option<(Instant, Option<u32>)>,
    /// Time of its last event.
    last_event: Instant,
}

impl Supervisor {
    /// Takes over hosts whose logs go to `directory`.
    pub(crate) fn new(hosts: Hosts, placement: Placement, directory: &Path) -> Self {
        Self {
            witnesses: Vec::new(),
            hosts,
            placement,
            directory: directory.to_owned(),
            clock: Clock::begin(),
            daemons: BTreeMap::new(),
            leases: BTreeMap::new(),
            reboots: BTreeMap::new(),
            full_ns: BTreeMap::new(),
            containers: BTreeSet::new(),
            observed: Observed::default(),
            polled: 0,
        }
    }

    /// Returns the host of each server.
    pub(crate) fn servers(&self) -> Vec<hosts::Host> {
        self.placement.servers.iter().map(|machine| self.hosts.all()[*machine].clone()).collect()
    }

    /// Returns the host of each node.
    pub(crate) fn nodes(&self) -> Vec<hosts::Host> {
        self.placement.nodes.iter().map(|machine| self.hosts.all()[*machine].clone()).collect()
    }

    /// Starts a daemon, and does not wait for it.
    pub(crate) fn start(&mut self, daemon: Daemon) {
        let (name, machine, last_event) = (daemon.name.clone(), self.placement.machine(daemon.owner), Instant::now());
        self.hosts.all()[machine].start(&name, &daemon.command);
        self.daemons.insert(
            name,
            Supervised { daemon, machine, is_running: false, start_at: None, stopping: None, last_event },
        );
    }

    /// Waits until `find` returns something.
    ///
    /// # Errors
    /// Fails if that takes too long, or a daemon fails meanwhile.
    pub(crate) async fn until<T>(&mut self, what: &str, find: impl AsyncFn() -> Option<T>) -> Result<T, Error> {
        let begun = Instant::now();
        let mut is_announced = false;
        while begun.elapsed() < READY_TIMEOUT {
            if begun.elapsed() >= SLOW_START && !std::mem::replace(&mut is_announced, true) {
                let logs = self.directory.display();
                eprintln!("waiting up to {} s for {what}; the logs are in {logs}", READY_TIMEOUT.as_secs());
            }
            self.update()?;
            if let Some(Panic { host, message, .. }) = self.observed.panics.first() {
                let log = self.directory.join(format!("{host}.log"));
                return Err(Error::Start { name: host.clone(), cause: message.clone(), log });
            }
            if let Some(found) = find().await {
                return Ok(found);
            }
            rt::time::sleep(POLL_INTERVAL).await;
        }
        Err(Error::Nothing { what: what.to_owned(), after: READY_TIMEOUT })
    }

    /// Starts the clock of the trial, and observes the nodes' runtimes. Everything before is recorded at time 0.
    pub(crate) fn begin(&mut self, runtimes: &[NodeRuntime]) -> Result<Clock, Error> {
        self.clock = Clock::begin();
        self.observed.events.sort_by_key(|event| event.at_ns);
        self.observed.events.iter_mut().for_each(|event| event.at_ns = 0);
        for (host, runtime) in self.nodes().into_iter().zip(runtimes) {
            self.witnesses.push(Witness::start(host, &runtime.socket, self.clock)?);
        }
        Ok(self.clock)
    }

    /// Returns the owners and names of the daemons that faults can target.
    pub(crate) fn victims(&self) -> Vec<(Host, String)> {
        let affected = self.daemons.iter().filter(|(_, it)| it.daemon.role != Role::Support);
        affected.map(|(name, it)| (it.daemon.owner, name.clone())).collect()
    }

    pub(crate) fn has_containers(&self, node: u32) -> bool {
        self.containers.iter().any(|(of, _)| *of == node)
    }

    /// Returns the machines that are rebooting.
    pub(crate) fn down(&self) -> BTreeSet<usize> {
        self.reboots.keys().copied().collect()
    }

    /// Returns the ids of the faults that are still in force.
    pub(crate) fn unhealed(&self) -> BTreeSet<u32> {
        let stops = self.daemons.values().filter_map(|it| it.stopping?.1);
        self.leases.values().map(|(fault, _)| *fault).chain(self.reboots.values().copied()).chain(stops).collect()
    }

    /// Sends the actions of a fault to the machines that are up.
    pub(crate) fn inject(&mut self, DueFault { fault: id, for_ns, actions }: DueFault) {
        let (now, duration) = (Instant::now(), Duration::from_nanos(for_ns));
        for (machine, action) in actions {
            if self.reboots.contains_key(&machine) {
                continue;
            }
            let host = &self.hosts.all()[machine];
            match action {
                Action::Lease(fault) => {
                    if let Fault::Stop(name) = &fault
                        && let Some(it) = self.daemons.get_mut(name).filter(|it| it.is_running)
                    {
                        it.stopping.get_or_insert((now + STOP_TIMEOUT, Some(id)));
                    }
                    self.leases.insert((machine, host.lease(&fault, duration)), (id, fault));
                }
                Action::Wipe => host.wipe(&server_dir(host)),
                Action::Reboot => {
                    host.reboot();
                    self.reboots.insert(machine, id);
                    for it in self.daemons.values_mut().filter(|it| it.machine == machine) {
                        (it.start_at, it.stopping) = (Some(now + duration), None);
                    }
                }
            }
        }
    }

    /// Handles the hosts' reports, and returns the events since the last call.
    ///
    /// # Errors
    /// Fails if a host is lost or could not carry out a request.
    pub(crate) fn poll(&mut self) -> Result<&[ProcessEvent], Error> {
        self.update()?;
        let from = std::mem::replace(&mut self.polled, self.observed.events.len());
        Ok(&self.observed.events[from..])
    }

    /// Checks that the daemons end after SIGTERM, agents first, and closes the hosts.
    pub(crate) async fn stop(mut self) -> Result<Observed, Error> {
        let judged = self.daemons.iter().filter(|(_, it)| !it.daemon.may_exit);
        let judged: BTreeSet<(Host, String)> = judged.map(|(name, it)| (it.daemon.owner, name.clone())).collect();
        for (_, name) in judged.iter().rev() {
            if let Some(it) = self.daemons.get_mut(name).filter(|it| it.is_running) {
                self.hosts.all()[it.machine].signal(name, Signal::Term);
                it.stopping = Some((Instant::now() + STOP_TIMEOUT, None));
            }
            while self.daemons[name].stopping.is_some() {
                rt::time::sleep(POLL_INTERVAL).await;
                self.update()?;
            }
        }
        drop(self.witnesses);
        self.hosts.close()?;
        Ok(self.observed)
    }

    fn update(&mut self) -> Result<(), Error> {
        let full = self.leases.iter().filter(|(_, (_, fault))| *fault == Fault::FullDisk);
        self.full_ns.extend(full.map(|((machine, _), _)| (*machine, self.clock.now_ns())));
        for machine in 0..self.hosts.all().len() {
            for event in self.hosts.all()[machine].events() {
                self.handle(machine, event.at, event.change)?;
            }
        }
        let witnessed: Vec<_> = self.witnesses.iter().map(Witness::take_events).collect();
        for (node, events) in (0..).zip(witnessed) {
            for (at_ns, event) in events {
                self.record(at_ns, Host::Node(node), EventKind::Logged(event));
            }
        }
        self.enforce_deadlines();
        Ok(())
    }

    fn handle(&mut self, machine: usize, at: Instant, change: Change) -> Result<(), Error> {
        match change {
            Change::Started { process } => {
                self.daemons.entry(process.clone()).and_modify(|it| it.is_running = true);
                self.record_of(&process, at, EventKind::Started);
            }
            Change::Line { process, text } if logs::is_panic(&text) => self.fail(&process, at, text),
            Change::Line { process, text } => {
                if let Some(entry) = logs::parse(&text) {
                    let logged = self.hosts.all()[machine].instant_of(entry.wall_ns, at).min(at);
                    self.record_of(&process, logged, EventKind::Logged(entry.what));
                }
            }
            Change::Ended { process, status, expected } => self.ended(&process, at, status, expected),
            Change::Injected(_) => {}
            Change::Healed(lease) => drop(self.leases.remove(&(machine, lease))),
            Change::Down => {
                self.leases.retain(|(of, _), _| *of != machine);
                if let Some(node) = self.placement.node_on(machine) {
                    self.containers.retain(|(of, _)| *of != node);
                    self.record(self.clock.of(at), Host::Node(node), EventKind::Rebooted);
                }
            }
            Change::Up => self.reboots.retain(|of, _| *of != machine),
            Change::Failed(cause) => return Err(Error::Host { host: self.placement.names[machine].clone(), cause }),
        }
        Ok(())
    }

    fn ended(&mut self, name: &str, at: Instant, status: ExitStatus, expected: bool) {
        self.record_of(name, at, EventKind::Ended);
        let Some(it) = self.daemons.get_mut(name) else { return };
        (it.is_running, it.stopping) = (false, None);
        if !expected {
            it.start_at.get_or_insert(at + RESTART_DELAY);
        }
        let full_ns = self.full_ns.get(&it.machine).filter(|_| it.daemon.owner.member().is_some());
        let is_disk_full = full_ns.is_some_and(|full_ns| self.clock.of(at) <= full_ns + FULL_DISK_GRACE_NS);
        if let Some(message) = exit_failure(status, expected, is_disk_full) {
            self.fail(name, at, message);
        }
    }

    /// Starts the daemons that are due, and kills those that ignore SIGTERM. Time during a pause does not count.
    fn enforce_deadlines(&mut self) {
        let (now, mut hung) = (Instant::now(), Vec::new());
        for (name, it) in self.daemons.iter_mut().filter(|(_, it)| !self.reboots.contains_key(&it.machine)) {
            let host = &self.hosts.all()[it.machine];
            if it.start_at.take_if(|at| *at <= now).is_some() {
                host.start(name, &it.daemon.command);
            }
            let Some((deadline, _)) = &mut it.stopping else { continue };
            if self.leases.values().any(|(_, fault)| *fault == Fault::Pause(Victim::Process(name.clone()))) {
                *deadline = now + STOP_TIMEOUT;
            } else if *deadline <= now {
                // Kills it through a zero-length fault lease instead of a signal, so that the host restarts it.
                host.lease(&Fault::Kill(Victim::Process(name.clone())), Duration::ZERO);
                it.stopping = None;
                hung.push(name.clone());
            }
        }
        for name in hung {
            self.fail(&name, now, format!("it had not ended {} s after SIGTERM", STOP_TIMEOUT.as_secs()));
        }
    }

    /// Records an event of a main daemon. Its events keep their order, whatever its host's clock does.
    fn record_of(&mut self, name: &str, at: Instant, what: EventKind) {
        let Some(it) = self.daemons.get_mut(name).filter(|it| it.daemon.role == Role::Main) else { return };
        it.last_event = it.last_event.max(at);
        let (at_ns, owner) = (self.clock.of(it.last_event), it.daemon.owner);
        self.record(at_ns, owner, what);
    }

    fn record(&mut self, at_ns: Ns, host: Host, what: EventKind) {
        if let (Host::Node(node), EventKind::Logged(LogEvent::Container { event, id, .. })) = (host, &what) {
            match event {
                Event::Started | Event::Adopted => drop(self.containers.insert((node, id.clone()))),
                Event::Exited(_) => drop(self.containers.remove(&(node, id.clone()))),
                Event::Signalled { .. } => {}
            }
        }
        self.observed.events.push(ProcessEvent { at_ns, host, what });
    }

    fn fail(&mut self, name: &str, at: Instant, message: String) {
        if self.daemons.get(name).is_some_and(|it| !it.daemon.may_exit) {
            self.observed.panics.push(Panic { at_ns: self.clock.of(at), host: name.to_owned(), message });
        }
    }
}

/// Describes an exit if it fails the trial. It is `expected` if the trial sent a signal.
fn exit_failure(status: ExitStatus, expected: bool, is_disk_full: bool) -> Option<String> {
    // A process that is still starting has no handler yet, so SIGTERM ends it too.
    let signals = [rustix::process::Signal::TERM, rustix::process::Signal::KILL].map(|it| Some(it.as_raw()));
    let has_obeyed = expected && (status.success() || signals.contains(&status.signal()));
    // A server that cannot create its files may give up with an error.
    if has_obeyed || (is_disk_full && status.code() == Some(1)) {
        return None;
    }
    Some(format!("it ended {} with {status}", if expected { "after SIGTERM" } else { "by itself" }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use hosts::{Command, Inventory, Needs};

    /// Runs a script as a server under these faults until it has started twice. Returns the failures.
    fn failures_until_restart(script: &str, faults: Vec<Fault>) -> Vec<String> {
        let directory = tempfile::tempdir().unwrap();
        let inventory = Inventory::Loopback(vec!["s1".to_owned()]);
        let hosts = hosts::check(&inventory, &Needs::default()).unwrap().open(directory.path()).unwrap();
        let mut supervisor = Supervisor::new(hosts, Placement::of(&inventory), directory.path());
        let command = Command::new("/bin/sh").args(["-c", script]);
        supervisor.start(Daemon {
            name: "s1".to_owned(),
            owner: Host::Member(0),
            command,
            role: Role::Main,
            may_exit: false,
        });
        let actions = faults.into_iter().map(|fault| (0, Action::Lease(fault))).collect();
        supervisor.inject(DueFault { fault: 7, for_ns: 1_000_000, actions });
        let (begun, mut events) = (Instant::now(), Vec::new());
        while events.len() < 3 || !supervisor.unhealed().is_empty() {
            assert!(begun.elapsed() < READY_TIMEOUT, "{events:?}");
            events.extend(supervisor.poll().unwrap().iter().map(|event| event.what.clone()));
            std::thread::sleep(POLL_INTERVAL);
        }
        assert_eq!(events[..3], [EventKind::Started, EventKind::Ended, EventKind::Started]);
        supervisor.hosts.close().unwrap();
        supervisor.observed.panics.into_iter().map(|panic| panic.message).collect()
    }

    #[test]
    #[ignore = "needs python3"]
    fn a_killed_daemon_returns_when_the_lease_ends() {
        let kill = Fault::Kill(Victim::Process("s1".to_owned()));
        assert_eq!(failures_until_restart("exec sleep 600", vec![kill]), [""; 0]);
    }

    #[test]
    #[ignore = "needs python3"]
    fn a_daemon_that_exits_fails_the_trial_and_is_restarted() {
        assert_eq!(failures_until_restart("exit 3", Vec::new())[0], "it ended by itself with exit status: 3");
    }

    #[test]
    fn an_exit_is_tolerated_only_after_a_signal_or_a_full_disk() {
        // The exit codes 0, 1 and 3, SIGKILL and SIGSEGV.
        let statuses = [0, 1 << 8, 3 << 8, 9, 11].map(ExitStatus::from_raw);
        let excluded = |expected, is_disk_full| statuses.map(|it| exit_failure(it, expected, is_disk_full).is_none());
        assert_eq!(excluded(false, false), [false; 5]);
        assert_eq!(excluded(true, false), [true, false, false, true, false]);
        assert_eq!(excluded(false, true), [false, true, false, false, false]);
    }
}
