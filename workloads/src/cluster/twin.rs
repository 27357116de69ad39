//! Users who follow a script: the writes of another trial, in order and at their times.

use super::Setting;
use super::user::{RETRY, send};
use client::Client;
use http::Method;
use record::{Answer, EffectiveWrite, UserWrite};
use std::time::Duration;

/// Attempts after which a write is given up. An object that is in the way is deleted long before that.
const ATTEMPTS: u32 = 60;

/// Performs all writes and records their outcomes.
pub(crate) async fn perform_all(setting: &Setting, api: &Client, script: &[EffectiveWrite]) {
    for write in script {
        let early = write.at_ns.saturating_sub(setting.recorder.now_ns());
        rt::time::sleep(Duration::from_nanos(early)).await;
        let invoked_ns = setting.recorder.now_ns();
        let outcome = insist(api, write).await;
        setting.recorder.wrote(UserWrite {
            invoked_ns,
            completed_ns: setting.recorder.now_ns(),
            what: write.what.to_owned(),
            object: write.object.clone(),
            outcome,
        });
    }
}

/// Repeats a write until it succeeds.
async fn insist(api: &Client, write: &EffectiveWrite) -> Answer {
    // Scripts contain only valid HTTP methods.
    let method = Method::from_bytes(write.method.as_bytes()).unwrap_or_default();
    let mut attempt = 1;
    loop {
        let outcome = send(api, method.clone(), &write.path, write.content_type, &write.body).await;
        if matches!(outcome, Answer::Ok { .. }) || attempt == ATTEMPTS {
            return outcome;
        }
        attempt += 1;
        rt::time::sleep(RETRY).await;
    }
}
