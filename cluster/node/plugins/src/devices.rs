//! Device plug-ins of version `v1beta1`: their registration at `device-plugins/kubelet.sock`, and the calls to them.

use crate::FOLDER_MODE;
use grpc::Client;
use kubelet::Folders;
use kubelet::devices::{Allocation, Choice, DevicePlugin, DevicePlugins, Offer};
use prost::Message;
use rt::fs::{self, Kind};
use rt::net::{UnixListener, UnixStream};
use rt::task::{AbortOnDrop, BoxFuture};
use rt::time::sleep;
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Timeout of a call, which is Kubernetes' for `PreStartContainer`.
const CALL_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for which the devices of a disconnected plug-in stay in the node's capacity, as in Kubernetes.
const GRACE_PERIOD: Duration = Duration::from_secs(300);
/// Pause between attempts to reach a plug-in that has registered, and their number.
const CONNECT_RETRIES: (Duration, u32) = (Duration::from_millis(500), 20);

/// The task that follows the plug-in of each resource.
type Followers = Arc<Mutex<BTreeMap<String, AbortOnDrop<()>>>>;

/// Accepts the registrations of plug-ins and keeps `plugins` in sync with their devices. Runs forever.
pub fn serve_devices(folders: Folders, plugins: DevicePlugins) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let folder = format!("{}/device-plugins", folders.root);
        let listener = match listen(&folder).await {
            Ok(listener) => listener,
            Err(error) => return tracing::warn!(%error, folder, "device plug-ins cannot register on this node"),
        };
        let (followers, mut connections) = (Followers::default(), Vec::<AbortOnDrop<()>>::new());
        loop {
            let Ok(stream) = listener.accept().await else {
                sleep(CONNECT_RETRIES.0).await;
                continue;
            };
            let (folder, plugins, followers) = (folder.clone(), plugins.clone(), followers.clone());
            let register = move |request: RegisterRequest| {
                check(&request)?;
                let follow =
                    follow(format!("{folder}/{}", request.endpoint), request.resource.clone(), plugins.clone());
                rt::lock(&followers)
                    .insert(request.resource, rt::task::spawn("plugins-device", follow).abort_on_drop());
                Ok(())
            };
            connections.retain(|connection| !connection.is_finished());
            let serve = grpc::registration::serve(Box::new(stream), register);
            connections.push(rt::task::spawn("plugins-registration", serve).abort_on_drop());
        }
    })
}

/// Removes the sockets of plug-ins, which is their signal to register again, and listens.
async fn listen(folder: &str) -> io::Result<UnixListener> {
    let own = format!("{folder}/kubelet.sock");
    fs::create_dir_all(folder, FOLDER_MODE).await?;
    if UnixStream::connect(&own).await.is_ok() {
        return Err(io::Error::other("another agent uses this directory"));
    }
    for entry in fs::read_dir(folder).await?.into_iter().filter(|entry| entry.kind == Kind::Socket) {
        fs::remove_file(&format!("{folder}/{}", entry.name)).await?;
    }
    UnixListener::bind(&own).await
}

fn check(request: &RegisterRequest) -> Result<(), String> {
    let RegisterRequest { version, endpoint, resource } = request;
    if version != "v1beta1" {
        return Err(format!(
            r#"requested API version {version:?} is not supported by kubelet. Supported version is ["v1beta1"]"#
        ));
    }
    let is_extended =
        resource.contains('/') && !resource.contains("kubernetes.io/") && !resource.starts_with("requests.");
    if !is_extended || !api::names::qualified_name(resource).is_empty() {
        return Err(format!("the ResourceName {resource:?} is invalid"));
    }
    if endpoint.is_empty() || endpoint.split('/').any(|part| part == "..") {
        return Err(format!("the endpoint {endpoint:?} is not in the directory of device plug-ins"));
    }
    Ok(())
}

/// Watches the devices of a plug-in until it disconnects.
async fn follow(socket: String, resource: String, plugins: DevicePlugins) {
    let error = match Plugin::connect(&socket).await {
        Ok(plugin) => Arc::new(plugin).watch(&resource, &plugins).await.err(),
        Err(error) => Some(error),
    };
    tracing::warn!(error = error.map(|error| error.to_string()), resource, "a device plug-in has gone away");
    plugins.withdraw(&resource);
    sleep(GRACE_PERIOD).await;
    plugins.offer(&resource, Offer::default());
}

struct Plugin {
    client: Client,
    options: Options,
}

impl Plugin {
    async fn connect(socket: &str) -> Result<Self, grpc::CallError> {
        let (client, mut attempts) = (Client::new("the device plug-in", socket), 1);
        loop {
            match client.call("v1beta1.DevicePlugin/GetDevicePluginOptions", &(), CALL_TIMEOUT).await {
                Err(grpc::CallError::Unanswered(_)) if attempts < CONNECT_RETRIES.1 => sleep(CONNECT_RETRIES.0).await,
                response => return response.map(|options| Self { client, options }),
            }
            attempts += 1;
        }
    }

    async fn watch(self: Arc<Self>, resource: &str, plugins: &DevicePlugins) -> Result<(), grpc::CallError> {
        let mut lists = self.client.stream("v1beta1.DevicePlugin/ListAndWatch", &()).await?;
        while let Some(list) = lists.next::<DeviceList>().await? {
            let devices = list.devices.into_iter().map(|device| (device.id, device.health == "Healthy")).collect();
            plugins.offer(resource, Offer { plugin: Some(self.clone()), devices });
        }
        Ok(())
    }

    async fn unary_call<A: Message + Default>(&self, method: &str, request: &impl Message) -> Result<A, String> {
        let response = self.client.call(&format!("v1beta1.DevicePlugin/{method}"), request, CALL_TIMEOUT).await;
        response.map_err(|error| format!("{method} failed: {error}"))
    }
}

