//! `/metrics`, `/metrics/resource` and `/metrics/probes`, with the kubelet's names and labels.

use super::pods::KnownPod;
use super::usage::{ContainerUsage, Measured};
use crate::node_usage::Usage;
use crate::runtime::ContainerState;
use crate::volumes::ClaimUsage;
use api::ObjectExt;
use rt::fs::{Room, Space};
use std::collections::BTreeMap;
use telemetry::{Kind, Text};

/// Returns `/metrics/resource`: CPU and memory for `kubectl top` and autoscalers. `None` means that measuring failed.
pub(super) fn resource(measured: Option<&Measured>) -> String {
    let mut text = Text::default();
    if let Some(measured) = measured {
        let (mut pods, mut containers) = (Vec::new(), Vec::new());
        let mut starts = text.family("container_start_time_seconds", Kind::Gauge, "Start, in seconds since 1970.");
        for pod in &measured.pods {
            let (namespace, name) = (("namespace", pod.known.pod.namespace()), ("pod", pod.known.pod.name()));
            pods.push((vec![namespace, name], pod.usage));
            for container in &pod.containers {
                let labels = vec![("container", container.name.as_str()), namespace, name];
                starts.sample(&labels, started(container));
                containers.push((labels, container.usage));
            }
        }
        cpu_and_memory(&mut text, "container", &containers);
        cpu_and_memory(&mut text, "node", &[(Vec::new(), measured.node.usage)]);
        cpu_and_memory(&mut text, "pod", &pods);
    }
    text.gauge("resource_scrape_error", "1 if the runtime gave no statistics.", u8::from(measured.is_none()));
    text.finish()
}

fn cpu_and_memory(text: &mut Text, prefix: &str, series: &[(Vec<(&str, &str)>, Usage)]) {
    let name = format!("{prefix}_cpu_usage_seconds_total");
    let mut family = text.family(&name, Kind::Counter, "CPU time used.");
    series.iter().for_each(|(labels, usage)| family.sample_at(labels, seconds(usage.cpu_ns), usage.at_unix_ns));
    let name = format!("{prefix}_memory_working_set_bytes");
    let mut family = text.family(&name, Kind::Gauge, "Memory in active use.");
    series.iter().for_each(|(labels, usage)| family.sample_at(labels, usage.working_set_bytes, usage.at_unix_ns));
}

/// Adds the state of the agent to `/metrics`.
pub(super) fn agent(text: &mut Text, node: &str, pods: &[KnownPod]) {
    telemetry::process::write_version(text, &api::release::version());
    text.family("kubelet_node_name", Kind::Gauge, "The node's name.").sample(&[("node", node)], 1);
    let states = pods.iter().flat_map(|pod| &pod.listing.containers).map(|it| match it.state {
        ContainerState::Created => "created",
        ContainerState::Running { .. } => "running",
        ContainerState::Exited(_) => "exited",
    });
    let mut family = text.family("kubelet_running_containers", Kind::Gauge, "Containers by state.");
    for state in ["created", "exited", "running"] {
        family.sample(&[("container_state", state)], states.clone().filter(|it| *it == state).count());
    }
    let running = pods.iter().filter(|pod| pod.listing.sandboxes.iter().any(|it| it.ready));
    text.gauge("kubelet_running_pods", "Pods with a ready sandbox.", running.count());
}

/// Adds the file systems of claims to `/metrics`, once for all pods that share a claim.
pub(super) fn claims(text: &mut Text, claims: &[ClaimUsage]) {
    let spaces: BTreeMap<_, _> = claims.iter().map(|it| ((it.pod.namespace(), it.claim.as_str()), it.space)).collect();
    let mut each = |name: &str, help: &str, value: fn(&Space) -> u64| {
        let name = format!("kubelet_volume_stats_{name}");
        let mut family = text.family(&name, Kind::Gauge, help);
        for (&(namespace, claim), space) in &spaces {
            family.sample(&[("namespace", namespace), ("persistentvolumeclaim", claim)], value(space));
        }
    };
    each("available_bytes", "Bytes that pods can still write.", |it| it.bytes.available);
    each("capacity_bytes", "Size of the volume's file system.", |it| it.bytes.total);
    each("used_bytes", "Bytes in use.", |it| used(it.bytes));
    each("inodes", "Inodes of the volume's file system.", |it| it.inodes.total);
    each("inodes_free", "Free inodes.", |it| it.inodes.free);
    each("inodes_used", "Inodes in use.", |it| used(it.inodes));
}

/// Returns `/metrics/probes`: the numbers of successful and failed probes.
pub(super) fn probes(pods: &[KnownPod]) -> String {
    let mut text = Text::default();
    let mut family = text.family("prober_probe_total", Kind::Counter, "Probes of a container, by type and result.");
    for KnownPod { pod, probed, .. } in pods {
        for ((container, kind), counts) in probed.counts() {
            for (result, count) in ["successful", "failed"].into_iter().zip(counts).filter(|(_, count)| *count > 0) {
                let labels = [
                    ("container", container.as_str()),
                    ("namespace", pod.namespace()),
                    ("pod", pod.name()),
                    ("pod_uid", pod.uid()),
                    ("probe_type", kind.title()),
                    ("result", result),
                ];
                family.sample(&labels, count);
            }
        }
    }
    text.finish()
}

