//! API operations on Leases.

use crate::behaviour::table;
use crate::checks::{count, has_version, is_missing, is_newer};
use crate::context::Context;
use crate::failure::{Outcome, equal};
use crate::objects::Patch;
use serde_json::{Value, json};

table! {
    "Lease lease API should be available" => the_api_has_all_operations,
}

fn lease(name: &str, labels: &Value, spec: &Value) -> Value {
    json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": name, "labels": labels},
        "spec": spec})
}

/// Returns a spec whose times are these seconds after Go's zero time.
fn spec(holder: &str, duration: u32, acquired: u32, renewed: u32, transitions: u32) -> Value {
    let time = |seconds: u32| format!("0001-01-01T00:{:02}:{:02}.000000Z", seconds / 60, seconds % 60);
    json!({"holderIdentity": holder, "leaseDurationSeconds": duration, "acquireTime": time(acquired),
        "renewTime": time(renewed), "leaseTransitions": transitions})
}

async fn the_api_has_all_operations(context: &Context) -> Outcome {
    let leases = context.objects("coordination.k8s.io/v1", "leases");
    let first = spec("holder", 30, 2, 5, 0);
    let mut created = leases.create(&lease("lease", &json!({}), &first)).await?;
    has_version(&created)?;
    equal("the created spec", &leases.get("lease").await?["spec"], first.clone())?;

    let second = spec("holder2", 30, 20, 50, 1);
    created["spec"] = second.clone();
    leases.replace(&created).await?;
    equal("the updated spec", &leases.get("lease").await?["spec"], second)?;

    let third = spec("holder3", 60, 50, 70, 2);
    leases.patch("lease", Patch::Strategic, &json!({"spec": third})).await?;
    let patched = leases.get("lease").await?;
    equal("the patched spec", &patched["spec"], third)?;
    is_newer(&patched, &created)?;

    leases.create(&lease("lease2", &json!({"deletecollection": "true"}), &first)).await?;
    count("Leases are listed", &leases.list("").await?, 2)?;
    leases.delete_all("?labelSelector=deletecollection=true").await?;
    count("Leases are left", &leases.list("").await?, 1)?;
    leases.delete("lease").await?;
    is_missing(leases.get("lease").await)?;
    context.cluster("coordination.k8s.io/v1", "leases").list("").await.map(drop).map_err(Into::into)
}
