//! Starts a [`Server`] on a real machine, for both `up` and `server`.
//!
//! ```text
//! keys ─▶ the store's member ─▶ settings, endpoints, background tasks ─▶ control plane ─▶ kubeconfig, tokens
//! ```

use crate::addresses::PodRange;
use crate::admin::join::Join;
use crate::control::ControlConfig;
use crate::control_settings::ControlSettings;
use crate::credential_files::CredentialFiles;
use crate::data_dir::{DataDir, Purpose};
use crate::keys::{ClusterSecrets, Follower};
use crate::membership::KnownCluster;
use crate::options::ServerOptions;
use crate::process_error::ProcessError;
use crate::processes::host;
use crate::renewal;
use crate::server::{Server, ServerError};
use apiserver::ServiceCidr;
use rt::task::AbortOnDrop;
use rt::time::Timestamp;
use std::net::{IpAddr, SocketAddr};
use store::server::{Local, Member, MemberConfig};

/// A server that is about to start.
pub(crate) struct Launch<'a> {
    pub(crate) purpose: Purpose,
    /// This server and the others, as far as they are known before the store is open.
    pub(crate) known: KnownCluster,
    pub(crate) store: MemberConfig,
    /// Address on which the API server listens.
    pub(crate) listen: SocketAddr,
    /// Further names and addresses by which clients reach it.
    pub(crate) names: Vec<String>,
    /// Address at which pods reach it.
    pub(crate) advertise: Option<IpAddr>,
    pub(crate) pods: PodRange,
    pub(crate) services: ServiceCidr,
    /// Path of the administrator's kubeconfig.
    pub(crate) kubeconfig: &'a str,
    pub(crate) options: &'a ServerOptions,
}

/// A running server with its background tasks. Dropping it stops them at once, like a kill.
#[derive(Debug)]
pub(crate) struct Launched {
    _tasks: Vec<AbortOnDrop<()>>,
    pub(crate) server: Server,
    pub(crate) shared: ClusterSecrets,
    // Dropped last, because it holds the lock.
    pub(crate) data: DataDir,
}

impl Launch<'_> {
    /// Starts the server. When this returns, it listens, but the cluster may still have to elect a leader.
    ///
    /// # Errors
    /// Nothing runs if this fails.
    pub(crate) async fn start(self, data: DataDir) -> Result<Launched, ProcessError> {
        let now = Timestamp::now();
        let others: Vec<String> = self.known.others.iter().map(|server| server.api.clone()).collect();
        let shared = ClusterSecrets::open(&data.dir, self.options.encryption_key_file.as_deref(), &others, now).await?;
        let credentials = CredentialFiles {
            dir: data.dir.clone(),
            kubeconfig: self.kubeconfig.to_owned(),
            api_server: self.known.own.api.clone(),
        };

        let member = Member::start(self.store_config(&shared, now)?).await.map_err(ServerError::from)?;
        self.known.write(&data.dir).await?;
        let mut control = self.control_config(&shared, member.local(), now)?;

        if self.purpose == Purpose::Server {
            control.areas.add("join", Join { shared: shared.clone(), servers: self.known.api_servers() });
        }

        let keys = Follower::new(shared.clone(), member.local(), credentials.clone());
        control.areas.add("keys", keys.clone());

        let mut tasks = vec![rt::task::spawn("certificates", renewal::run(shared.authority.clone())).abort_on_drop()];

        let server = Server::on(member, Some(control)).await?;
        credentials.write(&shared).await?;
        tasks.push(rt::task::supervise("keys", move || keys.clone().run()));
        Ok(Launched { _tasks: tasks, server, shared, data })
    }

    fn store_config(&self, shared: &ClusterSecrets, now: Timestamp) -> Result<MemberConfig, ProcessError> {
        let (own, mut store) = (&self.known.own, self.store.clone());
        // The store's clients are the API servers, each in the process of its member.
        store.listen_client = None;
        store.quota_bytes = self.options.quota_bytes.unwrap_or(store.quota_bytes);
        store.peer_tls = shared.authority.peer(&own.name, &[host(&own.peer).to_owned()], now)?;
        store.validate().map_err(|error| ProcessError::Config(error.to_string()))?;
        Ok(store)
    }

    fn control_config(
        &self,
        shared: &ClusterSecrets,
        store: Local,
        now: Timestamp,
    ) -> Result<ControlConfig, ProcessError> {
        let settings = ControlSettings {
            name: &self.known.own.name,
            listen: self.listen,
            names: &self.names,
            api_servers: self.known.api_servers(),
            pods: self.pods,
            services: self.services,
            sole: self.known.others.is_empty(),
            advertise: self.advertise,
            admission_plugins: self.options.admission_plugins,
            build: self.options.build.clone(),
        };
        let mut control = settings.config(shared, store, now)?;
        control.api.audit = self.options.audit.clone();
        control.api.oidc = self.options.oidc.clone();
        control.scheduler = self.options.scheduler.clone();
        if let Some(most) = self.options.max_requests_in_flight {
            control.api.max_requests_in_flight = most;
        }
        Ok(control)
    }
}
