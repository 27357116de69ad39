//! Endpoints of a server besides the API: metrics, its state, and the history of its store.
//!
//! | path | response |
//! |---|---|
//! | `/metrics` | Prometheus metrics |
//! | `/debug/view` | the server's current state |
//! | `/debug/history/N` | the store member's state, and the changes since revision `N`, with Secrets decrypted |
//! | `/debug/caches` | the cached objects of each component that leads: versions by key |
//! | `/seaworthy/...` | see [`crate::server::admin`] |

use crate::server::admin::{Areas, json};
use crate::server::status;
use api::Status;
use apiserver::{BoxFuture, Extension, ExtensionBody, ExtensionRequest, ExtensionResponse};
use roles::{ComponentView, Components, ControlConfig, StoreHandle};
use serde::Serialize;
use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;
use store::types::{Event, EventKind};

/// Path of the history, without the revision.
const HISTORY: &str = "/debug/history/";

/// Maximum number of revisions in a response. That is a few megabytes, since most change one object of a few kilobytes.
const MAX_REVISIONS: usize = 500;

/// Serves the endpoints in the module's documentation.
pub(crate) struct DebugEndpoints {
    store: StoreHandle,
    /// The controllers and the scheduler.
    components: Components,
    /// The API server, which owns this.
    api: Weak<apiserver::Core>,
    areas: Areas,
    encryption: apiserver::Encryption,
}

impl Extension for DebugEndpoints {
    fn answer<'a>(&'a self, request: ExtensionRequest<'a>) -> Option<BoxFuture<'a, Result<ExtensionResponse, Status>>> {
        let told = match (request.method, request.path) {
            ("GET", "/metrics") => return Some(Box::pin(async { Ok(self.metrics().await) })),
            ("GET", "/debug/view") => json(&self.view()),
            ("GET", "/debug/caches") => json(&self.caches()),
            ("GET", path) if path.starts_with(HISTORY) => {
                let from = path[HISTORY.len()..].parse().ok()?;
                self.history(from).and_then(|history| json(&history))
            }
            _ => return self.areas.answer(request),
        };
        Some(Box::pin(std::future::ready(told)))
    }
}

/// The state of a server at one moment, as plain data.
#[derive(Serialize)]
struct ServerView {
    store: StoreView,
    api: ApiView,
    /// By component and queue. Components that do not lead are left out.
    queues: BTreeMap<&'static str, BTreeMap<String, QueueView>>,
}

#[derive(Serialize)]
struct QueueView {
    /// Number of waiting keys.
    length: u64,
    /// Time since the oldest key became due.
    oldest_ms: u64,
}

#[derive(Serialize)]
struct History {
    store: StoreView,
    /// In order of revision. Compacted revisions are missing.
    changes: Vec<Changes>,
}

/// The changes of one revision.
#[derive(Serialize)]
struct Changes {
    revision: i64,
    events: Vec<Changed>,
}

#[derive(Serialize)]
struct Changed {
    key: String,
    /// `None` if the key was deleted.
    value: Option<String>,
    create_revision: i64,
    version: i64,
    lease: i64,
}

/// The cached objects of a component.
#[derive(Serialize)]
struct CacheView {
    /// The kinds that are cached completely, as prefixes of keys.
    prefixes: Vec<String>,
    /// Versions of objects by key.
    objects: BTreeMap<String, i64>,
}

#[derive(Default, Serialize)]
struct StoreView {
    member: u64,
    term: u64,
    role: String,
    leader: u64,
    commit: u64,
    applied: u64,
    format: u8,
    revision: i64,
    compacted_revision: i64,
    state_hash: String,
    keys: u64,
    bytes: u64,
    leases: usize,
}

#[derive(Serialize)]
struct ApiView {
    connections: u64,
    open_watches: u64,
    events: u64,
    revision: i64,
}

