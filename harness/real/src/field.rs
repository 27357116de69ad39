//! Controls the processes of a trial as the active faults demand, and collects what they log.
//!
//! ```text
//! Storm::wanted ──▶ Field ── SIGKILL, SIGTERM, SIGSTOP, SIGCONT, start ──▶ processes ── logs ──▶ Field ──▶ happenings
//!                     └──── SIGKILL, SIGSTOP, SIGCONT ──▶ nodes' containerds ── Witness ──▶ │
//! ```

use crate::clock::Clock;
use crate::containerd::{Ailment, Containerd};
use crate::logs::{Event, LogEvent, LogUpdate, Tail};
use crate::network::Network;
use crate::process::{Error, Process};
use crate::storm::{Down, Senses, Storm, Wanted};
use crate::story::{Happened, ProcessEvent};
use crate::witness::Witness;
use faults::Ns;
use faults::aim::Host;
use record::Panic;
use rustix::process::Signal;
use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;

/// Time after which a process that received SIGTERM counts as hung. Requests in progress take a few seconds at most.
const STOP_WITHIN_NS: Ns = 30_000_000_000;

/// Time until a process that ended by itself is started again, as an init system would do.
const RESTART_NS: Ns = 1_000_000_000;

/// All processes of a trial.
pub(crate) struct Field {
    clock: Clock,
    runners: BTreeMap<Host, Runner>,
    runtimes: BTreeMap<u32, NodeRuntime>,
    /// The network that connects the processes, if it supports partitions.
    network: Option<Network>,
    heard: Observed,
}

/// Everything observed about the processes.
#[derive(Debug, Default)]
pub(crate) struct Observed {
    pub(crate) happenings: Vec<ProcessEvent>,
    /// Panics and unexpected exits.
    pub(crate) panics: Vec<Panic>,
    /// The longest time that a process took to end after SIGTERM, and the name of that process.
    pub(crate) slowest_stop: Option<(Ns, String)>,
    /// The member that last reported that it leads.
    leader: Option<u32>,
    /// Running containers, by node and id.
    running: BTreeSet<(u32, String)>,
}

struct Runner {
    process: Process,
    tail: Tail,
    paused: bool,
    /// Time of the SIGTERM, or of the last moment at which the process was still paused after it.
    asked_ns: Option<Ns>,
    /// Time at which it ended by itself.
    failed_ns: Option<Ns>,
}

/// The containerd next to a node's agent.
struct NodeRuntime {
    containerd: Containerd,
    witness: Witness,
    ails: Option<Ailment>,
}

impl Field {
    /// Returns a field of processes that are not started yet.
    pub(crate) fn new(processes: impl IntoIterator<Item = (Host, Process)>, network: Option<Network>) -> Self {
        let runner =
            |process| Runner { process, tail: Tail::default(), paused: false, asked_ns: None, failed_ns: None };
        let runners = processes.into_iter().map(|(host, process)| (host, runner(process))).collect();
        Self { clock: Clock::begin(), runners, runtimes: BTreeMap::new(), network, heard: Observed::default() }
    }

    /// Adds a node's containerd, to inject faults into it and observe it from now on.
    pub(crate) fn watch(&mut self, node: u32, containerd: Containerd) {
        let witness = Witness::start(containerd.clone());
        self.runtimes.insert(node, NodeRuntime { containerd, witness, ails: None });
    }

    /// Starts the clock of the trial. Everything that happened before is recorded at time 0.
    pub(crate) fn begin(&mut self) -> Clock {
        self.clock = Clock::begin();
        self.heard.happenings.iter_mut().for_each(|happening| happening.at_ns = 0);
        self.clock
    }

    /// Starts a process that is not running.
    ///
    /// # Errors
    /// Fails if it cannot be started.
    pub(crate) fn start(&mut self, host: Host) -> Result<(), Error> {
        match self.runners.get_mut(&host) {
            Some(runner) => runner.start(host, self.clock.now_ns(), &mut self.heard),
            None => Ok(()),
        }
    }

