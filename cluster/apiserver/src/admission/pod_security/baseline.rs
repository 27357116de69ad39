//! Checks of the level `baseline`, which prevents known privilege escalations.

use super::checks::{PodView, Violation, counted, named, quoted, setters, uses};
use api::core::v1::{HTTPGetAction, LifecycleHandler, Probe, SELinuxOptions, TCPSocketAction};
use std::collections::BTreeSet;

/// Capabilities that containers may add.
const CAPABILITIES: [&str; 13] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];

/// SELinux types that pods may use, in the order in which Kubernetes versions allowed them.
pub const SE_LINUX_TYPES: [&str; 5] = ["", "container_t", "container_init_t", "container_kvm_t", "container_engine_t"];

/// Sysctls that pods may set, in the order in which versions of Kubernetes allowed them.
pub const SYSCTLS: [&str; 14] = [
    "kernel.shm_rmid_forced",
    "net.ipv4.ip_local_port_range",
    "net.ipv4.tcp_syncookies",
    "net.ipv4.ping_group_range",
    "net.ipv4.ip_unprivileged_port_start",
    "net.ipv4.ip_local_reserved_ports",
    "net.ipv4.tcp_keepalive_time",
    "net.ipv4.tcp_fin_timeout",
    "net.ipv4.tcp_keepalive_intvl",
    "net.ipv4.tcp_keepalive_probes",
    "net.ipv4.tcp_notsent_lowat",
    "net.ipv4.tcp_rmem",
    "net.ipv4.tcp_slow_start_after_idle",
    "net.ipv4.tcp_wmem",
];

/// AppArmor and seccomp profile types that keep a container confined.
pub const CONFINED: [&str; 2] = ["RuntimeDefault", "Localhost"];

/// Prefix of the annotations that set AppArmor profiles of containers.
const APP_ARMOR: &str = "container.apparmor.security.beta.kubernetes.io/";

/// Annotation that set a pod's seccomp profile before there was a field.
const SECCOMP_POD: &str = "seccomp.security.alpha.kubernetes.io/pod";

/// Prefix of the annotations that set containers' seccomp profiles before there was a field.
const SECCOMP_CONTAINER: &str = "container.seccomp.security.alpha.kubernetes.io/";

pub(super) fn app_armor_profile(pod: &PodView<'_>) -> Option<Violation> {
    let (mut setters, values) = pod.misuse(
        |pod| pod.app_armor_profile.as_ref().map(|profile| &*profile.type_),
        |container| container.app_armor_profile.as_ref().map(|profile| &*profile.type_),
        &CONFINED,
    );
    let is_confined = |value: &str| matches!(value, "" | "runtime/default") || value.starts_with("localhost/");
    let annotations = pod.annotations.iter().filter(|(key, value)| key.starts_with(APP_ARMOR) && !is_confined(value));
    let annotations: BTreeSet<String> = annotations.map(|(key, value)| format!("{key}={value:?}")).collect();
    if !annotations.is_empty() {
        setters.push(counted("annotation", annotations.len()));
    }
    let values: Vec<&str> = values.into_iter().chain(annotations.iter().map(|text| &**text)).collect();
    (!setters.is_empty()).then(|| Violation {
        reason: if values.len() == 1 { "forbidden AppArmor profile" } else { "forbidden AppArmor profiles" },
        detail: format!("{} must not set AppArmor profile type to {}", setters.join(" and "), quoted(&values)),
    })
}

pub(super) fn capabilities(pod: &PodView<'_>) -> Option<Violation> {
    let detail = added_capabilities(pod, &CAPABILITIES)?;
    Some(Violation { reason: "non-default capabilities", detail })
}

/// Returns a message that names the containers that add forbidden capabilities.
pub(super) fn added_capabilities(pod: &PodView<'_>, allowed: &[&str]) -> Option<String> {
    let mut added = BTreeSet::new();
    let containers = pod.containers_with(|security| {
        let wanted = security.capabilities.iter().flat_map(|capabilities| capabilities.add.iter().flatten());
        let before: Vec<&str> = wanted.map(|name| &**name).filter(|name| !allowed.contains(name)).collect();
        added.extend(&before);
        !before.is_empty()
    });
    let who = || named("container", &containers);
    (!containers.is_empty())
        .then(|| format!("{} must not include {} in securityContext.capabilities.add", who(), quoted(&added)))
}

