//! Performs the steps of a trial: follows procedures, surveys the cluster between commands, and repairs it.

use super::credentials::Credentials;
use super::mistakes::OLD_FILES;
use super::plan::{actions, choices};
use super::remedies::{self, Repair, Situation};
use super::rights;
use super::shell::Shell;
use super::site::{Action, Arguments, DATA, HOME, Host, Site, Unit, pick};
use super::survey::Surveyor;
use super::users::Caller;
use client::Method;
use record::{Effect, OperationsEvent, Step, StepFault, Task};
use remedy::Remedy;
use rt::lock;
use rt::random::Random;
use rt::time::sleep;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of procedures and pauses in one repair: enough to repair every machine twice.
const MAX_ROUNDS: usize = 20;
/// Maximum number of consecutive pauses in a repair. Together they exceed the two minutes for which a process tries to
/// join before it reports the error.
const MAX_PAUSES: u32 = 4;
const PAUSE: Duration = Duration::from_secs(20);
/// Time within which a scheduled fault has begun.
const MAX_INJECTION_DELAY: Duration = Duration::from_secs(1);

pub(super) struct Administrator {
    shell: Arc<Shell>,
    surveyor: Surveyor,
    credentials: Credentials,
    /// True if a machine was disturbed since the last survey.
    is_unsurveyed: bool,
    /// The last restore or recovery on each machine.
    successions: BTreeMap<Host, Arguments>,
    /// The error of the last command, with its machine, if it failed.
    refusal: Option<(Host, String)>,
    /// The number of writes that each server had when it last worked.
    progress: BTreeMap<Host, usize>,
}

impl Administrator {
    pub(super) fn new(surveyor: Surveyor) -> Self {
        let (shell, credentials) = (Arc::clone(&surveyor.shell), Credentials::default());
        Self {
            shell,
            surveyor,
            credentials,
            is_unsurveyed: false,
            successions: BTreeMap::new(),
            refusal: None,
            progress: BTreeMap::new(),
        }
    }

    /// Takes a step. Returns false if the cluster is beyond repair.
    pub(super) async fn take(&mut self, step: Step) -> bool {
        match step.task {
            Task::Repair => return self.repair().await,
            Task::Audit if self.is_healthy() => _ = rights::audit(&self.shell, self.shell.site().working[0]).await,
            _ => self.work(step).await,
        }
        true
    }

    fn is_healthy(&self) -> bool {
        let shell = &self.shell;
        let is_calm =
            Host::all().all(|host| shell.clock_error_s(host) == 0 && !shell.is_cut(host) && !shell.is_hung(host));
        is_calm && !self.is_unsurveyed && !self.shell.site().working.is_empty() && self.surveyor.flaws().is_empty()
    }

    async fn work(&mut self, step: Step) {
        let site = self.shell.site();
        let actions = actions(step, &site);
        if actions.iter().any(|(_, it)| matches!(it, Action::Copy { from: Host::Other, .. })) {
            self.found_other_cluster().await;
        }
        let mut random = choices(step, 2);
        let commands: Vec<usize> = (0..actions.len()).filter(|at| runs_program(&actions[*at].1)).collect();
        let victims: Vec<Host> =
            site.units.keys().copied().chain(actions.iter().map(|it| it.0)).filter(|it| *it != Host::Desk).collect();
        let mut injection = step.fault.zip(pick(&mut random, &commands)).zip(pick(&mut random, &victims));
        let lasting =
            injection.take_if(|((fault, _), _)| matches!(fault, StepFault::HungDisk | StepFault::LastingPartition));
        let mut affected = None;
        if let Some((((fault, _), _), victim)) = lasting.zip(pick(&mut random, &site.working)) {
            affected = Some(self.inject(fault, victim, &mut random));
            sleep(MAX_INJECTION_DELAY).await;
            self.rest().await;
        }
        for (at, (host, action)) in actions.into_iter().enumerate() {
            self.prepare(host, &action).await;
            if let Some(((fault, _), victim)) = injection.filter(|((_, due), _)| *due == at) {
                affected = Some(self.inject(fault, victim, &mut random));
            }
            if !self.act(host, action).await {
                break;
            }
        }
        if let Some((injecting, end)) = affected {
            _ = injecting.await;
            self.is_unsurveyed = true;
            if let Some((victim, end)) = end {
                self.act(victim, end).await;
            }
        }
        if self.is_unsurveyed {
            self.rest().await;
        }
        self.check_credentials().await;
    }

