//! The certificates that a node's agent receives when it joins, and their renewal while it runs.
//!
//! ```text
//! token, machine-secret ── join ─▶ agent.json ─▶ ClientTls, ServerTls
//!                                      ▲── renewed with a third of their lifetime left, or at a server's request
//! ```
//!
//! [`crate::server::nodes`] is the servers' side.

use crate::agent::process::AgentProcessConfig;
use crate::agent::{AgentProcessError, aws};
use crate::data_dir::DataDir;
use crate::pki::identity::{is_old, secret};
use crate::pki::join::{
    Caller, CheckIn, Checked, Clones, JoinError, JoinRequest, JoinResponse, JoinToken, Role, has_authority, node_user,
};
use api::core::v1::ObjectReference;
use client::{Client, ClientConfig, Note, Recorder, Servers};
use cloud::aws::Aws;
use remedy::Remedy;
use roles::{Keys, NetworkKeys, files, known_servers};
use rt::Live;
use rt::disk::Dir;
use rt::time::{Instant, Timestamp, sleep};
use rt::tls::{self, ClientTls, Pair, ServerTls, TlsError, public_key_hash};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::mem::{Discriminant, discriminant};
use std::net::IpAddr;
use std::time::Duration;
use telemetry::{Metric, Registry};

/// File in the data directory that holds the join response.
const FILE: &str = "agent.json";
/// File with the secret by which servers recognize this machine if it has no valid certificate.
const SECRET_FILE: &str = "machine-secret";

/// Interval between check-ins. Each step of a rotation of the authority waits for one.
const CHECK_IN_INTERVAL: Duration = Duration::from_secs(3);
/// Delay after an ineffective renewal, and between warnings.
const RETRY_DELAY: Duration = Duration::from_secs(60);

const CLIENT_TTL: Metric<0> =
    Metric::gauge("kubelet_certificate_manager_client_ttl_seconds", &[], "Time until the client certificate expires.");
const SERVER_TTL: Metric<0> =
    Metric::gauge("kubelet_certificate_manager_server_ttl_seconds", &[], "Time until the serving certificate expires.");
/// One request renews both certificates.
const RENEW_ERRORS: [Metric<0>; 2] = [
    Metric::counter("kubelet_certificate_manager_client_expiration_renew_errors", &[], "Failed renewals."),
    Metric::counter("kubelet_server_expiration_renew_errors", &[], "Failed renewals."),
];

/// The certificates of a node's agent.
pub(crate) struct AgentKeys {
    request: JoinRequest,
    servers: Servers,
    credential: Option<Credential>,
    dir: Dir,
    saved: SavedState,
    caller: Caller,
    /// Certificates are not renewed for their age before this time.
    paused_until: Instant,
    /// The older generation whose server responded most recently, and the time of that response.
    refused: Option<(u64, Instant)>,
    /// Distinguishes this process from others with the same credentials.
    process: String,
    standby: Live<bool>,
    /// Time of the last warning about clones, while there are any.
    warned_of_clones: Option<Instant>,
    recorder: Recorder,
    client: ClientTls,
    network: ClientTls,
    server: Option<ServerTls>,
    shared: NetworkKeys,
    metrics: Registry,
}

/// The credential with which an agent joins if it has no valid certificate.
enum Credential {
    Token(JoinToken),
    Instance { aws: Aws, authority: String },
}

impl Credential {
    fn of(config: &AgentProcessConfig, aws: Option<&Aws>) -> Option<Self> {
        config
            .token
            .clone()
            .map(Self::Token)
            .or_else(|| Some(Self::Instance { aws: aws?.clone(), authority: config.aws.as_ref()?.authority.clone()? }))
    }

    async fn token(&self) -> Result<JoinToken, AgentProcessError> {
        match self {
            Self::Token(token) => Ok(token.clone()),
            Self::Instance { aws, authority } => aws::join_token(aws, authority).await,
        }
    }
}

