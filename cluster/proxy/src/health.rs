//! Answers to load balancers that ask a node for its endpoints of a Service (`healthCheckNodePort`).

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

/// Number of questions that are answered at a time for one Service. Load balancers ask every few seconds.
const CONNECTIONS_MAX: usize = 64;
/// Time that a connection may take.
const CONNECTION_LIMIT: Duration = Duration::from_secs(10);
/// Time between attempts to accept a connection after an error, such as one of too many open files.
const PAUSE: Duration = Duration::from_millis(100);
/// Header by which a load balancer may weigh the nodes.
const WEIGHT: HeaderName = HeaderName::from_static("x-load-balancing-endpoint-weight");

/// What a load balancer is told.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Answer {
    service: ServiceKey,
    endpoints: usize,
    /// Whether the kernel has the latest rules.
    is_healthy: bool,
}

/// The servers for all Services with such a port. Dropping them closes their ports.
#[derive(Default)]
pub(crate) struct HealthServers(BTreeMap<u16, Server>);

struct Server {
    answer: Arc<Mutex<Answer>>,
    /// `None` if the port cannot be used.
    task: Option<AbortOnDrop<()>>,
}

impl HealthServers {
    /// Opens, updates and closes ports.
    pub(crate) async fn update(&mut self, tables: &Tables, is_healthy: bool) {
        let mut wanted = BTreeMap::new();
        for (key, service) in tables.services() {
            if let Some(health) = service.exposure.health {
                let answer = Answer { service: key.clone(), endpoints: health.endpoints, is_healthy };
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
                    // It is tried again from time to time, and reported once.
                    if server.is_none() {
                        tracing::warn!(
                            port, service = %format!("{namespace}/{name}"), %error,
                            "cannot open the port on which load balancers ask for a Service's health: free it on this node"
                        );
                    }
                    None
                }
            };
            self.0.insert(port, Server { answer, task });
        }
    }
}

/// Listens on all addresses, or on those of IPv4 where there is no IPv6.
async fn listen(port: u16) -> io::Result<TcpListener> {
    match TcpListener::bind(&format!("[::]:{port}")).await {
        Ok(listener) => Ok(listener),
        Err(_) => TcpListener::bind(&format!("0.0.0.0:{port}")).await,
    }
}

async fn serve(listener: TcpListener, answer: Arc<Mutex<Answer>>) {
    let seats = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    loop {
        let Ok(seat) = seats.clone().acquire_owned().await else { return };
        let Ok((stream, _)) = listener.accept().await else {
            rt::time::sleep(PAUSE).await;
            continue;
        };
        let answer = answer.clone();
        let connection = async move {
            let respond = service_fn(|_| {
                let response = response(&rt::lock(&answer));
                async move { Ok::<_, Infallible>(response) }
            });
            let connection = http1::Builder::new().serve_connection(rt::http::Io::new(stream), respond);
            let _ = rt::time::timeout(CONNECTION_LIMIT, connection).await;
            drop(seat);
        };
        drop(rt::task::spawn("health-connection", connection));
    }
}

/// Builds the answer that kube-proxy gives.
fn response(answer: &Answer) -> Response<Full<Bytes>> {
    let Answer { service: (namespace, name), endpoints, is_healthy } = answer;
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
    headers.insert(WEIGHT, HeaderValue::from(*endpoints));
    response
}
