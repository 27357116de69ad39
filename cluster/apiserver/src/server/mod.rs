//! The server: accepts connections, runs each in a task (see [`connection`]), and runs the background tasks.

mod cluster;
mod connection;
mod entry;
pub mod handler;
mod recorder;
mod writes;

use crate::access::server_names;
use crate::config::Config;
use crate::core::Core;
use crate::identity::auth::{Authenticator, Authorizer};
use crate::request::extension::Extension;
use crate::storage::history;
use crate::storage::store::Store;
use crate::view::ApiServerView;
use crate::{advertise, aggregation, bootstrap, reconcilers};
use rt::net::{Clients, TcpListener};
use rt::task::{AbortOnDrop, BoxFuture};
use rt::time::{Instant, sleep, timeout};
use rt::{lock, watch};
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{fmt, io};
use tokio::sync::Notify;

/// Delay after an error in accepting a connection, such as too many open files.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Time that a graceful shutdown waits for requests in progress: somewhat more than the store takes for one.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(6);

type MakeExtension = Box<dyn FnOnce(&Arc<Core>) -> Option<Arc<dyn Extension>> + Send>;

/// A running API server. Dropping it stops it at once.
pub struct ApiServer {
    core: Arc<Core>,
    address: SocketAddr,
    closing: Arc<Closing>,
    accept: Mutex<Option<AbortOnDrop<()>>>,
    bootstrapped: watch::Receiver<bool>,
    advertising: Mutex<Option<AbortOnDrop<()>>>,
    _tasks: Vec<AbortOnDrop<()>>,
}

/// The reason why an API server cannot start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The server cannot listen on its address.
    #[error("cannot listen on {address}: {error}; choose another address, or stop the program that uses it")]
    Listen {
        /// Address from the configuration.
        address: String,
        error: io::Error,
    },
    /// The audit log cannot be written.
    #[error(
        "cannot write the audit log {path}: {error}; set --audit-log-path to a regular file that this user may write"
    )]
    AuditLog {
        /// Path from the configuration.
        path: String,
        error: io::Error,
    },
}

/// Signal that the server stops.
#[derive(Debug, Default)]
pub(crate) struct Closing {
    begun: AtomicBool,
    news: Notify,
}

impl ApiServer {
    /// Starts a server. It listens when this returns, but the store may still have to elect a leader.
    ///
    /// # Errors
    /// The server cannot listen, or write its audit log. Nothing is left running.
    pub fn start(
        config: Config,
        store: Arc<dyn Store>,
        authenticator: Arc<dyn Authenticator>,
        authorizer: Arc<dyn Authorizer>,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Self::start_extended(config, store, authenticator, authorizer, Box::new(|_| None))
    }

    /// Starts a server that also has a handler for paths that the API does not know. `extension` is called before the
    /// first request is accepted.
    ///
    /// # Errors
    /// As [`Self::start`].
    pub fn start_extended(
        config: Config,
        store: Arc<dyn Store>,
        authenticator: Arc<dyn Authenticator>,
        authorizer: Arc<dyn Authorizer>,
        extension: MakeExtension,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            if let Some(file) = config.audit.as_ref().and_then(|audit| audit.file.as_ref()) {
                file.prepare().await.map_err(|error| StartError::AuditLog { path: file.path.clone(), error })?;
            }
            let listen = config.listen.clone();
            let failed = |error| StartError::Listen { address: listen.clone(), error };
            let listener = TcpListener::bind(&listen).await.map_err(failed)?;
            let address = listener.local_addr().map_err(failed)?;
            let second = match config.listen_too {
                Some(ip) => {
                    let listen = SocketAddr::from((ip, address.port())).to_string();
                    let bound = TcpListener::bind(&listen).await;
                    Some(bound.map_err(|error| StartError::Listen { address: listen, error })?)
                }
                None => None,
            };
            let core = Arc::new(Core::new(config, store, authenticator, authorizer));
            if let Some(extension) = extension(&core) {
                core.extension.get_or_init(|| extension);
            }
            let closing = Arc::new(Closing::default());
            let mut tasks = background(&core);
            let front = Listener { core: Arc::clone(&core), closing: Arc::clone(&closing), started: Instant::now() };
            let accept = async move {
                match second {
                    Some(second) => drop(tokio::join!(front.clone().run(listener), front.run(second))),
                    None => front.run(listener).await,
                }
            };
            let accept = rt::task::spawn("api-accept", accept).abort_on_drop();
            let (made, bootstrapped) = watch::channel(!core.config.bootstrap);
            if core.config.bootstrap {
                let core = Arc::clone(&core);
                let port = address.port();
                let make = async move {
                    bootstrap::run(&core, port).await;
                    made.send_replace(true);
                    bootstrap::keep(&core, port).await;
                };
                tasks.push(rt::task::spawn("api-bootstrap", make).abort_on_drop());
            }
            let advertising = core.config.advertise.map(|ip| {
                let core = Arc::clone(&core);
                let advertise = async move { advertise::run(&core, ip, address.port()).await };
                rt::task::spawn("api-advertise", advertise).abort_on_drop()
            });
            tracing::info!(%address, "API server started");
            Ok(Self {
                core,
                address,
                closing,
                accept: Mutex::new(Some(accept)),
                bootstrapped,
                advertising: Mutex::new(advertising),
                _tasks: tasks,
            })
        })
    }

    /// Returns the address that it listens on.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Waits until the built-in objects exist, if this server has to create them.
    pub fn bootstrapped(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            // An error means that the server is gone.
            let _ = self.bootstrapped.clone().wait_for(|made| *made).await;
        })
    }

    /// Returns a view of the server's counters and queues.
    pub fn view(&self) -> ApiServerView {
        self.core.view()
    }

    /// Returns the number of requests that it has served.
    pub fn total_requests(&self) -> u64 {
        self.core.counters.total()
    }

    /// Returns the state that serves requests, for use without sockets.
    pub fn core(&self) -> &Arc<Core> {
        &self.core
    }

    /// Stops gracefully: accepts no more requests, ends long-running ones such as watches and terminals, and waits a
    /// few seconds at most for the others. The port is free when this returns.
    pub fn shutdown(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.closing.begun.store(true, Ordering::Release);
            self.closing.news.notify_waiters();
            self.core.hub.end();
            self.core.closing.send_replace(true);
            let advertising = lock(&self.advertising).take();
            if let (Some(task), Some(ip)) = (advertising, self.core.config.advertise) {
                drop(task);
                advertise::withdraw(&self.core, ip, self.address.port()).await;
            }
            let accept = lock(&self.accept).take();
            if let Some(accept) = accept {
                let _ = accept.await;
            }
            if let Some(log) = &self.core.audit {
                log.flush().await;
            }
        })
    }
}