    /// Schedules a fault. Also returns the action that heals it at the end of the step, unless it lasts until a repair.
    fn inject(
        &self,
        fault: StepFault,
        victim: Host,
        random: &mut Random,
    ) -> (rt::task::JoinHandle<()>, Option<(Host, Action)>) {
        let (begin, end) = match fault {
            StepFault::Partition | StepFault::LastingPartition => (Action::Cut, Some(Action::Heal)),
            StepFault::HungDisk => (Action::HangDisk, Some(Action::HealDisk)),
            StepFault::PowerLoss => (Action::PowerOff, Some(Action::PowerOn)),
            StepFault::Kill => (Action::Kill, None),
        };
        let (shell, delay) = (Arc::clone(&self.shell), Duration::from_micros(100 << random.below(14)));
        let injecting = rt::task::spawn("fault", async move {
            sleep(delay).await;
            shell.change(victim, &begin);
        });
        (injecting, end.filter(|_| random.chance(700)).map(|end| (victim, end)))
    }

    async fn check_credentials(&mut self) {
        if self.is_healthy() {
            self.credentials.check(&self.shell, &self.surveyor.last).await;
        }
    }

    /// Creates a second cluster, and leaves its tokens and a snapshot on its machine.
    async fn found_other_cluster(&self) {
        if !self.shell.data_file(Host::Other, "VERSION").is_empty() {
            return;
        }
        let server = Site::default().first_server(Host::Other);
        self.shell.start(Host::Other, Unit { given: server.clone(), usual: server });
        sleep(Duration::from_secs(5)).await;
        self.shell.run(Host::Other, &Arguments::of("snapshot save snapshot"), None).await;
        self.shell.stop(Host::Other).await;
    }

    /// Surveys the cluster before a command, so that the effects of earlier actions are not attributed to that command.
    async fn prepare(&mut self, host: Host, action: &Action) {
        if matches!(action, Action::Start { .. })
            && self.shell.is_active(host)
            && self.shell.world.is_powered(self.shell.id(host))
        {
            self.shell.stop(host).await;
            self.is_unsurveyed = true;
        }
        let is_judged = runs_program(action)
            || matches!(
                action,
                Action::Heal | Action::HealDisk | Action::LoseFiles(_) | Action::PowerOn | Action::SetClock(0)
            );
        if is_judged && std::mem::take(&mut self.is_unsurveyed) {
            self.surveyor.survey().await;
            self.surveyed();
        }
    }

    async fn rest(&mut self) {
        self.surveyor.rest().await;
        self.is_unsurveyed = false;
        self.surveyed();
    }

    fn surveyed(&mut self) {
        let (shell, survey) = (&self.shell, &self.surveyor.last);
        self.credentials.surveyed(survey);
        for host in Host::SERVERS {
            let server = survey.servers.get(&host.to_string()).filter(|it| it.write.is_some());
            self.progress.extend(server.map(|server| (host, server.writes.len())));
        }
        let first = Host::SERVERS[0];
        let files = [(first, DATA, "server-token"), (first, DATA, "agent-token"), (Host::Desk, HOME, "snapshot")];
        for (host, dir, name) in files {
            let old = format!("{OLD_FILES}/{name}");
            if shell.world.read_file(shell.id(Host::Desk), &old).is_none() {
                shell.copy((host, &format!("{dir}/{name}")), (Host::Desk, &old));
            }
        }
    }

