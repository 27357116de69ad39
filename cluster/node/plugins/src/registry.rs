//! Finds CSI drivers by the sockets that their registrars put into `plugins_registry`.

use crate::FOLDER_MODE;
use crate::csi::NodeService;
use grpc::Client;
use kubelet::Folders;
use kubelet::csi::Drivers;
use rt::fs::{self, Kind};
use rt::task::{AbortOnDrop, BoxFuture};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Interval between listings of the directory, as in Kubernetes' reconciler.
const LIST_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout of a registrar's response.
const CALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Initial and maximum delay before a failed registration is retried. A dead registrar leaves its socket behind.
const RETRY_BACKOFF: (Duration, Duration) = (Duration::from_millis(500), Duration::from_secs(120));

#[derive(Clone, PartialEq, prost::Message)]
struct PluginInfo {
    #[prost(string, tag = "1")]
    kind: String,
    #[prost(string, tag = "2")]
    name: String,
    #[prost(string, tag = "3")]
    endpoint: String,
    #[prost(string, repeated, tag = "4")]
    supported_versions: Vec<String>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct RegistrationStatus {
    #[prost(bool, tag = "1")]
    plugin_registered: bool,
    #[prost(string, tag = "2")]
    error: String,
}

/// A socket's path, inode and time of creation. A registrar that restarts makes a new one at the same path.
type Socket = (String, u64, i64);

/// The socket by which each driver registered last. During an update, the old one is removed after the new one appears.
type Owners = Arc<Mutex<BTreeMap<String, Socket>>>;

/// Keeps `drivers` in sync with the sockets. Runs forever.
pub fn watch_drivers(folders: Folders, drivers: Drivers) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let folder = format!("{}/plugins_registry", folders.root);
        for path in [folder.clone(), format!("{}/plugins", folders.root), format!("{}/pods", folders.root)] {
            // The pods of drivers mount these directories.
            if let Err(error) = fs::create_dir_all(&path, FOLDER_MODE).await {
                tracing::warn!(%error, path, "cannot create a directory for CSI drivers");
            }
        }
        let owners = Owners::default();
        let mut tasks: BTreeMap<Socket, AbortOnDrop<()>> = BTreeMap::new();
        loop {
            if let Ok(sockets) = sockets(&folder).await {
                tasks.retain(|socket, _| sockets.contains(socket));
                rt::lock(&owners).retain(|name, socket| {
                    if !sockets.contains(socket) {
                        tracing::info!(driver = name, "a CSI driver has left");
                        drivers.deregister(name);
                    }
                    sockets.contains(socket)
                });
                for socket in sockets {
                    let task = register(socket.clone(), drivers.clone(), owners.clone());
                    tasks
                        .entry(socket)
                        .or_insert_with(|| rt::task::spawn("plugins-registration", task).abort_on_drop());
                }
            }
            rt::time::sleep(LIST_INTERVAL).await;
        }
    })
}

async fn sockets(folder: &str) -> std::io::Result<BTreeSet<Socket>> {
    let mut sockets = BTreeSet::new();
    for entry in fs::read_dir(folder).await? {
        if entry.kind == Kind::Socket && !entry.name.starts_with('.') {
            let path = format!("{folder}/{}", entry.name);
            let found = fs::metadata(&path).await?;
            sockets.insert((path, found.inode, found.mtime.unix_ns));
        }
    }
    Ok(sockets)
}

async fn register(socket: Socket, drivers: Drivers, owners: Owners) {
    let mut pause = RETRY_BACKOFF.0;
    while let Err(error) = try_to_register(&socket, &drivers, &owners).await {
        tracing::warn!(error, socket = socket.0, "cannot register a plug-in");
        rt::time::sleep(pause).await;
        pause = (pause * 2).min(RETRY_BACKOFF.1);
    }
}

async fn try_to_register(socket: &Socket, drivers: &Drivers, owners: &Owners) -> Result<(), String> {
    let registrar = Client::new("the plug-in", &socket.0);
    let plugin = registrar.call::<PluginInfo>("pluginregistration.Registration/GetInfo", &(), CALL_TIMEOUT).await;
    let plugin = plugin.map_err(|error| error.to_string())?;
    let registered = async {
        check(&plugin)?;
        let service = NodeService::new(if plugin.endpoint.is_empty() { &socket.0 } else { &plugin.endpoint });
        let info = service.info().await?;
        drivers.register(&plugin.name, info.clone(), Arc::new(service));
        rt::lock(owners).insert(plugin.name.clone(), socket.clone());
        // The driver stays in the list, so that its mounted volumes are still served.
        drivers.check_topology(&info)?;
        tracing::info!(driver = plugin.name, "registered a CSI driver");
        Ok::<(), String>(())
    };
    let result = registered.await;
    let status =
        RegistrationStatus { plugin_registered: result.is_ok(), error: result.clone().err().unwrap_or_default() };
    let told = registrar.call("pluginregistration.Registration/NotifyRegistrationStatus", &status, CALL_TIMEOUT).await;
    result.and(told.map_err(|error| error.to_string()))
}

fn check(plugin: &PluginInfo) -> Result<(), String> {
    let PluginInfo { kind, name, supported_versions: versions, .. } = plugin;
    if kind != "CSIPlugin" {
        return Err(format!("no handler registered for plugin type: {kind}"));
    }
    if !api::names::dns1123_subdomain(&name.to_lowercase()).is_empty() {
        return Err(format!("{name:?} is not a valid name for a CSI driver"));
    }
    if !versions.iter().any(|version| version.trim_start_matches('v').split('.').next() == Some("1")) {
        return Err(format!("none of the versions specified {versions:?} are supported"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_drivers_of_the_first_major_version_register() {
        let why = |kind: &str, name: &str, version: &str| {
            let supported_versions = vec![version.to_owned()];
            check(&PluginInfo { kind: kind.into(), name: name.into(), endpoint: String::new(), supported_versions })
                .err()
        };
        assert_eq!(why("CSIPlugin", "disks.example", "v1.2.0"), None);
        assert_eq!(
            why("CSIPlugin", "disks", "0.3.0").unwrap(),
            r#"none of the versions specified ["0.3.0"] are supported"#
        );
        assert_eq!(
            why("CSIPlugin", "../disks", "1.0.0").unwrap(),
            r#""../disks" is not a valid name for a CSI driver"#
        );
        assert_eq!(why("DRAPlugin", "gpus", "1.0.0").unwrap(), "no handler registered for plugin type: DRAPlugin");
    }
}
