//! ResourceQuotas: which objects count, and when their usage is released.

use crate::behaviour::table;
use crate::checks::{has_version, is_newer, version};
use crate::context::Context;
use crate::failure::{Outcome, ensure, equal};
use crate::manifests::{PAUSE, config_map, pod};
use crate::objects::{Objects, Patch};
use crate::values::thousandths;
use crate::watch::Event;
use rt::time::{Instant, sleep};
use serde_json::{Value, json};
use std::time::Duration;

table! {
    "ResourceQuota should create a ResourceQuota and ensure its status is promptly calculated."
        => a_quota_counts_at_once,
    "ResourceQuota should create a ResourceQuota and capture the life of a service." => services_count,
    "ResourceQuota should create a ResourceQuota and capture the life of a secret." => secrets_count,
    "ResourceQuota should create a ResourceQuota and capture the life of a pod." => pods_count,
    "ResourceQuota should create a ResourceQuota and capture the life of a configMap." => config_maps_count,
    "ResourceQuota should create a ResourceQuota and capture the life of a replication controller."
        => controllers_count,
    "ResourceQuota should create a ResourceQuota and capture the life of a replica set." => replica_sets_count,
    "ResourceQuota should verify ResourceQuota with terminating scopes." => pods_with_a_deadline_count_separately,
    "ResourceQuota should verify ResourceQuota with best effort scope." => pods_without_requests_count_separately,
    "ResourceQuota should be able to update and delete ResourceQuota." => a_quota_can_be_updated_and_deleted,
    "ResourceQuota should manage the lifecycle of a ResourceQuota" => a_quota_can_be_managed,
    "ResourceQuota should apply changes to a resourcequota status" => a_changed_status_is_restored,
}

/// Time for which an object count must stay unchanged to count as settled.
const QUIET_PERIOD: Duration = Duration::from_secs(5);
/// The quiet period for ConfigMaps, which controllers add to new namespaces.
const CONFIG_MAP_QUIET_PERIOD: Duration = Duration::from_secs(15);
/// Time to wait for a quota to count something incorrectly.
const OBSERVATION_PERIOD: Duration = Duration::from_secs(10);
/// Upstream's resync interval, plus one minute.
const RESYNC_TIMEOUT: Duration = Duration::from_secs(360);
const EVENT_TIMEOUT: Duration = Duration::from_secs(120);
/// Timeout for the number of objects to settle.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for a quota to update its usage.
const USAGE_TIMEOUT: Duration = Duration::from_secs(300);

/// Returns the number of objects once it has not changed for some time.
async fn settled(context: &Context, objects: &Objects<'_>, quiet: Duration) -> Outcome<usize> {
    let mut wait = context.wait("the number of objects settles", SETTLE_TIMEOUT);
    let (mut number, mut since) = (objects.list("").await?.len(), Instant::now());
    while since.elapsed() < quiet {
        wait.again().await?;
        let now = objects.list("").await?.len();
        if now != number {
            (number, since) = (now, Instant::now());
        }
    }
    Ok(number)
}

/// Returns a quota that limits many kinds of objects, and allows only one ResourceQuota.
fn broad_quota() -> Value {
    quota(
        "quota",
        &json!({
            "pods": "5",
            "services": "10",
            "services.nodeports": "1",
            "services.loadbalancers": "1",
            "replicationcontrollers": "10",
            "resourcequotas": "1",
            "cpu": "1",
            "memory": "500Mi",
            "configmaps": "10",
            "secrets": "10",
            "persistentvolumeclaims": "10",
            "requests.storage": "10Gi",
            "ephemeral-storage": "50Gi",
            "gold.storageclass.storage.k8s.io/persistentvolumeclaims": "10",
            "gold.storageclass.storage.k8s.io/requests.storage": "10Gi",
            "count/replicasets.apps": "5",
            "requests.example.com/dongle": "3",
        }),
    )
}

