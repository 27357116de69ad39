//! Users and operators: they send requests, learn from the responses, and continue.

use super::Setting;
use super::ask::{ApiWrite, JobPod};
use super::plan::{Action, Planner, is_called_left_alone, namespaces};
use crate::random::stream;
use api::core::v1::{Node, Pod};
use api::{ObjectExt, is_node_ready};
use client::{Client, Error, ListOptions};
use http::Method;
use mark::sometimes;
use record::{Answer, Habit, UserWrite};
use rt::random::Random;
use serde_json::Value;
use std::time::Duration;

/// Time between two actions of an operator.
const OPERATOR_MS: std::ops::Range<u64> = 3_000..12_000;

/// Rounds of evictions after which a drain gives up. kubectl would continue forever.
const DRAIN_ROUNDS: u32 = 6;

/// Time between two rounds of a drain. kubectl waits as long after a 429.
const DRAIN_PAUSE: Duration = Duration::from_secs(5);

/// Time until a cordoned node is uncordoned.
const CORDON_MS: std::ops::Range<u64> = 5_000..40_000;

/// Maximum number of pods that are deleted at the end, so that several apps lose some and none loses all.
const LAST_DELETED: usize = 6;

/// Pause of a user who scales a Deployment again and again, and the number of times.
const RESCALE_MS: std::ops::Range<u64> = 20..400;
const RESCALES: std::ops::Range<u64> = 1..5;

/// Pause of a user who wants a deleted app back at once.
const AT_ONCE_MS: std::ops::Range<u64> = 1..100;

/// Delay before a request is repeated that must succeed before the trial continues.
pub(super) const RETRY: Duration = Duration::from_secs(1);

const SECOND_NS: u64 = 1_000_000_000;

/// Runs one user until the faults end, and then cleans up the user's apps.
pub(super) async fn user(setting: Setting, number: u32, api: Client) {
    let users = setting.users();
    let mine = (0..setting.cluster.apps).filter(|app| app % users == number);
    let most = (setting.cluster.pods / setting.cluster.apps.max(1)).max(1);
    let mut planner = Planner::new(mine, most, stream(setting.seed, "user", number));
    let mut pace = stream(setting.seed, "user pace", number);
    if number == 0 {
        for name in namespaces() {
            insist(&setting, &api, &ApiWrite::namespace(name)).await;
        }
    }
    // First all apps are created quickly, and then the changes come one by one.
    let interval_ms = (1_000_000 * u64::from(users) / u64::from(setting.cluster.writes_per_ks.max(1))).max(2);
    let [reuses, rescales] = [Habit::ReusedNames, Habit::Rescaling].map(|habit| setting.has(habit));
    let mut has_deleted = false;
    loop {
        let Some(action) = planner.next() else { return };
        let pause_ms = match action {
            Action::Create { .. } if has_deleted && reuses => pace.range(AT_ONCE_MS),
            Action::Create { .. } => pace.range(50..500),
            _ => setting.pause_ms(interval_ms / 2 + pace.below(interval_ms)),
        };
        if !pauses(&setting, pause_ms).await {
            break;
        }
        let answer = act(&setting, &api, &action).await;
        planner.learn(&action, &answer);
        has_deleted = matches!(action, Action::Delete { .. });
        if let (Action::Scale { app, .. }, true) = (action, rescales) {
            rescale(&setting, &api, &mut planner, &mut pace, app).await;
        }
    }
    for action in planner.tidy() {
        for ask in action.asks() {
            insist(&setting, &api, &ask).await;
        }
    }
}

/// Changes the size of an app a few times within a second, like somebody who looks for the right one.
async fn rescale(setting: &Setting, api: &Client, planner: &mut Planner, pace: &mut Random, app: u32) {
    for _ in 0..pace.range(RESCALES) {
        if !pauses(setting, pace.range(RESCALE_MS)).await {
            return;
        }
        let again = planner.scale(app);
        let answer = act(setting, api, &again).await;
        planner.learn(&again, &answer);
        sometimes!("user scales a Deployment again within a second");
    }
}

/// Performs all requests of an action. Returns the first response that is not `Ok`, or else the last one.
async fn act(setting: &Setting, api: &Client, action: &Action) -> Answer {
    let mut answer = Answer::Ok { resource_version: 0 };
    let mut worst = None;
    for ask in action.asks() {
        answer = perform(setting, api, &ask).await;
        if !matches!(answer, Answer::Ok { .. }) && worst.is_none() {
            worst = Some(answer.clone());
        }
    }
    worst.unwrap_or(answer)
}

