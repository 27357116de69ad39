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

/// Connections of one port. More wait to be accepted. With the buffers of a busy connection, about 200 KiB, it is what
/// a node can bear.
const MAX_CONNECTIONS: usize = 16_384;
/// Time between two attempts to open a port that is in use. Clients are refused for that long if a predecessor
/// could not share it.
const RETRY_EVERY: Duration = Duration::from_millis(100);
/// Wait after a connection could not be accepted, which is mostly for a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
/// Time for which connections still take requests when the server stops. Closing one that looks unused loses a request that
/// is on its way, so a client that is active is told to leave by a response instead.
const LINGER: Duration = Duration::from_secs(5);

/// A port that is served.
pub(crate) struct Port {
    pub(crate) proxy: Arc<Proxy>,
    /// Set if the port is for HTTPS.
    pub(crate) tls: Option<ServerTls>,
}

/// Tells that the server stops, and how long requests in progress may still take.
#[derive(Clone)]
pub(crate) struct Stop(pub(crate) watch::Receiver<Option<Duration>>);

impl Stop {
    /// Returns the time that requests in progress have, or `None` while the server goes on.
    fn grace(&mut self) -> Option<Duration> {
        *self.0.borrow_and_update()
    }

    /// Completes when connections without a request are to be closed.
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
    /// the port if it is open already. `opened` is told the address.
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
                        tracing::debug!(%error, "cannot accept a connection");
                        sleep(ACCEPT_PAUSE).await;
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

    /// Listens at `address`, as soon as nobody else does.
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
            sleep(RETRY_EVERY).await;
        }
    }
}
