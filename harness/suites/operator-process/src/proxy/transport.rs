//! The proxy's connections: TLS and HTTP/1.1 on both sides, so that upgrades to SPDY and WebSocket pass as bytes.

use super::Proxy;
use api::Status;
use bytes::Bytes;
use http::header::{self, HeaderValue};
use http::request::Parts;
use http::{Request, Response, StatusCode};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1::{self, SendRequest};
use hyper::upgrade::OnUpgrade;
use rt::http::{Answer, Connections, Io};
use rt::net::{TcpListener, TcpStream};
use rt::tls::{ClientTls, ServerTls};
use std::future::pending;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;

/// Time after which an unused connection is closed: longer than Go's 90 s, so that clients close first.
const IDLE_TIMEOUT: Duration = Duration::from_secs(300);

/// The body of a response to the operator.
pub type Body = UnsyncBoxBody<Bytes, io::Error>;

/// Serves the operator's connections until dropped.
pub async fn serve(proxy: Arc<Proxy>, listener: TcpListener, tls: ServerTls, upstream: (String, ClientTls)) {
    while let Ok((stream, _)) = listener.accept().await {
        let proxy = Arc::clone(&proxy);
        let tls = tls.clone();
        let (address, client_tls) = upstream.clone();
        let upstream = Arc::new(Upstream { address, tls: client_tls, sender: Mutex::new(None) });
        rt::task::spawn("proxy-connection", async move {
            // Connections break whenever the operator is killed.
            let _ = stream.set_nodelay(true);
            let Ok(stream) = stream.secure(&tls).await else { return };
            let respond = move |request| respond(Arc::clone(&proxy), Arc::clone(&upstream), request);
            let _ = Connections::new(IDLE_TIMEOUT).serve(stream, respond, pending()).await;
        });
    }
}

async fn respond(proxy: Arc<Proxy>, upstream: Arc<Upstream>, mut request: Request<Incoming>) -> Answer<Body> {
    let client = hyper::upgrade::on(&mut request);
    let response = proxy.handle(&upstream, request).await;
    let mut response = response.unwrap_or_else(|error| failure(&Status::unavailable(format!("{error:#}"))));
    let server = (response.status() == StatusCode::SWITCHING_PROTOCOLS).then(|| hyper::upgrade::on(&mut response));
    Answer { response, ends_by: None, upgraded: server.map(|server| Box::pin(splice(client, server)) as _) }
}

async fn splice(client: OnUpgrade, server: OnUpgrade) {
    if let (Ok(client), Ok(server)) = (client.await, server.await) {
        // Both ends notice a broken session.
        let _ = tokio::io::copy_bidirectional(&mut Io::new(client), &mut Io::new(server)).await;
    }
}

/// The connection to the API server that belongs to one connection of the operator.
pub struct Upstream {
    address: String,
    tls: ClientTls,
    sender: Mutex<Option<SendRequest<Full<Bytes>>>>,
}

impl Upstream {
    /// Sends a request with the method and headers of `head`, which include the operator's own credentials.
    pub async fn send(&self, head: &Parts, path: &str, body: Bytes) -> anyhow::Result<Response<Incoming>> {
        let mut request = Request::builder().method(&head.method).uri(path).body(Full::new(body))?;
        *request.headers_mut() = head.headers.clone();
        for name in [header::ACCEPT_ENCODING, header::TRANSFER_ENCODING, header::EXPECT] {
            request.headers_mut().remove(name);
        }
        let mut slot = self.sender.lock().await;
        let mut open = slot.take();
        if let Some(sender) = &mut open
            && sender.ready().await.is_err()
        {
            open = None;
        }
        let sender = match open {
            Some(sender) => sender,
            None => self.connect().await?,
        };
        Ok(slot.insert(sender).send_request(request).await?)
    }

    async fn connect(&self) -> anyhow::Result<SendRequest<Full<Bytes>>> {
        let stream = TcpStream::connect(&self.address).await?;
        stream.set_nodelay(true)?;
        let (sender, connection) = http1::handshake(Io::new(stream.secure_to(&self.address, &self.tls).await?)).await?;
        rt::task::spawn("proxy-upstream", connection.with_upgrades());
        Ok(sender)
    }
}

/// Returns a body that is sent in one piece.
pub fn full(bytes: Bytes) -> Body {
    Full::new(bytes).map_err(|never| match never {}).boxed_unsync()
}

/// Returns a body that is passed on as it arrives.
pub fn streamed(body: Incoming) -> Body {
    body.map_err(io::Error::other).boxed_unsync()
}

/// Returns the response with which an API server reports an error.
pub fn failure(status: &Status) -> Response<Body> {
    let mut response = Response::new(full(serde_json::json!(status.body()).to_string().into()));
    *response.status_mut() = StatusCode::from_u16(status.code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    if let Some(seconds) = status.details.retry_after_seconds {
        response.headers_mut().insert(header::RETRY_AFTER, seconds.into());
    }
    response
}
