//! Runs a script. Each step performs its actions, waits for the cluster to settle, and summarises the state.

use crate::kinds::{self, Kind, merge, without_nulls};
use crate::view::{Observation, View, name, uid};
use crate::{Action, Error, Script, Step, Summary, Verb, text};
use client::{Client, JSON, MERGE_PATCH, Method};
use rt::lock;
use rt::time::{Instant, sleep};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The ID of a run that does not share its cluster. A run's ID is its namespace and the value of `$story`.
pub const ID: &str = "s0";
/// Time without changes after which a cluster counts as settled. It exceeds both a Job's first backoff and the
/// scheduler's longest backoff.
pub const QUIET: Duration = Duration::from_secs(12);
/// A cluster that still changes after this time is reported as not settling.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(120);
/// Interval at which the runner checks for changes.
const TICK: Duration = Duration::from_millis(500);
pub(crate) const STRATEGIC_PATCH: &str = "application/strategic-merge-patch+json";

/// The nodes of a run: a [`StandIn`](crate::StandIn), or node agents.
pub trait Nodes: Send + Sync {
    /// Returns true if the nodes create their own Node objects.
    fn register_themselves(&self) -> bool;

    /// Sets the mode of a Pod or a Node.
    fn turn(&self, object: &Arc<Value>, mode: &str);

    /// Receives each change to one of the run's objects.
    fn see(&self, _object: &Arc<Value>, _is_deleted: bool) {}

    /// Receives the response to each request of the script, with the name of its target.
    fn answered(&self, _action: &Action, _name: &str, _took: Duration, _code: u16, _body: &[u8]) {}

    /// Returns extra facts for the summary, such as running containers, as (object, field, value). The runner masks
    /// their nondeterministic parts.
    fn facts(&self) -> Vec<(String, String, String)> {
        Vec::new()
    }
}

/// The handle for reporting object changes to a [`Player`]. It reads no clock, so any host may call it.
#[derive(Clone)]
pub struct Feed {
    id: Arc<str>,
    nodes: Arc<dyn Nodes>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    view: View,
    /// The last object that changed since the runner's previous check.
    changed: Option<Arc<Value>>,
    /// All observations as JSON lines, if the run is recorded.
    journal: Option<String>,
}

impl Feed {
    /// Reports a change. The object must have its `kind` set. Objects of other runs and of unknown kinds are ignored.
    pub fn see(&self, object: Value, is_deleted: bool) {
        if play_of(&object) != &*self.id || !kinds::all().contains_key(text(&object["kind"])) {
            return;
        }
        let object = Arc::new(object);
        if object["kind"] != "Event" {
            let mut state = lock(&self.state);
            // Recorded runs share a cluster, so scheduler messages change with other runs' nodes. While recording, only
            // changes that show in the summary delay settling.
            if is_deleted || state.journal.is_none() || !state.view.has_same_facts(&object) {
                state.changed = Some(Arc::clone(&object));
            }
            drop(state);
            self.nodes.see(&object, is_deleted);
        }
        self.observe(if is_deleted { Observation::Deleted(object) } else { Observation::Changed(object) });
    }

    /// Replaces generated names, hashes, a UID, a time or an address as summaries do.
    pub fn mask(&self, text: &str) -> String {
        lock(&self.state).view.mask(text)
    }

    fn observe(&self, observation: Observation) {
        let mut state = lock(&self.state);
        if let Some(journal) = &mut state.journal {
            journal.push_str(&format!("{}\n", json!(observation)));
        }
        state.view.observe(observation);
    }
}

/// Returns the ID of the run to which an object belongs.
pub(crate) fn play_of(object: &Value) -> &str {
    let about = object.get("involvedObject").unwrap_or(&object["metadata"]);
    let scope = about["namespace"].as_str().filter(|it| !it.is_empty()).unwrap_or(text(&about["name"]));
    scope.split('-').next().unwrap_or_default()
}

/// Runs one script on one cluster.
pub struct Player {
    client: Client,
    feed: Feed,
}

impl Player {
    /// Creates a runner. The caller must report all changes in the cluster to its [`feed`](Self::feed).
    pub fn new(client: Client, id: &str, nodes: Arc<dyn Nodes>) -> Self {
        let state = Arc::new(Mutex::new(State { view: View::new(id), ..State::default() }));
        Self { client, feed: Feed { id: id.into(), nodes, state } }
    }

    /// Returns the handle for reporting changes.
    pub fn feed(&self) -> Feed {
        self.feed.clone()
    }

    /// Performs step 0: creates the script's custom kinds, the namespace and the nodes. Call `rest` afterwards.
    ///
    /// # Errors
    /// Returns `Request` if a request got no response.
    pub async fn set_up(&self, script: &Script) -> Result<(), Error> {
        define_kinds(&self.client, std::slice::from_ref(script)).await?;
        self.perform(&Action::new(Verb::Create, "Namespace", "", Value::Null)).await?;
        if !self.feed.nodes.register_themselves() {
            for number in 1..=script.nodes {
                let zone = json!({"metadata": {"labels": {"topology.kubernetes.io/zone": format!("z{number}")}}});
                self.perform(&Action::new(Verb::Create, "Node", &format!("n{number}"), zone)).await?;
            }
        }
        Ok(())
    }

