//! Tracks which servers lead and vote, so that faults can target them.

use crate::daemon::LeaderQuery;
use crate::events::{EventKind, ProcessEvent};
use crate::logs::LogEvent;
use crate::process::name;
use crate::sampler::Server;
use api::coordination::v1::Lease;
use client::{Client, ClientConfig};
use faults::aim::Situation;
use faults::{Kind, Schedule, Target};
use rt::task::AbortOnDrop;
use serde::Deserialize;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Interval between queries: shorter than an election.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Timeout for reading a Lease, after which another server is asked.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Maximum number of attempts to read the member list. Each waits for up to two seconds.
const ROSTER_ATTEMPTS: u32 = 5;

/// The last known leaders and voters. Polls until it is dropped.
#[derive(Default)]
pub(crate) struct Leadership {
    known: Arc<Mutex<Known>>,
    tasks: Vec<AbortOnDrop<()>>,
}

#[derive(Default)]
struct Known {
    situation: Situation,
    voters: Vec<u64>,
}

impl Leadership {
    /// Starts to poll the state that the faults of a schedule depend on.
    pub(crate) fn follow(admin: &ClientConfig, store_leader: Option<LeaderQuery>, schedule: &Schedule) -> Self {
        let mut this = Self::default();
        if let Some(query) = store_leader {
            this.poll(query, |known, leader| known.situation.leader = Some(leader));
        }
        let aims_at = |target| schedule.faults.iter().any(|fault| *fault.what.target() == target);
        let holder_of = |lease| {
            let (api, servers) = (Client::new(admin.clone()).with_limits(TIMEOUT, 2), admin.endpoints.len());
            move || holder(api.clone(), lease, servers)
        };
        if aims_at(Target::Controllers) {
            this.poll(holder_of("kube-controller-manager"), |known, it| known.situation.controllers = Some(it));
        }
        if aims_at(Target::Scheduler) {
            this.poll(holder_of("kube-scheduler"), |known, it| known.situation.scheduler = Some(it));
        }
        if schedule.faults.iter().any(|fault| fault.kind == Kind::DiskWipe) {
            let servers = Server::all(admin);
            this.poll(move || agreed_voters(servers.clone()), |known, voters| known.voters = voters);
        }
        this
    }

    fn poll<T: Send + 'static, F>(&mut self, query: impl Fn() -> F + Send + Sync + 'static, note: fn(&mut Known, T))
    where
        F: Future<Output = Option<T>> + Send,
    {
        let known = self.known.clone();
        let task = rt::task::spawn("leadership", async move {
            loop {
                if let Some(answer) = query().await {
                    note(&mut rt::lock(&known), answer);
                }
                rt::time::sleep(POLL_INTERVAL).await;
            }
        });
        self.tasks.push(task.abort_on_drop());
    }

    /// Notes a change of the store's leader that a server has logged.
    pub(crate) fn observe(&self, event: &ProcessEvent) {
        let Some(member) = event.host.member() else { return };
        let situation = &mut rt::lock(&self.known).situation;
        if matches!(event.what, EventKind::Ended | EventKind::Logged(LogEvent::Leads { .. })) {
            situation.leading.retain(|other| *other != member);
        }
        if matches!(event.what, EventKind::Logged(LogEvent::Leads { leads: true, .. })) {
            situation.leader = Some(member);
            situation.leading.push(member);
        }
    }

    /// Returns the leaders, and the IDs of the voters on which all servers last agreed.
    pub(crate) fn current(&self) -> (Situation, Vec<u64>) {
        let known = rt::lock(&self.known);
        (known.situation.clone(), known.voters.clone())
    }
}

/// Returns the server that holds a Lease. In both systems an identity begins with the server's name.
async fn holder(api: Client, lease: &'static str, servers: usize) -> Option<u32> {
    let identity = api.get::<Lease>("kube-system", lease).await.ok()?.spec?.holder_identity?;
    (0..).take(servers).find(|server| identity.starts_with(&name("s", *server)))
}

#[derive(Deserialize)]
struct Roster {
    members: Vec<Member>,
}

#[derive(Deserialize)]
struct Member {
    id: u64,
    role: String,
}

/// Returns whether every server is a voter. Retries, because a busy server may respond too late.
pub(crate) async fn all_vote(admin: &ClientConfig) -> bool {
    for _ in 0..ROSTER_ATTEMPTS {
        if agreed_voters(Server::all(admin)).await.is_some() {
            return true;
        }
    }
    false
}

/// Returns the IDs of the members if all servers list the same ones, one for each server, and all of them vote.
async fn agreed_voters(servers: Vec<Server>) -> Option<Vec<u64>> {
    let mut agreed = None;
    for server in &servers {
        let Roster { members } = server.ask("/seaworthy/members").await?;
        let ids: Vec<u64> = members.iter().map(|member| member.id).collect();
        let are_voters = members.iter().all(|member| matches!(member.role.as_str(), "leader" | "voter"));
        if !are_voters || ids.len() != servers.len() || *agreed.get_or_insert_with(|| ids.clone()) != ids {
            return None;
        }
    }
    agreed
}
