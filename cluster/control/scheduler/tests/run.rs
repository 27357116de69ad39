//! Tests of the running scheduler over HTTP: election, bindings, reported failures, and bindings of unknown
//! outcome.

// The same small API server as in the client's own tests.

use mockapi::{Api, Fault, until};
use rt::task::AbortOnDrop;
use scheduler::{SchedulerConfig, SchedulerHandle};
use serde_json::{Value, json};
use simulator::block_on;
use std::sync::Arc;
use std::time::Duration;

const NODES: &str = "/api/v1/nodes";
const PODS: &str = "/api/v1/namespaces/default/pods";

fn start(api: &Api) -> (Arc<SchedulerHandle>, AbortOnDrop<()>) {
    let mut config = SchedulerConfig::new("host-1", "host-1");
    config.lease.timing.duration = Duration::from_secs(2);
    config.lease.timing.renew_deadline = Duration::from_millis(1300);
    config.lease.timing.retry_period = Duration::from_millis(100);
    let handle = config.handle.clone();
    (handle, rt::task::spawn("test-scheduler", scheduler::run(config, api.client())).abort_on_drop())
}

fn node(name: &str, cpu: &str) -> Value {
    json!({"metadata": {"name": name}, "status": {"allocatable": {"cpu": cpu, "memory": "1Gi", "pods": "10"}}})
}

fn pod(name: &str, cpu: &str) -> Value {
    let container = json!({"name": "c", "image": "i", "resources": {"requests": {"cpu": cpu}}});
    json!({"metadata": {"name": name, "namespace": "default"}, "spec": {"containers": [container]}})
}

/// Applies a binding as the API server would.
fn accept_binding(api: &Api, pod: &str, node: &str) {
    api.write("PATCH", &format!("{PODS}/{pod}"), &json!({"spec": {"nodeName": node}}));
}

fn condition(api: &Api, pod: &str) -> Value {
    let key = ("pods".to_owned(), "default".to_owned(), pod.to_owned());
    api.state().objects.get(&key).map_or(Value::Null, |pod| pod["status"]["conditions"][0].clone())
}

fn event(api: &Api, reason: &str) -> Option<String> {
    let state = api.state();
    let event = state.objects.iter().find(|(key, event)| key.0 == "events" && event["reason"] == reason);
    event.and_then(|(_, event)| event["message"].as_str().map(str::to_owned))
}

#[test]
fn binds_pods_that_fit_and_reports_the_rest() {
    block_on(async {
        let api = Api::start().await;
        api.write("POST", NODES, &node("n1", "2"));
        api.write("POST", PODS, &pod("a", "1"));
        let (handle, task) = start(&api);
        until("a binding", || api.count("pods/a/binding") == 1).await;
        until("the binding is done", || handle.view().summary.queue.in_flight == 0).await;
        assert_eq!(handle.view().summary.assumed.len(), 1);
        accept_binding(&api, "a", "n1");
        until("it is seen", || handle.view().summary.assumed.is_empty()).await;
        until("an event", || event(&api, "Scheduled").is_some()).await;
        assert_eq!(event(&api, "Scheduled").as_deref(), Some("Successfully assigned default/a to n1"));

        api.write("POST", PODS, &pod("b", "2"));
        until("a condition", || condition(&api, "b") != Value::Null).await;
        let why = "0/1 nodes are available: 1 Insufficient cpu. preemption: 0/1 nodes are available: \
                   1 No preemption victims found for incoming pod.";
        let said = condition(&api, "b");
        assert_eq!(
            (&said["type"], &said["status"], &said["reason"], &said["message"]),
            (&json!("PodScheduled"), &json!("False"), &json!("Unschedulable"), &json!(why))
        );
        let advised = format!("{why} It would help to free cpu on node n1, request less, or add a node.");
        until("a warning", || event(&api, "FailedScheduling").as_ref() == Some(&advised)).await;
        until("it is parked", || handle.view().summary.queue.unschedulable == 1).await;
        api.write("DELETE", &format!("{PODS}/a"), &Value::Null);
        until("room is used", || api.count("pods/b/binding") == 1).await;

        handle.stop();
        until("it stops", || task.is_finished()).await;
        let key = ("leases".to_owned(), "kube-system".to_owned(), "kube-scheduler".to_owned());
        assert_eq!(api.state().objects[&key]["spec"]["holderIdentity"], json!(""), "it gives the Lease up");
    });
}

