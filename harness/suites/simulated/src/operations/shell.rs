//! Carries out actions on simulated machines, and writes the transcript.

use super::site::{Action, Arguments, DATA, HOME, Host, Site, Unit};
use crate::log::Log;
use faults::{Injection, Kind, Ns};
use record::{Effect, OperationsEvent, ShellCommand};
use rt::lock;
use rt::process::Stream;
use rt::task::AbortOnDrop;
use rt::time::{sleep, timeout};
use simulator::{Child, DiskFaults, Environment, ExitReason, ExitStatus, HostId, World};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Time after which the administrator presses Ctrl-C.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(150);
/// `RestartSec` and `TimeoutStopSec` of the services.
const RESTART_DELAY: Duration = Duration::from_secs(2);
const STOP_TIMEOUT: Duration = Duration::from_secs(90);
/// Lines of a service's log that the administrator reads.
const LOG_LINES: usize = 30;
const CONFIG_FILE: &str = "/etc/seaworthy.toml";

/// The way in which services get their settings.
#[derive(Clone, Copy, Debug)]
pub(super) enum Style {
    Flags,
    TokenVariable,
    ConfigFile,
}

/// The result of a command.
pub(super) struct Output {
    pub(super) status: ExitStatus,
    pub(super) stdout: String,
    pub(super) stderr: String,
}

impl Output {
    pub(super) fn succeeded(&self) -> bool {
        self.status.code == Some(0)
    }
}

/// The machines, and everything that is known to have happened on them.
pub(super) struct Shell {
    pub(super) world: World,
    pub(super) site: Mutex<Site>,
    pub(super) journal: Mutex<Journal>,
    ids: BTreeMap<Host, HostId>,
    style: Style,
    machines: Mutex<BTreeMap<Host, Machine>>,
}

/// The evidence of a trial so far.
#[derive(Default)]
pub(super) struct Journal {
    pub(super) operations_events: Vec<(Ns, OperationsEvent)>,
    /// Number of commands in `operations_events`.
    pub(super) commands: usize,
    pub(super) injections: Vec<Injection>,
    pub(super) marks: BTreeMap<String, u64>,
    pub(super) log: Log,
}

#[derive(Default)]
struct Machine {
    supervisor: Option<AbortOnDrop<()>>,
    process: Option<Child>,
    /// The last lines of its service since the administrator started it.
    log: Vec<String>,
    clock_error_s: i64,
    is_cut: bool,
    is_hung: bool,
}

impl Shell {
    pub(super) fn new(world: World, site: Site, style: Style, log: Log) -> Arc<Self> {
        let hosts = || Host::all().chain([Host::Other, Host::Desk]);
        Arc::new(Self {
            ids: hosts().map(|host| (host, world.add_host(&host.to_string(), host.ip()))).collect(),
            machines: Mutex::new(hosts().map(|host| (host, Machine::default())).collect()),
            journal: Mutex::new(Journal { log, ..Journal::default() }),
            site: Mutex::new(site),
            style,
            world,
        })
    }

    pub(super) fn id(&self, host: Host) -> HostId {
        self.ids[&host]
    }

    pub(super) fn site(&self) -> Site {
        lock(&self.site).clone()
    }

    fn machine<T>(&self, host: Host, act: impl FnOnce(&mut Machine) -> T) -> T {
        act(lock(&self.machines).entry(host).or_default())
    }

    /// Returns the text of a file in a machine's data directory, or an empty one.
    pub(super) fn data_file(&self, host: Host, name: &str) -> String {
        let bytes = self.world.read_file(self.id(host), &format!("{DATA}/{name}")).unwrap_or_default();
        String::from_utf8_lossy(&bytes).into_owned()
    }

    pub(super) fn is_running(&self, host: Host) -> bool {
        self.machine(host, |it| it.process.as_ref().is_some_and(|process| process.status().is_none()))
    }

    pub(super) fn is_cut(&self, host: Host) -> bool {
        self.machine(host, |it| it.is_cut)
    }

    pub(super) fn is_hung(&self, host: Host) -> bool {
        self.machine(host, |it| it.is_hung)
    }

    pub(super) fn clock_error_s(&self, host: Host) -> i64 {
        self.machine(host, |it| it.clock_error_s)
    }

    /// Returns the last lines of a machine's service.
    pub(super) fn service_log(&self, host: Host) -> Vec<String> {
        let process = self.machine(host, |it| it.process.clone());
        let text = process.map(|process| process.read(Stream::Error)).unwrap_or_default();
        self.log(host, &text);
        self.machine(host, |it| {
            it.log.extend(text.lines().map(str::to_owned));
            it.log.drain(..it.log.len().saturating_sub(LOG_LINES));
            it.log.clone()
        })
    }

