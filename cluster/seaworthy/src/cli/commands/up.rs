//! The command `seaworthy up`, and the command `reset`, which uses its data directory.

use crate::cli::args::UpArgs;
use crate::cli::args::config_file::File;
use crate::cli::args::containers::Containers;
use crate::cli::console::{FAILED, USAGE, ended, fail, say};
use crate::cli::log_files::{check_access_log, check_audit_log};
use crate::cli::restart::Remembered;
use crate::data_dir::Purpose;
use crate::server::ServerProcessError;
use crate::up::{Up, UpConfig, UpError};
use roles::PodRange;
use rt::time::{Instant, timeout};
use std::time::Duration;
use store::server::StopReason;

/// Time after which a warning is logged if nodes are not ready. The cluster continues to run.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

/// Builds the configuration from the arguments and the values of `XDG_DATA_HOME` and `HOME`. `read` reads a file.
///
/// # Errors
/// Returns a one-sentence message if a setting is invalid.
pub fn up_config(
    args: UpArgs,
    homes: [Option<String>; 2],
    read: impl Fn(&str) -> Result<String, String>,
) -> Result<UpConfig, String> {
    let data_dir = data_dir(args.data_dir, homes, Purpose::Up)?;
    let runtime = Containers::of(args.containers).config()?;
    if runtime.is_real() && args.hollow_nodes.is_some() {
        return Err("--hollow-nodes cannot be combined with real containers: this machine is the only node".to_owned());
    }
    check_open_files(args.hollow_nodes.unwrap_or(0), rt::open_files_limit())?;
    let (pods, listen) =
        if runtime.is_real() { (PodRange::real(), "0.0.0.0:6443") } else { (PodRange::default(), "127.0.0.1:6443") };
    let options = args.options.options(&mut File::default(), read)?;
    Ok(UpConfig {
        listen: args.listen.map_or(listen.to_owned(), |listen| listen.to_string()),
        names: args.names,
        nodes: args.hollow_nodes.unwrap_or(if options.disabled.is_all() { 0 } else { 1 }),
        pods: args.pod_cidr.unwrap_or(pods),
        services: args.service_cidr.unwrap_or_default(),
        runtime,
        registration: args.registration.registration(&mut File::default())?,
        kubeconfig: args.kubeconfig,
        options,
        data_dir,
    })
}

/// Refuses more hollow nodes than the process has file descriptors for.
fn check_open_files(nodes: u32, limit: u64) -> Result<(), String> {
    // An idle node holds both ends of four connections, a listener and three directories. A busy one needs more.
    let (idle, busy) = (u64::from(nodes) * 12, u64::from(nodes) * 20);
    if idle <= limit {
        return Ok(());
    }
    Err(format!(
        "{nodes} hollow nodes need about {busy} open files, and the limit is {limit}; raise it with `ulimit -n \
         {busy}`, or use fewer nodes"
    ))
}

/// Stops the containers of a data directory's nodes.
///
/// # Errors
/// Returns a one-sentence message if anything cannot be stopped.
pub async fn reset(data_dir: Option<String>, homes: [Option<String>; 2]) -> Result<(), String> {
    let dir = self::data_dir(data_dir, homes, Purpose::Up)?;
    let ended = crate::agent::end_containers(&dir).await.map_err(|error| error.to_string())?;
    say(&format!("stopped pods: {ended}")).map_err(|error| error.to_string())
}

/// Returns the data directory of a command.
///
/// # Errors
/// Returns a one-sentence message if there is neither a setting nor a default.
pub fn data_dir(
    flag: Option<String>,
    [data_home, home]: [Option<String>; 2],
    purpose: Purpose,
) -> Result<String, String> {
    let suffix = match purpose {
        Purpose::Up => "",
        Purpose::Server => "-server",
        Purpose::Agent => "-agent",
    };
    let none = "no default data directory, because HOME is not set; choose one with --data-dir";
    flag.or_else(|| Some(default_dir(data_home, home)? + suffix)).ok_or_else(|| none.to_owned())
}

