//! Plans a container's mounts of its pod's volumes. Pure; the caller opens subPaths.

use super::kind::{Kind, Layout};
use super::payload::has_backsteps;
use crate::pod::volumes::{all, is_read_only};
use crate::runtime::{Mount, Propagation};
use crate::translate::expand;
use api::core::v1::{Container, Pod, VolumeMount};
use std::collections::BTreeSet;

/// A mount of a container.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Planned {
    /// The volume's name.
    pub(crate) volume: String,
    pub(crate) kind: Kind,
    /// The mount, with the path of the whole volume on the node.
    pub(crate) mount: Mount,
    /// The path in the volume, if only a part is mounted, and the path on the node where that part has to be mounted.
    pub(crate) sub_path: Option<(String, String)>,
}

/// Returns the mounts of a container in the order of its spec. `recursive` is true if the runtime can make mounts below
/// a mount read-only.
///
/// # Errors
/// The container's spec is invalid. The message is Kubernetes'.
pub(crate) fn plan(
    pod: &Pod,
    container: &Container,
    env: &[(String, String)],
    layout: &Layout,
    recursive: bool,
) -> Result<Vec<Planned>, String> {
    let mounts = container.volume_mounts.iter().flatten().enumerate();
    let planned = mounts.map(|(index, mount)| {
        let missing = || format!("cannot find volume {:?} to mount into container {:?}", mount.name, container.name);
        let volume = all(pod).find(|volume| volume.name == mount.name).ok_or_else(missing)?;
        let kind = Kind::of(volume)?;
        let mut sub_path = sub_path(mount, env)?;
        let host_path = match (kind, &volume.host_path) {
            (Kind::Image, _) => sub_path.take().unwrap_or_default(),
            (_, Some(source)) => source.path.clone(),
            (_, None) => layout.volume(kind, &volume.name).ok_or_else(missing)?,
        };
        let propagation = propagation(mount)?;
        let recursive_read_only = recursive_read_only(mount, recursive)
            .map_err(|why| format!("failed to resolve recursive read-only mode: {why}"))?;
        let slash = if mount.mount_path.starts_with('/') { "" } else { "/" };
        Ok(Planned {
            volume: volume.name.clone(),
            kind,
            mount: Mount {
                container_path: format!("{slash}{}", mount.mount_path),
                host_path,
                image: None,
                read_only: mount.read_only == Some(true)
                    || kind.is_written()
                    || kind == Kind::Image
                    || is_read_only(volume),
                recursive_read_only,
                relabel: !matches!(kind, Kind::HostPath | Kind::Claim | Kind::Csi | Kind::Nfs | Kind::Image),
                propagation,
            },
            sub_path: sub_path.map(|path| (path, layout.sub_path(&volume.name, &container.name, index))),
        })
    });
    planned.collect()
}

/// Returns the part of a volume that a mount asks for; `None` for the whole volume.
fn sub_path(mount: &VolumeMount, env: &[(String, String)]) -> Result<Option<String>, String> {
    let path = match mount.sub_path_expr.as_deref().filter(|expression| !expression.is_empty()) {
        Some(expression) => expanded(expression, env)?,
        None => mount.sub_path.clone().unwrap_or_default(),
    };
    if path.starts_with('/') {
        return Err(format!("error SubPath `{path}` must not be an absolute path"));
    }
    if has_backsteps(&path) {
        return Err(format!("unable to provision SubPath `{path}`: must not contain '..'"));
    }
    Ok((!path.is_empty()).then_some(path))
}

fn expanded(expression: &str, env: &[(String, String)]) -> Result<String, String> {
    let missing = std::cell::RefCell::new(BTreeSet::new());
    let path = expand(expression, |name| {
        let value = env.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str());
        if value.is_none_or(str::is_empty) {
            missing.borrow_mut().insert(name.to_owned());
        }
        value
    });
    let missing: Vec<String> = missing.into_inner().into_iter().collect();
    if missing.is_empty() { Ok(path) } else { Err(format!("missing value for {}", missing.join(", "))) }
}

fn propagation(mount: &VolumeMount) -> Result<Propagation, String> {
    match mount.mount_propagation.as_deref() {
        None | Some("None") => Ok(Propagation::Private),
        Some("HostToContainer") => Ok(Propagation::HostToContainer),
        Some("Bidirectional") => Ok(Propagation::Bidirectional),
        Some(other) => Err(format!("invalid MountPropagation mode: {other:?}")),
    }
}

