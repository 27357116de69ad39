//! `seaworthy recover`.

use super::snapshot::{describe_successor, next_steps};
use super::{ClusterArgs, Failure};
use crate::cli::console::say;
use crate::server::backup::{OtherServer, Recovery};
use clap::Args;

const EXAMPLES: &str = "\
Use this only if most servers are lost for good. Stop the surviving server first. Without --yes, the command says \
what may be lost, changes nothing, and exits with status 1. It refuses while the other servers may have a majority.

Examples:
  sudo seaworthy recover
  seaworthy recover --data-dir ./s1 --yes";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct RecoverArgs {
    /// Data directory of the surviving server. [default: as for `seaworthy status`]
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
    /// Configuration file of that server, to take the data directory from.
    #[arg(long, value_name = "FILE")]
    config: Option<String>,
    /// Accept the possible loss of writes.
    #[arg(long)]
    yes: bool,
    /// Go ahead although the other servers may have a majority. They keep running as a second cluster.
    #[arg(long)]
    force: bool,
}

/// Prints the possible data loss, and recovers the cluster if the operator has accepted it.
pub async fn run(RecoverArgs { data_dir, config, yes, force }: RecoverArgs) -> Result<(), Failure> {
    let data_dir = ClusterArgs { data_dir, config, kubeconfig: None }.data_dir().await?;
    let Some(recovery) = Recovery::examine(&data_dir, force).await? else {
        let next = if force {
            "Its next start goes ahead, even beside the cluster that it was restored or recovered from"
        } else {
            "Start it as usual; if that was refused, the refusal names the next step"
        };
        return Ok(say(&format!("{data_dir} is already the only server of its cluster. {next}."))?);
    };
    say(&risks(&recovery))?;
    if !yes {
        return Err(Failure::Failed("nothing was changed; to accept this, repeat the command with --yes".to_owned()));
    }
    let (old_store, steps) = (recovery.old_store(), next_steps(&data_dir, "", &recovery.server().api));
    let cluster = describe_successor(&recovery.perform().await?);
    Ok(say(&format!("{cluster}\nThe old store is in {old_store}; remove it once the cluster works.\n\n{steps}"))?)
}

fn risks(recovery: &Recovery) -> String {
    let (name, survivor) = (&recovery.server().name, recovery.survivor());
    let (cluster, revision, uncommitted) = (survivor.roster.cluster, survivor.state.revision(), survivor.uncommitted);
    let line = |other: &OtherServer| {
        let state = match &other.revision {
            Ok(theirs) if *theirs > revision => format!("has the later revision {theirs}; recover from it instead"),
            Ok(theirs) => format!("runs at revision {theirs}"),
            Err(why) => why.clone(),
        };
        format!("{} {state}.\n", other.server.name)
    };
    let others: String = recovery.others.iter().map(line).collect();
    format!(
        "{name} has the data of cluster {cluster:016x} up to revision {revision}.
{others}
A recovery makes {name} the only server of a new cluster:
- Later writes may be lost, even acknowledged ones. Credentials that they revoked become valid again.
- Log entries that are not known to be committed take effect; {name} has {uncommitted}.
- The other servers can only return with empty data directories. If they are merely cut off, stop them first.
"
    )
}