/// Returns the default data directory. As the XDG Base Directory Specification demands, relative paths are ignored.
pub fn default_dir(data_home: Option<String>, home: Option<String>) -> Option<String> {
    let absolute = |path: &String| path.starts_with('/');
    let parent = data_home.filter(absolute).or_else(|| Some(format!("{}/.local/share", home.filter(absolute)?)))?;
    Some(format!("{}/seaworthy", parent.trim_end_matches('/')))
}

/// Runs a cluster until it receives a stop signal or fails.
pub async fn up(config: UpConfig, settings: Remembered) -> u8 {
    let began = Instant::now();
    if let Err(error) = check_audit_log(&config.options).await.and(check_access_log(&config.runtime).await) {
        return fail(USAGE, &error);
    }
    let (real, data_dir) = (config.runtime.is_real(), config.data_dir.clone());
    let up = match Up::start(config).await {
        Ok(up) => up,
        Err(error @ (UpError::Config(_) | UpError::Server(ServerProcessError::Config(_)))) => {
            return fail(USAGE, &error.to_string());
        }
        Err(error) => return fail(FAILED, &error.to_string()),
    };
    settings.save().await;
    let stopped = tokio::select! {
        biased;
        error = up.failed() => return fail(FAILED, &error.to_string()),
        () = rt::task::shutdown_signal() => {
            tracing::info!("shutting down");
            up.shutdown().await
        }
        () = announce_ready(&up, began, real, &data_dir) => StopReason::Shutdown,
    };
    ended(stopped)
}

/// Waits until the cluster is ready, and prints how to use it. Never returns.
async fn announce_ready(up: &Up, began: Instant, real: bool, data_dir: &str) {
    match timeout(READY_TIMEOUT, up.ready()).await {
        Ok(()) => {
            let seconds = began.elapsed().as_secs_f64();
            let nodes = match up.nodes() {
                [node] if real => format!("node {node} is"),
                [] => "the API server is".to_owned(),
                [_] => "1 hollow node is".to_owned(),
                nodes => format!("{} hollow nodes are", nodes.len()),
            };
            // Ignores errors: standard output may be closed.
            let _ = say(&format!("{nodes} ready after {seconds:.1} s, at https://{}", up.address()));
            let _ = say(&next(up, data_dir, real));
        }
        Err(_) => {
            tracing::warn!("some nodes are not ready after {} s; see `kubectl describe nodes`", READY_TIMEOUT.as_secs())
        }
    }
    std::future::pending().await
}

/// Returns the commands to type next.
fn next(up: &Up, data_dir: &str, real: bool) -> String {
    let kubeconfig = up.kubeconfig();
    let containers = if real {
        &format!(
            "Containers keep running after this process exits; to stop them, run `seaworthy reset --data-dir \
             {data_dir}`."
        )
    } else {
        "Containers are simulated. To run real images: sudo seaworthy up --runtime containerd"
    };
    let with_nodes = format!(
        "  kubectl get nodes
  kubectl create deployment hello --image=nginx --replicas=3
  kubectl rollout status deployment/hello
  kubectl get pods -o wide

{containers}"
    );
    let steps = if up.nodes().is_empty() { "" } else { &with_nodes };
    format!(
        "
In another terminal:
  export KUBECONFIG={kubeconfig}
{steps}
All data is kept in {data_dir}.
Press Ctrl-C to stop the cluster; run the same command again to resume it."
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hollow_nodes_need_open_files() {
        assert_eq!(check_open_files(1_000, 20_000), Ok(()));
        assert!(check_open_files(100, 1_024).unwrap_err().contains("ulimit -n 2000"));
    }

    #[test]
    fn the_default_data_directory_follows_xdg() {
        let dir = |data_home: &str, home: &str| {
            let given = |text: &str| (!text.is_empty()).then(|| text.to_owned());
            default_dir(given(data_home), given(home)).unwrap_or_default()
        };
        assert_eq!(dir("/data/", "/home/a"), "/data/seaworthy");
        assert_eq!(dir("", "/home/a"), "/home/a/.local/share/seaworthy");
        assert_eq!(dir("relative", "/home/a"), "/home/a/.local/share/seaworthy");
        assert_eq!(dir("", ""), "");
    }
}
