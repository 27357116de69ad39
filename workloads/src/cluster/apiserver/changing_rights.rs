//! Guests: users who have only the permissions that an administrator grants and revokes during the trial. They query
//! every server continuously, including partitioned ones.

use crate::cluster::Setting;
use crate::cluster::requests::ApiWrite;
use crate::cluster::tasks::Tasks;
use crate::cluster::user::{pause_during_faults, perform};
use crate::random::stream;
use crate::recorder::Recorder;
use client::{Client, ClientConfig, JSON, Method};
use record::{Answer, Call, Callee};
use rt::random::Random;
use serde_json::{Value, json};
use std::time::Duration;

/// User names of the guests.
const GUESTS: [&str; 2] = ["guest-a", "guest-b"];

/// Namespaces that the guests try to read.
const NAMESPACES: [&str; 2] = ["default", "team-a"];

/// Time between two changes of the guests' permissions.
const CHANGE_INTERVAL_MS: std::ops::Range<u64> = 1_000..6_000;

/// Time between two requests of a client host.
const REQUEST_INTERVAL_MS: std::ops::Range<u64> = 200..900;

/// Timeout of a request.
const TIMEOUT: Duration = Duration::from_secs(2);

const GROUP: &str = "rbac.authorization.k8s.io";

/// Name of the custom role that the administrator rewrites. Guests may also be bound to the built-in role `view`.
const ROLE: &str = "guests";

/// A change of the guests' permissions.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Change {
    /// Binds a role to a guest in a namespace: the custom role, or `view`.
    Bind {
        guest: usize,
        namespace: usize,
        own: bool,
    },
    Unbind {
        guest: usize,
        namespace: usize,
    },
    /// Writes a namespace's custom role, so that it allows reading either ConfigMaps or an unrelated resource.
    Write {
        namespace: usize,
        reads: bool,
    },
    /// Deletes the custom role while bindings still refer to it.
    Delete {
        namespace: usize,
    },
}

/// Chooses changes, as a pure function of a seed and the responses so far.
struct Planner {
    bound: [[bool; NAMESPACES.len()]; GUESTS.len()],
    /// Whether the custom role of each namespace exists.
    written: [bool; NAMESPACES.len()],
    random: Random,
}

impl Planner {
    fn next(&mut self) -> Change {
        let (guest, namespace) = (self.random.below(2) as usize, self.random.below(2) as usize);
        match self.random.below(10) {
            0..=5 if self.bound[guest][namespace] => Change::Unbind { guest, namespace },
            0..=5 => Change::Bind { guest, namespace, own: self.random.chance(500) },
            6 if self.written[namespace] => Change::Delete { namespace },
            _ => Change::Write { namespace, reads: self.random.chance(600) },
        }
    }

    fn request(&self, change: Change) -> ApiWrite {
        match change {
            Change::Bind { guest, namespace, own } => {
                let role = if own {
                    json!({"kind": "Role", "name": ROLE})
                } else {
                    json!({"kind": "ClusterRole", "name": "view"})
                };
                let body = json!({
                    "roleRef": {"apiGroup": GROUP, "kind": role["kind"], "name": role["name"]},
                    "subjects": [{"apiGroup": GROUP, "kind": "User", "name": GUESTS[guest]}],
                });
                access("bind", "rolebindings", NAMESPACES[namespace], GUESTS[guest], Some(body), false)
            }
            Change::Unbind { guest, namespace } => {
                access("unbind", "rolebindings", NAMESPACES[namespace], GUESTS[guest], None, false)
            }
            Change::Write { namespace, reads } => {
                let resource = if reads { "configmaps" } else { "services" };
                let rules = json!([{"apiGroups": [""], "resources": [resource], "verbs": ["get", "list"]}]);
                let replaces = self.written[namespace];
                access("write", "roles", NAMESPACES[namespace], ROLE, Some(json!({ "rules": rules })), replaces)
            }
            Change::Delete { namespace } => access("delete", "roles", NAMESPACES[namespace], ROLE, None, false),
        }
    }

    /// Updates the state from a response. Assumes that a change with an unknown outcome took effect; if it did not, the
    /// next response corrects the state.
    fn learn(&mut self, change: Change, answer: &Answer) {
        let code = match answer {
            Answer::Refused { code, .. } => Some(*code),
            Answer::Ok { .. } | Answer::Unknown { .. } => None,
        };
        let is_there = |code: Option<u16>| code.is_none_or(|code| code == 409);
        let is_gone = |code: Option<u16>| code.is_none_or(|code| code == 404);
        match change {
            Change::Bind { guest, namespace, .. } if is_there(code) => self.bound[guest][namespace] = true,
            Change::Unbind { guest, namespace } if is_gone(code) => self.bound[guest][namespace] = false,
            Change::Write { namespace, .. } if is_there(code) => self.written[namespace] = true,
            Change::Write { namespace, .. } if code == Some(404) => self.written[namespace] = false,
            Change::Delete { namespace } if is_gone(code) => self.written[namespace] = false,
            Change::Bind { .. } | Change::Unbind { .. } | Change::Write { .. } | Change::Delete { .. } => {}
        }
    }
}

