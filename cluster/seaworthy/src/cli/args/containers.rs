//! `--runtime` and related flags, for `up` and for agents.

use crate::cli::args::RuntimeArgs;
use crate::cli::args::config_file::{File, Setting};
use cri::containerd::Registries;
use ingress::TrustedProxies;
use kubelet::upkeep::Upkeep;
use podnet::PodNetwork;
use roles::{RuntimeConfig, RuntimeKind, StubZones};
use rt::net::Range;
use std::net::SocketAddr;

/// The settings, from the command line or a file.
pub struct Containers<'a> {
    pub runtime: Option<Setting<'a>>,
    pub registry_mirrors: Vec<Setting<'a>>,
    pub registry_authorities: Vec<Setting<'a>>,
    pub image_archives: Vec<Setting<'a>>,
    pub containerd_configs: Vec<Setting<'a>>,
    pub provider_config: Option<Setting<'a>>,
    pub provider_bin_dir: Option<Setting<'a>>,
    pub root_dir: Option<Setting<'a>>,
    pub pod_network: Option<Setting<'a>>,
    pub service_proxy: Option<Setting<'a>>,
    pub unreachable_nodes: Option<Setting<'a>>,
    pub ingress_trusted_proxy: Vec<Setting<'a>>,
    pub ingress_proxy_protocol: Vec<Setting<'a>>,
    pub ingress_access_log: Option<Setting<'a>>,
    pub stub_zones: Vec<Setting<'a>>,
    pub node_settings: Vec<Setting<'a>>,
}

impl<'a> Containers<'a> {
    /// Takes the settings from the command line alone.
    pub fn of(args: RuntimeArgs) -> Self {
        Self::new(args, &mut File::default())
    }

    /// Takes the settings from the flags and the file.
    pub fn new(args: RuntimeArgs, file: &mut File<'a>) -> Self {
        Self {
            runtime: file.one(args.runtime, "runtime"),
            registry_mirrors: file.all(args.registry_mirrors, "registry-mirror"),
            registry_authorities: file.all(args.registry_authorities, "registry-ca"),
            image_archives: file.all(args.image_archives, "image-archive"),
            containerd_configs: file.all(args.containerd_configs, "containerd-config"),
            provider_config: file.one(args.provider_config, "image-credential-provider-config"),
            provider_bin_dir: file.one(args.provider_bin_dir, "image-credential-provider-bin-dir"),
            root_dir: file.one(args.root_dir, "root-dir"),
            pod_network: file.one(args.pod_network, "pod-network"),
            service_proxy: file.one(args.service_proxy, "service-proxy"),
            unreachable_nodes: file.one(args.unreachable_nodes, "unreachable-nodes"),
            ingress_trusted_proxy: file.all(args.ingress_trusted_proxy, "ingress-trusted-proxy"),
            ingress_proxy_protocol: file.all(args.ingress_proxy_protocol, "ingress-proxy-protocol"),
            ingress_access_log: file.one(args.ingress_access_log, "ingress-access-log"),
            stub_zones: file.all(args.stub_zones, "stub-zone"),
            node_settings: file.all(args.node_settings, "node-setting"),
        }
    }

