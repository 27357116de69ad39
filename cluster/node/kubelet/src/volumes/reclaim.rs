//! Deletes the data of released volumes of the built-in provisioners.
//!
//! The annotations of the Node only say which volumes to read. Each volume itself decides; see
//! [`api::volume::directory`].

use super::Volumes;
use super::directory::{self, Directory, EraseError};
use super::nfs::Export;
use api::core::v1::{Node, PersistentVolume};
use api::volume::directory::{Place, may_erase};
use api::volume::local_path::DELETED;
use api::{ObjectExt, ObjectMeta};
use client::plan::reference;
use client::{Client, Following, Note, Recorder, Write};
use std::sync::Arc;
use std::time::Duration;

/// Shortest and longest pause before requests are tried again. No watch reports a change of a volume or of a disk.
const RETRY_DELAYS: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));

/// Follows the requests in the Node's annotations forever. A node without `volumes` has no data, and only confirms.
pub(crate) async fn reclaim(volumes: Option<Arc<Volumes>>, client: Client, recorder: Recorder, following: Following) {
    let mut changes = following.subscribe_to(&[Node::resource()]);
    let reclaimer = Reclaimer { volumes, client, recorder };
    let mut delay = None;
    loop {
        match delay {
            None => drop(changes.next().await),
            Some(delay) => drop(rt::time::timeout(delay, changes.next()).await),
        }
        let node = following.caches().all::<Node>().find(|node| requests(node).next().is_some()).cloned();
        let is_done = match node {
            Some(node) => reclaimer.follow_requests(node.name()).await,
            None => true,
        };
        delay = (!is_done).then(|| delay.map_or(RETRY_DELAYS.0, |delay| RETRY_DELAYS.1.min(delay * 2)));
    }
}

/// Returns the unanswered annotations of a Node, each with the name of its volume.
fn requests(node: &Node) -> impl Iterator<Item = (&str, &str)> {
    node.annotations().iter().filter(|(_, value)| *value != DELETED).filter_map(|(key, _)| {
        let (provisioner, volume) = key.split_once('/')?;
        [Place::Node, Place::Export].iter().any(|it| it.provisioner() == provisioner).then_some((key.as_str(), volume))
    })
}

struct Reclaimer {
    volumes: Option<Arc<Volumes>>,
    client: Client,
    recorder: Recorder,
}

impl Reclaimer {
    /// Returns whether all requests are answered.
    async fn follow_requests(&self, node: &str) -> bool {
        // The cache may show requests that are answered or withdrawn, whose volumes this node may no longer read.
        let Ok(node) = self.client.get::<Node>("", node).await else { return false };
        let mut is_done = true;
        for (key, volume) in requests(&node) {
            match self.follow(&node, key, volume).await {
                Ok(is_answered) => is_done &= is_answered,
                Err(error) => {
                    tracing::warn!(%error, volume, "cannot delete a released volume yet");
                    is_done = false;
                }
            }
        }
        is_done
    }

    /// Deletes a volume's data and answers the request `key`. Returns false if the volume has no order for this node.
    async fn follow(&self, node: &Node, key: &str, name: &str) -> Result<bool, EraseError> {
        let volume = match self.client.get::<PersistentVolume>("", name).await {
            Ok(volume) if may_erase(&volume, node.name()) => volume,
            // A node may not read a volume without such an order.
            Err(error) if !matches!(error.code(), 403 | 404) => return Err(error.into()),
            Ok(_) | Err(_) => {
                mark::sometimes!("a request to delete a volume no longer holds");
                return Ok(false);
            }
        };
        match self.erase(&volume).await {
            Ok(()) => tracing::info!(volume = name, "deleted the data of a released volume"),
            Err(EraseError::Api(error)) if error.is_conflict() => return Ok(false),
            Err(error) => {
                let (regarding, message) = (reference(&volume), error.to_string());
                self.recorder.record(&Note { regarding, warning: true, reason: "VolumeFailedDelete", message });
                return Err(error);
            }
        }
        let annotations = Some([(key.to_owned(), DELETED.to_owned())].into());
        let answer = ObjectMeta { annotations, ..ObjectMeta::default() };
        self.client.perform(&Write::patch_metadata(Node::resource(), &node.metadata, &answer)).await?;
        Ok(true)
    }

    async fn erase(&self, volume: &PersistentVolume) -> Result<(), EraseError> {
        let Some(volumes) = &self.volumes else { return Ok(directory::commit(&self.client, volume).await?) };
        let Some(export) = volume.spec.as_ref().and_then(Export::of) else {
            return Directory::on_node(volumes, volume).erase().await;
        };
        let scratch = format!("{}/plugins/{}/{}", volumes.folders.root, Place::Export.provisioner(), volume.name());
        let directory = Directory::in_export(volumes, volume, &export, &scratch);
        export.with_parent(&volumes.linux, &scratch, volume.name(), directory.erase()).await?
    }
}
