//! Asks the API servers whether they would admit another pod of each workload. Running pods do not notice a new quota
//! or policy, or that their ServiceAccount is gone.

use super::{Session, dead_ends};
use crate::application::Manifest;
use crate::cluster::post;
use api::ObjectExt;
use api::codec::Decode;
use api::core::v1::{Pod, ResourceQuota};
use api::quota::{self, Footprint};
use rt::lock;
use serde_json::{Value, json};
use why::evidence::refusal_reason;

impl Session {
    /// Notes the workloads whose next pod would be refused.
    pub(super) async fn try_pods(&self) {
        let applied = Vec::from_iter(lock(&self.state).applied.values().cloned());
        for workload in applied.iter().filter(|it| dead_ends::needs_pods(&self.admin.observer(), it)) {
            let pod = pod_of(workload);
            let path = Pod::resource().path(workload.namespace(), "") + "?dryRun=All";
            let refusal = post(&self.admin.client, &path, &pod).await.err().filter(client::Error::is_refusal);
            let refusal = refusal.filter(|_| !self.fills_quota(workload, &pod));
            let refused = &mut lock(&self.state).refused;
            refused.remove(&workload.path());
            refused.extend(refusal.map(|it| (workload.path(), refusal_reason(&it.to_string()).to_string())));
        }
    }

    /// Returns whether a quota lacks room only for a further pod, so that a replacement would fit.
    fn fills_quota(&self, workload: &Manifest, template: &Value) -> bool {
        let (view, observer) = (lock(&self.view), self.admin.observer());
        // A pod that exists has the defaults of LimitRanges.
        let live = observer.replicas().find(|it| workload.is(observer.model.subject(it.workload)));
        let pod = live.map_or_else(|| Pod::from_value(template).unwrap_or_default(), |it| (*it.pod).clone());
        let usage = Footprint::of_pod(&pod, api::Timestamp::UNIX_EPOCH).usage;
        view.caches.all::<ResourceQuota>().filter(|it| it.namespace() == workload.namespace()).any(|it| {
            let used = api::amounts::parse(it.status.as_ref().and_then(|it| it.used.as_ref()));
            quota::enforced(it).iter().any(|(name, hard)| {
                let [used, more] = [&used, &usage].map(|it| it.get(name).copied().unwrap_or_default());
                used <= *hard && used.add(more) > *hard
            })
        })
    }
}

/// Returns a pod as the controller of a workload would create it.
fn pod_of(workload: &Manifest) -> Value {
    let mut pod = workload.template().clone();
    api::patch::merge(&mut pod, json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "replacement"}}));
    pod["metadata"]["namespace"] = workload.namespace().into();
    let mut volumes = pod["spec"]["volumes"].as_array().cloned().unwrap_or_default();
    for claim in workload.object["spec"]["volumeClaimTemplates"].as_array().into_iter().flatten() {
        let name = &claim["metadata"]["name"];
        volumes.retain(|it| it["name"] != *name);
        volumes.push(json!({"name": name, "persistentVolumeClaim": {"claimName": name}}));
    }
    pod["spec"]["volumes"] = volumes.into();
    pod
}
