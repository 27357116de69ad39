//! An Ingress controller: HTTP and TLS from outside to the endpoints of Services.
//!
//! ```text
//! API server ──informers──▶ table (pure) ──routes, certificates──┐
//!                                                                ▼
//! client ──HTTP/1.1, HTTP/2, TLS──▶ ports 80 and 443 of a node ──▶ proxy ──HTTP/1.1, HTTP/2──▶ pod
//! ```
//!
//! It serves the Ingresses of the class `seaworthy`; see [`api::ingress`]. While the API server is down, it keeps
//! serving the last known state. Each problem of an Ingress is reported in an Event on it, and the rest of it keeps
//! working.
//!
//! Annotations with the prefix `nginx.ingress.kubernetes.io/` that it honours:
//!
//! | annotation | values |
//! |---|---|
//! | `ssl-redirect` | `"false"` serves plain requests to hosts with TLS |
//! | `force-ssl-redirect` | `"true"` redirects all plain requests |
//! | `backend-protocol` | `HTTP`, `HTTPS`, `GRPC`, `GRPCS`; by default the Service's `appProtocol` decides |
//! | `proxy-body-size` | maximum size of a request body, such as `8m`; there is no limit by default |
//! | `proxy-read-timeout` | seconds within which the pod begins its response; 300 by default |
//! | `use-regex` | `"true"` makes paths regular expressions, as does `rewrite-target` |
//! | `rewrite-target` | path sent to pods, in which `$1` to `$9` are the groups of the rule's path |
//! | `whitelist-source-range`, `allowlist-source-range` | comma-separated addresses and ranges of clients |
//!
//! Others that match the built-in behavior, such as `proxy-buffering`, are accepted. An Ingress with an unsupported
//! annotation of nginx, Traefik or HAProxy that may restrict access, such as `auth-url`, denies all requests.
//!
//! **Limits:** no Services of type `ExternalName`. A non-idempotent request, such as a POST, fails with 502 if its pod
//! closes the connection without a response.

mod access;
mod follow;
mod notices;
mod proxy;
mod server;
mod table;

use client::Client;
use follow::Follower;
use proxy::Proxy;
use rt::net::Range;
use rt::task::BoxFuture;
use rt::watch;
use server::{Port, Stop};
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// Grace period for requests in progress when the controller stops, as in ingress-nginx.
pub const DRAIN_FOR: Duration = Duration::from_secs(240);
/// Grace period when the controller is disabled. It cannot be enabled again meanwhile.
const DISABLE_GRACE_PERIOD: Duration = Duration::from_secs(25);

/// Configuration of a node's Ingress controller.
pub struct IngressConfig {
    /// Address for HTTP.
    pub http: SocketAddr,
    /// Address for HTTPS.
    pub https: SocketAddr,
    pub trusted: TrustedProxies,
    /// Sets [`api::ingress::PACKET_MARK`] on packets to pods, which needs `CAP_NET_ADMIN`.
    pub marks_packets: bool,
    /// Counts the requests.
    pub metrics: telemetry::Registry,
    /// File that gets a line of JSON for each request.
    pub access_log: Option<String>,
    /// Processes that this one replaces, and whose sockets it shares.
    pub predecessors: Vec<u32>,
    /// Nodes that this one cannot reach. Their pods get requests only if there are no others.
    pub avoided: rt::Live<std::collections::BTreeSet<String>>,
    /// Completes when the controller should stop. It then finishes the requests in progress.
    pub until: BoxFuture<'static, ()>,
    /// The view in which the controller publishes the addresses that it serves.
    pub view: Arc<IngressView>,
}

impl IngressConfig {
    /// Returns the configuration of a controller that runs forever.
    pub fn new(http: SocketAddr, https: SocketAddr) -> Self {
        Self {
            http,
            https,
            trusted: TrustedProxies::default(),
            marks_packets: false,
            metrics: telemetry::Registry::default(),
            access_log: None,
            predecessors: Vec::new(),
            avoided: rt::Live::default(),
            until: Box::pin(std::future::pending()),
            view: Arc::default(),
        }
    }
}

