//! A containerd that belongs to the node: sets it up, starts it, restarts it when it exits, and finds it again after
//! the agent restarts.
//!
//! ```text
//! DIR/config.toml, registries/, cni/    written at each start
//! DIR/root/                             images and layers of containers
//! DIR/addresses/                        the last allocated pod address
//! DIR/imported.json                     archives that need no further import
//! DIR/containerd.log
//! RUN/containerd.sock, process, state/  cleared by a reboot, which also kills the containers
//! RUN/cni/                              allocated pod addresses, cleared by a reboot too
//! ```
//!
//! containerd runs as a separate process, so containers keep running however the agent exits. Each container has its
//! own parent process, so containerd can be restarted too.
//!
//! The machine's own containerd service is not used, because it may have the wrong cgroup driver, or CRI turned off.
//!
//! **Invariant:** no other runtime of the machine sees the containers of a node, and the node's agent sees none of
//! theirs (`nodes_on_one_machine_do_not_see_each_other` in tests/containerd.rs).

mod additions;
mod cni_links;
mod config;
mod format;
mod images;
mod needs;
mod pause;
mod process;

use pause::IMAGE;
use rt::task::BoxFuture;

use crate::client::{Cri, CriConfig, OpenError};
pub(crate) use needs::plugins;

use crate::cni::PodNetwork;
use crate::files;
use cni_links::CniLinks;
use config::Facts;
use format::Format;
use images::Importer;
use linux::Linux;
use linux::cgroups::Version;
use linux::processes::Program;
use process::Supervisor;
use rt::fs;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// Time to wait for containerd. Loading the state of many containers takes a while.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Size limit of a configuration file. containerd's defaults take 10 KB.
const CONFIG_BYTES: usize = 1 << 20;
/// File with the settings of one registry.
const HOSTS: &str = "hosts.toml";
/// This directory exists if the machine was booted with systemd.
const SYSTEMD: &str = "/run/systemd/system";
/// Directory of the sockets. A socket's path can have at most 107 bytes, which a path in a data directory easily
/// exceeds.
const RUN_DIR: &str = "/run/seaworthy";

/// The configuration of a node's own containerd.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ContainerdConfig {
    /// Absolute path of the directory for persistent data.
    pub dir: String,
    /// Directory for the socket and for data that a reboot clears.
    pub run_dir: String,
    /// Pod ranges of the whole cluster, within which traffic keeps its source address.
    pub cluster_cidrs: Vec<String>,
    /// Size in bytes of the largest packet that a pod may send. If `None`, that is the kernel's default.
    pub pod_mtu: Option<u32>,
    /// Directory with the CNI configuration of a plugin that the administrator has installed. If `None`, the node has a
    /// network of its own.
    pub cni_conf_dir: Option<String>,
    pub registries: Registries,
    /// Archives of images, or directories with such archives, to import at the start and to keep.
    pub image_archives: Vec<String>,
    /// Files to merge into containerd's configuration, in this order.
    pub additions: Vec<String>,
}

/// Mirrors and certificate authorities of registries.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Registries {
    /// Registries and URLs of their mirrors. A registry is named as in image names, or `*` for any. Mirrors are tried
    /// before the registry, in this order.
    pub mirrors: Vec<(String, String)>,
    /// Files with the certificate authorities of registries, by registry.
    pub authorities: BTreeMap<String, String>,
}

/// The reason why a node's containerd cannot be started, as a sentence for the operator.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A prerequisite is missing. The message explains how to install it.
    #[error("{0}")]
    Needs(String),
    /// A file or directory cannot be accessed.
    #[error("{path}: {error}")]
    Io { path: String, error: io::Error },
    /// containerd does not start or does not keep running.
    #[error("cannot start containerd: {0}")]
    Containerd(String),
    /// An archive of images cannot be imported.
    #[error("cannot import the images in {path}: {error}")]
    Images {
        /// Path of the archive.
        path: String,
        error: String,
    },
}

impl ContainerdConfig {
    /// Returns a configuration that keeps persistent data in `dir`, with default settings.
    pub fn new(dir: &str) -> Self {
        // FNV-1a is stable, so that a later agent finds the same directory.
        let hash = rt::hash::fnv64(dir);
        Self { dir: dir.to_owned(), run_dir: format!("{RUN_DIR}/{hash:016x}"), ..Self::default() }
    }

    /// Returns the path of containerd's socket, for tools such as `crictl`.
    pub fn socket(&self) -> String {
        socket(&self.run_dir)
    }
}

fn socket(run_dir: &str) -> String {
    format!("{run_dir}/containerd.sock")
}

fn cni_conf_dir(config: &ContainerdConfig) -> String {
    config.cni_conf_dir.clone().unwrap_or_else(|| format!("{}/cni/net.d", config.dir))
}

/// Checks whether this machine has everything that a node with real containers needs. Changes nothing.
///
/// # Errors
/// Returns what is missing and how to get it.
pub fn check(linux: &Linux) -> BoxFuture<'_, Result<(), StartError>> {
    Box::pin(async move { needs::check(&*linux.processes).await.map(|_| ()).map_err(StartError::Needs) })
}

