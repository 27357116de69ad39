//! Users who create more pods than the quota of their namespace allows, concurrently and through several servers.

use crate::cluster::Setting;
use crate::cluster::requests::ApiWrite;
use crate::cluster::tasks::Tasks;
use crate::cluster::user::{pause_during_faults, perform, retry_write};
use crate::random::stream;
use client::{Client, JSON, Method};
use futures::future::join_all;
use rt::random::Random;
use serde_json::{Value, json};

/// The namespace with a quota. It contains no apps, because checkers expect every app to get all its pods.
const NAMESPACE: &str = "limited";

/// Range from which each new pod limit of the quota is chosen.
const ALLOWED: std::ops::Range<u64> = 2..6;

/// Time between two attempts of a user to get more pods.
const BURST_INTERVAL_MS: std::ops::Range<u64> = 1_500..5_000;

/// Number of pods that a user keeps trying to create.
const WANTED: u64 = 4;

pub(crate) fn start(tasks: &mut Tasks) {
    tasks.user(administrator);
    tasks.on_every_host(exceed_quota);
}

fn request(what: &'static str, method: Method, resource: &str, name: &str, body: Option<Value>) -> ApiWrite {
    let all = format!("/api/v1/namespaces/{NAMESPACE}/{resource}");
    let path = if method == Method::POST { all } else { format!("{all}/{name}") };
    let body = body.map(|body| body.to_string()).unwrap_or_default();
    ApiWrite { what, object: format!("{resource} {NAMESPACE}/{name}"), method, path, content_type: JSON, body }
}

fn quota(pods: u64, replaces: bool) -> ApiWrite {
    let metadata = json!({"name": "pods", "namespace": NAMESPACE});
    let body = json!({"metadata": metadata, "spec": {"hard": {"pods": pods.to_string()}}});
    let method = if replaces { Method::PUT } else { Method::POST };
    request(if replaces { "replace" } else { "create" }, method, "resourcequotas", "pods", Some(body))
}

fn pod(name: &str) -> ApiWrite {
    let container = json!({
        "name": "main",
        "image": "hollow/sleep:1",
        "resources": {"requests": {"cpu": "10m", "memory": "8Mi"}},
    });
    let spec = json!({"terminationGracePeriodSeconds": 1, "containers": [container]});
    let body = json!({"metadata": {"name": name, "namespace": NAMESPACE}, "spec": spec});
    request("create", Method::POST, "pods", name, Some(body))
}

/// Returns the random stream for the pauses between bursts, which all users share.
fn pace(setting: &Setting) -> Random {
    stream(setting.seed, "rush pace", 0)
}

/// Creates the namespace and its quota, and changes the quota or creates it again until the faults end.
async fn administrator(setting: Setting, api: Client) {
    let mut random = stream(setting.seed, "rush", u32::MAX);
    retry_write(&setting, &api, &ApiWrite::namespace(NAMESPACE)).await;
    retry_write(&setting, &api, &quota(random.range(ALLOWED), false)).await;
    // Acts at the same times as the users, so that pods are created while a new quota's usage is being computed.
    let mut pace = pace(&setting);
    while pause_during_faults(&setting, pace.range(BURST_INTERVAL_MS)).await {
        if random.chance(100) {
            perform(&setting, &api, &quota(random.range(ALLOWED), true)).await;
        } else if random.chance(150) {
            perform(&setting, &api, &request("delete", Method::DELETE, "resourcequotas", "pods", None)).await;
            retry_write(&setting, &api, &quota(random.range(ALLOWED), false)).await;
        }
    }
}

/// Runs two users on a host who compete for the remaining quota, each through a different server.
async fn exceed_quota(setting: Setting, host: u32, api: Client) {
    let (first, second) = (2 * host, 2 * host + 1);
    let rival = compete(setting.clone(), second, setting.client(host + 1));
    let rival = rt::task::spawn("rush", rival).abort_on_drop();
    compete(setting, first, api).await;
    // Join errors are ignored, because the trial records panics.
    let _ = rival.await;
}

/// Creates and deletes pods until the faults end, one by one or all at once. All users begin at the same times.
async fn compete(setting: Setting, user: u32, api: Client) {
    let (mut pace, mut random) = (pace(&setting), stream(setting.seed, "rush", user));
    while pause_during_faults(&setting, pace.range(BURST_INTERVAL_MS)).await {
        let write = |number| {
            let name = format!("rush-{user}-{number}");
            if random.chance(300) { request("delete", Method::DELETE, "pods", &name, None) } else { pod(&name) }
        };
        let writes: Vec<ApiWrite> = (0..WANTED).map(write).collect();
        let at_once = if random.chance(500) { writes.len() } else { 1 };
        for burst in writes.chunks(at_once) {
            join_all(burst.iter().map(|write| perform(&setting, &api, write))).await;
        }
    }
}
