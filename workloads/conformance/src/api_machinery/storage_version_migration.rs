//! The API objects of migrations to another storage version.

use crate::behaviour::table;
use crate::context::Context;
use crate::failure::Outcome;
use crate::managed::{Managed, can_be_managed, new_condition, new_label};
use serde_json::json;

table! {
    "StorageVersionMigration CRUD Tests storagemigration.k8s.io/v1 StorageVersionMigration"
        => migrations_can_be_managed,
}

async fn migrations_can_be_managed(context: &Context) -> Outcome {
    let migrations = Managed {
        group: "storagemigration.k8s.io",
        kind: "StorageVersionMigration",
        plural: "storageversionmigrations",
        is_namespaced: false,
        spec: json!({"resource": {"group": "", "resource": "missing"}}),
        change: new_label(),
        status_change: Some(new_condition()),
    };
    can_be_managed(context, &migrations).await
}