/// Repeats a request until it succeeds or is refused permanently.
pub(super) async fn insist(setting: &Setting, api: &Client, ask: &ApiWrite) {
    loop {
        match perform(setting, api, ask).await {
            Answer::Ok { .. } => return,
            Answer::Refused { code, .. } if code < 429 => return,
            Answer::Refused { .. } | Answer::Unknown { .. } => rt::time::sleep(RETRY).await,
        }
    }
}

/// Sends a request and records it. Panics if the API server takes it for invalid, which no fault can explain.
pub(super) async fn perform(setting: &Setting, api: &Client, ask: &ApiWrite) -> Answer {
    let outcome = attempt(setting, api, ask).await;
    let is_invalid = matches!(outcome, Answer::Refused { code: 400 | 422, .. });
    assert!(!is_invalid, "a valid request was refused: {} {}: {outcome:?}", ask.what, ask.object);
    outcome
}

/// Sends a request that may have become invalid meanwhile, and records it.
pub(super) async fn attempt(setting: &Setting, api: &Client, ask: &ApiWrite) -> Answer {
    attempt_and_read(setting, api, ask).await.0
}

/// Does the same as [`attempt`], and also returns the body of the response, or null if there is none.
pub(super) async fn attempt_and_read(setting: &Setting, api: &Client, ask: &ApiWrite) -> (Answer, Value) {
    let invoked_ns = setting.recorder.now_ns();
    let (outcome, body) = send_and_read(api, ask.method.clone(), &ask.path, ask.content_type, &ask.body).await;
    setting.recorder.wrote(UserWrite {
        invoked_ns,
        completed_ns: setting.recorder.now_ns(),
        what: ask.what.to_owned(),
        object: ask.object.clone(),
        outcome: outcome.clone(),
    });
    (outcome, body)
}

/// Sends a request and converts the response for the record.
pub(super) async fn send(api: &Client, method: Method, path: &str, content_type: &'static str, body: &str) -> Answer {
    send_and_read(api, method, path, content_type, body).await.0
}

async fn send_and_read(
    api: &Client,
    method: Method,
    path: &str,
    content_type: &'static str,
    body: &str,
) -> (Answer, Value) {
    match api.request(method, path, content_type, body.to_owned().into_bytes().into()).await {
        Ok(answer) => {
            let body = serde_json::from_slice(&answer.body).unwrap_or_default();
            (answer_of(answer.code, &body), body)
        }
        Err(error) => (answer_of_error(error), Value::Null),
    }
}

fn answer_of(code: u16, value: &Value) -> Answer {
    if code == 504 {
        return Answer::Unknown { why: value["message"].as_str().unwrap_or_default().to_owned() };
    }
    if (200..300).contains(&code) {
        let version = value["metadata"]["resourceVersion"].as_str().and_then(|text| text.parse().ok());
        return Answer::Ok { resource_version: version.unwrap_or(0) };
    }
    Answer::Refused { code, reason: value["reason"].as_str().unwrap_or_default().to_owned() }
}

fn answer_of_error(error: Error) -> Answer {
    match error {
        Error::Status(status) => Answer::Refused { code: status.code, reason: status.reason.to_owned() },
        Error::Unreachable(why) => Answer::Refused { code: 503, reason: why },
        Error::Unknown(why) | Error::Malformed(why) => Answer::Unknown { why },
    }
}

/// Runs the operator of the nodes, who drains one after the other until the faults end, and then uncordons them all.
pub(super) async fn node_operator(setting: Setting, api: Client) {
    let mut random = stream(setting.seed, "operator", 0);
    while pauses(&setting, setting.pause_ms(random.range(OPERATOR_MS))).await {
        drain(&setting, &api, &mut random).await;
    }
    for node in &setting.nodes {
        insist(&setting, &api, &ApiWrite::cordon(node, false)).await;
    }
}

/// Runs the operator of the pods, who evicts and deletes some, creates some that run once, and writes notes about some,
/// until the faults end.
/// Then deletes the pods of one node, which must be replaced as if nothing had ever been wrong.
pub(super) async fn pod_operator(setting: Setting, api: Client) {
    let mut random = stream(setting.seed, "operator", 1);
    let (mut runs, mut notes) = (0, 0);
    while pauses(&setting, setting.pause_ms(random.range(OPERATOR_MS))).await {
        match random.below(10) {
            0..=4 => delete_or_evict(&setting, &api, &mut random, true).await,
            5..=6 => delete_or_evict(&setting, &api, &mut random, false).await,
            7 => {
                note(&setting, &api, &mut random, notes).await;
                notes += 1;
            }
            _ => {
                for _ in 0..=random.below(3) {
                    perform(&setting, &api, &run_once(&setting, runs, &mut random)).await;
                    runs += 1;
                }
            }
        }
    }
    delete_of_a_node(&setting, &api, &mut random).await;
}

