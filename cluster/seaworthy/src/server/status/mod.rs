//! The status of a cluster, for `seaworthy status` and the metrics.
//!
//! | path | response |
//! |---|---|
//! | `/seaworthy/status` | the [`ClusterStatus`], for which this server queries all others |
//! | `/seaworthy/status/own` | this server's [`ServerStatus`] |
//!
//! Neither needs a majority.

mod clocks;
pub(crate) mod metrics;
mod problems;
mod usage;

pub(crate) use problems::Problem;
pub use usage::{Portion, Usage};

use crate::server::admin::clock::{self, Unverified};
use crate::server::admin::{self, Area, Areas, LastSnapshot, Report};
use crate::server::membership::{MemberInfo, MemberList, MemberRole, Tracker};
use api::Status;
use apiserver::{BoxFuture, ExtensionRequest, ExtensionResponse};
use client::{Client, ClientConfig, JSON, Method};
use remedy::Remedy;
use roles::alarm::leader_of;
use roles::{CONTROLLERS, SCHEDULER, StoreHandle};
use rt::time::{Timestamp, sleep, timeout};
use rt::tls::ClientTls;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// Timeout for the status of another server, which responds from memory.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Interval between warnings of an authority that is not valid.
const WARN_INTERVAL: Duration = Duration::from_secs(60);

/// Number of those intervals between warnings of an authority in its last year: a day.
const INTERVALS_PER_DAY: u64 = 24 * 60;

/// The status of all servers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterStatus {
    /// The cluster's ID in hexadecimal.
    pub cluster_id: String,
    /// Name of the leader.
    pub leader: Option<String>,
    /// Names of the servers that hold the Leases of the controllers and of the scheduler.
    pub controllers: Option<String>,
    pub scheduler: Option<String>,
    /// `None` from older releases.
    pub usage: Option<Usage>,
    pub members: Vec<MemberStatus>,
    /// The newest snapshot that any server knows of.
    pub last_snapshot: Option<LastSnapshot>,
    /// Conditions that need attention, each a sentence with its remedy.
    pub problems: Vec<String>,
    /// The remedies of those problems, for programs.
    #[serde(default)]
    pub advice: Vec<Advice>,
}

/// A remedy, and the machines that it is for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Advice {
    /// The [name](Remedy::name) of the remedy, which this release may not know.
    pub remedy: String,
    /// The names of servers or nodes. None if it is for the whole cluster.
    pub names: Vec<String>,
}

/// A member with its reported status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberStatus {
    #[serde(flatten)]
    pub member: MemberInfo,
    /// Number of entries by which it is behind the most advanced member.
    pub lag: Option<u64>,
    /// `None` if it has not responded.
    pub status: Option<ServerStatus>,
}

/// The status of one server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ServerStatus {
    /// The ID of its cluster in hexadecimal.
    pub cluster_id: String,
    /// The ID of its member; 0 until it has joined.
    pub id: u64,
    /// The reason why it cannot serve.
    pub unready: Option<String>,
    /// The store format in use.
    pub store_format: u8,
    /// Its Raft term.
    pub term: u64,
    /// Index of the last entry that it has applied.
    pub applied: u64,
    pub revision: i64,
    /// Size of keys and values, with their history.
    pub bytes: u64,
    /// The quota that applies: the lowest of all members.
    pub quota_bytes: u64,
    /// The quota of this server itself; 0 from older releases, and with etcd.
    pub own_quota_bytes: u64,
    /// The highest quota that another member has, or that this server has had.
    pub highest_quota_bytes: u64,
    /// IDs of the members whose state has another hash than this one's.
    pub diverged: Vec<u64>,
    /// IDs of the members that it has heard in the last seconds.
    pub heard: Vec<u64>,
    /// Address and version of the external etcd member in use. The size and the quota are then that member's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub etcd: Option<String>,
    #[serde(flatten)]
    pub report: Report,
}

