//! Checks of volumes and load balancers.

use super::of_kind;
use crate::cluster::excerpts::{CLAIMS, Spec, VOLUMES};
use crate::cluster::facts::{NODES, node_number, taints};
use crate::cluster::workload_facts::is_being_deleted;
use crate::cluster::{Commit, Object, Service, World};
use crate::findings::Findings;
use api::core::v1::ServiceSpec;
use faults::Ns;
use record::{CONVERGE_NS, CloudBalancer, CloudHistory, CloudKind, VolumeChange};
use std::collections::{BTreeMap, BTreeSet};

const SERVICES: &str = "/registry/core/services/";
const ATTACHMENTS: &str = "/registry/storage.k8s.io/volumeattachments/";

/// C90: a volume is not formatted after a write, and is deleted only when its claim is gone and its policy says so.
pub(crate) fn data_is_kept(world: &World<'_>, cloud: &CloudHistory, findings: &mut Findings) {
    for (at_ns, id) in &cloud.formats {
        findings.tested(1);
        let mut earlier = world.record.cluster.volumes.iter().filter(|it| it.volume == *id && it.at_ns < *at_ns);
        if earlier.any(|event| matches!(event.change, VolumeChange::Written { .. })) {
            findings.violated(*at_ns, format!("{id} was formatted although it held data"));
        }
    }
    for (id, volume) in of_kind(cloud, CloudKind::Volume) {
        let (Some(at_ns), Some(spec)) = (volume.deleted_ns, last_spec(world, id)) else { continue };
        findings.tested(1);
        let mut claims =
            world.timeline.below(CLAIMS).filter_map(|(key, _)| world.timeline.at_time(key, at_ns + world.sample_ns()));
        if claims.any(|claim| claim.metadata().uid == spec.claim_ref.uid) {
            findings.violated(at_ns, format!("{id} was deleted while its claim existed"));
        } else if is_retained(spec) {
            findings.violated(at_ns, format!("{id} was deleted although its policy is Retain"));
        }
    }
}

/// C91: a claim never has two volumes at once.
pub(crate) fn volumes_are_unique(_: &World<'_>, cloud: &CloudHistory, findings: &mut Findings) {
    for (id, volume) in of_kind(cloud, CloudKind::Volume) {
        findings.tested(1);
        for (other, first) in
            of_kind(cloud, CloudKind::Volume).filter(|(other, it)| *other != id && it.owner == volume.owner)
        {
            if (first.created_ns..first.deleted_ns.unwrap_or(Ns::MAX)).contains(&volume.created_ns) {
                findings.violated(volume.created_ns, format!("{id} was created for a claim that had {other}"));
            }
        }
    }
}

/// C91: at the end of the trial, each resource has an object that needs it.
pub(crate) fn nothing_leaks(world: &World<'_>, cloud: &CloudHistory, findings: &mut Findings) {
    let mut needed = BTreeMap::new();
    for (_, claim) in world.final_objects(CLAIMS).filter(|(_, it)| it.metadata().deletion_timestamp.is_none()) {
        needed.insert((CloudKind::Volume, claim.metadata().uid.as_ref()), 1);
    }
    for (_, service, spec) in load_balanced_services(world) {
        let ports = spec.ports.iter().flatten().count();
        let parts = [(CloudKind::Balancer, 1), (CloudKind::SecurityGroup, 1), (CloudKind::TargetGroup, ports)];
        needed.extend(parts.map(|(kind, count)| ((kind, service.metadata.uid.as_ref()), count)));
    }
    for (id, resource) in
        cloud.resources.iter().filter(|(_, it)| it.kind != CloudKind::Instance && world.cloud_has_settled())
    {
        findings.tested(1);
        if resource.deleted_ns.is_none() && !last_spec(world, id).is_some_and(is_retained) {
            match needed.get_mut(&(resource.kind, Some(&resource.owner))) {
                Some(left @ 1..) => *left -= 1,
                Some(_) | None => {
                    findings.violated(world.record.ended_ns, format!("nothing needs {id}, which is left"))
                }
            }
        }
    }
}

/// C92: no request names a resource of another cluster, even if the cloud would refuse it.
pub(crate) fn strangers_are_spared(_: &World<'_>, cloud: &CloudHistory, findings: &mut Findings) {
    findings.tested(cloud.changes);
    for (at_ns, request) in &cloud.foreign_changes {
        findings.violated(*at_ns, format!("{request} was requested, which lacks the cluster's tag"));
    }
}

