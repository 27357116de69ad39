//! A small API server for tests, over real sockets: objects in memory, lists, watches, preconditions and fences, and
//! faults that each affect one request.
#![expect(clippy::unwrap_used, reason = "a panic is how a test fails")]

use bytes::Bytes;
use client::{Client, ClientConfig};
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::{Body, Frame, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use rt::net::{TcpListener, TcpStream};
use rt::task::AbortOnDrop;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::mpsc;

/// Fault of a single request.
#[derive(Clone, Debug)]
pub enum Fault {
    /// The request has no effect and never gets a response.
    Hang,
    /// The connection is cut before the request has an effect.
    CutBefore,
    /// The connection is cut after the request has had its effect.
    CutAfter,
    /// The request has no effect and gets this status code, with `Retry-After` unless that is negative.
    Answer(u16, i64),
}

/// A running server. Dropping it stops it.
pub struct Api {
    pub address: String,
    state: Arc<Mutex<State>>,
    _task: AbortOnDrop<()>,
}

/// The objects of a server and the requests that it has received.
#[derive(Default)]
pub struct State {
    pub revision: i64,
    /// Objects by resource, namespace and name.
    pub objects: BTreeMap<(String, String, String), Value>,
    /// Events: revision, resource, type, object.
    log: Vec<(i64, String, &'static str, Value)>,
    watchers: Vec<(String, mpsc::Sender<Bytes>)>,
    pub requests: Vec<String>,
    pub faults: Vec<(String, Fault)>,
    fences: BTreeMap<String, i64>,
    /// The round number that each create request carried, if it had one.
    pub rounds: Vec<u64>,
    /// Creates with a lower round number than this are refused.
    pub least_round: u64,
    pub connections: usize,
    /// Watches from an earlier revision get a 410.
    pub compacted: i64,
    /// Resource whose events are held back.
    pub held_back: Option<String>,
    /// Additional response headers.
    pub headers: BTreeMap<&'static str, u64>,
}

impl Api {
    /// Starts a server on a free loopback port.
    pub async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let state = Arc::new(Mutex::new(State { revision: 10, ..State::default() }));
        let accept = accept(listener, state.clone());
        Self { address, state, _task: rt::task::spawn("test-api", accept).abort_on_drop() }
    }

    /// Returns a client of this server with a short request timeout.
    pub fn client(&self) -> Client {
        let config = ClientConfig::new(vec![self.address.clone()], "test");
        Client::new(ClientConfig { request_timeout: Duration::from_millis(500), ..config })
    }

    /// Locks the state. Requests wait until the guard is dropped.
    pub fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    /// Injects `fault` into the next request whose method and path contain `pattern`.
    pub fn fault(&self, pattern: &str, fault: Fault) {
        self.state().faults.push((pattern.to_owned(), fault));
    }

    /// Returns the number of requests whose method and path contain `pattern`.
    pub fn count(&self, pattern: &str) -> usize {
        self.state().requests.iter().filter(|request| request.contains(pattern)).count()
    }

    /// Performs a write that faults do not affect.
    pub fn write(&self, method: &str, path: &str, body: &Value) -> Value {
        let (code, answer) = self.state().write(method, path, body, None);
        assert!(code < 300, "{method} {path}: {code} {answer}");
        answer
    }

    /// Closes all watches. With `compact`, also expires the versions from which they could resume.
    pub fn cut_watches(&self, compact: bool) {
        let mut state = self.state();
        state.watchers.clear();
        if compact {
            state.compacted = state.revision;
        }
    }

    /// Delivers the events that were held back.
    pub fn release(&self) {
        let mut state = self.state();
        state.held_back = None;
        // A new watch receives all events since its version.
        state.watchers.clear();
    }
}

async fn accept(listener: TcpListener, state: Arc<Mutex<State>>) {
    let mut connections = Vec::new();
    while let Ok((stream, _)) = listener.accept().await {
        state.lock().unwrap().connections += 1;
        connections.push(rt::task::spawn("test-connection", serve(stream, state.clone())).abort_on_drop());
    }
}

async fn serve(stream: TcpStream, state: Arc<Mutex<State>>) {
    let service = service_fn(move |request| respond(request, state.clone()));
    let _ = http1::Builder::new().serve_connection(rt::http::Io::new(stream), service).await;
}

/// Body of a response, either complete or streamed.
enum ResponseBody {
    Whole(Full<Bytes>),
    Stream(mpsc::Receiver<Bytes>),
}

impl Body for ResponseBody {
    type Data = Bytes;
    type Error = std::convert::Infallible;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        match self.get_mut() {
            ResponseBody::Whole(body) => Pin::new(body).poll_frame(cx),
            ResponseBody::Stream(lines) => lines.poll_recv(cx).map(|line| line.map(|line| Ok(Frame::data(line)))),
        }
    }
}

