//! Notices that an informer reaches no server, although the Lease of its node or leader is renewed.
//!
//! A Lease has its own connection. So an agent that has run out of descriptors or ports stays ready and never sees its
//! new pods, and a leader on a starved server keeps leading with old caches. The watchdog makes a check at each
//! renewal.

use crate::watchdog::{Progress, Watchdog};
use crate::{Client, Error};
use api::resource::Resource;
use rt::time::Instant;
use std::time::Duration;

/// Time within which a node's request must fail to count. Overloaded servers let requests time out, which must not
/// make all nodes unready. Leaders need no such limit, because equally late servers keep their roles.
const AT_ONCE: Duration = Duration::from_secs(2);
/// Number of renewals that show that the servers were reachable meanwhile.
const RENEWALS: usize = 2;

/// Time that a leader waits for one page of a list, including its turn and all attempts.
const PAGE_TIMEOUT: Duration = Duration::from_secs(20);

/// Awaits a page of a list. One that takes too long counts as a stall of the leader, whose cache is empty or old.
pub(crate) async fn await_page<T>(client: &Client, resource: &Resource, page: impl Future<Output = T>) -> T {
    let mut page = std::pin::pin!(page);
    if client.servers().is_of_node() || !could_another_leader_help(client, resource) {
        return page.await;
    }
    if let Ok(page) = rt::time::timeout(PAGE_TIMEOUT, page.as_mut()).await {
        return page;
    }
    mark::sometimes!("a leader waits too long for a list");
    let _stall = client.progress(&format!("the list of {}", resource.plural));
    page.await
}

/// The requests of an informer that reached no server, in a row.
#[derive(Default)]
pub(crate) struct CutOff {
    /// The watchdog's number of checks when the first of them began.
    since_check: Option<usize>,
    stall: Option<Progress>,
}

/// The start of a request.
pub(crate) struct Start {
    at: Instant,
    check: usize,
}

impl Start {
    pub(crate) fn now(client: &Client) -> Self {
        Self { at: Instant::now(), check: client.watchdog().map_or(0, Watchdog::checks) }
    }
}

impl CutOff {
    /// Records the end of a request.
    pub(crate) fn record(&mut self, client: &Client, resource: &Resource, start: &Start, error: Option<&Error>) {
        let counts = match error {
            Some(Error::Unreachable(_)) if client.servers().is_of_node() => start.at.elapsed() < AT_ONCE,
            Some(Error::Unreachable(_)) => could_another_leader_help(client, resource),
            Some(_) | None => false,
        };
        let Some(watchdog) = client.watchdog().filter(|_| counts) else {
            *self = Self::default();
            return;
        };
        if watchdog.checks() >= *self.since_check.get_or_insert(start.check) + RENEWALS {
            self.stall.get_or_insert_with(|| watchdog.watch(&format!("the cache of {}", resource.plural)));
        }
    }
}

/// A custom kind may depend on a webhook, which fails for every leader.
fn could_another_leader_help(client: &Client, resource: &Resource) -> bool {
    client.servers().may_have_several() && api::resource::find(&resource.group, &resource.kind).is_some()
}
