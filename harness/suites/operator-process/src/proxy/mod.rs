//! The proxy between the operator and the API server. It records requests, and injects the fault of a trial.
//!
//! It has no credentials of its own for the operator's requests, and does not parse watches: holding back their bytes
//! works for JSON, protobuf, bookmarks and initial events alike.

mod calls;
mod target;
mod transport;
mod watches;
mod writes;

pub use watches::Held;

use crate::cluster::{self, Cluster};
use crate::mirror::Mirror;
use crate::setup::Setup;
use crate::timeline::{Source, Timeline};
use api::Status;
use bytes::Bytes;
use client::Client;
use http::request::Parts;
use http::{Request, Response, StatusCode, header};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use operator_checks::Model;
use operator_checks::fault::{Call, DURATION, EXEC, Fault};
use operator_checks::steps;
use rt::net::TcpListener;
use rt::task::AbortOnDrop;
use rt::tls::{ClientTls, ServerTls};
use rt::{Live, lock};
use rustix::process::Pid;
use serde_json::json;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::{Duration, Instant};
use target::{MAX_BODY_BYTES, Target, decode, with_parameters};
use transport::{Body, Upstream, failure, full, streamed};

/// Maximum number of missing rights that are remembered. A role that lacks more is the wrong one.
const MAX_MISSING_RIGHTS: usize = 10;

/// Kinds whose requests get no faults.
const SPARED_KINDS: [&str; 2] = ["Event", "Lease"];

/// The proxy of one run.
pub struct Proxy {
    setup: Arc<Setup>,
    trial: Option<(Fault, Arc<Model>)>,
    admin: Client,
    /// The only `Authorization` header that is accepted.
    authorization: String,
    timeline: Timeline,
    mirror: Mutex<Mirror>,
    traffic: Mutex<Traffic>,
    held: Live<Held>,
    /// Set once the trial's fault has ended the watches.
    end: Live<Option<watches::End>>,
    /// Each open watch has a clone.
    open_watches: Arc<()>,
}

/// The operator's requests so far, and the state of the injected fault.
#[derive(Default)]
pub struct Traffic {
    /// The operator's process group, while it runs and the proxy has not killed it.
    pub group: Option<Pid>,
    /// The verbs and resources of the running process's requests. A new one shows that it is still starting.
    pub seen: BTreeSet<String>,
    /// The writes that changed something, and the commands.
    pub writes: Vec<Call>,
    /// The first gets and lists of each object in each step.
    pub reads: Vec<Call>,
    /// The kinds whose lists allow old data.
    pub cached_kinds: BTreeSet<String>,
    /// The API server's messages for the requests that the operator has no right to make.
    pub missing_rights: BTreeSet<String>,
    /// The moment of the fault.
    pub injected: Option<Instant>,
    /// A kind, and the revision at which its lists are served.
    pub old_list: Option<(String, i64)>,
    /// Time until held watches continue, or requests are served again.
    delay_left: Option<Duration>,
    is_throttled: bool,
}

impl Proxy {
    /// Starts to listen on loopback. The proxy serves until the returned task is dropped.
    pub async fn start(
        cluster: &Cluster,
        setup: &Arc<Setup>,
        trial: Option<(Fault, Arc<Model>)>,
        timeline: &Timeline,
    ) -> anyhow::Result<(Arc<Self>, SocketAddr, AbortOnDrop<()>)> {
        let proxy = Arc::new(Self {
            setup: Arc::clone(setup),
            trial,
            admin: cluster.admin.clone(),
            authorization: format!("Bearer {}", cluster.token),
            timeline: timeline.clone(),
            mirror: Mutex::new(cluster.mirror(setup)),
            traffic: Mutex::default(),
            held: Live::default(),
            end: Live::default(),
            open_watches: Arc::default(),
        });
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let address = listener.local_addr()?;
        let authority = cluster.authority.certificate();
        let tls = ServerTls::new(&cluster.authority.server(None, vec![address.ip().to_string()])?, authority)?;
        let upstream = (cluster.address.to_string(), ClientTls::new(authority, None)?);
        let task = rt::task::spawn("proxy", transport::serve(Arc::clone(&proxy), listener, tls, upstream));
        Ok((proxy, address, task.abort_on_drop()))
    }

