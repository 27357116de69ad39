//! A copy of the cluster's objects, for an application, for faults that target pods, and to see when the cluster is at
//! rest. It outlives all servers.

use crate::effects::Host;
use crate::rest::{PODS, Rest};
use crate::stage::Stage;
use faults::{ContainerFault, FaultAction, Pods, Target};
use record::{KeyValue, Observation, WatchEvent, object_json};
use rt::lock;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

const REGISTRY: &str = "/registry/";

#[derive(Default)]
pub(crate) struct Mirror {
    /// JSON by key.
    objects: BTreeMap<String, String>,
    /// The UIDs of the pods that each fault has selected, by its id.
    selected: BTreeMap<u32, BTreeSet<String>>,
    pub(super) rest: Rest,
}

impl Mirror {
    pub(super) fn new(nodes: &[record::Place]) -> Self {
        Self { rest: Rest::new(nodes.iter().map(|it| it.name.clone())), ..Self::default() }
    }
}

impl Stage {
    /// Follows the revisions among some observations.
    pub(crate) fn mirror_changes(&self, seen: &[Observation]) {
        let events =
            seen.iter().flat_map(|it| if let Observation::Applied { events, .. } = it { &events[..] } else { &[] });
        self.mirror(events.map(|event| match event {
            WatchEvent::Put(kv) => put(kv),
            WatchEvent::Delete { key, .. } => (key.as_str(), None),
        }));
    }

    /// Replaces all objects with those of a restored cluster.
    pub(crate) fn mirror_restore(&self, keys: &[KeyValue]) {
        let Some(mirror) = &self.mirror else { return };
        let mut gone: BTreeSet<String> = lock(mirror).objects.keys().cloned().collect();
        keys.iter().for_each(|kv| _ = gone.remove(&kv.key));
        self.mirror(gone.iter().map(|key| (key.as_str(), None)).chain(keys.iter().map(put)));
    }

    fn mirror<'a>(&self, changes: impl Iterator<Item = (&'a str, Option<&'a str>)>) {
        let Some(mirror) = &self.mirror else { return };
        let changes: Vec<_> = changes.filter(|(key, _)| key.starts_with(REGISTRY)).collect();
        for &(key, json) in &changes {
            lock(mirror).rest.stored(self.world.now_ns(), key, json);
            match json {
                Some(json) => lock(mirror).objects.insert(key.to_owned(), json.to_owned()),
                None => lock(mirror).objects.remove(key),
            };
        }
        self.application.iter().filter(|_| !changes.is_empty()).for_each(|it| it.stored(&changes));
    }

    /// Selects the pods of a fault, and returns their nodes.
    pub(crate) fn select_pods(&self, fault: u32, pods: &Pods) -> Vec<Host> {
        let Some(mut mirror) = self.mirror.as_ref().map(lock) else { return Vec::new() };
        let stored = mirror.objects.iter().filter(|(key, _)| key.starts_with(PODS));
        let select = |(_, json): (_, &String)| {
            let pod: Value = serde_json::from_str(json).ok()?;
            let metadata = Some(&pod["metadata"]).filter(|it| it["deletionTimestamp"].is_null())?;
            let node = (0..).zip(&self.nodes.places).find(|(_, it)| pod["spec"]["nodeName"] == *it.name)?.0;
            let has_ended = pod["status"]["phase"] == "Succeeded" || pod["status"]["phase"] == "Failed";
            let uid = metadata["uid"].as_str().filter(|_| !has_ended)?;
            pods.matches(|key| metadata["labels"][key].as_str()).then(|| (uid.to_owned(), Host::Node(node)))
        };
        let (uids, nodes): (BTreeSet<String>, BTreeSet<Host>) = stored.filter_map(select).take(pods.limit()).unzip();
        mirror.selected.insert(fault, uids);
        nodes.into_iter().collect()
    }

    /// Returns whether an active fault of containers, for which `is_it` is true, affects a pod on a host.
    pub(crate) fn hits_pod(&self, host: Host, pod_uid: &str, is_it: impl Fn(ContainerFault) -> bool) -> bool {
        let Some(mirror) = &self.mirror else { return true };
        let injector = lock(&self.injector);
        injector.faults.active().iter().filter(|(_, it)| it.hosts.contains(&host)).any(|(id, it)| {
            match &it.fault.what {
                FaultAction::Containers { target: Target::Pods(_), fault } => {
                    is_it(*fault) && lock(mirror).selected.get(id).is_some_and(|uids| uids.contains(pod_uid))
                }
                FaultAction::Containers { fault, .. } => is_it(*fault),
                _ => false,
            }
        })
    }
}

fn put(kv: &KeyValue) -> (&str, Option<&str>) {
    (&kv.key, Some(object_json(kv.value.as_str())))
}
