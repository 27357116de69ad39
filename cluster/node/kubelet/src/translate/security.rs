//! Security settings of containers. Merges the pod's and the container's `securityContext` as Kubernetes does.

use crate::config::AgentConfig;
use crate::runtime::{Image, Profile, Security};
use api::ObjectExt;
use api::core::v1::{Container, Pod, PodSecurityContext, SELinuxOptions, SecurityContext};

/// Paths that are hidden from containers, unless `procMount` is `Unmasked`.
const MASKED_PATHS: [&str; 12] = [
    "/proc/asound",
    "/proc/acpi",
    "/proc/interrupts",
    "/proc/kcore",
    "/proc/keys",
    "/proc/latency_stats",
    "/proc/timer_list",
    "/proc/timer_stats",
    "/proc/sched_debug",
    "/proc/scsi",
    "/sys/firmware",
    "/sys/devices/virtual/powercap",
];
/// Paths that containers cannot change, unless `procMount` is `Unmasked`.
const READ_ONLY_PATHS: [&str; 5] = ["/proc/bus", "/proc/fs", "/proc/irq", "/proc/sys", "/proc/sysrq-trigger"];
/// Prefix of the annotation that chose a container's AppArmor profile before there were fields for it. The container's
/// name follows.
const APPARMOR_ANNOTATION: &str = "container.apparmor.security.beta.kubernetes.io/";
/// Largest user ID, as in Kubernetes. A runtime may cut a larger one to 32 bits, which can make it root's.
const MAX_USER: i64 = i32::MAX as i64;

/// Returns the security settings of a container.
///
/// # Errors
/// Fails if the container must not run as root, but would or might.
pub(super) fn container(
    pod: &Pod,
    container: &Container,
    image: &Image,
    node: &AgentConfig,
) -> Result<Security, String> {
    let (shared, own) = contexts(pod, Some(container));
    check_user(pod, container, image)?;
    let user = own.run_as_user.or(shared.run_as_user);
    // An image that names no user runs as root.
    let images_user = image.uid.or_else(|| image.username.is_empty().then_some(0));
    let capabilities = own.capabilities.clone().unwrap_or_default();
    let masks = own.proc_mount.as_deref() != Some("Unmasked");
    let paths = |paths: &[&str]| paths.iter().filter(|_| masks).map(|path| (*path).to_owned()).collect();
    Ok(Security {
        privileged: own.privileged == Some(true),
        user: user.or(images_user),
        group: own.run_as_group.or(shared.run_as_group),
        username: if user.is_none() && images_user.is_none() { image.username.clone() } else { String::new() },
        supplemental_groups: groups(&shared),
        strict_groups: shared.supplemental_groups_policy.as_deref() == Some("Strict"),
        read_only_rootfs: own.read_only_root_filesystem == Some(true),
        no_new_privileges: own.allow_privilege_escalation == Some(false),
        add_capabilities: capabilities.add.unwrap_or_default(),
        drop_capabilities: capabilities.drop.unwrap_or_default(),
        masked_paths: paths(&MASKED_PATHS),
        read_only_paths: paths(&READ_ONLY_PATHS),
        seccomp: seccomp(&shared, &own, node)?,
        apparmor: apparmor(pod, container, &shared, &own),
        selinux: own.se_linux_options.as_ref().or(shared.se_linux_options.as_ref()).map(selinux),
    })
}

/// Returns the security settings of a sandbox's own process.
pub(super) fn sandbox(pod: &Pod) -> Security {
    let (shared, _) = contexts(pod, None);
    let is_privileged = |container: &Container| contexts(pod, Some(container)).1.privileged == Some(true);
    Security {
        privileged: crate::pod::containers(pod).into_iter().any(|named| is_privileged(named.container)),
        user: shared.run_as_user,
        group: shared.run_as_group,
        supplemental_groups: groups(&shared),
        strict_groups: shared.supplemental_groups_policy.as_deref() == Some("Strict"),
        // The default suits this process, which only waits, whatever the containers need.
        seccomp: Profile::RuntimeDefault,
        selinux: shared.se_linux_options.as_ref().map(selinux),
        ..Security::default()
    }
}

/// Returns whether a container of the pod asks to be confined by AppArmor.
pub(crate) fn needs_apparmor(pod: &Pod) -> bool {
    crate::pod::containers(pod).into_iter().any(|named| {
        let (shared, own) = contexts(pod, Some(named.container));
        apparmor(pod, named.container, &shared, &own).is_some_and(|profile| profile != Profile::Unconfined)
    })
}

fn contexts(pod: &Pod, container: Option<&Container>) -> (PodSecurityContext, SecurityContext) {
    let shared = pod.spec.as_ref().and_then(|spec| spec.security_context.clone());
    let own = container.and_then(|container| container.security_context.clone());
    (shared.unwrap_or_default(), own.unwrap_or_default())
}