    /// Locks the mirror and brings it up to date.
    pub fn mirror(&self) -> MutexGuard<'_, Mirror> {
        let mut mirror = lock(&self.mirror);
        mirror.update();
        mirror
    }

    /// Locks the record of the operator's requests.
    pub fn traffic(&self) -> MutexGuard<'_, Traffic> {
        lock(&self.traffic)
    }

    /// Marks the trial's fault as injected. Returns false if it already was.
    pub fn inject(&self) -> bool {
        let mut traffic = self.traffic();
        let is_first = traffic.injected.is_none();
        traffic.injected.get_or_insert_with(Instant::now);
        if let Some((fault, _)) = self.trial.as_ref().filter(|_| is_first) {
            self.timeline.add_fault(&format!("fault {fault}"));
        }
        is_first
    }

    /// Returns whether the trial's fault has been injected.
    pub fn is_injected(&self) -> bool {
        self.traffic().injected.is_some()
    }

    fn delay_watches(&self, kind: &str) {
        self.traffic().delay_left = Some(DURATION);
        self.hold(Held::Kind(kind.to_owned()));
    }

    fn throttle(&self) {
        let mut traffic = self.traffic();
        traffic.delay_left = Some(DURATION);
        traffic.is_throttled = true;
    }

    /// Advances a fault that lasts for a while. Returns whether there was one.
    pub fn advance_delay(&self, elapsed: Duration) -> bool {
        let mut traffic = self.traffic();
        let Some(left) = traffic.delay_left else { return false };
        traffic.delay_left = left.checked_sub(elapsed);
        if traffic.delay_left.is_none() {
            traffic.old_list = None;
            let was_throttled = std::mem::take(&mut traffic.is_throttled);
            let text = if was_throttled { "requests are served again" } else { "the delayed watches catch up" };
            self.timeline.add(Source::Testbed, text);
            self.hold(Held::None);
        }
        true
    }

    async fn handle(&self, upstream: &Upstream, request: Request<Incoming>) -> anyhow::Result<Response<Body>> {
        if request.headers().get(header::AUTHORIZATION).is_none_or(|it| *it != self.authorization) {
            self.timeline.add(Source::Write, &format!("{} {}: 401", request.method(), request.uri().path()));
            return Ok(failure(&Status::unauthorized()));
        }
        let (head, body) = request.into_parts();
        let body = Limited::new(body, MAX_BODY_BYTES).collect().await.map_err(anyhow::Error::msg)?.to_bytes();
        let mut path = head.uri.path_and_query().map(ToString::to_string).unwrap_or_default();
        let Some(target) = Target::parse(&head.method, &head.uri) else {
            self.traffic().seen.insert(head.uri.path().to_owned());
            return Ok(upstream.send(&head, &path, body).await?.map(streamed));
        };
        self.traffic().seen.insert(format!("{} {}.{}", target.verb, target.plural, target.group));
        let kind = self.mirror().kinds().find_plural(&target.group, &target.plural).map(|it| it.kind.to_string());
        let kind = kind.unwrap_or_default();
        let is_spared = SPARED_KINDS.contains(&kind.as_str());
        if !is_spared && self.traffic().is_throttled {
            return Ok(self.refuse(&head, &too_many_requests()));
        }
        if target.is_write() {
            if let Some(write) = self.pending(&target, &kind, &body) {
                return self.write(upstream, &head, &path, body, &target, write).await;
            }
        } else if !is_spared && self.must_fail_read(&target, &kind) {
            return Ok(self.refuse(&head, &internal_error()));
        }
        if let Some(revision) = self.old_revision(&target, &kind) {
            path = with_parameters(&head.uri, &[("resourceVersion", &revision), ("resourceVersionMatch", "Exact")]);
        }
        let response = upstream.send(&head, &path, body).await?;
        if !is_spared {
            self.timeline.add(Source::Request, &format!("{} {path}: {}", head.method, response.status().as_u16()));
        }
        if response.status() == StatusCode::FORBIDDEN {
            return Ok(self.buffer(&head, &target, response).await?.map(full));
        }
        let is_watch = target.verb == "watch" && response.status() == StatusCode::OK;
        Ok(if is_watch { self.watch(response, &target, kind) } else { response.map(streamed) })
    }

    /// Returns an injected error in place of a response.
    fn refuse(&self, head: &Parts, status: &Status) -> Response<Body> {
        self.timeline.add(Source::Write, &format!("{} {}: {} (injected)", head.method, head.uri.path(), status.code));
        failure(status)
    }

    /// Returns the revision at which a list is to be served, if that is the trial's fault.
    fn old_revision(&self, target: &Target, kind: &str) -> Option<String> {
        if !target.allows_old_list() {
            return None;
        }
        self.traffic().cached_kinds.insert(kind.to_owned());
        let (_, revision) = self.traffic().old_list.clone().filter(|(wanted, _)| wanted == kind)?;
        if self.inject() {
            self.delay_watches(kind);
        }
        Some(revision.to_string())
    }

    /// Reads a whole response, and notes if it shows that the operator lacks a right.
    async fn buffer(
        &self,
        head: &Parts,
        target: &Target,
        response: Response<Incoming>,
    ) -> anyhow::Result<Response<Bytes>> {
        let (parts, body) = response.into_parts();
        let body = body.collect().await?.to_bytes();
        if parts.status == StatusCode::FORBIDDEN && self.lacks_right(head, target).await {
            let message = decode(&body)["message"].as_str().unwrap_or_default().to_owned();
            let rights = &mut self.traffic().missing_rights;
            if rights.len() < MAX_MISSING_RIGHTS {
                rights.insert(message);
            }
        }
        Ok(Response::from_parts(parts, body))
    }

    /// Returns whether authorization has refused a request. Admission also uses status 403, as for a full quota.
    async fn lacks_right(&self, head: &Parts, target: &Target) -> bool {
        let Some(account) = &self.setup.account else { return false };
        // Clients fall back from WebSocket to SPDY, whose request is a POST.
        if target.verb == EXEC && head.method == http::Method::GET {
            return false;
        }
        // A role that grants more than its creator has is refused after authorization.
        let namespace = format!("Namespace {}", target.namespace);
        let is_terminating = self.mirror().find(&namespace).is_some_and(|it| it["status"]["phase"] == "Terminating");
        if target.group == "rbac.authorization.k8s.io" && !is_terminating {
            return true;
        }
        let attributes = json!({
            "verb": if target.verb == EXEC { "create" } else { target.verb },
            "group": target.group,
            "resource": target.plural,
            "subresource": target.subresource,
            "namespace": target.namespace,
            "name": target.name,
        });
        let review =
            json!({"spec": {"user": account.user(), "groups": account.groups(), "resourceAttributes": attributes}});
        let request = steps::Request::post("/apis/authorization.k8s.io/v1/subjectaccessreviews".to_owned(), &review);
        cluster::send(&self.admin, &request).await.is_ok_and(|review| review["status"]["allowed"] != true)
    }
}

fn internal_error() -> Status {
    Status::internal("injected by seatrial")
}

fn too_many_requests() -> Status {
    Status::too_many_requests("injected by seatrial: too many requests, please try again later", 1)
}
