//! Objects that an earlier release stored with fewer defaults and less validation.

use crate::common::{Case, cases, causes, create, edited, place, resource, valid, write, yaml};
use api::codec::Decode;
use api::core::v1::PodTemplateSpec;
use api::resource::Subresource;
use serde_json::{Value, json};

/// Returns a stored object with a value that has passed neither defaulting nor validation.
fn stored(kind: &str, path: &str, value: &str) -> Value {
    edited(&create(&valid(kind)).unwrap(), path, &yaml(value))
}

/// Returns the fields for which an update is refused.
fn refused(old: &Value, path: &str, value: &str) -> String {
    causes(&write(&edited(old, path, &yaml(value)), Some(old), None)).join(" ")
}

#[test]
fn stored_objects_outlive_stricter_rules() {
    for Case { line, valid, path, value, .. } in cases().into_iter().filter(|case| case.answer.starts_with("422")) {
        let old = edited(&create(&valid).unwrap(), path, &value);
        assert_eq!(refused(&old, "metadata", "{labels: {b: c}, finalizers: [a.example/b]}"), "", "{line}");
        assert_eq!(refused(&old, "metadata.labels", "{b: two words}"), "metadata.labels", "{line}");
        let held =
            edited(&old, "metadata", &json!({"finalizers": ["orphan"], "deletionTimestamp": "2025-01-01T00:00:00Z"}));
        assert_eq!(refused(&held, "metadata.finalizers", "[]"), "", "{line}");
        if resource(&old).subresources.contains(&Subresource::Status) {
            write(&old, Some(&old), Some(Subresource::Status)).expect(line);
        }
        if resource(&old).subresources.contains(&Subresource::Scale) {
            write(&edited(&old, "spec.replicas", &json!(7)), Some(&old), Some(Subresource::Scale)).expect(line);
        }
    }
}

#[test]
fn an_inherited_error_can_move_and_be_corrected_but_not_multiply() {
    let old = stored("Ingress", "spec.tls[0].hosts", "[a.example, '']");
    assert_eq!(refused(&old, "spec.tls[0].hosts", "['']"), "");
    assert_eq!(refused(&old, "spec.tls[0].hosts", "[a.example]"), "");
    assert_eq!(refused(&old, "spec.tls[0].hosts", "['', '']"), "spec.tls[0].hosts[1]");
    assert_eq!(refused(&old, "spec.tls[0].hosts", "[a.example, B]"), "spec.tls[0].hosts[1]");
}

#[test]
fn a_template_changes_only_to_a_valid_one() {
    const POLICY: &str = "spec.template.spec.containers[0].imagePullPolicy";
    for kind in ["Deployment", "StatefulSet"] {
        let old = stored(kind, POLICY, "never");
        assert_eq!(refused(&old, "spec.template.spec.containers[0].image", "other"), POLICY);
        assert_eq!(refused(&old, POLICY, "Never"), "");
    }
}

#[test]
fn an_invalid_claim_template_can_be_corrected_once() {
    const MODES: &str = "spec.volumeClaimTemplates[0].spec.accessModes";
    assert_eq!(refused(&stored("StatefulSet", MODES, "[]"), MODES, "[ReadWriteOnce]"), "");
    assert_eq!(refused(&stored("StatefulSet", MODES, "[]"), "spec.serviceName", "other"), "spec");
    assert_eq!(refused(&stored("StatefulSet", MODES, "[ReadWriteMany]"), MODES, "[ReadWriteOnce]"), "spec");
}

#[test]
fn new_defaults_leave_stored_templates_alone() {
    let volumes = "[{name: v, ephemeral: {volumeClaimTemplate: {spec: \
                   {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}}}]";
    for kind in ["Pod", "Deployment", "ReplicaSet", "ReplicationController", "StatefulSet", "DaemonSet", "Job"] {
        let path = if kind == "Pod" { "" } else { "spec.template" };
        let template = |object: &Value| PodTemplateSpec::from_value(place(&mut object.clone(), path)).unwrap();
        let old = stored(kind, &format!("{path}.spec.volumes"), volumes);
        let old = edited(&old, &format!("{path}.spec.containers[0].lifecycle.stopSignal"), &json!("SIGINT"));
        for subresource in [None, Some(Subresource::Status)] {
            let new = write(&old, Some(&old), subresource).unwrap();
            assert_eq!((template(&new), &new["metadata"]), (template(&old), &old["metadata"]), "{kind}");
        }
        let copy = template(&create(&old).unwrap());
        assert!(copy != template(&old) && api::kinds::same_template(&copy, &template(&old)), "{kind}");
    }
}
