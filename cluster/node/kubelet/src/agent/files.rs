//! Files on the node that containers need besides their volumes: `/etc/hosts`, DNS, termination messages, logs.

use super::effects::Tools;
use crate::runtime::{Dns, Mount, Sandbox};
use crate::translate::{HostNames, hosts, is_stub, node_hosts, resolver};
use crate::upkeep::logs;
use api::ObjectExt;
use api::core::v1::{Container, Pod};
use rt::folder::Folder;
use rt::fs;
use std::io;
use std::net::IpAddr;

/// The hosts file, on the node and in containers.
const HOSTS: &str = "/etc/hosts";
/// The file in a pod's directory that its containers see as that file.
pub(super) const POD_HOSTS: &str = "etc-hosts";
/// The directory in a pod's directory with its containers' termination messages.
pub(super) const TERMINATION_MESSAGES: &str = "containers";
/// The node's DNS settings, and those behind systemd's stub resolver, which serves only the node itself.
const RESOLVERS: [&str; 2] = ["/etc/resolv.conf", "/run/systemd/resolve/resolv.conf"];
/// Read limit. Such files have a few hundred bytes; a node with more hosts than fit in here has a name server.
const MAX_BYTES: usize = 1 << 20;
/// Mode of files that containers read, as any user.
const FILE_MODE: u32 = 0o644;
/// Mode of pods' directories. Only the node accesses them, as each file is mounted on its own.
const POD_MODE: u32 = 0o750;
/// Mode of termination message files. Containers write to them, as any user.
const TERMINATION_MESSAGE_MODE: u32 = 0o666;
/// Mode of log directories. Log shippers read them, as any user.
const LOG_MODE: u32 = 0o755;

/// Reads the node's DNS settings. They are empty if there is no file.
pub(super) async fn node_resolver() -> Dns {
    let mut found = Dns::default();
    for path in RESOLVERS {
        if let Ok(bytes) = fs::read(path, MAX_BYTES).await {
            found = resolver(&String::from_utf8_lossy(&bytes));
        }
        if !is_stub(&found) {
            break;
        }
    }
    found
}

/// Returns whether cgroups v2 can limit swap here. Kernels without swap, and some with it, have no such limit.
pub(super) async fn has_swap_limits() -> bool {
    let own = fs::read("/proc/self/cgroup", MAX_BYTES).await.unwrap_or_default();
    let own = String::from_utf8_lossy(&own);
    let Some(group) = own.lines().find_map(|line| line.strip_prefix("0::")) else { return false };
    fs::metadata(&format!("/sys/fs/cgroup{}/memory.swap.max", group.trim_end_matches('/'))).await.is_ok()
}

/// Creates the directory for a container's logs.
///
/// # Errors
/// Any error of the file system.
pub(super) async fn create_log_dir(folder: &str, container: &Container) -> io::Result<()> {
    fs::create_dir_all(&format!("{folder}/{}", container.name), LOG_MODE).await?;
    // The mark follows with the next cleanup if the disk is full now.
    drop(fs::append(&format!("{folder}/{}", logs::MARK), "", FILE_MODE).await);
    Ok(())
}

/// Creates the termination message file of a container. Returns `None` if the container has none, or mounts a volume at
/// its path.
///
/// # Errors
/// Any error of the file system.
pub(super) async fn mount_termination_message(
    tools: &Tools,
    pod: &Pod,
    container: &Container,
    attempt: u32,
) -> io::Result<Option<Mount>> {
    let Some(path) = container.termination_message_path.clone().filter(|path| !path.is_empty()) else {
        return Ok(None);
    };
    if container.volume_mounts.iter().flatten().any(|mount| mount.mount_path == path) {
        return Ok(None);
    }
    let folder = format!("{}/{TERMINATION_MESSAGES}/{}", tools.config.folders.pod(pod.uid()), container.name);
    fs::create_dir_all(&folder, POD_MODE).await?;
    let messages = Folder::open(&folder).await?;
    // The status shows the last two starts.
    if let Some(old) = attempt.checked_sub(2) {
        drop(messages.remove_file(old.to_string()).await);
    }
    let host_path = format!("{folder}/{attempt}");
    messages.write(attempt.to_string(), "", TERMINATION_MESSAGE_MODE).await?;
    Ok(Some(Mount { container_path: path, host_path, relabel: true, ..Mount::default() }))
}

/// Removes the termination messages and `/etc/hosts` of a pod without containers. After an error, they stay until the
/// pod is deleted.
pub(super) async fn remove(tools: &Tools, uid: &str) {
    let folders = &tools.config.folders;
    let Ok(folder) = Folder::open(&folders.pod(uid)).await else { return };
    drop(folder.remove_tree(TERMINATION_MESSAGES, &folders.ownership(&tools.config.data_dir)).await);
    drop(folder.remove_file(POD_HOSTS).await);
}

/// Writes the `/etc/hosts` of a pod's containers. Returns `None` if the container mounts its own.
///
/// # Errors
/// Any error of the file system.
pub(super) async fn mount_hosts(
    tools: &Tools,
    pod: &Pod,
    container: &Container,
    sandbox: &Sandbox,
) -> io::Result<Option<Mount>> {
    if container.volume_mounts.iter().flatten().any(|mount| mount.mount_path == HOSTS) {
        return Ok(None);
    }
    let spec = pod.spec.as_ref();
    let text = if spec.and_then(|spec| spec.host_network) == Some(true) {
        // Without a readable file, the runtime provides what the node has, unless aliases would be lost.
        match fs::read(HOSTS, MAX_BYTES).await {
            Err(_) if spec.is_none_or(|spec| spec.host_aliases.as_ref().is_none_or(Vec::is_empty)) => return Ok(None),
            own => node_hosts(pod, &String::from_utf8_lossy(&own?)),
        }
    } else {
        let ips: &[IpAddr] = &sandbox.ips;
        hosts(pod, ips, &HostNames::of(pod, &tools.config))
    };
    let folder = tools.config.folders.pod(pod.uid());
    fs::create_dir_all(&folder, POD_MODE).await?;
    let path = format!("{folder}/{POD_HOSTS}");
    Folder::open(&folder).await?.write(POD_HOSTS, text, FILE_MODE).await?;
    Ok(Some(Mount { container_path: HOSTS.to_owned(), host_path: path, relabel: true, ..Mount::default() }))
}
