//! Fetches the objects and files that a container's environment refers to.

use super::effects::Tools;
use super::last_known::LastKnown;
use crate::translate::{Sources, references};
use crate::volumes::Volumes;
use api::codec::Document;
use api::core::v1::{Container, Pod, Service};
use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;

/// Size limit of all files with a container's variables. Linux limits each variable to 128 KiB.
const MAX_FILE_BYTES: usize = 1 << 20;

/// Returns the ConfigMaps, Secrets, files and Services for a container's environment. Leaves out missing ones.
///
/// # Errors
/// Fails if an object that the pod has not used before, or a file, cannot be read.
pub(super) async fn sources(tools: &Tools, pod: &Pod, container: &Container) -> Result<Sources, String> {
    let (config_maps, secrets) = references(container);
    let services = tools.services.as_ref().map(client::Following::caches);
    Ok(Sources {
        config_maps: existing(&tools.last_known, pod, config_maps).await?,
        secrets: existing(&tools.last_known, pod, secrets).await?,
        files: match &tools.volumes {
            Some(volumes) => Some(files(volumes, pod, container).await?),
            None => None,
        },
        services: services.iter().flat_map(|caches| caches.all::<Service>().cloned()).collect(),
    })
}

async fn existing<T: Document>(
    known: &LastKnown,
    pod: &Pod,
    names: BTreeSet<&str>,
) -> Result<BTreeMap<String, T>, String> {
    let mut existing = BTreeMap::new();
    for name in names {
        existing.extend(known.get(pod, name).await?.map(|found| (name.to_owned(), found)));
    }
    Ok(existing)
}

async fn files(
    volumes: &Volumes,
    pod: &Pod,
    container: &Container,
) -> Result<BTreeMap<(String, String), String>, String> {
    let selectors = container.env.iter().flatten().filter_map(|it| it.value_from.as_ref()?.file_key_ref.as_ref());
    let wanted: BTreeSet<_> = selectors.map(|it| (it.volume_name.clone(), it.path.clone())).collect();
    let mut files = BTreeMap::new();
    let mut room = MAX_FILE_BYTES;
    for (volume, path) in wanted {
        let failed = |why: &str| format!("cannot read file {path:?} of volume {volume:?}: {why}");
        let bytes = match volumes.read_file(pod, &volume, &path, room + 1).await {
            Err(error) if error.kind() == ErrorKind::NotFound => continue,
            Err(error) if error.kind() == ErrorKind::CrossesDevices => {
                return Err(failed("a link leads out of the volume"));
            }
            read => read.map_err(|error| failed(&error.to_string()))?,
        };
        room = room.checked_sub(bytes.len()).ok_or_else(|| failed("a container's files may have 1 MiB together"))?;
        let text = String::from_utf8(bytes).map_err(|_| failed("it is not UTF-8"))?;
        files.insert((volume, path), text);
    }
    Ok(files)
}
