//! Servers that the API server calls: webhooks and aggregated APIs. Upstream runs them in pods. Here the test itself
//! serves them, behind a Service whose only endpoint is the test's own address.
//!
//! They use TLS if the build has it, and plain HTTP otherwise, as everything in the simulator does.

use crate::context::{Context, SOON};
use crate::failure::{Failure, Outcome};
use crate::values::list;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::header::{CONTENT_TYPE, HeaderValue};
use http::request::Parts;
use http::{Request, Response, StatusCode};
use http_body_util::BodyExt;
use rt::http::{Answer, Connections};
use rt::net::{TcpListener, TcpStream};
use rt::task::{AbortOnDrop, spawn};
use rt::time::{Timestamp, sleep, timeout};
use rt::tls::{self, CertificateRequest, ServerTls, TlsError, Usage, Validity};
use serde_json::{Value, json};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// A server run by a test, described as the API server's configuration refers to it.
pub struct Backend {
    /// A reference to its Service: namespace, name and port.
    pub service: Value,
    /// Its CA as a `caBundle`, or null without TLS.
    pub authority: Value,
}

/// A request to a backend.
pub struct Call {
    pub head: Parts,
    /// Null if it is not JSON.
    pub body: Value,
    /// Common name of the caller's certificate, if a trusted CA signed it.
    pub caller: Option<String>,
}

/// The response of a backend.
pub struct Reply {
    pub code: StatusCode,
    pub body: Value,
    pub delay: Duration,
}

type Handler = Arc<dyn Fn(&Call) -> Reply + Send + Sync>;

/// Port of the Service. It differs from the default and from the endpoint's, so that a mix-up is detected.
const SERVICE_PORT: u16 = 8443;
/// The EndpointSlices of the API servers.
const SERVER_SLICES: &str =
    "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices?labelSelector=kubernetes.io/service-name=kubernetes";
/// Address to use if the API server runs on this machine. It is not 127.0.0.1, because endpoints in 127.0.0.0/16 are
/// refused.
const LOOPBACK: Ipv4Addr = Ipv4Addr::new(127, 1, 0, 1);
/// Timeout for connecting to an API server, before the next one is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
/// Longer than clients keep idle connections, so that none is closed during a request.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);
/// Certificates are valid this long before and after now, to allow for clock skew.
const VALID_NS: i64 = 24 * 3_600_000_000_000;

impl Reply {
    /// Returns an immediate success.
    pub fn ok(body: Value) -> Self {
        Self { code: StatusCode::OK, body, delay: Duration::ZERO }
    }
}

impl Backend {
    /// Returns the `clientConfig` of a webhook at this path.
    pub fn client_config(&self, path: &str) -> Value {
        let mut config = json!({"service": self.service, "caBundle": self.authority});
        config["service"]["path"] = path.into();
        config
    }
}

impl Context {
    /// Serves requests with `handler` until the test has finished and its objects are gone. `callers` is the CA of
    /// client certificates in PEM, if they are checked.
    ///
    /// # Errors
    /// Fails if the test cannot listen, or the API refuses the Service.
    pub(crate) async fn serve(&self, callers: Option<&str>, handler: Handler) -> Outcome<Backend> {
        let name = self.name("backend");
        let (tls, authority) = match server_tls(&format!("{name}.{}.svc", self.namespace()), callers) {
            Ok((tls, authority)) => (tls, STANDARD.encode(authority).into()),
            Err(TlsError::Unsupported) => (ServerTls::default(), Value::Null),
            Err(error) => return Err(error.to_string().into()),
        };
        let ip = self.own_ip().await?;
        let cannot = |error| Failure::from(format!("cannot listen at {ip}: {error}"));
        let listener = TcpListener::bind(&SocketAddr::new(ip, 0).to_string()).await.map_err(cannot)?;
        let port = listener.local_addr().map_err(cannot)?.port();
        self.keep_running(spawn("conformance-backend", accept(listener, tls, handler)).abort_on_drop());

        let service = json!({
            "apiVersion": "v1",
            "kind": "Service",
            "metadata": {"name": name},
            "spec": {"ports": [{"name": "https", "port": SERVICE_PORT, "targetPort": port}]},
        });
        self.objects("v1", "services").create(&service).await?;
        let slice = json!({
            "apiVersion": "discovery.k8s.io/v1",
            "kind": "EndpointSlice",
            "metadata": {"name": name, "labels": {"kubernetes.io/service-name": name}},
            "addressType": if ip.is_ipv4() { "IPv4" } else { "IPv6" },
            "endpoints": [{"addresses": [ip.to_string()], "conditions": {"ready": true}}],
            "ports": [{"name": "https", "port": port}],
        });
        self.objects("discovery.k8s.io/v1", "endpointslices").create(&slice).await?;
        Ok(Backend { service: json!({"namespace": self.namespace(), "name": name, "port": SERVICE_PORT}), authority })
    }

