//! The `Event` of `audit.k8s.io/v1`, and its line in the log.

use super::AuditFormat;
use api::Timestamp;
use rbac::User;
use serde::{Deserialize, Serialize, Serializer};
use serde_json::Value;
use std::collections::BTreeMap;
use std::net::IpAddr;

/// The state of a request at one stage. Fields are in upstream's order.
#[derive(Debug, Default, Serialize)]
#[serde(tag = "kind", rename_all = "camelCase")]
pub struct Event {
    pub api_version: ApiVersion,
    pub level: Level,
    #[serde(rename = "auditID")]
    pub audit_id: String,
    pub stage: Stage,
    #[serde(rename = "requestURI")]
    pub request_uri: String,
    pub verb: String,
    pub user: UserInfo,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub impersonated_user: Option<UserInfo>,
    #[serde(rename = "sourceIPs")]
    pub source_ips: Vec<IpAddr>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub user_agent: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub object_ref: Option<ObjectRef>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub response_status: Option<ResponseStatus>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub request_object: Option<Value>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub response_object: Option<Value>,
    #[serde(serialize_with = "microseconds")]
    pub request_received_timestamp: Timestamp,
    #[serde(serialize_with = "microseconds")]
    pub stage_timestamp: Timestamp,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub annotations: BTreeMap<String, String>,
}

/// The group and version of events.
#[derive(Debug, Default, Serialize)]
pub enum ApiVersion {
    #[default]
    #[serde(rename = "audit.k8s.io/v1")]
    V1,
}

/// The level of detail that is recorded. Each level includes those before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Level {
    /// No event.
    #[default]
    None,
    /// The user, the verb, the object's name and the outcome.
    Metadata,
    /// The body of the request.
    Request,
    /// The body of the response.
    RequestResponse,
}

/// The moment at which an event is written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    #[default]
    RequestReceived,
    /// Only for long-running requests, and for failed authentication.
    ResponseStarted,
    ResponseComplete,
    Panic,
}

/// A user; empty if authentication has failed.
#[derive(Debug, Default, Serialize)]
pub struct UserInfo {
    #[serde(skip_serializing_if = "String::is_empty")]
    pub username: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub uid: String,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub groups: Vec<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub extra: BTreeMap<String, Vec<String>>,
}

/// The object or collection of a request.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct ObjectRef {
    pub resource: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub name: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub uid: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub api_group: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub api_version: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub resource_version: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub subresource: String,
}

/// The code of a response, with the other fields of its body if that is a Status.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ResponseStatus {
    pub metadata: BTreeMap<String, String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub status: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub message: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub reason: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub details: Option<Value>,
    pub code: u16,
}

impl Event {
    /// Returns the event as one line, with its line feed.
    pub(super) fn line(&self, format: AuditFormat) -> Vec<u8> {
        let mut line = match format {
            AuditFormat::Json => serde_json::to_vec(self).expect("the keys of an event are strings"),
            AuditFormat::Legacy => self.legacy().into_bytes(),
        };
        line.push(b'\n');
        line
    }

    fn legacy(&self) -> String {
        let groups = |user: &UserInfo| user.groups.iter().map(|it| format!("{it:?}")).collect::<Vec<_>>().join(",");
        let acting = self.impersonated_user.as_ref();
        let fields = [
            ("id", Some(self.audit_id.clone()), ""),
            ("stage", Some(format!("{:?}", self.stage)), ""),
            ("ip", self.source_ips.first().map(IpAddr::to_string), "<unknown>"),
            ("method", Some(self.verb.clone()), ""),
            ("user", Some(self.user.username.clone()), "<none>"),
            ("groups", Some(groups(&self.user)), "<none>"),
            ("as", acting.map(|user| user.username.clone()), "<self>"),
            ("asgroups", acting.map(groups), "<lookup>"),
            ("user-agent", Some(self.user_agent.clone()), ""),
            ("namespace", self.object_ref.as_ref().map(|object| object.namespace.clone()), "<none>"),
            ("uri", Some(self.request_uri.clone()), ""),
            ("response", self.response_status.as_ref().map(|status| status.code.to_string()), "<deferred>"),
        ];
        let pairs = fields.map(|(name, value, absent)| {
            format!("{name}={:?}", value.as_deref().filter(|value| !value.is_empty()).unwrap_or(absent))
        });
        format!("{} AUDIT: {}", self.request_received_timestamp, pairs.join(" "))
    }
}

impl From<&User> for UserInfo {
    fn from(user: &User) -> Self {
        let User { name, uid, groups, extra } = user.clone();
        Self { username: name, uid, groups, extra }
    }
}

impl ResponseStatus {
    /// Returns the status of a request that ended without a response.
    pub(super) fn failure(code: u16, reason: &str, message: &str) -> Self {
        let [status, reason, message] = ["Failure", reason, message].map(str::to_owned);
        Self { status, message, reason, code, ..Self::default() }
    }
}

/// Returns the time of this host's clock.
pub fn now() -> Timestamp {
    Timestamp::from_nanosecond(rt::time::Timestamp::now().unix_ns.into()).unwrap_or_default()
}

fn microseconds<S: Serializer>(time: &Timestamp, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&format_args!("{time:.6}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    #[test]
    fn an_event_is_one_line_in_either_format() {
        let event = Event { user: (&User::new("a\nb", &["x", "y"])).into(), ..Event::default() };
        let lines = [AuditFormat::Json, AuditFormat::Legacy].map(|format| event.line(format)).concat();
        expect![[r#"
            {"kind":"Event","apiVersion":"audit.k8s.io/v1","level":"None","auditID":"","stage":"RequestReceived","requestURI":"","verb":"","user":{"username":"a\nb","groups":["x","y"]},"sourceIPs":[],"requestReceivedTimestamp":"1970-01-01T00:00:00.000000Z","stageTimestamp":"1970-01-01T00:00:00.000000Z"}
            1970-01-01T00:00:00Z AUDIT: id="" stage="RequestReceived" ip="<unknown>" method="" user="a\nb" groups="\"x\",\"y\"" as="<self>" asgroups="<lookup>" user-agent="" namespace="<none>" uri="" response="<deferred>"
        "#]].assert_eq(&String::from_utf8(lines).unwrap());
    }
}
