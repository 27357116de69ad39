//! Headers and endpoints with which clients follow a cluster through membership changes and restores; see
//! `client::Servers`.
//!
//! | where | content |
//! |---|---|
//! | header `Seaworthy-Generation` | increases with each restore; a request for another one gets 503, with no effect |
//! | header `Seaworthy-Uptime` of a watch | milliseconds since this server started |
//! | `GET /seaworthy/servers?known=HASH` | the addresses of all API servers once their hash differs; 204 on timeout |
//! | `GET /seaworthy/heartbeats` | an empty line for each second in which this server makes progress |
//! | `GET /seaworthy/pace` | the delay of this server in each role, for those that decide whether it is better |

use crate::admission::dynamic::Reviews;
use crate::connect::Upgraded;
use crate::core::Core;
use crate::core::progress::PACE_PATH;
use crate::identity::auth::{Attributes, ConnectionInfo, Peer};
use crate::reply::{Body, Reply};
use crate::request::body::Upload;
use crate::request::query::Query;
use crate::server::handler;
use crate::server::recorder::Recorder;
use api::Status;
use http::request::Parts;
use http::{HeaderName, Method, Request, Response};
use rt::time::{Instant, sleep};
use std::sync::Arc;
use std::time::Duration;

const GENERATION: HeaderName = HeaderName::from_static("seaworthy-generation");
const UPTIME: HeaderName = HeaderName::from_static("seaworthy-uptime");
const SERVERS: &str = "/seaworthy/servers";
const HEARTBEATS: &str = "/seaworthy/heartbeats";

const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(1);
/// Duration of a stream of heartbeats, after which its client opens another.
const HEARTBEAT_STREAM_DURATION: Duration = Duration::from_secs(1800);

/// Time for which a long poll waits for the addresses to change. Its client then polls the next server, which may have
/// newer ones.
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(5);

/// Handles a request, as [`handler::serve`] does, for a server that has been running since `started`.
pub(super) async fn serve(
    core: &Arc<Core>,
    started: Instant,
    peer: &Peer,
    mut request: Request<Upload>,
) -> (Response<Body>, Option<Upgraded>) {
    let own = core.config.servers.get().generation;
    let wanted = request.headers_mut().remove(GENERATION).and_then(|it| it.to_str().ok()?.parse::<u64>().ok());
    let (mut response, upgraded) = if let Some(wanted) = wanted.filter(|wanted| *wanted != own) {
        let why = format!("the cluster was restored: this server is of generation {own}, the request is for {wanted}");
        (Reply::from(Status::unavailable(why)).into_response(), None)
    } else if request.method() == Method::GET && request.uri().path() == SERVERS {
        let (head, _) = request.into_parts();
        (Box::pin(audited_addresses(core, peer, &head)).await.into_response(), None)
    } else if request.method() == Method::GET && request.uri().path() == HEARTBEATS {
        (heartbeats(Arc::clone(core)).into_response(), None)
    } else if request.method() == Method::GET && request.uri().path() == PACE_PATH {
        // Needs no credentials, for the same reasons as the heartbeats.
        (Reply::value(200, &*rt::lock(&core.progress.pace)).into_response(), None)
    } else {
        handler::serve(core, peer, request).await
    };
    // Replaces the header of a pod or node whose response is forwarded.
    response.headers_mut().insert(GENERATION, own.into());
    if response.body().ends_by().is_some() {
        let uptime_ms = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
        response.headers_mut().insert(UPTIME, uptime_ms.into());
    }
    (response, upgraded)
}

/// Needs no credentials, because it reveals no more than `/readyz`, and has to work when they cannot be checked.
fn heartbeats(core: Arc<Core>) -> Reply {
    let ends = Instant::now() + rt::knobs::timer("heartbeat stream", HEARTBEAT_STREAM_DURATION);
    let reply = Reply::stream(move |sender| async move {
        let mut closing = core.closing.subscribe();
        let is_silent = || !core.store.is_connected() || core.progress.withdrawn().is_some();
        let beat = async {
            while Instant::now() < ends && (is_silent() || sender.send("\n".into()).await.is_ok()) {
                sleep(HEARTBEAT_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            _ = closing.wait_for(|closing| *closing) => {}
            () = beat => {}
        }
    });
    reply.of_type("text/plain").ending(ends + LONG_POLL_TIMEOUT)
}

async fn audited_addresses(core: &Core, peer: &Peer, head: &Parts) -> Reply {
    let (id, reviews) = (handler::audit_id(core, &head.headers), Reviews::default());
    let audit = Recorder::new(core.audit.as_ref(), head, peer.address.ip(), &id, &reviews);
    let reply = addresses(core, peer, head, &audit).await.unwrap_or_else(Reply::from);
    audit.finish(reply.into()).await.reply.with_header(handler::AUDIT_ID, &id)
}

/// Takes no seat and counts in no metric, because every node waits here all the time.
async fn addresses(core: &Core, peer: &Peer, head: &Parts, audit: &Recorder<'_>) -> Result<Reply, Status> {
    let subject = peer.subject.as_deref();
    let connection = ConnectionInfo { peer: peer.address, headers: &head.headers, path: SERVERS, subject };
    let user = core.authenticate(&connection).await;
    let asked = Attributes { verb: "get", path: SERVERS, ..Attributes::default() };
    audit.begin(user.as_ref().ok(), &asked).await?;
    let user = user?;
    let outcome = core.authorize(&user, &asked).await;
    audit.authorized(&user, &outcome);
    outcome.map_err(|refusal| refusal.into_status(&user, &asked))?;

    let query = Query::parse(head.uri.query().unwrap_or_default())?;
    let known = u64::from_str_radix(query.text("known"), 16).ok();
    let servers = &core.config.servers;
    let (changed, mut closing) = (servers.changed(), core.closing.subscribe());
    let current = servers.get();
    if current.addresses.is_empty() || known == Some(rt::hash::fnv64(current.addresses.join(","))) {
        tokio::select! {
            biased;
            () = changed => {}
            _ = closing.wait_for(|closing| *closing) => return Err(Status::unavailable("this server is stopping")),
            () = sleep(LONG_POLL_TIMEOUT) => return Ok(Reply::json(204, Vec::new())),
        }
    }
    // A partitioned server must not make clients drop the servers that were added since.
    core.catch_up().await?;
    Ok(Reply::value(200, &servers.get().addresses))
}