    /// Converts the settings into the configuration of a container runtime.
    ///
    /// # Errors
    /// Returns a one-sentence message for the first invalid setting.
    pub fn config(&self) -> Result<RuntimeConfig, String> {
        let kind = self.runtime.as_ref().map(|setting| setting.read(str::parse::<RuntimeKind>)).transpose()?;
        let kind = kind.unwrap_or_default();
        let own = [&self.registry_mirrors, &self.registry_authorities, &self.image_archives, &self.containerd_configs];
        if let Some(setting) = own.into_iter().flatten().next()
            && kind != RuntimeKind::Containerd
        {
            return setting.read(|text| Err(format!("{text}: this setting requires --runtime containerd")));
        }
        let all = |settings: &[Setting<'_>], read: fn(&str) -> Result<(String, String), String>| {
            settings.iter().map(|setting| setting.read(read)).collect::<Result<Vec<_>, String>>()
        };
        let registries = Registries {
            mirrors: all(&self.registry_mirrors, mirror)?,
            authorities: all(&self.registry_authorities, authority)?.into_iter().collect(),
        };
        let admits_pods =
            |it: &Setting<'_>| ["maxPods=", "allowedUnsafeSysctls="].iter().any(|name| it.value.starts_with(name));
        let of_real = [
            self.node_settings.iter().find(|it| !admits_pods(it)),
            self.provider_config.as_ref(),
            self.stub_zones.first(),
            self.root_dir.as_ref(),
            self.pod_network.as_ref(),
            self.service_proxy.as_ref(),
            self.unreachable_nodes.as_ref(),
            self.ingress_trusted_proxy.first(),
            self.ingress_proxy_protocol.first(),
            self.ingress_access_log.as_ref(),
        ];
        if let Some(setting) = of_real.into_iter().flatten().next()
            && kind == RuntimeKind::Hollow
        {
            return setting
                .read(|text| Err(format!("{text}: this setting does not apply to hollow containers; set --runtime")));
        }
        let root_dir = self.root_dir.as_ref().map(|setting| setting.read(absolute)).transpose()?;
        let pod_network = match &self.pod_network {
            Some(setting) => setting.read(str::parse::<PodNetwork>)?,
            None if matches!(kind, RuntimeKind::Socket(_)) => PodNetwork::None,
            None => PodNetwork::default(),
        };
        let node =
            self.node_settings.iter().map(|setting| setting.read(node_setting)).collect::<Result<Vec<_>, _>>()?;
        let upkeep = Upkeep::parse(node.iter().map(|(name, value)| (name.as_str(), value.as_str())))?;
        Ok(RuntimeConfig {
            kind,
            registries,
            image_archives: paths(&self.image_archives)?,
            containerd_configs: paths(&self.containerd_configs)?,
            credential_plugins: self.credential_plugins()?,
            upkeep,
            root_dir,
            pod_network,
            has_foreign_proxy: self.service_proxy.as_ref().map_or(Ok(false), |it| it.read(is_foreign_proxy))?,
            keeps_unreachable_nodes: self.unreachable_nodes.as_ref().map_or(Ok(false), |it| it.read(keeps_nodes))?,
            trusted_proxies: TrustedProxies {
                headers: ranges(&self.ingress_trusted_proxy)?,
                proxy_protocol: ranges(&self.ingress_proxy_protocol)?,
            },
            ingress_access_log: self.ingress_access_log.as_ref().map(|it| it.read(absolute)).transpose()?,
            stub_zones: all_zones(&self.stub_zones)?,
            ..RuntimeConfig::default()
        })
    }

    fn credential_plugins(&self) -> Result<Option<(String, String)>, String> {
        match (&self.provider_config, &self.provider_bin_dir) {
            (Some(config), Some(bin_dir)) => Ok(Some((config.read(absolute)?, bin_dir.read(absolute)?))),
            (None, None) => Ok(None),
            _ => Err("set both --image-credential-provider-config and --image-credential-provider-bin-dir".to_owned()),
        }
    }
}

fn is_foreign_proxy(proxy: &str) -> Result<bool, String> {
    match proxy {
        "nftables" => Ok(false),
        "none" => Ok(true),
        _ => Err(format!("--service-proxy cannot be {proxy:?}; use nftables or none")),
    }
}

fn keeps_nodes(policy: &str) -> Result<bool, String> {
    match policy {
        "avoid" => Ok(false),
        "keep" => Ok(true),
        _ => Err(format!("--unreachable-nodes cannot be {policy:?}; use avoid or keep")),
    }
}

