//! Preemption of pods by pods of higher priority.

use crate::behaviour::table;
use crate::checks::{is_newer, version};
use crate::context::{Context, POD_START};
use crate::failure::{Outcome, ensure, equal};
use crate::manifests::{condition, pod};
use crate::nodes::{node_for_any_pod, offer, only_on, schedulable, wait_calm};
use crate::objects::Patch;
use crate::values::names;
use crate::watch::Watch;
use client::Error;
use rt::time::{Instant, timeout};
use serde_json::{Value, json};
use std::time::Duration;

table! {
    "SchedulerPreemption validates basic preemption works [Serial]" => a_high_priority_pod_preempts_the_lowest_priority,
    "SchedulerPreemption validates lower priority pod preemption by critical pod [Serial]"
        => a_critical_pod_preempts_the_lowest_priority,
    "SchedulerPreemption validates pod disruption condition is added to the preempted pod [Serial]"
        => a_preempted_pod_has_the_disruption_condition,
    "SchedulerPreemption PreemptionExecutionPath runs ReplicaSets to verify preemption running path [Serial]"
        => no_more_pods_are_preempted_than_needed,
    "SchedulerPreemption PriorityClass endpoints verify PriorityClass endpoints can be operated with different HTTP \
     methods [Serial]"
        => a_priority_class_keeps_its_value,
}

/// An extended resource that only tests advertise.
const RESOURCE: &str = "scheduling.k8s.io/foo";

/// Timeout for a pod to run if it has to preempt others.
const START_TIMEOUT: Duration = Duration::from_secs(120);
const PREEMPTION_TIMEOUT: Duration = Duration::from_secs(180);

/// PriorityClasses with these values. They are cluster-scoped and must be deleted explicitly.
struct Priorities<'a> {
    context: &'a Context,
    names: Vec<String>,
}

impl<'a> Priorities<'a> {
    async fn create(context: &'a Context, values: &[i32]) -> Outcome<Self> {
        let mut names = Vec::new();
        for value in values {
            let name = context.name(&format!("priority-{value}"));
            context.cluster("scheduling.k8s.io/v1", "priorityclasses").create(&class(&name, *value)).await?;
            names.push(name);
        }
        Ok(Self { context, names })
    }

    async fn delete(self) -> Outcome {
        for name in &self.names {
            self.context.cluster("scheduling.k8s.io/v1", "priorityclasses").delete(name).await?;
        }
        Ok(())
    }
}

fn class(name: &str, value: i32) -> Value {
    json!({
        "apiVersion": "scheduling.k8s.io/v1",
        "kind": "PriorityClass",
        "metadata": {"name": name},
        "value": value,
    })
}

/// Returns a pod of this priority that requests `amount` of the resource.
fn requesting_pod(name: &str, priority: &str, resource: &str, amount: u32) -> Value {
    let mut pod = pod(name, &json!({"name": name}));
    let amounts = json!({resource: amount.to_string()});
    pod["spec"]["priorityClassName"] = priority.into();
    pod["spec"]["containers"][0]["resources"] = json!({"requests": amounts, "limits": amounts});
    pod["spec"]["terminationGracePeriodSeconds"] = 1.into();
    pod
}

fn is_running(pod: &Value) -> bool {
    pod["status"]["phase"] == "Running"
}

/// Returns whether a pod is gone or terminating.
fn is_gone_or_terminating(pod: Result<Value, Error>) -> Outcome<bool> {
    match pod {
        Ok(pod) => Ok(!pod["metadata"]["deletionTimestamp"].is_null()),
        Err(error) if error.is_not_found() => Ok(true),
        Err(error) => Err(error.into()),
    }
}