fn recursive_read_only(mount: &VolumeMount, possible: bool) -> Result<bool, String> {
    let mode = mount.recursive_read_only.as_deref().unwrap_or("Disabled");
    if mode == "Disabled" {
        return Ok(false);
    }
    let asked = format!("volume {:?} requested recursive read-only mode, but it is not", mount.name);
    if mount.read_only != Some(true) {
        return Err(format!("{asked} read-only"));
    }
    if let Some(propagation) = mount.mount_propagation.as_deref().filter(|mode| *mode != "None") {
        return Err(format!("{asked} compatible with propagation {propagation:?}"));
    }
    match mode {
        "IfPossible" => Ok(possible),
        "Enabled" if possible => Ok(true),
        "Enabled" => Err(format!("{asked} supported by the runtime")),
        other => Err(format!("unknown recursive read-only mode {other:?}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::core::v1::{ConfigMapVolumeSource, EmptyDirVolumeSource, HostPathVolumeSource, PodSpec, Volume};
    use expect_test::{Expect, expect};

    /// Checks a mount in a pod with the volumes `e` (emptyDir), `c` (configMap) and `h` (hostPath /srv).
    fn check(mount: VolumeMount, expect: Expect) {
        let volume = |name: &str| Volume { name: name.to_owned(), ..Volume::default() };
        let host_path = HostPathVolumeSource { path: "/srv".to_owned(), type_: None };
        let volumes = vec![
            Volume { empty_dir: Some(EmptyDirVolumeSource::default()), ..volume("e") },
            Volume { config_map: Some(ConfigMapVolumeSource::default()), ..volume("c") },
            Volume { host_path: Some(host_path), ..volume("h") },
        ];
        let spec = PodSpec { volumes: Some(volumes), ..PodSpec::default() };
        let pod = Pod { spec: Some(spec), ..Pod::default() };
        let container = Container { name: "web".to_owned(), volume_mounts: Some(vec![mount]), ..Container::default() };
        let env = [("A".to_owned(), "1".to_owned()), ("EMPTY".to_owned(), String::new())];
        let shown = plan(&pod, &container, &env, &Layout { pod: "/p".to_owned() }, false).map(|planned| {
            let Planned { mount, sub_path, .. } = &planned[0];
            let flags = if mount.read_only { "ro" } else { "rw" };
            let sub_path = sub_path.as_ref().map(|(path, target)| format!(" of which {path} at {target}"));
            let relabel = if mount.relabel { ", relabelled" } else { "" };
            format!(
                "{} at {} {flags} {:?}{relabel}{}",
                mount.host_path,
                mount.container_path,
                mount.propagation,
                sub_path.unwrap_or_default()
            )
        });
        expect.assert_eq(&shown.unwrap_or_else(|error| format!("error: {error}")));
    }

    fn mount(name: &str) -> VolumeMount {
        VolumeMount { name: name.to_owned(), mount_path: "/data".to_owned(), ..VolumeMount::default() }
    }

    #[test]
    fn mounts_point_to_their_volumes() {
        check(mount("e"), expect!["/p/volumes/kubernetes.io~empty-dir/e at /data rw Private, relabelled"]);
        check(mount("c"), expect!["/p/volumes/kubernetes.io~configmap/c at /data ro Private, relabelled"]);
        let shared = Some("Bidirectional".to_owned());
        check(VolumeMount { mount_propagation: shared, ..mount("h") }, expect!["/srv at /data rw Bidirectional"]);
        check(mount("x"), expect![[r#"error: cannot find volume "x" to mount into container "web""#]]);
    }

    #[test]
    fn sub_paths_stay_in_the_volume() {
        let of = |path: &str| VolumeMount { sub_path: Some(path.to_owned()), ..mount("h") };
        let by = |path: &str| VolumeMount { sub_path_expr: Some(path.to_owned()), ..mount("h") };
        check(of("a/b"), expect!["/srv at /data rw Private of which a/b at /p/volume-subpaths/h/web/0"]);
        check(by("x$(A)"), expect!["/srv at /data rw Private of which x1 at /p/volume-subpaths/h/web/0"]);
        check(by("$(B)/$(EMPTY)/$(A)"), expect!["error: missing value for B, EMPTY"]);
        check(of("/etc"), expect!["error: error SubPath `/etc` must not be an absolute path"]);
        check(of("a/.."), expect!["error: unable to provision SubPath `a/..`: must not contain '..'"]);
    }

    #[test]
    fn recursive_read_only_needs_runtime_support() {
        let mode = |mode: &str, read_only| VolumeMount {
            recursive_read_only: Some(mode.to_owned()),
            read_only: Some(read_only),
            ..mount("h")
        };
        check(mode("IfPossible", true), expect!["/srv at /data ro Private"]);
        check(
            mode("Enabled", true),
            expect![[
                r#"error: failed to resolve recursive read-only mode: volume "h" requested recursive read-only mode, but it is not supported by the runtime"#
            ]],
        );
        check(
            mode("Enabled", false),
            expect![[
                r#"error: failed to resolve recursive read-only mode: volume "h" requested recursive read-only mode, but it is not read-only"#
            ]],
        );
    }
}
