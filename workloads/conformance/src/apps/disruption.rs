//! PodDisruptionBudgets, and the evictions that they refuse.

use crate::apps::replicas::{is_observed, name_of, replica_set, status};
use crate::behaviour::table;
use crate::checks::{has_version, is_newer};
use crate::context::{Context, SOON, timestamp};
use crate::failure::{Outcome, ensure, equal};
use crate::manifests::{PAUSE, is_ready};
use crate::objects::{Objects, Patch};
use client::Error;
use serde_json::{Value, json};
use std::time::Duration;

table! {
    "DisruptionController Listing PodDisruptionBudgets for all namespaces should list and delete a collection of \
     PodDisruptionBudgets"
        => budgets_are_listed_and_deleted_together,
    "DisruptionController should create a PodDisruptionBudget" => budget_lifecycle,
    "DisruptionController should observe PodDisruptionBudget status updated" => the_controller_allows_disruptions,
    "DisruptionController should update/patch PodDisruptionBudget status" => the_status_can_be_changed,
    "DisruptionController should block an eviction until the PDB is updated to allow it"
        => an_eviction_waits_for_its_budget,
}

const NAME: &str = "foo";

/// Timeout for pods to be scheduled and become ready, also after an eviction.
const READY_TIMEOUT: Duration = Duration::from_secs(600);

/// Creates a budget for the pods with the label `foo=bar`, and waits until its controller has seen it.
async fn create(budgets: &Objects<'_>, name: &str, minimum: impl Into<Value>, labels: &Value) -> Outcome {
    let budget = json!({
        "apiVersion": "policy/v1",
        "kind": "PodDisruptionBudget",
        "metadata": {"name": name, "labels": labels},
        "spec": {"minAvailable": minimum.into(), "selector": {"matchLabels": {"foo": "bar"}}},
    });
    budgets.create(&budget).await?;
    is_processed(budgets, name).await
}

async fn is_processed(budgets: &Objects<'_>, name: &str) -> Outcome {
    budgets.wait_for(name, "is processed", READY_TIMEOUT, |budget| is_observed(budget, budget)).await.map(drop)
}

async fn budgets_are_listed_and_deleted_together(context: &Context) -> Outcome {
    let other = context.name("disruption");
    context.create_namespace(&other, &json!({})).await?;
    let outcome = async {
        let value = context.name("budgets");
        let (labels, query) = (json!({"foo_pdb": value}), format!("?labelSelector=foo_pdb={value}"));
        let budgets = context.objects("policy/v1", "poddisruptionbudgets");
        create(&budgets, NAME, 2, &labels).await?;
        create(&budgets, "foo2", "1%", &labels).await?;
        create(&context.objects_in(&other, "policy/v1", "poddisruptionbudgets"), "foo3", 2, &labels).await?;
        let everywhere = context.cluster("policy/v1", "poddisruptionbudgets");
        for (objects, expected) in [(&everywhere, &[NAME, "foo2", "foo3"][..]), (&budgets, &[NAME, "foo2"])] {
            let listed = objects.list(&query).await?;
            let mut names: Vec<&str> = listed.iter().filter_map(|budget| budget["metadata"]["name"].as_str()).collect();
            names.sort_unstable();
            ensure(names == expected, format!("the budgets {names:?} are listed, not {expected:?}"))?;
        }
        budgets.delete_all("").await?;
        budgets.wait_for_list("", "no budget is left", READY_TIMEOUT, <[Value]>::is_empty).await.map(drop)
    };
    let outcome = outcome.await;
    // Best effort: leftovers do not affect other tests.
    let _ = context.cluster("v1", "namespaces").delete(&other).await;
    outcome
}

async fn budget_lifecycle(context: &Context) -> Outcome {
    let budgets = context.objects("policy/v1", "poddisruptionbudgets");
    create(&budgets, NAME, "1%", &json!({"foo": "bar"})).await?;
    let updated = budgets.change(NAME, |budget| budget["spec"]["minAvailable"] = "2%".into()).await?;
    is_processed(&budgets, NAME).await?;
    equal("the updated minimum", &updated["spec"]["minAvailable"], "2%")?;
    has_version(&updated)?;
    let patched = budgets.patch(NAME, Patch::Merge, &json!({"spec": {"minAvailable": "3%"}})).await?;
    is_processed(&budgets, NAME).await?;
    equal("the patched minimum", &patched["spec"]["minAvailable"], "3%")?;
    is_newer(&patched, &updated)?;
    budgets.delete(NAME).await?;
    budgets.wait_gone(NAME, "", READY_TIMEOUT).await
}

async fn create_pods(context: &Context, count: usize) -> Outcome {
    for number in 0..count {
        let pod = json!({
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": format!("pod-{number}"), "labels": {"foo": "bar"}},
            "spec": {"restartPolicy": "Always", "containers": [{"name": "donothing", "image": PAUSE}]},
        });
        context.objects("v1", "pods").create(&pod).await?;
    }
    are_ready(context, count).await.map(drop)
}

