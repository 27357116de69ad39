//! Wraps the API server's handler with a listener in front of it and a view of the store behind it.

use super::disturbance::{Call, EVENTS};
use super::interceptor::{Interceptor, Obstacle, Treatment, component};
use apiserver::{BoxFuture, Core, Store};
use bytes::Bytes;
use futures::stream::{self, StreamExt};
use http::request::Parts;
use http::{Request, Response, StatusCode, header};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use rt::http::{Answer, Connections};
use rt::lock;
use rt::net::TcpListener;
use simcluster::{API_PORT, Component, Hooks};
use std::future::{pending, poll_fn};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use store::mvcc::Tree;
use store::{ClientError, TxnRequest, TxnResponse};

/// Idle timeout of a connection, equal to the API server's own.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Resources that are never disturbed, because no summary includes them. Trials with random faults cover them.
pub(super) const IGNORED: [&str; 2] = ["leases", "events"];
/// The event that makes a client list again.
const EXPIRED: &str = "{\"type\":\"ERROR\",\"object\":{\"kind\":\"Status\",\"code\":410,\"reason\":\"Expired\"}}\n";

type Body = UnsyncBoxBody<Bytes, std::io::Error>;

#[derive(Clone)]
pub(super) struct Front {
    interceptor: Arc<Interceptor>,
    /// The treatment of the request whose handler is being polled. A simulation has one thread.
    polled: Arc<Mutex<Treatment>>,
}

impl Hooks for Front {
    fn store(&self, store: Arc<dyn Store>) -> Arc<dyn Store> {
        Arc::new(View { store, front: self.clone() })
    }

    fn port(&self) -> u16 {
        API_PORT + 1
    }

    fn serve(&self, core: Arc<Core>) -> BoxFuture<'static, ()> {
        let front = self.clone();
        Box::pin(async move {
            let listener = TcpListener::bind(&format!("0.0.0.0:{API_PORT}")).await.expect("the port is free");
            while let Ok((stream, peer)) = listener.accept().await {
                let (front, core) = (front.clone(), Arc::clone(&core));
                let answer = move |request| front.clone().answer(Arc::clone(&core), peer, request);
                drop(rt::task::spawn("api-connection", async move {
                    stream.set_nodelay(true).ok()?;
                    let prior_knowledge = matches!(Component::at(peer.ip()), Some(Component::Agent(_)));
                    let connections = Connections { prior_knowledge, ..Connections::new(IDLE_TIMEOUT) };
                    connections.serve(stream, answer, pending()).await.ok()
                }));
            }
        })
    }
}

impl Front {
    pub(crate) fn new(interceptor: Arc<Interceptor>) -> Self {
        Self { interceptor, polled: Arc::default() }
    }

    async fn answer(self, core: Arc<Core>, peer: SocketAddr, request: Request<Incoming>) -> Answer<Body> {
        let (head, body) = request.into_parts();
        let process = Component::at(peer.ip());
        let call = call_of(&head, process);
        let request = body.collect().await.map(|body| Request::from_parts(head, body.to_bytes()));
        let response = match (request, call) {
            (Err(_), _) => failure(StatusCode::BAD_REQUEST),
            (Ok(request), None) => self.handle(core, peer, request, Treatment::default()).await,
            (Ok(request), Some(call)) if call.verb == "watch" => {
                let response = self.clone().handle(core, peer, request, Treatment::default()).await;
                response.map(|body| self.watch(body, call, process))
            }
            (Ok(request), Some(call)) => {
                let treatment = self.interceptor.intercept(&call, process);
                // In a task of its own, a held request still arrives after its client has given up.
                let task = rt::task::spawn("api-request", self.handle(core, peer, request, treatment));
                task.await.unwrap_or_else(|_| failure(StatusCode::GATEWAY_TIMEOUT))
            }
        };
        Answer { response, ends_by: None, upgraded: None }
    }

    async fn handle(
        self,
        core: Arc<Core>,
        peer: SocketAddr,
        request: Request<Bytes>,
        mut treatment: Treatment,
    ) -> Response<Body> {
        if !self.interceptor.pass(treatment.before).await {
            // After a 503 the client library would retry, and the component would never see an error.
            return failure(StatusCode::INTERNAL_SERVER_ERROR);
        }
        let peer = peer.into();
        let mut handler = apiserver::handle(&core, &peer, request);
        let response = poll_fn(|context| {
            std::mem::swap(&mut treatment, &mut *lock(&self.polled));
            let polled = handler.as_mut().poll(context);
            std::mem::swap(&mut treatment, &mut *lock(&self.polled));
            polled
        })
        .await;
        if !self.interceptor.pass(treatment.after).await {
            return failure(StatusCode::GATEWAY_TIMEOUT);
        }
        response.map(BodyExt::boxed_unsync)
    }

