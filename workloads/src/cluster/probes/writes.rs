//! The probes of writes and watches. Each client changes a ConfigMap of its own, and watches it.

use super::balancer::{Balancer, Server};
use super::{Attempts, RETRY_DELAY};
use crate::cluster::Probing;
use crate::recorder::Ns;
use api::core::v1::{ConfigMap, Namespace};
use api::{ObjectExt, ObjectMeta};
use client::{Client, Error, WatchEvent, WatchOptions};
use futures::future::{Either, join, select};
use record::{PROBE_NAMESPACE, Probe};
use rt::Live;
use rt::time::{Instant, sleep, timeout};
use std::pin::pin;
use std::time::Duration;

/// Time between two writes of a client.
const INTERVAL: Duration = Duration::from_secs(2);
/// Time within which the watch must deliver an acknowledged write.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(1);
/// Lag up to which a watch is slow, but works. A server does not withdraw for less.
const MAX_LAG_NS: Ns = 3_000_000_000;
/// Timeouts of a watch, longer than any bound, so that the client does not mend a stuck watch by itself.
const WATCH_SECONDS: u32 = 600;

/// The state of a client's watch.
#[derive(Clone, Default)]
struct Watched {
    server: String,
    /// Version of the ConfigMap that it delivered last.
    revision: i64,
    /// The last version that it did not deliver within the timeout.
    missed: i64,
    /// The time at which that version was written.
    missed_ns: Option<Ns>,
}

impl Watched {
    /// Returns whether the version that was missed last has arrived within [`MAX_LAG_NS`].
    fn keeps_pace(&self, now_ns: Ns) -> bool {
        self.revision >= self.missed && self.missed_ns.is_some_and(|written_ns| now_ns <= written_ns + MAX_LAG_NS)
    }
}

/// Runs one client.
pub(super) async fn write_and_watch(probing: &Probing, balancer: &Balancer, client: u32) {
    let name = format!("written-{client}");
    let watched = Live::default();
    let mut writes = Attempts::new(probing, Probe::Write, client);
    let mut watches = Attempts::new(probing, Probe::Watch, client);
    let writing = async {
        sleep(INTERVAL * client / probing.config.members).await;
        while !writes.is_finished() || !watches.is_finished() {
            let from_ns = probing.recorder.now_ns();
            let written = async {
                let server = balancer.pick(client)?;
                let revision = server.forward(write(&server.api(probing), &name, from_ns)).await?;
                Ok((&server.address, revision.map_err(|error| format!("{}: {error}", server.address))?))
            };
            let written: Result<(&String, i64), String> = written.await;
            writes.record(from_ns, written.clone().map(|(address, _)| address.clone()));
            if let Ok((_, revision)) = written {
                let from_ns = probing.recorder.now_ns();
                watches.record(from_ns, delivery(probing, &watched, revision).await);
            }
            sleep(writes.pause(INTERVAL).min(watches.pause(INTERVAL))).await;
        }
    };
    join(writing, watch(probing, balancer, client, &name, &watched)).await;
}

/// Writes the ConfigMap, and returns its version. A restore may have removed it, and its namespace.
async fn write(api: &Client, name: &str, value: u64) -> Result<i64, Error> {
    let named = |name: &str| ObjectMeta { name: Some(name.to_owned()), ..ObjectMeta::default() };
    let metadata = ObjectMeta { namespace: Some(PROBE_NAMESPACE.to_owned()), ..named(name) };
    let map = ConfigMap { metadata, data: Some([("at".to_owned(), value.to_string())].into()), ..ConfigMap::default() };
    let written = match api.update(&map).await {
        Err(error) if error.is_not_found() => {
            // If this fails for another reason than that the namespace exists, so does the next request.
            drop(api.create(&Namespace { metadata: named(PROBE_NAMESPACE), ..Namespace::default() }).await);
            api.create(&map).await?
        }
        written => written?,
    };
    Ok(revision(&written))
}

fn revision(map: &ConfigMap) -> i64 {
    map.resource_version().parse().unwrap_or(0)
}

async fn delivery(probing: &Probing, watched: &Live<Watched>, revision: i64) -> Result<String, String> {
    let delivered = async {
        while watched.get().revision < revision {
            watched.changed().await;
        }
    };
    let written_ns = probing.recorder.now_ns();
    let is_late = timeout(probing.stretched(DELIVERY_TIMEOUT), delivered).await.is_err();
    let state = watched.get();
    if is_late {
        watched.set(Watched { missed: revision, missed_ns: Some(written_ns), ..state.clone() });
    }
    if is_late && !state.keeps_pace(probing.recorder.now_ns()) {
        return Err(format!("the watch on {} lacks revision {revision}", state.server));
    }
    Ok(state.server)
}

/// Completes if the watch is late because its server has restarted. A reboot between two checks of the load balancer
/// leaves a half-open connection that no server can end, and the simulator has no TCP keepalive to find it.
async fn reset(server: &Server, watched: &Live<Watched>) {
    let silent_since = Instant::now();
    loop {
        watched.changed().await;
        let Watched { revision, missed, .. } = watched.get();
        if revision < missed && server.has_restarted(silent_since).await {
            return;
        }
    }
}

/// Watches the ConfigMap forever, and resumes from the last version whenever a watch ends.
async fn watch(probing: &Probing, balancer: &Balancer, client: u32, name: &str, watched: &Live<Watched>) {
    let mut options = WatchOptions {
        field_selector: format!("metadata.name={name}"),
        timeout_s: WATCH_SECONDS,
        idle_timeout: Duration::from_secs(WATCH_SECONDS.into()),
        ..WatchOptions::default()
    };
    loop {
        sleep(RETRY_DELAY).await;
        let Ok(server) = balancer.pick(client) else { continue };
        watched.set(Watched { server: server.address.clone(), ..watched.get() });
        let follow = async {
            let mut events = server.api(probing).watch::<ConfigMap>(PROBE_NAMESPACE, &options).await?;
            while let Either::Left((Some(event), _)) = select(pin!(events.next()), pin!(reset(server, watched))).await {
                if let WatchEvent::Added(map) | WatchEvent::Modified(map) = event? {
                    map.resource_version().clone_into(&mut options.resource_version);
                    watched.set(Watched { revision: revision(&map), ..watched.get() });
                }
                // A client that had to use another server returns, so that each server's watches are probed.
                if balancer.pick(client).is_ok_and(|it| it.address != server.address) && server.is_ready() {
                    break;
                }
            }
            Ok::<(), Error>(())
        };
        if matches!(server.forward(follow).await, Ok(Err(error)) if error.is_expired()) {
            options.resource_version.clear();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_watch_that_delivers_within_the_lag_keeps_pace() {
        let delivered = |revision| Watched { revision, missed: 7, missed_ns: Some(0), ..Watched::default() };
        assert!(delivered(7).keeps_pace(2_500_000_000));
        assert!(!delivered(6).keeps_pace(2_500_000_000));
        assert!(!delivered(7).keeps_pace(3_500_000_000));
        assert!(!Watched::default().keeps_pace(0));
    }
}
