//! The server's own changes to objects, and its warnings about them. The expected responses are kube-apiserver's.

use crate::common::{Api, block_on};
use serde_json::json;

#[test]
fn a_creator_owns_defaults_but_not_allocated_fields() {
    block_on(async {
        let api = Api::new().await;
        let pod = json!({"restartPolicy": "Never", "containers": [{"name": "c", "image": "i"}]});
        let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1"}},
            "dataSource": {"kind": "PersistentVolumeClaim", "name": "b"}});
        for (path, spec, default, chosen) in [
            ("/api/v1/namespaces/a/services", json!({"ports": [{"port": 80}]}), "f:type", "f:ipFamilyPolicy"),
            ("/api/v1/namespaces/a/persistentvolumeclaims", claim, "f:volumeMode", "f:dataSourceRef"),
            ("/apis/batch/v1/namespaces/a/jobs", json!({"template": {"spec": pod}}), "f:suspend", "f:selector"),
        ] {
            let created = api.create(path, &json!({"metadata": {"name": "x"}, "spec": spec})).await;
            let owned = &created["metadata"]["managedFields"][0]["fieldsV1"]["f:spec"];
            assert!(owned[default].is_object() && owned[chosen].is_null(), "{owned}");
        }
        let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": {"name": "x"},
            "spec": {"ipFamilyPolicy": "PreferDualStack"}});
        assert_eq!(api.apply("/api/v1/namespaces/a/services/x?fieldManager=other", &service).await.code, 200);
    });
}

#[test]
fn merged_owners_and_dropped_fields_cause_warnings() {
    block_on(async {
        let api = Api::new().await;
        let owner = json!({"apiVersion": "v1", "kind": "Pod", "name": "p", "uid": "u", "controller": true});
        let map = json!({"metadata": {"name": "m", "ownerReferences": [owner, owner]}});
        let answer = api.call("POST", "/api/v1/namespaces/a/configmaps", &map.to_string()).await;
        assert_eq!(answer.body["metadata"]["ownerReferences"], json!([owner]));
        assert!(answer.headers["warning"].to_str().unwrap().contains("duplicate entries"));

        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "p"},
            "spec": {"containers": [{"name": "c", "image": "i", "lifecycle": {"stopSignal": "SIGINT"}}]}});
        let answer = api.apply("/api/v1/namespaces/a/pods/p?fieldManager=one", &pod).await;
        assert_eq!(answer.body["spec"]["containers"][0]["lifecycle"], json!({}));
        assert!(answer.headers["warning"].to_str().unwrap().contains("stopSignal: dropped"));
    });
}

#[test]
fn deleting_a_storage_class_returns_it() {
    block_on(async {
        let (api, path) = (Api::new().await, "/apis/storage.k8s.io/v1/storageclasses");
        api.create(path, &json!({"metadata": {"name": "c"}, "provisioner": "a.example"})).await;
        assert_eq!(api.call("DELETE", &format!("{path}/c"), "").await.body["kind"], "StorageClass");
    });
}
