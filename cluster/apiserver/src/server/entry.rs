//! The checks before a request is served: authentication, impersonation, authorization, and queueing.

use super::handler::Call;
use super::recorder::OWN_PATHS;
use crate::access::impersonation;
use crate::core::Core;
use crate::identity::auth::{Attributes, ConnectionInfo, Peer, User};
use crate::reply::Reply;
use crate::request::fairness::{self, Flow, Level, Seat};
use crate::request::request_metrics::RequestKind;
use crate::request::route::{Route, Target};
use crate::request::shares::{Share, Shed};
use crate::request::unknown;
use crate::storage::store::still_joining;
use api::Status;
use api::resource::Subresource;
use api::selector::Fields;
use http::HeaderValue;
use rt::time::{Instant, Timestamp};
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;
use telemetry::Metric;
use tokio::sync::OwnedSemaphorePermit;

/// The buckets are upstream's, from half an hour to twelve months.
const CERTIFICATE_EXPIRATION: Metric<0> = Metric::histogram(
    "apiserver_client_certificate_expiration_seconds",
    &[],
    &[
        0.0, 1800.0, 3600.0, 7200.0, 21600.0, 43200.0, 86400.0, 172800.0, 345600.0, 604800.0, 2592000.0, 7776000.0,
        15552000.0, 31104000.0,
    ],
    "Remaining validity of the client certificate of each request.",
);

/// The user of an authorized request, and its place in the queues.
#[derive(Default)]
pub(super) struct Turn {
    pub(super) user: User,
    /// `None` for requests that are exempt from waiting.
    queue: Option<(Level, Flow)>,
    is_known: bool,
    /// Time for which it has waited for a seat.
    pub(super) waited: Duration,
}

impl Turn {
    /// Waits for a seat. The request may be served as long as the seat is held.
    pub(super) async fn begins(
        &mut self,
        core: &Core,
        kind: &RequestKind,
        written_bytes: usize,
    ) -> Result<Option<Seat>, Status> {
        let Some((level, flow)) = &self.queue else { return Ok(None) };
        let began = Instant::now();
        let is_large = written_bytes >= fairness::LARGE_WRITE_BYTES;
        let seats = if is_large { &core.large_writes } else { &core.fairness };
        let seat = seats.enter(*level, flow.clone()).await;
        self.waited = began.elapsed();
        seat.map(Some).inspect_err(|_| if is_large { self.shed(core, kind) } else { core.counters.terminated(kind) })
    }

    /// Waits for [room](crate::request::uploads) for a write of this size.
    ///
    /// # Errors
    /// 429 if that takes as long as a request may wait for a seat. An administrator waits on.
    pub(super) async fn room(
        &self,
        core: &Core,
        kind: &RequestKind,
        bytes: usize,
    ) -> Result<Option<OwnedSemaphorePermit>, Status> {
        let room = core.uploads.room(&self.user.name, bytes);
        if self.queue.is_none() || bytes < fairness::LARGE_WRITE_BYTES {
            return Ok(room.await);
        }
        Box::pin(rt::time::timeout(fairness::MAX_WAIT, room)).await.map_err(|_| {
            self.shed(core, kind);
            fairness::refused()
        })
    }

    /// Returns the request's share of the processor, and the steps at which it may be shed. Leases of leaders and
    /// nodes, and an administrator's requests for single objects, never wait.
    pub(super) fn share(&self, core: &Core, route: &Route, verb: &str) -> Option<(Share, Shed)> {
        let is_bulk = matches!(verb, "list" | "watch" | "deletecollection");
        let shed = if matches!(verb, "get" | "list" | "watch") { Shed::AnyStep } else { Shed::FirstStep };
        let is_lease = matches!(route, Route::Target(target) if target.resource.kind == "Lease");
        match &self.queue {
            None => is_bulk.then(|| (core.shares.of(None, &Flow::new("exempt", &self.user.name), true), Shed::Never)),
            Some((Level::LeaderElection, _)) => None,
            Some((Level::NodeHigh, _)) if is_lease => None,
            Some((level, flow)) => Some((core.shares.of(Some(*level), flow, is_bulk), shed)),
        }
    }

    /// Counts a request that was refused although its level had seats.
    pub(super) fn shed(&self, core: &Core, kind: &RequestKind) {
        self.queue.iter().for_each(|(level, _)| core.fairness.count_refusal(*level));
        core.counters.terminated(kind);
    }

    /// Adds headers to a response that name the FlowSchema and the level, as upstream does.
    pub(super) fn describe(&self, mut reply: Reply) -> Reply {
        if !self.is_known {
            return reply;
        }
        let (level, schema) =
            self.queue.as_ref().map_or(("exempt", "exempt"), |(level, flow)| (level.name(), flow.schema()));
        reply.headers.append(fairness::FLOW_SCHEMA, uid_header("FlowSchema", schema));
        reply.headers.append(fairness::PRIORITY_LEVEL, uid_header("PriorityLevelConfiguration", level));
        reply
    }
}

/// Computes each of the few UIDs once.
fn uid_header(kind: &'static str, name: &'static str) -> HeaderValue {
    static HEADERS: Mutex<BTreeMap<(&str, &str), HeaderValue>> = Mutex::new(BTreeMap::new());
    let compute = || HeaderValue::try_from(fairness::uid(kind, name)).expect("a UID is ASCII");
    rt::lock(&HEADERS).entry((name, kind)).or_insert_with(compute).clone()
}