/// Fills all nodes so that the preemptor does not fit, and checks that it preempts the only low-priority pod.
async fn preempts_the_lowest_priority(context: &Context, namespace: &str, priority: Option<&str>) -> Outcome {
    wait_calm(context).await?;
    let nodes = schedulable(context).await?;
    let nodes = names(&nodes);
    let priorities = Priorities::create(context, &[1, 100, 1000]).await?;
    let [low, medium, high] = &priorities.names[..] else { return Err("a priority is missing".into()) };
    let (pods, others) = (context.objects("v1", "pods"), context.objects_in(namespace, "v1", "pods"));
    let preemptor = context.name("preemptor");
    let outcome = async {
        let mut filling = Vec::new();
        for node in &nodes {
            offer(context, node, RESOURCE, &"5".into()).await?;
            for _ in 0..2 {
                let name = format!("pod-{}", filling.len());
                let mut pod = requesting_pod(&name, if filling.is_empty() { low } else { medium }, RESOURCE, 2);
                pod["spec"]["affinity"] = only_on(node);
                pods.create(&pod).await?;
                filling.push(name);
            }
        }
        for name in &filling {
            pods.wait_for(name, "runs", POD_START, is_running).await?;
        }
        others.create(&requesting_pod(&preemptor, priority.unwrap_or(high), RESOURCE, 2)).await?;
        others.wait_for(&preemptor, "runs", START_TIMEOUT, is_running).await?;
        ensure(is_gone_or_terminating(pods.get(&filling[0]).await)?, "the pod of low priority was not preempted")?;
        for name in &filling[1..] {
            let is_gone_or_terminating = is_gone_or_terminating(pods.get(name).await)?;
            ensure(!is_gone_or_terminating, format!("{name} was preempted without need"))?;
        }
        Ok(())
    };
    let outcome = outcome.await;
    match others.delete_with(&preemptor, &json!({"gracePeriodSeconds": 0})).await {
        Err(error) if !error.is_not_found() => return Err(error.into()),
        _ => {}
    }
    for node in &nodes {
        offer(context, node, RESOURCE, &Value::Null).await?;
    }
    priorities.delete().await?;
    outcome
}

async fn a_high_priority_pod_preempts_the_lowest_priority(context: &Context) -> Outcome {
    preempts_the_lowest_priority(context, context.namespace(), None).await
}

async fn a_critical_pod_preempts_the_lowest_priority(context: &Context) -> Outcome {
    preempts_the_lowest_priority(context, "kube-system", Some("system-cluster-critical")).await
}

async fn a_preempted_pod_has_the_disruption_condition(context: &Context) -> Outcome {
    wait_calm(context).await?;
    let nodes = schedulable(context).await?;
    let node = names(&nodes)[0];
    let priorities = Priorities::create(context, &[1, 1000]).await?;
    let [low, high] = &priorities.names[..] else { return Err("a priority is missing".into()) };
    let pods = context.objects("v1", "pods");
    let outcome = async {
        offer(context, node, RESOURCE, &"1".into()).await?;
        let mut victim = requesting_pod("victim", low, RESOURCE, 1);
        // Keeps the pod available for inspection.
        victim["metadata"]["finalizers"] = json!(["example.com/conformance"]);
        victim["spec"]["affinity"] = only_on(node);
        pods.create(&victim).await?;
        pods.wait_for("victim", "runs", POD_START, is_running).await?;
        let mut preemptor = requesting_pod("preemptor", high, RESOURCE, 1);
        preemptor["spec"]["affinity"] = only_on(node);
        pods.create(&preemptor).await?;
        let is_gone_or_terminating = |pod: &Value| !pod["metadata"]["deletionTimestamp"].is_null();
        let victim = pods.wait_for("victim", "is going", PREEMPTION_TIMEOUT, is_gone_or_terminating).await?;
        ensure(condition(&victim, "DisruptionTarget").is_some(), "the pod does not say that it was preempted")
    };
    let outcome = outcome.await;
    pods.change("victim", |pod| pod["metadata"]["finalizers"] = json!([])).await?;
    offer(context, node, RESOURCE, &Value::Null).await?;
    priorities.delete().await?;
    outcome
}

/// Counts the pods that were created for three ReplicaSets.
struct Created<'a> {
    watch: Watch<'a>,
    /// Number of pods by ReplicaSet.
    pods: [u32; 3],
}

impl Created<'_> {
    /// Counts for at most `limit`, or until `expected` is reached. Returns whether it is.
    async fn count(&mut self, limit: Duration, expected: Option<[u32; 3]>) -> Outcome<bool> {
        let begun = Instant::now();
        while expected.is_none_or(|expected| self.pods != expected) {
            let left = limit.saturating_sub(begun.elapsed());
            let Ok(event) = timeout(left, self.watch.next(limit * 2)).await else { return Ok(false) };
            let event = event?;
            if event.kind == "ADDED" {
                let name = event.object["metadata"]["name"].as_str().unwrap_or_default();
                let owner = (0..self.pods.len()).find(|number| name.starts_with(&format!("set-{number}-")));
                owner.into_iter().for_each(|owner| self.pods[owner] += 1);
            }
        }
        Ok(true)
    }
}