impl ServerStatus {
    fn of(store: &StoreHandle, mut report: Report) -> Self {
        if let StoreHandle::Etcd(etcd) = store {
            report.problems.extend(etcd.compaction_problem());
        }
        let common = Self {
            id: store.member(),
            unready: store.unready().or(report.stall.take()),
            store_format: store.format().number(),
            revision: store.latest().revision(),
            report,
            ..Self::default()
        };
        match store {
            StoreHandle::Embedded(local) => {
                let (view, health) = (local.view(), local.health());
                Self {
                    cluster_id: format!("{:016x}", view.cluster),
                    term: view.term,
                    applied: view.applied,
                    bytes: view.bytes,
                    quota_bytes: local.quota_bytes(),
                    own_quota_bytes: health.members.get(&view.member).map_or(0, |own| own.quota_bytes),
                    highest_quota_bytes: health.members.values().map(|it| it.quota_bytes).max().unwrap_or(0),
                    diverged: health.diverged,
                    heard: health.members.into_keys().collect(),
                    ..common
                }
            }
            StoreHandle::Etcd(etcd) => {
                let member = etcd.status();
                let (bytes, quota_bytes) = member.as_ref().map_or((0, 0), |(_, it)| (it.bytes, it.quota_bytes));
                Self {
                    cluster_id: format!("{:016x}", etcd.roster().cluster),
                    applied: common.revision.unsigned_abs(),
                    bytes,
                    quota_bytes,
                    etcd: member.map(|(endpoint, status)| format!("{endpoint} ({})", status.version)),
                    ..common
                }
            }
        }
    }
}

/// The result of querying a member's address.
#[derive(Clone, Debug)]
struct StatusResult {
    status: Result<ServerStatus, Absence>,
    /// Seconds by which the clock there is ahead of this server's.
    offset_seconds: Option<i64>,
}

/// The reason why a member's status is missing.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Absence {
    Silent,
    /// Another server has its address, with the reason why that one is not ready.
    Displaced(Option<String>),
    Unverified(Unverified),
    /// It does not accept this server's certificate.
    Unauthorized,
    OlderRelease,
    Failed(String),
}

impl ClusterStatus {
    /// Combines the members with their responses, which are in the same order. `own` is the name of the querying
    /// server.
    fn new(
        MemberList { cluster_id, members }: MemberList,
        responses: Vec<StatusResult>,
        own: &str,
        now: Timestamp,
    ) -> Self {
        let identified = |(member, answer): (MemberInfo, StatusResult)| {
            let status = answer.status.and_then(|status| problems::identify(&cluster_id, &member, status));
            (member, StatusResult { status, ..answer })
        };
        let responses: Vec<(MemberInfo, StatusResult)> = members.into_iter().zip(responses).map(identified).collect();
        let servers = || responses.iter().filter_map(|(_, answer)| answer.status.as_ref().ok());
        let newest = servers().map(|server| server.applied).max().unwrap_or(0);
        let snapshots = servers().filter_map(|server| server.report.last_snapshot.clone());
        let leader = responses.iter().find(|(member, _)| member.role == MemberRole::Leader);
        let status = |(member, answer): &(MemberInfo, StatusResult)| MemberStatus {
            member: member.clone(),
            lag: answer.status.as_ref().ok().map(|server| newest - server.applied),
            status: answer.status.clone().ok(),
        };
        let mut status = Self {
            cluster_id,
            leader: leader.map(|(member, _)| member.server.name.clone()),
            controllers: None,
            scheduler: None,
            usage: None,
            members: responses.iter().map(status).collect(),
            last_snapshot: snapshots.max_by_key(|snapshot| snapshot.unix_seconds),
            problems: Vec::new(),
            advice: Vec::new(),
        };
        problems::of_cluster(&responses, own, newest, now).iter().for_each(|problem| status.add(problem));
        status
    }

    /// Adds a problem, and its remedies.
    pub(crate) fn add(&mut self, problem: &Problem) {
        let advice = |remedy: Remedy| Advice { remedy: remedy.name().to_owned(), names: problem.names.clone() };
        self.advice.extend(Remedy::find(&problem.text).into_iter().map(advice));
        self.problems.push(problem.to_string());
    }
}

/// Serves the paths in the module's documentation.
pub(crate) struct StatusEndpoint {
    pub(crate) tracker: Tracker,
    /// All other areas.
    pub(crate) areas: Areas,
    /// An administrator's certificate, used to query other servers.
    pub(crate) tls: ClientTls,
    /// The reason why this server makes no progress.
    pub(crate) stall: rt::Live<Option<String>>,
    pub(crate) failures: telemetry::Failures,
    pub(crate) tls_names: BTreeSet<String>,
}

