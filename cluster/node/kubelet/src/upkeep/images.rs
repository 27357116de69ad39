//! Chooses the unused images to remove, and the images that a Node's status shows.

use crate::runtime::{Container, Image};
use api::core::v1::ContainerImage;
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

/// Limit on images in a Node's status, the largest first, as in Kubernetes. The scheduler prefers nodes that have large
/// images already.
const MAX_STATUS_IMAGES: usize = 50;
/// Limit on names for each image in a Node's status, as in Kubernetes.
const MAX_NAMES_PER_IMAGE: usize = 5;

/// The settings for the removal of images.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ImagePolicy {
    /// Disk usage in percent at which images are removed; 100 for never.
    pub high_percent: u8,
    /// Disk usage in percent at which the removal stops.
    pub low_percent: u8,
    /// Minimum time that an image is kept, so that the pod that pulled it can use it.
    pub min_age: Duration,
    /// Time after which an unused image is removed in any case.
    pub max_age: Option<Duration>,
    /// Repositories whose images stay. Sandboxes are made from them, and not every runtime marks them as pinned.
    pub keep: Vec<String>,
}

impl Default for ImagePolicy {
    fn default() -> Self {
        let keep = ["registry.k8s.io/pause", "k8s.gcr.io/pause"].map(str::to_owned).to_vec();
        ImagePolicy { high_percent: 85, low_percent: 80, min_age: Duration::from_secs(120), max_age: None, keep }
    }
}

/// An image that could be removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unused {
    pub id: String,
    /// Size on disk.
    pub size_bytes: u64,
    /// Time when it was last used or, if it never was, first seen.
    idle_since: Duration,
    first_seen: Duration,
}

/// The times when images were first seen and last used.
#[derive(Clone, Debug, Default)]
pub struct ImageUse {
    began: Option<Duration>,
    /// Times by image id.
    seen: BTreeMap<String, (Duration, Option<Duration>)>,
}

impl ImageUse {
    /// Records all images and containers. Returns the images that no container uses: first those that were never used,
    /// then those that were unused for the longest time.
    pub fn note(
        &mut self,
        images: &[Image],
        containers: &[Container],
        policy: &ImagePolicy,
        now: Duration,
    ) -> Vec<Unused> {
        self.began.get_or_insert(now);
        self.seen.retain(|id, _| images.iter().any(|image| image.id == *id));
        let mut unused = Vec::new();
        for image in images {
            let (first_seen, used) = self.seen.entry(image.id.clone()).or_insert((now, None));
            if containers.iter().any(|container| is_of(image, &container.image_id)) {
                *used = Some(now);
            } else if !image.pinned && !is_kept(image, &policy.keep) {
                let (id, size_bytes) = (image.id.clone(), image.size_bytes);
                unused.push((
                    *used,
                    Unused { id, size_bytes, idle_since: used.unwrap_or(*first_seen), first_seen: *first_seen },
                ));
            }
        }
        unused.sort_by_key(|(used, it)| (*used, it.first_seen));
        unused.into_iter().map(|(_, it)| it).collect()
    }

    /// Returns the images in `unused` that were unused for too long. Returns none before the agent has run for that
    /// time, because it does not know of earlier uses.
    pub fn expired<'a>(&self, unused: &'a [Unused], policy: &ImagePolicy, now: Duration) -> Vec<&'a Unused> {
        let Some(max_age) = policy.max_age else { return Vec::new() };
        if self.began.is_none_or(|began| now.saturating_sub(began) <= max_age) {
            return Vec::new();
        }
        unused.iter().filter(|image| now.saturating_sub(image.idle_since) > max_age).collect()
    }
}

/// Returns the number of bytes to free on a disk of `capacity` bytes, of which `available` are left.
pub fn bytes_to_free(available: u64, capacity: u64, policy: &ImagePolicy) -> u64 {
    let (available, capacity) = (u128::from(available.min(capacity)), u128::from(capacity));
    if capacity == 0 || policy.high_percent == 100 || 100 - available * 100 / capacity < u128::from(policy.high_percent)
    {
        return 0;
    }
    let wanted = capacity * u128::from(100_u8.saturating_sub(policy.low_percent)) / 100;
    u64::try_from(wanted.saturating_sub(available)).unwrap_or(u64::MAX)
}

/// Returns the images in `unused` that are old enough to be removed.
pub fn removable<'a>(unused: &'a [Unused], policy: &ImagePolicy, now: Duration) -> Vec<&'a Unused> {
    unused.iter().filter(|image| now.saturating_sub(image.first_seen) >= policy.min_age).collect()
}

/// Formats a size as Kubernetes does: `1.5 GiB`.
pub fn size(bytes: u64) -> String {
    let units = ["TiB", "GiB", "MiB", "KiB"].into_iter().zip([40, 30, 20, 10]);
    let unit = units.into_iter().find(|(_, shift)| bytes >> shift > 0);
    unit.map_or_else(
        || format!("{bytes} B"),
        |(unit, shift)| {
            let tenths = (u128::from(bytes) * 10 + (1 << (shift - 1))) >> shift;
            format!("{}.{} {unit}", tenths / 10, tenths % 10)
        },
    )
}