/// The proxies and load balancers that are trusted to report their clients' addresses.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TrustedProxies {
    /// Peers whose `X-Forwarded-*` headers are trusted.
    pub headers: Vec<Range>,
    /// Peers that may begin a connection with a PROXY header.
    pub proxy_protocol: Vec<Range>,
}

/// The addresses at which a controller serves.
#[derive(Debug, Default)]
pub struct IngressView {
    open: watch::Sender<[Option<SocketAddr>; 2]>,
    has_started: AtomicBool,
}

impl IngressView {
    /// Returns whether the controller has listed all Ingresses, and has taken over the ports that its predecessors can
    /// share.
    pub fn has_started(&self) -> bool {
        self.has_started.load(Ordering::Relaxed)
    }

    /// Waits until both ports are open, and returns the HTTP and the HTTPS address.
    pub async fn opened(&self) -> (SocketAddr, SocketAddr) {
        let mut receiver = self.open.subscribe();
        loop {
            if let [Some(http), Some(https)] = *receiver.borrow_and_update() {
                return (http, https);
            }
            // The sender is in `self`.
            let _ = receiver.changed().await;
        }
    }
}

/// Serves Ingresses until `config.until` completes, and then finishes the requests in progress, for at most
/// [`DRAIN_FOR`]. If the future is dropped, all connections are closed.
///
/// The ports open as soon as the caches are filled. A port that is in use is reported and retried, while
/// the other one is served. Both are closed while the cluster has disabled the controller.
pub fn run(config: IngressConfig, client: Client) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let IngressConfig {
            http,
            https,
            trusted,
            marks_packets,
            metrics,
            access_log,
            predecessors,
            avoided,
            mut until,
            view,
        } = config;
        let (access, logging) = access::Access::new(&metrics, access_log);
        let proxy = Arc::new(Proxy::new(https.port(), trusted, marks_packets, access));
        let follower = tokio::select! {
            biased;
            () = &mut until => return,
            follower = Follower::start(client, proxy.clone(), avoided) => follower,
        };
        let (tls, mut disabled) = (follower.tls(), follower.disabled());
        let mut listeners = [None, None];
        if !*disabled.borrow_and_update() {
            for (listener, address) in listeners.iter_mut().zip([http, https]) {
                *listener = rt::net::TcpListener::bind_or_share(address, &predecessors).await.ok();
            }
        }
        view.has_started.store(true, Ordering::Relaxed);
        let serve = async {
            while wait_for_switch(&mut disabled, false, &mut until).await {
                let (stopping, stopped) = watch::channel(None);
                let [http_listener, https_listener] = std::mem::take(&mut listeners);
                let plain = Port { proxy: proxy.clone(), tls: None };
                let secured = Port { proxy: proxy.clone(), tls: Some(tls.clone()) };
                let plain = plain.run(http, http_listener, Stop(stopped.clone()), |address| {
                    view.open.send_modify(|open| open[0] = Some(address));
                });
                let secured = secured.run(https, https_listener, Stop(stopped), |address| {
                    proxy.set_https_port(address.port());
                    view.open.send_modify(|open| open[1] = Some(address));
                });
                let stop = async {
                    let goes_on = wait_for_switch(&mut disabled, true, &mut until).await;
                    view.open.send_replace([None; 2]);
                    stopping.send_replace(Some(if goes_on {
                        DISABLE_GRACE_PERIOD
                    } else {
                        rt::knobs::timer("Ingress drain", DRAIN_FOR)
                    }));
                    goes_on
                };
                if !tokio::join!(stop, plain, secured).0 {
                    break;
                }
            }
        };
        tokio::select! {
            biased;
            () = serve => {}
            () = follower.run() => {}
            () = logging => {}
        }
    })
}

/// Waits until `switch` has the value `to`. Returns false if `until` completes first.
async fn wait_for_switch(switch: &mut watch::Receiver<bool>, to: bool, until: &mut BoxFuture<'static, ()>) -> bool {
    tokio::select! {
        biased;
        () = until => false,
        reached = switch.wait_for(|value| *value == to) => reached.is_ok(),
    }
}
