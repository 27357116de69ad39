//! Clients that use the API as operators and Helm do, with a random API server for each request.

use super::requests::{ApiWrite, JSON, MERGE};
use super::user::{attempt_and_read, perform, retry_write};
use super::{REQUEST_TIMEOUT, Setting};
use client::{Client, ClientConfig};
use http::Method;
use record::{Answer, ListPage};
use rt::random::Random;
use serde_json::Value;

/// Content type of a server-side apply.
const APPLY: &str = "application/apply-patch+yaml";

/// A client that sends each request once, to a random server, so it also reaches servers that lag.
pub(crate) struct Actor {
    pub(crate) setting: Setting,
    pub(crate) random: Random,
    pub(crate) servers: Vec<Client>,
}

impl Actor {
    pub(crate) fn new(setting: &Setting, random: Random) -> Self {
        let client = |endpoint: &String| {
            let config = ClientConfig { endpoints: vec![endpoint.clone()], ..setting.api.clone() };
            Client::new(config).with_limits(REQUEST_TIMEOUT, 1).with_managed_fields()
        };
        let servers = setting.api.endpoints.iter().map(client).collect();
        Self { setting: setting.clone(), random, servers }
    }

    pub(crate) fn server(&mut self) -> Client {
        self.servers[self.random.below(self.servers.len() as u64) as usize].clone()
    }

    /// Returns the name of a random node.
    pub(crate) fn node(&mut self) -> String {
        self.setting.nodes[self.random.below(self.setting.nodes.len() as u64) as usize].clone()
    }

    /// Waits for a random time. Returns whether the fault phase is still running.
    pub(crate) async fn pause_during_faults(&mut self, ms: std::ops::Range<u64>) -> bool {
        super::user::pause_during_faults(&self.setting, self.random.range(ms)).await
    }

    /// Retries a valid write on any responsive server, until it succeeds or is refused permanently.
    pub(crate) async fn retry_write(&self, write: &ApiWrite) {
        retry_write(&self.setting, &self.setting.client(0), write).await;
    }

    /// Sends a valid write.
    pub(crate) async fn perform(&mut self, write: &ApiWrite) -> Answer {
        let server = self.server();
        perform(&self.setting, &server, write).await
    }

    /// Sends a write that may be refused. Returns the response body on success.
    pub(crate) async fn attempt(&mut self, write: &ApiWrite) -> Option<Value> {
        let server = self.server();
        let (answer, body) = attempt_and_read(&self.setting, &server, write).await;
        matches!(answer, Answer::Ok { .. }).then_some(body)
    }

    /// Returns the status code and the body of the response to a GET, if one arrives.
    pub(crate) async fn get(&mut self, path: &str) -> Option<(u16, Value)> {
        let answer = self.server().request(Method::GET, path, JSON, <_>::default()).await.ok()?;
        Some((answer.code, serde_json::from_slice(&answer.body).ok()?))
    }
}

/// The API path of a collection.
pub(crate) struct Collection(pub(crate) String);

impl Collection {
    pub(crate) fn config_maps() -> Self {
        Self(format!("/api/v1/namespaces/{}/configmaps", record::EXTENSIONS_NAMESPACE))
    }

    pub(crate) fn create(&self, name: &str, object: &Value) -> ApiWrite {
        ApiWrite { path: self.0.clone(), ..self.write("create", Method::POST, name, object) }
    }

    pub(crate) fn patch(&self, name: &str, manager: &str, patch: &Value) -> ApiWrite {
        let write = self.write("change", Method::PATCH, name, patch);
        ApiWrite { path: format!("{}?fieldManager={manager}", write.path), content_type: MERGE, ..write }
    }

    pub(crate) fn apply(&self, name: &str, manager: &str, force: bool, object: &Value) -> ApiWrite {
        let write = self.write("apply", Method::PATCH, name, object);
        ApiWrite { path: format!("{}?fieldManager={manager}&force={force}", write.path), content_type: APPLY, ..write }
    }

    pub(crate) fn delete(&self, name: &str) -> ApiWrite {
        self.write("delete", Method::DELETE, name, &serde_json::json!({}))
    }

    pub(crate) fn write(&self, what: &'static str, method: Method, name: &str, body: &Value) -> ApiWrite {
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
pub(crate) fn page(list: &Value) -> ListPage {
    ListPage { revision: revision(list), items: items(&list["items"]).iter().map(identify).collect() }
}

/// Returns `namespace/name` and the revision of an object.
pub(crate) fn identify(object: &Value) -> (String, i64) {
    let metadata = &object["metadata"];
    (format!("{}/{}", text(&metadata["namespace"]), text(&metadata["name"])), revision(object))
}

pub(crate) fn revision(object: &Value) -> i64 {
    text(&object["metadata"]["resourceVersion"]).parse().unwrap_or(0)
}

/// Returns the items of a JSON array, or none for any other value.
pub(crate) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Returns a JSON string, or an empty one for any other value.
pub(crate) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
