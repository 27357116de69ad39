//! The API objects of Dynamic Resource Allocation.

use crate::behaviour::table;
use crate::context::Context;
use crate::failure::Outcome;
use crate::managed::{Managed, can_be_managed, new_condition, new_label};
use serde_json::{Value, json};

table! {
    "[DRA] CRUD Tests resource.k8s.io/v1 DeviceClass" => device_classes_can_be_managed,
    "[DRA] CRUD Tests resource.k8s.io/v1 DeviceTaintRule" => taint_rules_can_be_managed,
    "[DRA] CRUD Tests resource.k8s.io/v1 ResourceClaim" => claims_can_be_managed,
    "[DRA] CRUD Tests resource.k8s.io/v1 ResourceClaimTemplate" => claim_templates_can_be_managed,
    "[DRA] CRUD Tests resource.k8s.io/v1 ResourceSlice" => resource_slices_can_be_managed,
}

const GROUP: &str = "resource.k8s.io";

async fn device_classes_can_be_managed(context: &Context) -> Outcome {
    let classes = Managed {
        group: GROUP,
        kind: "DeviceClass",
        plural: "deviceclasses",
        is_namespaced: false,
        spec: json!({"selectors": [{"cel": {"expression": "false"}}]}),
        change: json!({"spec": {"selectors": [{"cel": {"expression": "1 == 0"}}]}}),
        status_change: None,
    };
    can_be_managed(context, &classes).await
}

async fn taint_rules_can_be_managed(context: &Context) -> Outcome {
    let rules = Managed {
        group: GROUP,
        kind: "DeviceTaintRule",
        plural: "devicetaintrules",
        is_namespaced: false,
        spec: json!({"taint": {"key": "test", "effect": "None"}}),
        change: json!({"spec": {"taint": {"effect": "NoExecute"}}}),
        status_change: Some(new_condition()),
    };
    can_be_managed(context, &rules).await
}

fn claim_spec() -> Value {
    json!({"devices": {"requests": [{"name": "device", "exactly": {"deviceClassName": "dra.example.com"}}]}})
}

async fn claims_can_be_managed(context: &Context) -> Outcome {
    let claims = Managed {
        group: GROUP,
        kind: "ResourceClaim",
        plural: "resourceclaims",
        is_namespaced: true,
        spec: claim_spec(),
        change: new_label(),
        status_change: Some(json!({"status": {"allocation": {}}})),
    };
    can_be_managed(context, &claims).await
}

async fn claim_templates_can_be_managed(context: &Context) -> Outcome {
    let templates = Managed {
        group: GROUP,
        kind: "ResourceClaimTemplate",
        plural: "resourceclaimtemplates",
        is_namespaced: true,
        spec: json!({"spec": claim_spec()}),
        change: new_label(),
        status_change: None,
    };
    can_be_managed(context, &templates).await
}

async fn resource_slices_can_be_managed(context: &Context) -> Outcome {
    let slices = Managed {
        group: GROUP,
        kind: "ResourceSlice",
        plural: "resourceslices",
        is_namespaced: false,
        spec: json!({
            "driver": "dra.example.com",
            "pool": {"name": "cluster", "generation": 1, "resourceSliceCount": 1},
            "nodeName": "there-is-no-such-node",
        }),
        change: json!({"spec": {"devices": [{"name": "device"}]}}),
        status_change: None,
    };
    can_be_managed(context, &slices).await
}