fn quota(name: &str, hard: &Value) -> Value {
    json!({"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"name": name}, "spec": {"hard": hard}})
}

/// Returns a pod that counts towards quotas but that no node runs.
fn idle_pod(name: &str, requests: &Value, limits: &Value) -> Value {
    let mut pod = pod(name, &json!({}));
    pod["spec"]["nodeSelector"] = json!({"conformance": "no-node-has-this"});
    pod["spec"]["containers"][0]["resources"] = json!({"requests": requests, "limits": limits});
    pod
}

fn is_used(quota: &Value, used: &Value) -> bool {
    let is = |(name, value): (&String, &Value)| {
        let found = thousandths(&quota["status"]["used"][name.as_str()]);
        found.is_some() && found == thousandths(value)
    };
    used.as_object().into_iter().flatten().all(is)
}

/// Waits until a quota's usage includes `used`.
async fn wait_used(context: &Context, name: &str, used: &Value) -> Outcome {
    let what = format!("has counted {used}");
    context
        .objects("v1", "resourcequotas")
        .wait_for(name, &what, USAGE_TIMEOUT, |quota| is_used(quota, used))
        .await
        .map(drop)
}

/// Creates the broad quota and waits until its usage includes itself and `used`.
async fn start(context: &Context, quota: &Value, used: &Value) -> Outcome<usize> {
    let quotas = context.objects("v1", "resourcequotas");
    let others = settled(context, &quotas, QUIET_PERIOD).await?;
    quotas.create(quota).await?;
    wait_used(context, "quota", &json!({"resourcequotas": (others + 1).to_string()})).await?;
    wait_used(context, "quota", used).await?;
    Ok(others + 1)
}

async fn a_quota_counts_at_once(context: &Context) -> Outcome {
    start(context, &broad_quota(), &json!({})).await.map(drop)
}

async fn services_count(context: &Context) -> Outcome {
    let quotas = start(context, &broad_quota(), &json!({})).await?;
    let services = context.objects("v1", "services");
    let service = |name: &str, kind: &str| {
        let spec = json!({"type": kind, "ports": [{"port": 80, "targetPort": 80}]});
        json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": name}, "spec": spec})
    };
    services.create(&service("internal", "ClusterIP")).await?;
    services.create(&service("on-nodes", "NodePort")).await?;
    let mut balanced = service("balanced", "LoadBalancer");
    balanced["spec"]["allocateLoadBalancerNodePorts"] = true.into();
    ensure(services.create(&balanced).await.is_err(), "a second Service has a node port")?;
    let used = json!({"resourcequotas": quotas.to_string(), "services": "2", "services.nodeports": "1"});
    wait_used(context, "quota", &used).await?;
    services.delete("internal").await?;
    services.delete("on-nodes").await?;
    let used = json!({"resourcequotas": quotas.to_string(), "services": "0", "services.nodeports": "0"});
    wait_used(context, "quota", &used).await
}

/// Creates an object under a quota with room for one more, deletes it, and checks that it counts only while it exists.
async fn one_more_counts(context: &Context, plural: &str, new: &Value, quiet: Duration) -> Outcome {
    let objects = context.objects("v1", plural);
    let before = settled(context, &objects, quiet).await?;
    let (before, with) = (json!({plural: before.to_string()}), json!({plural: (before + 1).to_string()}));
    let mut quota = broad_quota();
    quota["spec"]["hard"][plural] = with[plural].clone();
    start(context, &quota, &before).await?;
    objects.create(new).await?;
    wait_used(context, "quota", &with).await?;
    objects.delete(new["metadata"]["name"].as_str().unwrap_or_default()).await?;
    wait_used(context, "quota", &before).await
}

async fn secrets_count(context: &Context) -> Outcome {
    let data = json!({"data-1": "value-1\n", "data-2": "value-2\n", "data-3": "value-3\n"});
    let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "secret"}, "stringData": data});
    one_more_counts(context, "secrets", &secret, QUIET_PERIOD).await
}

async fn config_maps_count(context: &Context) -> Outcome {
    one_more_counts(context, "configmaps", &config_map("map", &json!({}), &json!({"a": "b"})), CONFIG_MAP_QUIET_PERIOD)
        .await
}