#[test]
fn a_refused_condition_is_written_again_and_before_a_victim_is_deleted() {
    block_on(async {
        let api = Api::start().await;
        api.write("POST", NODES, &node("n1", "2"));
        api.write("POST", PODS, &pod("victim", "2"));
        accept_binding(&api, "victim", "n1");
        api.fault("pods/large/status", Fault::Answer(403, -1));
        api.fault("pods/victim/status", Fault::Answer(403, -1));
        let mut urgent = pod("urgent", "2");
        urgent["spec"]["priority"] = json!(1);
        api.write("POST", PODS, &pod("large", "3"));
        let _running = start(&api);
        until("a condition", || condition(&api, "large")["reason"] == "Unschedulable").await;
        api.write("POST", PODS, &urgent);
        until("a preemption", || event(&api, "Preempted").is_some()).await;
        assert_eq!(api.count("pods/victim/status"), 2);
    });
}

#[test]
fn csi_limits_are_watched_once_a_csi_volume_exists() {
    block_on(async {
        let api = Api::start().await;
        let csi_nodes = "/apis/storage.k8s.io/v1/csinodes";
        let limit = |count: u32| json!({"drivers": [{"name": "d", "nodeID": "n1", "allocatable": {"count": count}}]});
        api.write("POST", NODES, &node("n1", "2"));
        api.write("POST", csi_nodes, &json!({"metadata": {"name": "n1"}, "spec": limit(0)}));
        let (handle, _task) = start(&api);
        until("it has the node", || handle.view().summary.nodes == 1).await;
        assert_eq!(api.count("csinodes"), 0);

        let source = json!({"csi": {"driver": "d", "volumeHandle": "h"}});
        api.write("POST", "/api/v1/persistentvolumes", &json!({"metadata": {"name": "v"}, "spec": source}));
        let metadata =
            json!({"name": "data", "namespace": "default", "annotations": {api::volume::BIND_COMPLETED: "yes"}});
        let claim = json!({"metadata": metadata, "spec": {"volumeName": "v"}});
        api.write("POST", "/api/v1/namespaces/default/persistentvolumeclaims", &claim);
        let mut user = pod("a", "1");
        user["spec"]["volumes"] = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}]);
        api.write("POST", PODS, &user);
        let says = |text: &str| condition(&api, "a")["message"].as_str().is_some_and(|message| message.contains(text));
        until("the limit holds", || says("1 node(s) exceed max volume count")).await;
        api.write("PATCH", &format!("{csi_nodes}/n1"), &json!({"spec": limit(1)}));
        until("the higher limit is used", || api.count("pods/a/binding") == 1).await;
    });
}

#[test]
fn a_binding_whose_response_is_lost_is_retried_for_the_same_node() {
    block_on(async {
        let api = Api::start().await;
        api.write("POST", NODES, &node("n1", "2"));
        api.fault("pods/a/binding", Fault::CutAfter);
        let (handle, _task) = start(&api);
        api.write("POST", PODS, &pod("a", "1"));
        until("a second binding", || api.count("pods/a/binding") >= 2).await;
        assert_eq!(handle.view().summary.queue.backoff, 0, "it was not given up in between");
        until("it is certain", || handle.view().summary.queue.in_flight == 0).await;
        assert_eq!(handle.view().summary.assumed.len(), 1);
    });
}

#[test]
fn a_binding_that_succeeded_without_a_response_counts_as_done() {
    block_on(async {
        let api = Api::start().await;
        api.write("POST", NODES, &node("n1", "2"));
        api.fault("pods/a/binding", Fault::Answer(409, -1));
        api.state().held_back = Some("pods".to_owned());
        api.write("POST", PODS, &pod("a", "1"));
        let (handle, _task) = start(&api);
        until("it was refused", || api.count("pods/a/binding") == 1).await;
        // Another client has bound the pod, and the watch does not show it yet.
        until("it is tried or found out", || {
            accept_binding(&api, "a", "n1");
            let queue = handle.view().summary.queue;
            queue.in_flight == 0 && queue.backoff == 0 && handle.view().leading.is_some()
        })
        .await;
        api.release();
        until("it is seen", || handle.view().summary.assumed.is_empty() && handle.view().summary.placed == 1).await;
    });
}
