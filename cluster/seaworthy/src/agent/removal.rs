//! Cleans up the nodes of a stopped process on this machine.
//!
//! An uninstallation removes files by their names, so that whatever else lies in the directory stays, such as volumes.
//!
//! ```text
//! read VERSION ─▶ lock ─▶ end the pods ─▶ write UNFINISHED ─▶ remove files ─▶ remove UNFINISHED, LOCK, VERSION
//! ```
//!
//! **Invariant:** an interrupted uninstallation can be repeated (`an_interrupted_uninstallation_is_repeated`).

use super::AgentProcessError;
use crate::data_dir::{ALLOWED_IN_NEW_DIR, DataDir, DataDirError, LOCK, Purpose, UNFINISHED, VERSION};
use roles::files;
use rt::folder::Folder;
use rt::fs::{self, Kind};
use rt::ownership::Ownership;
use rt::task::BoxFuture;
use std::io::{self, ErrorKind};

/// Content of [`UNFINISHED`] once the pods have ended.
const MARKER: &str = "seaworthy agent --uninstall\n";
const NODES: &str = "nodes";
/// The directory of a node's own containerd, with its images.
const CONTAINERD: &str = "containerd";

/// The files of an agent, besides those of every data directory.
const AGENT_FILES: &[&str] = &["agent.json", "machine-secret", "has-settings", "settings.json"];
/// The files in the directory of a node.
const NODE_FILES: &[&str] = &[
    "devices.json",
    "gateway.json",
    "gateway.log",
    "hollow.json",
    "image-pulls",
    "pods.json",
    "reserves-memory",
    "root-dir",
    "runtime-socket",
    "servers.json",
    "volumes.json",
];

/// The result of an uninstallation.
#[derive(Debug)]
pub struct Uninstalled {
    /// Number of pods that were ended.
    pub pods: usize,
    /// Paths in the directory that are not the agent's, and still exist.
    pub kept: Vec<String>,
}

/// Stops the real containers of all nodes in a data directory; see [`roles::end_nodes`]. Returns the number of pods.
///
/// # Errors
/// Fails if the directory is in use or cannot have nodes, or if a container or process cannot be stopped.
pub fn end_containers(data_dir: &str) -> BoxFuture<'_, Result<usize, AgentProcessError>> {
    Box::pin(async move {
        let path = rt::process::absolute(data_dir).map_err(at(data_dir))?;
        // A server may have taken over the directory of `up`, with its node.
        let has_nodes = fs::metadata(&format!("{path}/{NODES}")).await.is_ok();
        let purposes = [Purpose::Agent, Purpose::Up].into_iter().chain(has_nodes.then_some(Purpose::Server));
        let data = DataDir::existing(&path, &Vec::from_iter(purposes)).await?;
        if let Some(marker) = files::read(&data.dir, UNFINISHED).await.map_err(at(&path))? {
            return Err(DataDirError::unfinished(&path, &marker).into());
        }
        Ok(roles::end_nodes(&path).await?)
    })
}

/// Removes the nodes in an agent's data directory with their containers, images, rules and routes, and then the agent's
/// files. A directory that has other files stays an agent's, so that one can be installed there again.
///
/// # Errors
/// Same as [`end_containers`]. Nothing has changed if the directory is not that of a stopped agent.
pub fn uninstall_node(data_dir: &str) -> BoxFuture<'_, Result<Uninstalled, AgentProcessError>> {
    Box::pin(async move {
        let path = rt::process::absolute(data_dir).map_err(at(data_dir))?;
        let (path, io) = (path.trim_end_matches('/'), at(data_dir));
        let data = DataDir::existing(path, &[Purpose::Agent]).await?;
        let mut pods = 0;
        // A containerd that has lost some of its files may not start again.
        if files::read(&data.dir, UNFINISHED).await.map_err(io)?.as_deref() != Some(MARKER) {
            pods = roles::end_nodes(path).await?;
            match files::replace(&data.dir, UNFINISHED, MARKER).await {
                // A full disk is a common reason to uninstall.
                Err(error) if error.kind() == ErrorKind::StorageFull => {}
                written => written.map_err(io)?,
            }
        }
        let ownership = Ownership::new(&format!("{path}/{VERSION}"), Purpose::Agent.format(), &[path]);
        let kept = remove_files(path, &ownership).await.map_err(io)?;
        let last: &[&str] = if kept.is_empty() { &[UNFINISHED, LOCK, VERSION] } else { &[UNFINISHED] };
        for name in last {
            data.dir.remove_if_exists(name).await.map_err(io)?;
        }
        data.dir.sync().await.map_err(io)?;
        // Whoever has made it a link or a mount point still wants it.
        drop(fs::remove_dir(path).await);
        Ok(Uninstalled { pods, kept })
    })
}

