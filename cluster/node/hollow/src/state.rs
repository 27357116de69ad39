//! The state that the hollow runtime keeps on disk.

use crate::Cgroup;
use api::Timestamp;
use kubelet::runtime::{Container, ContainerConfig, ContainerState, Exit, Listing, PodId, Sandbox, SandboxConfig};
use mark::sometimes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The whole state.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct State {
    /// Id of the boot in which this was written.
    pub(crate) boot_id: String,
    /// Sandboxes by id.
    pub(crate) sandboxes: BTreeMap<String, SandboxRecord>,
    /// Containers by id.
    pub(crate) containers: BTreeMap<String, ContainerRecord>,
    /// The address that was assigned last. Kept so that addresses are reused as late as possible.
    #[serde(default)]
    pub(crate) last_ip: Option<IpAddr>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SandboxRecord {
    pub(crate) config: SandboxSpec,
    /// True until it is stopped, which frees its address.
    pub(crate) ready: bool,
    /// True if its process has exited, so that it takes no more containers.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_crashed: bool,
}

impl SandboxRecord {
    pub(crate) fn runs(&self) -> bool {
        self.ready && !self.has_crashed
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct ContainerRecord {
    pub(crate) config: ContainerSpec,
    pub(crate) phase: Phase,
}

/// The parts of a sandbox's configuration that a hollow one needs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct SandboxSpec {
    pub(crate) pod_uid: String,
    pub(crate) namespace: String,
    pub(crate) name: String,
    pub(crate) attempt: u32,
    pub(crate) ip: IpAddr,
    pub(crate) host_network: bool,
}

impl SandboxSpec {
    pub(crate) fn new(config: &SandboxConfig, ip: IpAddr) -> Self {
        let PodId { uid, namespace, name } = config.pod.clone();
        let host_network = config.namespaces.host_network;
        SandboxSpec { pod_uid: uid, namespace, name, attempt: config.attempt, ip, host_network }
    }

    /// Returns whether this is the sandbox's own address.
    pub(crate) fn has_address(&self, ip: IpAddr) -> bool {
        !self.host_network && self.ip == ip
    }
}

/// The parts of a container's configuration that a hollow one needs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ContainerSpec {
    pub sandbox_id: String,
    pub pod_uid: String,
    pub namespace: String,
    pub pod_name: String,
    pub name: String,
    /// Index of this start of the container, from 0.
    pub attempt: u32,
    pub image: String,
    /// Entry point that replaces the image's.
    pub command: Vec<String>,
    pub args: Vec<String>,
    pub env: BTreeMap<String, String>,
    /// The pod's address.
    pub ip: IpAddr,
    /// Declared TCP ports.
    pub ports: Vec<u16>,
    /// True if the pod's other containers start only after this one has terminated.
    #[serde(default)]
    pub is_initial: bool,
    /// Paths on the node of the volumes that it can write to.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<String>,
    /// The path on the node for each path in the container. Empty unless the runtime has [`crate::Processes`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub mounts: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cgroup: Option<Cgroup>,
}

impl ContainerSpec {
    pub(crate) fn new(config: &ContainerConfig, ip: IpAddr, cgroup: Option<Cgroup>) -> Self {
        let ContainerConfig { sandbox_id, pod, name, attempt, image, command, args, env, ports, is_initial, .. } =
            config.clone();
        let tcp = ports.into_iter().filter(|port| matches!(port.protocol.as_deref(), None | Some("TCP")));
        ContainerSpec {
            sandbox_id,
            pod_uid: pod.uid,
            namespace: pod.namespace,
            pod_name: pod.name,
            name,
            attempt,
            image,
            command,
            args,
            env: env.into_iter().collect(),
            ip,
            ports: tcp.filter_map(|port| u16::try_from(port.container_port).ok()).collect(),
            is_initial,
            volumes: config.mounts.iter().filter(|it| !it.read_only).map(|it| it.host_path.clone()).collect(),
            mounts: BTreeMap::new(),
            cgroup,
        }
    }
}

/// The lifecycle phase of a container.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Phase {
    Created,
    /// It is about to start. From the moment when this is on disk, it may have started.
    Starting {
        /// Start time, if it did start.
        started_at: Timestamp,
    },
    /// It runs. After a restart of the process, this means the same as `Starting`.
    Running {
        started_at: Timestamp,
    },
    Exited(Exit),
}

impl State {
    /// Returns the state after a restart of the process. In the same boot, running containers keep running. After a
    /// reboot, all are dead, and their exit status is unknown.
    pub(crate) fn after_restart(mut self, boot_id: &str, now: Timestamp) -> State {
        if self.boot_id != boot_id {
            self.boot_id = boot_id.to_owned();
            for sandbox in self.sandboxes.values_mut() {
                sandbox.ready = false;
            }
            for container in self.containers.values_mut() {
                if let Phase::Starting { started_at } | Phase::Running { started_at } = container.phase {
                    sometimes!("container found dead after a reboot");
                    container.phase = Phase::Exited(Exit {
                        code: 137,
                        reason: "ContainerStatusUnknown".to_owned(),
                        message: "The container was lost when its node rebooted".to_owned(),
                        started_at,
                        finished_at: now,
                    });
                }
            }
        }
        self
    }

    /// Lists one pod, or all. An exited container shows as running while it is `live`, which is until its exit is on
    /// disk.
    pub(crate) fn listing(&self, pod_uid: Option<&str>, live: impl Fn(&str) -> bool) -> Listing {
        let wanted = |uid: &str| pod_uid.is_none_or(|wanted| wanted == uid);
        let sandboxes = self.sandboxes.iter().filter(|(_, sandbox)| wanted(&sandbox.config.pod_uid));
        let containers = self.containers.iter().filter(|(_, container)| wanted(&container.config.pod_uid));
        Listing {
            sandboxes: sandboxes.map(|(id, sandbox)| shown_sandbox(id, sandbox)).collect(),
            containers: containers.map(|(id, container)| shown(id, container, live(id))).collect(),
        }
    }
}

fn shown_sandbox(id: &str, sandbox: &SandboxRecord) -> Sandbox {
    let SandboxSpec { pod_uid, namespace, name, attempt, ip, host_network } = sandbox.config.clone();
    Sandbox {
        id: id.to_owned(),
        pod: PodId { uid: pod_uid, namespace, name },
        attempt,
        ips: if host_network { Vec::new() } else { vec![ip] },
        ready: sandbox.runs(),
    }
}

fn shown(id: &str, container: &ContainerRecord, live: bool) -> Container {
    Container {
        id: id.to_owned(),
        sandbox_id: container.config.sandbox_id.clone(),
        pod_uid: container.config.pod_uid.clone(),
        name: container.config.name.clone(),
        attempt: container.config.attempt,
        image_id: image_id(&container.config.image),
        state: match &container.phase {
            Phase::Created | Phase::Starting { .. } => ContainerState::Created,
            Phase::Running { started_at } => ContainerState::Running { started_at: *started_at },
            Phase::Exited(exit) if live => ContainerState::Running { started_at: exit.started_at },
            Phase::Exited(exit) => ContainerState::Exited(exit.clone()),
        },
    }
}

/// Returns the content id of a hollow image. It is made from the image's name, because there is no content.
pub(crate) fn image_id(image: &str) -> String {
    format!(
        "{}@crc32c:{:08x}",
        image.rsplit_once(':').map_or(image, |(name, _)| name),
        crc32c::crc32c(image.as_bytes())
    )
}