    /// Checks that no process has ended.
    ///
    /// # Errors
    /// Fails with the first that has.
    pub(crate) fn check(&mut self) -> Result<(), Error> {
        self.runners.values_mut().try_for_each(|runner| runner.process.check())
    }

    /// Reads all logs, starts and ends faults, and brings all processes into the state that the active faults demand.
    ///
    /// # Errors
    /// Fails if a log cannot be read or a process cannot be started.
    pub(crate) fn advance(&mut self, storm: &mut Storm, at_work: impl Fn(u32) -> bool) -> Result<(), Error> {
        self.listen(|at_ns, member, mark| storm.said(at_ns, member, mark))?;
        let Self { clock, runners, runtimes, network, heard } = self;
        let busy = |host| match host {
            Host::Member(member) => at_work(member),
            Host::Node(node) => heard.running.range((node, String::new())..(node + 1, String::new())).next().is_some(),
            Host::Client(_) => false,
        };
        let runs = |host| runners.get(&host).is_some_and(|runner| runner.process.is_running());
        storm.advance(clock.now_ns(), &Senses { leader: heard.leader, busy: &busy, runs: &runs });
        if let Some(network) = network {
            network.cut(storm.cut())?;
        }
        for (node, runtime) in runtimes {
            runtime.become_as(storm.wanted(Host::Node(*node)).runtime);
        }
        runners.iter_mut().try_for_each(|(host, runner)| {
            let wanted = storm.wanted(*host);
            runner.become_as(*host, wanted, *clock, heard)
        })
    }

    /// Reads all new log lines, and calls `marked` for each mark that a member emitted.
    fn listen(&mut self, mut marked: impl FnMut(Ns, u32, &str)) -> Result<(), Error> {
        for (host, runner) in &mut self.runners {
            let log = runner.process.log();
            let news = runner.tail.news(log).map_err(Error::machine(format!("{} cannot be read", log.display())))?;
            self.heard.hear(*host, runner.process.name(), news, self.clock, &mut marked);
        }
        for (node, runtime) in &self.runtimes {
            let news = LogUpdate { said: runtime.witness.news(), panics: Vec::new() };
            self.heard.hear(Host::Node(*node), "containerd", news, self.clock, &mut marked);
        }
        Ok(())
    }

    /// Sends SIGTERM to all processes, agents first, waits for each, and returns all observations.
    ///
    /// # Errors
    /// Fails if a log cannot be read.
    pub(crate) fn stop(mut self) -> Result<Observed, Error> {
        for (host, runner) in self.runners.iter_mut().rev().filter(|(_, runner)| runner.process.is_running()) {
            runner.pause(false);
            runner.process.ask_to_end();
            let asked_ns = self.clock.now_ns();
            let status = runner.process.wait(std::time::Duration::from_nanos(STOP_WITHIN_NS));
            self.heard.ended(*host, runner.process.name(), status, asked_ns, self.clock.now_ns());
        }
        self.listen(|_, _, _| {})?;
        Ok(self.heard)
    }
}

impl NodeRuntime {
    fn become_as(&mut self, wanted: Option<Ailment>) {
        match wanted {
            Some(ailment) => self.containerd.strike(ailment),
            None if self.ails.is_some() => self.containerd.heal(),
            None => {}
        }
        self.ails = wanted;
    }
}

impl Runner {
    fn start(&mut self, host: Host, at_ns: Ns, heard: &mut Observed) -> Result<(), Error> {
        self.process.start()?;
        (self.asked_ns, self.failed_ns) = (None, None);
        heard.happenings.push(ProcessEvent { at_ns, host, what: Happened::Began });
        Ok(())
    }

    fn pause(&mut self, paused: bool) {
        if paused == self.paused || !self.process.is_running() {
            return;
        }
        self.paused = paused;
        if paused {
            self.process.pause();
        } else {
            self.process.resume();
        }
    }

