//! Converts the agent's configurations to CRI requests.

use crate::labels;
use crate::proto;
use crate::signal;
use kubelet::runtime::{
    ContainerConfig, Credentials, Dns, HostPort, Mount, Namespaces, Profile, Propagation, Resources, SandboxConfig,
    Security, USER_NAMESPACE_IDS,
};

/// Returns a sandbox's configuration.
pub(crate) fn sandbox(config: &SandboxConfig) -> proto::PodSandboxConfig {
    let SandboxConfig { pod, security, .. } = config;
    let context = proto::LinuxSandboxSecurityContext {
        namespace_options: Some(namespaces(config, None)),
        selinux_options: selinux(security),
        run_as_user: security.user,
        run_as_group: security.group,
        readonly_rootfs: security.read_only_rootfs,
        supplemental_groups: security.supplemental_groups.clone(),
        supplemental_groups_policy: i32::from(security.strict_groups),
        privileged: security.privileged,
        seccomp: Some(profile(&security.seccomp)),
        apparmor: security.apparmor.as_ref().map(profile),
    };
    proto::PodSandboxConfig {
        metadata: Some(proto::PodSandboxMetadata {
            name: pod.name.clone(),
            uid: pod.uid.clone(),
            namespace: pod.namespace.clone(),
            attempt: config.attempt,
        }),
        hostname: config.hostname.clone(),
        log_directory: config.log_directory.clone(),
        dns_config: config.dns.as_ref().map(dns),
        port_mappings: config.ports.iter().map(port).collect(),
        labels: labels::of_sandbox(config),
        annotations: labels::sandbox_annotations(config),
        linux: Some(proto::LinuxPodSandboxConfig {
            cgroup_parent: config.cgroup_parent.clone(),
            security_context: Some(context),
            sysctls: config.sysctls.clone(),
        }),
    }
}

fn dns(dns: &Dns) -> proto::DnsConfig {
    proto::DnsConfig { servers: dns.servers.clone(), searches: dns.searches.clone(), options: dns.options.clone() }
}

fn port(port: &HostPort) -> proto::PortMapping {
    let protocol = match port.protocol.as_str() {
        "UDP" => proto::Protocol::Udp,
        "SCTP" => proto::Protocol::Sctp,
        _ => proto::Protocol::Tcp,
    };
    proto::PortMapping {
        protocol: protocol.into(),
        container_port: port.container_port.into(),
        host_port: port.host_port.into(),
        host_ip: port.host_ip.clone(),
    }
}

fn namespaces(sandbox: &SandboxConfig, target: Option<&str>) -> proto::NamespaceOption {
    use proto::NamespaceMode::{Container, Node, Pod, Target};
    let namespaces = sandbox.namespaces;
    let pid = match (target, namespaces) {
        (Some(_), _) => Target,
        (None, Namespaces { host_pid: true, .. }) => Node,
        (None, Namespaces { shared_pid: true, .. }) => Pod,
        (None, _) => Container,
    };
    let shared = |with_node: bool| if with_node { Node } else { Pod };
    proto::NamespaceOption {
        network: shared(namespaces.host_network).into(),
        pid: pid.into(),
        ipc: shared(namespaces.host_ipc).into(),
        target_id: target.unwrap_or_default().to_owned(),
        userns_options: ids(sandbox).map(|ids| proto::UserNamespace {
            mode: Pod.into(),
            uids: vec![ids],
            gids: vec![ids],
        }),
    }
}

/// Returns the mapping of a sandbox's users and groups, if it has a user namespace.
fn ids(sandbox: &SandboxConfig) -> Option<proto::IdMapping> {
    Some(proto::IdMapping { host_id: sandbox.first_host_id?, container_id: 0, length: USER_NAMESPACE_IDS })
}

fn mount(mount: &Mount, sandbox: &SandboxConfig) -> proto::Mount {
    let path_if = |is_used: bool| if is_used { mount.host_path.clone() } else { String::new() };
    proto::Mount {
        container_path: mount.container_path.clone(),
        host_path: path_if(mount.image.is_none()),
        image: mount.image.as_deref().map(image),
        image_sub_path: path_if(mount.image.is_some()),
        readonly: mount.read_only,
        selinux_relabel: mount.relabel,
        propagation: match mount.propagation {
            Propagation::Private => proto::MountPropagation::Private.into(),
            Propagation::HostToContainer => proto::MountPropagation::HostToContainer.into(),
            Propagation::Bidirectional => proto::MountPropagation::Bidirectional.into(),
        },
        // Files keep their owners on the node, whichever range the pod has.
        uid_mappings: ids(sandbox).into_iter().collect(),
        gid_mappings: ids(sandbox).into_iter().collect(),
        recursive_read_only: mount.recursive_read_only,
    }
}

