//! Sysctls that pods may set for themselves: those that affect no other pod, as Kubernetes lists them.

use api::core::v1::Pod;

/// Safe sysctls. Each belongs to a namespace of the pod, and cannot take anything away from other pods.
const SAFE: [&str; 14] = [
    "kernel.shm_rmid_forced",
    "net.ipv4.ip_local_port_range",
    "net.ipv4.ip_local_reserved_ports",
    "net.ipv4.ip_unprivileged_port_start",
    "net.ipv4.ping_group_range",
    "net.ipv4.tcp_fin_timeout",
    "net.ipv4.tcp_keepalive_intvl",
    "net.ipv4.tcp_keepalive_probes",
    "net.ipv4.tcp_keepalive_time",
    "net.ipv4.tcp_notsent_lowat",
    "net.ipv4.tcp_rmem",
    "net.ipv4.tcp_slow_start_after_idle",
    "net.ipv4.tcp_syncookies",
    "net.ipv4.tcp_wmem",
];
/// Prefixes of the sysctls that belong to the IPC namespace.
const IPC: [&str; 4] = ["kernel.shm", "kernel.msg", "kernel.sem", "fs.mqueue."];

/// Returns a sysctl's name with dots between its parts. If it has slashes there, dots belong to the parts.
pub(crate) fn dotted(name: &str) -> String {
    if name.find(['.', '/']).is_some_and(|at| name[at..].starts_with('/')) {
        let swap = |letter| match letter {
            '/' => '.',
            '.' => '/',
            letter => letter,
        };
        return name.chars().map(swap).collect();
    }
    name.to_owned()
}

/// Parses the setting `allowedUnsafeSysctls`: names or patterns, separated by commas.
///
/// # Errors
/// Fails for one that would let a pod change the whole node.
pub(crate) fn allowlist(text: &str) -> Result<Vec<String>, String> {
    let check = |pattern: String| {
        let name = pattern.strip_suffix('*').unwrap_or(&pattern);
        let is_name = name.chars().all(|it| matches!(it, 'a'..='z' | '0'..='9' | '.' | '/' | '_' | '-'));
        if is_name && IPC.iter().chain(&["net."]).any(|start| name.starts_with(start)) {
            return Ok(pattern);
        }
        Err(format!("{pattern:?} is not a namespaced sysctl; these are {}* and net.*", IPC.join("*, ")))
    };
    text.split(',').map(str::trim).filter(|it| !it.is_empty()).map(dotted).map(check).collect()
}

/// Returns why a pod may not set one of its sysctls, if so. `allowed` lists further sysctls; a `*` at the end stands
/// for any text.
pub(crate) fn forbidden(pod: &Pod, allowed: &[String]) -> Option<String> {
    let spec = pod.spec.as_ref()?;
    let all = spec.security_context.as_ref()?.sysctls.iter().flatten();
    let wrong = all.map(|sysctl| dotted(&sysctl.name)).find_map(|name| {
        let fits = |pattern: &String| match pattern.strip_suffix('*') {
            Some(start) => name.starts_with(start),
            None => name == *pattern,
        };
        if !SAFE.contains(&name.as_str()) && !allowed.iter().any(fits) {
            Some(format!("{name:?} not allowlisted"))
        } else if name.starts_with("net.") && spec.host_network == Some(true) {
            Some(format!("{name:?} not allowed with host net enabled"))
        } else if IPC.iter().any(|start| name.starts_with(start)) && spec.host_ipc == Some(true) {
            Some(format!("{name:?} not allowed with host ipc enabled"))
        } else {
            None
        }
    })?;
    Some(format!("forbidden sysctl: {wrong}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::core::v1::{PodSecurityContext, PodSpec, Sysctl};

    fn check(name: &str, host: bool, expected: Option<&str>) {
        let sysctl = Sysctl { name: name.to_owned(), value: "1".to_owned() };
        let context = PodSecurityContext { sysctls: Some(vec![sysctl]), ..PodSecurityContext::default() };
        let spec = PodSpec {
            security_context: Some(context),
            host_network: Some(host),
            host_ipc: Some(host),
            ..PodSpec::default()
        };
        let pod = Pod { spec: Some(spec), ..Pod::default() };
        let allowed = ["kernel.msg*".to_owned(), "net.core.somaxconn".to_owned()];
        assert_eq!(forbidden(&pod, &allowed).as_deref(), expected, "{name}");
    }

    #[test]
    fn only_safe_parameters_and_those_that_the_node_allows_can_be_set() {
        check("net.ipv4.tcp_syncookies", false, None);
        check("net/ipv4/tcp_syncookies", false, None);
        check("kernel.msgmax", false, None);
        check("net.core.somaxconn", false, None);
        check("kernel.sem", false, Some("forbidden sysctl: \"kernel.sem\" not allowlisted"));
        check("vm.swappiness", false, Some("forbidden sysctl: \"vm.swappiness\" not allowlisted"));
    }

    #[test]
    fn the_nodes_own_parameters_cannot_be_set() {
        check(
            "net.ipv4.tcp_syncookies",
            true,
            Some("forbidden sysctl: \"net.ipv4.tcp_syncookies\" not allowed with host net enabled"),
        );
        check("kernel.msgmax", true, Some("forbidden sysctl: \"kernel.msgmax\" not allowed with host ipc enabled"));
    }
}
