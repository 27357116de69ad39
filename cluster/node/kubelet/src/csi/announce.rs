//! Publishes the node's drivers for their sidecars and the scheduler: in the CSINode, and in labels and annotations of
//! the Node.

use super::driver::{DriverInfo, Drivers};
use api::core::v1::Node;
use api::csi::NODE_IDS;
use api::storage::v1::{CSINode, CSINodeDriver, VolumeNodeResources};
use api::{ObjectExt, ObjectMeta};
use client::{Client, Error, Following, Write};
use std::collections::BTreeMap;
use std::time::Duration;

/// Annotation of a Node whose volumes the controller attaches.
const MANAGED: &str = "volumes.kubernetes.io/controller-managed-attach-detach";
/// The zone that earlier releases gave every node. A driver's zone overrides it.
const PLACEHOLDER: (&str, &str) = ("topology.kubernetes.io/zone", "local");
/// Retry delay after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Drivers by name, with `None` for deregistered ones. Others may not have registered yet, and are left unchanged.
type Infos = BTreeMap<String, Option<DriverInfo>>;

/// Runs forever. `following` has the Node.
pub(crate) async fn announce(drivers: Drivers, client: Client, following: Following) {
    let (mut registered, mut nodes) = (drivers.all.subscribe(), following.subscribe_to(&[Node::resource()]));
    let mut announced = None;
    let attempts = client.failures().attempts("announce the node's CSI drivers");
    loop {
        let info = |(name, it): (&String, &Option<super::driver::Registered>)| {
            (name.clone(), it.as_ref().map(|it| it.info.clone()))
        };
        let infos: Infos = registered.borrow_and_update().iter().map(info).collect();
        let node = following.caches().all::<Node>().next().cloned();
        if let Some(node) = node
            && announced
                .as_ref()
                .is_none_or(|(uid, labels, before)| uid != node.uid() || labels != node.labels() || *before != infos)
        {
            rt::lock(&drivers.node_labels).clone_from(node.labels());
            let written = write(&client, &node, &infos).await;
            attempts.record(&written);
            if written.is_err() {
                rt::time::sleep(RETRY_DELAY).await;
                continue;
            }
            drivers.announced.send_replace(true);
            announced = Some((node.uid().to_owned(), node.labels().clone(), infos));
        }
        tokio::select! {
            biased;
            _ = registered.changed() => {}
            _ = nodes.next() => {}
        }
    }
}

async fn write(client: &Client, node: &Node, infos: &Infos) -> Result<(), Error> {
    let mut infos = infos.clone();
    for (name, info) in &mut infos {
        if let Some(why) = info.as_ref().and_then(|info| collision(node.labels(), info)) {
            tracing::error!(driver = name, "{why}");
            *info = None;
        }
    }
    if let Some(patch) = node_patch(node, &infos) {
        client.perform(&Write::patch_metadata(Node::resource(), &node.metadata, &patch)).await?;
    }
    let mut found = match client.get::<CSINode>("", node.name()).await {
        Ok(found) if found.owners().iter().any(|owner| owner.uid == node.uid()) => found,
        Ok(orphan) => {
            // It belongs to an earlier Node of this name, and the garbage collector may be about to delete it.
            client.perform(&Write::delete(&orphan)).await?;
            client.create(&empty(node)).await?
        }
        Err(error) if error.is_not_found() => client.create(&empty(node)).await?,
        Err(error) => return Err(error),
    };
    while let Some(drivers) = next_drivers(&found.spec.drivers, &infos) {
        found.spec.drivers.clone_from(&drivers);
        found = client.update(&found).await?;
        // The API server may store an entry in another form.
        found.spec.drivers = drivers;
    }
    Ok(())
}

fn empty(node: &Node) -> CSINode {
    let owner = api::meta::v1::OwnerReference { controller: None, block_owner_deletion: None, ..node.controller_ref() };
    let metadata =
        ObjectMeta { name: Some(node.name().to_owned()), owner_references: Some(vec![owner]), ..ObjectMeta::default() };
    CSINode { metadata, ..CSINode::default() }
}

/// Describes a label of the driver's topology for which the node has another value.
pub(super) fn collision(labels: &BTreeMap<String, String>, info: &DriverInfo) -> Option<String> {
    info.topology.iter().find_map(|(key, value)| {
        let own = labels.get(key).filter(|own| *own != value && (key.as_str(), own.as_str()) != PLACEHOLDER)?;
        Some(format!("topology collision: the driver reports {key}={value}, but the Node has {own}; correct its label"))
    })
}

