//! The events of one request.

use super::AuditLog;
use super::event::{Event, Level, ResponseStatus, Stage, now};
use super::log::Receipt;
use super::policy::Detail;
use serde::Deserialize;
use serde_json::Value;
use std::sync::Arc;

/// Maximum size of a recorded response. Any single object fits; a list is unbounded, and would be copied several times.
const MAX_RESPONSE_BYTES: usize = 8 << 20;

/// Maximum size of a success Status, which names at most one object.
const MAX_SUCCESS_BYTES: usize = 1 << 10;

/// Upstream's annotation for an event that lacks a body because of its size.
const TRUNCATED: &str = "audit.k8s.io/truncated";

/// The record of a request. Dropping it writes the last event, so a client cannot avoid that by disconnecting.
pub struct Trail {
    pub event: Event,
    log: Arc<AuditLog>,
    detail: Detail,
    is_ended: bool,
}

impl Trail {
    /// Begins a record. Nothing is written yet.
    pub fn new(log: Arc<AuditLog>, detail: Detail, event: Event) -> Self {
        Self { event: Event { level: detail.level, ..event }, log, detail, is_ended: false }
    }

    /// Completes the reference to the object from the metadata in the request's body.
    pub fn name_object(&mut self, metadata: &Value) {
        let Some(object) = &mut self.event.object_ref else { return };
        let fields =
            [("name", &mut object.name), ("uid", &mut object.uid), ("resourceVersion", &mut object.resource_version)];
        for (name, field) in fields.into_iter().filter(|(_, field)| field.is_empty()) {
            metadata[name].as_str().unwrap_or_default().clone_into(field);
        }
    }

    /// Records the body of the request, if the level includes it.
    pub fn set_request(&mut self, body: impl FnOnce() -> Value) {
        if self.detail.level >= Level::Request {
            self.event.request_object = Some(self.trimmed(body()));
        }
    }

    /// Returns the size up to which the body of a response is recorded, if the level includes it.
    pub fn response_limit(&self) -> Option<usize> {
        (self.detail.level == Level::RequestResponse).then_some(MAX_RESPONSE_BYTES)
    }

    /// Records the response. `json` is its body, or empty if that must not be recorded.
    pub fn set_response(&mut self, code: u16, json: &[u8]) {
        let (is_wanted, fits) = (self.detail.level == Level::RequestResponse, json.len() <= MAX_RESPONSE_BYTES);
        let may_be_status = code >= 400 || json.len() <= MAX_SUCCESS_BYTES;
        let body = if fits && (is_wanted || may_be_status) { serde_json::from_slice::<Value>(json).ok() } else { None };
        let status = body.as_ref().filter(|body| body["kind"] == "Status" && body["apiVersion"] == "v1");
        let status = status.and_then(|status| ResponseStatus::deserialize(status).ok());
        self.event.response_status = Some(ResponseStatus { code, ..status.unwrap_or_default() });
        self.event.response_object = body.filter(|_| is_wanted).map(|body| self.trimmed(body));
        if is_wanted && !fits {
            self.event.annotations.insert(TRUNCATED.to_owned(), "true".to_owned());
        }
    }

    /// Queues the event of a stage, unless the policy omits it.
    pub fn write(&mut self, stage: Stage) -> Receipt {
        if self.detail.omit_stages.contains(&stage) {
            return None;
        }
        self.event.stage = stage;
        self.event.stage_timestamp =
            if stage == Stage::RequestReceived { self.event.request_received_timestamp } else { now() };
        self.log.queue(&self.event)
    }

    /// Queues the last event.
    pub fn end(mut self, stage: Stage) -> Receipt {
        if stage == Stage::Panic {
            self.event.response_status = Some(ResponseStatus::failure(500, "InternalError", "the handler panicked"));
        }
        self.is_ended = true;
        self.write(stage)
    }

    fn trimmed(&self, mut body: Value) -> Value {
        if self.detail.omit_managed_fields {
            remove_managed_fields(&mut body);
        }
        body
    }
}

impl Drop for Trail {
    fn drop(&mut self) {
        if !self.is_ended {
            let why = "the connection closed before the response; the request may have had an effect";
            self.event.response_status.get_or_insert_with(|| ResponseStatus::failure(504, "Timeout", why));
            self.write(Stage::ResponseComplete);
        }
    }
}

/// Removes the managed fields of an object, of the items of a list, or of the rows of a table.
fn remove_managed_fields(body: &mut Value) {
    let remove = |object: &mut Value, path| {
        if let Some(Value::Object(metadata)) = object.pointer_mut(path) {
            metadata.remove("managedFields");
        }
    };
    remove(body, "/metadata");
    for (list, path) in [("items", "/metadata"), ("rows", "/object/metadata")] {
        body.get_mut(list).and_then(Value::as_array_mut).into_iter().flatten().for_each(|item| remove(item, path));
    }
}
