//! The request loop of a user, who plans each action from the responses so far.

use super::Setting;
use super::plan::{Action, Planner, namespaces};
use super::requests::ApiWrite;
use super::workloads::patience;
use crate::random::stream;
use crate::selection::EnabledWorkloads;
use client::{Client, Error};
use http::Method;
use mark::sometimes;
use record::{Answer, UserWorkload};
use rt::random::Random;
use serde_json::Value;
use std::time::Duration;

/// Pause of a user who scales a Deployment repeatedly, and the number of repetitions.
const RESCALE_MS: std::ops::Range<u64> = 20..400;
const RESCALES: std::ops::Range<u64> = 1..5;

/// Pause of a user who recreates a deleted app immediately.
const RECREATE_DELAY_MS: std::ops::Range<u64> = 1..100;

/// The maximum app size and the user's slowdown factor in a trial without rollouts. At that pace, a user makes about
/// one change per trial.
const RESTING_REPLICAS: u32 = 2;
const RESTING_SLOWDOWN: u64 = 12;

/// Delay before retrying a request that must succeed for the trial to continue.
pub(crate) const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Runs one user until the faults end, and then cleans up the user's apps.
pub(crate) async fn user(setting: Setting, number: u32, api: Client) {
    let users = setting.users();
    let mine = (0..setting.cluster.apps).filter(|app| app % users == number);
    let has_rollouts = EnabledWorkloads::of(&setting.config, setting.seed).has_rollouts();
    let (most, slowness) = match has_rollouts {
        true => (setting.cluster.pods / setting.cluster.apps.max(1), 1),
        false => (RESTING_REPLICAS, RESTING_SLOWDOWN),
    };
    let mut planner = Planner::new(mine, most, stream(setting.seed, "user", number));
    let mut pace = stream(setting.seed, "user pace", number);
    if number == 0 {
        for name in namespaces() {
            retry_write(&setting, &api, &ApiWrite::namespace(name)).await;
        }
    }
    // First all apps are created quickly, and then the changes come one by one.
    let interval_ms = (1_000_000 * u64::from(users) / u64::from(setting.cluster.writes_per_ks.max(1))).max(2);
    let [reuses, rescales] = [UserWorkload::ReusedNames, UserWorkload::Rescaling].map(|workload| setting.has(workload));
    let mut has_deleted = false;
    loop {
        let Some(action) = planner.next() else { return };
        let pause_ms = match action {
            Action::Create { .. } if has_deleted && reuses => pace.range(RECREATE_DELAY_MS),
            Action::Create { .. } => pace.range(50..500),
            _ => slowness * setting.pause_ms(interval_ms / 2 + pace.below(interval_ms)),
        };
        if !pause_during_faults(&setting, pause_ms).await {
            break;
        }
        let answer = act(&setting, &api, &action).await;
        planner.learn(&action, &answer);
        has_deleted = matches!(action, Action::Delete { .. });
        let app = action.app();
        if rescales && matches!(action, Action::Scale { .. }) {
            rescale(&setting, &api, &mut planner, &mut pace, app).await;
        }
        if setting.has(UserWorkload::Patience) {
            patience::await_rollout(&setting, &api, app).await;
        }
    }
    for action in planner.tidy() {
        for write in action.requests() {
            retry_write(&setting, &api, &write).await;
        }
    }
}

/// Changes the size of an app a few times within a second, like a user who is tuning it.
async fn rescale(setting: &Setting, api: &Client, planner: &mut Planner, pace: &mut Random, app: u32) {
    for _ in 0..pace.range(RESCALES) {
        if !pause_during_faults(setting, pace.range(RESCALE_MS)).await {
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
    for write in action.requests() {
        answer = perform(setting, api, &write).await;
        if !matches!(answer, Answer::Ok { .. }) && worst.is_none() {
            worst = Some(answer.clone());
        }
    }
    worst.unwrap_or(answer)
}

/// Repeats a request until it succeeds or is refused permanently.
pub(crate) async fn retry_write(setting: &Setting, api: &Client, write: &ApiWrite) {
    // Waits first if a recent write has an unknown outcome, because it could arrive late and undo this one.
    let since_ns = setting.recorder.now_ns().saturating_sub(RETRY_DELAY.as_nanos() as u64);
    if setting.recorder.has_unknown_write(&write.object, since_ns) {
        rt::time::sleep(RETRY_DELAY).await;
    }
    loop {
        match perform(setting, api, write).await {
            Answer::Ok { .. } => return,
            Answer::Refused { code, .. } if code < 429 => return,
            Answer::Refused { .. } | Answer::Unknown { .. } => rt::time::sleep(RETRY_DELAY).await,
        }
    }
}

/// Sends a request and records it. Panics if the API server rejects it as invalid, which no fault can explain.
pub(crate) async fn perform(setting: &Setting, api: &Client, write: &ApiWrite) -> Answer {
    let outcome = attempt(setting, api, write).await;
    let is_invalid = matches!(outcome, Answer::Refused { code: 400 | 422, .. });
    assert!(!is_invalid, "a valid request was refused: {} {}: {outcome:?}", write.what, write.object);
    outcome
}

/// Sends a request that may have become invalid meanwhile, and records it.
pub(crate) async fn attempt(setting: &Setting, api: &Client, write: &ApiWrite) -> Answer {
    attempt_and_read(setting, api, write).await.0
}

/// Like [`attempt`], but also returns the body of the response, or null if there is none.
pub(crate) async fn attempt_and_read(setting: &Setting, api: &Client, write: &ApiWrite) -> (Answer, Value) {
    let pending = setting.recorder.invoke_write(write.what.to_owned(), write.object.clone());
    let (outcome, body) = send_and_read(api, write.method.clone(), &write.path, write.content_type, &write.body).await;
    setting.recorder.complete_write(pending, outcome.clone());
    (outcome, body)
}

/// Sends a request and converts the response for the record.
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

/// Waits until the faults end.
pub(crate) async fn wait_for_end_of_faults(setting: &Setting) {
    pause_during_faults(setting, u64::MAX).await;
}

/// Waits, but not beyond the end of the faults, because users must then clean up immediately. Returns whether the fault
/// phase is still running.
pub(crate) async fn pause_during_faults(setting: &Setting, ms: u64) -> bool {
    let left_ns = setting.config.faults_ns.saturating_sub(setting.recorder.now_ns());
    rt::time::sleep(Duration::from_millis(ms).min(Duration::from_nanos(left_ns))).await;
    setting.recorder.now_ns() < setting.config.faults_ns
}