    /// Takes an action, and returns whether the procedure can continue.
    async fn act(&mut self, host: Host, action: Action) -> bool {
        let shell = Arc::clone(&self.shell);
        if !shell.world.is_powered(shell.id(host)) && action != Action::PowerOn {
            return false;
        }
        self.prepare(host, &action).await;
        match action {
            Action::Run(arguments) => return self.run(host, arguments, None).await,
            Action::Interrupt(arguments, after) => _ = self.run(host, arguments, Some(after)).await,
            Action::Start { given, usual } => {
                shell.start(host, Unit { given, usual });
                self.rest().await;
                return shell.is_running(host);
            }
            Action::Stop | Action::Disable => {
                self.is_unsurveyed |= shell.is_active(host);
                shell.stop(host).await;
                if action == Action::Disable {
                    lock(&shell.site).units.remove(&host);
                }
            }
            Action::Sleep(duration) => sleep(duration).await,
            Action::DeleteNode(name) => {
                shell.record_command(Host::Desk, format!("kubectl delete node {name}"), Effect::Harmless);
                self.credentials.node_changed();
                let Some(server) = shell.site().working.first().copied() else { return false };
                let path = format!("/api/v1/nodes/{name}");
                Caller::administrator(&shell, server).send(Method::DELETE, &path, Default::default()).await;
            }
            Action::Copy { from, .. } => {
                let known = self.surveyor.known.get(&from).cloned().unwrap_or_default();
                if matches!(&action, Action::Copy { source, .. } if source == DATA || source.ends_with("/snapshot")) {
                    self.surveyor.known.insert(host, known);
                }
                return shell.change(host, &action);
            }
            Action::Erase(ref path) => {
                if path == DATA {
                    self.surveyor.known.remove(&host);
                    self.progress.remove(&host);
                    self.is_unsurveyed = true;
                }
                shell.change(host, &action);
            }
            // A server can save its data only while it runs on a disk that works.
            Action::LoseFiles(_) if !shell.is_running(host) || shell.is_hung(host) => {}
            Action::LoseFiles(loss) => {
                loss.inflict(&shell, host).await;
                self.rest().await;
            }
            Action::HealDisk | Action::Heal | Action::PowerOn | Action::SetClock(0) | Action::PassDays(_) => {
                shell.change(host, &action);
                self.rest().await;
            }
            Action::SetClock(_) | Action::Kill | Action::PowerOff | Action::Cut | Action::HangDisk => {
                shell.change(host, &action);
                self.is_unsurveyed = true;
            }
        }
        true
    }

    async fn run(&mut self, host: Host, arguments: Arguments, limit: Option<Duration>) -> bool {
        let output = self.shell.run(host, &arguments, limit).await;
        self.refusal = (!output.succeeded()).then(|| (host, output.stderr.clone()));
        self.credentials.command_ended(host, &arguments, &output, &self.surveyor.last);
        match arguments.command.as_str() {
            "snapshot status snapshot" => lock(&self.shell.site).has_backup = output.succeeded(),
            "snapshot restore snapshot" | "recover" => _ = self.successions.insert(host, arguments),
            _ => {}
        }
        self.rest().await;
        output.succeeded()
    }