impl StoreView {
    fn of(store: &StoreHandle) -> Self {
        let StoreHandle::Embedded(local) = store else {
            let tree = store.latest();
            return Self {
                member: store.member(),
                role: "Stateless".to_owned(),
                applied: tree.revision().unsigned_abs(),
                format: store.format().number(),
                revision: tree.revision(),
                compacted_revision: tree.compacted(),
                state_hash: format!("{:016x}", tree.hash()),
                keys: tree.len(),
                bytes: tree.bytes(),
                ..Self::default()
            };
        };
        let view = local.view();
        Self {
            member: view.member,
            term: view.term,
            role: format!("{:?}", view.role),
            leader: view.leader,
            commit: view.commit,
            applied: view.applied,
            format: view.format.number(),
            revision: view.revision,
            compacted_revision: view.compacted_revision,
            state_hash: format!("{:016x}", view.state_hash),
            keys: view.keys,
            bytes: view.bytes,
            leases: view.leases.len(),
        }
    }
}

fn changes((revision, events): (i64, Vec<Event>)) -> Changes {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    let changed = |Event { kind, kv, .. }: Event| Changed {
        key: text(&kv.key),
        value: (kind == EventKind::Put).then(|| text(&kv.value)),
        create_revision: kv.create_revision,
        version: kv.version,
        lease: kv.lease,
    };
    Changes { revision, events: events.into_iter().map(changed).collect() }
}

impl DebugEndpoints {
    /// Lets a control plane serve these endpoints.
    pub(crate) fn add_to(control: &mut ControlConfig, store: StoreHandle, areas: Areas) {
        let encryption = control.api.encryption.clone();
        control.endpoints = Some(Arc::new(move |core, components| {
            let (store, areas, encryption) = (store.clone(), areas.clone(), encryption.clone());
            Arc::new(Self { store, components, api: Arc::downgrade(core), areas, encryption })
        }));
    }

    fn api(&self) -> apiserver::ApiServerView {
        self.api.upgrade().map(|core| core.view()).unwrap_or_default()
    }

    async fn metrics(&self) -> ExtensionResponse {
        let mut text = telemetry::Text::default();
        if let Some(api) = self.api.upgrade() {
            api.write_metrics(&mut text);
        }
        self.components.write_metrics(&mut text);
        status::metrics::write(&mut text, &self.store, self.areas.report()).await;
        telemetry::process::write(&mut text).await;
        ExtensionResponse {
            content_type: telemetry::CONTENT_TYPE,
            body: ExtensionBody::Whole(text.finish().into_bytes()),
        }
    }

    fn history(&self, from: i64) -> Result<History, Status> {
        let store = StoreView::of(&self.store);
        let mut revisions = store::watch::changes(&self.store.latest(), from, MAX_REVISIONS);
        for event in revisions.iter_mut().flat_map(|(_, events)| events) {
            event.kv.value = self.encryption.plaintext(&event.kv)?;
        }
        Ok(History { store, changes: revisions.into_iter().map(changes).collect() })
    }

    fn caches(&self) -> BTreeMap<&'static str, CacheView> {
        let known = |view: ComponentView| {
            let (prefixes, objects) = view.versions();
            CacheView { prefixes, objects }
        };
        self.components.view().into_iter().map(|(name, view)| (name, known(view))).collect()
    }

    fn view(&self) -> ServerView {
        let api = self.api();
        let queue = |(queue, (length, oldest)): (String, (u64, Duration))| {
            (queue, QueueView { length, oldest_ms: oldest.as_millis().try_into().unwrap_or(u64::MAX) })
        };
        let queues = |component: ComponentView| component.queues.into_iter().map(queue).collect();
        ServerView {
            store: StoreView::of(&self.store),
            api: ApiView {
                connections: api.connections,
                open_watches: api.open_watches,
                events: api.events,
                revision: api.revision,
            },
            queues: self.components.view().into_iter().map(|(name, view)| (name, queues(view))).collect(),
        }
    }
}