/// Deletes the pods of one node, except those of apps that are never changed. Thus several Services change at the same
/// time.
async fn delete_of_a_node(setting: &Setting, api: &Client, random: &mut Random) {
    let Ok(mut pods) = api.list::<Pod>("", &ListOptions::default()).await else { return };
    pods.items.retain(|pod| !app_of(pod).is_some_and(|app| is_called_left_alone(app)) && node_of(pod).is_some());
    if pods.items.is_empty() {
        return;
    }
    let chosen = random.below(pods.items.len() as u64) as usize;
    let node = node_of(&pods.items[chosen]);
    for pod in pods.items.iter().filter(|pod| node_of(pod) == node).take(LAST_DELETED) {
        perform(setting, api, &ApiWrite::delete_pod(pod.namespace(), pod.name())).await;
    }
}

/// Waits, but not beyond the end of the faults, because users must then clean up immediately. Returns whether the
/// faults continue.
pub(super) async fn pauses(setting: &Setting, ms: u64) -> bool {
    let left_ns = setting.config.faults_ns.saturating_sub(setting.recorder.now_ns());
    rt::time::sleep(Duration::from_millis(ms).min(Duration::from_nanos(left_ns))).await;
    setting.recorder.now_ns() < setting.config.faults_ns
}

/// Returns a request for a pod that runs once: a small one, or one that needs most of a node; on any node or on a given
/// one, even if that is cordoned.
fn run_once(setting: &Setting, number: u32, random: &mut Random) -> ApiWrite {
    let cpu = if random.chance(500) { "50m" } else { "1500m" };
    let node = random.below(2 * setting.nodes.len().max(1) as u64) as usize;
    let once = JobPod {
        seconds: random.range(1..40),
        code: u8::from(random.chance(300)),
        cpu,
        node: setting.nodes.get(node).map(String::as_str),
    };
    ApiWrite::run_once(&format!("once-{number}"), &once)
}

/// Deletes or evicts a few random pods of one app that may be changed.
async fn delete_or_evict(setting: &Setting, api: &Client, random: &mut Random, evict: bool) {
    let Ok(mut pods) = api.list::<Pod>("", &ListOptions::default()).await else { return };
    pods.items.retain(|pod| !app_of(pod).is_some_and(|app| is_called_left_alone(app)));
    if pods.items.is_empty() {
        return;
    }
    let first = random.below(pods.items.len() as u64) as usize;
    let count = 1 + random.below(3) as usize;
    let app = app_of(&pods.items[first]);
    for pod in pods.items.iter().skip(first).filter(|pod| app_of(pod) == app).take(count) {
        let ask = if evict {
            ApiWrite::evict(pod.namespace(), pod.name())
        } else {
            ApiWrite::delete_pod(pod.namespace(), pod.name())
        };
        perform(setting, api, &ask).await;
    }
}

/// Writes a note that belongs to a pod, and has to go with it: an object of a kind that no code has a type for.
async fn note(setting: &Setting, api: &Client, random: &mut Random, number: u32) {
    let Ok(pods) = api.list::<Pod>("", &ListOptions::default()).await else { return };
    if pods.items.is_empty() {
        return;
    }
    let pod = &pods.items[random.below(pods.items.len() as u64) as usize];
    perform(setting, api, &ApiWrite::note(&format!("note-{number}"), pod)).await;
}

fn node_of(pod: &Pod) -> Option<&String> {
    pod.spec.as_ref()?.node_name.as_ref()
}

fn app_of(pod: &Pod) -> Option<&String> {
    pod.labels().get("app")
}

/// Drains a node for a while, like `kubectl drain`. Skips nodes that are not ready, because the control plane evicts
/// their pods.
async fn drain(setting: &Setting, api: &Client, random: &mut Random) {
    let Some(node) = setting.nodes.get(random.below(setting.nodes.len().max(1) as u64) as usize) else { return };
    if !api.get::<Node>("", node).await.is_ok_and(|node| is_node_ready(&node)) {
        return;
    }
    perform(setting, api, &ApiWrite::cordon(node, true)).await;
    let options = ListOptions { field_selector: format!("spec.nodeName={node}"), ..ListOptions::default() };
    for _ in 0..DRAIN_ROUNDS {
        let Ok(pods) = api.list::<Pod>("", &options).await else { break };
        let left: Vec<&Pod> = pods.items.iter().filter(|pod| !pod.is_terminating()).collect();
        if left.is_empty() || setting.recorder.now_ns() + 10 * SECOND_NS >= setting.config.faults_ns {
            break;
        }
        for pod in left {
            perform(setting, api, &ApiWrite::evict(pod.namespace(), pod.name())).await;
        }
        rt::time::sleep(DRAIN_PAUSE).await;
    }
    pauses(setting, random.range(CORDON_MS)).await;
    insist(setting, api, &ApiWrite::cordon(node, false)).await;
}
