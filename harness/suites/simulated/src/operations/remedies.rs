//! Turns remedies into procedures. Does no I/O.
//!
//! The administrator takes the mildest remedy first, and one that may lose data only after waiting. Besides remedies,
//! it knows only that a failing service may have a typo in its flags, and which machines belong to its cluster.

use super::runbook::{self, flatten};
use super::site::{Action, Arguments, Host, Site};
use record::{ServerEvidence, Survey};
use remedy::Remedy;
use std::collections::{BTreeMap, BTreeSet};

/// A remedy that a machine has printed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Advice {
    pub(super) remedy: Remedy,
    /// The name of the server or node that it is about.
    pub(super) name: String,
    /// The machine that it is about, unless none runs under that name.
    pub(super) host: Option<Host>,
}

/// The facts that the administrator can look up before a repair.
#[derive(Debug, Default)]
pub(super) struct Situation {
    pub(super) advice: BTreeSet<Advice>,
    /// Machines whose server takes no writes, or whose agent is silent.
    pub(super) failing: Vec<Host>,
    pub(super) wrong_clocks: Vec<Host>,
    /// The result of [`strangers`].
    pub(super) strangers: Vec<Host>,
    /// The servers that have a store, the one with most writes first.
    pub(super) survivors: Vec<Host>,
    /// The last restore or recovery on each machine.
    pub(super) unfinished: BTreeMap<Host, Arguments>,
    /// The commands that `rotate status` names.
    pub(super) rotation_steps: Vec<String>,
    /// True if waiting has not helped.
    pub(super) has_waited: bool,
}

/// The remedies for a server that its API sends to clients. In an agent's log, they are not about the agent's machine.
const QUOTED_BY_AGENTS: [Remedy; 3] = [Remedy::ReturnFiles, Remedy::GiveJoin, Remedy::RestoreSnapshot];

/// Returns the advice in the log of `host`, or in the error of a command there.
pub(super) fn of_messages(text: &str, host: Host, site: &Site) -> Vec<Advice> {
    let is_quoted = |remedy: &Remedy| matches!(host, Host::Node(_)) && QUOTED_BY_AGENTS.contains(remedy);
    let remedies = Remedy::find(text).into_iter().filter(|remedy| !is_quoted(remedy));
    remedies.map(|remedy| Advice { remedy, name: site.name(host), host: Some(host) }).collect()
}

/// Returns the advice that `status` gives on `host`.
pub(super) fn of_status(server: &ServerEvidence, host: Host, site: &Site) -> Vec<Advice> {
    let mut advice = Vec::new();
    for (remedy, names) in &server.advice {
        let remedy = Remedy::named(remedy).expect("the servers are of this build");
        advice.extend(names.is_empty().then(|| Advice { remedy, name: site.name(host), host: Some(host) }));
        for name in names {
            // If two machines run under one name, the clone is the one whose host name differs from it.
            let hosts = site.units.keys().copied().filter(|host| site.name(*host) == *name);
            let host = hosts.max_by_key(|host| (host.to_string() != *name) == (remedy == Remedy::SeparateClones));
            advice.push(Advice { remedy, name: name.clone(), host });
        }
    }
    advice
}

/// Returns the servers that are a cluster of their own with another CA: one whose join was interrupted after its
/// directory was erased, or one that was unreachable during a restore from before a rotation. No server can tell
/// them from an unrelated cluster on a reused address.
pub(super) fn strangers(survey: &Survey, working: &[Host]) -> Vec<Host> {
    let Some(own) = working.first().and_then(|host| survey.servers.get(&host.to_string())) else { return Vec::new() };
    let is_stranger = |host: &Host| {
        let is_founder = |it: &ServerEvidence| it.write.is_some() && it.members.is_empty();
        let server = survey.servers.get(&host.to_string()).filter(|it| is_founder(it));
        server.is_some_and(|it| it.authority != own.authority) && !own.members.contains(&host.to_string())
    };
    Host::SERVERS.into_iter().filter(is_stranger).collect()
}