impl DevicePlugin for Plugin {
    fn prefer<'a>(&'a self, choice: &'a Choice) -> BoxFuture<'a, Result<Vec<String>, String>> {
        Box::pin(async move {
            if !self.options.has_preferences {
                return Ok(Vec::new());
            }
            let choice = Some(ContainerChoice {
                available: [&choice.required[..], &choice.free].concat(),
                required: choice.required.clone(),
                count: i32::try_from(choice.count).unwrap_or(i32::MAX),
            });
            let response: OneContainer =
                self.unary_call("GetPreferredAllocation", &PreferenceRequest { choice }).await?;
            Ok(response.container.unwrap_or_default().ids)
        })
    }

    fn allocate<'a>(&'a self, ids: &'a [String]) -> BoxFuture<'a, Result<Allocation, String>> {
        Box::pin(async move {
            let request = OneContainer { container: Some(Ids { ids: ids.to_vec() }) };
            let response: AllocateResponse = self.unary_call("Allocate", &request).await?;
            let given = response.container.ok_or("Allocate returned nothing for the container")?;
            let device = |DeviceSpec { container_path, host_path, permissions }| kubelet::runtime::Device {
                container_path,
                host_path,
                permissions,
            };
            Ok(Allocation {
                env: given.env,
                mounts: given.mounts.into_iter().map(|it| (it.container_path, it.host_path, it.read_only)).collect(),
                devices: given.devices.into_iter().map(device).collect(),
                annotations: given.annotations,
                cdi_devices: given.cdi_devices.into_iter().map(|device| device.name).collect(),
                needs_pre_start: self.options.needs_pre_start,
            })
        })
    }

    fn pre_start<'a>(&'a self, ids: &'a [String]) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move { self.unary_call("PreStartContainer", &Ids { ids: ids.to_vec() }).await })
    }
}

#[derive(Clone, PartialEq, Message)]
struct RegisterRequest {
    #[prost(string, tag = "1")]
    version: String,
    #[prost(string, tag = "2")]
    endpoint: String,
    #[prost(string, tag = "3")]
    resource: String,
}

#[derive(Clone, PartialEq, Message)]
struct Options {
    #[prost(bool, tag = "1")]
    needs_pre_start: bool,
    #[prost(bool, tag = "2")]
    has_preferences: bool,
}

#[derive(Clone, PartialEq, Message)]
struct DeviceList {
    #[prost(message, repeated, tag = "1")]
    devices: Vec<Device>,
}

#[derive(Clone, PartialEq, Message)]
struct Device {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(string, tag = "2")]
    health: String,
}

#[derive(Clone, PartialEq, Message)]
struct Ids {
    #[prost(string, repeated, tag = "1")]
    ids: Vec<String>,
}

/// A list of containers with one entry, used as the allocation request and as the preference response.
#[derive(Clone, PartialEq, Message)]
struct OneContainer {
    #[prost(message, optional, tag = "1")]
    container: Option<Ids>,
}

#[derive(Clone, PartialEq, Message)]
struct PreferenceRequest {
    #[prost(message, optional, tag = "1")]
    choice: Option<ContainerChoice>,
}

#[derive(Clone, PartialEq, Message)]
struct ContainerChoice {
    #[prost(string, repeated, tag = "1")]
    available: Vec<String>,
    #[prost(string, repeated, tag = "2")]
    required: Vec<String>,
    #[prost(int32, tag = "3")]
    count: i32,
}

#[derive(Clone, PartialEq, Message)]
struct AllocateResponse {
    #[prost(message, optional, tag = "1")]
    container: Option<ContainerAllocation>,
}

#[derive(Clone, PartialEq, Message)]
struct ContainerAllocation {
    #[prost(btree_map = "string, string", tag = "1")]
    env: BTreeMap<String, String>,
    #[prost(message, repeated, tag = "2")]
    mounts: Vec<Mount>,
    #[prost(message, repeated, tag = "3")]
    devices: Vec<DeviceSpec>,
    #[prost(btree_map = "string, string", tag = "4")]
    annotations: BTreeMap<String, String>,
    #[prost(message, repeated, tag = "5")]
    cdi_devices: Vec<CdiDevice>,
}

#[derive(Clone, PartialEq, Message)]
struct Mount {
    #[prost(string, tag = "1")]
    container_path: String,
    #[prost(string, tag = "2")]
    host_path: String,
    #[prost(bool, tag = "3")]
    read_only: bool,
}

#[derive(Clone, PartialEq, Message)]
struct DeviceSpec {
    #[prost(string, tag = "1")]
    container_path: String,
    #[prost(string, tag = "2")]
    host_path: String,
    #[prost(string, tag = "3")]
    permissions: String,
}

#[derive(Clone, PartialEq, Message)]
struct CdiDevice {
    #[prost(string, tag = "1")]
    name: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plug_in_registers_an_extended_resource_at_a_socket_in_the_folder() {
        let passes = |[version, endpoint, resource]: [&str; 3]| {
            check(&RegisterRequest { version: version.into(), endpoint: endpoint.into(), resource: resource.into() })
                .is_ok()
        };
        assert!(passes(["v1beta1", "gpu.sock", "example.com/gpu"]));
        assert!(!passes(["v1alpha", "gpu.sock", "example.com/gpu"]));
        assert!(!passes(["v1beta1", "../gpu.sock", "example.com/gpu"]));
        assert!(
            ["cpu", "kubernetes.io/gpu", "example.com/a b"].iter().all(|name| !passes(["v1beta1", "gpu.sock", name]))
        );
    }
}