    fn become_as(&mut self, host: Host, wanted: Wanted, clock: Clock, heard: &mut Observed) -> Result<(), Error> {
        if let Some(status) = self.process.ended() {
            let now_ns = clock.now_ns();
            match self.asked_ns.take() {
                Some(asked_ns) => heard.ended(host, self.process.name(), Some(status), asked_ns, now_ns),
                None => {
                    self.failed_ns = Some(now_ns);
                    heard.failed(host, self.process.name(), now_ns, format!("it ended by itself: {status}"));
                }
            }
            self.paused = false;
        }
        match wanted.down {
            Some(Down::Killed) => self.kill(host, clock, heard),
            Some(Down::Asked) => self.end(host, clock, heard),
            None if !self.process.is_running() => {
                let now_ns = clock.now_ns();
                if self.failed_ns.is_none_or(|failed_ns| failed_ns + RESTART_NS <= now_ns) {
                    self.start(host, now_ns, heard)?;
                }
            }
            None => {}
        }
        self.pause(wanted.paused);
        Ok(())
    }

    fn kill(&mut self, host: Host, clock: Clock, heard: &mut Observed) {
        if self.process.is_running() {
            self.process.kill();
            (self.asked_ns, self.paused) = (None, false);
            heard.happenings.push(ProcessEvent { at_ns: clock.now_ns(), host, what: Happened::Ended });
        }
    }

    /// Sends SIGTERM once, and kills the process if it takes too long. Time during which it is paused does not count.
    fn end(&mut self, host: Host, clock: Clock, heard: &mut Observed) {
        let now_ns = clock.now_ns();
        match self.asked_ns {
            None if self.process.is_running() => {
                self.process.ask_to_end();
                self.asked_ns = Some(now_ns);
            }
            Some(_) if self.paused => self.asked_ns = Some(now_ns),
            Some(asked_ns) if now_ns >= asked_ns + STOP_WITHIN_NS => {
                self.process.kill();
                self.asked_ns = None;
                heard.ended(host, self.process.name(), None, asked_ns, now_ns);
            }
            Some(_) | None => {}
        }
    }
}

impl Observed {
    fn hear(&mut self, host: Host, name: &str, news: LogUpdate, clock: Clock, marked: &mut impl FnMut(Ns, u32, &str)) {
        for line in news.panics {
            let at_ns = clock.now_ns();
            self.panics.push(Panic { at_ns, host: name.to_owned(), message: line });
        }
        for said in news.said {
            let at_ns = clock.of_wall(said.wall_ns);
            match (host, &said.what) {
                (Host::Member(member), LogEvent::Mark(mark)) => marked(at_ns, member, mark),
                (Host::Member(member), LogEvent::Leads { leads: true, .. }) => self.leader = Some(member),
                (Host::Node(node), LogEvent::Container { event, id, .. }) => self.container(node, *event, id),
                // Only the record needs these.
                (Host::Node(_) | Host::Client(_), LogEvent::Mark(_) | LogEvent::Leads { .. })
                | (Host::Member(_), LogEvent::Leads { leads: false, .. })
                | (Host::Member(_) | Host::Client(_), LogEvent::Container { .. })
                | (
                    _,
                    LogEvent::Commits { .. }
                    | LogEvent::Elected { .. }
                    | LogEvent::Effect { .. }
                    | LogEvent::InvalidWrite(_),
                ) => {}
            }
            self.happenings.push(ProcessEvent { at_ns, host, what: Happened::Logged(said.what) });
        }
    }

    fn container(&mut self, node: u32, event: Event, id: &str) {
        let key = (node, id.to_owned());
        match event {
            Event::Started | Event::Adopted => drop(self.running.insert(key)),
            Event::Exited(_) => drop(self.running.remove(&key)),
            Event::Signalled { .. } => {}
        }
    }

    /// Records the end of a process that received SIGTERM. `status` is `None` if it had to be killed.
    fn ended(&mut self, host: Host, name: &str, status: Option<ExitStatus>, asked_ns: Ns, at_ns: Ns) {
        let took_ns = at_ns.saturating_sub(asked_ns);
        if self.slowest_stop.as_ref().is_none_or(|(slowest_ns, _)| *slowest_ns < took_ns) {
            self.slowest_stop = Some((took_ns, name.to_owned()));
        }
        self.happenings.push(ProcessEvent { at_ns, host, what: Happened::Ended });
        match status {
            // A process that is still starting has no handler yet, and the signal ends it.
            Some(status) if status.success() || status.signal() == Some(Signal::TERM.as_raw()) => {}
            Some(status) => self.panic(name, at_ns, format!("it was asked to end, and did with {status}")),
            None => {
                self.panic(name, at_ns, format!("it was asked to end, and had not after {} s", took_ns / 1_000_000_000))
            }
        }
    }

