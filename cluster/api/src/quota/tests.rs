use super::*;
use crate::resource::{self, Kinds};
use expect_test::{Expect, expect};
use serde_json::{Value, json};

/// Second of the day at which usage is computed.
const NOW_S: i64 = 100;

fn footprint(kind: &str, object: Value) -> Footprint {
    let now = Timestamp::from_second(NOW_S).unwrap();
    match kind {
        "Pod" => Footprint::of_pod(&serde_json::from_value(object).unwrap(), now),
        "Service" => Footprint::of_service(&serde_json::from_value(object).unwrap()),
        "PersistentVolumeClaim" => Footprint::of_volume_claim(&serde_json::from_value(object).unwrap()),
        "ResourceClaim" => Footprint::of_device_claim(&serde_json::from_value(object).unwrap()),
        other => panic!("{other} is only counted"),
    }
}

/// Checks the usage of an object, as `resource=amount`.
fn check(kind: &str, object: Value, expected: Expect) {
    let usage = footprint(kind, object).usage;
    let group = if kind == "ResourceClaim" { "resource.k8s.io" } else { "" };
    let resource = resource::find(group, kind).unwrap();
    for name in usage.keys() {
        assert!(tracks(resource, name), "{kind} uses {name} and does not track it");
    }
    let shown: Vec<String> = usage.iter().map(|(name, amount)| format!("{name}={amount}")).collect();
    expected.assert_eq(&shown.join(" "));
}

fn container(requests: Value, limits: Value) -> Value {
    json!({"name": "a", "resources": {"requests": requests, "limits": limits}})
}

#[test]
fn every_resource_that_is_used_is_tracked() {
    let pod = json!({"spec": {"containers": [
        container(
            json!({"cpu": "100m", "memory": "1Gi", "example.com/gpu": "2", "hugepages-2Mi": "4Mi"}),
            json!({"cpu": "1", "ephemeral-storage": "1Gi", "example.com/gpu": "2", "hugepages-2Mi": "4Mi"}),
        ),
        container(json!({"cpu": "1"}), json!({})),
    ]}});
    check(
        "Pod",
        pod,
        expect![
            "count/pods=1 cpu=1100m hugepages-2Mi=4Mi limits.cpu=1 limits.ephemeral-storage=1Gi memory=1Gi pods=1 requests.cpu=1100m requests.example.com/gpu=2 requests.hugepages-2Mi=4Mi requests.memory=1Gi"
        ],
    );
}

#[test]
fn pod_usage_is_the_peak_of_its_containers() {
    let init = |cpu: &str, sidecar: bool| {
        let mut container = container(json!({"cpu": cpu}), json!({}));
        if sidecar {
            container["restartPolicy"] = "Always".into();
        }
        container
    };
    let pod = |initial: Vec<Value>, rest: Value| {
        let mut spec = json!({"containers": [container(json!({"cpu": "1"}), json!({"cpu": "2"}))]});
        spec["initContainers"] = initial.into();
        spec.as_object_mut().unwrap().extend(rest.as_object().unwrap().clone());
        json!({"spec": spec})
    };
    let none = json!({});
    check(
        "Pod",
        pod(vec![init("3", false)], none.clone()),
        expect!["count/pods=1 cpu=3 limits.cpu=2 pods=1 requests.cpu=3"],
    );
    check(
        "Pod",
        pod(vec![init("3", true)], none.clone()),
        expect!["count/pods=1 cpu=4 limits.cpu=2 pods=1 requests.cpu=4"],
    );
    check(
        "Pod",
        pod(vec![init("3", true), init("5", false)], none),
        expect!["count/pods=1 cpu=8 limits.cpu=2 pods=1 requests.cpu=8"],
    );
    check(
        "Pod",
        pod(vec![], json!({"overhead": {"cpu": "250m", "memory": "1Mi"}})),
        expect!["count/pods=1 cpu=1250m limits.cpu=2250m memory=1Mi pods=1 requests.cpu=1250m requests.memory=1Mi"],
    );
    check(
        "Pod",
        pod(vec![], json!({"resources": {"requests": {"cpu": "7"}, "limits": {"cpu": "8"}}})),
        expect!["count/pods=1 cpu=7 limits.cpu=8 pods=1 requests.cpu=7"],
    );
}