/// Error that cuts the connection.
#[derive(Debug, thiserror::Error)]
#[error("cut")]
struct Cut;

async fn respond(request: Request<Incoming>, state: Arc<Mutex<State>>) -> Result<Response<ResponseBody>, Cut> {
    let (head, body) = request.into_parts();
    let body = body.collect().await.map_err(|_| Cut)?.to_bytes();
    let body: Value = serde_json::from_slice(&body).unwrap_or(Value::Null);
    let fence = head.headers.get(client::FENCE_HEADER).map(|fence| fence.to_str().unwrap().to_owned());
    let line = format!("{} {}", head.method, head.uri);
    let fault = {
        let mut state = state.lock().unwrap();
        state.requests.push(line.clone());
        if let Some(round) = head.headers.get("seaworthy-round").filter(|_| head.method == http::Method::POST) {
            let round = round.to_str().unwrap().parse().unwrap();
            state.rounds.push(round);
            if round < state.least_round {
                return Ok(full_response(409, &conflict("StaleRound")));
            }
        }
        let affected = state.faults.iter().position(|(pattern, _)| line.contains(pattern));
        affected.map(|index| state.faults.remove(index).1)
    };
    let cut = match fault {
        Some(Fault::Hang) => std::future::pending().await,
        Some(Fault::CutBefore) => return Err(Cut),
        Some(Fault::Answer(code, retry_after)) => {
            let status = json!({"kind": "Status", "code": code, "message": "a fault"});
            let mut response = full_response(code, &status);
            if retry_after >= 0 {
                response.headers_mut().insert(http::header::RETRY_AFTER, retry_after.into());
            }
            return Ok(response);
        }
        Some(Fault::CutAfter) => true,
        None => false,
    };
    let query = head.uri.query().unwrap_or_default();
    let mut response = if head.method == http::Method::GET {
        state.lock().unwrap().read(head.uri.path(), query)
    } else {
        let (code, answer) = state.lock().unwrap().write(head.method.as_str(), head.uri.path(), &body, fence);
        full_response(code, &answer)
    };
    for (name, value) in &state.lock().unwrap().headers {
        response.headers_mut().insert(*name, (*value).into());
    }
    if cut { Err(Cut) } else { Ok(response) }
}

fn conflict(cause: &str) -> Value {
    let mut conflict = status(409, "Conflict");
    conflict["details"] = json!({"causes": [{"reason": cause}]});
    conflict
}

fn full_response(code: u16, body: &Value) -> Response<ResponseBody> {
    let mut response = Response::new(ResponseBody::Whole(Full::new(serde_json::to_vec(body).unwrap().into())));
    *response.status_mut() = StatusCode::from_u16(code).unwrap();
    response
}

fn status(code: u16, reason: &str) -> Value {
    json!({
        "kind": "Status", "apiVersion": "v1", "status": "Failure", "code": code, "reason": reason, "message": reason,
    })
}

/// Splits a path into resource, namespace, name and subresource.
fn parse(path: &str) -> (String, String, String, String) {
    let mut parts: Vec<&str> = path.trim_start_matches('/').split('/').collect();
    parts.drain(..if parts[0] == "api" { 2 } else { 3 });
    let namespace = if parts[0] == "namespaces" && parts.len() > 2 { parts.drain(..2).nth(1).unwrap() } else { "" };
    let part = |index: usize| parts.get(index).copied().unwrap_or_default().to_owned();
    (part(0), namespace.to_owned(), part(1), part(2))
}

fn parameter(query: &str, name: &str) -> String {
    let found = query.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
    found.unwrap_or_default().to_owned()
}

impl State {
    fn read(&mut self, path: &str, query: &str) -> Response<ResponseBody> {
        if !path.starts_with("/api") {
            return full_response(503, &status(503, "ServiceUnavailable"));
        }
        let (resource, namespace, name, _) = parse(path);
        if !name.is_empty() {
            let mut missing = status(404, "NotFound");
            missing["details"] = json!({"name": name});
            return match self.objects.get(&(resource, namespace, name)) {
                Some(object) => full_response(200, object),
                None => full_response(404, &missing),
            };
        }
        if parameter(query, "resourceVersion").parse().is_ok_and(|asked: i64| asked > self.revision) {
            let mut timeout = status(504, "Timeout");
            timeout["details"] = json!({"causes": [{"reason": "ResourceVersionTooLarge"}]});
            return full_response(504, &timeout);
        }
        if query.contains("watch=true") {
            return self.watch(&resource, parameter(query, "resourceVersion").parse().unwrap_or_default());
        }
        let limit: usize = parameter(query, "limit").parse().unwrap_or(usize::MAX);
        let skip: usize = parameter(query, "continue").parse().unwrap_or_default();
        let wanted =
            |key: &&(String, String, String)| key.0 == resource && (namespace.is_empty() || key.1 == namespace);
        let keys: Vec<_> = self.objects.keys().filter(wanted).skip(skip).cloned().collect();
        let more = keys.len() > limit;
        let items: Vec<&Value> = keys.iter().take(limit).map(|key| &self.objects[key]).collect();
        let token = if more { (skip + limit).to_string() } else { String::new() };
        full_response(
            200,
            &json!({"metadata": {"resourceVersion": self.revision.to_string(), "continue": token}, "items": items}),
        )
    }

