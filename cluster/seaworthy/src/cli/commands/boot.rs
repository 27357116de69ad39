//! `seaworthy boot mount|prepare`.

use super::Failure;
use crate::boot;
use crate::cli::args::ServerArgs;
use crate::cli::commands::processes::{self, given};
use crate::cli::console::{read, say};
use crate::server::ServerProcessError;
use clap::{Args, Subcommand};
use cloud::aws::Aws;

const EXAMPLES: &str = "\
The machines of the OpenTofu module run both steps at every boot. Each waits until it can finish, and logs why.

Examples:
  seaworthy boot mount --config /etc/seaworthy/server.toml \\
    /var/lib/seaworthy-volume
  seaworthy boot prepare --config /etc/seaworthy/server.toml \\
    /var/lib/seaworthy-volume";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct BootArgs {
    #[command(subcommand)]
    step: Step,
}

#[derive(Debug, Subcommand)]
enum Step {
    /// Attach the server's volume, format it if it is empty, and mount it.
    Mount(StepArgs),
    /// Prepare a data directory on the volume to found, join, resume or restore the cluster, and print its path.
    Prepare(StepArgs),
}

#[derive(Debug, Args)]
struct StepArgs {
    /// Configuration file of the server.
    #[arg(long, value_name = "FILE")]
    config: String,
    /// The volume's mount point.
    dir: String,
}

/// Runs a step.
pub async fn run(args: BootArgs) -> Result<(), Failure> {
    let (Step::Mount(StepArgs { config: file, dir }) | Step::Prepare(StepArgs { config: file, dir })) = &args.step;
    let dir = &boot::mount_point(dir).await.map_err(|error| Failure::Usage(format!("{dir}: {error}")))?;
    let flags = ServerArgs { data_dir: Some(dir.clone()), ..ServerArgs::default() };
    let config =
        given(Some(file)).and_then(|given| processes::server_config(flags, &given, read)).map_err(Failure::Usage)?;
    let missing = |what| Failure::Usage(format!("{file} must set {what}"));
    let settings = config.options.aws.ok_or_else(|| missing("cloud"))?;
    let bucket = settings.bucket.ok_or_else(|| missing("aws-bucket"))?.name;
    let own = config.servers.iter().find(|server| Some(&server.name) == config.name.as_ref());
    let own = own.ok_or_else(|| missing("name to that of an entry in server"))?;
    if config.options.encryption_key_file.is_some() {
        return Err(Failure::Usage(format!(
            "remove encryption-key-file from {file}: only the volume outlives a machine"
        )));
    }
    let aws = Aws::connect(settings.client).await.map_err(ServerProcessError::from)?;
    match args.step {
        Step::Mount(_) => boot::mount(&aws, dir).await,
        Step::Prepare(_) => say(&boot::prepare(&aws.bucket(&bucket), own, &config.servers, dir).await)?,
    }
    Ok(())
}