#[test]
fn terminated_pod_uses_only_the_object_count() {
    let pod =
        |metadata: Value, status: Value| json!({"metadata": metadata, "spec": {"containers": []}, "status": status});
    check("Pod", pod(json!({}), json!({"phase": "Running"})), expect!["count/pods=1 pods=1"]);
    check("Pod", pod(json!({}), json!({"phase": "Succeeded"})), expect!["count/pods=1"]);
    check("Pod", pod(json!({}), json!({"phase": "Failed"})), expect!["count/pods=1"]);
    let deleted = |second: i64| {
        let time = Timestamp::from_second(second).unwrap().to_string();
        pod(json!({"deletionTimestamp": time, "deletionGracePeriodSeconds": 30}), json!({"phase": "Running"}))
    };
    check("Pod", deleted(NOW_S - 30), expect!["count/pods=1 pods=1"]);
    check("Pod", deleted(NOW_S - 31), expect!["count/pods=1"]);
}

#[test]
fn a_pod_that_is_resized_uses_the_larger_amount() {
    let pod = |reason: &str| {
        json!({
            "spec": {"containers": [container(json!({"cpu": "1"}), json!({"cpu": "5"}))]},
            "status": {
                "conditions": [{"type": "PodResizePending", "status": "True", "reason": reason}],
                "containerStatuses": [{
                    "name": "a", "image": "", "imageID": "", "ready": true, "restartCount": 0,
                    "allocatedResources": {"cpu": "500m"},
                    "resources": {"requests": {"cpu": "600m"}, "limits": {"cpu": "4"}},
                }],
            },
        })
    };
    check("Pod", pod("Deferred"), expect!["count/pods=1 cpu=1 limits.cpu=5 pods=1 requests.cpu=1"]);
    check("Pod", pod("Infeasible"), expect!["count/pods=1 cpu=600m limits.cpu=4 pods=1 requests.cpu=600m"]);
}

#[test]
fn services_use_their_requested_node_ports() {
    let ports = json!([{"port": 1}, {"port": 2, "nodePort": 30_000}]);
    let none = expect!["count/services=1 services=1 services.loadbalancers=0 services.nodeports=0"];
    check("Service", json!({"spec": {"type": "ClusterIP", "ports": ports}}), none);
    let two = expect!["count/services=1 services=1 services.loadbalancers=0 services.nodeports=2"];
    check("Service", json!({"spec": {"type": "NodePort", "ports": ports}}), two);
    let two = expect!["count/services=1 services=1 services.loadbalancers=1 services.nodeports=2"];
    check("Service", json!({"spec": {"type": "LoadBalancer", "ports": ports}}), two);
    let spec = json!({"type": "LoadBalancer", "ports": ports, "allocateLoadBalancerNodePorts": false});
    let one = expect!["count/services=1 services=1 services.loadbalancers=1 services.nodeports=1"];
    check("Service", json!({"spec": spec}), one);
}

#[test]
fn claims_use_storage_and_devices_of_their_class() {
    let spec = json!({"storageClassName": "gold", "resources": {"requests": {"storage": "1500m"}}});
    check(
        "PersistentVolumeClaim",
        json!({"spec": spec}),
        expect![
            "count/persistentvolumeclaims=1 gold.storageclass.storage.k8s.io/persistentvolumeclaims=1 gold.storageclass.storage.k8s.io/requests.storage=2 persistentvolumeclaims=1 requests.storage=2"
        ],
    );
    check(
        "PersistentVolumeClaim",
        json!({"spec": {"resources": {"requests": {"storage": "1Gi"}}},
            "status": {"allocatedResources": {"storage": "2Gi"}}}),
        expect!["count/persistentvolumeclaims=1 persistentvolumeclaims=1 requests.storage=2Gi"],
    );
    let exactly = json!({"deviceClassName": "gpu", "allocationMode": "ExactCount", "count": 2});
    let all = json!({"deviceClassName": "nic", "allocationMode": "All", "name": "x"});
    let either = json!([{"deviceClassName": "gpu", "allocationMode": "ExactCount", "count": 3, "name": "y"}, all]);
    let requests = json!([{"name": "a", "exactly": exactly}, {"name": "b", "firstAvailable": either}]);
    check(
        "ResourceClaim",
        json!({"spec": {"devices": {"requests": requests}}}),
        expect![
            "count/resourceclaims.resource.k8s.io=1 gpu.deviceclass.resource.k8s.io/devices=5 nic.deviceclass.resource.k8s.io/devices=32"
        ],
    );
}

