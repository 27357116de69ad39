//! Asks the API servers whether they would admit another pod of each workload. Running pods do not notice a new quota
//! or policy, or that their ServiceAccount is gone.

use super::{Session, dead_ends};
use crate::application::Manifest;
use crate::cluster::post;
use api::batch::v1::Job;
use api::codec::Decode;
use api::core::v1::{Pod, ResourceQuota};
use api::quota::{self, Footprint};
use api::{Object, ObjectExt};
use rt::lock;
use serde_json::{Value, json};
use why::evidence::refusal_reason;

impl Session {
    /// Notes the workloads whose next pod would be refused.
    pub(super) async fn try_pods(&self) {
        let applied = Vec::from_iter(lock(&self.state).applied.values().cloned());
        for workload in applied.iter().filter(|it| dead_ends::needs_pods(&self.admin.observer(), it)) {
            let pod = pod_of(workload);
            let mut refusal =
                self.try_to_create::<Pod>(workload, &pod).await.filter(|_| !self.fills_quota(workload, &pod));
            if refusal.is_none() && workload.kind() == "CronJob" {
                let job = named(workload, "batch/v1", "Job", &workload.object["spec"]["jobTemplate"]);
                refusal = self.try_to_create::<Job>(workload, &job).await;
            }
            let refused = &mut lock(&self.state).refused;
            refused.remove(&workload.path());
            refused.extend(refusal.map(|it| (workload.path(), refusal_reason(&it.to_string()).to_string())));
        }
    }

    /// Returns the refusal of a dry run.
    async fn try_to_create<T: Object>(&self, workload: &Manifest, object: &Value) -> Option<client::Error> {
        let path = T::resource().path(workload.namespace(), "") + "?dryRun=All";
        post(&self.admin.client, &path, object).await.err().filter(client::Error::is_refusal)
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

/// Turns a template of a workload into an object.
fn named(workload: &Manifest, api_version: &str, kind: &str, template: &Value) -> Value {
    let mut object = template.clone();
    let metadata = json!({"name": "replacement", "namespace": workload.namespace()});
    api::patch::merge(&mut object, json!({"apiVersion": api_version, "kind": kind, "metadata": metadata}));
    object
}

/// Returns a pod as the controller of a workload would create it.
fn pod_of(workload: &Manifest) -> Value {
    let mut pod = named(workload, "v1", "Pod", workload.template());
    let mut volumes = pod["spec"]["volumes"].as_array().cloned().unwrap_or_default();
    for claim in workload.object["spec"]["volumeClaimTemplates"].as_array().into_iter().flatten() {
        let name = &claim["metadata"]["name"];
        volumes.retain(|it| it["name"] != *name);
        volumes.push(json!({"name": name, "persistentVolumeClaim": {"claimName": name}}));
    }
    pod["spec"]["volumes"] = volumes.into();
    pod
}
