//! Restores the rules of host ports in our own pod network, by calling the CNI plugin `portmap` as the runtime does.

use crate::client::CriState;
use kubelet::runtime::{HostPort, RuntimeError, Sandbox};
use linux::processes::Program;
use serde_json::{Value, json};
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// The plugin's chain, which has a rule with the ID of each sandbox.
const CHAIN: &str = "CNI-HOSTPORT-DNAT";
/// The plugin requires the path of the sandbox's network namespace, and never opens it.
const NAMESPACE: &str = "/run/netns/unused";
/// Timeout of a program. iptables responds in milliseconds, unless another program holds its lock.
const TIMEOUT: Duration = Duration::from_secs(30);

impl CriState {
    pub(crate) async fn restore_host_ports(
        self: &Arc<Self>,
        forwarded: &[(Sandbox, Vec<HostPort>)],
    ) -> Result<(), RuntimeError> {
        if self.network.is_none() {
            return Ok(());
        }
        let failed = |error: io::Error| RuntimeError::Network(error.to_string());
        let has_ipv4 = forwarded.iter().flat_map(|(sandbox, _)| &sandbox.ips).any(std::net::IpAddr::is_ipv4);
        let name = if has_ipv4 { "iptables-save" } else { "ip6tables-save" }.to_owned();
        let list = Program { name, arguments: vec!["-t".to_owned(), "nat".to_owned()], ..Program::default() };
        let rules = self.processes.run(&list, &[], TIMEOUT).await.and_then(|it| it.success(&list.name));
        let rules = String::from_utf8_lossy(&rules.map_err(failed)?).into_owned();
        let mut result = Ok(());
        for (sandbox, ports) in forwarded.iter().filter(|(sandbox, _)| !is_forwarded(&rules, &sandbox.id)) {
            if !self.is_ready(sandbox).await? {
                continue;
            }
            tracing::warn!(pod = sandbox.pod.name, "another program removed the rules of host ports: restoring them");
            result = result.and(self.portmap("ADD", sandbox, ports).await);
            // A sandbox is unready before the runtime removes its rules, so none can be left behind.
            if !self.is_ready(sandbox).await? {
                result = result.and(self.portmap("DEL", sandbox, ports).await);
            }
        }
        result.map_err(failed)
    }

    async fn is_ready(self: &Arc<Self>, sandbox: &Sandbox) -> Result<bool, RuntimeError> {
        Ok(self.list(Some(&sandbox.pod.uid)).await?.sandboxes.iter().any(|it| it.id == sandbox.id && it.ready))
    }

    async fn portmap(&self, command: &str, sandbox: &Sandbox, ports: &[HostPort]) -> io::Result<()> {
        let dir = crate::containerd::plugins().await.ok_or_else(|| io::Error::other("the CNI plugins are missing"))?;
        let environment = [
            ("CNI_COMMAND", command),
            ("CNI_CONTAINERID", &sandbox.id),
            ("CNI_NETNS", NAMESPACE),
            ("CNI_IFNAME", "eth0"),
            ("CNI_PATH", &dir),
        ];
        let environment = environment.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let plugin = Program { name: format!("{dir}/portmap"), environment, ..Program::default() };
        let mut output = self.processes.run(&plugin, request(sandbox, ports).to_string().as_bytes(), TIMEOUT).await?;
        // A plugin reports its error on the standard output.
        output.errors.append(&mut output.output);
        output.success(&plugin.name).map(drop)
    }
}

/// Returns whether the output of `iptables-save` leads connections from outside and from the node to a sandbox.
fn is_forwarded(rules: &str, sandbox_id: &str) -> bool {
    let has = |chain: &str, text: &str| {
        let start = format!("-A {chain} ");
        rules.lines().any(|rule| rule.starts_with(&start) && rule.contains(text))
    };
    has("PREROUTING", CHAIN) && has("OUTPUT", CHAIN) && has(CHAIN, sandbox_id)
}

/// Returns the plugin's input, by version 0.4.0 of CNI's specification.
fn request(sandbox: &Sandbox, ports: &[HostPort]) -> Value {
    let mappings = ports.iter().map(|HostPort { protocol, container_port, host_port, host_ip }| {
        let protocol = protocol.to_lowercase();
        json!({"protocol": protocol, "containerPort": container_port, "hostPort": host_port, "hostIP": host_ip})
    });
    let ips = sandbox.ips.iter().map(|ip| {
        let (version, bits) = if ip.is_ipv4() { ("4", 32) } else { ("6", 128) };
        json!({"version": version, "address": format!("{ip}/{bits}"), "interface": 0})
    });
    json!({
        "cniVersion": "0.4.0",
        "name": "seaworthy",
        "type": "portmap",
        "runtimeConfig": {"portMappings": Value::from_iter(mappings)},
        "prevResult": {"interfaces": [{"name": "eth0", "sandbox": NAMESPACE}], "ips": Value::from_iter(ips)},
    })
}
