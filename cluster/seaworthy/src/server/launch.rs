//! Starts a server on a real machine, for both `up` and `server`.
//!
//! ```text
//! census, if just restored ─▶ keys ─▶ the store ─▶ settings, endpoints, tasks ─▶ control plane ─▶ kubeconfig, tokens
//! ```

use crate::data_dir::{DataDir, Purpose};
use crate::pki::identity::{Authority, IdentityError};
use crate::pki::keyring::Keyring;
use crate::pki::{MASTERS, renewal};
use crate::server::ServerProcessError;
use crate::server::admin::Areas;
use crate::server::admin::join::{Join, NoJoining};
use crate::server::backend::Backend;
use crate::server::backup::{Origin, Snapshots, Source};
use crate::server::control_settings::ControlSettings;
use crate::server::credential_files::CredentialFiles;
use crate::server::debug_endpoints::DebugEndpoints;
use crate::server::keys::{ClusterSecrets, Follower};
use crate::server::membership::addresses::host;
use crate::server::membership::{Census, ClusterError, KnownCluster, Stage, Tracker, neighbours, settings};
use crate::server::nodes::Nodes;
use crate::server::options::ServerOptions;
use crate::server::status::{StatusEndpoint, warn_of_authority};
use cloud::aws::Aws;
use roles::{Control, ControlConfig, ServerError, StoreHandle};
use rt::task::AbortOnDrop;
use rt::time::Timestamp;
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use store::server::{Member, MemberConfig, PeerTls, StopReason};
use tokio::sync::{Mutex, mpsc};

/// A server that is about to start.
pub(crate) struct Launch<'a> {
    pub(crate) purpose: Purpose,
    /// This server and the others, as far as they are known before the store is open.
    pub(crate) known: KnownCluster,
    /// The API servers in the flags.
    pub(crate) given: Vec<String>,
    pub(crate) stage: Stage,
    pub(crate) store: MemberConfig,
    /// The reason why the member does not listen for others although it should.
    pub(crate) closed: Option<String>,
    /// A non-fatal configuration error.
    pub(crate) problem: Option<String>,
    /// Address on which the API server listens.
    pub(crate) listen: SocketAddr,
    /// Additional names and addresses by which clients reach it.
    pub(crate) names: Vec<String>,
    /// Address at which pods reach it.
    pub(crate) advertise: Option<IpAddr>,
    /// Path of the administrator's kubeconfig.
    pub(crate) kubeconfig: &'a str,
    pub(crate) options: &'a ServerOptions,
}

/// A running server with its background tasks. Dropping it stops them at once, like a kill.
pub(crate) struct Launched {
    tasks: Vec<AbortOnDrop<()>>,
    /// Receives fatal errors from background tasks.
    failures: (mpsc::Sender<ClusterError>, Mutex<mpsc::Receiver<ClusterError>>),
    control: Control,
    pub(crate) backend: Backend,
    pub(crate) shared: ClusterSecrets,
    // Dropped last, because it holds the lock.
    pub(crate) data: DataDir,
}

