//! `seaworthy status`.

use super::output::{OutputArgs, size, table};
use super::{ClusterArgs, Failure};
use crate::server::status::{ClusterStatus, MemberStatus, Portion, Problem, ServerStatus};
use clap::Args;
use remedy::Remedy;
use std::collections::{BTreeMap, BTreeSet};

const EXAMPLES: &str = "\
One running server is enough. Exits with status 0 if all is well, 1 if something needs attention or no server \
answers, and 2 if the arguments are invalid.

Examples:
  sudo seaworthy status
  seaworthy status --kubeconfig ./kubeconfig -o json";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct StatusArgs {
    #[command(flatten)]
    cluster: ClusterArgs,
    #[command(flatten)]
    output: OutputArgs,
}

/// Prints the status, and fails if something needs attention.
pub async fn run(args: StatusArgs) -> Result<(), Failure> {
    let admin = args.cluster.connect().await?;
    let mut status: ClusterStatus = match admin.get("status").await {
        Err(error) if error.code == 0 && Remedy::find(&error.message).is_empty() => {
            return Err(Failure::Failed(format!("{error}: {}", Remedy::StartAllServers)));
        }
        status => status?,
    };
    // Another server may have responded, whose cluster has gone on without this one.
    let is_member = |name: &&str| status.members.iter().any(|it| it.member.server.name == *name);
    if let Some(name) = admin.home().filter(|name| status.problems.is_empty() && !is_member(name)) {
        let problem = "this machine's server is no member of the cluster that responded";
        status.add(&Problem::of([name], format!("{problem}; {}, and read its log", Remedy::StartAsUsual)));
    }
    args.output.print(&status, text)?;
    if status.problems.is_empty() { Ok(()) } else { Err(Failure::Failed("the cluster needs attention".to_owned())) }
}

fn text(status: &ClusterStatus) -> String {
    let servers = || status.members.iter().filter_map(|member| member.status.as_ref());
    let mut ends = BTreeMap::new();
    for (name, end) in servers().flat_map(|server| &server.report.certificates) {
        let first = ends.entry(name).or_insert(*end);
        *first = (*first).min(*end);
    }
    let ends: Vec<String> = ends.into_iter().map(|(name, end)| format!("{name} until {:.10}", time(end))).collect();
    let snapshot = status.last_snapshot.as_ref().map_or("none".to_owned(), |last| {
        format!("{}, revision {}, {} {}", time(last.unix_seconds), last.revision, size(last.bytes), last.file)
    });
    let format = servers().map(|server| server.store_format).max().unwrap_or(0);
    let etcd: BTreeSet<&str> = servers().filter_map(|server| server.etcd.as_deref()).collect();
    let store = if etcd.is_empty() {
        format!("Leader:         {}", status.leader.as_deref().unwrap_or("none"))
    } else {
        format!("etcd:           {}", Vec::from_iter(etcd).join(", "))
    };
    let mut lines = vec![format!("Cluster:        {}, store format {format}", status.cluster_id), store];
    if let Some(usage) = &status.usage {
        lines.extend([
            format!("Controllers:    {}", status.controllers.as_deref().unwrap_or("none")),
            format!("Scheduler:      {}", status.scheduler.as_deref().unwrap_or("none")),
            format!("Largest kinds:  {}; history {}", portions(&usage.resources), size(usage.history_bytes)),
            format!("By namespace:   {}", portions(&usage.namespaces)),
        ]);
    }
    lines.extend([
        format!("Last snapshot:  {}", snapshot.trim_end()),
        format!("Certificates:   {}\n", ends.join(", ")),
        table(["ID", "NAME", "ROLE", "API", "STATUS", "APPLIED", "LAG", "SPACE"], status.members.iter().map(row)),
    ]);
    if !status.problems.is_empty() {
        lines.push("\nProblems:".to_owned());
        lines.extend(status.problems.iter().map(|problem| format!("- {problem}")));
    }
    lines.join("\n")
}

fn portions(all: &[Portion]) -> String {
    Vec::from_iter(all.iter().map(|it| format!("{} {} ({})", it.name, size(it.bytes), it.objects))).join(", ")
}

fn row(MemberStatus { member, lag, status }: &MemberStatus) -> [String; 8] {
    let cell = |value: fn(&ServerStatus) -> String| status.as_ref().map_or("-".to_owned(), value);
    let state = status.as_ref().map_or("Unknown", |server| if server.unready.is_some() { "NotReady" } else { "Ready" });
    [
        member.id.to_string(),
        member.server.name.clone(),
        member.role.name().to_owned(),
        member.server.api.clone(),
        state.to_owned(),
        cell(|server| server.applied.to_string()),
        lag.map_or("-".to_owned(), |lag| lag.to_string()),
        cell(|server| match server.quota_bytes {
            0 => size(server.bytes),
            quota => format!("{} of {}", size(server.bytes), size(quota)),
        }),
    ]
}

fn time(unix_seconds: i64) -> String {
    api::Timestamp::from_second(unix_seconds).unwrap_or(api::Timestamp::MAX).to_string()
}
