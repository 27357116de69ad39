//! A port of the node, and its connections.

mod connection;
mod preface;

use crate::proxy::Proxy;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use rt::net::TcpListener;
use rt::task::BoxFuture;
use rt::time::{sleep, timeout};
use rt::tls::ServerTls;
use rt::watch;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

/// Maximum number of connections per port; more wait to be accepted. A busy connection has about 200 KiB of buffers, so
/// a node cannot afford more.
const MAX_CONNECTIONS: usize = 16_384;
/// Interval between attempts to open a port that is in use. Clients are refused for that long if a predecessor could
/// not share it.
const BIND_RETRY_INTERVAL: Duration = Duration::from_millis(100);
/// Delay after a failure to accept a connection, usually for lack of file descriptors.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(50);
/// Time for which connections still accept requests after the server stops. Closing an apparently idle one can lose a
/// request in transit, so an active client is asked to disconnect in a response instead.
const LINGER: Duration = Duration::from_secs(5);

/// A port that is served.
pub(crate) struct Port {
    pub(crate) proxy: Arc<Proxy>,
    /// Set if the port is for HTTPS.
    pub(crate) tls: Option<ServerTls>,
}

/// A signal that the server is stopping, with the grace period for requests in progress.
#[derive(Clone)]
pub(crate) struct Stop(pub(crate) watch::Receiver<Option<Duration>>);

impl Stop {
    /// Returns the grace period, or `None` while the server is running.
    fn grace(&mut self) -> Option<Duration> {
        *self.0.borrow_and_update()
    }

    /// Completes when idle connections should be closed.
    fn lingered(&self) -> BoxFuture<'static, ()> {
        let stopped = self.wait();
        Box::pin(async move {
            stopped.await;
            sleep(LINGER).await;
        })
    }

    /// Completes when the server stops.
    fn wait(&self) -> BoxFuture<'static, ()> {
        let mut stopped = self.0.clone();
        Box::pin(async move {
            // Without a sender there is no server either.
            let _ = stopped.wait_for(Option::is_some).await;
        })
    }
}

impl Port {
    /// Serves the port at `address` until the server stops, and then finishes the requests in progress. `listener` is
    /// the port if it is open already. `opened` receives the address.
    pub(crate) async fn run(
        self,
        address: SocketAddr,
        listener: Option<TcpListener>,
        mut stop: Stop,
        opened: impl FnOnce(SocketAddr),
    ) {
        let listener = match listener {
            Some(listener) => listener,
            None => tokio::select! {
                biased;
                () = stop.wait() => return,
                listener = self.open(address) => listener,
            },
        };
        let address = listener.local_addr().unwrap_or(address);
        tracing::info!(%address, "Ingresses are served");
        opened(address);
        let port = Arc::new(self);
        let mut stopped = stop.wait();
        let mut connections = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                () = &mut stopped => break,
                Some(_) = connections.next() => {}
                accepted = listener.accept(), if connections.len() < MAX_CONNECTIONS => match accepted {
                    Ok((stream, client)) => {
                        let connection = connection::serve(port.clone(), stream, client, stop.clone());
                        connections.push(rt::task::spawn("ingress-client", connection).abort_on_drop());
                    }
                    Err(error) => {
                        tracing::warn!(%error, "cannot accept connections to Ingresses");
                        sleep(ACCEPT_RETRY_DELAY).await;
                    }
                },
            }
        }
        drop(listener);
        let finished = async { while connections.next().await.is_some() {} };
        let grace = stop.grace().unwrap_or_default();
        if timeout(grace, finished).await.is_err() {
            tracing::info!("requests are cut off that take too long");
        }
    }

    /// Listens at `address`, as soon as it is free.
    async fn open(&self, address: SocketAddr) -> TcpListener {
        let mut told = None;
        loop {
            let error = match TcpListener::bind(&address.to_string()).await {
                Ok(listener) => return listener,
                Err(error) => error,
            };
            if told != Some(error.kind()) {
                told = Some(error.kind());
                let why = match error.kind() {
                    io::ErrorKind::AddrInUse => "another program uses the port".to_owned(),
                    io::ErrorKind::PermissionDenied => "only root may open ports below 1024".to_owned(),
                    _ => error.to_string(),
                };
                tracing::warn!("Ingresses are not served at {address} yet: {why}");
            }
            sleep(BIND_RETRY_INTERVAL).await;
        }
    }
}