/// The remedies from the mildest to the most drastic.
pub(super) const ORDER: &[Remedy] = {
    use Remedy::*;
    &[
        CorrectClock,
        MoveFileAway,
        ReturnFiles,
        RepeatCommand,
        UseClusterSettings,
        AddMemory,
        RunNewestVersion,
        FinishUpgrade,
        GiveToken,
        CopyToken,
        KeepOneCluster,
        StartAsUsual,
        Rejoin,
        RejoinOrRecover,
        GiveJoin,
        ChooseAnotherName,
        CheckPeerPort,
        StartServer,
        StartAllServers,
        SeparateClones,
        RejoinAgent,
        ReplaceNode,
        UninstallNode,
        GiveAgentToken,
        GiveServer,
        RepairNode,
        ScheduleSnapshots,
        ContinueRotation,
        RotateAuthority,
        StartOrRecover,
        RecoverOnLeader,
        RestoreSnapshot,
    ]
};

/// Maximum number of times that the same advice is followed.
const MAX_ATTEMPTS: u32 = 2;

/// The remedies that a repair has followed so far.
#[derive(Default)]
pub(super) struct Repair {
    /// Counted by advice, and by step if the advice is to continue a rotation.
    attempts: BTreeMap<(Advice, Vec<String>), u32>,
}

impl Repair {
    /// Returns the next procedure, or `None` if nothing is left but to wait.
    pub(super) fn next(&mut self, situation: &Situation, site: &Site) -> Option<Vec<(Host, Action)>> {
        let mistyped =
            site.units.iter().find(|(host, unit)| unit.given != unit.usual && situation.failing.contains(host));
        let mut advice: Vec<&Advice> = situation.advice.iter().collect();
        advice.sort_by_key(|it| ORDER.iter().position(|remedy| *remedy == it.remedy));
        if let Some((host, unit)) = mistyped {
            return Some(vec![(*host, Action::start(unit.usual.clone()))]);
        }
        let advised = advice.into_iter().find_map(|advice| {
            let steps = (advice.remedy == Remedy::ContinueRotation).then(|| situation.rotation_steps.clone());
            let attempts = self.attempts.entry((advice.clone(), steps.unwrap_or_default())).or_default();
            let actions = follow(advice, situation, site).filter(|it| !it.is_empty() && *attempts < MAX_ATTEMPTS)?;
            *attempts += 1;
            Some(actions)
        });
        advised.or_else(|| {
            let via = site.working.first().filter(|_| !situation.strangers.is_empty())?;
            // The others' errors may have had no remedy while the stranger ran.
            self.attempts.clear();
            Some(flatten(&[runbook::join(site, &situation.strangers, *via)]))
        })
    }
}