    pub(super) fn log(&self, host: Host, text: &str) {
        let (now_ns, mut journal) = (self.world.now_ns(), lock(&self.journal));
        for line in text.lines() {
            journal.log.line(now_ns, |it| _ = it.word(&format!("{host}:")).word(line));
        }
    }

    /// Adds to the evidence, and returns the position in it.
    pub(super) fn record(&self, event: OperationsEvent) -> usize {
        let (now_ns, mut journal) = (self.world.now_ns(), lock(&self.journal));
        journal.log.line(now_ns, |line| match &event {
            OperationsEvent::Command(command) => _ = line.word(&format!("{}$ {}", command.host, command.line)),
            OperationsEvent::Survey(survey) => _ = line.word("clusters").debug(&survey.clusters()),
            other => _ = line.debug(other),
        });
        journal.commands += usize::from(matches!(event, OperationsEvent::Command(_)));
        journal.operations_events.push((now_ns, event));
        journal.operations_events.len() - 1
    }

    pub(super) fn record_command(&self, host: Host, line: String, effect: Effect) -> usize {
        self.record(OperationsEvent::Command(ShellCommand { host: host.to_string(), line, effect, failure: None }))
    }

    fn record_failure(&self, command: usize, status: &ExitStatus, stderr: Option<&str>) {
        let failure = match (&status.reason, status.code) {
            (_, Some(0)) => return,
            (_, Some(code)) => format!("exits with {code}: {}", stderr.unwrap_or_default()),
            (ExitReason::Panicked(_), None) => "panics".to_owned(),
            (ExitReason::Killed | ExitReason::PoweredOff | ExitReason::Ended, None) => return,
        };
        let operations_events = &mut lock(&self.journal).operations_events;
        let is_past =
            operations_events.iter().skip(command + 1).any(|(_, it)| matches!(it, OperationsEvent::Command(_)));
        if let Some((_, OperationsEvent::Command(command))) = operations_events.get_mut(command) {
            command.failure.get_or_insert(if is_past { format!("later {failure}") } else { failure });
        }
    }

    fn spawn(&self, host: Host, words: Vec<String>, variables: BTreeMap<String, String>) -> Child {
        let main = (crate::linked::get().program)(words);
        self.world.execute(self.id(host), Environment { variables, directory: HOME.to_owned() }, main)
    }

    /// Runs a command that is not part of the transcript, for at most `limit`.
    pub(super) async fn run_for(&self, host: Host, arguments: &Arguments, limit: Duration) -> Output {
        let child = self.spawn(host, arguments.words(), BTreeMap::new());
        if timeout(limit, child.wait()).await.is_err() {
            child.kill();
        }
        Output { status: child.wait().await, stdout: child.read(Stream::Output), stderr: child.read(Stream::Error) }
    }

    pub(super) async fn run_quietly(&self, host: Host, arguments: &Arguments) -> Output {
        self.run_for(host, arguments, COMMAND_TIMEOUT).await
    }

    /// Runs a command of the transcript, and kills it after `limit` if there is one.
    pub(super) async fn run(&self, host: Host, arguments: &Arguments, limit: Option<Duration>) -> Output {
        let prefix = limit.map(|it| format!("timeout -s KILL {:.4} ", it.as_secs_f64())).unwrap_or_default();
        let effect = match arguments.command.as_str() {
            _ if arguments.value("force").is_some() => Effect::Destroys,
            // A server that is run as a command gets killed, and may have become a voter by then.
            "server" => Effect::Disrupts,
            _ => Effect::Harmless,
        };
        let command = self.record_command(host, format!("{prefix}seaworthy {}", arguments.words().join(" ")), effect);
        let output = self.run_for(host, arguments, limit.unwrap_or(COMMAND_TIMEOUT)).await;
        self.log(host, &format!("{}{}", output.stdout, output.stderr));
        self.record_failure(command, &output.status, output.stderr.lines().last());
        output
    }

    /// Starts a service, which is restarted as systemd does with the packaged units.
    pub(super) fn start(self: &Arc<Self>, host: Host, unit: Unit) {
        let (line, words, variables) = self.invocation(host, &unit.given);
        let command = self.record_command(host, format!("{line} &"), Effect::Harmless);
        let shell = Arc::clone(self);
        let supervise = async move {
            loop {
                let process = shell.spawn(host, words.clone(), variables.clone());
                shell.machine(host, |it| it.process = Some(process.clone()));
                let status = process.wait().await;
                shell.record_failure(command, &status, shell.service_log(host).last().map(String::as_str));
                if matches!(status.code, Some(0 | 2)) || (status.code == Some(3) && host.is_server()) {
                    return;
                }
                sleep(RESTART_DELAY).await;
            }
        };
        let supervisor = self.world.spawn("service", supervise).abort_on_drop();
        self.machine(host, |it| (it.supervisor, it.log) = (Some(supervisor), Vec::new()));
        let mut site = lock(&self.site);
        if host.is_server() && !unit.usual.is_old() {
            site.settings.retain(|(flag, _)| *flag != "store-format");
        }
        if host != Host::Other {
            site.units.insert(host, unit);
        }
        if host.is_server() && !site.used.contains(&host) {
            site.used.push(host);
        }
    }