/// Returns a warning if this machine's containerd or runc lacks security fixes.
pub fn warning(linux: &Linux) -> BoxFuture<'_, Option<String>> {
    Box::pin(async move { needs::check(&*linux.processes).await.ok()?.warning })
}

/// Finds or starts a node's containerd, and connects to it. While the [`Cri`] exists, containerd is restarted whenever
/// it exits.
///
/// # Errors
/// Returns what the machine lacks, before changing anything, or the reason why containerd does not run.
pub fn start<'a>(config: &'a ContainerdConfig, linux: &'a Linux) -> BoxFuture<'a, Result<Cri, StartError>> {
    Box::pin(async move {
        let found = needs::check(&*linux.processes).await.map_err(StartError::Needs)?;
        if let Some(warning) = &found.warning {
            tracing::warn!("{warning}");
        }
        let layout = linux.cgroups.layout().await.map_err(|error| StartError::Needs(error.to_string()))?;
        let systemd = layout.version() == Version::V2 && fs::metadata(SYSTEMD).await.is_ok();
        let links = CniLinks { dir: format!("{}/cni/bin", config.dir), distribution: found.cni_bin_dir.clone() };
        let links = config.cni_conf_dir.is_some().then_some(links);
        let facts = Facts {
            containerd: found.containerd,
            dir: config.dir.clone(),
            run_dir: config.run_dir.clone(),
            cni_bin_dir: links.as_ref().map_or(found.cni_bin_dir, |links| links.dir.clone()),
            cni_conf_dir: cni_conf_dir(config),
            systemd_cgroups: systemd,
            restricted_oom_score: found.restricted_oom_score,
        };
        let changed = write(config, &facts, linux).await?;
        let links = links.map(|links| rt::task::spawn("cni-links", links.keep()).abort_on_drop());
        let mut cri = run(config, linux, changed).await?;
        if let Some(links) = links {
            cri.keep(links);
        }
        Ok(cri)
    })
}

/// Like [`start`], but prefers the configuration of the last start, whose runtime handlers and CNI plugins are needed
/// to stop its pods.
///
/// # Errors
/// Those of [`start`].
pub fn resume<'a>(config: &'a ContainerdConfig, linux: &'a Linux) -> BoxFuture<'a, Result<Cri, StartError>> {
    Box::pin(async move {
        check(linux).await?;
        if fs::metadata(&process::config_path(&config.dir)).await.is_ok() {
            fs::create_dir_all(&config.run_dir, 0o711).await.map_err(io(&config.run_dir))?;
            match run(config, linux, false).await {
                Ok(cri) => return Ok(cri),
                Err(error) => tracing::warn!(%error, "trying containerd's default configuration"),
            }
        }
        start(config, linux).await
    })
}

/// Runs containerd with the configuration on disk, and imports images. With `restart`, restarts it if it runs.
async fn run(config: &ContainerdConfig, linux: &Linux, restart: bool) -> Result<Cri, StartError> {
    let keeper = Arc::new(Supervisor::new(config, linux));
    keeper.start(restart).await?;
    let network = config.cni_conf_dir.is_none().then(|| PodNetwork {
        conf_dir: cni_conf_dir(config),
        data_dir: format!("{}/cni", config.run_dir),
        cluster_cidrs: config.cluster_cidrs.clone(),
        mtu: config.pod_mtu,
    });
    if let Some(network) = &network
        && let Err(error) = crate::cni::keep_last_address(&network.data_dir, &format!("{}/addresses", config.dir)).await
    {
        tracing::warn!(%error, "cannot keep the last pod address; after a reboot, addresses are used again at once");
    }
    let connection = CriConfig { socket: config.socket(), network, node: None, connect_timeout: START_TIMEOUT };
    let architecture = linux.machine.facts().await.map(|facts| facts.architecture).unwrap_or_default();
    let opening = async {
        let silent = |OpenError::Silent(error)| StartError::Containerd(format!("{error} (see {})", keeper.log()));
        let mut cri = Cri::open(connection, linux).await.map_err(silent)?;
        let importer = Importer {
            cri: cri.shared.clone(),
            containerd: keeper.clone(),
            config: config.clone(),
            processes: linux.processes.clone(),
            architecture,
        };
        importer.import_sandbox().await?;
        importer.import_archives().await?;
        cri.keep(rt::task::spawn("sandbox-image", importer.keep_sandbox()).abort_on_drop());
        Ok::<_, StartError>(cri)
    };
    let mut cri = tokio::select! {
        biased;
        opened = opening => opened?,
        error = keeper.keep_until_it_fails() => return Err(StartError::Containerd(error)),
    };
    cri.keep(rt::task::spawn("containerd", keeper.run()).abort_on_drop());
    Ok(cri)
}