/// Rejects a container that must not run as root if it does, or if that cannot be verified.
fn check_user(pod: &Pod, container: &Container, image: &Image) -> Result<(), String> {
    let (shared, own) = contexts(pod, Some(container));
    if own.run_as_non_root.or(shared.run_as_non_root) != Some(true) {
        return Ok(());
    }
    let who = || {
        let name = format!("{}_{}({})", pod.name(), pod.namespace(), pod.uid());
        format!("(pod: {name:?}, container: {})", container.name)
    };
    match (own.run_as_user.or(shared.run_as_user), image.uid, image.username.as_str()) {
        (Some(0), ..) => Err(format!("container's runAsUser breaks non-root policy {}", who())),
        (Some(_), ..) => Ok(()),
        (None, Some(0), _) | (None, None, "") => {
            Err(format!("container has runAsNonRoot and image will run as root {}", who()))
        }
        (None, Some(1..=MAX_USER), _) => Ok(()),
        (None, Some(uid), _) => Err(format!(
            "container has runAsNonRoot and image has an invalid user id ({uid}). (Must be 1-({MAX_USER})): must be \
             between 0 and {MAX_USER}, inclusive {}",
            who()
        )),
        (None, None, name) => Err(format!(
            "container has runAsNonRoot and image has non-numeric user ({name}), cannot verify user is non-root {}",
            who()
        )),
    }
}

fn groups(shared: &PodSecurityContext) -> Vec<i64> {
    shared.fs_group.into_iter().chain(shared.supplemental_groups.iter().flatten().copied()).collect()
}

fn seccomp(shared: &PodSecurityContext, own: &SecurityContext, node: &AgentConfig) -> Result<Profile, String> {
    let Some(profile) = own.seccomp_profile.as_ref().or(shared.seccomp_profile.as_ref()) else {
        return Ok(Profile::Unconfined);
    };
    match (profile.type_.as_str(), profile.localhost_profile.as_deref()) {
        ("RuntimeDefault", _) => Ok(Profile::RuntimeDefault),
        ("Localhost", Some(path)) if !path.is_empty() => {
            Ok(Profile::Localhost(format!("{}/seccomp/{path}", node.folders.root)))
        }
        ("Localhost", _) => Err("localhostProfile must be set if seccompProfile type is Localhost.".to_owned()),
        _ => Ok(Profile::Unconfined),
    }
}

fn apparmor(pod: &Pod, container: &Container, shared: &PodSecurityContext, own: &SecurityContext) -> Option<Profile> {
    let annotation = || pod.annotations().get(&format!("{APPARMOR_ANNOTATION}{}", container.name));
    if own.app_armor_profile.is_none()
        && let Some(text) = annotation()
    {
        return Some(match text.strip_prefix("localhost/") {
            Some(name) => Profile::Localhost(name.to_owned()),
            None if text == "unconfined" => Profile::Unconfined,
            None => Profile::RuntimeDefault,
        });
    }
    let profile = own.app_armor_profile.as_ref().or(shared.app_armor_profile.as_ref())?;
    Some(match profile.type_.as_str() {
        "Localhost" => Profile::Localhost(profile.localhost_profile.clone().unwrap_or_default()),
        "Unconfined" => Profile::Unconfined,
        _ => Profile::RuntimeDefault,
    })
}