    fn watch(&mut self, resource: &str, from: i64) -> Response<ResponseBody> {
        if from < self.compacted {
            return full_response(410, &status(410, "Expired"));
        }
        let (sender, receiver) = mpsc::channel(1000);
        let is_held_back = self.held_back.as_deref() == Some(resource);
        for (revision, of, kind, object) in self.log.iter().filter(|_| !is_held_back) {
            if *revision > from && of == resource {
                sender.try_send(line(kind, object)).unwrap();
            }
        }
        let told = if is_held_back { from } else { self.revision };
        sender.try_send(line("BOOKMARK", &json!({"metadata": {"resourceVersion": told.to_string()}}))).unwrap();
        self.watchers.push((resource.to_owned(), sender));
        Response::new(ResponseBody::Stream(receiver))
    }

    fn write(&mut self, method: &str, path: &str, body: &Value, fence: Option<String>) -> (u16, Value) {
        let (resource, namespace, mut name, subresource) = parse(path);
        if let Some((lease, epoch)) = fence.as_deref().and_then(|fence| fence.split_once('=')) {
            let epoch: i64 = epoch.parse().unwrap();
            let newest = self.fences.entry(lease.to_owned()).or_insert(epoch);
            if *newest > epoch {
                return (409, conflict("StaleFence"));
            }
            *newest = epoch;
        }
        if method == "POST" && subresource.is_empty() {
            name = body["metadata"]["name"].as_str().unwrap_or_default().to_owned();
        }
        let key = (resource.clone(), namespace.clone(), name);
        let there = self.objects.get(&key).cloned();
        let (kind, mut object) = match (method, there) {
            ("POST", Some(_)) if subresource.is_empty() => return (409, status(409, "AlreadyExists")),
            ("POST", None) if subresource.is_empty() => {
                let mut object = body.clone();
                object["metadata"]["uid"] = json!(format!("uid-{}", self.revision + 1));
                ("ADDED", object)
            }
            (_, None) => return (404, status(404, "NotFound")),
            ("POST", Some(_)) => return (201, json!({"kind": "Status", "status": "Success"})),
            ("DELETE", Some(object)) => {
                let mut preconditions = body["preconditions"].as_object().into_iter().flatten();
                if preconditions.any(|(field, value)| *value != object["metadata"][field]) {
                    return (409, status(409, "Conflict"));
                }
                ("DELETED", object)
            }
            ("PUT", Some(object)) => {
                if body["metadata"]["resourceVersion"] != object["metadata"]["resourceVersion"] {
                    return (409, status(409, "Conflict"));
                }
                ("MODIFIED", body.clone())
            }
            ("PATCH", Some(mut object)) => {
                api::patch::merge(&mut object, body.clone());
                ("MODIFIED", object)
            }
            (method, Some(_)) => panic!("{method}"),
        };
        self.revision += 1;
        object["metadata"]["resourceVersion"] = json!(self.revision.to_string());
        if kind == "DELETED" {
            self.objects.remove(&key)
        } else {
            self.objects.insert(key, object.clone())
        };
        self.log.push((self.revision, resource.clone(), kind, object.clone()));
        if self.held_back.as_ref() != Some(&resource) {
            self.watchers.retain(|(of, sender)| *of != resource || sender.try_send(line(kind, &object)).is_ok());
        }
        (if method == "POST" { 201 } else { 200 }, object)
    }
}

fn line(kind: &str, object: &Value) -> Bytes {
    format!("{}\n", json!({"type": kind, "object": object})).into()
}

/// Waits until `condition` is true. Panics after a while.
pub async fn until(what: &str, condition: impl Fn() -> bool) {
    for _ in 0..2000 {
        if condition() {
            return;
        }
        rt::time::sleep(Duration::from_millis(5)).await;
    }
    panic!("not within 10 s: {what}");
}
