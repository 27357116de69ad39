//! APIServices, which name the server for a group and version.

use api::Resource;
use api::resource::{self, Kinds, Source};
use rt::lock;
use rt::time::Instant;
use rt::tls::ClientTls;
use serde_json::Value;
use std::sync::{Arc, Mutex};

/// An APIService.
#[derive(Debug)]
pub struct ApiService {
    pub name: String,
    pub group: String,
    pub version: String,
    /// Groups with a higher priority come first in discovery.
    pub group_priority: i64,
    uid: String,
    pub spec: Value,
    /// The resources that its server has listed at the last check, if that succeeded.
    pub resources: Mutex<Option<Arc<Vec<Value>>>>,
    /// The settings of its connections, and the time at which their certificate was issued.
    pub tls: Mutex<Option<(ClientTls, Instant)>>,
}

impl PartialEq for ApiService {
    /// Compares the stored fields, except for the status.
    fn eq(&self, other: &Self) -> bool {
        self.uid == other.uid && self.spec == other.spec
    }
}

impl Eq for ApiService {}

impl ApiService {
    /// Returns the resource of APIServices.
    pub fn resource() -> &'static Arc<Resource> {
        resource::find("apiregistration.k8s.io", "APIService").expect("APIServices are in the table of resources")
    }

    /// Parses a stored APIService.
    pub fn parse(object: &Value) -> Self {
        let (text, spec) = (|value: &Value| value.as_str().unwrap_or_default().to_owned(), &object["spec"]);
        Self {
            name: text(&object["metadata"]["name"]),
            group: text(&spec["group"]),
            version: text(&spec["version"]),
            group_priority: spec["groupPriorityMinimum"].as_i64().unwrap_or_default(),
            uid: text(&object["metadata"]["uid"]),
            spec: spec.clone(),
            resources: Mutex::default(),
            tls: Mutex::default(),
        }
    }

    /// Returns whether another server serves its group and version. Of the built-in ones, only the metrics can be taken
    /// over: a mistake in an APIService must not make the cluster's own objects unreachable.
    pub fn is_remote(&self) -> bool {
        let is_own = |it: &Arc<Resource>| {
            it.group == self.group && it.version == self.version && it.source != Source::Measurement
        };
        self.spec["service"].is_object() && !Kinds::built_in().served().any(is_own)
    }

    /// Returns the entries of its server's `APIResourceList`, or `None` while it is not available.
    pub fn resources(&self) -> Option<Arc<Vec<Value>>> {
        lock(&self.resources).clone()
    }

    /// Returns the namespace, name and port of its Service.
    pub fn service(&self) -> (&str, &str, u16) {
        let service = &self.spec["service"];
        let port = service["port"].as_u64().and_then(|port| u16::try_from(port).ok());
        (
            service["namespace"].as_str().unwrap_or_default(),
            service["name"].as_str().unwrap_or_default(),
            port.unwrap_or(443),
        )
    }
}