fn follow(advice: &Advice, situation: &Situation, site: &Site) -> Option<Vec<(Host, Action)>> {
    let Advice { remedy, name, host } = advice;
    let on = |host: Host, actions: Vec<Action>| Some(actions.into_iter().map(|action| (host, action)).collect());
    let working = site.working.iter().copied().find(|other| Some(*other) != *host);
    let source = working.or(situation.survivors.iter().copied().find(|other| Some(*other) != *host));
    let rejoin = |hosts: &[Host]| Some(flatten(&[runbook::join(site, hosts, working?)]));
    let new_agent =
        |host, first: Vec<Action>| Some([on(host, first)?, flatten(&[runbook::add_node(host, working?)])].concat());
    let is_stuck = situation.has_waited && site.working.is_empty();
    let recover = || {
        let survivor = situation.survivors.first().filter(|_| is_stuck)?;
        Some(flatten(&[runbook::recover(site, *survivor)]))
    };
    let restore =
        || (is_stuck && site.has_backup).then_some(flatten(&[runbook::restore(site, (*host)?, false, false)]));
    match remedy {
        Remedy::CorrectClock => Some(situation.wrong_clocks.iter().map(|host| (*host, Action::SetClock(0))).collect()),
        Remedy::RepeatCommand => {
            let (host, command) = situation.unfinished.get_key_value(host.as_ref()?)?;
            on(*host, vec![Action::Stop, Action::Run(command.clone()), Action::start(site.same_server(*host))])
        }
        Remedy::UseClusterSettings => {
            let mut actions = Vec::new();
            for (host, unit) in site.units.iter().filter(|(host, _)| host.is_server()) {
                // A server that has none of these flags takes the ranges of its cluster.
                let usual = unit.usual.clone().without("service-cidr").without("pod-cidr");
                let usual = usual.without("forget").with("forget", "*");
                actions.extend((unit.given != usual).then(|| (*host, Action::start(usual))));
            }
            Some(actions)
        }
        Remedy::GiveToken | Remedy::CopyToken | Remedy::GiveAgentToken => {
            let (host, unit) = site.units.get_key_value(host.as_ref()?)?;
            let token = Action::fetch_token(source?, if host.is_server() { "server" } else { "agent" });
            on(*host, vec![token, Action::start(unit.usual.clone().without("token-file").with("token-file", "token"))])
        }
        Remedy::RunNewestVersion => Some(flatten(&[runbook::upgrade(site, &[(*host)?])])),
        Remedy::FinishUpgrade => {
            let is_old = |host: &Host| site.units[host].given.is_old();
            Some(flatten(&[runbook::upgrade(site, &site.servers().into_iter().filter(is_old).collect::<Vec<_>>())]))
        }
        Remedy::GiveJoin => {
            let (host, via) = ((*host)?, working?);
            on(host, vec![Action::fetch_token(via, "server"), Action::start(site.joining_server(host, via))])
        }
        Remedy::ChooseAnotherName => {
            let (host, unit) = site.units.get_key_value(host.as_ref()?)?;
            on(*host, vec![Action::start(unit.usual.clone().without("name").with("name", format!("{name}b")))])
        }
        Remedy::RecoverOnLeader => {
            let (leader, others) = situation.survivors.split_first().filter(|_| situation.has_waited)?;
            let stop = others.iter().map(|host| (*host, Action::Stop)).collect();
            Some([stop, flatten(&[runbook::recover(site, *leader), runbook::join(site, others, *leader)])].concat())
        }
        Remedy::KeepOneCluster => {
            let others: Vec<Host> = site.servers().into_iter().filter(|host| !site.working.contains(host)).collect();
            Some(flatten(&[runbook::join(site, &others, *site.working.first()?)]))
        }
        Remedy::Rejoin => rejoin(&[(*host)?]),
        Remedy::RejoinOrRecover => rejoin(&[(*host)?]).or_else(recover).or_else(restore),
        Remedy::StartServer | Remedy::CheckPeerPort => match host {
            None => on(working?, vec![Action::Run(Arguments::of(format!("member remove {name}")))]),
            Some(host) => rejoin(&[*host]).filter(|_| situation.has_waited),
        },
        Remedy::StartAsUsual => on((*host)?, vec![Action::start(site.same_server((*host)?))]),
        // None can help: every configured service has already been started, and no mistake damages a file or takes
        // memory away.
        Remedy::StartAllServers | Remedy::MoveFileAway | Remedy::AddMemory => None,
        Remedy::StartOrRecover => recover(),
        Remedy::ReturnFiles => {
            let host = (*host)?;
            let save_and_restore =
                [runbook::back_up(site, host, false), vec![runbook::restore(site, host, false, false)]];
            rejoin(&[host]).or_else(|| is_stuck.then(|| flatten(&save_and_restore.concat())))
        }
        Remedy::ScheduleSnapshots => Some(flatten(&runbook::back_up(site, *site.working.first()?, false))),
        // The agents that are set up have their own remedies.
        Remedy::RepairNode => {
            let is_gone = |name: &String| site.nodes().iter().all(|host| site.name(*host) != *name);
            on(Host::Desk, Host::NODES.iter().map(Host::to_string).filter(is_gone).map(Action::DeleteNode).collect())
        }
        Remedy::RestoreSnapshot => restore(),
        Remedy::ContinueRotation => {
            let step = |command: &String| {
                let arguments = Arguments::of(command.trim_start_matches("seaworthy "));
                Action::Run(if command.ends_with("retire") { arguments.with("yes", "") } else { arguments })
            };
            on(*site.working.first()?, situation.rotation_steps.iter().map(step).collect())
        }
        Remedy::RotateAuthority => {
            Some(flatten(&runbook::rotate(host.filter(|it| site.working.contains(it))?, "authority")))
        }
        Remedy::GiveServer => new_agent((*host)?, Vec::new()),
        Remedy::RejoinAgent => new_agent((*host)?, vec![Action::Stop, Action::Erase("/data/agent.json".to_owned())]),
        Remedy::ReplaceNode | Remedy::UninstallNode => {
            let host = (*host)?;
            new_agent(host, vec![Action::Stop, Action::erase_data(), Action::DeleteNode(host.to_string())])
        }
        Remedy::SeparateClones => {
            let copy = site.nodes().into_iter().find(|host| site.name(*host) == *name && host.to_string() != *name)?;
            new_agent(copy, vec![Action::Stop, Action::erase_data()])
        }
    }
}