async fn pods_count(context: &Context) -> Outcome {
    let quotas = start(context, &broad_quota(), &json!({})).await?;
    let pods = context.objects("v1", "pods");
    let dongles = json!({"example.com/dongle": "2"});
    let requests = json!({"cpu": "500m", "memory": "252Mi", "ephemeral-storage": "30Gi", "example.com/dongle": "2"});
    let mut created = pods.create(&idle_pod("fits", &requests, &dongles)).await?;
    let used = json!({
        "resourcequotas": quotas.to_string(),
        "pods": "1",
        "cpu": "500m",
        "memory": "252Mi",
        "ephemeral-storage": "30Gi",
        "requests.example.com/dongle": "2",
    });
    wait_used(context, "quota", &used).await?;

    let too_much = idle_pod("too-much", &json!({"cpu": "600m", "memory": "100Mi"}), &json!({}));
    ensure(pods.create(&too_much).await.is_err(), "a pod exceeds the quota of CPUs")?;
    let requests = json!({"cpu": "500m", "memory": "100Mi", "ephemeral-storage": "30Gi", "example.com/dongle": "2"});
    let too_many = idle_pod("too-many", &requests, &dongles);
    ensure(pods.create(&too_many).await.is_err(), "a pod exceeds the quota of extended resources")?;

    created["spec"]["containers"][0]["resources"]["requests"] =
        json!({"cpu": "100m", "memory": "100Mi", "ephemeral-storage": "10Gi"});
    ensure(pods.replace(&created).await.is_err(), "a pod has changed its requests")?;
    wait_used(context, "quota", &used).await?;

    pods.delete_with("fits", &json!({"gracePeriodSeconds": 0})).await?;
    let used = json!({
        "resourcequotas": quotas.to_string(),
        "pods": "0",
        "cpu": "0",
        "memory": "0",
        "ephemeral-storage": "0",
        "requests.example.com/dongle": "0",
    });
    wait_used(context, "quota", &used).await
}

/// Creates a controller without pods, deletes it, and checks that it counts only while it exists.
async fn owner_counts(context: &Context, api_version: &str, kind: &str, plural: &str, counted: &str) -> Outcome {
    start(context, &broad_quota(), &json!({counted: "0"})).await?;
    let owners = context.objects(api_version, plural);
    let labels = json!({"name": "owner"});
    let selector = if api_version == "v1" { labels.clone() } else { json!({"matchLabels": labels}) };
    let template = json!({"metadata": {"labels": labels}, "spec": {"containers": [{"name": "owner", "image": PAUSE}]}});
    let owner = json!({
        "apiVersion": api_version,
        "kind": kind,
        "metadata": {"name": "owner"},
        "spec": {"replicas": 0, "selector": selector, "template": template},
    });
    owners.create(&owner).await?;
    wait_used(context, "quota", &json!({counted: "1"})).await?;
    // By default, a ReplicationController orphans its pods, which delays its removal.
    owners.delete_with("owner", &json!({"propagationPolicy": "Background"})).await?;
    wait_used(context, "quota", &json!({counted: "0"})).await
}

async fn controllers_count(context: &Context) -> Outcome {
    let plural = "replicationcontrollers";
    owner_counts(context, "v1", "ReplicationController", plural, plural).await
}

async fn replica_sets_count(context: &Context) -> Outcome {
    owner_counts(context, "apps/v1", "ReplicaSet", "replicasets", "count/replicasets.apps").await
}

/// Creates a scoped quota, and waits until it reports zero usage.
async fn create_scoped(context: &Context, name: &str, scope: &str, hard: &Value) -> Outcome {
    let mut quota = quota(name, hard);
    quota["spec"]["scopes"] = json!([scope]);
    context.objects("v1", "resourcequotas").create(&quota).await?;
    wait_used(context, name, &json!({"pods": "0"})).await
}

/// Checks for some time that a quota's usage stays at `used`.
async fn stays_used(context: &Context, name: &str, used: &Value) -> Outcome {
    let quotas = context.objects("v1", "resourcequotas");
    let begun = Instant::now();
    while begun.elapsed() < OBSERVATION_PERIOD {
        let quota = quotas.get(name).await?;
        ensure(is_used(&quota, used), format!("{name} has counted {}, not {used}", quota["status"]["used"]))?;
        sleep(Duration::from_millis(500)).await;
    }
    Ok(())
}