/// The contents of [`FILE`].
#[derive(Serialize, Deserialize)]
struct SavedState {
    #[serde(flatten)]
    has: JoinResponse,
    /// Hashes of retired authorities. Their keys may have leaked, so a token that pins one is not used.
    #[serde(default)]
    retired: BTreeSet<String>,
}

impl AgentKeys {
    /// Loads the certificates saved by an earlier run, or joins the cluster. `node_dir` is the node's directory.
    ///
    /// # Errors
    /// Fails if there are neither certificates nor a token, or if joining fails.
    pub(crate) async fn open(
        config: &AgentProcessConfig,
        aws: Option<&Aws>,
        ip: IpAddr,
        data: &DataDir,
        node_dir: &str,
    ) -> Result<Self, AgentProcessError> {
        let dir = data.dir.clone();
        let saved: Option<SavedState> =
            read(&dir, FILE).await?.as_deref().map(serde_json::from_str).transpose().map_err(|error| {
                AgentProcessError::Config(format!("{}/{FILE} is damaged: {error}; {}", dir.path(), Remedy::RejoinAgent))
            })?;
        let io = |error| AgentProcessError::Io { file: node_dir.to_owned(), error };
        let saved = saved.filter(|saved| is_for(&saved.has, &config.node));
        // The node's directory is older than its certificates.
        let absolute = rt::process::absolute(node_dir).map_err(io)? + "/.";
        if saved.is_some() && rt::fs::metadata(&absolute).await.is_err_and(|it| it.kind() == ErrorKind::NotFound) {
            return Err(AgentProcessError::NodeLost(node_dir.to_owned()));
        }
        let machine = machine_secret(&dir).await?;
        let is_real = config.runtime.is_real();
        let request = JoinRequest { name: config.node.clone(), ip: Some(ip), machine, past: None, is_real };
        let credential = Credential::of(config, aws);
        let (saved, servers) = match (saved, &credential) {
            (Some(saved), _) if saved.has.agent_server.is_some() || credential.is_none() => {
                (saved, known_servers::load(node_dir, config.servers.clone()).await.map_err(io)?)
            }
            (saved, Some(credential)) => {
                let (servers, token) = (Servers::new(config.servers.clone()), &credential.token().await?);
                let request = JoinRequest { past: saved.and_then(|saved| saved.has.agent), ..request.clone() };
                let has = Caller::with_token(&servers, token, Role::Agent)?.join(Role::Agent, &request).await?;
                // Overwrites any servers saved from another cluster.
                known_servers::save(node_dir, &servers.learned()).await.map_err(io)?;
                (save_state(&dir, SavedState { has, retired: BTreeSet::new() }).await?, servers)
            }
            (_, None) if aws.is_some() => {
                return Err(AgentProcessError::Config("joining needs --aws-authority or a token".to_owned()));
            }
            (_, None) => {
                return Err(AgentProcessError::Config(format!(
                    "joining needs a token: {}; servers keep it in DATA-DIR/agent-token",
                    Remedy::GiveToken
                )));
            }
        };
        if servers.learned().addresses.is_empty() {
            servers.set_addresses(saved.has.servers.clone());
        }
        let (client, network, server) = tls_configs(&saved.has)?;
        if server.is_none() {
            tracing::warn!(
                "this agent has no server certificate, so kubectl logs and exec do not work; {}",
                Remedy::GiveAgentToken
            );
        }
        let shared = NetworkKeys::new(&saved.has.authority, network_keys(&saved.has)?.clone());
        servers.serve_node(&config.node, &network);
        let caller = Caller::with_certificate(&servers, &client);
        let events = ClientConfig { tls: client.clone(), ..ClientConfig::new(Vec::new(), "kubelet") };
        let recorder = Recorder::new(Client::with_servers(events, &servers), "kubelet", &config.node);
        Ok(Self {
            request,
            servers,
            credential,
            dir,
            saved,
            caller,
            paused_until: Instant::now(),
            refused: None,
            process: hex::encode(rt::random::secret::<8>("agent process")),
            standby: Live::default(),
            warned_of_clones: None,
            recorder,
            client,
            network,
            server,
            shared,
            metrics: Registry::enabled(),
        })
    }

