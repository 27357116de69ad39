//! API operations on Ingresses.

use crate::behaviour::table;
use crate::checks::{count, has_version, is_annotated, is_discovered, is_gone_or_held, shows_annotation, version};
use crate::context::Context;
use crate::failure::{Outcome, ensure, equal};
use crate::objects::Patch;
use serde_json::{Value, json};

table! {
    "Ingress API should support creating Ingress API operations" => the_api_has_all_operations,
}

const API: &str = "networking.k8s.io/v1";

fn ingress(metadata: &Value, host: &str) -> Value {
    let backend = |name: &str| json!({"service": {"name": name, "port": {"number": 8080}}});
    let path = json!({"path": "/", "pathType": "ImplementationSpecific", "backend": backend("test-backend")});
    json!({
        "apiVersion": API,
        "kind": "Ingress",
        "metadata": metadata,
        "spec": {"defaultBackend": backend("default-backend"), "rules": [{"host": host, "http": {"paths": [path]}}]},
        "status": {"loadBalancer": {}},
    })
}

async fn the_api_has_all_operations(context: &Context) -> Outcome {
    is_discovered(context, API, "ingresses").await?;
    let (ingresses, everywhere) = (context.objects(API, "ingresses"), context.cluster(API, "ingresses"));
    let value = context.name("ingress");
    let selector = format!("labelSelector=special-label={value}");
    let query = format!("?{selector}");
    let mut created = Value::Null;
    for host in ["host1.bar.com", "host2.bar.com", "host3.bar.com"] {
        let mut metadata = context.generated_name("e2e-example-ing");
        metadata["labels"] = json!({"special-label": value});
        created = ingresses.create(&ingress(&metadata, host)).await?;
    }
    let name = created["metadata"]["name"].as_str().unwrap_or_default();
    let read = ingresses.get(name).await?;
    equal("the UID", &read["metadata"]["uid"], created["metadata"]["uid"].clone())?;
    has_version(&read)?;

    let listed = ingresses.read(&query).await?;
    count("ingresses are listed", listed["items"].as_array().ok_or("no items")?, 3)?;
    let since = format!("{selector}&resourceVersion={}", version(&listed));
    let mut watch = ingresses.watch(&since).await?;
    count("ingresses are listed in all namespaces", &everywhere.list(&query).await?, 3)?;
    drop(everywhere.watch(&since).await?);
    is_annotated(&ingresses, &created).await?;
    shows_annotation(&mut watch).await?;

    let balancer = |ip: &str| json!({"ingress": [{"ip": ip}]});
    let patch = json!({"metadata": {"annotations": {"patchedstatus": "true"}},
        "status": {"loadBalancer": balancer("169.1.1.1")}});
    let patched = ingresses.patch(&format!("{name}/status"), Patch::Merge, &patch).await?;
    equal("the patched status", &patched["status"]["loadBalancer"], balancer("169.1.1.1"))?;
    equal("the patched annotation", &patched["metadata"]["annotations"]["patchedstatus"], "true")?;
    let change = |ingress: &mut Value| ingress["status"]["loadBalancer"] = balancer("169.1.1.2");
    let updated = ingresses.change_sub(name, "status", change).await?;
    equal("the updated status", &updated["status"]["loadBalancer"], balancer("169.1.1.2"))?;
    let read = ingresses.read(&format!("/{name}/status")).await?;
    equal("the UID in the status", &read["metadata"]["uid"], created["metadata"]["uid"].clone())?;

    // A controller's finalizer may keep a deleted object until it has cleaned up.
    ingresses.delete(name).await?;
    is_gone_or_held(ingresses.get(name).await)?;
    let left = ingresses.list(&query).await?;
    ensure(left.len() <= 3, "there are more ingresses than were created")?;
    left.into_iter()
        .filter(|ingress| ingress["metadata"]["name"] == name)
        .try_for_each(|it| is_gone_or_held(Ok(it)))?;
    ingresses.delete_all(&query).await?;
    let left = ingresses.list(&query).await?;
    ensure(left.len() <= 3, "there are more ingresses than were created")?;
    left.into_iter().try_for_each(|ingress| is_gone_or_held(Ok(ingress)))
}
