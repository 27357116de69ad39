//! `seaworthy member list` and `seaworthy member remove`.

use super::output::{OutputArgs, table};
use super::{ClusterArgs, Failure};
use crate::cli::console::say;
use crate::server::membership::{MemberInfo, MemberList, Removal, RemoveRequest};
use clap::{Args, Subcommand};

const EXAMPLES: &str = "\
To add a server, start it with `seaworthy server --join URL`. To replace one, start it under the same name with an \
empty directory and the token.

Examples:
  seaworthy member list --data-dir ./s1
  seaworthy member remove s3 --data-dir ./s1";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct MemberArgs {
    #[command(flatten)]
    cluster: ClusterArgs,
    #[command(subcommand)]
    command: MemberCommand,
}

#[derive(Debug, Subcommand)]
enum MemberCommand {
    /// List the servers with their IDs, roles and addresses.
    List(OutputArgs),
    /// Remove a server permanently. This is refused if the others would have no majority.
    Remove {
        /// Name or ID of the server. It exits if it is running.
        #[arg(value_name = "NAME|ID")]
        member: String,
    },
}

/// Runs the command.
pub async fn run(args: MemberArgs) -> Result<(), Failure> {
    let admin = args.cluster.connect().await?;
    match args.command {
        MemberCommand::List(output) => output.print(&admin.get("members").await?, list),
        MemberCommand::Remove { member } => {
            let request = RemoveRequest { member };
            let Removal { removed } = admin.post("members/remove", &request).await?;
            Ok(say(&match removed {
                Some(MemberInfo { id, server, .. }) => format!(
                    "removed {} (member {id}). Its data directory still holds the cluster's keys: erase it once \
                     you need none of its snapshots, or rotate the keys",
                    server.name
                ),
                None => format!("{} is no longer a member", request.member),
            })?)
        }
    }
}

fn list(list: &MemberList) -> String {
    let row =
        |MemberInfo { id, server, role }| [id.to_string(), server.name, role.name().into(), server.peer, server.api];
    table(["ID", "NAME", "ROLE", "PEER", "API"], list.members.iter().cloned().map(row))
}
