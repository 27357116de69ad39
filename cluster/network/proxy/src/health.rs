//! Serves load balancers' health checks for a Service's endpoints on this node (`healthCheckNodePort`).

use crate::tables::Tables;
use client::ServiceKey;
use http_body_util::Full;
use hyper::body::Bytes;
use hyper::header::{CONTENT_TYPE, HeaderName, HeaderValue, X_CONTENT_TYPE_OPTIONS};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Response, StatusCode};
use rt::net::TcpListener;
use rt::task::AbortOnDrop;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Semaphore;

/// Maximum number of concurrent connections for one Service. Load balancers check every few seconds.
const MAX_CONNECTIONS: usize = 64;
/// Maximum duration of a connection.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay after a failure to accept a connection, such as too many open files.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Header by which a load balancer may weigh the nodes.
const WEIGHT_HEADER: HeaderName = HeaderName::from_static("x-load-balancing-endpoint-weight");

/// The result of a health check.
#[derive(Clone, Debug, PartialEq, Eq)]
struct HealthStatus {
    service: ServiceKey,
    endpoints: usize,
    /// Whether the kernel has the latest rules.
    is_healthy: bool,
}

/// The servers for all Services with such a port. Dropping them closes their ports.
#[derive(Default)]
pub(crate) struct HealthServers(BTreeMap<u16, Server>);

struct Server {
    answer: Arc<Mutex<HealthStatus>>,
    /// `None` if the port cannot be used.
    task: Option<AbortOnDrop<()>>,
}

impl HealthServers {
    /// Opens, updates and closes ports.
    pub(crate) async fn update(&mut self, tables: &Tables, is_healthy: bool) {
        let mut wanted = BTreeMap::new();
        for (key, service) in tables.services() {
            if let Some(health) = service.exposure.health {
                let answer = HealthStatus { service: key.clone(), endpoints: health.endpoints, is_healthy };
                wanted.entry(health.port).or_insert(answer);
            }
        }
        self.0.retain(|port, _| wanted.contains_key(port));
        for (port, answer) in wanted {
            let server = self.0.get(&port);
            if let Some(server) = server.filter(|server| server.task.is_some()) {
                *rt::lock(&server.answer) = answer;
                continue;
            }
            let (namespace, name) = answer.service.clone();
            let answer = Arc::new(Mutex::new(answer));
            let task = match listen(port).await {
                Ok(listener) => Some(rt::task::spawn("health", serve(listener, answer.clone())).abort_on_drop()),
                Err(error) => {
                    // The port is retried periodically, but the error is reported only once.
                    if server.is_none() {
                        tracing::warn!(
                            port, service = %format!("{namespace}/{name}"), %error,
                            "cannot open the port on which load balancers ask for a Service's health: free it on this \
                             node"
                        );
                    }
                    None
                }
            };
            self.0.insert(port, Server { answer, task });
        }
    }
}

/// Listens on all addresses, or on IPv4 only if IPv6 is unavailable.
async fn listen(port: u16) -> io::Result<TcpListener> {
    match TcpListener::bind(&format!("[::]:{port}")).await {
        Ok(listener) => Ok(listener),
        Err(_) => TcpListener::bind(&format!("0.0.0.0:{port}")).await,
    }
}

async fn serve(listener: TcpListener, answer: Arc<Mutex<HealthStatus>>) {
    let seats = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    loop {
        let Ok(seat) = seats.clone().acquire_owned().await else { return };
        let Ok((stream, _)) = listener.accept().await else {
            rt::time::sleep(ACCEPT_RETRY_DELAY).await;
            continue;
        };
        let answer = answer.clone();
        let connection = async move {
            let respond = service_fn(|_| {
                let response = response(&rt::lock(&answer));
                async move { Ok::<_, Infallible>(response) }
            });
            let connection = http1::Builder::new().serve_connection(rt::http::Io::new(stream), respond);
            let _ = rt::time::timeout(CONNECTION_TIMEOUT, connection).await;
            drop(seat);
        };
        drop(rt::task::spawn("health-connection", connection));
    }
}

/// Builds the same response as kube-proxy.
fn response(answer: &HealthStatus) -> Response<Full<Bytes>> {
    let HealthStatus { service: (namespace, name), endpoints, is_healthy } = answer;
    let body = format!(
        "{{\n\t\"service\": {{\n\t\t\"namespace\": \"{namespace}\",\n\t\t\"name\": \"{name}\"\n\t}},\n\
         \t\"localEndpoints\": {endpoints},\n\t\"serviceProxyHealthy\": {is_healthy}\n}}"
    );
    let mut response = Response::new(Full::new(Bytes::from(body)));
    let serves = *endpoints > 0 && *is_healthy;
    *response.status_mut() = if serves { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    headers.insert(WEIGHT_HEADER, HeaderValue::from(*endpoints));
    response
}
