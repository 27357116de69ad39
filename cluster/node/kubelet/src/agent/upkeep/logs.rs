//! Links, rotates and removes containers' logs on the node.
//!
//! A pod that mounts the log directory may plant links there, so it is reached through a handle.

use super::super::health::UpkeepPod;
use super::{Memory, UpkeepLoop};
use crate::folders::Folders;
use crate::upkeep::logs::{self, Tidy};
use api::ObjectExt;
use api::core::v1::Pod;
use rt::folder::Folder;
use rt::fs::{self, Kind};
use rt::ownership::Ownership;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::Path;
use streams::Gzip;

/// Go's default compression level, which Kubernetes uses for logs.
const LEVEL: i32 = 6;
/// Size of the chunks in which a log is read to compress it.
const CHUNK_BYTES: usize = 256 * 1024;
/// Mode of log directories: world-readable, as in Kubernetes.
const FOLDER_MODE: u32 = 0o755;
const MARK_MODE: u32 = 0o644;

impl UpkeepLoop {
    /// Links new logs into the directory that log shippers read, and rotates long ones.
    pub(super) async fn sync_logs(&self, memory: &mut Memory) {
        let pods = self.shared.lock().kept();
        let mut linked = BTreeSet::new();
        let all = Folder::open(&self.config.folders.pod_logs).await;
        for UpkeepPod { pod, running, containers, .. } in &pods {
            for (name, id, attempt) in containers {
                if memory.linked.contains(id) || link(&self.config.folders, pod, name, id, *attempt).await.is_ok() {
                    linked.insert(id.clone());
                }
            }
            let Ok(all) = &all else { continue };
            for (name, id, attempt) in running {
                let folder = format!("{}/{name}", logs::folder(pod));
                if let Err(error) = self.rotate(all, &folder, &format!("{attempt}.log"), id).await {
                    tracing::warn!(%error, folder, "cannot rotate a container's log");
                }
            }
        }
        memory.linked = linked;
    }

    /// Rotates a log that has become too long. Compresses or removes the ones that were rotated earlier.
    async fn rotate(&self, all: &Folder, folder: &str, log: &str, id: &str) -> io::Result<()> {
        let path = format!("{folder}/{log}");
        let metadata = all.metadata(&path).await;
        // The usual case comes first, because each disk access costs a thread switch, for every container.
        if metadata.as_ref().is_ok_and(|it| it.kind != Kind::File || it.length < self.config.upkeep.logs.max_bytes) {
            return Ok(());
        }
        if kind(all, folder).await? != Some(Kind::Dir) {
            return Ok(());
        }
        let metadata = match metadata {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                // An earlier rotation was interrupted.
                return self.runtime.reopen_log(id).await.map_err(io::Error::other);
            }
            other => other?,
        };
        for tidy in logs::tidy(log, &names(all, folder, Kind::File).await?, &self.config.upkeep.logs) {
            match tidy {
                Tidy::Remove(name) => all.remove_file(format!("{folder}/{name}")).await?,
                Tidy::Compress(name) => compress(all, &format!("{folder}/{name}"), metadata.mode).await?,
            }
        }
        let rotated = format!("{folder}/{}", logs::rotated(log, self.clock.now().wall));
        all.rename(&path, &rotated).await?;
        if let Err(error) = self.runtime.reopen_log(id).await {
            // Undo the rename: otherwise, clients that follow the log would miss its next lines.
            all.rename(&rotated, &path).await?;
            return Err(io::Error::other(error));
        }
        Ok(())
    }

    /// Removes the logs and links of pods and containers that are gone.
    pub(super) async fn remove_logs(&self) {
        let folders = &self.config.folders;
        let Ok(all) = Folder::open(&folders.pod_logs).await else { return };
        // List directories first: each then belongs to one of the pods that are read next, or is orphaned.
        let found = names(&all, "", Kind::Dir).await.unwrap_or_default();
        let shipped = Folder::open(&folders.container_logs).await;
        let links = match &shipped {
            Ok(shipped) => names(shipped, "", Kind::Symlink).await.unwrap_or_default(),
            Err(_) => Vec::new(),
        };
        let pods = self.shared.lock().kept();
        let known: BTreeMap<&str, &UpkeepPod> = pods.iter().map(|kept| (kept.pod.uid(), kept)).collect();
        let ownership = folders.ownership(&self.config.data_dir);
        for path in found {
            let removed = match logs::uid_of(&path).map(|uid| known.get(uid)) {
                Some(Some(kept)) => mark(&all, &path).await.and(remove_old(&all, &path, kept).await),
                Some(None) => remove_if_marked(&all, &path, &ownership).await,
                None => Ok(()),
            };
            if let Err(error) = removed {
                tracing::warn!(%error, path, "cannot remove the logs of deleted pods");
            }
        }
        let Ok(shipped) = shipped else { return };
        for link in links {
            let Ok(target) = shipped.read_link(&link).await else { continue };
            let Ok(log) = target.strip_prefix(&folders.pod_logs) else { continue };
            // While a log is rotated, it is missing for a moment.
            let lives = pods.iter().flat_map(|kept| &kept.running).any(|(_, id, _)| link.contains(id.as_str()));
            if !lives && matches!(kind(&all, log).await, Ok(None)) {
                drop(shipped.remove_file(&link).await);
            }
        }
    }
}