fn profile(profile: &Profile) -> proto::SecurityProfile {
    let (kind, name) = match profile {
        Profile::Unconfined => (proto::ProfileType::Unconfined, ""),
        Profile::RuntimeDefault => (proto::ProfileType::RuntimeDefault, ""),
        Profile::Localhost(name) => (proto::ProfileType::Localhost, name.as_str()),
    };
    proto::SecurityProfile { profile_type: kind.into(), localhost_ref: name.to_owned() }
}

fn selinux(security: &Security) -> Option<proto::SeLinuxOption> {
    let [user, role, r#type, level] = security.selinux.clone()?;
    Some(proto::SeLinuxOption { user, role, r#type, level })
}

/// Returns a container's configuration.
pub(crate) fn container(config: &ContainerConfig, sandbox: &SandboxConfig) -> proto::ContainerConfig {
    let device = |device: &kubelet::runtime::Device| proto::Device {
        container_path: device.container_path.clone(),
        host_path: device.host_path.clone(),
        permissions: device.permissions.clone(),
    };
    let variable = |(key, value): &(String, String)| proto::KeyValue { key: key.clone(), value: value.clone().into() };
    proto::ContainerConfig {
        metadata: Some(proto::ContainerMetadata { name: config.name.clone(), attempt: config.attempt }),
        image: Some(proto::ImageSpec { image: config.image_id.clone(), user_specified_image: config.image.clone() }),
        command: config.command.clone(),
        args: config.args.clone(),
        working_dir: config.working_dir.clone(),
        envs: config.env.iter().map(variable).collect(),
        mounts: config.mounts.iter().map(|it| mount(it, sandbox)).collect(),
        devices: config.devices.iter().map(device).collect(),
        labels: labels::of_container(config),
        cdi_devices: config.cdi_devices.iter().map(|name| proto::CdiDevice { name: name.clone() }).collect(),
        annotations: config.annotations.clone().into_iter().chain(labels::annotations(config, sandbox)).collect(),
        log_path: config.log_path.clone(),
        stdin: config.stdin,
        stdin_once: config.stdin_once,
        tty: config.tty,
        linux: Some(proto::LinuxContainerConfig {
            resources: Some(resources(&config.resources)),
            security_context: Some(confinement(config, sandbox)),
        }),
        stop_signal: signal::number(&config.stop_signal),
    }
}

fn confinement(config: &ContainerConfig, sandbox: &SandboxConfig) -> proto::LinuxContainerSecurityContext {
    let security = &config.security;
    proto::LinuxContainerSecurityContext {
        capabilities: Some(proto::Capability {
            add_capabilities: security.add_capabilities.clone(),
            drop_capabilities: security.drop_capabilities.clone(),
        }),
        privileged: security.privileged,
        namespace_options: Some(namespaces(sandbox, config.process_target.as_deref())),
        selinux_options: selinux(security),
        run_as_user: security.user,
        run_as_group: security.group,
        run_as_username: security.username.clone(),
        readonly_rootfs: security.read_only_rootfs,
        supplemental_groups: security.supplemental_groups.clone(),
        supplemental_groups_policy: i32::from(security.strict_groups),
        no_new_privs: security.no_new_privileges,
        masked_paths: security.masked_paths.clone(),
        readonly_paths: security.read_only_paths.clone(),
        seccomp: Some(profile(&security.seccomp)),
        apparmor: security.apparmor.as_ref().map(profile),
    }
}

/// Returns a container's resource limits.
pub(crate) fn resources(resources: &Resources) -> proto::LinuxContainerResources {
    let pages = |(size, limit): (&String, &u64)| proto::HugepageLimit { page_size: size.clone(), limit: *limit };
    proto::LinuxContainerResources {
        cpu_period: resources.cpu_period_us,
        cpu_quota: resources.cpu_quota_us,
        cpu_shares: resources.cpu_shares,
        memory_limit_in_bytes: resources.memory_limit_bytes,
        oom_score_adj: resources.oom_score_adj,
        hugepage_limits: resources.hugepages.iter().map(pages).collect(),
        unified: resources.unified.clone(),
    }
}

/// Returns the credentials for a registry.
pub(crate) fn credentials(credentials: &Credentials) -> proto::AuthConfig {
    proto::AuthConfig {
        username: credentials.username.clone(),
        password: credentials.password.clone(),
        identity_token: credentials.identity_token.clone(),
    }
}

/// Returns an image's name as a CRI message.
pub(crate) fn image(name: &str) -> proto::ImageSpec {
    proto::ImageSpec { image: name.to_owned(), user_specified_image: String::new() }
}