async fn pods_with_a_deadline_count_separately(context: &Context) -> Outcome {
    let hard = json!({
        "pods": "5",
        "requests.cpu": "1",
        "requests.memory": "500Mi",
        "limits.cpu": "2",
        "limits.memory": "1Gi",
    });
    create_scoped(context, "with", "Terminating", &hard).await?;
    create_scoped(context, "without", "NotTerminating", &hard).await?;
    let (requests, limits) = (json!({"cpu": "500m", "memory": "200Mi"}), json!({"cpu": "1", "memory": "400Mi"}));
    let all = json!({
        "pods": "1",
        "requests.cpu": "500m",
        "requests.memory": "200Mi",
        "limits.cpu": "1",
        "limits.memory": "400Mi",
    });
    let none =
        json!({"pods": "0", "requests.cpu": "0", "requests.memory": "0", "limits.cpu": "0", "limits.memory": "0"});
    let pods = context.objects("v1", "pods");
    for (name, other, deadline) in [("without", "with", Value::Null), ("with", "without", 3600.into())] {
        let mut pod = idle_pod("pod", &requests, &limits);
        pod["spec"]["activeDeadlineSeconds"] = deadline;
        pods.create(&pod).await?;
        wait_used(context, name, &all).await?;
        wait_used(context, other, &none).await?;
        stays_used(context, other, &none).await?;
        pods.delete_with("pod", &json!({"gracePeriodSeconds": 0})).await?;
        wait_used(context, name, &none).await?;
    }
    Ok(())
}

async fn pods_without_requests_count_separately(context: &Context) -> Outcome {
    create_scoped(context, "best-effort", "BestEffort", &json!({"pods": "5"})).await?;
    create_scoped(context, "not-best-effort", "NotBestEffort", &json!({"pods": "5"})).await?;
    let (requests, limits) = (json!({"cpu": "500m", "memory": "200Mi"}), json!({"cpu": "1", "memory": "400Mi"}));
    let pods = context.objects("v1", "pods");
    for (pod, name, other) in [
        (idle_pod("pod", &json!({}), &json!({})), "best-effort", "not-best-effort"),
        (idle_pod("pod", &requests, &limits), "not-best-effort", "best-effort"),
    ] {
        pods.create(&pod).await?;
        wait_used(context, name, &json!({"pods": "1"})).await?;
        wait_used(context, other, &json!({"pods": "0"})).await?;
        pods.delete_with("pod", &json!({"gracePeriodSeconds": 0})).await?;
        wait_used(context, name, &json!({"pods": "0"})).await?;
    }
    Ok(())
}

/// Returns whether `hard` has these quantities of `cpu` and `memory`.
fn is_hard(hard: &Value, cpu: &str, memory: &str) -> bool {
    thousandths(&hard["cpu"]) == thousandths(&cpu.into()) && thousandths(&hard["memory"]) == thousandths(&memory.into())
}

#[track_caller]
fn ensure_hard(hard: &Value, cpu: &str, memory: &str) -> Outcome {
    ensure(is_hard(hard, cpu, memory), format!("the quota allows {hard}, not {cpu} and {memory}"))
}

async fn a_quota_can_be_updated_and_deleted(context: &Context) -> Outcome {
    let quotas = context.objects("v1", "resourcequotas");
    quotas.create(&quota("quota", &json!({"cpu": "1", "memory": "500Mi"}))).await?;
    ensure_hard(&quotas.get("quota").await?["spec"]["hard"], "1", "500Mi")?;
    let updated = quotas.replace(&quota("quota", &json!({"cpu": "2", "memory": "1Gi"}))).await?;
    ensure_hard(&updated["spec"]["hard"], "2", "1Gi")?;
    ensure_hard(&quotas.get("quota").await?["spec"]["hard"], "2", "1Gi")?;
    quotas.delete("quota").await?;
    ensure(quotas.get("quota").await.is_err_and(|error| error.is_not_found()), "the deleted quota is still there")
}

