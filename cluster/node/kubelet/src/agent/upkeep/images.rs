//! Lists the node's images, and removes unused ones.

use super::{Memory, UpkeepLoop, is_due};
use crate::images::Reference;
use crate::pod::volumes::used;
use crate::upkeep::images::{Unused, bytes_to_free, removable, shown, size};
use std::time::Duration;

/// Interval between listings of images for the Node's status, as in Kubernetes.
const LIST_PERIOD: Duration = Duration::from_secs(30);
/// Interval between searches for images to remove, as in Kubernetes.
const CLEAN_PERIOD: Duration = Duration::from_secs(300);

impl UpkeepLoop {
    /// Updates the images that the Node's status shows.
    pub(super) async fn list_images(&self, memory: &mut Memory) {
        if !is_due(&mut memory.images_listed, LIST_PERIOD, self.clock.now().monotonic) {
            return;
        }
        let Ok(images) = self.runtime.images().await else { return };
        let shown = Some(shown(&images));
        let mut inner = self.shared.lock();
        if inner.health.images != shown {
            inner.health.images = shown;
            drop(inner);
            self.shared.node_changed().notify_one();
        }
    }

    /// Removes unused images that are too old, and others if their disk is nearly full.
    pub(super) async fn clean_images(&self, memory: &mut Memory) {
        let now = self.clock.now().monotonic;
        if !is_due(&mut memory.images_cleaned, rt::knobs::timer("image cleanup", CLEAN_PERIOD), now) {
            return;
        }
        let Some(mut unused) = self.unused_images(memory).await else { return };
        let policy = &self.config.upkeep.images;
        let expired: Vec<String> =
            memory.uses.expired(&unused, policy, now).into_iter().map(|it| it.id.clone()).collect();
        unused.retain(|image| !expired.contains(&image.id));
        for id in &expired {
            self.remove_image(id).await;
        }
        let measured = self.shared.lock().health.measured.clone();
        let Some(space) = measured.and_then(|measured| measured.image_fs) else { return };
        let (available, capacity) = (space.bytes.available, space.bytes.total);
        let wanted = bytes_to_free(available, capacity, policy);
        if wanted == 0 {
            return;
        }
        let mut freed = 0_u64;
        for image in removable(&unused, policy, now) {
            if freed < wanted && self.remove_image(&image.id).await {
                freed = freed.saturating_add(image.size_bytes);
            }
        }
        if freed < wanted {
            let used = 100 - u128::from(available) * 100 / u128::from(capacity.max(1));
            let capacity = size(capacity);
            let message = format!(
                "Insufficient free disk space on the node's image filesystem ({used}% of {capacity} used). Failed to \
                 free sufficient space by deleting unused images (freed {freed} bytes). Investigate disk usage, as it \
                 could be used by active images, logs, volumes, or other data."
            );
            self.note(true, "FreeDiskSpaceFailed", message);
        }
    }

    /// Removes all unused images.
    pub(super) async fn remove_unused_images(&self, memory: &mut Memory) {
        let Some(unused) = self.unused_images(memory).await else { return };
        let now = self.clock.now().monotonic;
        for image in removable(&unused, &self.config.upkeep.images, now) {
            self.remove_image(&image.id).await;
        }
    }

    async fn unused_images(&self, memory: &mut Memory) -> Option<Vec<Unused>> {
        // Images first: if a container is created meanwhile, it is in the listing, and its image counts as used.
        let images = self.runtime.images().await.ok()?;
        let listing = self.runtime.list(None).await.ok()?;
        let now = self.clock.now().monotonic;
        // A runtime does not list the images that containers mount.
        let mut policy = self.config.upkeep.images.clone();
        for entry in self.shared.lock().pods.values().filter(|entry| !entry.ended) {
            let names = used(&entry.pod).into_iter().filter_map(|it| it.image.as_ref()?.reference.as_deref());
            policy.keep.extend(names.flat_map(Reference::parse).map(|name| name.repository));
        }
        Some(memory.uses.note(&images, &listing.containers, &policy, now))
    }

    async fn remove_image(&self, id: &str) -> bool {
        match self.runtime.remove_image(id).await {
            Ok(()) => {
                tracing::info!(id, "removed an unused image");
                true
            }
            Err(error) => {
                tracing::warn!(%error, id, "cannot remove an unused image");
                false
            }
        }
    }
}
