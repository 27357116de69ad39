//! The status of a cluster, for `seaworthy status` and the metrics.
//!
//! | path | response |
//! |---|---|
//! | `/seaworthy/status` | the [`ClusterStatus`], for which this server asks all others |
//! | `/seaworthy/status/own` | this server's [`ServerStatus`] |
//!
//! Neither needs a majority.

pub(crate) mod metrics;
mod problems;

use crate::server::admin::{self, AdminClient, Area, Areas, LastSnapshot, Report};
use crate::server::membership::{MemberInfo, MemberList, MemberRole, Tracker};
use api::Status;
use apiserver::{BoxFuture, ExtensionRequest, ExtensionResponse};
use client::ClientConfig;
use remedy::Remedy;
use roles::StoreHandle;
use rt::time::{Timestamp, timeout};
use rt::tls::ClientTls;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Time limit for the status of another server, which answers from memory.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The status of all servers.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterStatus {
    /// The cluster's ID in hexadecimal.
    pub cluster_id: String,
    /// Name of the leader.
    pub leader: Option<String>,
    pub members: Vec<MemberStatus>,
    /// The newest snapshot that any server knows of.
    pub last_snapshot: Option<LastSnapshot>,
    /// Conditions that need attention, each a sentence with its remedy.
    pub problems: Vec<String>,
}

/// A member with its answer.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberStatus {
    #[serde(flatten)]
    pub member: MemberInfo,
    /// Number of entries by which it is behind the most advanced member.
    pub lag: Option<u64>,
    /// `None` if it has not answered.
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
    pub quota_bytes: u64,
    /// IDs of the members whose state has another hash than this one's.
    pub diverged: Vec<u64>,
    /// Address and version of the member of an external etcd that it uses. The size and the quota are then that member's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub etcd: Option<String>,
    #[serde(flatten)]
    pub report: Report,
}

impl ServerStatus {
    fn of(store: &StoreHandle, report: Report) -> Self {
        let common = Self {
            id: store.member(),
            unready: store.unready(),
            store_format: store.format().number(),
            revision: store.latest().revision(),
            report,
            ..Self::default()
        };
        match store {
            StoreHandle::Embedded(local) => {
                let view = local.view();
                Self {
                    cluster_id: format!("{:016x}", view.cluster),
                    term: view.term,
                    applied: view.applied,
                    bytes: view.bytes,
                    quota_bytes: local.quota_bytes(),
                    diverged: local.health().diverged,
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

/// The response of a server, or a predicate that says why there is none.
type Answer = Result<ServerStatus, String>;

impl ClusterStatus {
    /// Combines the members with their answers, which are in the same order.
    fn new(MemberList { cluster_id, members }: MemberList, answers: Vec<Answer>, now: Timestamp) -> Self {
        let identified = |(member, answer): (MemberInfo, Answer)| {
            let answer = answer.and_then(|status| problems::identify(&cluster_id, &member, status));
            (member, answer)
        };
        let answers: Vec<(MemberInfo, Answer)> = members.into_iter().zip(answers).map(identified).collect();
        let servers = || answers.iter().filter_map(|(_, answer)| answer.as_ref().ok());
        let newest = servers().map(|server| server.applied).max().unwrap_or(0);
        let snapshots = servers().filter_map(|server| server.report.last_snapshot.clone());
        let leader = answers.iter().find(|(member, _)| member.role == MemberRole::Leader);
        let status = |(member, answer): &(MemberInfo, Answer)| MemberStatus {
            member: member.clone(),
            lag: answer.as_ref().ok().map(|server| newest - server.applied),
            status: answer.clone().ok(),
        };
        Self {
            cluster_id,
            leader: leader.map(|(member, _)| member.server.name.clone()),
            members: answers.iter().map(status).collect(),
            last_snapshot: snapshots.max_by_key(|snapshot| snapshot.unix_seconds),
            problems: problems::of_cluster(&answers, newest, now),
        }
    }
}

/// Serves the paths in the module's documentation.
pub(crate) struct StatusEndpoint {
    pub(crate) tracker: Tracker,
    /// All other areas.
    pub(crate) areas: Areas,
    /// An administrator's certificate, with which other servers are asked.
    pub(crate) tls: ClientTls,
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
}

impl StatusEndpoint {
    fn own(&self) -> ServerStatus {
        ServerStatus::of(&self.tracker.store, self.areas.report())
    }

    async fn cluster(&self) -> Result<ClusterStatus, Status> {
        let (list, own) = (self.tracker.members().await, self.tracker.known().own);
        // All are read at once, or the wait for a silent server would look like lag.
        let spawn = |member: &MemberInfo| {
            let local = (member.server == own).then(|| self.own());
            let remote = ask(member.server.api.clone(), self.tls.clone());
            let answer = async move { if let Some(status) = local { Ok(status) } else { remote.await } };
            rt::task::spawn("status", answer).abort_on_drop()
        };
        let mut answers = Vec::new();
        for task in list.members.iter().map(spawn).collect::<Vec<_>>() {
            answers.push(task.await.map_err(Status::internal)?);
        }
        Ok(ClusterStatus::new(list, answers, Timestamp::now()))
    }
}

async fn ask(api: String, tls: ClientTls) -> Answer {
    let client = AdminClient::new(ClientConfig { tls, ..ClientConfig::new(vec![api.clone()], "") });
    match timeout(TIMEOUT, client.get("status/own")).await {
        Ok(Ok(status)) => Ok(status),
        Ok(Err(error)) if error.code == 404 => Err("runs an older release; upgrade it".to_owned()),
        Ok(Err(error)) if error.code != 0 => Err(format!("does not give its status: {error}")),
        Ok(Err(_)) | Err(_) => Err(format!("does not answer at {api}; {}", Remedy::StartServer)),
    }
}