pub(crate) fn start(tasks: &mut Tasks) {
    tasks.user(administrator);
    tasks.on_every_host(|setting, host, _| guests(setting, host));
    tasks.on_every_host(super::tokens::robot);
}

/// Returns a request about a role or a binding: a deletion without a body, otherwise a creation or replacement.
fn access(
    what: &'static str,
    resource: &str,
    namespace: &str,
    name: &str,
    body: Option<Value>,
    replaces: bool,
) -> ApiWrite {
    let all = format!("/apis/{GROUP}/v1/namespaces/{namespace}/{resource}");
    let (method, path) = match (&body, replaces) {
        (Some(_), false) => (Method::POST, all),
        (Some(_), true) => (Method::PUT, format!("{all}/{name}")),
        (None, _) => (Method::DELETE, format!("{all}/{name}")),
    };
    let body = body.map(|mut body| {
        body["metadata"] = json!({"name": name, "namespace": namespace});
        body.to_string()
    });
    let object = format!("{resource} {namespace}/{name}");
    ApiWrite { what, object, method, path, content_type: JSON, body: body.unwrap_or_default() }
}

/// Grants and revokes permissions until the faults end. A guest tests a new permission at once, on every server.
async fn administrator(setting: Setting, api: Client) {
    let random = stream(setting.seed, "guests", 0);
    let mut planner = Planner { bound: Default::default(), written: Default::default(), random };
    let mut pace = stream(setting.seed, "guests", 1);
    let servers = Server::all(&setting, 0);
    while pause_during_faults(&setting, pace.range(CHANGE_INTERVAL_MS)).await {
        let change = planner.next();
        let answer = perform(&setting, &api, &planner.request(change)).await;
        planner.learn(change, &answer);
        if let (Change::Bind { guest, namespace, .. }, Answer::Ok { .. }) = (change, answer) {
            futures::future::join_all(servers.iter().map(|server| server.request(guest, NAMESPACES[namespace]))).await;
        }
    }
}

/// Queries the servers as the guests until the faults end.
async fn guests(setting: Setting, host: u32) {
    let mut random = stream(setting.seed, "guest", host);
    let servers = Server::all(&setting, host);
    while pause_during_faults(&setting, random.range(REQUEST_INTERVAL_MS)).await {
        let Some(server) = servers.get(random.below(servers.len().max(1) as u64) as usize) else { return };
        server.request(random.below(2) as usize, NAMESPACES[random.below(2) as usize]).await;
    }
}

/// The guests' connection from one client host to one API server.
struct Server {
    member: u32,
    host: u32,
    clients: [Client; GUESTS.len()],
    recorder: Recorder,
}

impl Server {
    fn all(setting: &Setting, host: u32) -> Vec<Self> {
        let client = |address: &String, guest: &str| {
            let config = ClientConfig { impersonate: Some(guest.to_owned()), ..setting.api.clone() };
            Client::new(ClientConfig { endpoints: vec![address.clone()], ..config }).with_limits(TIMEOUT, 1)
        };
        let server = |(member, address)| {
            let clients = GUESTS.map(|guest| client(address, guest));
            Self { member, host, clients, recorder: setting.recorder.clone() }
        };
        (0..).zip(&setting.api.endpoints).map(server).collect()
    }

    /// Tries to read a namespace as a guest, and records whether the server allowed it.
    async fn request(&self, guest: usize, namespace: &str) {
        // Accepts any resource version, so that a partitioned server responds too.
        let path = format!("/api/v1/namespaces/{namespace}/configmaps?limit=1&resourceVersion=0");
        let invoked_ns = self.recorder.now_ns();
        let answer = match self.clients[guest].request(Method::GET, &path, JSON, Vec::new().into()).await {
            Ok(answer) if answer.code == 200 => Ok(String::new()),
            Ok(answer) if answer.code == 403 => Err("forbidden".to_owned()),
            // Any other outcome reveals nothing about permissions.
            Ok(_) | Err(_) => return,
        };
        let to = Callee::Api { guest: GUESTS[guest].to_owned(), namespace: namespace.to_owned(), member: self.member };
        let completed_ns = self.recorder.now_ns();
        self.recorder.called(Call { invoked_ns, completed_ns, client: self.host, to, answer });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_kind_of_permission_change_is_generated() {
        let random = Random::from_seed(3);
        let mut planner = Planner { bound: Default::default(), written: Default::default(), random };
        let mut kinds = BTreeSet::new();
        for _ in 0..200 {
            let change = planner.next();
            kinds.insert(planner.request(change).what);
            planner.learn(change, &Answer::Ok { resource_version: 1 });
        }
        assert_eq!(kinds, BTreeSet::from(["bind", "delete", "unbind", "write"]));
    }
}