fn paths(settings: &[Setting<'_>]) -> Result<Vec<String>, String> {
    settings.iter().map(|setting| setting.read(absolute)).collect()
}

/// Parses `HOST=URL`.
fn mirror(text: &str) -> Result<(String, String), String> {
    let parts = text.split_once('=').filter(|(host, url)| {
        is_registry(host) && url.split_once("://").is_some_and(|(scheme, _)| matches!(scheme, "http" | "https"))
    });
    let parts =
        parts.ok_or_else(|| format!("{text} is not of the form HOST=URL, such as docker.io=https://mirror.example"))?;
    Ok((parts.0.to_owned(), parts.1.to_owned()))
}

/// Parses `HOST=FILE`.
fn authority(text: &str) -> Result<(String, String), String> {
    let parts = text.split_once('=').filter(|(host, _)| is_registry(host));
    let (host, file) =
        parts.ok_or_else(|| format!("{text} is not of the form HOST=FILE, such as own.example=/etc/ca.pem"))?;
    Ok((host.to_owned(), absolute(file)?))
}

/// Parses ranges and single addresses, separated by commas.
fn ranges(settings: &[Setting<'_>]) -> Result<Vec<Range>, String> {
    let range = |text: &str| text.parse().map(Range::of).or_else(|_| text.parse::<Range>());
    let lists = settings
        .iter()
        .map(|it| it.read(|list| list.split(',').map(str::trim).map(range).collect::<Result<Vec<_>, _>>()));
    Ok(lists.collect::<Result<Vec<_>, _>>()?.concat())
}

fn all_zones(settings: &[Setting<'_>]) -> Result<StubZones, String> {
    settings.iter().map(|setting| setting.read(stub_zone)).collect()
}

/// Parses `ZONE=IP,IP`. Each address may have a port, which defaults to the DNS port.
fn stub_zone(text: &str) -> Result<(String, Vec<SocketAddr>), String> {
    let form = || format!("{text} is not of the form ZONE=IP,IP, such as corp.example=10.0.0.53");
    let (zone, servers) = text.split_once('=').filter(|(zone, _)| !zone.is_empty()).ok_or_else(form)?;
    let server = |text: &str| text.parse().ok().or_else(|| Some(SocketAddr::new(text.parse().ok()?, 53)));
    let servers: Option<Vec<SocketAddr>> = servers.split(',').map(server).collect();
    Ok((zone.to_owned(), servers.ok_or_else(form)?))
}

/// Splits `NAME=VALUE`. [`Upkeep::parse`] checks both parts.
fn node_setting(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or_else(|| format!("{text} is not of the form NAME=VALUE"))?;
    Ok((name.to_owned(), value.to_owned()))
}

/// Returns whether `host` is a valid registry name. It is also used as a directory name.
fn is_registry(host: &str) -> bool {
    host == "*" || (!host.is_empty() && !host.starts_with('.') && !host.contains(['/', ' ']))
}

fn absolute(path: &str) -> Result<String, String> {
    rt::process::absolute(path).map_err(|error| format!("{path}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(runtime: &str, mirrors: &[&str], authorities: &[&str]) -> Result<RuntimeConfig, String> {
        let all = |values: &[&str]| values.iter().map(|it| (*it).to_owned()).collect();
        let args = RuntimeArgs {
            runtime: Some(runtime.to_owned()),
            registry_mirrors: all(mirrors),
            registry_authorities: all(authorities),
            ..RuntimeArgs::default()
        };
        Containers::of(args).config()
    }

    #[test]
    fn registry_settings_require_a_managed_containerd() {
        let given =
            config("containerd", &["docker.io=https://m.example", "*=http://10.0.0.1:5000"], &["a:5000=/b"]).unwrap();
        assert_eq!(given.registries.mirrors[1], ("*".to_owned(), "http://10.0.0.1:5000".to_owned()));
        assert_eq!(given.registries.authorities["a:5000"], "/b");
        assert!(config("hollow", &["docker.io=https://m.example"], &[]).unwrap_err().contains("--runtime containerd"));
    }

    #[test]
    fn node_settings_require_real_containers() {
        let config = |runtime: &str, setting: &str| {
            let (runtime, node_settings) = (Some(runtime.to_owned()), vec![setting.to_owned()]);
            Containers::of(RuntimeArgs { runtime, node_settings, ..RuntimeArgs::default() }).config()
        };
        assert_eq!(config("containerd", "containerLogMaxFiles=3").unwrap().upkeep.logs.max_files, 3);
        assert!(config("containerd", "containerLogMaxFiles").unwrap_err().contains("NAME=VALUE"));
        assert!(config("containerd", "maxLogs=3").unwrap_err().contains("unknown setting"));
        assert!(config("hollow", "containerLogMaxFiles=3").unwrap_err().contains("hollow"));
    }

    #[test]
    fn an_external_runtime_keeps_its_own_network() {
        let network = |runtime: &str, network: Option<&str>| {
            let (runtime, pod_network) = (Some(runtime.to_owned()), network.map(str::to_owned));
            let config = Containers::of(RuntimeArgs { runtime, pod_network, ..RuntimeArgs::default() }).config();
            config.map(|config| config.pod_network)
        };
        assert_eq!(network("containerd", None), Ok(PodNetwork::Routes));
        assert_eq!(network("unix:///run/crio.sock", None), Ok(PodNetwork::None));
        assert_eq!(network("unix:///run/crio.sock", Some("routes")), Ok(PodNetwork::Routes));
        assert!(network("containerd", Some("flannel")).unwrap_err().contains("choose routes, vxlan or none"));
        assert!(network("hollow", Some("none")).unwrap_err().contains("hollow"));
    }

    #[test]
    fn a_stub_zone_has_servers() {
        let read = |text: &str| stub_zone(text).map(|(zone, servers)| format!("{zone} {servers:?}"));
        assert_eq!(
            read("corp.example=10.0.0.53,[fd00::1]:5353").as_deref(),
            Ok("corp.example [10.0.0.53:53, [fd00::1]:5353]")
        );
        for wrong in ["corp.example", "=10.0.0.1", "corp.example=", "corp.example=dns.example"] {
            assert!(read(wrong).unwrap_err().contains("is not of the form"), "{wrong}");
        }
    }

    #[test]
    fn invalid_settings_are_rejected() {
        for (mirrors, authorities) in
            [(&["docker.io"][..], &[][..]), (&["a=b"], &[]), (&["../x=https://b"], &[]), (&[], &["a"])]
        {
            assert!(config("containerd", mirrors, authorities).unwrap_err().contains("is not of the form"));
        }
        assert!(config("docker", &[], &[]).unwrap_err().contains("unknown container runtime"));
    }
}