impl Area for StatusEndpoint {
    fn answer<'a>(
        &'a self,
        rest: &'a str,
        request: ExtensionRequest<'a>,
    ) -> BoxFuture<'a, Result<ExtensionResponse, Status>> {
        Box::pin(async move {
            match (request.method, rest) {
                ("GET", "") => admin::json(&self.cluster().await?),
                ("GET", "own") => admin::json(&self.own()),
                _ => Err(admin::not_found()),
            }
        })
    }

    fn report(&self, report: &mut Report) {
        report.stall = self.stall.get();
        report.failures = self.failures.lasting();
        report.tls_names = Some(self.tls_names.clone());
    }
}

impl StatusEndpoint {
    fn own(&self) -> ServerStatus {
        let mut report = self.areas.report();
        self.report(&mut report);
        let mut status = ServerStatus::of(&self.tracker.store, report);
        status.highest_quota_bytes = status.highest_quota_bytes.max(self.tracker.known().highest_quota_bytes);
        status
    }

    async fn cluster(&self) -> Result<ClusterStatus, Status> {
        let (list, own) = (self.tracker.members().await, self.tracker.known().own);
        // Query all servers concurrently, or waiting for an unresponsive one would look like lag.
        let spawn = |member: &MemberInfo| {
            let local =
                (member.server == own).then(|| StatusResult { status: Ok(self.own()), offset_seconds: Some(0) });
            let remote = fetch_status(member.server.api.clone(), self.tls.clone());
            let answer = async move { if let Some(answer) = local { answer } else { remote.await } };
            rt::task::spawn("status", answer).abort_on_drop()
        };
        let mut responses = Vec::new();
        for task in list.members.iter().map(spawn).collect::<Vec<_>>() {
            responses.push(task.await.map_err(Status::internal)?);
        }
        let store = &self.tracker.store;
        Ok(ClusterStatus {
            controllers: leader_of(store, CONTROLLERS),
            scheduler: leader_of(store, SCHEDULER),
            usage: Some(Usage::of(store.latest()).await.largest()),
            ..ClusterStatus::new(list, responses, &own.name, Timestamp::now())
        })
    }
}

async fn fetch_status(api: String, tls: ClientTls) -> StatusResult {
    let client = Client::new(ClientConfig { tls: tls.clone(), ..ClientConfig::new(vec![api.clone()], "seaworthy") });
    let client = client.with_limits(TIMEOUT, 2);
    let request = client.request(Method::GET, "/seaworthy/status/own", JSON, Vec::new().into());
    let response = match timeout(TIMEOUT, request).await {
        Ok(Ok(response)) => response,
        Ok(Err(_)) => {
            let why = clock::unverified(&api, &tls).await;
            let offset_seconds = if why == Some(Unverified::Validity) { clock::probe(&api).await } else { None };
            return StatusResult { status: Err(why.map_or(Absence::Silent, Absence::Unverified)), offset_seconds };
        }
        Err(_) => return StatusResult { status: Err(Absence::Silent), offset_seconds: None },
    };
    let offset_seconds = clock::offset(&response);
    let status = match response.success() {
        Ok(body) => serde_json::from_slice(&body).map_err(|error| Absence::Failed(error.to_string())),
        Err(error) if error.code() == 401 => Err(Absence::Unauthorized),
        Err(error) if error.code() == 404 => Err(Absence::OlderRelease),
        Err(error) => Err(Absence::Failed(error.to_string())),
    };
    StatusResult { status, offset_seconds }
}

/// Warns for as long as the authority needs a rotation.
pub(crate) async fn warn_of_authority(areas: Areas) {
    for round in 0..u64::MAX {
        let (report, now) = (areas.report(), Timestamp::now());
        let seconds = now.unix_ns / 1_000_000_000;
        let is_invalid = report.valid_from.values().any(|from| *from > seconds)
            || report.certificates.values().any(|end| *end < seconds);
        if is_invalid || round % INTERVALS_PER_DAY == 0 {
            problems::of_certificates(&report, now).iter().for_each(|problem| tracing::warn!("{problem}"));
        }
        sleep(WARN_INTERVAL).await;
    }
}
