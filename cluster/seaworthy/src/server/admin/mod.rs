//! The endpoints under `/seaworthy/`, through which administrators operate a cluster, and their client.
//!
//! ```text
//! a command ─▶ AdminClient ─▶ /seaworthy/AREA/REST ─▶ authentication, RBAC ─▶ Areas ─▶ the Area of that name
//! ```
//!
//! An administrator's request reaches its area without a read from the store, so it also works without a leader.

mod client;
pub(crate) mod clock;
pub(crate) mod join;
mod report;

pub use client::{AdminClient, AdminError};
pub(crate) use report::mebibytes;
pub use report::{LastSnapshot, Report};

use crate::pki::MASTERS;
use api::Status;
use apiserver::{BoxFuture, ExtensionBody, ExtensionRequest, ExtensionResponse, User};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeMap;
use std::sync::Arc;

const PREFIX: &str = "/seaworthy/";

/// The handler of `/seaworthy/NAME` and the paths below it.
pub(crate) trait Area: Send + Sync + 'static {
    /// Handles a request. `rest` is the path after the area's name, without a leading slash.
    fn answer<'a>(
        &'a self,
        rest: &'a str,
        request: ExtensionRequest<'a>,
    ) -> BoxFuture<'a, Result<ExtensionResponse, Status>>;

    /// Returns whether to serve a user that RBAC has authorized. By default a role with a URL wildcard is not enough,
    /// because these endpoints grant full control of the cluster.
    fn admits(&self, user: &User) -> bool {
        user.groups.iter().any(|group| group == MASTERS)
    }

    /// Adds the area's state to the server's status and metrics. Must not block.
    fn report(&self, _report: &mut Report) {}
}

/// The areas of a server, by name.
#[derive(Clone, Default)]
pub(crate) struct Areas(BTreeMap<&'static str, Arc<dyn Area>>);

impl Areas {
    pub(crate) fn add(&mut self, name: &'static str, area: impl Area) {
        let replaced = self.0.insert(name, Arc::new(area));
        assert!(replaced.is_none(), "two areas are named {name}");
    }

    /// Dispatches a request to its area. Returns `None` if the path matches none.
    pub(crate) fn answer<'a>(
        &'a self,
        request: ExtensionRequest<'a>,
    ) -> Option<BoxFuture<'a, Result<ExtensionResponse, Status>>> {
        let path = request.path.strip_prefix(PREFIX)?;
        let (name, rest) = path.split_once('/').unwrap_or((path, ""));
        let area = self.0.get(name)?;
        if area.admits(request.user) {
            return Some(area.answer(rest, request));
        }
        let message = format!("{} is not in the group {MASTERS}; use an administrator's kubeconfig", request.user.name);
        Some(Box::pin(async { Err(Status::new(403, "Forbidden", message)) }))
    }

    /// Collects the reports of all areas.
    pub(crate) fn report(&self) -> Report {
        let mut report = Report::default();
        self.0.values().for_each(|area| area.report(&mut report));
        report
    }
}

/// Returns a response with a value as JSON.
pub(crate) fn json(value: &impl Serialize) -> Result<ExtensionResponse, Status> {
    let body = serde_json::to_vec(value).map_err(Status::internal)?;
    Ok(ExtensionResponse { content_type: "application/json", body: ExtensionBody::Whole(body) })
}

/// Parses the JSON body of a request.
pub(crate) fn parse<T: DeserializeOwned>(request: &ExtensionRequest<'_>) -> Result<T, Status> {
    serde_json::from_slice(request.body).map_err(|error| Status::bad_request(error.to_string()))
}

/// Returns the API server's response to an unknown path.
pub(crate) fn not_found() -> Status {
    Status::new(404, "NotFound", "the server could not find the requested resource")
}
