//! Chooses the pod to evict when the node is short of a resource, and writes the message about it.
//!
//! As in Kubernetes, pods that use more than they requested are evicted first, then those of lower priority, then those
//! that exceed their requests the most.

use super::measure::{ContainerUsage, PodUsage, is_on_disk, to_signed};
use super::threshold::{Condition, Observed, Signal, Threshold};
use crate::refusal::Refusal;
use crate::resources::{amount, limits, requests};
use api::core::v1::{Pod, Taint};
use api::matching::tolerates;
use api::pod::QosClass;
use api::quantity::Quantity;
use rt::fs::Usage;
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// Priority at or above which pods are never evicted.
const SYSTEM_CRITICAL: i32 = 2_000_000_000;

/// A pod that may be evicted.
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'a> {
    pub pod: &'a Pod,
    /// The pod's usage, if it is known.
    pub usage: Option<&'a PodUsage>,
}

/// Returns the pod to evict next. `one_disk` is true if images and volumes share a file system.
pub fn next<'a>(pods: &[Candidate<'a>], signal: Signal, one_disk: bool) -> Option<Candidate<'a>> {
    let candidates = pods.iter().filter(|it| !is_critical(it.pod));
    candidates.min_by_key(|it| urgency(it, signal, one_disk)).copied()
}

/// Returns a key for sorting: the pod with the lowest key is evicted first. Pods with unknown usage come first.
fn urgency(it: &Candidate<'_>, signal: Signal, one_disk: bool) -> (bool, bool, i32, Reverse<i64>) {
    let priority = priority(it.pod);
    let Some(usage) = it.usage else { return (false, false, priority, Reverse(0)) };
    let asked = |resource: &str| requests(it.pod).get(resource).copied().unwrap_or(0);
    let disk = || {
        let layers = super::measure::sum(usage.layers(), Usage { bytes: usage.stopped_layer_bytes, inodes: 0 });
        let files = usage.files(it.pod);
        match signal {
            _ if one_disk => super::measure::sum(layers, files),
            Signal::NodeBytes | Signal::NodeInodes => files,
            Signal::ImageBytes | Signal::ImageInodes | Signal::Memory | Signal::PodMemory | Signal::Pids => layers,
        }
    };
    let over = match signal {
        Signal::Memory | Signal::PodMemory => usage.memory_bytes().saturating_sub(asked("memory")),
        Signal::NodeBytes | Signal::ImageBytes => to_signed(disk().bytes).saturating_sub(asked("ephemeral-storage")),
        Signal::NodeInodes | Signal::ImageInodes => to_signed(disk().inodes),
        // Pods cannot request process ids.
        Signal::Pids => return (true, false, priority, Reverse(to_signed(usage.processes))),
    };
    (true, over <= 0, priority, Reverse(over))
}

fn priority(pod: &Pod) -> i32 {
    pod.spec.as_ref().and_then(|spec| spec.priority).unwrap_or(0)
}

/// Returns whether the cluster depends on a pod. Such a pod is admitted under pressure, and is never evicted. Nodes
/// run no static pods, so the annotations that mark those can only be a user's, and do not count.
pub fn is_critical(pod: &Pod) -> bool {
    priority(pod) >= SYSTEM_CRITICAL
}

/// Returns the message of an eviction, with Kubernetes' wording.
pub fn message(it: &Candidate<'_>, threshold: &Threshold, observed: Observed) -> String {
    let signal = threshold.signal;
    let resource = signal.resource();
    let below = signal.show(threshold.below.of(observed.capacity));
    let available = signal.show(observed.available);
    let mut message =
        format!("The node was low on resource: {resource}. Threshold quantity: {below}, available: {available}. ");
    let used = |usage: &ContainerUsage| match signal {
        Signal::Memory | Signal::PodMemory => Some(usage.stats.working_set_bytes),
        Signal::NodeBytes | Signal::ImageBytes => Some(usage.stats.layer_bytes.saturating_add(usage.logs.bytes)),
        Signal::NodeInodes | Signal::ImageInodes | Signal::Pids => None,
    };
    for named in crate::pod::containers(it.pod) {
        let Some(used) = it.usage.and_then(|usage| usage.containers.get(named.name())).and_then(used) else { continue };
        let requests = named.container.resources.as_ref().and_then(|resources| resources.requests.as_ref());
        let request = requests.and_then(|requests| requests.get(resource)).map_or("0", |text| text.0.as_str());
        if to_signed(used) > amount(resource, request) {
            message.push_str(&format!(
                "Container {} was using {}, request is {request}, has larger consumption of {resource}. ",
                named.name(),
                signal.show(to_signed(used)),
            ));
        }
    }
    message
}