    /// Configures an agent with the cluster's CIDR ranges, and with servers and certificates that are kept up to date.
    pub(crate) fn equip(&self, agent: &mut roles::AgentConfig) {
        let (pods, services) = (self.saved.has.pod_cidr.parse().ok(), self.saved.has.service_cidr.parse().ok());
        for warning in super::ranges::adopt(&mut agent.runtime, pods, services) {
            tracing::warn!("{warning}");
        }
        agent.servers = Some(self.servers.clone());
        agent.tls = self.client.clone();
        agent.network_tls = self.network.clone();
        agent.server_tls = self.server.clone();
        agent.keys = Some(self.shared.clone());
        agent.standby = self.standby.clone();
        agent.metrics = self.metrics.clone();
    }

    /// Renews the certificates whenever they are due.
    pub(crate) async fn renew(mut self) {
        let mut warned: Vec<(Option<Discriminant<JoinError>>, Instant)> = Vec::new();
        // A check-in is not repeated at another server, so one failure shows little.
        let contact = telemetry::Attempts::new("check in");
        loop {
            let outcome = self.renew_if_due().await;
            self.record_metrics(outcome.is_err() && needs_renewal(&self.saved.has));
            if let Some(generation) = self.servers.take_refused() {
                self.refused = Some((generation, Instant::now()));
            }
            match outcome.map_err(|error| self.explain_generation_mismatch(error)) {
                Ok(()) => {
                    contact.succeeded("");
                    warned.clear();
                    self.refused = None;
                }
                Err(AgentProcessError::Join(JoinError::Unreachable(error))) => {
                    contact.failed(
                        "",
                        &format!("no server is available; if all have moved, {} ({error})", Remedy::GiveServer),
                    );
                }
                Err(error) => {
                    let cause =
                        if let AgentProcessError::Join(error) = &error { Some(discriminant(error)) } else { None };
                    warned.retain(|(_, at)| at.elapsed() < RETRY_DELAY);
                    if warned.iter().all(|(known, _)| *known != cause) {
                        warn(&error);
                        warned.push((cause, Instant::now()));
                    }
                }
            }
            sleep(CHECK_IN_INTERVAL).await;
        }
    }

    /// Replaces an outage error with a more specific one if servers of an older generation are responding.
    fn explain_generation_mismatch(&self, error: AgentProcessError) -> AgentProcessError {
        let refused = self.refused.filter(|(_, at)| at.elapsed() < RETRY_DELAY);
        match (&error, self.servers.learned().generation, refused) {
            (
                AgentProcessError::Join(JoinError::Unreachable(_) | JoinError::Untrusted { .. }),
                Some(own),
                Some((refused, _)),
            ) => JoinError::EarlierGeneration { own, refused }.into(),
            _ => error,
        }
    }

    fn record_metrics(&self, renewal_failed: bool) {
        RENEW_ERRORS.into_iter().for_each(|metric| self.metrics.add(metric, [], renewal_failed.into()));
        for (metric, keys) in [(CLIENT_TTL, &self.saved.has.agent), (SERVER_TTL, &self.saved.has.agent_server)] {
            if let Some(certificate) = keys.as_ref().and_then(|keys| tls::read(&keys.certificate).ok()) {
                let left_ns = certificate.validity.until.unix_ns.saturating_sub(Timestamp::now().unix_ns);
                self.metrics.set(metric, [], left_ns / 1_000_000_000);
            }
        }
    }

