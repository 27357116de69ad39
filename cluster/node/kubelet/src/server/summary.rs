//! `/stats/summary`: the resource usage of the node and its pods, as JSON (`stats/v1alpha1` of the kubelet).

use super::metrics::used;
use super::usage::{ContainerUsage, Measured, PodUsage};
use crate::node_usage::{NodeUsage, Usage};
use crate::volumes::ClaimUsage;
use api::{ObjectExt, Time, Timestamp};
use rt::fs::Space;
use serde::Serialize;
use std::collections::BTreeMap;

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Summary {
    node: Node,
    pods: Vec<Pod>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Node {
    node_name: String,
    start_time: Time,
    cpu: Cpu,
    memory: Memory,
    #[serde(skip_serializing_if = "Option::is_none")]
    fs: Option<Filesystem>,
    runtime: Runtime,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Runtime {
    image_fs: Filesystem,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Pod {
    pod_ref: PodRef,
    start_time: Time,
    containers: Vec<Container>,
    cpu: Cpu,
    memory: Memory,
    #[serde(skip_serializing_if = "Option::is_none")]
    network: Option<Network>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    volume: Vec<Volume>,
}

#[derive(Serialize)]
struct Network {
    time: Time,
    #[serde(flatten)]
    eth0: Option<Interface>,
    interfaces: Vec<Interface>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Interface {
    name: String,
    rx_bytes: u64,
    rx_errors: u64,
    tx_bytes: u64,
    tx_errors: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Volume {
    #[serde(flatten)]
    filesystem: Filesystem,
    name: String,
    pvc_ref: ClaimRef,
}

#[derive(Serialize)]
struct ClaimRef {
    name: String,
    namespace: String,
}

#[derive(Serialize)]
struct PodRef {
    name: String,
    namespace: String,
    uid: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Container {
    name: String,
    start_time: Time,
    cpu: Cpu,
    memory: Memory,
    rootfs: Filesystem,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Cpu {
    time: Time,
    #[serde(skip_serializing_if = "Option::is_none")]
    usage_nano_cores: Option<u64>,
    usage_core_nano_seconds: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Memory {
    time: Time,
    #[serde(skip_serializing_if = "Option::is_none")]
    available_bytes: Option<u64>,
    usage_bytes: u64,
    working_set_bytes: u64,
    rss_bytes: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Filesystem {
    time: Time,
    #[serde(flatten)]
    room: Option<FilesystemRoom>,
    used_bytes: u64,
    inodes_used: u64,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct FilesystemRoom {
    available_bytes: u64,
    capacity_bytes: u64,
    inodes_free: u64,
    inodes: u64,
}

impl From<&Space> for FilesystemRoom {
    fn from(Space { bytes, inodes }: &Space) -> Self {
        Self {
            available_bytes: bytes.available,
            capacity_bytes: bytes.total,
            inodes_free: inodes.free,
            inodes: inodes.total,
        }
    }
}

/// Returns the summary of a node whose agent started at `started_at`. `nanocores` has the CPU rates by container id.
pub(super) fn summary(
    node: &str,
    started_at: Timestamp,
    measured: &Measured,
    nanocores: &BTreeMap<String, u64>,
    claims: &[ClaimUsage],
) -> Summary {
    let usage = &measured.node.usage;
    let NodeUsage { images, image_fs, node_fs, .. } = &measured.node;
    let room = image_fs.as_ref().map(FilesystemRoom::from);
    let (used_bytes, inodes_used) = (images.used_bytes, images.used_inodes);
    let image_fs = Filesystem { time: at(usage), room, used_bytes, inodes_used };
    let fs = node_fs.as_ref().map(|space| filesystem(space, usage));
    Summary {
        node: Node {
            node_name: node.to_owned(),
            start_time: Time(started_at),
            cpu: cpu(usage, nanocores.get("").copied()),
            memory: Memory { available_bytes: measured.node.available_bytes, ..memory(usage) },
            fs,
            runtime: Runtime { image_fs },
        },
        pods: measured.pods.iter().map(|pod| of_pod(pod, nanocores, claims)).collect(),
    }
}

fn of_pod(pod: &PodUsage, nanocores: &BTreeMap<String, u64>, claims: &[ClaimUsage]) -> Pod {
    let PodUsage { known, usage, containers, sandbox } = pod;
    let volume = |it: &ClaimUsage| Volume {
        filesystem: filesystem(&it.space, usage),
        name: it.volume.clone(),
        pvc_ref: ClaimRef { name: it.claim.clone(), namespace: it.pod.namespace().to_owned() },
    };
    let rates = containers.iter().map(|it| nanocores.get(&it.id).copied());
    let text = str::to_owned;
    Pod {
        pod_ref: PodRef {
            name: text(known.pod.name()),
            namespace: text(known.pod.namespace()),
            uid: text(known.pod.uid()),
        },
        start_time: known.status.start_time.clone().unwrap_or_else(|| at(usage)),
        cpu: cpu(usage, rates.sum()),
        network: sandbox.as_ref().map(|it| Network {
            time: at(usage),
            eth0: it.interfaces.get_key_value("eth0").map(interface),
            interfaces: it.interfaces.iter().map(interface).collect(),
        }),
        volume: claims.iter().filter(|it| it.pod.uid() == known.pod.uid()).map(volume).collect(),
        memory: memory(usage),
        containers: containers.iter().map(|it| of_container(it, nanocores.get(&it.id).copied())).collect(),
    }
}

fn of_container(container: &ContainerUsage, nanocores: Option<u64>) -> Container {
    let ContainerUsage { name, usage, started_at, layer_bytes, layer_inodes, .. } = container;
    let limit = container.statistics.as_ref().and_then(|it| it.memory_limit_bytes);
    Container {
        name: name.clone(),
        start_time: Time(*started_at),
        cpu: cpu(usage, nanocores),
        memory: Memory { available_bytes: limit.map(|it| it.saturating_sub(usage.working_set_bytes)), ..memory(usage) },
        rootfs: Filesystem { time: at(usage), room: None, used_bytes: *layer_bytes, inodes_used: *layer_inodes },
    }
}

fn interface((name, counters): (&String, &linux::cgroups::Interface)) -> Interface {
    let (rx, tx) = (counters.received, counters.transmitted);
    Interface { name: name.clone(), rx_bytes: rx.bytes, rx_errors: rx.errors, tx_bytes: tx.bytes, tx_errors: tx.errors }
}

fn filesystem(space: &Space, usage: &Usage) -> Filesystem {
    Filesystem {
        time: at(usage),
        room: Some(space.into()),
        used_bytes: used(space.bytes),
        inodes_used: used(space.inodes),
    }
}

fn at(usage: &Usage) -> Time {
    Time(Timestamp::from_nanosecond(i128::from(usage.at_unix_ns)).unwrap_or(Timestamp::UNIX_EPOCH))
}

fn cpu(usage: &Usage, nanocores: Option<u64>) -> Cpu {
    Cpu { time: at(usage), usage_nano_cores: nanocores, usage_core_nano_seconds: usage.cpu_ns }
}

fn memory(usage: &Usage) -> Memory {
    let Usage { usage_bytes, working_set_bytes, rss_bytes, .. } = *usage;
    Memory { time: at(usage), available_bytes: None, usage_bytes, working_set_bytes, rss_bytes }
}