    /// Returns the line of the transcript, the arguments and the variables of a service.
    fn invocation(&self, host: Host, arguments: &Arguments) -> (String, Vec<String>, BTreeMap<String, String>) {
        let line = |arguments: &Arguments| format!("seaworthy {}", arguments.words().join(" "));
        match (self.style, arguments.value("token-file")) {
            (Style::TokenVariable, Some(file)) => {
                let token = self.world.read_file(self.id(host), &format!("{HOME}/{file}")).unwrap_or_default();
                let (rest, token) = (arguments.clone().without("token-file"), String::from_utf8_lossy(&token).into());
                let variables = BTreeMap::from([("SEAWORTHY_TOKEN".to_owned(), token)]);
                (format!("SEAWORTHY_TOKEN=$(cat {file}) {}", line(&rest)), rest.words(), variables)
            }
            (Style::ConfigFile, _) => {
                let setting = |flag: &str| {
                    let values: Vec<&String> =
                        arguments.flags.iter().filter(|it| it.0 == flag).map(|it| &it.1).collect();
                    let is_list = matches!(flag, "server" | "join" | "disable" | "forget");
                    if is_list { format!("{flag}={values:?}") } else { format!("{flag}={:?}", values[0]) }
                };
                let flags: BTreeSet<&str> = arguments.flags.iter().map(|(flag, _)| *flag).collect();
                let settings: Vec<String> = flags.into_iter().map(setting).collect();
                self.world.write_file(self.id(host), CONFIG_FILE, settings.join("\n").into());
                let rest = Arguments { flags: Vec::new(), ..arguments.clone() }.with("config", CONFIG_FILE);
                let write = format!("printf '%s\\n' '{}' > {CONFIG_FILE}", settings.join("' '"));
                (format!("{write}; {}", line(&rest)), rest.words(), BTreeMap::new())
            }
            (Style::Flags | Style::TokenVariable, _) => (line(arguments), arguments.words(), BTreeMap::new()),
        }
    }

    /// Returns whether a machine's service runs or is about to be restarted.
    pub(super) fn is_active(&self, host: Host) -> bool {
        self.machine(host, |it| it.supervisor.as_ref().is_some_and(|supervisor| !supervisor.is_finished()))
    }

    /// Stops a machine's service, if it is active.
    pub(super) async fn stop(&self, host: Host) {
        if self.is_active(host) {
            self.record_command(host, "pkill seaworthy".to_owned(), Effect::Disrupts);
        }
        if let Some(process) = self.machine(host, |it| it.supervisor.take().and(it.process.clone())) {
            process.terminate();
            let stopped = timeout(STOP_TIMEOUT, process.wait()).await;
            assert!(stopped.is_ok() || self.is_hung(host), "the service on {host} ignores SIGTERM");
            process.kill();
            self.service_log(host);
        }
    }

    /// Copies a file or directory. Returns false if there is none.
    pub(super) fn copy(&self, (from, source): (Host, &str), (to, target): (Host, &str)) -> bool {
        let (world, from, to) = (&self.world, self.id(from), self.id(to));
        if let Some(content) = world.read_file(from, source) {
            world.write_file(to, target, content);
            return true;
        }
        let files = world.read_tree(from, source);
        let exists = !files.is_empty();
        world.write_tree(to, target, files);
        exists
    }