    /// Forwards the events of a watch one by one.
    fn watch(self, body: Body, watch: Call, process: Option<Component>) -> Body {
        let lines = body.into_data_stream().flat_map(|chunk| {
            let chunk = chunk.unwrap_or_default();
            let lines = chunk.split_inclusive(|byte| *byte == b'\n').map(|line| chunk.slice_ref(line));
            stream::iter(lines.collect::<Vec<_>>())
        });
        let frames = lines.then(move |line: Bytes| {
            let interceptor = Arc::clone(&self.interceptor);
            let rest = line.strip_prefix(b"{\"type\":\"").unwrap_or_default();
            let verb = EVENTS.into_iter().find(|verb| rest.starts_with(verb.as_bytes()));
            let obstacle = match (interceptor.behind_held_event(&watch), verb) {
                (Obstacle::None, Some(verb)) => {
                    interceptor.intercept(&Call { verb: verb.to_owned(), ..watch.clone() }, process).before
                }
                (obstacle, _) => obstacle,
            };
            async move { Ok(Frame::data(if interceptor.pass(obstacle).await { line } else { EXPIRED.into() })) }
        });
        StreamBody::new(frames).boxed_unsync()
    }
}

/// Classifies a request. Returns `None` for those that are never disturbed.
fn call_of(head: &Parts, process: Option<Component>) -> Option<Call> {
    let user_agent = head.headers.get(header::USER_AGENT)?.to_str().ok()?;
    let segments: Vec<_> = head.uri.path().split('/').collect();
    let (["", "api", _, path @ ..] | ["", "apis", _, _, path @ ..]) = &segments[..] else { return None };
    let path = match path {
        ["namespaces", _, inner, ..] if !matches!(*inner, "status" | "finalize") => &path[2..],
        _ => path,
    };
    let verb = match (head.method.as_str(), path.len()) {
        ("GET", 1) if head.uri.query().is_some_and(|query| query.contains("watch=")) => "watch",
        ("GET", 1) => "list",
        ("POST", _) => "create",
        ("PUT", _) => "update",
        ("DELETE", 1) => "deletecollection",
        (method, _) => method,
    };
    let plural = *path.first().filter(|plural| !IGNORED.contains(plural))?;
    let resource = path.get(2).map_or(plural.to_owned(), |subresource| format!("{plural}.{subresource}"));
    let call = Call { component: component(user_agent, process), verb: verb.to_lowercase(), resource };
    (process.is_some() || user_agent == workloads::cluster::ADMINISTRATOR).then_some(call)
}

fn failure(code: StatusCode) -> Response<Body> {
    let mut response = Response::default();
    *response.status_mut() = code;
    response
}

/// A view of the store that applies the treatment of the request being polled.
struct View {
    store: Arc<dyn Store>,
    front: Front,
}

impl Store for View {
    fn txn(&self, txn: TxnRequest) -> BoxFuture<'_, Result<TxnResponse, ClientError>> {
        let mut treatment = lock(&self.front.polled);
        // Ends the stale view, because a member that has applied a transaction has caught up.
        treatment.stale = None;
        let obstacle = std::mem::take(&mut treatment.commit);
        Box::pin(async move {
            self.front.interceptor.pass(obstacle).await;
            self.store.txn(txn).await
        })
    }

    fn tree(&self) -> BoxFuture<'_, Result<Tree, ClientError>> {
        lock(&self.front.polled).stale = None;
        self.store.tree()
    }

    fn latest(&self) -> Tree {
        lock(&self.front.polled).stale.clone().unwrap_or_else(|| self.store.latest())
    }

    fn newer(&self, seen: i64) -> BoxFuture<'_, Result<(), ClientError>> {
        lock(&self.front.polled).stale = None;
        self.store.newer(seen)
    }

    fn is_connected(&self) -> bool {
        self.store.is_connected()
    }

    fn format(&self) -> store::Format {
        self.store.format()
    }

    fn lease(&self, ttl_seconds: i64) -> BoxFuture<'_, Result<i64, ClientError>> {
        self.store.lease(ttl_seconds)
    }

    fn compact(&self, revision: i64) -> BoxFuture<'_, Result<(), ClientError>> {
        self.store.compact(revision)
    }
}
