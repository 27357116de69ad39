//! Users who wait for the result of each change, as `kubectl wait` and `kubectl rollout status` do.
//!
//! Other users keep making changes. That hides bugs in which a component misses some work, because the next change
//! wakes it again. These users leave an object unchanged while they wait, so missed work is still missing when liveness
//! is checked at the end of the trial.

use crate::cluster::Setting;
use crate::cluster::plan::{app_name, namespace_of};
use crate::cluster::requests::{ApiWrite, MISSING_IMAGE};
use crate::cluster::tasks::Tasks;
use crate::cluster::user::{pause_during_faults, retry_write};
use crate::random::stream;
use api::Object;
use api::apps::v1::Deployment;
use api::core::v1::Pod;
use client::Client;
use serde_json::json;

/// Interval at which an object is polled.
const POLL_INTERVAL_MS: u64 = 700;

/// Time between two pods of [`large_pods`].
const PAUSE_MS: std::ops::Range<u64> = 100..2_000;

pub(crate) fn start(tasks: &mut Tasks) {
    tasks.user(large_pods);
}

/// Waits until an object is gone or satisfies `is_done`. Returns whether the fault phase is still running.
pub(crate) async fn until<T: Object>(
    setting: &Setting,
    api: &Client,
    (namespace, name): (&str, &str),
    is_done: impl Fn(&T) -> bool,
) -> bool {
    while pause_during_faults(setting, POLL_INTERVAL_MS).await {
        if api.get::<T>(namespace, name).await.map_or_else(|error| error.is_not_found(), |found| is_done(&found)) {
            return true;
        }
    }
    false
}

/// Waits until the rollout of an app is complete, unless it is paused or cannot run.
pub(crate) async fn await_rollout(setting: &Setting, api: &Client, app: u32) {
    until(setting, api, (namespace_of(app), &app_name(app)), is_settled).await;
}

fn is_settled(deployment: &Deployment) -> bool {
    let (Some(spec), Some(status)) = (&deployment.spec, &deployment.status) else { return false };
    let mut images = spec.template.spec.iter().flat_map(|pod| &pod.containers).filter_map(|it| it.image.as_ref());
    let counts = [status.replicas, status.updated_replicas, status.available_replicas];
    let is_complete = status.observed_generation == deployment.metadata.generation
        && counts.iter().all(|count| Some(count.unwrap_or(0)) == spec.replicas);
    is_complete || spec.paused == Some(true) || images.any(|image| image.starts_with(MISSING_IMAGE))
}

/// Replaces a pod each time it is bound, until the faults end. The pod needs more than half of a specific node, so it
/// fits only if the scheduler has removed the earlier pods from its cache.
async fn large_pods(setting: Setting, api: Client) {
    const NAME: &str = "half-a-node";
    let mut random = stream(setting.seed, "patience", 0);
    let node = &setting.nodes[random.below(setting.nodes.len() as u64) as usize];
    let container = json!({"name": "main", "image": "hollow/sleep:1", "resources": {"requests": {"cpu": "2100m"}}});
    let spec = json!({"nodeSelector": {"kubernetes.io/hostname": node}, "containers": [container]});
    let create = ApiWrite::create_object("pods", "default", NAME, json!({"metadata": {"name": NAME}, "spec": spec}));
    let delete = ApiWrite::force_pod("default", NAME);
    let is_bound = |pod: &Pod| pod.spec.as_ref().is_some_and(|spec| spec.node_name.is_some());
    loop {
        retry_write(&setting, &api, &create).await;
        if !until(&setting, &api, ("default", NAME), is_bound).await
            || !pause_during_faults(&setting, random.range(PAUSE_MS)).await
        {
            return;
        }
        retry_write(&setting, &api, &delete).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_user_waits_only_for_a_rollout_that_can_complete() {
        let rests = |image: &str, paused: bool, available: u32| {
            let template = json!({"spec": {"containers": [{"name": "web", "image": image}]}});
            let spec = json!({"replicas": 2, "paused": paused, "selector": {}, "template": template});
            let status = json!({"replicas": 2, "updatedReplicas": 2, "availableReplicas": available});
            is_settled(&serde_json::from_value(json!({"metadata": {}, "spec": spec, "status": status})).unwrap())
        };
        assert!(!rests("hollow/web:1", false, 1));
        assert!(rests("hollow/web:1", false, 2) && rests("hollow/web:1", true, 1) && rests(MISSING_IMAGE, false, 1));
    }
}
