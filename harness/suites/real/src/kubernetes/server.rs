//! The control plane: an API server, a controller manager and a scheduler on each server.

use super::{Setup, daemon, until_served};
use crate::daemon::Role;
use crate::etcd::Etcd;
use crate::pki::{Credentials, Identity};
use crate::process::Error;
use crate::supervisor::Supervisor;
use client::ClientConfig;
use faults::aim;
use hosts::{Command, Host};

/// Leader election flags with which a Lease fails over about as fast as in Seaworthy.
const FAST_ELECTION: [&str; 3] =
    ["--leader-elect-lease-duration=3s", "--leader-elect-renew-deadline=2s", "--leader-elect-retry-period=500ms"];
const FAST_NODES: [&str; 2] = ["--node-monitor-grace-period=10s", "--node-monitor-period=1s"];

/// Starts the API servers, and the other components once these are ready.
pub(super) async fn start_all(
    setup: &Setup<'_>,
    etcd: &Etcd,
    admin: &ClientConfig,
    supervisor: &mut Supervisor,
) -> Result<(), Error> {
    // All servers sign the tokens of service accounts with one key.
    let signer = setup.authority.issue(Identity { user: "tokens", ..Identity::default() })?;
    let mut clients = Vec::new();
    for (host, owner) in setup.servers.iter().zip((0..).map(aim::Host::Member)) {
        let signer = setup.authority.install_pair(host, "tokens", &signer)?;
        supervisor.start(daemon(owner, "kube-apiserver", Role::Main, api_server(setup, host, etcd, &signer)?));
        let fast = |flags: &'static [&'static str]| if setup.fast_failover { flags } else { &[] };
        let controllers = setup
            .component(host, "kube-controller-manager")?
            .args(["--secure-port=0", "--use-service-account-credentials"])
            .args(fast(&FAST_ELECTION).iter().chain(fast(&FAST_NODES)))
            .args(["--root-ca-file", &signer.authority, "--service-account-private-key-file", &signer.key]);
        let scheduler = setup.component(host, "kube-scheduler")?.arg("--secure-port=0").args(fast(&FAST_ELECTION));
        clients.push(daemon(owner, "kube-controller-manager", Role::Companion, controllers));
        clients.push(daemon(owner, "kube-scheduler", Role::Companion, scheduler));
    }
    for endpoint in &admin.endpoints {
        until_served(supervisor, ClientConfig { endpoints: vec![endpoint.clone()], ..admin.clone() }, "/readyz")
            .await?;
    }
    clients.into_iter().for_each(|client| supervisor.start(client));
    Ok(())
}

fn api_server(setup: &Setup<'_>, host: &Host, etcd: &Etcd, signer: &Credentials) -> Result<Command, Error> {
    let address = &host.address().to_string();
    let identity = Identity { user: "kube-apiserver", group: None, addresses: &[address, "127.0.0.1"] };
    let Credentials { authority, certificate, key } = &setup.authority.install(host, identity)?;
    Ok(Command::new(setup.programs.join("kube-apiserver"))
        .args(["--advertise-address", address, "--etcd-servers", &Etcd::client_url(host)])
        .args(etcd.client_flags(host)?)
        .args(["--tls-cert-file", certificate, "--tls-private-key-file", key, "--client-ca-file", authority])
        .args(["--authorization-mode=Node,RBAC", "--enable-admission-plugins=NodeRestriction", "--allow-privileged"])
        .args(["--service-cluster-ip-range=10.96.0.0/16", "--service-account-issuer=https://kubernetes.default.svc"])
        .args(["--service-account-key-file", &signer.certificate, "--service-account-signing-key-file", &signer.key]))
}
