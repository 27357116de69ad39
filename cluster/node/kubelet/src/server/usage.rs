//! The resource usage of the node, its pods and their containers at one moment. All endpoints for usage build on it.

use super::pods::{KnownPod, Pods};
use crate::node_usage::{NodeUsage, Usage};
use crate::runtime::{ContainerRuntime, ContainerState, ContainerStats, RuntimeError};
use crate::upkeep::cgroups::{CgroupDriver, cgroup_parent};
use api::{ObjectExt, Timestamp};
use linux::cgroups::{Cgroups, Interface, Statistics};
use std::collections::BTreeMap;
use std::sync::Mutex;

/// The usage of the node and all pods.
#[derive(Clone, Debug, Default)]
pub(super) struct Measured {
    pub(super) node: NodeUsage,
    /// Pods in order of UID.
    pub(super) pods: Vec<PodUsage>,
}

/// The usage of a pod.
#[derive(Clone, Debug, Default)]
pub(super) struct PodUsage {
    pub(super) known: KnownPod,
    /// The usage of its cgroup, or the sum of its containers without one.
    pub(super) usage: Usage,
    /// Containers in order of name.
    pub(super) containers: Vec<ContainerUsage>,
    pub(super) sandbox: Option<SandboxUsage>,
}

/// The traffic of a pod's sandbox.
#[derive(Clone, Debug)]
pub(super) struct SandboxUsage {
    pub(super) id: String,
    pub(super) cgroup: String,
    pub(super) interfaces: BTreeMap<String, Interface>,
}

/// The extent of a measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Detail {
    CpuAndMemory,
    Full,
}

impl PodUsage {
    /// Adds the kernel's counters, unless the pod's cgroup is gone.
    pub(super) async fn read_cgroups(&mut self, cgroups: &dyn Cgroups, driver: CgroupDriver, detail: Detail) {
        let path = cgroup_parent(&self.known.pod, driver);
        // Unlike a sum of containers, this CPU time does not fall when one restarts.
        if let Ok(linux::cgroups::Usage { cpu_ns, memory_bytes, working_set_bytes, rss_bytes, .. }) =
            cgroups.usage(&path).await
        {
            self.usage =
                Usage { at_unix_ns: now_unix_ns(), cpu_ns, working_set_bytes, usage_bytes: memory_bytes, rss_bytes };
        }
        if detail == Detail::Full {
            self.assign(cgroups.statistics_below(&path).await.unwrap_or_default());
        }
    }

    /// Matches cgroups with containers. Each runtime decorates the id in its own way, and CRI-O has a second cgroup
    /// with the id for its monitor.
    pub(super) fn assign(&mut self, cgroups: BTreeMap<String, Statistics>) {
        for (cgroup, statistics) in cgroups.into_iter().filter(|(path, _)| !path.contains("conmon")) {
            let is_of = |id: &str| cgroup.trim_end_matches(".scope").ends_with(id);
            if let Some(container) = self.containers.iter_mut().find(|it| is_of(&it.id)) {
                (container.cgroup, container.statistics) = (cgroup, Some(statistics));
            } else if let Some(sandbox) = self.known.listing.sandboxes.iter().find(|it| it.ready && is_of(&it.id)) {
                self.sandbox = Some(SandboxUsage { id: sandbox.id.clone(), cgroup, interfaces: statistics.interfaces });
            }
        }
    }
}

/// The usage of a container.
#[derive(Clone, Debug, Default)]
pub(super) struct ContainerUsage {
    pub(super) id: String,
    pub(super) name: String,
    /// Name of the image in the spec.
    pub(super) image: String,
    /// Path of its cgroup.
    pub(super) cgroup: String,
    pub(super) statistics: Option<Statistics>,
    pub(super) started_at: Timestamp,
    pub(super) usage: Usage,
    pub(super) layer_bytes: u64,
    pub(super) layer_inodes: u64,
}

/// Measures the node and its running containers. `memory_bytes` is the total memory of the node.
///
/// # Errors
/// Any error of the runtime.
pub(super) async fn measure(
    pods: &dyn Pods,
    runtime: &dyn ContainerRuntime,
    memory_bytes: u64,
) -> Result<Measured, RuntimeError> {
    let stats = runtime.stats().await?;
    let machine = pods.node();
    let pods = by_pod(pods.all(), stats);
    let mut usage = Usage { at_unix_ns: now_unix_ns(), ..Usage::default() };
    pods.iter().for_each(|pod| usage.add(&pod.usage));
    let available_bytes = Some(memory_bytes.saturating_sub(usage.working_set_bytes));
    let node = machine.unwrap_or(NodeUsage { usage, available_bytes, ..NodeUsage::default() });
    Ok(Measured { node, pods })
}

fn now_unix_ns() -> u64 {
    u64::try_from(rt::time::Timestamp::now().unix_ns).unwrap_or(0)
}

