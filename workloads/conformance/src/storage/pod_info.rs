//! Helpers for downward API volumes, projected or not: files with information about their own pod.

use crate::context::Context;
use crate::failure::{Failure, Outcome, equal};
use crate::manifests::{one_shot, repeat_forever, shell};
use crate::objects::Patch;
use crate::storage::files::UPDATE;
use serde_json::{Value, json};

/// Name of the pods and their container.
const READER: &str = "reader";

/// Returns a volume with a file for the pod's name, plus the items `more`. `item_mode` is the mode of the name's file,
/// and `all` is the default mode.
fn volume(projected: bool, more: &[Value], item_mode: Option<u32>, all: Option<u32>) -> Value {
    let resource = |path: &str, resource: &str| {
        json!({
            "path": path, "resourceFieldRef": {"containerName": READER, "resource": resource},
        })
    };
    let mut name = json!({"path": "podname", "fieldRef": {"apiVersion": "v1", "fieldPath": "metadata.name"}});
    if let Some(mode) = item_mode {
        name["mode"] = json!(mode);
    }
    let mut items = vec![
        name,
        resource("cpu_limit", "limits.cpu"),
        resource("cpu_request", "requests.cpu"),
        resource("memory_limit", "limits.memory"),
        resource("memory_request", "requests.memory"),
    ];
    items.extend_from_slice(more);
    let (kind, mut content) = if projected {
        ("projected", json!({"sources": [{"downwardAPI": {"items": items}}]}))
    } else {
        ("downwardAPI", json!({"items": items}))
    };
    if let Some(mode) = all {
        content["defaultMode"] = json!(mode);
    }
    json!({"name": "podinfo", kind: content})
}

fn reader(script: &str, volume: Value) -> Value {
    let mut container = shell(READER, script);
    container["volumeMounts"] = json!([{"name": "podinfo", "mountPath": "/etc/podinfo"}]);
    one_shot(READER, &[container], &[volume])
}

/// Checks that a file has the pod's name.
pub async fn has_the_name(context: &Context, projected: bool) -> Outcome {
    let pod = reader("cat /etc/podinfo/podname", volume(projected, &[], None, None));
    equal("the file's content", &json!(context.output_of(&pod, "").await?), READER)
}

/// Checks that a file has the mode of its item, or that of the volume.
pub async fn has_the_mode(context: &Context, projected: bool, item: Option<u32>, all: Option<u32>) -> Outcome {
    let pod = reader("stat -L -c %A /etc/podinfo/podname", volume(projected, &[], item, all));
    equal("the file's mode", &json!(context.output_of(&pod, "").await?), "-r--------\n")
}

/// Checks that a file has a request or a limit of its container.
pub async fn has_the_resource(context: &Context, projected: bool, file: &str, expected: &str) -> Outcome {
    let mut pod = reader(&format!("cat /etc/podinfo/{file}"), volume(projected, &[], None, None));
    pod["spec"]["containers"][0]["resources"] =
        json!({"requests": {"cpu": "250m", "memory": "32Mi"}, "limits": {"cpu": "1250m", "memory": "128Mi"}});
    equal(file, &json!(context.output_of(&pod, "").await?), expected)
}

/// Checks that an unset limit defaults to the node's allocatable amount.
pub async fn limit_defaults_to_node_allocatable(context: &Context, projected: bool, file: &str) -> Outcome {
    let pod = reader(&format!("cat /etc/podinfo/{file}"), volume(projected, &[], None, None));
    let limit = context.output_of(&pod, "").await?;
    match limit.parse::<u64>() {
        Ok(1..) => Ok(()),
        _ => Err(Failure::from(format!("{file} is {limit:?}, and no amount that a node can have"))),
    }
}

/// Checks that a file with the labels or annotations reflects a change of them. The change may add a key or update one.
pub async fn follows_the_metadata(
    context: &Context,
    projected: bool,
    field: &str,
    before: Value,
    (key, value): (&str, &str),
) -> Outcome {
    let item = json!({"path": field, "fieldRef": {"apiVersion": "v1", "fieldPath": format!("metadata.{field}")}});
    let script = repeat_forever(&format!("cat /etc/podinfo/{field}; echo"));
    let mut pod = reader(&script, volume(projected, &[item], None, None));
    pod["metadata"][field] = before.clone();
    context.run_pod(&pod).await?;
    for (key, value) in before.as_object().into_iter().flatten() {
        context.wait_for_log(READER, READER, &format!("{key}={value}\n"), UPDATE).await?;
    }
    let change = json!({"metadata": {field: {key: value}}});
    context.objects("v1", "pods").patch(READER, Patch::Merge, &change).await?;
    context.wait_for_log(READER, READER, &format!("{key}=\"{value}\"\n"), UPDATE).await
}