    async fn renew_if_due(&mut self) -> Result<(), AgentProcessError> {
        let is_due = Instant::now() >= self.paused_until && (needs_renewal(&self.saved.has) || self.is_incomplete());
        let answer = match if is_due { Ok(true) } else { self.check_in().await } {
            Ok(false) => return Ok(()),
            Ok(true) => self.caller.post(Role::Agent.name(), &self.request).await,
            Err(error) => Err(error),
        };
        if let Err(JoinError::Untrusted { server, .. }) = &answer {
            for hash in &self.saved.retired {
                if has_authority(server, hash).await {
                    return Err(JoinError::Retired(server.clone()).into());
                }
            }
        }
        let has = match (answer, &self.credential) {
            // The certificate expired, or its authority was retired, while the machine was off.
            (Err(error @ (JoinError::Expired | JoinError::Untrusted { .. })), Some(credential)) => {
                let token = &credential.token().await?;
                if self.saved.retired.contains(&token.hash) {
                    return Err(error.into());
                }
                let request = JoinRequest { past: self.saved.has.agent.clone(), ..self.request.clone() };
                match Caller::with_token(&self.servers, token, Role::Agent)?.post(Role::Agent.name(), &request).await {
                    // A new copy of the token is not enough: the agent reads it only at its start.
                    Err(JoinError::Foreign(_)) => return Err(error.into()),
                    answer => answer?,
                }
            }
            (answer, _) => answer?,
        };
        self.install(has).await?;
        tracing::info!("renewed this agent's certificates");
        if needs_renewal(&self.saved.has) {
            tracing::warn!(
                "new certificates already seem old; compare the clock of this machine with the servers', and {}",
                Remedy::CorrectClock
            );
        }
        if needs_renewal(&self.saved.has) || self.is_incomplete() {
            self.paused_until = Instant::now() + RETRY_DELAY;
        }
        Ok(self.check_in().await.map(drop)?)
    }