/// Returns why a pod has to be evicted for its disk usage, if so: a volume, a container or the pod exceeds its limit.
pub fn over_limit(pod: &Pod, usage: &PodUsage, one_disk: bool) -> Option<String> {
    let spec = pod.spec.as_ref()?;
    for volume in spec.volumes.iter().flatten() {
        let limit = volume.empty_dir.as_ref().and_then(|source| source.size_limit.as_ref());
        let limit = limit.and_then(|text| Quantity::parse(&text.0).ok()).filter(|limit| limit.value() > 0);
        if let (Some(limit), Some(used)) = (limit, usage.volumes.get(&volume.name))
            && to_signed(used.bytes) > limit.value()
        {
            return Some(format!("Usage of EmptyDir volume \"{}\" exceeds the limit \"{limit}\". ", volume.name));
        }
    }
    let Usage { bytes, .. } = super::measure::sum(usage.layers(), usage.files(pod));
    if let Some(limit) = limits(pod).get("ephemeral-storage").filter(|limit| to_signed(bytes) > **limit) {
        let limit = Quantity::of_bytes(*limit);
        return Some(format!("Pod ephemeral local storage usage exceeds the total limit of containers {limit}. "));
    }
    crate::pod::containers(pod).into_iter().find_map(|named| {
        let container = named.container;
        let limit = container.resources.as_ref()?.limits.as_ref()?.get("ephemeral-storage")?;
        let limit = Quantity::parse(&limit.0).ok().filter(|limit| !limit.is_zero())?;
        let ContainerUsage { stats, logs } = usage.containers.get(&container.name)?;
        let layer = if one_disk { stats.layer_bytes } else { 0 };
        let is_over = to_signed(logs.bytes.saturating_add(layer)) > limit.value();
        let name = &container.name;
        is_over.then(|| format!("Container {name} exceeded its local ephemeral storage limit \"{limit}\". "))
    })
}

/// Returns why a pod has to be evicted for the node's default limit, if so. It may use `allowed` bytes beyond its
/// request, its limit or the sizes of its volumes. Stopped containers count for no other limit, so that a restart
/// cannot take a pod over one that it would meet in Kubernetes.
pub fn over_default_limit(pod: &Pod, usage: &PodUsage, allowed: i64) -> Option<String> {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten()).filter(|volume| is_on_disk(volume));
    let sizes = volumes.filter_map(|volume| volume.empty_dir.as_ref()?.size_limit.as_ref());
    let sized = sizes.map(|size| amount("ephemeral-storage", &size.0)).fold(0, i64::saturating_add);
    let declared = [requests(pod), limits(pod)].map(|amounts| amounts.get("ephemeral-storage").copied().unwrap_or(0));
    let limit = allowed.saturating_add(declared.into_iter().fold(sized, i64::max));
    let used = super::measure::sum(usage.layers(), usage.files(pod)).bytes.saturating_add(usage.stopped_layer_bytes);
    (to_signed(used) > limit).then(|| {
        format!(
            "Pod ephemeral local storage usage exceeds the node's default limit {}; request more for the pod. ",
            Quantity::of_bytes(limit)
        )
    })
}