    /// Returns the address from which this process reaches an API server.
    async fn own_ip(&self) -> Outcome<IpAddr> {
        let mut wait = self.wait("an API server accepts a connection", SOON);
        loop {
            for endpoint in &self.settings.api.endpoints {
                if let Ok(Ok(stream)) = timeout(CONNECT_TIMEOUT, TcpStream::connect(endpoint)).await
                    && let Ok(own) = stream.local_addr()
                {
                    return if own.ip().is_loopback() { self.local_server_ip().await } else { Ok(own.ip()) };
                }
            }
            wait.again().await?;
        }
    }

    /// Returns an address of this machine for an API server that also runs on it. Clusters with real pods refuse
    /// loopback endpoints, so this prefers the address that the API server advertises to pods.
    async fn local_server_ip(&self) -> Outcome<IpAddr> {
        let slices = self.read(SERVER_SLICES).await?;
        let endpoints = list(&slices["items"]).iter().flat_map(|slice| list(&slice["endpoints"]));
        let addresses = endpoints.filter_map(|endpoint| endpoint["addresses"][0].as_str()?.parse::<IpAddr>().ok());
        for ip in addresses.filter(|ip| !ip.is_loopback()) {
            if TcpListener::bind(&SocketAddr::new(ip, 0).to_string()).await.is_ok() {
                return Ok(ip);
            }
        }
        Ok(LOOPBACK.into())
    }
}

/// Returns the TLS settings of a server named `host`, and the certificate of its new CA.
fn server_tls(host: &str, callers: Option<&str>) -> Result<(ServerTls, String), TlsError> {
    let now_ns = Timestamp::now().unix_ns;
    let validity =
        Validity { from: Timestamp { unix_ns: now_ns - VALID_NS }, until: Timestamp { unix_ns: now_ns + VALID_NS } };
    let authority = tls::authority("conformance", validity)?;
    let names = vec![host.to_owned()];
    let wanted = CertificateRequest { common_name: "backend".into(), organization: None, names, usage: Usage::Server };
    let pair = tls::issue(&authority, &wanted, validity)?;
    Ok((ServerTls::new(&pair, callers.unwrap_or(&authority.certificate))?, authority.certificate))
}

async fn accept(listener: TcpListener, tls: ServerTls, handler: Handler) {
    let mut connections: Vec<AbortOnDrop<()>> = Vec::new();
    loop {
        let Ok((stream, _)) = listener.accept().await else {
            sleep(Duration::from_millis(100)).await;
            continue;
        };
        connections.retain(|connection| !connection.is_finished());
        let connection = handle_connection(stream, tls.clone(), Arc::clone(&handler));
        connections.push(spawn("conformance-connection", connection).abort_on_drop());
    }
}

/// Serves a connection. Errors are ignored, because the API server reports them.
async fn handle_connection(stream: TcpStream, tls: ServerTls, handler: Handler) {
    let _ = stream.set_nodelay(true);
    let Ok(stream) = stream.secure(&tls).await else { return };
    let caller = stream.peer_subject().map(|subject| subject.common_name.clone());
    let answer = move |request| answer(request, caller.clone(), Arc::clone(&handler));
    let _ = Connections::new(IDLE_TIMEOUT).serve(stream, answer, std::future::pending()).await;
}

async fn answer(request: Request<impl BodyExt>, caller: Option<String>, handler: Handler) -> Answer<String> {
    let (head, body) = request.into_parts();
    let bytes = body.collect().await.map(|body| body.to_bytes()).unwrap_or_default();
    let reply = handler(&Call { head, body: serde_json::from_slice(&bytes).unwrap_or_default(), caller });
    sleep(reply.delay).await;
    let mut response = Response::new(reply.body.to_string());
    *response.status_mut() = reply.code;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    Answer { response, ends_by: None, upgraded: None }
}