#[test]
fn every_namespaced_kind_is_counted_except_events() {
    let names =
        ["count/widgets.example.com", "count/events", "count/events.events.k8s.io", "configmaps", "count/jobs.batch"];
    let trackers = |name: &str| -> Vec<String> {
        let kinds = Kinds::built_in().stored().filter(|kind| can_limit(kind) && tracks(kind, name));
        kinds.map(|kind| kind.kind.to_string()).collect()
    };
    assert_eq!(names.map(trackers), [vec![], vec![], vec![], vec!["ConfigMap".to_owned()], vec!["Job".to_owned()]]);
    for kind in Kinds::built_in().stored().filter(|kind| can_limit(kind)) {
        let one = Footprint::of_others(kind, 1);
        assert!(one.usage.keys().all(|name| tracks(kind, name)), "{}", kind.qualified());
    }
    for name in
        ["count/pods", "pods", "requests.cpu", "requests.storage", "a.storageclass.storage.k8s.io/requests.storage"]
    {
        assert_eq!(trackers(name).len(), 1, "{name}: {:?}", trackers(name));
    }
}

/// Checks which of some scopes select an object. The notation is `scope`, or `scope operator value`.
fn selected(kind: &str, object: Value, scopes: &[&str]) -> String {
    let footprint = footprint(kind, object);
    let selects = |text: &&&str| {
        let mut words = text.split_whitespace();
        let scope = words.next().unwrap();
        let spec = match words.next() {
            None => json!({"scopes": [scope]}),
            Some(operator) => {
                let selector = json!({"scopeName": scope, "operator": operator, "values": words.collect::<Vec<_>>()});
                json!({"scopeSelector": {"matchExpressions": [selector]}})
            }
        };
        footprint.is_selected(&serde_json::from_value(spec).unwrap())
    };
    scopes.iter().filter(selects).copied().collect::<Vec<_>>().join(", ")
}

#[test]
fn scopes_select_by_deadline_quality_priority_and_affinity() {
    let all = [
        "Terminating",
        "NotTerminating",
        "BestEffort",
        "NotBestEffort",
        "PriorityClass",
        "PriorityClass In high low",
        "PriorityClass NotIn high",
        "PriorityClass DoesNotExist",
        "CrossNamespacePodAffinity",
        "VolumeAttributesClass",
    ];
    let plain = json!({"spec": {"containers": []}});
    expect!["NotTerminating, BestEffort, PriorityClass NotIn high, PriorityClass DoesNotExist"]
        .assert_eq(&selected("Pod", plain, &all));
    let term = json!({"topologyKey": "a", "namespaces": ["b"]});
    let full = json!({"spec": {
        "activeDeadlineSeconds": 5,
        "priorityClassName": "high",
        "containers": [container(json!({"cpu": "1"}), json!({}))],
        "affinity": {"podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1,
        "podAffinityTerm": term}]}},
    }});
    expect!["Terminating, NotBestEffort, PriorityClass, PriorityClass In high low, CrossNamespacePodAffinity"]
        .assert_eq(&selected("Pod", full, &all));
    let claim =
        json!({"spec": {"volumeAttributesClassName": "a"}, "status": {"currentVolumeAttributesClassName": "b"}});
    let classes =
        ["VolumeAttributesClass", "VolumeAttributesClass In b", "VolumeAttributesClass NotIn a b", "BestEffort"];
    expect!["VolumeAttributesClass, VolumeAttributesClass In b"].assert_eq(&selected(
        "PersistentVolumeClaim",
        claim,
        &classes,
    ));
    expect![""].assert_eq(&selected("Service", json!({}), &all));
}

#[test]
fn containers_must_specify_limited_cpu_and_memory() {
    let pod = json!({"spec": {
        "containers": [container(json!({"cpu": "1"}), json!({})), {"name": "b"}],
        "initContainers": [{"name": "c"}],
    }});
    let check = |pod: &Value, limited: &[&str]| {
        let pod = serde_json::from_value(pod.clone()).unwrap();
        pods::unspecified(&pod, limited.iter().copied()).unwrap_or_default()
    };
    assert_eq!(check(&pod, &["pods", "requests.ephemeral-storage"]), "");
    let limited = ["requests.cpu", "limits.memory", "pods"];
    expect!["must specify limits.memory for: a,b,c; requests.cpu for: b,c"].assert_eq(&check(&pod, &limited));
    let mut whole = pod;
    whole["spec"]["resources"] = json!({"limits": {"memory": "1Gi"}});
    assert_eq!(check(&whole, &limited), "");
}