    /// Reports the certificates on disk, and returns whether the servers would issue different ones.
    async fn check_in(&mut self) -> Result<bool, JoinError> {
        let report = CheckIn {
            node: self.request.clone(),
            trust: self.saved.has.trust.clone(),
            names: self.serving_names(),
            process: self.process.clone(),
        };
        match self.caller.post("check", &report).await {
            Ok(Checked { renew, clones, stand_by }) => {
                self.handle_clones(clones, stand_by);
                Ok(renew)
            }
            // Older servers have no such path.
            Err(JoinError::Refused(_)) => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn handle_clones(&mut self, clones: Option<Clones>, stand_by: bool) {
        if self.standby.get() != stand_by {
            self.standby.set(stand_by);
            self.warned_of_clones = None;
        }
        let Some(clones) = clones else {
            self.warned_of_clones = None;
            return;
        };
        if self.warned_of_clones.is_some_and(|at| at.elapsed() < RETRY_DELAY) {
            return;
        }
        self.warned_of_clones = Some(Instant::now());
        let (node, message) = (&self.request.name, clones.describe());
        let role = if stand_by { "is a copy, and stands by" } else { "is the first, and keeps the node" };
        tracing::warn!("{node}: {message}. This machine {role}");
        // As in Kubernetes, the Events of a node have its name as their UID.
        let regarding = ObjectReference {
            api_version: Some("v1".to_owned()),
            kind: Some("Node".to_owned()),
            name: Some(node.clone()),
            uid: Some(node.clone()),
            ..ObjectReference::default()
        };
        self.recorder.record(&Note { regarding, warning: true, reason: "DuplicateNodeIdentity", message });
    }

    fn serving_names(&self) -> Vec<String> {
        let certificate = self.saved.has.agent_server.as_ref().and_then(|keys| tls::read(&keys.certificate).ok());
        certificate.map(|it| it.names).unwrap_or_default()
    }

    /// Returns whether a certificate is missing for the node's network or for its current address.
    fn is_incomplete(&self) -> bool {
        let names = self.serving_names();
        let is_named = |ip: IpAddr| names.contains(&ip.to_string()) || names.contains(&apiserver::node_alias(ip));
        self.saved.has.agent_network.is_none() || !self.request.ip.is_some_and(is_named)
    }

    async fn install(&mut self, has: JoinResponse) -> Result<(), AgentProcessError> {
        let (client, network, server) = tls_configs(&has)?;
        let mut retired = self.saved.retired.clone();
        retired.insert(public_key_hash(&self.saved.has.authority)?);
        retired.remove(&public_key_hash(&has.authority)?);
        self.saved = save_state(&self.dir, SavedState { has, retired }).await?;
        self.client.renew(&client);
        self.network.renew(&network);
        self.shared.set(&self.saved.has.authority, network_keys(&self.saved.has)?.clone());
        if let (Some(shown), Some(newer)) = (&self.server, server) {
            shown.renew(&newer);
        }
        Ok(())
    }
}

fn warn(error: &AgentProcessError) {
    match error {
        AgentProcessError::Join(JoinError::EarlierGeneration { .. } | JoinError::Retired(_)) => {
            tracing::warn!("{error}")
        }
        error => tracing::warn!(%error, "cannot confirm or renew this agent's certificates"),
    }
}

fn is_for(response: &JoinResponse, node: &str) -> bool {
    response
        .agent
        .iter()
        .flat_map(|keys| tls::read(&keys.certificate))
        .any(|it| it.subject.common_name == node_user(node))
}

fn needs_renewal(response: &JoinResponse) -> bool {
    response.agent.as_ref().is_none_or(|keys| is_old(&keys.certificate, Timestamp::now()).unwrap_or(true))
}

/// Returns the keys for the node's network, or the node's own keys if the servers predate the separate role.
fn network_keys(response: &JoinResponse) -> Result<&Keys, AgentProcessError> {
    let keys = response.agent_network.as_ref().or(response.agent.as_ref());
    Ok(keys.ok_or_else(|| JoinError::NotUnderstood("it contains no keys".to_owned()))?)
}

/// Returns the TLS settings of the agent, of its node's network, and of the agent's own server.
fn tls_configs(response: &JoinResponse) -> Result<(ClientTls, ClientTls, Option<ServerTls>), AgentProcessError> {
    let keys = response.agent.as_ref().ok_or_else(|| JoinError::NotUnderstood("it contains no keys".to_owned()))?;
    let shown = |keys: &Keys| ServerTls::new(&Pair::from(keys), &response.authority);
    let server: Option<Result<ServerTls, TlsError>> = response.agent_server.as_ref().map(shown);
    let client = |keys: &Keys| ClientTls::new(&response.authority, Some(&keys.into()));
    Ok((client(keys)?, client(network_keys(response)?)?, server.transpose()?))
}

/// Reads or creates the secret. It is durable before the first request, whose response may be lost.
async fn machine_secret(dir: &Dir) -> Result<String, AgentProcessError> {
    if let Some(secret) = read(dir, SECRET_FILE).await?.filter(|secret| !secret.is_empty()) {
        return Ok(secret);
    }
    let secret = secret();
    write(dir, SECRET_FILE, &secret).await.map(|()| secret)
}

async fn save_state(dir: &Dir, saved: SavedState) -> Result<SavedState, AgentProcessError> {
    write(dir, FILE, &serde_json::to_string(&saved).expect("texts have a form in JSON")).await.map(|()| saved)
}

async fn read(dir: &Dir, name: &str) -> Result<Option<String>, AgentProcessError> {
    files::read(dir, name)
        .await
        .map_err(|error| AgentProcessError::Io { file: format!("{}/{name}", dir.path()), error })
}

async fn write(dir: &Dir, name: &str, text: &str) -> Result<(), AgentProcessError> {
    files::replace(dir, name, text)
        .await
        .map_err(|error| AgentProcessError::Io { file: format!("{}/{name}", dir.path()), error })
}
