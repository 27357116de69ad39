//! Patches of a pod: the result is decoded or refused, and a merge patch changes nothing the second time.

use super::Outcome;
use api::patch::{self, PatchKind};
use api::schema;
use serde_json::{Value, json};

/// The API server's maximum body size.
const MAX_BYTES: usize = 3 << 20;

const PATCHES: [&str; 6] = [
    r#"[{"op":"test","path":"/metadata/labels/a~1b","value":"c"},{"op":"remove","path":"/spec/containers/1"}]"#,
    r#"[{"op":"copy","from":"/spec","path":"/spec/containers/-"},{"op":"move","from":"/spec","path":"/status"}]"#,
    r#"[{"op":"add","path":"/metadata/finalizers/0","value":"c"},{"op":"replace","path":"/spec","value":{}}]"#,
    r#"{"metadata":{"labels":{"a/b":null,"d":"e"},"$deleteFromPrimitiveList/finalizers":["a"]}}"#,
    r#"{"spec":{"$setElementOrder/containers":[{"name":"b"},{"name":"a"}],"containers":[{"name":"a","ports":[
        {"containerPort":80,"$patch":"delete"},{"containerPort":81}]}]}}"#,
    r#"{"spec":{"volumes":[{"name":"v","$retainKeys":["name","secret"],"secret":{}}],"containers":[
        {"$patch":"replace"},{"name":"c"}]}}"#,
];

/// Returns patches with every operation and directive.
pub fn samples() -> Vec<Vec<u8>> {
    PATCHES.map(Vec::from).into()
}

/// Checks a list as a JSON Patch, and anything else as both kinds of merge patch.
pub fn check(input: &[u8]) -> Outcome {
    let body: Value = serde_json::from_slice(input)?;
    let ty = schema::find("io.k8s.api.core.v1.Pod").expect("pods have a type");
    let apply = |kind, object| patch::apply(kind, ty, object, body.clone(), MAX_BYTES);
    if let Ok(merged) = apply(PatchKind::Merge, pod()) {
        assert_eq!(apply(PatchKind::Merge, merged.clone()).as_ref(), Ok(&merged));
        let mut rebuilt = pod();
        patch::merge(&mut rebuilt, patch::diff(&pod(), &merged));
        assert_eq!(rebuilt, merged);
    }
    let patched = apply(if body.is_array() { PatchKind::Json } else { PatchKind::Strategic }, pod())?;
    Ok(schema::decode(ty, patched).is_ok().to_string())
}

fn pod() -> Value {
    json!({
        "metadata": {"name": "p", "labels": {"a/b": "c"}, "finalizers": ["a", "b"]},
        "spec": {
            "containers": [{"name": "a", "ports": [{"containerPort": 80}]}, {"name": "b", "args": ["c"]}],
            "volumes": [{"name": "v", "emptyDir": {}}],
        },
    })
}
