//! Finds a node's containerd socket, and stops that containerd, which outlives the node's agent.

use crate::process::Error;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// Timeout for the cleanup. A killed agent may briefly keep the lock of its directory, which blocks the cleanup.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Returns the path of the configuration that the agent of `node` writes.
pub(crate) fn config(data_dir: &Path, node: &str) -> PathBuf {
    data_dir.join("nodes").join(node).join("containerd/config.toml")
}

/// Returns the path of the socket that a configuration names.
pub(crate) fn socket(config: &[u8]) -> Option<PathBuf> {
    let address = str::from_utf8(config).ok()?.lines().find_map(|line| line.strip_prefix("address = "))?;
    Some(address.trim_matches('"').into())
}

/// Returns the directory of the socket on this machine, if it exists.
fn run_dir(data_dir: &Path, node: &str) -> Option<PathBuf> {
    let socket = socket(&fs::read(config(data_dir, node)).ok()?)?;
    socket.parent().filter(|dir| dir.exists()).map(Path::to_owned)
}

/// Concurrently removes everything that the agents with these data directories have left: containers, containerds,
/// mounts and pod networks. Skips directories without any.
///
/// # Errors
/// Fails with the first directory that cannot be cleaned up, and the output of `seaworthy`.
pub(crate) fn clean_up(program: &Path, agents: &[(String, PathBuf)]) -> Result<(), Error> {
    let begun = Instant::now();
    let mut left: Vec<_> = agents.iter().filter_map(|(node, dir)| Some((run_dir(dir, node)?, dir))).collect();
    while !left.is_empty() {
        let resets: Vec<_> = left
            .drain(..)
            .map(|(run_dir, dir)| {
                let log = dir.with_extension("reset.log");
                (reset(program, dir, &log), run_dir, dir, log)
            })
            .collect();
        for (reset, run_dir, dir, log) in resets {
            let ended = reset.and_then(|mut reset| reset.wait());
            let ended = ended.map_err(Error::machine(format!("{} cannot be run", program.display())))?;
            if ended.success() {
                // Errors are ignored, because the next boot removes the directory anyway.
                let _ = fs::remove_dir_all(run_dir);
            } else if begun.elapsed() > CLEANUP_TIMEOUT {
                let stderr = fs::read_to_string(&log).unwrap_or_default();
                return Err(Error::Left { dir: dir.clone(), stderr: stderr.trim().to_owned() });
            } else {
                left.push((run_dir, dir));
            }
        }
        if !left.is_empty() {
            std::thread::sleep(RETRY_INTERVAL);
        }
    }
    Ok(())
}

fn reset(program: &Path, data_dir: &Path, log: &Path) -> std::io::Result<std::process::Child> {
    let log = File::create(log)?;
    let mut command = Command::new(program);
    command.arg("reset").arg("--data-dir").arg(data_dir);
    command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()
}
