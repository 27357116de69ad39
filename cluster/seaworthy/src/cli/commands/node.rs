//! `seaworthy node revoke`.

use super::{ClusterArgs, Failure};
use crate::cli::console::say;
use crate::server::nodes::Revocation;
use clap::{Args, Subcommand};

#[derive(Debug, Args)]
pub struct NodeArgs {
    #[command(flatten)]
    cluster: ClusterArgs,
    #[command(subcommand)]
    command: NodeCommand,
}

#[derive(Debug, Subcommand)]
enum NodeCommand {
    /// Revoke a node: all servers refuse its certificates and the tokens of its pods.
    Revoke {
        /// The node's name.
        name: String,
        /// Accept a name that the cluster does not know, such as that of a Node deleted under an earlier release.
        #[arg(long)]
        force: bool,
    },
}

pub async fn run(NodeArgs { cluster, command }: NodeArgs) -> Result<(), Failure> {
    let NodeCommand::Revoke { name, force } = command;
    cluster.connect().await?.post::<()>("nodes/revoke", &Revocation { name: name.clone(), force }).await?;
    Ok(say(&format!(
        "Revoked node {name}. Within seconds, all servers refuse its certificates and close its connections. Next:
  1. seaworthy rotate agent-token: with the old token, the machine can join as a new node.
  2. kubectl delete node {name}: its pods are replaced, and its name is free again.
  3. Replace the Secrets that it could read: those of its pods, and the certificates of Ingresses."
    ))?)
}
