//! `seaworthy snapshot save|status|restore`.

use super::output::{OutputArgs, size};
use super::{ClusterArgs, Failure};
use crate::cli::args::ServerArgs;
use crate::cli::args::etcd::EtcdArgs;
use crate::cli::commands::processes::{TOKEN_VARIABLE, given};
use crate::cli::console::{read, say};
use crate::pki::join::JoinToken;
use crate::server::backup::{self, Restored, Successor, Target, Verified};
use clap::{Args, Subcommand};

const EXAMPLES: &str = "\
A snapshot holds all objects and keys of a cluster, encrypted with the server token of its time. Keep a copy of that \
token: the two are all that a restore needs. A restore refuses while the snapshot's cluster runs: a single lost \
server joins again with an empty directory.

Examples:
  sudo seaworthy snapshot save monday.snapshot
  seaworthy snapshot status monday.snapshot --token-file server-token
  seaworthy snapshot restore monday.snapshot --token-file server-token \\
    --data-dir ./new";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct SnapshotArgs {
    #[command(subcommand)]
    command: SnapshotCommand,
}

#[derive(Debug, Subcommand)]
enum SnapshotCommand {
    /// Save a snapshot of a cluster.
    Save(SaveArgs),
    /// Describe a snapshot and check it for damage; with a token, also check that it decrypts.
    Status {
        #[command(flatten)]
        snapshot: FileArgs,
        #[command(flatten)]
        output: OutputArgs,
    },
    /// Create the data directory of a new cluster from a snapshot. Run this for one server; the others join it.
    Restore(RestoreArgs),
}

#[derive(Debug, Args)]
struct SaveArgs {
    /// File to create; it must not exist.
    file: String,
    /// Read the data directory of a stopped server, and its etcd if it has one, instead of asking a running server.
    #[arg(long, conflicts_with = "kubeconfig")]
    offline: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
    #[command(flatten)]
    etcd: EtcdArgs,
}

#[derive(Debug, Args)]
struct FileArgs {
    /// The snapshot.
    file: String,
    /// File with the server token from when the snapshot was saved, or several, one per line. [default:
    /// $SEAWORTHY_TOKEN]
    #[arg(long, value_name = "FILE")]
    token_file: Option<String>,
}

#[derive(Debug, Args)]
struct RestoreArgs {
    #[command(flatten)]
    snapshot: FileArgs,
    /// Data directory to create; it must be new or empty.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<String>,
    /// File to which the keys that encrypt Secrets are added. [default: encryption-keys in the data directory]
    #[arg(long, value_name = "FILE")]
    encryption_key_file: Option<String>,
    /// Configuration file of a server, to take data-dir, token-file, encryption-key-file and etcd from.
    #[arg(long, value_name = "FILE")]
    config: Option<String>,
    /// Restore even if the snapshot's cluster may be running. It keeps running, as a second cluster with the same
    /// credentials.
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    etcd: EtcdArgs,
}

/// Runs a subcommand.
pub async fn run(args: SnapshotArgs) -> Result<(), Failure> {
    match args.command {
        SnapshotCommand::Save(args) => {
            let saved = describe(&save(args).await?);
            Ok(say(&format!(
                "{saved}\n\nA restore needs this file and the present server token, which is the file server-token in \
                 a server's data directory.\nCopy both off the servers, and keep them apart."
            ))?)
        }
        SnapshotCommand::Status { snapshot, output } => {
            let tokens = tokens(snapshot.token_file, given(None)?.token).map_err(Failure::Usage)?;
            output.print(&backup::verify(&snapshot.file, &tokens).await?, describe)
        }
        SnapshotCommand::Restore(args) => restore(args).await,
    }
}

async fn save(args: SaveArgs) -> Result<Verified, Failure> {
    if !args.offline {
        return Ok(backup::save(&args.cluster.connect().await?, &args.file).await?);
    }
    let source = given(args.cluster.config.as_deref()).map_err(Failure::Usage)?.source;
    let etcd =
        source.parse::<ServerArgs>().and_then(|mut file| args.etcd.config(&mut file, read)).map_err(Failure::Usage)?;
    Ok(backup::save_offline(&args.cluster.data_dir().await?, etcd.as_ref(), &args.file).await?)
}