/// Marks the logs of one of the agent's pods as its own.
async fn mark(all: &Folder, path: &str) -> io::Result<()> {
    let mark = format!("{path}/{}", logs::MARK);
    if kind(all, &mark).await?.is_none() { all.write(mark, "", MARK_MODE).await } else { Ok(()) }
}

async fn remove_if_marked(all: &Folder, path: &str, ownership: &Ownership) -> io::Result<()> {
    if kind(all, format!("{path}/{}", logs::MARK)).await?.is_none() {
        return Ok(());
    }
    // The mark goes last, so that an interrupted removal is repeated.
    for container in names(all, path, Kind::Dir).await? {
        all.remove_tree(format!("{path}/{container}"), ownership).await?;
    }
    all.remove_tree(path, ownership).await
}

/// Removes logs of removed containers that have a later attempt.
async fn remove_old(all: &Folder, path: &str, kept: &UpkeepPod) -> io::Result<()> {
    let mut latest: BTreeMap<&str, u32> = BTreeMap::new();
    for (name, _, attempt) in &kept.containers {
        let latest = latest.entry(name).or_default();
        *latest = (*latest).max(*attempt);
    }
    for (name, latest) in latest {
        let folder = format!("{path}/{name}");
        if kind(all, &folder).await? != Some(Kind::Dir) {
            continue;
        }
        for file in names(all, &folder, Kind::File).await? {
            let attempt = file.split_once(".log").and_then(|(attempt, _)| attempt.parse::<u32>().ok());
            let is_there = |attempt| kept.containers.iter().any(|(it, _, its)| it == name && *its == attempt);
            if attempt.is_some_and(|attempt| attempt < latest && !is_there(attempt)) {
                all.remove_file(format!("{folder}/{file}")).await?;
            }
        }
    }
    Ok(())
}

/// Links a container's log into the directory that log shippers read.
async fn link(folders: &Folders, pod: &Pod, container: &str, id: &str, attempt: u32) -> io::Result<()> {
    let log = format!("{}/{}/{container}/{attempt}.log", folders.pod_logs, logs::folder(pod));
    fs::create_dir_all(&folders.container_logs, FOLDER_MODE).await?;
    match Folder::open(&folders.container_logs).await?.symlink(&log, logs::link(pod, container, id)).await {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        other => other,
    }
}

/// Compresses a file, and then removes the original.
async fn compress(all: &Folder, path: &str, mode: u32) -> io::Result<()> {
    let (unfinished, compressed) = logs::compressed(path);
    let mut gzip = Gzip::new(LEVEL);
    let mut at = 0;
    all.write(&unfinished, Vec::new(), mode).await?;
    loop {
        let (piece, _) = all.read_at(path, at, CHUNK_BYTES).await?;
        at += piece.len() as u64;
        let last = piece.len() < CHUNK_BYTES;
        all.append(&unfinished, gzip.push(&piece, last).map_err(io::Error::other)?).await?;
        if last {
            break;
        }
    }
    all.rename(&unfinished, &compressed).await?;
    all.remove_file(path).await
}

/// Returns the type of a file, or `None` if it does not exist. Does not follow links.
async fn kind(all: &Folder, path: impl AsRef<Path>) -> io::Result<Option<Kind>> {
    match all.metadata(path).await {
        Ok(metadata) => Ok(Some(metadata.kind)),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}

/// Returns the names of one kind in a directory. Skips names that are not UTF-8, which no log has.
async fn names(all: &Folder, path: &str, kind: Kind) -> io::Result<Vec<String>> {
    let entries = all.entries(path).await?.into_iter().filter(|entry| entry.kind == kind);
    Ok(entries.filter_map(|entry| entry.name.into_string().ok()).collect())
}