impl fmt::Debug for ApiServer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ApiServer").field("address", &self.address).finish_non_exhaustive()
    }
}

/// Starts the tasks that every server has, whether it listens or not: distribution of changes to watches, compaction,
/// and the statuses of the objects that extend the API.
pub fn background(core: &Arc<Core>) -> Vec<AbortOnDrop<()>> {
    let supervise = |name, run: for<'a> fn(&'a Arc<Core>) -> BoxFuture<'a, ()>| {
        let core = Arc::clone(core);
        rt::task::supervise(name, move || {
            let core = Arc::clone(&core);
            async move { run(&core).await }
        })
    };
    let mut tasks = vec![
        supervise("api-hub", |core| Box::pin(core.hub.run(&*core.store, &core.facts))),
        supervise("api-compactor", |core| {
            Box::pin(history::compact_by_age(&*core.store, core.config.history, core.jobs()))
        }),
        supervise("api-space", |core| Box::pin(history::compact_for_room(&*core.store, core.jobs()))),
        supervise("api-messages", |core| Box::pin(core.messages.expire(core.jobs()))),
        supervise("api-definitions", |core| Box::pin(reconcilers::definitions::run(core))),
        supervise("api-policies", |core| Box::pin(reconcilers::policy_status::run(core))),
        supervise("api-services", |core| Box::pin(aggregation::availability::run(core))),
    ];
    if core.config.history.is_some() {
        tasks.push(supervise("api-history", |core| Box::pin(history::compact_by_size(&*core.store, core.jobs()))));
    }
    if !core.config.names.is_empty() {
        tasks.push(supervise("api-names", |core| Box::pin(server_names::publish(&*core.store, &core.config.names))));
    }
    if let Some(log) = core.audit.clone() {
        tasks.push(rt::task::supervise("api-audit", move || {
            let log = Arc::clone(&log);
            async move { log.run().await }
        }));
    }
    if core.oidc.is_some() {
        let core = Arc::clone(core);
        let fetch = async move {
            if let Some(provider) = &core.oidc {
                provider.run().await;
            }
        };
        tasks.push(rt::task::spawn("api-oidc", fetch).abort_on_drop());
    }
    tasks
}

/// State that every connection needs.
#[derive(Clone)]
pub(crate) struct Listener {
    pub(crate) core: Arc<Core>,
    pub(crate) closing: Arc<Closing>,
    pub(crate) started: Instant,
}

impl Closing {
    /// Waits until the server stops.
    pub(crate) async fn wait(&self) {
        // Register before checking the flag, so that no notification in between is missed.
        let news = self.news.notified();
        if !self.begun.load(Ordering::Acquire) {
            news.await;
        }
    }
}

/// Time for which a refused connection counts as a problem.
const REFUSAL_EXPIRY: Duration = Duration::from_secs(30);

impl Listener {
    /// Accepts clients until the server stops, then waits for the connections in progress.
    async fn run(self, listener: TcpListener) {
        let limit = self.core.config.max_connections;
        let mut clients = Clients::new(limit);
        let attempts = self.core.config.failures.attempts("accept all connections from");
        let attempts = attempts.with_patience(Duration::ZERO).with_expiry(REFUSAL_EXPIRY);
        let why = format!("{limit} are open; stop the clients that hold them, or raise a low limit of open files");
        loop {
            let accepted = tokio::select! {
                biased;
                () = self.closing.wait() => break,
                accepted = listener.accept() => accepted,
            };
            match accepted {
                Ok((stream, peer)) => {
                    let serve = || rt::task::spawn("api-connection", connection::serve(self.clone(), stream, peer));
                    if let Some(client) = clients.admit(peer.ip(), || serve().abort_on_drop()) {
                        attempts.failed(&client.to_string(), &why);
                    }
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept client connections");
                    sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        }
        drop(listener);
        if timeout(SHUTDOWN_TIMEOUT, clients.ended()).await.is_err() {
            mark::sometimes!("API server stopped with requests under way");
        }
    }
}