pub(super) fn host_namespaces(pod: &PodView<'_>) -> Option<Violation> {
    let spec = pod.spec;
    let shared =
        [(spec.host_network, "hostNetwork=true"), (spec.host_pid, "hostPID=true"), (spec.host_ipc, "hostIPC=true")];
    let shared: Vec<&str> =
        shared.into_iter().filter(|(is_set, _)| *is_set == Some(true)).map(|(_, name)| name).collect();
    (!shared.is_empty()).then(|| Violation { reason: "host namespaces", detail: shared.join(", ") })
}

pub(super) fn host_path_volumes(pod: &PodView<'_>) -> Option<Violation> {
    let volumes = pod.spec.volumes.iter().flatten().filter(|volume| volume.host_path.is_some());
    let names: Vec<&str> = volumes.map(|volume| &*volume.name).collect();
    (!names.is_empty()).then(|| Violation { reason: "hostPath volumes", detail: named("volume", &names) })
}

pub(super) fn host_ports(pod: &PodView<'_>) -> Option<Violation> {
    let mut ports = BTreeSet::new();
    let mut containers = Vec::new();
    for container in &pod.containers {
        let used = container.ports.iter().filter_map(|port| port.host_port).filter(|port| *port != 0);
        // The ports are sorted as strings.
        let used: Vec<String> = used.map(|port| port.to_string()).collect();
        if !used.is_empty() {
            containers.push(container.name);
            ports.extend(used);
        }
    }
    (!containers.is_empty()).then(|| {
        let (who, verb) = (named("container", &containers), uses(containers.len()));
        let (noun, ports) = (counted("hostPort", ports.len()), ports.into_iter().collect::<Vec<_>>().join(", "));
        Violation { reason: "hostPort", detail: format!("{who} {verb} {noun} {ports}") }
    })
}

pub(super) fn probe_hosts(pod: &PodView<'_>) -> Option<Violation> {
    let mut hosts = BTreeSet::new();
    let mut containers = BTreeSet::new();
    for container in &pod.containers {
        let probes = container.probes.into_iter().flatten();
        let probes = probes.map(|Probe { http_get, tcp_socket, .. }| (http_get, tcp_socket));
        let handlers =
            container.lifecycle.into_iter().flat_map(|lifecycle| [&lifecycle.post_start, &lifecycle.pre_stop]);
        let handlers = handlers.flatten().map(|LifecycleHandler { http_get, tcp_socket, .. }| (http_get, tcp_socket));
        let used: Vec<&str> = probes.chain(handlers).flat_map(|(http, tcp)| named_hosts(http, tcp)).collect();
        if !used.is_empty() {
            containers.insert(container.name);
            hosts.extend(used);
        }
    }
    let (containers, hosts): (Vec<&str>, Vec<&str>) = (containers.into_iter().collect(), hosts.into_iter().collect());
    (!containers.is_empty()).then(|| {
        let (who, verb) = (named("container", &containers), uses(containers.len()));
        let reason = "probe or lifecycle host";
        Violation { reason, detail: format!("{who} {verb} {}", named(reason, &hosts)) }
    })
}

fn named_hosts<'a>(http: &'a Option<HTTPGetAction>, tcp: &'a Option<TCPSocketAction>) -> impl Iterator<Item = &'a str> {
    let hosts = [http.as_ref().and_then(|http| http.host.as_deref()), tcp.as_ref().and_then(|tcp| tcp.host.as_deref())];
    hosts.into_iter().flatten().filter(|host| !host.is_empty())
}

pub(super) fn privileged(pod: &PodView<'_>) -> Option<Violation> {
    let containers = pod.containers_with(|security| security.privileged == Some(true));
    let who = || named("container", &containers);
    (!containers.is_empty()).then(|| Violation {
        reason: "privileged",
        detail: format!("{} must not set securityContext.privileged=true", who()),
    })
}

pub(super) fn proc_mount(pod: &PodView<'_>) -> Option<Violation> {
    let (setters, values) = pod.misuse(|_| None, |container| container.proc_mount.as_deref(), &["Default"]);
    (!setters.is_empty()).then(|| Violation {
        reason: "procMount",
        detail: format!("{} must not set securityContext.procMount to {}", setters.join(" and "), quoted(&values)),
    })
}