    /// Ends all faults, starts stopped services, and follows remedies. Returns whether the cluster became healthy.
    async fn repair(&mut self) -> bool {
        let shell = Arc::clone(&self.shell);
        shell.record_command(Host::Desk, record::REPAIR_BEGINS.to_owned(), Effect::Harmless);
        for host in Host::all() {
            if !shell.world.is_powered(shell.id(host)) {
                self.act(host, Action::PowerOn).await;
            }
            if shell.is_cut(host) {
                self.act(host, Action::Heal).await;
            }
            if shell.is_hung(host) {
                self.act(host, Action::HealDisk).await;
            }
        }
        for (host, Unit { given, usual }) in shell.site().units {
            if !shell.is_active(host) {
                self.act(host, Action::Start { given, usual }).await;
            }
        }
        self.refusal = None;
        let (mut repair, mut pauses, mut flaws) = (Repair::default(), 0, Vec::new());
        for _ in 0..MAX_ROUNDS {
            self.rest().await;
            let silent = self.surveyor.silent_nodes().await;
            flaws = self.surveyor.flaws();
            flaws.extend(silent.iter().map(|node| format!("the agent on {node} renews no Lease")));
            let situation = self.situation(silent, pauses > 1).await;
            // No printed remedy can help if the administrator has erased all data, or if there is none yet.
            if situation.survivors.is_empty() || self.progress.is_empty() {
                return false;
            }
            if flaws.is_empty() || pauses == MAX_PAUSES {
                break;
            }
            let Some(actions) = repair.next(&situation, &shell.site()) else {
                pauses += 1;
                sleep(PAUSE).await;
                continue;
            };
            pauses = 0;
            for (host, action) in actions {
                if !self.act(host, action).await {
                    break;
                }
            }
        }
        let failing = Host::all().filter(|host| flaws.iter().any(|flaw| flaw.contains(&format!("{host} "))));
        let last_words: Vec<_> =
            failing.filter_map(|host| Some(format!("{host} logs: {}", shell.service_log(host).pop()?))).collect();
        let is_healthy = flaws.is_empty();
        if is_healthy && self.is_healthy() {
            flaws.extend(super::stuck::diagnose(&shell, shell.site().working[0]).await);
        }
        shell.record(OperationsEvent::Repaired { flaws: [flaws, last_words].concat() });
        self.check_credentials().await;
        is_healthy
    }

    async fn situation(&self, silent_nodes: Vec<Host>, has_waited: bool) -> Situation {
        let (shell, site, survey) = (&self.shell, self.shell.site(), &self.surveyor.last);
        let server = |host: &Host| survey.servers.get(&host.to_string());
        let failing = site.servers().into_iter().filter(|host| server(host).is_none_or(|it| it.write.is_none()));
        let mut situation = Situation {
            failing: failing.chain(silent_nodes).collect(),
            wrong_clocks: Host::all().filter(|host| shell.clock_error_s(*host) != 0).collect(),
            strangers: remedies::strangers(survey, &site.working),
            survivors: site.servers(),
            unfinished: self.successions.clone(),
            has_waited,
            ..Situation::default()
        };
        let has_data =
            |host: &Host| ["store/VERSION", "UNFINISHED"].iter().any(|file| !shell.data_file(*host, file).is_empty());
        // A server that has lost its files has its data until it stops.
        let advice = |host: &Host| server(host).map(|it| remedies::of_status(it, *host, &site)).unwrap_or_default();
        let has_data_in_memory = |host: &Host| advice(host).iter().any(|it| it.remedy == Remedy::ReturnFiles);
        situation.survivors.retain(|host| has_data(host) || has_data_in_memory(host));
        situation.survivors.sort_by_key(|host| std::cmp::Reverse(self.progress.get(host)));
        situation.advice.extend(site.servers().iter().flat_map(advice));
        let logs = situation.failing.iter().map(|host| (*host, shell.service_log(*host).join("\n")));
        for (host, text) in logs.chain(self.refusal.clone()) {
            situation.advice.extend(remedies::of_messages(&text, host, &site));
        }
        if let Some(host) = site.working.first() {
            let output = shell.run_quietly(*host, &Arguments::of("rotate status").with("output", "json")).await;
            let keys: Vec<serde_json::Value> = serde_json::from_str(&output.stdout).unwrap_or_default();
            situation.rotation_steps = keys.iter().filter_map(|it| it["next"].as_str()).map(str::to_owned).collect();
        }
        situation
    }
}

fn runs_program(action: &Action) -> bool {
    matches!(action, Action::Run(_) | Action::Interrupt(..) | Action::Start { .. })
}