async fn a_quota_can_be_managed(context: &Context) -> Outcome {
    let quotas = context.objects("v1", "resourcequotas");
    let name = context.name("quota");
    let mut new = quota(&name, &json!({"cpu": "1", "memory": "500Mi"}));
    new["metadata"]["labels"] = json!({"conformance": name});
    quotas.create(&new).await?;
    let created = quotas.get(&name).await?;
    ensure_hard(&created["spec"]["hard"], "1", "500Mi")?;
    has_version(&created)?;

    let selected = format!("?labelSelector=conformance={name}");
    let found = context.cluster("v1", "resourcequotas").list(&selected).await?;
    ensure(found.len() == 1, format!("{} quotas are selected, not 1", found.len()))?;
    let patch = json!({"metadata": {"labels": {&name: "patched"}}, "spec": {"hard": {"memory": "750Mi"}}});
    let patched = quotas.patch(&name, Patch::Strategic, &patch).await?;
    equal("the label", &patched["metadata"]["labels"][&name], "patched")?;
    ensure_hard(&patched["spec"]["hard"], "1", "750Mi")?;
    is_newer(&patched, &found[0])?;
    quotas.delete_all(&selected).await?;
    ensure(quotas.get(&name).await.is_err_and(|error| error.is_not_found()), "the deleted quota is still there")
}

async fn a_changed_status_is_restored(context: &Context) -> Outcome {
    let quotas = context.objects("v1", "resourcequotas");
    let name = context.name("quota");
    let selector = format!("labelSelector=conformance={name}");
    // The watch is opened before the change, so that it reports the change.
    let watch = async || -> Outcome<_> {
        let listed = context.cluster("v1", "resourcequotas").read(&format!("?{selector}")).await?;
        Ok(quotas.watch(&format!("{selector}&resourceVersion={}", version(&listed))).await?)
    };
    let shows = |event: &Event, cpu: &str, memory: &str| {
        event.object["metadata"]["name"] == *name && is_hard(&event.object["status"]["hard"], cpu, memory)
    };

    let mut events = watch().await?;
    let mut new = quota(&name, &json!({"cpu": "500m", "memory": "500Mi"}));
    new["metadata"]["labels"] = json!({"conformance": name});
    quotas.create(&new).await?;
    ensure_hard(&quotas.get(&name).await?["spec"]["hard"], "500m", "500Mi")?;
    let set = |quota: &mut Value| quota["status"] = json!({"hard": quota["spec"]["hard"]});
    quotas.change_sub(&name, "status", set).await?;
    events.until("shows the updated status", EVENT_TIMEOUT, |event| shows(event, "500m", "500Mi")).await?;

    let mut events = watch().await?;
    let patch = json!({"spec": {"hard": {"cpu": "1", "memory": "1Gi"}}});
    let hard = quotas.patch(&name, Patch::Strategic, &patch).await?["spec"]["hard"].clone();
    let status = format!("{name}/status");
    quotas.patch(&status, Patch::Strategic, &json!({"status": {"hard": hard}})).await?;
    events.until("shows the patched status", EVENT_TIMEOUT, |event| shows(event, "1", "1Gi")).await?;
    ensure_hard(&quotas.read(&format!("/{status}")).await?["status"]["hard"], "1", "1Gi")?;

    let mut events = watch().await?;
    let patch = json!({"status": {"hard": {"cpu": "2", "memory": "2Gi"}}});
    let patched = quotas.patch(&status, Patch::Strategic, &patch).await?;
    ensure_hard(&patched["status"]["hard"], "2", "2Gi")?;
    events.until("shows a status that differs from the spec", EVENT_TIMEOUT, |event| shows(event, "2", "2Gi")).await?;
    let is_restored =
        |quota: &Value| is_hard(&quota["spec"]["hard"], "1", "1Gi") && is_hard(&quota["status"]["hard"], "1", "1Gi");
    quotas.wait_for(&name, "has its old status again", RESYNC_TIMEOUT, is_restored).await.map(drop)
}