async fn restore(args: RestoreArgs) -> Result<(), Failure> {
    let given = given(args.config.as_deref()).map_err(Failure::Usage)?;
    let mut file = given.source.parse::<ServerArgs>().map_err(Failure::Usage)?;
    let etcd = args.etcd.config(&mut file, read).map_err(Failure::Usage)?;
    let data_dir = file
        .one(args.data_dir, "data-dir")
        .map(|it| it.value)
        .ok_or_else(|| Failure::Usage("name the data directory to create with --data-dir".to_owned()))?;
    let listed = file.one(None, "token-file").filter(|_| given.token.is_none());
    let token_file = args.snapshot.token_file.or(listed.map(|it| it.value));
    let tokens = tokens(token_file, given.token).map_err(Failure::Usage)?;
    if tokens.is_empty() {
        return Err(Failure::Usage(format!(
            "a restore needs the server token of the snapshot's time; set --token-file or {TOKEN_VARIABLE}"
        )));
    }
    let key_file = file.one(args.encryption_key_file, "encryption-key-file").map(|it| it.value);
    let target = Target { data_dir: &data_dir, key_file: key_file.as_deref(), etcd: etcd.as_ref(), force: args.force };
    let Restored { snapshot, cluster, asked, is_up, pods, services } =
        backup::restore(&args.snapshot.file, &tokens, target).await?;
    let mut steps = if is_up {
        let runtime = if pods.is_hollow() { "" } else { " --runtime containerd" };
        format!(
            "Next, start the cluster, with any other flags that it had:
  seaworthy up --data-dir {data_dir} --pod-cidr {pods} --service-cidr {services}{runtime}"
        )
    } else {
        next_steps(&data_dir, &format!(" --name {} --address HOST", snapshot.server), "HOST:6443")
    };
    if !is_up && !asked.is_empty() {
        steps = format!(
            "No majority runs at {}. Servers that joined or moved after the snapshot were not asked.
If a majority of them runs, do not start this directory: it would take the cluster's nodes. Join with an empty one instead.

{steps}",
            asked.join(", ")
        );
    }
    if etcd.is_some() {
        steps.push_str("\nGive every server the same --etcd flags as this command.");
    }
    Ok(say(&format!(
        "Restored the snapshot that cluster {} took at {} into {data_dir}.
{}

Warning: credentials that were revoked after the snapshot are valid again: rotated tokens and keys, revoked nodes, deleted
service accounts and role bindings. Revoke them again.

{steps}",
        snapshot.cluster_id,
        snapshot.time(),
        describe_successor(&cluster),
    ))?)
}

/// Returns the tokens in a file, or else in the value of the environment variable.
fn tokens(file: Option<String>, variable: Option<String>) -> Result<Vec<JoinToken>, String> {
    let (text, source) = match (file, variable) {
        (Some(path), _) => (read(&path)?, path),
        (None, Some(text)) => (text, TOKEN_VARIABLE.to_owned()),
        (None, None) => return Ok(Vec::new()),
    };
    // Unlike `lines`, this makes an empty file an error.
    text.trim().split('\n').map(|line| line.parse().map_err(|error| format!("{source}: {error}"))).collect()
}

fn describe(Verified { file, bytes, authenticated, header }: &Verified) -> String {
    let verified = if *authenticated { "checksums and decryption" } else { "checksums; decryption needs the token" };
    [
        format!("File:      {file}, {}", size(*bytes)),
        format!("Cluster:   {}, store format {}", header.cluster_id, header.store_format),
        format!("Taken:     {} on {}", header.time(), header.server),
        format!("Revision:  {}", header.revision),
        format!("Keys:      {}", header.keys),
        format!("Token:     fingerprint {}", header.token_fingerprint),
        format!("Verified:  {verified}"),
    ]
    .join("\n")
}

/// Describes the ID and the revision margin of a new cluster.
pub(super) fn describe_successor(Successor { cluster_id, former_revision, revision }: &Successor) -> String {
    format!(
        "The new cluster has the ID {cluster_id:016x}.
Its revision was raised by a margin of {}, from {former_revision} to {revision}.
All earlier revisions are compacted, so clients list again.",
        revision - former_revision
    )
}

/// Returns the instructions for completing a new cluster whose first server starts with `flags` and serves at `api`.
pub(super) fn next_steps(data_dir: &str, flags: &str, api: &str) -> String {
    format!(
        "Next:
1. Stop the other old servers, and move their data directories away.
2. Start this server, with any other flags that it needs:
     seaworthy server --data-dir {data_dir}{flags}
3. Add servers, each with an empty data directory and a copy of {data_dir}/server-token:
     seaworthy server --join https://{api} --token-file server-token
4. If no new server has the address of an old one, restart each agent with --server {api}.
   If the CA was rotated since this data was saved, remove each agent's agent.json and restart it with this cluster's agent-token.
5. Save a snapshot."
    )
}