/// Checks that the node's conditions allow a new pod.
///
/// # Errors
/// The reason why the pod is refused.
pub fn admit(pod: &Pod, conditions: &BTreeSet<Condition>) -> Result<(), Refusal> {
    if conditions.is_empty() || is_critical(pod) {
        return Ok(());
    }
    if conditions.iter().all(|condition| *condition == Condition::Memory) {
        let key = "node.kubernetes.io/memory-pressure".to_owned();
        let taint = Taint { key, effect: "NoSchedule".to_owned(), ..Taint::default() };
        let tolerations = pod.spec.iter().flat_map(|spec| spec.tolerations.iter().flatten());
        if QosClass::of(pod) != QosClass::BestEffort
            || tolerations.into_iter().any(|toleration| tolerates(toleration, &taint))
        {
            return Ok(());
        }
    }
    let conditions = conditions.iter().map(Condition::to_string).collect::<Vec<_>>().join(" ");
    Err(Refusal { reason: "Evicted".to_owned(), message: format!("The node had condition: [{conditions}]. ") })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::ContainerStats;
    use api::core::v1::{Container, EmptyDirVolumeSource, PodSpec, ResourceRequirements, Toleration, Volume};
    use api::{ObjectExt, QuantityText};
    use expect_test::{Expect, expect};

    fn amounts(resource: &str, text: &str) -> Option<std::collections::BTreeMap<String, QuantityText>> {
        Some([(resource.to_owned(), QuantityText(text.to_owned()))].into())
    }

    /// Builds a pod from words: its name, then `used=`, `asked=`, `limit=` of a resource, `layer=`, `stopped=`, `log=`,
    /// `volume=USED/LIMIT`, `pids=`, `priority=`. The usage of a pod without any is unknown.
    fn pod(text: &str, resource: &str) -> (Pod, Option<PodUsage>) {
        let mut words = text.split_whitespace();
        let mut pod = Pod::default();
        pod.metadata.name = words.next().map(str::to_owned);
        let mut spec = PodSpec::default();
        let (mut resources, mut usage) = (ResourceRequirements::default(), PodUsage::default());
        let mut container = ContainerUsage { stats: ContainerStats::default(), logs: Usage::default() };
        let mut measured = false;
        for word in words {
            let (key, value) = word.split_once('=').unwrap();
            let bytes = || u64::try_from(amount("", value)).unwrap();
            measured |= !["asked", "limit", "priority"].contains(&key);
            match key {
                "used" => container.stats.working_set_bytes = bytes(),
                "layer" => container.stats.layer_bytes = bytes(),
                "log" => container.logs.bytes = bytes(),
                "stopped" => usage.stopped_layer_bytes = bytes(),
                "pids" => usage.processes = bytes(),
                "asked" => resources.requests = amounts(resource, value),
                "limit" => resources.limits = amounts(resource, value),
                "priority" => spec.priority = value.parse().ok(),
                "volume" => {
                    let (used, limit) = value.split_once('/').unwrap();
                    let size_limit = Some(QuantityText(limit.to_owned())).filter(|limit| !limit.0.is_empty());
                    let source = EmptyDirVolumeSource { size_limit, ..EmptyDirVolumeSource::default() };
                    let volume = Volume { name: "v".to_owned(), empty_dir: Some(source), ..Volume::default() };
                    spec.volumes.get_or_insert_default().push(volume);
                    let bytes = u64::try_from(amount("", used)).unwrap();
                    usage.volumes.insert("v".to_owned(), Usage { bytes, inodes: 1 });
                }
                _ => panic!("{word}"),
            }
        }
        spec.containers = vec![Container { name: "c".to_owned(), resources: Some(resources), ..Container::default() }];
        pod.spec = Some(spec);
        usage.containers.insert("c".to_owned(), container);
        (pod, measured.then_some(usage))
    }

    /// Checks the order in which pods are evicted.
    fn check(signal: Signal, one_disk: bool, pods: &[&str], expect: Expect) {
        let pods: Vec<_> = pods.iter().map(|text| pod(text, signal.resource())).collect();
        let mut left: Vec<_> = pods.iter().map(|(pod, usage)| Candidate { pod, usage: usage.as_ref() }).collect();
        let mut order = Vec::new();
        while let Some(it) = next(&left, signal, one_disk) {
            order.push(it.pod.name());
            left.retain(|other| other.pod.name() != it.pod.name());
        }
        expect.assert_eq(&order.join(" "));
    }

    #[test]
    fn pods_above_their_requests_are_evicted_first() {
        check(
            Signal::Memory,
            true,
            &[
                "modest used=1Gi asked=2Gi",
                "important used=9Gi asked=1Gi priority=10",
                "greedy used=3Gi asked=1Gi",
                "greedier used=3Gi asked=10Mi",
                "system used=9Gi priority=2000000000",
                "lowly used=1Gi asked=2Gi priority=-1",
                "unknown",
            ],
            expect!["unknown greedier greedy important lowly modest"],
        );
    }

    #[test]
    fn only_usage_on_the_affected_disk_counts() {
        let pods = ["a layer=3Mi log=1Mi", "b layer=1Mi log=2Mi", "c volume=5Mi/"];
        check(Signal::NodeBytes, true, &pods, expect!["c a b"]);
        check(Signal::NodeBytes, false, &pods, expect!["c b a"]);
        check(Signal::ImageBytes, false, &pods, expect!["a b c"]);
    }

    #[test]
    fn process_ids_are_taken_from_the_least_important() {
        check(Signal::Pids, true, &["a pids=5", "b pids=9", "c pids=99 priority=1"], expect!["b a c"]);
    }

    #[test]
    fn the_message_names_the_containers_above_their_requests() {
        let (pod, usage) = pod("a used=200Mi asked=50Mi", "memory");
        let threshold = "memory.available<100Mi".parse().unwrap();
        let observed = Observed { available: 52_872 << 10, capacity: 8 << 30 };
        expect![["The node was low on resource: memory. Threshold quantity: 100Mi, available: 52872Ki. \
             Container c was using 200Mi, request is 50Mi, has larger consumption of memory. "]]
        .assert_eq(&message(&Candidate { pod: &pod, usage: usage.as_ref() }, &threshold, observed));
    }

    fn check_limit(text: &str, one_disk: bool, expect: Expect) {
        let (pod, usage) = pod(text, "ephemeral-storage");
        expect.assert_eq(&over_limit(&pod, &usage.unwrap(), one_disk).unwrap_or_default());
    }

    #[test]
    fn a_pod_over_a_disk_limit_is_evicted() {
        check_limit("a volume=1Mi/1Mi layer=2Mi limit=3Mi", true, expect![""]);
        check_limit(
            "a volume=1025Ki/1Mi",
            true,
            expect![[r#"Usage of EmptyDir volume "v" exceeds the limit "1Mi". "#]],
        );
        check_limit(
            "a volume=1Mi/ layer=1Mi log=1Mi limit=2Mi",
            true,
            expect!["Pod ephemeral local storage usage exceeds the total limit of containers 2Mi. "],
        );
    }

    #[test]
    fn a_sidecar_has_its_own_limit_on_disk() {
        let (mut pod, usage) = pod("a layer=2Mi limit=1Mi", "ephemeral-storage");
        let spec = pod.spec.as_mut().unwrap();
        let sidecar = Container { restart_policy: Some("Always".to_owned()), ..spec.containers[0].clone() };
        spec.init_containers = Some(vec![sidecar]);
        spec.containers[0].name = "main".to_owned();
        spec.containers[0].resources.as_mut().unwrap().limits = amounts("ephemeral-storage", "1Gi");
        expect![[r#"Container c exceeded its local ephemeral storage limit "1Mi". "#]]
            .assert_eq(&over_limit(&pod, &usage.unwrap(), true).unwrap_or_default());
    }

    #[test]
    fn the_default_disk_limit_applies_to_undeclared_usage() {
        let is_over = |text: &str| {
            let (pod, usage) = pod(text, "ephemeral-storage");
            over_default_limit(&pod, &usage.unwrap(), 2 << 20).is_some()
        };
        assert!(is_over("a layer=1Mi log=1Mi volume=1/") && is_over("a layer=4Mi asked=1Mi"));
        assert!(is_over("a stopped=3Mi") && is_over("a stopped=4Mi limit=1Mi"));
        let (mut in_memory, usage) = pod("a layer=3Mi volume=0/1Ei", "ephemeral-storage");
        let volumes = in_memory.spec.as_mut().unwrap().volumes.as_mut().unwrap();
        volumes[0].empty_dir.as_mut().unwrap().medium = Some("Memory".to_owned());
        assert!(over_default_limit(&in_memory, &usage.unwrap(), 2 << 20).is_some());
        for within in ["a layer=2Mi", "a layer=9Mi limit=10Mi", "a layer=3Mi asked=1Mi", "a layer=1Mi volume=9Mi/9Mi"] {
            assert!(!is_over(within), "{within}");
        }
    }

    #[test]
    fn new_pods_are_refused_under_pressure() {
        let check = |text: &str, tolerates: bool, conditions: &[Condition], expect: Expect| {
            let (mut pod, _) = pod(text, "memory");
            let key = Some("node.kubernetes.io/memory-pressure".to_owned());
            let toleration = Toleration { key, operator: Some("Exists".to_owned()), ..Toleration::default() };
            pod.spec.as_mut().unwrap().tolerations = tolerates.then(|| vec![toleration]);
            let refusal = admit(&pod, &conditions.iter().copied().collect()).err();
            expect.assert_eq(&refusal.map_or("admitted".to_owned(), |it| format!("{}: {}", it.reason, it.message)));
        };
        let memory = [Condition::Memory];
        check("a", false, &[], expect!["admitted"]);
        check("a", false, &memory, expect!["Evicted: The node had condition: [MemoryPressure]. "]);
        check("a", true, &memory, expect!["admitted"]);
        check("a asked=1Mi", false, &memory, expect!["admitted"]);
        check(
            "a asked=1Mi",
            true,
            &[Condition::Disk, Condition::Memory],
            expect!["Evicted: The node had condition: [MemoryPressure DiskPressure]. "],
        );
        check("a priority=2000000000", false, &[Condition::Disk], expect!["admitted"]);
    }
}