/// Returns the labels and annotations that the Node lacks, if any.
fn node_patch(node: &Node, infos: &Infos) -> Option<ObjectMeta> {
    let before = node.annotations().get(NODE_IDS);
    let mut ids: BTreeMap<String, String> = before.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
    ids.retain(|name, _| !infos.contains_key(name));
    ids.extend(infos.iter().filter_map(|(name, info)| Some((name.clone(), info.as_ref()?.node_id.clone()))));
    let mut annotations = BTreeMap::from([(MANAGED.to_owned(), "true".to_owned())]);
    if before.is_some() || !ids.is_empty() {
        annotations.insert(NODE_IDS.to_owned(), serde_json::to_string(&ids).ok()?);
    }
    let mut labels: BTreeMap<_, _> = infos.values().flatten().flat_map(|info| info.topology.clone()).collect();
    labels.retain(|key, value| node.labels().get(key) != Some(value));
    annotations.retain(|key, value| node.annotations().get(key) != Some(value));
    let ObjectMeta { uid, resource_version, .. } = node.metadata.clone();
    let is_needed = !labels.is_empty() || !annotations.is_empty();
    let (labels, annotations) = (Some(labels), Some(annotations));
    is_needed.then(|| ObjectMeta { uid, resource_version, labels, annotations, ..ObjectMeta::default() })
}

/// Returns the next list of the CSINode, or `None` if it is right. Only the limit of an entry can change;
/// for other changes it is removed first.
fn next_drivers(listed: &[CSINodeDriver], infos: &Infos) -> Option<Vec<CSINodeDriver>> {
    let entry = |name: &String, info: &DriverInfo| CSINodeDriver {
        name: name.clone(),
        node_id: info.node_id.clone(),
        topology_keys: (!info.topology.is_empty()).then(|| info.topology.keys().cloned().collect()),
        allocatable: (info.max_volumes > 0)
            .then(|| VolumeNodeResources { count: Some(i32::try_from(info.max_volumes).unwrap_or(i32::MAX)) }),
    };
    let wanted: Vec<_> = infos.iter().filter_map(|(name, info)| Some(entry(name, info.as_ref()?))).collect();
    let kept = |old: &CSINodeDriver| {
        let is_same =
            |new: &&CSINodeDriver| CSINodeDriver { allocatable: new.allocatable.clone(), ..old.clone() } == **new;
        if infos.contains_key(&old.name) { wanted.iter().find(is_same).cloned() } else { Some(old.clone()) }
    };
    let mut next: Vec<_> = listed.iter().filter_map(kept).collect();
    if next.len() == listed.len() {
        next.extend(wanted.into_iter().filter(|new| listed.iter().all(|old| old.name != new.name)));
    }
    (next != listed).then_some(next)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{from_value, json};

    fn info(node_id: &str) -> DriverInfo {
        DriverInfo {
            node_id: node_id.to_owned(),
            topology: [("rack".into(), "a".into())].into(),
            ..DriverInfo::default()
        }
    }

    #[test]
    fn a_changed_driver_is_removed_and_added_and_unknown_ones_stay() {
        let entry = |name: &str| CSINodeDriver { name: name.into(), node_id: "old".into(), ..CSINodeDriver::default() };
        let infos = Infos::from([("changed".into(), Some(info("new"))), ("left".into(), None)]);
        let lists = std::iter::successors(Some(["changed", "left", "unknown"].map(entry).to_vec()), |listed| {
            next_drivers(listed, &infos)
        });
        let shown = |list: Vec<CSINodeDriver>| list.iter().map(|it| format!("{}={} ", it.name, it.node_id)).collect();
        assert_eq!(lists.skip(1).map(shown).collect::<Vec<String>>(), ["unknown=old ", "unknown=old changed=new "]);
    }

    #[test]
    fn a_node_gets_the_topology_unless_its_labels_conflict() {
        let node = |labels| from_value::<Node>(json!({"metadata": {"labels": labels}})).unwrap();
        let infos = Infos::from([("disks".into(), Some(info("i-1")))]);
        let metadata = node_patch(&node(json!({})), &infos).unwrap();
        assert_eq!(
            json!(metadata),
            json!({"labels": {"rack": "a"}, "annotations": {MANAGED: "true", NODE_IDS: r#"{"disks":"i-1"}"#}})
        );
        assert_eq!(node_patch(&Node { metadata, ..Node::default() }, &infos), None);
        assert!(collision(node(json!({"rack": "b"})).labels(), &info("i-1")).unwrap().contains("rack=a"));
        let zone = |name: &str| BTreeMap::from([(PLACEHOLDER.0.to_owned(), name.to_owned())]);
        assert_eq!(collision(&zone("local"), &DriverInfo { topology: zone("eu-west-1a"), ..info("i-1") }), None);
    }

    #[test]
    fn a_limit_changes_in_place() {
        let infos = |max_volumes| Infos::from([("disks".into(), Some(DriverInfo { max_volumes, ..info("i-1") }))]);
        let listed = next_drivers(&[], &infos(9)).unwrap();
        assert_eq!(next_drivers(&listed, &infos(8)), next_drivers(&[], &infos(8)));
    }
}