/// Waits until `count` pods are ready and not terminating, and returns one of them.
async fn are_ready(context: &Context, count: usize) -> Outcome<String> {
    let stays = |pod: &&Value| is_ready(pod) && pod["metadata"]["deletionTimestamp"].is_null();
    let are = |pods: &[Value]| pods.iter().filter(stays).count() >= count;
    let pods = context.objects("v1", "pods");
    let pods = pods.wait_for_list("?labelSelector=foo=bar", "the pods are ready", READY_TIMEOUT, are).await?;
    Ok(name_of(pods.iter().find(stays).ok_or("no pod is ready")?)?.to_owned())
}

async fn the_controller_allows_disruptions(context: &Context) -> Outcome {
    let budgets = context.objects("policy/v1", "poddisruptionbudgets");
    create(&budgets, NAME, 1, &json!({"foo": "bar"})).await?;
    create_pods(context, 3).await?;
    let allows = |budget: &Value| status(budget, "disruptionsAllowed") > 0;
    budgets.wait_for(NAME, "allows disruptions", SOON, allows).await.map(drop)
}

async fn the_status_can_be_changed(context: &Context) -> Outcome {
    let budgets = context.objects("policy/v1", "poddisruptionbudgets");
    create(&budgets, NAME, 1, &json!({"foo": "bar"})).await?;
    // The controller keeps an entry of `disruptedPods` only while its pod exists and the eviction has not timed out.
    create_pods(context, 1).await?;
    let now = timestamp();
    let disrupt = |budget: &mut Value| budget["status"]["disruptedPods"] = json!({"pod-0": now});
    budgets.change_sub(NAME, "status", disrupt).await?;
    is_processed(&budgets, NAME).await?;
    let updated = budgets.read(&format!("/{NAME}/status")).await?;
    ensure(updated["status"]["disruptedPods"]["pod-0"].is_string(), "the status is not updated")?;

    let patch = json!({"status": {"disruptedPods": null}});
    let patched = budgets.patch(&format!("{NAME}/status"), Patch::Merge, &patch).await?;
    is_processed(&budgets, NAME).await?;
    let left = patched["status"]["disruptedPods"].as_object();
    ensure(left.is_none_or(serde_json::Map::is_empty), "the status is not patched")
}

/// Requests the eviction of a pod.
async fn evict(context: &Context, pod: &str) -> Result<Value, Error> {
    let metadata = json!({"name": pod, "namespace": context.namespace()});
    let eviction = json!({"apiVersion": "policy/v1", "kind": "Eviction", "metadata": metadata});
    context.objects("v1", "pods").create_sub(pod, "eviction", &eviction).await
}

/// Fails unless a budget refuses the eviction of a pod.
async fn is_protected(context: &Context, pod: &str) -> Outcome {
    let refused = evict(context, pod).await;
    let causes = match &refused {
        Err(Error::Status(status)) => status.details.causes.as_deref().unwrap_or_default(),
        _ => &[],
    };
    let is = causes.iter().any(|cause| cause.reason.as_deref() == Some("DisruptionBudget"));
    ensure(is, format!("no budget refuses the eviction: {refused:?}"))
}

async fn an_eviction_waits_for_its_budget(context: &Context) -> Outcome {
    let budgets = context.objects("policy/v1", "poddisruptionbudgets");
    create(&budgets, NAME, 3, &json!({"foo": "bar"})).await?;
    context.objects("apps/v1", "replicasets").create(&replica_set("rs", 3, &json!({"foo": "bar"}))).await?;
    let pod = are_ready(context, 3).await?;
    is_protected(context, &pod).await?;

    budgets.change(NAME, |budget| budget["spec"]["minAvailable"] = 2.into()).await?;
    is_processed(&budgets, NAME).await?;
    are_ready(context, 3).await?;
    let sees_all = |budget: &Value| status(budget, "currentHealthy") == 3 && status(budget, "desiredHealthy") == 2;
    budgets.wait_for(NAME, "sees 3 healthy pods", Duration::from_secs(30), sees_all).await?;
    evict(context, &pod).await?;

    let patch = json!({"spec": {"minAvailable": null, "maxUnavailable": 0}});
    budgets.patch(NAME, Patch::Merge, &patch).await?;
    is_processed(&budgets, NAME).await?;
    let pod = are_ready(context, 3).await?;
    is_protected(context, &pod).await?;

    budgets.delete(NAME).await?;
    budgets.wait_gone(NAME, "", READY_TIMEOUT).await?;
    are_ready(context, 3).await?;
    evict(context, &pod).await.map(drop).map_err(Into::into)
}