    /// Begins step `number` and performs its actions. Consecutive calls with the same number count as one step.
    ///
    /// # Errors
    /// Returns `Request` if a request got no response. A refusal is not an error: its code is in the summary.
    pub async fn act(&self, number: usize, step: &Step) -> Result<(), Error> {
        if lock(&self.feed.state).view.step != number {
            self.feed.observe(Observation::Step(number));
        }
        for action in &step.actions {
            self.perform(action).await?;
        }
        Ok(())
    }

    /// Waits until no object has changed for `quiet`.
    ///
    /// # Errors
    /// Returns `Restless` if objects are still changing after `quiet` plus two minutes.
    pub async fn rest(&self, quiet: Duration) -> Result<(), Error> {
        // Counts ticks instead of elapsed time, so that a stalled machine extends the wait.
        let (start, mut waited) = (Instant::now(), Duration::ZERO);
        while waited < quiet {
            sleep(TICK).await;
            waited = match lock(&self.feed.state).changed.take() {
                None => waited + TICK,
                Some(_) if start.elapsed() < SETTLE_TIMEOUT + quiet => Duration::ZERO,
                Some(object) => return Err(Error::Restless(format!("{}/{}", text(&object["kind"]), name(&object)))),
            };
        }
        Ok(())
    }

    /// Summarises the present state.
    pub fn summary(&self) -> Summary {
        let facts = self.feed.nodes.facts();
        let view = &lock(&self.feed.state).view;
        let mut summary = view.summary();
        for (object, field, value) in facts {
            summary.add(&view.mask(&object), &view.mask(&field), &view.mask(&value));
        }
        summary
    }

    /// Makes later summaries include each step's history: intermediate status values, and which timestamps changed.
    pub fn keep_course(&self) {
        lock(&self.feed.state).view.course = Some(BTreeSet::new());
    }

    /// Returns the present objects of a kind whose full names match a pattern, oldest first.
    pub fn find(&self, kind: &str, pattern: &str) -> Vec<Arc<Value>> {
        lock(&self.feed.state).view.find(kind, pattern)
    }

    /// Adds a healthy node from another run, like those in the shared cluster used for recording. Without it, losing
    /// the script's nodes would mean losing all nodes, and then no pod is evicted.
    pub(crate) async fn add_foreign_node(&self) -> Result<(), Error> {
        let kind = kinds::get("Node")?;
        let node = kind.manifest("other", &Value::Null).to_string();
        let node = node.replace("$story", "other").replace("$name", "other").replace("$now", &now());
        let created = self.client.request(Method::POST, &kind.path("", ""), JSON, node.into()).await?.success()?;
        self.feed.nodes.see(&Arc::new(serde_json::from_slice(&created).unwrap_or_default()), false);
        Ok(())
    }

    /// Returns the observations since the last call. The first call starts collecting them.
    pub(crate) fn take_journal(&self) -> String {
        lock(&self.feed.state).journal.replace(String::new()).unwrap_or_default()
    }

    pub(crate) fn with_view<T>(&self, work: impl FnOnce(&mut View) -> T) -> T {
        work(&mut lock(&self.feed.state).view)
    }

    async fn perform(&self, action: &Action) -> Result<(), Error> {
        let (id, body) = (&*self.feed.id, &action.body);
        let listed = || body.as_array().into_iter().flatten();
        if action.verb == Verb::Sleep {
            sleep(Duration::from_secs(body.as_u64().unwrap_or_default())).await;
        } else if action.verb == Verb::Backup {
            let objects = listed().flat_map(|kind| self.find(text(kind), "*"));
            self.feed.observe(Observation::Backup(objects.map(|it| exported(&it, id)).collect()));
        } else if action.verb == Verb::Restore {
            for object in self.with_view(|view| view.backup.clone()) {
                if listed().any(|kind| *kind == object["kind"]) {
                    let path = kinds::get(text(&object["kind"]))?.path(id, "");
                    self.send(action, "", (Method::POST, path, JSON, object)).await?;
                }
            }
        } else {
            let kind = kinds::get(&action.kind)?;
            let pattern = kind.full_name(id, &action.name.replace("$story", id));
            let targets = if matches!(action.verb, Verb::Create | Verb::Apply | Verb::Clear) {
                vec![Arc::new(json!({"metadata": {"name": pattern}}))]
            } else {
                self.with_view(|view| view.select(&action.kind, &pattern))
            };
            for target in targets {
                if action.verb == Verb::Turn {
                    self.feed.nodes.turn(&target, text(body));
                } else if let Some(request) = request(action, kind, id, &target) {
                    self.send(action, name(&target), request).await?;
                }
            }
        }
        Ok(())
    }