/// C95: the load balancer of a Service forwards its source ranges and ports to the nodes.
pub(crate) fn balancers_match(world: &World<'_>, cloud: &CloudHistory, findings: &mut Findings) {
    let ended_ns = world.record.ended_ns;
    let is_untainted = |key: &str, at_ns| {
        world.timeline.at_time(key, at_ns).and_then(Object::node).is_some_and(|it| taints(it).is_empty())
    };
    let since_ns = ended_ns.saturating_sub(CONVERGE_NS);
    let recent = world
        .timeline
        .below(NODES)
        .filter(|(_, all)| all.last().is_some_and(|it| it.new.is_some() || it.at_ns > since_ns));
    let nodes = recent.count();
    let steady = world.timeline.below(NODES).filter(|(key, history)| {
        history.iter().all(|commit| is_untainted(key, commit.at_ns.max(since_ns))) && is_untainted(key, since_ns)
    });
    let steady: BTreeSet<u32> = steady.filter_map(|(key, _)| node_number(key.strip_prefix(NODES)?)).collect();
    for (key, service, spec) in load_balanced_services(world).filter(|_| world.cloud_has_settled()) {
        let mut annotations = service.metadata.annotations.iter().flatten();
        let internal = annotations.any(|(key, _)| key.ends_with("-internal"));
        let preserves_clients = !internal && spec.external_traffic_policy.as_deref() == Some("Local");
        let mut wanted = CloudBalancer { internal, preserves_clients, ..<_>::default() };
        for port in spec.ports.iter().flatten() {
            let sources = spec.load_balancer_source_ranges.clone().unwrap_or_else(|| vec!["0.0.0.0/0".to_owned()]);
            wanted.admitted.extend(sources.into_iter().map(|source| (port.port, source)));
            wanted.listeners.insert(port.port, (port.node_port.unwrap_or(0), steady.clone()));
        }
        let ingress = service.status.as_ref().and_then(|it| it.load_balancer.as_ref()?.ingress.as_ref()?.first());
        let mut found = ingress.and_then(|ingress| cloud.balancers.get(ingress.hostname.as_ref()?)).cloned();
        let ports = wanted.listeners.len();
        let quota = cloud.max_targets.filter(|quota| nodes * ports >= *quota);
        for (_, targets) in found.iter_mut().flat_map(|balancer| balancer.listeners.values_mut()) {
            // At the target quota, a port only needs half of its share of the targets. Missing targets are also
            // tolerated while nodes change, because new targets wait until old ones are gone.
            if quota.is_some_and(|quota| 2 * targets.len() * ports >= quota || nodes > steady.len()) {
                targets.clone_from(&steady);
            }
            targets.retain(|node| steady.contains(node));
        }
        findings.tested(1);
        if found.as_ref() != Some(&wanted) {
            findings.violated(ended_ns, format!("{key} has {found:?} instead of {wanted:?}"));
        }
    }
}

/// C95: a claim of the cloud's driver gets a volume, and a file system in use gets the requested size.
pub(crate) fn claims_match(world: &World<'_>, cloud: &CloudHistory, findings: &mut Findings) {
    let ended_ns = world.record.ended_ns;
    for (key, claim) in world.final_objects(CLAIMS).filter(|_| world.cloud_has_settled()) {
        let is_ours = claim.metadata().annotations.iter().flatten().any(|(_, value)| value == "ebs.seaworthy.dev");
        let Some(spec) = spec_of(claim).filter(|_| is_ours) else { continue };
        findings.tested(1);
        let Some(volume) = world.timeline.at_end(&format!("{VOLUMES}{}", spec.volume_name)).and_then(spec_of) else {
            findings.violated(ended_ns, format!("{key} has no volume"));
            continue;
        };
        let (id, wanted) = (&volume.csi.volume_handle, api::volume::storage(spec.resources.requests.as_ref()).value());
        let is_steady =
            world.record.cluster.volumes.iter().all(|it| it.volume != *id || it.at_ns + CONVERGE_NS < ended_ns);
        if let Some(gib) = cloud.mounted_gib.get(id).filter(|gib| is_steady && **gib << 30 < wanted.unsigned_abs()) {
            findings.violated(ended_ns, format!("{key} asks for {wanted} bytes, and its file system has {gib} GiB"));
        }
    }
}

/// C95: no Service, claim, volume or attachment is stuck on a finalizer.
pub(crate) fn deletions_end(world: &World<'_>, _: &CloudHistory, findings: &mut Findings) {
    let is_deleted = |commit: &&&Commit| commit.new.as_deref().is_some_and(|it| is_being_deleted(it.metadata()));
    for (key, history) in [SERVICES, CLAIMS, VOLUMES, ATTACHMENTS].into_iter().flat_map(|it| world.timeline.below(it)) {
        let deletion = history.iter().rev().take_while(is_deleted).last();
        if deletion.is_some_and(|it| world.calm_since(it.at_ns) > 2 * CONVERGE_NS) && world.cloud_has_settled() {
            findings.violated(world.record.ended_ns, format!("{key} is still being deleted"));
        }
    }
}

/// Returns the Services that need a load balancer at the end of the trial.
fn load_balanced_services<'b>(world: &'b World<'_>) -> impl Iterator<Item = (&'b str, &'b Service, &'b ServiceSpec)> {
    world.final_objects(SERVICES).filter_map(|(key, object)| {
        let Object::Service(service) = object else { return None };
        let spec = service.spec.as_deref().filter(|spec| spec.type_.as_deref() == Some("LoadBalancer"))?;
        service.metadata.deletion_timestamp.is_none().then_some((key, service, spec))
    })
}

/// Returns the last spec of the PersistentVolume that referred to this cloud volume.
fn last_spec<'a>(world: &World<'a>, id: &str) -> Option<&'a Spec> {
    let commits = world.timeline.below(VOLUMES).flat_map(|(_, history)| history.iter().rev().copied());
    commits.filter_map(|commit| spec_of(commit.new.as_deref()?)).find(|spec| spec.csi.volume_handle == id)
}

fn spec_of(object: &Object) -> Option<&Spec> {
    if let Object::Excerpt(parts) = object { parts.spec.as_deref() } else { None }
}

fn is_retained(volume: &Spec) -> bool {
    volume.persistent_volume_reclaim_policy == "Retain"
}