impl Launch<'_> {
    /// Starts the server. When this returns, it listens, but the cluster may still have to elect a leader.
    ///
    /// # Errors
    /// Nothing runs if this fails.
    pub(crate) async fn start(mut self, data: DataDir) -> Result<Launched, ServerProcessError> {
        if self.stage == Stage::StoreLost && self.known.others.is_empty() && self.options.etcd.is_none() {
            return Err(ClusterError::StoreMissing(data.dir.path().to_owned()).into());
        }
        if !self.stage.is_provisional() && !Keyring::is_in(&data.dir).await? {
            return Err(IdentityError::Lost(data.dir.path().to_owned()).into());
        }
        if std::mem::take(&mut self.known.is_unchecked) {
            self.check_succession(data.dir.path()).await?;
        }
        let aws = match &self.options.aws {
            Some(settings) => Some((settings, Aws::connect(settings.client.clone()).await?)),
            None => None,
        };
        let now = Timestamp::now();
        let others: Vec<String> = self.known.others.iter().map(|server| server.api.clone()).collect();
        let shared = ClusterSecrets::open(&data.dir, self.options.encryption_key_file.as_deref(), &others, now).await?;
        let credentials = CredentialFiles {
            dir: data.dir.clone(),
            kubeconfig: self.kubeconfig.to_owned(),
            api_server: self.known.own.api.clone(),
        };

        let quota_bytes = MemberConfig::quota(self.options.quota_bytes);
        self.known.highest_quota_bytes = self.known.highest_quota_bytes.max(quota_bytes);
        let backend = self.backend(&data, &shared, now).await?;
        let (tracker, sole) = self.track(&backend, &data).await?;
        let mut control = self.control_config(&shared, backend.store(), &tracker.known(), sole, now)?;

        let mut areas = Areas::default();
        if self.purpose == Purpose::Server {
            let nodes = Nodes { store: backend.store(), authority: shared.authority.clone(), api: control.api.clone() };
            areas.add("nodes", nodes.clone());
            areas.add("join", Join { shared: shared.clone(), nodes, pods: tracker.known().ranges.pods });
        } else {
            areas.add("join", NoJoining);
            areas.add("nodes", NoJoining);
        }
        areas.add("members", tracker.clone());

        let keys = Follower::new(shared.clone(), backend.store(), credentials.clone());
        areas.add("keys", keys.clone());
        let encryption = control.api.encryption.clone();

        let mut tasks = vec![rt::task::spawn("certificates", renewal::run(shared.authority.clone())).abort_on_drop()];
        tasks.extend(
            aws.as_ref().and_then(|(settings, aws)| settings.equip(aws, &mut control, backend.store(), &mut areas)),
        );
        let bucket = aws.as_ref().and_then(|(settings, aws)| Some((settings.bucket.as_ref()?, aws)));
        tasks.extend(bucket.map(|(bucket, aws)| bucket.publish(aws, backend.store(), shared.clone(), &mut areas)));
        let bucket = bucket.map(|(bucket, aws)| aws.bucket(&bucket.name));

        let tls_names = self.names.iter().filter(|name| *name != host(&self.known.own.api)).cloned().collect();
        let origin = Origin { is_up: self.purpose == Purpose::Up, server: self.known.own, ranges: self.known.ranges };
        let source = Source { store: backend.store(), shared: shared.clone(), origin };
        let snapshots = Snapshots::new(source, self.options.snapshots.clone());
        tasks.push(snapshots.schedule(bucket));
        areas.add("snapshot", snapshots);

        tasks.push(rt::task::spawn("authority", warn_of_authority(areas.clone())).abort_on_drop());

        // Added last, because it reports on the other areas.
        let tls = shared.authority.client("seaworthy-status", Some(MASTERS), now)?;
        let watching = neighbours::watch(tracker.clone(), self.given, tls.clone());
        tasks.push(rt::task::spawn("neighbours", watching).abort_on_drop());
        let failures = control.api.failures.clone();
        let status = StatusEndpoint {
            tracker: tracker.clone(),
            areas: areas.clone(),
            tls,
            stall: control.stall.clone(),
            failures: failures.clone(),
            tls_names,
        };
        areas.add("status", status);
        DebugEndpoints::add_to(&mut control, backend.store(), areas);

        // The control plane of a sole server waits for its store.
        let control = tokio::select! {
            biased;
            control = Control::start(control, backend.store()) => control.map_err(ServerError::from)?,
            error = backend.stopped() => return Err(error),
        };
        credentials.write(&shared).await?;
        tasks.push(rt::task::supervise("keys", move || keys.clone().run(encryption.clone(), failures.clone())));
        let (sender, receiver) = mpsc::channel(1);
        let mut launched = Launched { tasks, failures: (sender, Mutex::new(receiver)), control, backend, shared, data };
        launched.guard("roster", tracker.follow());
        Ok(launched)
    }

    /// Checks that the cluster from which a directory was restored or recovered is not running.
    async fn check_succession(&self, dir: &str) -> Result<(), ServerProcessError> {
        let authority = Authority::existing(dir).await?;
        let mut addresses: BTreeSet<String> = self.known.relatives.iter().chain(&self.given).cloned().collect();
        // A snapshot does not list the servers that joined after it, but they keep calling this one.
        if let Some(listen) = self.store.listen_peer.as_ref().filter(|_| self.options.etcd.is_none()) {
            let callers = store::server::callers(listen, &self.peer_tls(&authority, Timestamp::now())?).await;
            addresses.extend(callers.into_iter().map(|caller| caller.client));
        }
        match Census::take(addresses, &authority).await?.obstacle() {
            Some(obstacle) => Err(ClusterError::StillRuns { dir: dir.to_owned(), obstacle }.into()),
            None => Ok(()),
        }
    }

    /// Checks that the store belongs to the directory, and records its roster. Also returns whether the server is the
    /// whole cluster.
    async fn track(&self, backend: &Backend, data: &DataDir) -> Result<(Tracker, bool), ServerProcessError> {
        let (known, closed, problem) = (self.known.clone(), self.closed.clone(), self.problem.clone());
        let settings = settings::of(known.ranges, self.options);
        let tracker = Tracker::new(backend.store(), data.dir.clone(), known, closed, problem, settings);
        tracker.update().await?;
        data.dedicate(self.purpose).await?;
        let sole = tokio::select! {
            biased;
            error = backend.stopped() => return Err(error),
            sole = tracker.is_sole() => sole,
        };
        tracker.update().await?;
        Ok((tracker, sole))
    }

    async fn backend(
        &self,
        data: &DataDir,
        shared: &ClusterSecrets,
        now: Timestamp,
    ) -> Result<Backend, ServerProcessError> {
        if let Some(etcd) = self.options.etcd.clone() {
            let keyring = shared.keyring();
            return Backend::on_etcd(etcd, data.dir.clone(), &self.known.own, self.stage, &keyring, self.store.format)
                .await;
        }
        let mut store = self.store.clone();
        // The store's clients are the API servers, each in the process of its member.
        store.listen_client = None;
        store.may_found = self.stage == Stage::Founding;
        store.set_quota(self.options.quota_bytes);
        store.peer_tls = self.peer_tls(&shared.authority, now)?;
        store.validate().map_err(|error| ServerProcessError::Config(error.to_string()))?;
        Ok(Backend::Embedded(Member::start(store).await.map_err(ServerError::from)?))
    }

    fn peer_tls(&self, authority: &Authority, now: Timestamp) -> Result<PeerTls, ServerProcessError> {
        Ok(authority.peer(&self.known.own.name, &[host(&self.known.own.peer).to_owned()], now)?)
    }

    fn control_config(
        &self,
        shared: &ClusterSecrets,
        store: StoreHandle,
        known: &KnownCluster,
        sole: bool,
        now: Timestamp,
    ) -> Result<ControlConfig, ServerProcessError> {
        let settings = ControlSettings {
            name: &self.known.own.name,
            listen: self.listen,
            names: &self.names,
            api_servers: known.api_servers(),
            pods: known.ranges.pods,
            services: known.ranges.services,
            sole,
            advertise: self.advertise,
            admission_plugins: self.options.admission_plugins,
            build: self.options.build.clone(),
        };
        let mut control = settings.config(shared, store, now)?;
        // The rest of the open files is for the store, and for the server's own clients.
        control.api.max_connections = control.api.max_connections.min(rt::open_files_limit() as usize / 4 * 3);
        control.api.audit = self.options.audit.clone();
        control.api.oidc = self.options.oidc.clone();
        control.api.tokens.set_issuer(self.options.issuer.clone());
        control.disabled = self.options.disabled.clone();
        control.failover = self.options.failover.clone();
        // The roster lacks these if they differ from the addresses that others dial.
        let ports = self.store.listen_peer.as_deref().and_then(roles::port).into_iter().chain([self.listen.port()]);
        control.controllers.server_ports.set(ports.collect());
        control.controllers.ingress_hostname.clone_from(&self.options.ingress_hostname);
        control.scheduler = self.options.scheduler.clone();
        if let Some(most) = self.options.max_requests_in_flight {
            control.api.max_requests_in_flight = most;
        }
        Ok(control)
    }
}

impl Launched {
    /// Runs a task whose error is a failure of the server.
    pub(crate) fn guard(
        &mut self,
        name: &'static str,
        task: impl Future<Output = Result<(), ClusterError>> + Send + 'static,
    ) {
        let failures = self.failures.0.clone();
        let guard = async move {
            if let Err(error) = task.await {
                drop(failures.send(error).await);
            }
        };
        self.tasks.push(rt::task::spawn(name, guard).abort_on_drop());
    }

    /// Stops gracefully: hands leadership over and gives pending requests a moment to finish.
    pub(crate) async fn shutdown(&self) -> StopReason {
        self.control.shutdown().await;
        self.backend.shutdown().await
    }

    /// Waits until the server cannot continue, and returns the reason. Cancel safe.
    pub(crate) async fn failed(&self) -> ServerProcessError {
        let mut failures = self.failures.1.lock().await;
        tokio::select! {
            biased;
            error = self.backend.stopped() => error,
            Some(error) = failures.recv() => error.into(),
        }
    }
}

impl std::fmt::Debug for Launched {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Launched").field("data", &self.data).finish_non_exhaustive()
    }
}
