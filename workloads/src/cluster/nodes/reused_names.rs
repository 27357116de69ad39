//! Users who delete pods and create others under the same names at once, as scripts do.

use crate::cluster::requests::ApiWrite;
use crate::cluster::tasks::Tasks;
use crate::cluster::user::{pause_during_faults, perform, retry_write};
use crate::cluster::{Setting, pod_specs};
use crate::random::stream;
use api::ObjectExt;
use api::core::v1::Pod;
use client::Client;
use mark::sometimes;
use record::Answer;
use rt::random::Random;
use serde_json::json;

/// Time between two actions.
const ACTION_MS: std::ops::Range<u64> = 500..6_000;

/// Time between two attempts to create a pod while the old one still exists.
const ATTEMPT_MS: std::ops::Range<u64> = 20..400;

/// Probability that a user forces the deletion instead of waiting any longer, in thousandths.
const FORCE_PERMILLE: u32 = 250;

/// Probability that a user first deletes a pod with a grace period that outlasts the trial, in thousandths.
const LONG_GRACE_PERMILLE: u32 = 200;

/// Number of distinct pod names.
const NAMES: u64 = 4;

/// Namespaces of the pods.
const NAMESPACES: [&str; 2] = ["default", "team-a"];

pub(crate) fn start(tasks: &mut Tasks) {
    tasks.user(reuse_names);
}

/// Deletes and creates pods until the faults end. Leaves all names in use.
async fn reuse_names(setting: Setting, api: Client) {
    let mut random = stream(setting.seed, "namesakes", 0);
    for class in pod_specs::classes() {
        retry_write(&setting, &api, &class).await;
    }
    while pause_during_faults(&setting, random.range(ACTION_MS)).await {
        let number = random.below(NAMES);
        let (name, namespace) = (format!("again-{number}"), NAMESPACES[number as usize % NAMESPACES.len()]);
        if random.chance(LONG_GRACE_PERMILLE) {
            shorten_grace(&setting, &api, &mut random, (namespace, &name)).await;
        }
        let options = match random.below(10) {
            0..=5 => json!({}),
            6..=7 => json!({"gracePeriodSeconds": 0}),
            _ => json!({"gracePeriodSeconds": random.below(8)}),
        };
        let deleted = perform(&setting, &api, &ApiWrite::delete_object("pods", namespace, &name, options)).await;
        let mut spec = pod_specs::draw(&mut random);
        pod_specs::rank(&mut spec, &mut random);
        let metadata = json!({"name": name, "namespace": namespace, "labels": {"app": "again"}});
        let pod = json!({"metadata": metadata, "spec": spec});
        let create = ApiWrite::create_object("pods", namespace, &name, pod);
        let mut attempts = 0;
        while let Answer::Refused { code: 409 | 429.., .. } = perform(&setting, &api, &create).await {
            attempts += 1;
            if random.chance(FORCE_PERMILLE) {
                let force = ApiWrite::force_pod(namespace, &name);
                perform(&setting, &api, &force).await;
                continue;
            }
            if !pause_during_faults(&setting, random.range(ATTEMPT_MS)).await {
                break;
            }
        }
        if attempts > 0 && matches!(deleted, Answer::Ok { .. }) {
            sometimes!("user waits for the name of a deleted pod");
        }
    }
}

/// Deletes a pod with a grace period of an hour, and then again with a few seconds or by force.
async fn shorten_grace(setting: &Setting, api: &Client, random: &mut Random, (namespace, name): (&str, &str)) {
    let Ok(pod) = api.get::<Pod>(namespace, name).await else { return };
    let delete = |seconds: u64| {
        let options = json!({"gracePeriodSeconds": seconds, "preconditions": {"uid": pod.uid()}});
        ApiWrite::delete_object("pods", namespace, name, options)
    };
    perform(setting, api, &delete(3_600)).await;
    pause_during_faults(setting, random.range(ATTEMPT_MS)).await;
    retry_write(setting, api, &delete(random.below(3))).await;
}