    fn failed(&mut self, host: Host, name: &str, at_ns: Ns, message: String) {
        self.happenings.push(ProcessEvent { at_ns, host, what: Happened::Ended });
        self.panic(name, at_ns, message);
    }

    fn panic(&mut self, name: &str, at_ns: Ns, message: String) {
        self.panics.push(Panic { at_ns, host: name.to_owned(), message });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::process::Program;
    use faults::aim::Topology;
    use faults::{Fault, Kind, Schedule, Target, Trigger};
    use std::path::PathBuf;

    /// Returns an agent's process that runs `script`, and a fault that strikes it immediately.
    fn field(name: &str, script: &str, what: faults::FaultAction) -> (PathBuf, Field, Storm) {
        let folder = std::env::temp_dir().join(format!("real-field-{name}-{}", std::process::id()));
        std::fs::create_dir_all(&folder).unwrap();
        std::fs::write(folder.join("script"), script).unwrap();
        let program = Program { path: folder.join("script"), before: vec!["/bin/sh".into()] };
        let mut field = Field::new([(Host::Node(0), Process::new(&program, "n1", &[], &folder))], None);
        field.start(Host::Node(0)).unwrap();
        let fault = Fault { id: 1, kind: Kind::NodeKill, when: Trigger::At(0), for_ns: 1, what };
        let topology = Topology { members: 0, client_hosts: 0, nodes: 1 };
        (folder, field, Storm::new(&Schedule { faults: vec![fault] }, topology, Ns::MAX, false))
    }

    fn happened(heard: &Observed) -> Vec<&Happened> {
        heard.happenings.iter().map(|happening| &happening.what).collect()
    }

    fn node() -> Target {
        Target::Node(0)
    }

    /// Advances until `count` things have happened.
    fn play(field: &mut Field, storm: &mut Storm, count: usize) {
        while field.heard.happenings.len() < count {
            field.advance(storm, |_| false).unwrap();
        }
    }

    #[test]
    fn what_is_killed_is_started_again() {
        let (folder, mut field, mut storm) =
            field("kill", "exec sleep 600", faults::FaultAction::Kill { target: node() });
        play(&mut field, &mut storm, 3);
        assert_eq!(happened(&field.heard), [&Happened::Began, &Happened::Ended, &Happened::Began]);
        assert_eq!(field.heard.panics, []);
        std::fs::remove_dir_all(folder).unwrap();
    }

    #[test]
    fn who_is_asked_to_end_must_do_so_well() {
        let restart = || faults::FaultAction::Restart { target: node() };
        let script = |code: u32| format!("trap 'exit {code}' TERM; while :; do sleep 0.01; done");
        for (name, code) in [("well", 0), ("badly", 5)] {
            let (folder, mut field, mut storm) = field(name, &script(code), restart());
            play(&mut field, &mut storm, 3);
            assert_eq!(happened(&field.heard)[1..], [&Happened::Ended, &Happened::Began]);
            let said: Vec<&str> = field.heard.panics.iter().map(|panic| panic.message.as_str()).collect();
            // A process that has not set its trap yet is ended by the signal, which is not its fault.
            assert!(said.iter().all(|said| code == 5 && said.ends_with("exit status: 5")), "{said:?}");
            std::fs::remove_dir_all(folder).unwrap();
        }
    }

    #[test]
    fn what_ends_by_itself_is_a_failure() {
        let (folder, mut field, mut storm) =
            field("ends", "exit 3", faults::FaultAction::Pause { target: Target::Node(7) });
        play(&mut field, &mut storm, 2);
        assert_eq!(happened(&field.heard)[1], &Happened::Ended);
        assert_eq!(field.heard.panics[0].message, "it ended by itself: exit status: 3");
        std::fs::remove_dir_all(folder).unwrap();
    }
}