/// Stops a node's containers and its containerd, and keeps its images. Returns the number of sandboxes that it had.
///
/// # Errors
/// Returns an error if a sandbox cannot be listed or removed.
pub fn end<'a>(cri: Cri, config: &'a ContainerdConfig, linux: &'a Linux) -> BoxFuture<'a, Result<usize, StartError>> {
    Box::pin(async move {
        use kubelet::ContainerRuntime;
        let failed = |error: kubelet::runtime::RuntimeError| StartError::Containerd(error.to_string());
        let sandboxes = cri.list(None).await.map_err(failed)?.sandboxes;
        for sandbox in &sandboxes {
            cri.remove_sandbox(&sandbox.id).await.map_err(failed)?;
        }
        drop(cri);
        let keeper = Supervisor::new(config, linux);
        keeper.stop().await;
        Ok(sandboxes.len())
    })
}

/// Writes the configuration. Returns whether containerd has to be restarted to read it.
async fn write(config: &ContainerdConfig, facts: &Facts, linux: &Linux) -> Result<bool, StartError> {
    for dir in [&config.dir, &config.run_dir] {
        fs::create_dir_all(dir, 0o711).await.map_err(io(dir))?;
    }
    // Check the files first, because containerd would report a misspelt path only when it uses it.
    for file in config.registries.authorities.values().chain(&config.image_archives) {
        fs::metadata(file).await.map_err(io(file))?;
    }
    let text = configuration(config, facts, linux).await?;
    let registries = config::registries_dir(&config.dir);
    write_registries(&registries, &config.registries).await.map_err(io(&registries))?;
    let path = process::config_path(&config.dir);
    let before = fs::read(&path, CONFIG_BYTES).await.unwrap_or_default();
    if before == text.as_bytes() {
        return Ok(false);
    }
    files::replace(&config.dir, process::CONFIG, &text).await.map_err(io(&path))?;
    Ok(true)
}

/// Writes the files of registries. containerd reads them at each pull, so those of other registries are removed.
async fn write_registries(dir: &str, registries: &Registries) -> io::Result<()> {
    let mut written = Vec::new();
    for (name, text) in config::registries(registries) {
        files::replace(&format!("{dir}/{name}"), HOSTS, &text).await?;
        written.push(name.to_string());
    }
    let found = match fs::read_dir(dir).await {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        found => found?,
    };
    for other in found.iter().filter(|entry| entry.kind == fs::Kind::Dir && !written.contains(&entry.name)) {
        match fs::remove_file(&format!("{dir}/{}/{HOSTS}", other.name)).await {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            // It stays if it has files of others.
            Ok(()) | Err(_) => drop(fs::remove_dir(&format!("{dir}/{}", other.name)).await),
        }
    }
    Ok(())
}

/// Returns containerd's configuration with the administrator's additions, in their format.
async fn configuration(config: &ContainerdConfig, facts: &Facts, linux: &Linux) -> Result<String, StartError> {
    let (mut texts, mut format) = (Vec::new(), None);
    for path in &config.additions {
        let text = String::from_utf8_lossy(&fs::read(path, CONFIG_BYTES).await.map_err(io(path))?).into_owned();
        format = additions::format(&text, format, facts.containerd).map_err(io::Error::other).map_err(io(path))?;
        texts.push((path, text));
    }
    let format = format.unwrap_or(Format::V2);
    let mut text = config::containerd(facts, format);
    for (path, addition) in texts {
        text = extend(&text, &addition, format, &config.run_dir, linux).await.map_err(io(path))?;
    }
    Ok(text)
}

/// Merges an addition into a configuration. containerd checks the result, before a running one is stopped for it.
async fn extend(text: &str, addition: &str, format: Format, run_dir: &str, linux: &Linux) -> io::Result<String> {
    let text = additions::add(text, addition, format).map_err(io::Error::other)?;
    files::replace(run_dir, "candidate.toml", &text).await?;
    let arguments = ["--config", &format!("{run_dir}/candidate.toml"), "config", "dump"].map(str::to_owned).to_vec();
    let program = Program { name: "containerd".to_owned(), arguments, ..Program::default() };
    linux.processes.run(&program, b"", START_TIMEOUT).await?.success("containerd")?;
    Ok(text)
}

fn io(path: &str) -> impl FnOnce(io::Error) -> StartError {
    move |error| StartError::Io { path: path.to_owned(), error }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_files_of_former_registries_are_removed() {
        let temp = tempfile::tempdir().unwrap();
        let dir = temp.path().to_str().unwrap();
        let mirrors = ["a", "b", "c"].map(|name| (name.to_owned(), "https://mirror".to_owned()));
        let first = |count: usize| Registries { mirrors: mirrors[..count].to_vec(), ..Registries::default() };
        rt::task::block_on(async {
            write_registries(dir, &first(3)).await.unwrap();
            files::replace(&format!("{dir}/b"), "ca.crt", "").await.unwrap();
            write_registries(dir, &first(1)).await.unwrap();
            for (path, exists) in [("a/hosts.toml", true), ("b/hosts.toml", false), ("b/ca.crt", true), ("c", false)] {
                assert_eq!(fs::metadata(&format!("{dir}/{path}")).await.is_ok(), exists, "{path}");
            }
        });
    }

    #[test]
    fn the_run_directory_never_changes() {
        assert!(ContainerdConfig::new("/data").run_dir.ends_with("/2e61291ce2d9239e"));
    }
}