/// Authenticates and authorizes a request.
pub(super) async fn admit(
    core: &Core,
    peer: &Peer,
    call: &Call<'_>,
    route: &Route,
    verb: &'static str,
) -> Result<Turn, Status> {
    let selector = selector(call, verb);
    let attributes = attributes(call, route, verb, &selector);
    let sender = match core.store.joining().filter(|_| needs_store(route, call.path)) {
        Some(why) => Err(still_joining(&why)),
        None => authenticate(core, peer, call).await,
    };
    call.audit.begin(sender.as_ref().ok(), &attributes).await?;
    let sender = sender?;
    let impersonated = impersonation::impersonated(core, &sender, call.headers).await?;
    if let Some(user) = &impersonated {
        call.audit.impersonated(user);
        impersonation::check_path(call.path)?;
    }
    let user = impersonated.unwrap_or(sender);
    authorize(core, &user, call, &attributes).await?;
    let queue = fairness::classify(&user, &attributes);
    Ok(Turn { user, queue, is_known: true, waited: Duration::ZERO })
}

/// Authorizes an admitted request for another route.
pub(super) async fn readmit(
    core: &Core,
    user: &User,
    call: &Call<'_>,
    route: &Route,
    verb: &str,
) -> Result<(), Status> {
    authorize(core, user, call, &attributes(call, route, verb, &selector(call, verb))).await
}

/// Returns false for the paths by which a server is observed and joined. Even discovery depends on stored definitions.
fn needs_store(route: &Route, path: &str) -> bool {
    !(matches!(route, Route::Health { .. } | Route::Slis | Route::Version)
        || matches!(path, "/metrics" | "/debug/view")
        || path.starts_with(OWN_PATHS))
}

async fn authenticate(core: &Core, peer: &Peer, call: &Call<'_>) -> Result<User, Status> {
    let Peer { address, subject, is_refused } = peer;
    if let Some(until) = subject.as_ref().and_then(|subject| subject.valid_until) {
        let left_ns = u64::try_from(until.unix_ns.saturating_sub(Timestamp::now().unix_ns)).unwrap_or(0);
        core.metrics.observe(CERTIFICATE_EXPIRATION, [], Duration::from_nanos(left_ns));
    }
    let connection =
        ConnectionInfo { peer: *address, headers: call.headers, path: call.path, subject: subject.as_deref() };
    let user = core.authenticate(&connection).await?;
    if *is_refused && user == User::anonymous() {
        return Err(Status::unauthorized());
    }
    Ok(user)
}

fn selector(call: &Call<'_>, verb: &str) -> Fields {
    match verb {
        "list" | "watch" | "deletecollection" => Fields::parse(call.query.text("fieldSelector")).unwrap_or_default(),
        _ => Fields::default(),
    }
}

fn attributes<'a>(call: &Call<'a>, route: &'a Route, verb: &'a str, selector: &'a Fields) -> Attributes<'a> {
    if let Route::Target(target) = route {
        return about(call, target, verb, selector);
    }
    let mut attributes = Attributes { verb, path: call.path, ..Attributes::default() };
    if let Route::Review { review, namespace } = route {
        (attributes.group, attributes.resource, attributes.namespace) = (&review.group, &review.plural, namespace);
    }
    if matches!(route, Route::Nowhere | Route::Aggregated(_) | Route::Disabled(_)) {
        let unknown = unknown::attributes(call.method.as_str(), call.path, call.query.flag("watch"));
        attributes = unknown.unwrap_or(attributes);
    }
    attributes
}

/// Returns the attributes of a request for objects.
pub(super) fn about<'a>(call: &Call<'a>, target: &'a Target, verb: &'a str, selector: &'a Fields) -> Attributes<'a> {
    let equal = selector.requirements.iter().filter(|required| required.equal);
    Attributes {
        verb,
        path: call.path,
        group: &target.addressed().group,
        resource: &target.addressed().plural,
        subresource: target.subresource.map_or("", Subresource::name),
        namespace: &target.namespace,
        name: selector.exact("metadata.name").filter(|_| target.name.is_empty()).unwrap_or(&target.name),
        fields: equal.map(|required| (&*required.field, &*required.value)).collect(),
    }
}

async fn authorize(core: &Core, user: &User, call: &Call<'_>, attributes: &Attributes<'_>) -> Result<(), Status> {
    let verb = attributes.verb;
    // WebSockets begin with a GET, whatever is done through them. A user who may only read must not run commands.
    let writes = verb == "get" && ["attach", "exec", "portforward"].contains(&attributes.subresource);
    let verbs = if writes { &[verb, "create"][..] } else { &[verb] };
    for verb in verbs {
        let attributes = Attributes { verb, ..attributes.clone() };
        let outcome = core.authorize(user, &attributes).await;
        call.audit.authorized(user, &outcome);
        if let Err(refusal) = outcome {
            mark::sometimes!("request forbidden");
            let status = refusal.into_status(user, &attributes);
            tracing::info!(groups = ?user.groups, "{}", status.message);
            if status.code == 403 && !core.authorizer.has_roles() {
                return Err(Status::unavailable("the default roles of this cluster do not exist yet; try again"));
            }
            return Err(status);
        }
    }
    Ok(())
}
