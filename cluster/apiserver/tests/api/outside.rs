//! A server on loopback that acts as a webhook or an aggregated API server.

use ::http::{HeaderMap, Request, Response};
use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use rt::lock;
use rt::net::TcpListener;
use rt::task::{AbortOnDrop, BoxFuture};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

/// A request that the server has received.
#[derive(Clone, Debug)]
pub struct Received {
    pub target: String,
    pub headers: HeaderMap,
    pub body: Value,
    /// Index of its connection, from 0.
    pub connection: usize,
}

pub struct Outside {
    pub address: SocketAddr,
    received: Arc<Mutex<Vec<Received>>>,
    _task: AbortOnDrop<()>,
}

impl Outside {
    /// Starts a server that responds at once.
    pub async fn start(answer: impl Fn(Received) -> Value + Send + Sync + 'static) -> Self {
        Self::start_waiting(move |received| Box::pin(std::future::ready(answer(received)))).await
    }

    /// Starts a server whose responses may take time.
    pub async fn start_waiting(answer: impl Fn(Received) -> BoxFuture<'static, Value> + Send + Sync + 'static) -> Self {
        // Endpoints cannot be in 127.0.0.0/16.
        let listener = TcpListener::bind("127.1.0.1:0").await.expect("a port");
        let address = listener.local_addr().expect("an address");
        let (answer, received) = (Arc::new(answer), Arc::<Mutex<Vec<Received>>>::default());
        let log = Arc::clone(&received);
        let accept = async move {
            let mut connections = Vec::new();
            while let Ok((stream, _)) = listener.accept().await {
                let (answer, log, connection) = (Arc::clone(&answer), Arc::clone(&log), connections.len());
                let serve = service_fn(move |request: Request<Incoming>| {
                    let (answer, log) = (Arc::clone(&answer), Arc::clone(&log));
                    async move {
                        let (head, body) = request.into_parts();
                        let body = serde_json::from_slice(&body.collect().await?.to_bytes()).unwrap_or_default();
                        let received =
                            Received { target: head.uri.to_string(), headers: head.headers, body, connection };
                        lock(&log).push(received.clone());
                        Ok::<_, hyper::Error>(response(&answer(received).await))
                    }
                });
                let served = http1::Builder::new().serve_connection(rt::http::Io::new(stream), serve);
                connections.push(rt::task::spawn("outside", served).abort_on_drop());
            }
        };
        Self { address, received, _task: rt::task::spawn("outside", accept).abort_on_drop() }
    }

    pub fn url(&self) -> String {
        format!("https://{}/hook", self.address)
    }

    /// Returns the requests since the last call.
    pub fn take(&self) -> Vec<Received> {
        std::mem::take(&mut lock(&self.received))
    }
}

/// Returns the response with which a server redirects its client.
pub fn redirect(code: u16, location: &str) -> Value {
    json!({"redirect": code, "location": location})
}

fn response(answer: &Value) -> Response<Full<Bytes>> {
    let mut response = Response::builder();
    if let (Some(code), Some(location)) = (answer["redirect"].as_u64(), answer["location"].as_str()) {
        response = response.status(code.to_string().as_str()).header("location", location);
    }
    response.body(Full::new(Bytes::from(answer.to_string()))).expect("a response")
}