fn selinux(options: &SELinuxOptions) -> [String; 4] {
    [&options.user, &options.role, &options.type_, &options.level].map(|part| part.clone().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::ObjectMeta;
    use api::core::v1::PodSpec;
    use expect_test::{Expect, expect};
    use serde_json::Value;

    /// Returns each field with its value.
    fn fields(security: &Security) -> Vec<String> {
        let pretty = format!("{security:#?}");
        let mut fields: Vec<String> = Vec::new();
        for line in pretty.lines().skip(1) {
            let is_field = line.starts_with("    ") && !line[4..].starts_with([' ', ']', ')']);
            match fields.last_mut() {
                Some(field) if !is_field => field.push_str(line.trim()),
                Some(_) | None => fields.push(line.trim().to_owned()),
            }
        }
        fields
    }

    /// Checks security contexts, given in YAML's flow style; `image` is the image's user, by number or by name. Shows
    /// only what differs from a container without any settings.
    fn check(shared: &str, own: &str, image: &str, expect: Expect) {
        let parse = |text: &str| -> Value { api::yaml::parse(text.as_bytes(), 10_000).unwrap().0 };
        let of = |shared: &str, own: &str, user: &str| {
            let container = Container {
                name: "a".to_owned(),
                security_context: Some(serde_json::from_value(parse(own)).unwrap()),
                ..Container::default()
            };
            let pod = Pod {
                metadata: ObjectMeta {
                    name: Some("p".to_owned()),
                    namespace: Some("d".to_owned()),
                    uid: Some("u".to_owned()),
                    ..ObjectMeta::default()
                },
                spec: Some(PodSpec {
                    security_context: Some(serde_json::from_value(parse(shared)).unwrap()),
                    ..PodSpec::default()
                }),
                status: None,
            };
            let uid = user.parse().ok();
            let username = if uid.is_some() { String::new() } else { user.to_owned() };
            let image = Image { uid, username, ..Image::default() };
            let node = AgentConfig::new("n", "10.0.0.1".parse().unwrap(), "data");
            super::container(&pod, &container, &image, &node)
        };
        let (plain, found) = (fields(&of("{}", "{}", "").unwrap()), of(shared, own, image));
        let shown = found.map(|found| {
            let differs = fields(&found).into_iter().filter(|field| !plain.contains(field));
            differs.collect::<Vec<_>>().join("\n")
        });
        let shown = shown.unwrap_or_else(|error| error);
        expect.assert_eq(&shown);
    }

    #[test]
    fn the_container_wins_over_the_pod() {
        check(
            "{runAsUser: 1, runAsGroup: 2, fsGroup: 3, supplementalGroups: [4, 5], supplementalGroupsPolicy: Strict}",
            "{runAsUser: 9}",
            "7",
            expect![[r#"
                user: Some(9,),
                group: Some(2,),
                supplemental_groups: [3,4,5,],
                strict_groups: true,"#]],
        );
        check(
            "{seccompProfile: {type: RuntimeDefault}}",
            "{}",
            "7",
            expect![[r#"
            user: Some(7,),
            seccomp: RuntimeDefault,"#]],
        );
        check(
            "{appArmorProfile: {type: RuntimeDefault}, seLinuxOptions: {level: s0}}",
            "{appArmorProfile: {type: Localhost, localhostProfile: mine}, seccompProfile: {type: Localhost, \
             localhostProfile: a/b.json}}",
            "www",
            expect![[r#"
                user: None,
                username: "www",
                seccomp: Localhost("/var/lib/kubelet/seccomp/a/b.json",),
                apparmor: Some(Localhost("mine",),),
                selinux: Some(["","","","s0",],),}"#]],
        );
    }

    #[test]
    fn an_empty_seccomp_profile_does_not_mean_none() {
        let refusal = expect!["localhostProfile must be set if seccompProfile type is Localhost."];
        check("{seccompProfile: {type: Localhost, localhostProfile: ''}}", "{}", "", refusal);
    }

    #[test]
    fn privileges_are_added_and_dropped() {
        check(
            "{}",
            "{privileged: true, readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: {add: \
             [NET_ADMIN], drop: [ALL]}}",
            "",
            expect![[r#"
                privileged: true,
                read_only_rootfs: true,
                no_new_privileges: true,
                add_capabilities: ["NET_ADMIN",],
                drop_capabilities: ["ALL",],"#]],
        );
        check(
            "{}",
            "{procMount: Unmasked}",
            "",
            expect![[r#"
            masked_paths: [],
            read_only_paths: [],"#]],
        );
    }

    /// A runtime that cuts a user ID to 32 bits makes root of 4294967296. The message is the kubelet's.
    #[test]
    fn an_images_user_must_be_in_range_to_count_as_not_root() {
        let shared = "{runAsNonRoot: true}";
        check(
            shared,
            "{}",
            "4294967296",
            expect![[
                r#"container has runAsNonRoot and image has an invalid user id (4294967296). (Must be 1-(2147483647)): must be between 0 and 2147483647, inclusive (pod: "p_d(u)", container: a)"#
            ]],
        );
        check(
            shared,
            "{}",
            "-1",
            expect![[
                r#"container has runAsNonRoot and image has an invalid user id (-1). (Must be 1-(2147483647)): must be between 0 and 2147483647, inclusive (pod: "p_d(u)", container: a)"#
            ]],
        );
        check(shared, "{}", "2147483647", expect!["user: Some(2147483647,),"]);
    }

    #[test]
    fn run_as_non_root_is_enforced() {
        check(
            "{runAsNonRoot: true}",
            "{}",
            "",
            expect![[r#"container has runAsNonRoot and image will run as root (pod: "p_d(u)", container: a)"#]],
        );
        check(
            "{runAsNonRoot: true}",
            "{}",
            "www",
            expect![[
                r#"container has runAsNonRoot and image has non-numeric user (www), cannot verify user is non-root (pod: "p_d(u)", container: a)"#
            ]],
        );
        check(
            "{runAsNonRoot: true}",
            "{runAsUser: 0}",
            "5",
            expect![[r#"container's runAsUser breaks non-root policy (pod: "p_d(u)", container: a)"#]],
        );
        check("{runAsNonRoot: true}", "{}", "5", expect!["user: Some(5,),"]);
        check("{runAsNonRoot: true}", "{runAsNonRoot: false}", "", expect![""]);
    }
}
