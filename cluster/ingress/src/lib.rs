//! An Ingress controller: HTTP and TLS from outside to the endpoints of Services.
//!
//! ```text
//! API server ──informers──▶ table (pure) ──routes, certificates──┐
//!                                                                ▼
//! client ──HTTP/1.1, HTTP/2, TLS──▶ ports 80 and 443 of a node ──▶ proxy ──HTTP/1.1──▶ pod
//! ```
//!
//! It serves the Ingresses of the class `seaworthy`; see [`api::ingress`]. While the API server is away, it goes on with
//! what it knows. Everything that is wrong with an Ingress is told by an Event on it, and the rest of it works.
//!
//! Annotations with the prefix `nginx.ingress.kubernetes.io/` that it honours:
//!
//! | annotation | values |
//! |---|---|
//! | `ssl-redirect`, `force-ssl-redirect` | `"false"` serves plain requests to hosts with TLS; `"true"` of the latter redirects them all |
//! | `backend-protocol` | `HTTP`, `HTTPS` |
//! | `proxy-body-size` | largest body of a request, such as `8m`; there is no limit by default |
//! | `proxy-read-timeout` | seconds within which the pod begins its response; 300 by default |
//! | `rewrite-target` | path that pods get, in which `$2` or `$1` stands for what `(/\|$)(.*)` or `/(.*)` at the end of the rule's path matches |
//! | `whitelist-source-range`, `allowlist-source-range` | addresses and ranges of clients, with commas between them |
//!
//! Others that ask for what is so anyway, such as `proxy-buffering`, are accepted. An Ingress with one that keeps clients
//! out and is not supported, such as `auth-url`, refuses everybody.
//!
//! **Limits:** HTTP/1.1 to pods, and so no gRPC; no regular expressions in paths; no Services of type `ExternalName`; the
//! address of a load balancer in front of the nodes counts as that of the client. A request that must not be repeated,
//! such as a POST, fails with 502 if its pod ends the connection without an answer.

mod follow;
mod notices;
mod proxy;
mod server;
mod table;

use client::Client;
use follow::Follower;
use proxy::Proxy;
use rt::task::BoxFuture;
use server::{Port, Stop};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::watch;

/// Configuration of a node's Ingress controller.
pub struct IngressConfig {
    /// Address for HTTP.
    pub http: SocketAddr,
    /// Address for HTTPS.
    pub https: SocketAddr,
    /// Name of the node, for Events.
    pub node: String,
    /// Completes when the controller is to end. It then finishes the requests in progress.
    pub until: BoxFuture<'static, ()>,
    /// The view in which the controller publishes the addresses that it serves.
    pub view: Arc<IngressView>,
}

impl IngressConfig {
    /// Returns the configuration of a controller that runs for ever.
    pub fn new(http: SocketAddr, https: SocketAddr) -> Self {
        Self { http, https, node: String::new(), until: Box::pin(std::future::pending()), view: Arc::default() }
    }
}

/// The addresses at which a controller serves.
#[derive(Debug, Default)]
pub struct IngressView(watch::Sender<[Option<SocketAddr>; 2]>);

impl IngressView {
    /// Waits until both ports are open, and returns their addresses: that of HTTP and that of HTTPS.
    pub async fn opened(&self) -> (SocketAddr, SocketAddr) {
        let mut receiver = self.0.subscribe();
        loop {
            if let [Some(http), Some(https)] = *receiver.borrow_and_update() {
                return (http, https);
            }
            // The sender is in `self`.
            let _ = receiver.changed().await;
        }
    }
}

/// Serves Ingresses until `config.until` completes, and then finishes the requests in progress, which takes 25 s at most.
/// If the future is dropped, all connections are cut.
///
/// The ports open as soon as the API server has answered for the first time. A port that is in use is reported and tried
/// again, while the other one is served.
pub fn run(config: IngressConfig, client: Client) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let IngressConfig { http, https, node, until, view } = config;
        let (stopping, stopped) = watch::channel(false);
        let stop = Stop(stopped);
        let proxy = Arc::new(Proxy::new(https.port()));
        let serve = async {
            let follower = tokio::select! {
                biased;
                () = stop.wait() => return,
                follower = Follower::start(client, &node, proxy.clone()) => follower,
            };
            let plain = Port { proxy: proxy.clone(), tls: None };
            let secured = Port { proxy: proxy.clone(), tls: Some(follower.tls()) };
            let plain = plain.run(http, stop.clone(), |address| view.0.send_modify(|open| open[0] = Some(address)));
            let secured = secured.run(https, stop.clone(), |address| {
                proxy.set_https_port(address.port());
                view.0.send_modify(|open| open[1] = Some(address));
            });
            tokio::select! {
                biased;
                ((), ()) = async { tokio::join!(plain, secured) } => {}
                () = follower.run() => {}
            }
        };
        let stop = async {
            until.await;
            stopping.send_replace(true);
            std::future::pending().await
        };
        tokio::select! {
            biased;
            () = serve => {}
            () = stop => {}
        }
    })
}