    async fn send(&self, action: &Action, name: &str, (method, path, media, body): Request) -> Result<(), Error> {
        let mut body = body.to_string().replace("$story", &self.feed.id).replace("$name", name).replace("$now", &now());
        while let Some((before, rest)) = body.split_once("$uid(")
            && let Some((target, after)) = rest.split_once(')')
        {
            let (kind, pattern) = target.split_once('/').unwrap_or_default();
            // Kubernetes' garbage collector identifies objects only by UID, so runs must not share a placeholder UID.
            let absent = format!("{}-no-{kind}-{pattern}", self.feed.id);
            body = [before, self.find(kind, pattern).first().map_or(absent.as_str(), |it| uid(it)), after].concat();
        }
        let sent = Instant::now();
        let response = self.client.request(method, &path, media, body.into()).await?;
        self.feed.nodes.answered(action, name, sent.elapsed(), response.code, &response.body);
        self.feed.observe(Observation::Response(action.title(), response.code));
        // The next action may refer to the new object, which the feed reports a little later.
        if response.code == 201 && action.verb == Verb::Create {
            let (created, start) = (serde_json::from_slice(&response.body).unwrap_or_default(), Instant::now());
            while !self.with_view(|view| view.has_seen(&created)) && start.elapsed() < QUIET {
                sleep(TICK / 50).await;
            }
        }
        Ok(())
    }
}

/// Method, path, media type and body.
type Request = (Method, String, &'static str, Value);

/// Returns the request of an action for one target, if it has one.
fn request(action: &Action, kind: &Kind, id: &str, target: &Value) -> Option<Request> {
    let (name, body) = (name(target), &action.body);
    let path = kind.path(id, name);
    let patch = if kind.definition().is_some() { MERGE_PATCH } else { STRATEGIC_PATCH };
    let mut options = json!({"propagationPolicy": "Background"});
    if body.is_object() {
        merge(&mut options, body);
    }
    Some(match action.verb {
        Verb::Create => (Method::POST, kind.path(id, ""), JSON, kind.manifest(name, body)),
        Verb::Apply => {
            let path = path + "?fieldManager=script&force=true";
            (Method::PATCH, path, "application/apply-patch+yaml", kind.manifest(name, body))
        }
        Verb::Patch => (Method::PATCH, path, patch, kind.expand(body)),
        Verb::Merge => (Method::PATCH, path, MERGE_PATCH, kind.expand(body)),
        Verb::Replace => {
            let mut object = target.clone();
            merge(&mut object, &kind.expand(body));
            (Method::PUT, path, JSON, without_nulls(object))
        }
        Verb::Status => (Method::PATCH, path + "/status", patch, json!({"status": body})),
        Verb::Resize => (Method::PATCH, path + "/resize", patch, kind.expand(body)),
        Verb::Scale => (Method::PATCH, path + "/scale", MERGE_PATCH, json!({"spec": {"replicas": body}})),
        Verb::Delete => (Method::DELETE, path, JSON, options),
        // The collection of a cluster-scoped kind also contains the objects of other runs.
        Verb::Clear if kind.global => return None,
        Verb::Clear => (Method::DELETE, format!("{}?labelSelector={name}", kind.path(id, "")), JSON, options),
        Verb::Evict => {
            let eviction = json!({
                "apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": name}, "deleteOptions": body,
            });
            (Method::POST, path + "/eviction", JSON, eviction)
        }
        Verb::Turn | Verb::Backup | Verb::Restore | Verb::Sleep => return None,
    })
}

/// Returns an object as backup tools restore it: without identity, owners and status.
fn exported(object: &Value, id: &str) -> Value {
    let mut copy = object.clone();
    let kept = ["name", "generateName", "labels", "annotations"];
    copy["metadata"] = kept.into_iter().map(|key| (key, object["metadata"][key].clone())).collect();
    copy["status"] = Value::Null;
    serde_json::from_str(&without_nulls(copy).to_string().replace(id, "$story")).unwrap_or_default()
}

/// Creates the definitions of the custom kinds that the scripts use. Returns true if there are any.
///
/// # Errors
/// Returns `Request` if a request got no response.
pub async fn define_kinds(client: &Client, scripts: &[Script]) -> Result<bool, Error> {
    let used: BTreeSet<_> =
        scripts.iter().flat_map(|it| &it.steps).flat_map(|it| &it.actions).map(|it| &it.kind).collect();
    let definitions: Vec<_> = used.into_iter().filter_map(|kind| kinds::all().get(kind)?.definition()).collect();
    for definition in &definitions {
        let path = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
        client.request(Method::POST, path, JSON, definition.to_string().into()).await?;
    }
    Ok(!definitions.is_empty())
}

pub(crate) fn now() -> String {
    format!("{:.0}", client::clock::wall())
}