pub(super) fn seconds(nanoseconds: u64) -> f64 {
    nanoseconds as f64 / 1e9
}

pub(super) fn started(container: &ContainerUsage) -> f64 {
    container.started_at.as_millisecond() as f64 / 1e3
}

pub(super) fn used(room: Room) -> u64 {
    room.total.saturating_sub(room.free)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node_usage::NodeUsage;
    use crate::runtime::{Container, ContainerStats, PodId};
    use crate::server::usage::by_pod;
    use api::ObjectMeta;
    use api::core::v1::Pod;
    use expect_test::expect;
    use linux::cgroups::Statistics;
    use std::sync::Arc;

    /// Returns a pod whose container has restarted. The runtime still reports the first attempt.
    fn measured() -> Measured {
        let text = |text: &str| Some(text.to_owned());
        let metadata = ObjectMeta { uid: text("u"), namespace: text("a"), name: text("p"), ..ObjectMeta::default() };
        let mut known = KnownPod { pod: Arc::new(Pod { metadata, ..Pod::default() }), ..KnownPod::default() };
        known.listing.containers.push(Container {
            id: "1".to_owned(),
            sandbox_id: String::new(),
            pod_uid: "u".to_owned(),
            name: "c".to_owned(),
            attempt: 1,
            image_id: String::new(),
            state: ContainerState::Running { started_at: "1970-01-01T00:00:01Z".parse().unwrap() },
        });
        let pod = PodId { uid: "u".to_owned(), ..PodId::default() };
        let dead = ContainerStats { id: "2".to_owned(), name: "c".to_owned(), pod, ..ContainerStats::default() };
        let running = ContainerStats {
            id: "1".to_owned(),
            at_unix_ns: 2_000_000_000,
            cpu_ns: 1_500_000_000,
            working_set_bytes: 7,
            usage_bytes: 9,
            rss_bytes: 5,
            layer_bytes: 3,
            ..dead.clone()
        };
        let pods = by_pod(vec![known], vec![running, dead]);
        Measured { node: NodeUsage { usage: pods[0].usage, ..NodeUsage::default() }, pods }
    }

    /// Returns the metrics without the lines that describe families.
    fn samples(text: &str) -> String {
        text.lines().filter(|line| !line.starts_with('#')).map(|line| format!("{line}\n")).collect()
    }

    #[test]
    fn resources_are_upstreams() {
        expect![[r#"
            container_start_time_seconds{container="c",namespace="a",pod="p"} 1
            container_cpu_usage_seconds_total{container="c",namespace="a",pod="p"} 1.5 2000
            container_memory_working_set_bytes{container="c",namespace="a",pod="p"} 7 2000
            node_cpu_usage_seconds_total 1.5 2000
            node_memory_working_set_bytes 7 2000
            pod_cpu_usage_seconds_total{namespace="a",pod="p"} 1.5 2000
            pod_memory_working_set_bytes{namespace="a",pod="p"} 7 2000
            resource_scrape_error 0
        "#]]
        .assert_eq(&samples(&resource(Some(&measured()))));
        assert_eq!(samples(&resource(None)), "resource_scrape_error 1\n");
    }

    #[test]
    fn containers_have_cadvisors_labels() {
        let mut measured = measured();
        let cgroups = [("/p.slice/crio-1.scope", 4), ("/p.slice/crio-conmon-1.scope", 0)];
        let cached = |bytes| Statistics { cache_bytes: Some(bytes), ..Statistics::default() };
        measured.pods[0].assign(cgroups.map(|(path, bytes)| (path.to_owned(), cached(bytes))).into());
        let text = samples(&crate::server::cadvisor::text(&measured, &crate::resources::Capacity::default()));
        let labels = r#"container="c",id="/p.slice/crio-1.scope",image="",name="1",namespace="a",pod="p""#;
        expect![[r#"
            container_cpu_usage_seconds_total{,cpu="total"} 1.5 2000
            container_fs_usage_bytes{} 3 2000
            container_last_seen{} 2 2000
            container_memory_rss{} 5 2000
            container_memory_usage_bytes{} 9 2000
            container_memory_working_set_bytes{} 7 2000
            container_start_time_seconds{} 1 2000
            container_memory_cache{} 4 2000
            container_oom_events_total{} 0 2000
            container_spec_memory_limit_bytes{} 0 2000
            container_threads{} 0 2000
            machine_cpu_cores 4
            machine_memory_bytes 17179869184
        "#]]
        .assert_eq(&text.replace(labels, ""));
    }
}