/// Returns whether this is a container's image, which the container's runtime calls `name`.
pub(crate) fn is_of(image: &Image, name: &str) -> bool {
    let names = image.tags.iter().chain(&image.digests);
    image.id == name || image.reference == name || names.into_iter().any(|it| it == name)
}

fn is_kept(image: &Image, keep: &[String]) -> bool {
    let mut names = image.tags.iter().chain(&image.digests);
    names.any(|name| {
        let rest = keep.iter().filter_map(|repository| name.strip_prefix(repository.as_str()));
        rest.into_iter().any(|rest| rest.starts_with([':', '@']))
    })
}

/// Returns the images for a Node's status.
pub fn shown(images: &[Image]) -> Vec<ContainerImage> {
    let mut largest: Vec<&Image> = images.iter().collect();
    largest.sort_by_key(|image| (Reverse(image.size_bytes), &image.id));
    let shown = largest.into_iter().take(MAX_STATUS_IMAGES).map(|image| ContainerImage {
        names: Some(image.digests.iter().chain(&image.tags).take(MAX_NAMES_PER_IMAGE).cloned().collect()),
        size_bytes: i64::try_from(image.size_bytes).ok(),
    });
    shown.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::ContainerState;

    fn image(name: &str) -> Image {
        let (name, pinned) = name.strip_suffix('!').map_or((name, false), |name| (name, true));
        Image { id: name.to_owned(), tags: vec![format!("{name}:1")], size_bytes: 10, pinned, ..Image::default() }
    }

    fn container(image_id: &str) -> Container {
        let text = String::new;
        let image_id = image_id.to_owned();
        let (id, sandbox_id, pod_uid, name) = (text(), text(), text(), text());
        Container { id, sandbox_id, pod_uid, name, attempt: 0, image_id, state: ContainerState::Created }
    }

    /// Checks the unused images after each minute. `minutes` has the existing images and, after a slash, those in use.
    /// Brackets show the first two to be removed.
    fn check(policy: &ImagePolicy, minutes: &[&str], expected: &[&str]) {
        let mut uses = ImageUse::default();
        let shown = minutes.iter().zip(0..).map(|(minute, at)| {
            let (images, used) = minute.split_once('/').unwrap();
            let images: Vec<Image> = images.split_whitespace().map(image).collect();
            let used: Vec<Container> = used.split_whitespace().map(container).collect();
            let now = Duration::from_secs(60 * at);
            let unused = uses.note(&images, &used, policy, now);
            let names = |images: Vec<&Unused>| images.iter().map(|it| it.id.as_str()).collect::<Vec<_>>().join(" ");
            let goes = names(removable(&unused, policy, now).into_iter().take(2).collect());
            let expired = names(uses.expired(&unused, policy, now));
            let all = names(unused.iter().collect());
            format!("{all} [{goes}]{}{expired}", if expired.is_empty() { "" } else { " expired " })
        });
        assert_eq!(shown.collect::<Vec<_>>(), expected);
    }

    #[test]
    fn the_least_recently_used_are_removed_first_and_new_ones_stay() {
        let policy = ImagePolicy::default();
        check(
            &policy,
            &["a b c / a b", "a b c d / b", "a b c d / b", "a b c d /", "a b /"],
            &["c []", "c d a []", "c d a [c a]", "c d a b [c d]", "a b [a b]"],
        );
    }

    #[test]
    fn pinned_images_and_those_of_sandboxes_stay() {
        let policy = ImagePolicy { keep: vec!["pause".to_owned()], min_age: Duration::ZERO, ..ImagePolicy::default() };
        check(&policy, &["a! pause pauseless /"], &["pauseless [pauseless]"]);
    }

    #[test]
    fn images_expire_if_a_max_age_is_set() {
        let max_age = Some(Duration::from_secs(90));
        let policy = ImagePolicy { min_age: Duration::from_secs(3600), max_age, ..ImagePolicy::default() };
        check(
            &policy,
            &["a b / a", "a b / a", "a b / a", "a b /", "a b /"],
            &["b []", "b []", "b [] expired b", "b a [] expired b", "b a [] expired b a"],
        );
    }

    #[test]
    fn a_disk_is_freed_from_the_high_to_the_low_mark() {
        let free = |available| bytes_to_free(available, 1000, &ImagePolicy::default());
        assert_eq!([160, 150, 10, 2000].map(free), [0, 50, 190, 0]);
        assert_eq!(bytes_to_free(0, 1000, &ImagePolicy { high_percent: 100, ..ImagePolicy::default() }), 0);
        assert_eq!(bytes_to_free(0, 0, &ImagePolicy::default()), 0);
        assert_eq!([1023, 1024, 3 << 29, 1 << 41].map(size), ["1023 B", "1.0 KiB", "1.5 GiB", "2.0 TiB"]);
    }
}