pub(super) fn se_linux_options<'a>(pod: &PodView<'a>, allowed: &[&str]) -> Option<Violation> {
    let (mut types, mut sets_user, mut sets_role) = (BTreeSet::new(), false, false);
    let mut is_wrong = |options: &'a SELinuxOptions| {
        let wrong_type = options.type_.as_deref().filter(|name| !allowed.contains(name));
        let is_set = |text: &Option<String>| text.as_deref().is_some_and(|text| !text.is_empty());
        let (user, role) = (is_set(&options.user), is_set(&options.role));
        sets_user |= user;
        sets_role |= role;
        let is_wrong = wrong_type.is_some() || user || role;
        types.extend(wrong_type);
        is_wrong
    };
    let in_pod = pod.security.and_then(|security| security.se_linux_options.as_ref()).is_some_and(&mut is_wrong);
    let containers = pod.containers_with(|security| security.se_linux_options.as_ref().is_some_and(&mut is_wrong));
    let setters = setters(in_pod, &containers);
    let types: Vec<&str> = types.into_iter().collect();
    let what = [
        (!types.is_empty()).then(|| named("type", &types)),
        sets_user.then(|| "user may not be set".to_owned()),
        sets_role.then(|| "role may not be set".to_owned()),
    ];
    let what: Vec<String> = what.into_iter().flatten().collect();
    (!setters.is_empty()).then(|| Violation {
        reason: "seLinuxOptions",
        detail: format!("{} set forbidden securityContext.seLinuxOptions: {}", setters.join(" and "), what.join("; ")),
    })
}

pub(super) fn seccomp_annotations(pod: &PodView<'_>) -> Option<Violation> {
    let keys = pod.containers.iter().map(|container| format!("{SECCOMP_CONTAINER}{}", container.name));
    let set = keys.chain([SECCOMP_POD.to_owned()]).filter_map(|key| pod.annotations.get_key_value(&key));
    let is_confined =
        |value: &str| matches!(value, "runtime/default" | "docker/default") || value.starts_with("localhost/");
    let wrong: BTreeSet<String> =
        set.filter(|(_, value)| !is_confined(value)).map(|(key, value)| format!("{key}={value:?}")).collect();
    (!wrong.is_empty()).then(|| {
        let noun = counted("annotation", wrong.len());
        let wrong = wrong.into_iter().collect::<Vec<_>>().join(", ");
        Violation { reason: "seccompProfile", detail: format!("forbidden {noun} {wrong}") }
    })
}

pub(super) fn seccomp_profile(pod: &PodView<'_>) -> Option<Violation> {
    let (setters, values) = pod.misuse(
        |pod| pod.seccomp_profile.as_ref().map(|profile| &*profile.type_),
        |container| container.seccomp_profile.as_ref().map(|profile| &*profile.type_),
        &CONFINED,
    );
    let (who, values) = (setters.join(" and "), quoted(&values));
    (!setters.is_empty()).then(|| Violation {
        reason: "seccompProfile",
        detail: format!("{who} must not set securityContext.seccompProfile.type to {values}"),
    })
}

pub(super) fn sysctls(pod: &PodView<'_>, allowed: &[&str]) -> Option<Violation> {
    let set = pod.security.into_iter().flat_map(|security| security.sysctls.iter().flatten());
    let wrong: Vec<&str> = set.map(|sysctl| &*sysctl.name).filter(|name| !allowed.contains(name)).collect();
    (!wrong.is_empty()).then(|| Violation { reason: "forbidden sysctls", detail: wrong.join(", ") })
}

pub(super) fn windows_host_process(pod: &PodView<'_>) -> Option<Violation> {
    let in_pod = pod.security.and_then(|security| security.windows_options.as_ref()?.host_process) == Some(true);
    let containers =
        pod.containers_with(|security| security.windows_options.as_ref().and_then(|it| it.host_process) == Some(true));
    let setters = setters(in_pod, &containers);
    (!setters.is_empty()).then(|| Violation {
        reason: "hostProcess",
        detail: format!("{} must not set securityContext.windowsOptions.hostProcess=true", setters.join(" and ")),
    })
}