async fn no_more_pods_are_preempted_than_needed(context: &Context) -> Outcome {
    const SCARCE: &str = "example.com/fakecpu";
    /// Time to wait for surplus preemptions.
    const OBSERVATION_PERIOD: Duration = Duration::from_secs(5);
    /// The pods of the two lowest-priority ReplicaSets are preempted once, and recreated.
    const EXPECTED: [u32; 3] = [2, 2, 1];

    wait_calm(context).await?;
    let node = node_for_any_pod(context).await?;
    let host = context.cluster("v1", "nodes").get(&node).await?["metadata"]["labels"]["kubernetes.io/hostname"].clone();
    ensure(host.is_string(), "the node has no label with its host name")?;
    let priorities = Priorities::create(context, &[1, 2, 3, 4]).await?;
    let (pods, sets) = (context.objects("v1", "pods"), context.objects("apps/v1", "replicasets"));
    let outcome = async {
        offer(context, &node, SCARCE, &"1000".into()).await?;
        let now = pods.read("").await?;
        let watch = pods.watch(&format!("resourceVersion={}", version(&now))).await?;
        let mut created = Created { watch, pods: [0; 3] };
        for (number, amount) in [200, 300, 450].into_iter().enumerate() {
            let name = format!("set-{number}");
            let mut pod = requesting_pod(&name, &priorities.names[number], SCARCE, amount);
            pod["spec"]["nodeSelector"] = json!({"kubernetes.io/hostname": host});
            let labels = &pod["metadata"]["labels"];
            let set = json!({
                "apiVersion": "apps/v1",
                "kind": "ReplicaSet",
                "metadata": {"name": name},
                "spec": {
                    "replicas": 1,
                    "selector": {"matchLabels": labels},
                    "template": {"metadata": {"labels": labels}, "spec": pod["spec"]},
                },
            });
            sets.create(&set).await?;
            sets.wait_for(&name, "has a pod", START_TIMEOUT, |set| set["status"]["availableReplicas"] == 1).await?;
        }
        let mut preemptor = requesting_pod("preemptor", &priorities.names[3], SCARCE, 500);
        preemptor["spec"]["nodeSelector"] = json!({"kubernetes.io/hostname": host});
        pods.create(&preemptor).await?;
        pods.wait_for("preemptor", "has a node", START_TIMEOUT, |pod| pod["spec"]["nodeName"].is_string()).await?;

        let limit = context.patient(Duration::from_secs(60));
        created.count(limit, Some(EXPECTED)).await?;
        created.count(OBSERVATION_PERIOD, None).await?;
        ensure(created.pods == EXPECTED, format!("{:?} pods were created, not {EXPECTED:?}", created.pods))
    };
    let outcome = outcome.await;
    offer(context, &node, SCARCE, &Value::Null).await?;
    priorities.delete().await?;
    outcome
}

async fn a_priority_class_keeps_its_value(context: &Context) -> Outcome {
    let classes = context.cluster("scheduling.k8s.io/v1", "priorityclasses");
    let label = context.name("priorities");
    let selected = format!("?labelSelector=conformance={label}");
    let outcome = async {
        let mut created = Vec::new();
        for value in [1, 2] {
            let mut class = class(&context.name("priority"), value);
            class["metadata"]["labels"] = json!({"conformance": label});
            created.push(classes.create(&class).await?);
        }
        let [patched, updated] = &created[..] else { return Err("a class is missing".into()) };
        let name = patched["metadata"]["name"].as_str().unwrap_or_default();
        let result = classes.patch(name, Patch::Strategic, &json!({"value": 10})).await;
        ensure(result.is_err(), "a patch changed the value")?;
        let mut changed = updated.clone();
        changed["value"] = 20.into();
        ensure(classes.replace(&changed).await.is_err(), "an update changed the value")?;

        classes.patch(name, Patch::Strategic, &json!({"description": "changed"})).await?;
        let mut changed = updated.clone();
        changed["description"] = "changed".into();
        classes.replace(&changed).await?;
        classes.list("").await?;
        for before in &created {
            let now = classes.get(before["metadata"]["name"].as_str().unwrap_or_default()).await?;
            equal("the value", &now["value"], before["value"].clone())?;
            equal("the description", &now["description"], "changed")?;
            is_newer(&now, before)?;
        }
        Ok(())
    };
    let outcome = outcome.await;
    classes.delete_all(&selected).await?;
    outcome
}