    /// Takes an action that needs no time and runs no program. Returns whether it succeeded.
    pub(super) fn change(&self, host: Host, action: &Action) -> bool {
        let (world, id) = (&self.world, self.id(host));
        let record = |line: &str, effect| _ = self.record_command(host, line.to_owned(), effect);
        match action {
            Action::Erase(path) => {
                if world.read_file(id, &format!("{path}/VERSION")).is_some() {
                    record(&format!("rm -r {path}"), Effect::Destroys);
                } else if world.read_file(id, path).is_some() || !world.read_tree(id, path).is_empty() {
                    record(&format!("rm -r {path}"), Effect::Harmless);
                }
                world.remove_tree(id, path);
            }
            Action::Copy { from, source, target } => {
                record(&format!("scp -r {from}:{source} {target}"), Effect::Harmless);
                return world.is_powered(self.id(*from)) && self.copy((*from, source), (host, target));
            }
            Action::SetClock(0) => {
                record("chronyc makestep", Effect::Harmless);
                self.set_clock(host, 0);
                self.end_injection(host, Kind::ClockOffset);
            }
            Action::SetClock(error_s) => {
                record(&format!("date -s '{:+} hours'", error_s / 3600), Effect::Disrupts);
                self.set_clock(host, *error_s);
                self.inject(host, Kind::ClockOffset);
            }
            Action::PassDays(days) => {
                record(&format!("# {days} days pass."), Effect::Disrupts);
                lock(&self.site).days += days;
                self.ids.keys().for_each(|host| self.set_clock(*host, self.clock_error_s(*host)));
            }
            Action::Kill => {
                record("pkill -KILL seaworthy", Effect::Disrupts);
                self.machine(host, |it| it.process.clone()).iter().for_each(Child::kill);
                self.inject(host, Kind::Kill);
                self.end_injection(host, Kind::Kill);
            }
            Action::PowerOff => {
                record("# The power fails.", Effect::Disrupts);
                world.power_off(id);
                self.inject(host, Kind::PowerLoss);
            }
            Action::PowerOn => {
                record("# The power returns.", Effect::Harmless);
                world.power_on(id);
                self.end_injection(host, Kind::PowerLoss);
            }
            Action::Cut => {
                record("# The other machines become unreachable.", Effect::Disrupts);
                self.set_cut(host, true);
                self.inject(host, Kind::PartitionOne);
            }
            Action::Heal => {
                record("# The other machines become reachable.", Effect::Harmless);
                self.set_cut(host, false);
                self.end_injection(host, Kind::PartitionOne);
            }
            Action::HangDisk => {
                record("# The disk completes no sync.", Effect::Disrupts);
                self.set_hung(host, true);
                self.inject(host, Kind::DiskStall);
            }
            Action::HealDisk => {
                record("# The disk works again.", Effect::Harmless);
                self.set_hung(host, false);
                self.end_injection(host, Kind::DiskStall);
            }
            other => unreachable!("{other:?} takes time"),
        }
        true
    }

    fn set_hung(&self, host: Host, is_hung: bool) {
        self.machine(host, |it| it.is_hung = is_hung);
        self.world.set_disk(self.id(host), DiskFaults { syncs_hang: is_hung, ..DiskFaults::default() });
    }

    fn set_clock(&self, host: Host, error_s: i64) {
        self.machine(host, |it| it.clock_error_s = error_s);
        let passed_s = i64::from(lock(&self.site).days) * 24 * 3600;
        self.world.set_wall_offset(self.id(host), (passed_s + error_s) * 1_000_000_000);
    }

    /// Cuts off or reconnects a machine. The administrator's machine always reaches it, so that surveys see its true
    /// state.
    fn set_cut(&self, host: Host, is_cut: bool) {
        self.machine(host, |it| it.is_cut = is_cut);
        for other in Host::all().filter(|other| *other != host) {
            let change = if is_cut || self.is_cut(other) { World::cut } else { World::heal };
            change(&self.world, self.id(host), self.id(other));
            change(&self.world, self.id(other), self.id(host));
        }
    }

    fn inject(&self, host: Host, kind: Kind) {
        let (from_ns, busy, mut journal) = (self.world.now_ns(), self.is_running(host), lock(&self.journal));
        let ((members, nodes), fault) = (numbers(host), journal.injections.len() as u32);
        let (clients, disabled, severed) = Default::default();
        journal.injections.push(Injection {
            fault,
            kind,
            from_ns,
            until_ns: Ns::MAX,
            members,
            clients,
            nodes,
            busy,
            disabled,
            severed,
        });
    }

    fn end_injection(&self, host: Host, kind: Kind) {
        let ((members, nodes), now_ns) = (numbers(host), self.world.now_ns());
        for injection in lock(&self.journal)
            .injections
            .iter_mut()
            .filter(|it| (it.kind, &it.members, &it.nodes) == (kind, &members, &nodes))
        {
            injection.until_ns = injection.until_ns.min(now_ns);
        }
    }
}

/// Returns a machine as the member indexes and node indexes of an [`Injection`].
fn numbers(host: Host) -> (Vec<u32>, Vec<u32>) {
    match host {
        Host::Server(number) => (vec![u32::from(number) - 1], Vec::new()),
        Host::Node(number) => (Vec::new(), vec![u32::from(number) - 1]),
        Host::Other | Host::Desk => Default::default(),
    }
}
