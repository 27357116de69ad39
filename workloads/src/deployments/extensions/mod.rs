//! Clients that use the API as operators and Helm do. Each has a [`Habit`].
//!
//! ```text
//! appliers ──┐
//! scalers ───┤
//! kinds ─────┼─▶ a random API server for each request ─▶ webhooks, on the first client host
//! admission ─┤
//! rules ─────┤
//! counters ──┤
//! watchers ──┤
//! pages ─────┘
//! ```

mod admission;
mod appliers;
mod counters;
mod kinds;
mod pages;
mod rules;
mod scalers;
mod watchers;
mod webhooks;

use super::ask::{ApiWrite, JSON, MERGE};
use super::user::{attempt_and_read, insist, perform};
use super::{REQUEST_TIMEOUT, Setting};
use crate::random::stream;
use client::{Client, ClientConfig};
use http::Method;
use record::{AdmissionRule, Answer, Habit, ListPage};
use rt::random::Random;
use rt::task::{JoinHandle, spawn};
use serde_json::Value;

/// Content type of a server-side apply.
const APPLY: &str = "application/apply-patch+yaml";

/// Starts the clients whose habits this trial has, and their webhooks.
pub(super) fn start(setting: &Setting) -> Vec<JoinHandle<()>> {
    let actor = |name, number| Actor::new(setting, name, number);
    let mut tasks = Vec::new();
    if setting.has(Habit::CompetingAppliers) {
        let managers = (0..).zip(appliers::MANAGERS);
        tasks.extend(managers.map(|(number, name)| spawn("applier", appliers::manage(actor("applier", number), name))));
        tasks.push(spawn("scaler", scalers::compete(actor("scaler", 0))));
    }
    if setting.has(Habit::CustomKinds) {
        tasks.push(spawn("definer", kinds::define(actor("definer", 0))));
        tasks.push(spawn("definer", kinds::define_rivals(actor("definer", 1))));
        tasks.extend((0..kinds::SAILORS).map(|number| spawn("sailor", kinds::sail(actor("sailor", number)))));
    }
    if setting.has(Habit::Webhooks) {
        tasks.push(spawn("registrar", admission::register(actor("registrar", 0))));
        let writers = (0..).zip(admission::KEYS);
        tasks.extend(writers.map(|(number, key)| spawn("reviewed", admission::write(actor("reviewed", number), key))));
    }
    if setting.has(Habit::CustomKinds) || setting.has(Habit::Webhooks) {
        tasks.push(spawn("webhooks", webhooks::serve(setting.clone())));
    }
    if setting.has(Habit::AdmissionRules) {
        let rules = (0..).zip(AdmissionRule::ALL);
        tasks.extend(rules.map(|(number, rule)| spawn("rules", rules::exercise(actor("rules", number), rule))));
    }
    if setting.has(Habit::PagedLists) {
        tasks.push(spawn("pager", pages::read(actor("pager", 0))));
    }
    if setting.has(Habit::Watchers) {
        tasks
            .extend((0..watchers::WATCHERS).map(|number| spawn("watcher", watchers::follow(actor("watcher", number)))));
    }
    if setting.has(Habit::Watchers) || setting.has(Habit::CustomKinds) {
        tasks.push(spawn("watcher", watchers::linger(actor("watcher", watchers::WATCHERS))));
    }
    if setting.has(Habit::ConditionalWrites) {
        tasks.extend((0..counters::WRITERS).map(|number| spawn("counter", counters::write(actor("counter", number)))));
    }
    tasks
}

/// A client that sends each request once, to a random server. So it also meets those that lag.
struct Actor {
    setting: Setting,
    random: Random,
    servers: Vec<Client>,
}

impl Actor {
    fn new(setting: &Setting, name: &str, number: u32) -> Self {
        let client = |endpoint: &String| {
            let config = ClientConfig { endpoints: vec![endpoint.clone()], ..setting.api.clone() };
            Client::new(config).with_limits(REQUEST_TIMEOUT, 1).with_managed_fields()
        };
        let servers = setting.api.endpoints.iter().map(client).collect();
        Self { setting: setting.clone(), random: stream(setting.seed, name, number), servers }
    }