/// Joins the runtime's measurements with the agent's pods. Leaves out pods of which nothing runs.
pub(super) fn by_pod(pods: Vec<KnownPod>, stats: Vec<ContainerStats>) -> Vec<PodUsage> {
    let mut of: BTreeMap<String, Vec<ContainerStats>> = BTreeMap::new();
    for container in stats {
        of.entry(container.pod.uid.clone()).or_default().push(container);
    }
    let pods = pods.into_iter().filter_map(|known| {
        let stats = of.remove(known.pod.uid())?;
        let mut containers: Vec<ContainerUsage> =
            stats.into_iter().filter_map(|stats| container(&known, stats)).collect();
        containers.sort_by(|one, other| one.name.cmp(&other.name));
        let mut usage = Usage::default();
        containers.iter().for_each(|container| usage.add(&container.usage));
        (!containers.is_empty()).then_some(PodUsage { known, usage, containers, sandbox: None })
    });
    pods.collect()
}

/// Returns `None` unless the container is listed as running. Readers detect a restart by the start time.
fn container(known: &KnownPod, stats: ContainerStats) -> Option<ContainerUsage> {
    let listed = known.listing.containers.iter().find(|it| it.id == stats.id && !stats.is_stopped)?;
    let ContainerState::Running { started_at } = listed.state else { return None };
    let named = crate::pod::containers(&known.pod).into_iter().find(|it| it.name() == stats.name);
    Some(ContainerUsage {
        image: named.and_then(|it| it.container.image.clone()).unwrap_or_default(),
        cgroup: format!("{}/{}", cgroup_parent(&known.pod, CgroupDriver::Cgroupfs), stats.id),
        statistics: None,
        started_at,
        usage: Usage {
            at_unix_ns: stats.at_unix_ns,
            cpu_ns: stats.cpu_ns,
            working_set_bytes: stats.working_set_bytes,
            usage_bytes: stats.usage_bytes,
            rss_bytes: stats.rss_bytes,
        },
        layer_bytes: stats.layer_bytes,
        layer_inodes: stats.layer_inodes,
        id: stats.id,
        name: stats.name,
    })
}

/// Minimum period for a rate, because shorter ones say little about CPU usage. Kubernetes measures every 10 s.
const RATE_PERIOD_NS: u64 = 10_000_000_000;

/// The current CPU rates of the node and its containers, calculated from two measurements.
#[derive(Debug, Default)]
pub(super) struct Rates(Mutex<BTreeMap<String, Rate>>);

#[derive(Clone, Copy, Debug)]
struct Rate {
    at_unix_ns: u64,
    cpu_ns: u64,
    nanocores: Option<u64>,
}

impl Rates {
    /// Records a measurement, forgets containers that are gone, and returns the rates by container id. The node's rate
    /// has an empty id.
    pub(super) fn take(&self, measured: &Measured) -> BTreeMap<String, u64> {
        let containers = measured.pods.iter().flat_map(|pod| &pod.containers).map(|it| (it.id.clone(), it.usage));
        let now: BTreeMap<String, Usage> = containers.chain([(String::new(), measured.node.usage)]).collect();
        let mut rates = rt::lock(&self.0);
        // A counter or a clock that went back begins a new rate.
        rates.retain(|id, rate| {
            now.get(id).is_some_and(|it| it.at_unix_ns >= rate.at_unix_ns && it.cpu_ns >= rate.cpu_ns)
        });
        for (id, Usage { at_unix_ns, cpu_ns, .. }) in now {
            let rate = rates.entry(id).or_insert(Rate { at_unix_ns, cpu_ns, nanocores: None });
            let period = at_unix_ns.saturating_sub(rate.at_unix_ns);
            if period >= RATE_PERIOD_NS {
                let used = u128::from(cpu_ns.saturating_sub(rate.cpu_ns)) * 1_000_000_000 / u128::from(period);
                *rate = Rate { at_unix_ns, cpu_ns, nanocores: u64::try_from(used).ok() };
            }
        }
        rates.iter().filter_map(|(id, rate)| Some((id.clone(), rate.nanocores?))).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_needs_two_measurements() {
        let rates = Rates::default();
        let take = |second: u64, cpu_ms: u64| {
            let usage = Usage { at_unix_ns: second * 1_000_000_000, cpu_ns: cpu_ms * 1_000_000, ..Usage::default() };
            let node = NodeUsage { usage, ..NodeUsage::default() };
            rates.take(&Measured { node, pods: Vec::new() }).get("").copied()
        };
        assert_eq!([take(0, 0), take(5, 900)], [None, None]);
        assert_eq!(
            [take(10, 5_000), take(12, 9_000), take(20, 5_000)],
            [Some(500_000_000), Some(500_000_000), Some(0)]
        );
        assert_eq!([take(1, 5_000), take(11, 6_000), take(30, 0)], [None, Some(100_000_000), None]);
    }
}