/// Removes all files of the agent except those that mark its directory. Returns the paths of the foreign ones.
async fn remove_files(path: &str, ownership: &Ownership) -> io::Result<Vec<String>> {
    let (mut kept, nodes) = (Vec::new(), format!("{path}/{NODES}"));
    if is_dir(&nodes).await? {
        for node in fs::read_dir(&nodes).await? {
            let dir = format!("{nodes}/{}", node.name);
            if node.kind != Kind::Dir || fs::metadata(&format!("{dir}/{VERSION}")).await.is_ok() {
                kept.push(dir);
                continue;
            }
            remove_containerd(&format!("{dir}/{CONTAINERD}"), ownership).await?;
            let left = remove_named(&dir, NODE_FILES, ownership).await?;
            kept.extend(left.iter().map(|name| format!("{dir}/{name}")));
            remove_if_empty(&dir).await?;
        }
        remove_if_empty(&nodes).await?;
    }
    let is_listed = !kept.is_empty();
    let is_foreign = |name: &&String| {
        !(ALLOWED_IN_NEW_DIR.contains(&name.as_str())
            || is_one_of(name, &[VERSION, UNFINISHED])
            || (is_listed && *name == NODES))
    };
    let left = remove_named(path, AGENT_FILES, ownership).await?;
    kept.extend(left.iter().filter(is_foreign).map(|name| format!("{path}/{name}")));
    Ok(kept)
}

/// Leaves a link alone, because it may lead to the files of another containerd.
async fn remove_containerd(dir: &str, ownership: &Ownership) -> io::Result<()> {
    if !is_dir(dir).await? {
        return Ok(());
    }
    let folder = Folder::open(dir).await?;
    for entry in folder.entries("").await? {
        if entry.kind == Kind::Dir {
            folder.remove_tree(&entry.name, ownership).await?;
        } else {
            ownership.prove(dir).await?;
            folder.remove_file(&entry.name).await?;
        }
    }
    remove_if_empty(dir).await
}

/// Removes the files `own` from a directory, and returns the names of its other entries.
async fn remove_named(dir: &str, own: &[&str], ownership: &Ownership) -> io::Result<Vec<String>> {
    let (folder, mut left) = (Folder::open(dir).await?, Vec::new());
    for entry in folder.entries("").await? {
        let name = entry.name.to_string_lossy().into_owned();
        if entry.kind == Kind::File && is_one_of(&name, own) {
            ownership.prove(dir).await?;
            folder.remove_file(&name).await?;
        } else {
            left.push(name);
        }
    }
    Ok(left)
}

/// Returns whether `name` is one of `files`, or the temporary file through which one is replaced.
fn is_one_of(name: &str, files: &[&str]) -> bool {
    files.contains(&name.strip_suffix(".tmp").map_or(name, |name| name.strip_prefix('.').unwrap_or(name)))
}

async fn is_dir(path: &str) -> io::Result<bool> {
    match fs::metadata(path).await {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
        found => Ok(found?.kind == Kind::Dir),
    }
}

async fn remove_if_empty(dir: &str) -> io::Result<()> {
    match fs::remove_dir(dir).await {
        Err(error) if matches!(error.kind(), ErrorKind::DirectoryNotEmpty | ErrorKind::ResourceBusy) => Ok(()),
        removed => removed,
    }
}

fn at(path: &str) -> impl Fn(io::Error) -> AgentProcessError + Copy {
    move |error| AgentProcessError::Io { file: path.to_owned(), error }
}