    fn server(&mut self) -> Client {
        self.servers[self.random.below(self.servers.len() as u64) as usize].clone()
    }

    /// Waits for a random time. Returns whether the faults continue.
    async fn pauses(&mut self, ms: std::ops::Range<u64>) -> bool {
        super::user::pauses(&self.setting, self.random.range(ms)).await
    }

    /// Sends a valid write to whichever server answers, until it succeeds or is refused for good.
    async fn insist(&self, write: &ApiWrite) {
        insist(&self.setting, &self.setting.client(0), write).await;
    }

    /// Sends a valid write.
    async fn perform(&mut self, write: &ApiWrite) -> Answer {
        let server = self.server();
        perform(&self.setting, &server, write).await
    }

    /// Sends a write that may be refused. Returns the body of the answer if it is a success.
    async fn attempt(&mut self, write: &ApiWrite) -> Option<Value> {
        let server = self.server();
        let (answer, body) = attempt_and_read(&self.setting, &server, write).await;
        matches!(answer, Answer::Ok { .. }).then_some(body)
    }

    /// Returns the status code and the body of the answer to a GET, if one arrives.
    async fn get(&mut self, path: &str) -> Option<(u16, Value)> {
        let answer = self.server().request(Method::GET, path, JSON, <_>::default()).await.ok()?;
        Some((answer.code, serde_json::from_slice(&answer.body).ok()?))
    }
}

/// The API path of a collection.
struct Collection(String);

impl Collection {
    fn config_maps() -> Self {
        Self(format!("/api/v1/namespaces/{}/configmaps", record::EXTENSIONS_NAMESPACE))
    }

    fn create(&self, name: &str, object: &Value) -> ApiWrite {
        ApiWrite { path: self.0.clone(), ..self.write("create", Method::POST, name, object) }
    }

    fn patch(&self, name: &str, manager: &str, patch: &Value) -> ApiWrite {
        let write = self.write("change", Method::PATCH, name, patch);
        ApiWrite { path: format!("{}?fieldManager={manager}", write.path), content_type: MERGE, ..write }
    }

    fn apply(&self, name: &str, manager: &str, force: bool, object: &Value) -> ApiWrite {
        let write = self.write("apply", Method::PATCH, name, object);
        ApiWrite { path: format!("{}?fieldManager={manager}&force={force}", write.path), content_type: APPLY, ..write }
    }

    fn delete(&self, name: &str) -> ApiWrite {
        self.write("delete", Method::DELETE, name, &serde_json::json!({}))
    }

    fn write(&self, what: &'static str, method: Method, name: &str, body: &Value) -> ApiWrite {
        let object = match self.0.rsplit('/').collect::<Vec<_>>()[..] {
            [resource, namespace, "namespaces", ..] => format!("{resource} {namespace}/{name}"),
            [resource, ..] => format!("{resource} {name}"),
            [] => name.to_owned(),
        };
        ApiWrite {
            what,
            object,
            method,
            path: format!("{}/{name}", self.0),
            content_type: JSON,
            body: body.to_string(),
        }
    }
}

/// Returns the revision of a list and its objects.
fn page(list: &Value) -> ListPage {
    ListPage { revision: revision(list), items: items(&list["items"]).iter().map(identify).collect() }
}

/// Returns `namespace/name` and the revision of an object.
fn identify(object: &Value) -> (String, i64) {
    let metadata = &object["metadata"];
    (format!("{}/{}", text(&metadata["namespace"]), text(&metadata["name"])), revision(object))
}

fn revision(object: &Value) -> i64 {
    text(&object["metadata"]["resourceVersion"]).parse().unwrap_or(0)
}

/// Returns the items of a JSON array, or none for any other value.
fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Returns a JSON string, or an empty one for any other value.
fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
