//! Checks the manifests of an application whose containers are the functions of a test.

use super::redact::VOLUMES;
use super::{CONFIGURATION, InputError, RIGHTS, items, text};
use crate::application::Manifest;
use serde_json::Value;

/// Returns the name of the function for an image: the last part of its name with its tag, or else without.
pub fn function_of<'a>(image: &str, functions: impl Iterator<Item = &'a str> + Clone) -> Option<&'a str> {
    let tagged = last_part(image);
    let find = |name: &str| functions.clone().find(|it| last_part(it) == name);
    find(tagged).or_else(|| find(tagged.split(':').next()?))
}

fn last_part(image: &str) -> &str {
    image.split('@').next().and_then(|it| it.rsplit('/').next()).unwrap_or_default()
}

/// Returns whether an object stays as it is written, because code may depend on all of it.
pub(super) fn is_kept(manifest: &Manifest) -> bool {
    CONFIGURATION.contains(&manifest.kind())
        || RIGHTS.contains(&manifest.kind())
        || manifest.kind() == "ServiceAccount"
        || !manifest.pod_spec().is_null()
}

/// Refuses a pod with an image that has no function, or with a setting that simulated containers lack.
pub(super) fn check(manifest: &Manifest, functions: &[String]) -> Result<(), InputError> {
    let pod = manifest.pod_spec();
    let containers = items(&pod["initContainers"]).iter().chain(items(&pod["containers"]));
    let of_containers =
        containers.filter_map(|it| Some(format!("container {}: {}", text(&it["name"]), flaw(it, functions)?)));
    let of_volumes = items(&pod["volumes"]).iter().filter(|volume| VOLUMES.iter().all(|it| volume[it].is_null()));
    let of_volumes = of_volumes
        .map(|it| format!("volume {} is not simulated; use one of {}", text(&it["name"]), VOLUMES.join(", ")));
    let of_pod = (pod["hostNetwork"] == true).then(|| "hostNetwork is not simulated; remove it".to_owned());
    of_containers.chain(of_volumes).chain(of_pod).next().map_or(Ok(()), |why| Err(manifest.error(&why)))
}

fn flaw(container: &Value, functions: &[String]) -> Option<String> {
    let image = text(&container["image"]);
    if function_of(image, functions.iter().map(String::as_str)).is_none() {
        let name = last_part(image).split(':').next().unwrap_or_default();
        return Some(format!("the image {image:?} has no function; add `.image({name:?}, FUNCTION)` to the test"));
    }
    let handlers = ["/livenessProbe", "/readinessProbe", "/startupProbe", "/lifecycle/postStart", "/lifecycle/preStop"];
    if let Some(handler) = handlers.iter().find(|it| container.pointer(&format!("{it}/exec")).is_some()) {
        let name = handler.rsplit('/').next().unwrap_or_default();
        let instead = if handler.ends_with("Probe") { "httpGet, tcpSocket or grpc" } else { "httpGet or sleep" };
        return Some(format!("its {name} runs a command, which a function cannot; use {instead}"));
    }
    let has_sub_path = |mount: &Value| !mount["subPath"].is_null() || !mount["subPathExpr"].is_null();
    if items(&container["volumeMounts"]).iter().any(has_sub_path) {
        return Some("subPath is not simulated; mount the whole volume".to_owned());
    }
    let has_devices = !items(&container["volumeDevices"]).is_empty();
    has_devices.then(|| "volumeDevices are not simulated; use volumeMounts".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_function_for_a_tag_comes_before_one_for_all_tags() {
        let find = |image| function_of(image, ["db", "db:2", "example.com/team/web"].into_iter());
        let images = ["db", "example.com:5000/db:1", "db:2", "db:2@sha256:00", "web:3", "other/dbs"];
        let expected = [Some("db"), Some("db"), Some("db:2"), Some("db:2"), Some("example.com/team/web"), None];
        assert_eq!(images.map(find), expected);
    }
}
