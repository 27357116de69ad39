//! The users' script in YAML, and its execution.

use crate::wire;
use api::definition::CustomResourceDefinition;
use api::resource::Kinds;
use serde::Deserialize;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

/// Size limit of a script.
const MAX_BYTES: usize = 1 << 20;

/// A single action of the users.
#[derive(Clone, Debug, PartialEq)]
pub struct Step {
    /// Time of the step, counted from when the cluster is ready.
    pub at: Duration,
    method: &'static str,
    path: String,
    document: Option<Value>,
    /// Description for the log.
    pub what: String,
}

/// A step as it is written in the script.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Written {
    at: String,
    create: Option<Value>,
    patch: Option<Value>,
    delete: Option<Value>,
}

/// Parses a script. Its steps are returned in order of time.
///
/// # Errors
/// Says which step is wrong, and why.
pub fn parse(text: &str) -> Result<Vec<Step>, String> {
    let (value, twice) = api::yaml::parse(text.as_bytes(), MAX_BYTES).map_err(|error| error.to_string())?;
    if let Some(twice) = twice {
        return Err(twice);
    }
    let written: Vec<Value> =
        serde_json::from_value(value).map_err(|_| "the script must be a list of steps".to_owned())?;
    let kinds = kinds_of(&written);
    let mut steps = Vec::new();
    for (number, value) in (1..).zip(written) {
        steps.push(step(value, &kinds).map_err(|why| format!("step {number}: {why}"))?);
    }
    if steps.is_empty() {
        return Err("the script has no steps".to_owned());
    }
    steps.sort_by_key(|step: &Step| step.at);
    Ok(steps)
}

/// Returns the built-in kinds and those of the CustomResourceDefinitions that the script creates.
fn kinds_of(script: &[Value]) -> Kinds {
    let created = script.iter().map(|step| &step["create"]).filter(|it| it["kind"] == "CustomResourceDefinition");
    let established = created.map(|definition| {
        let mut definition = definition.clone();
        let conditions = json!([{"type": "Established", "status": "True"}]);
        definition["status"] = json!({"acceptedNames": definition["spec"]["names"], "conditions": conditions});
        definition
    });
    kinds_with(established)
}

/// Returns the built-in kinds and those of the established definitions.
pub fn kinds_with(definitions: impl IntoIterator<Item = Value>) -> Kinds {
    let definitions = definitions.into_iter().filter_map(|it| CustomResourceDefinition::deserialize(it).ok());
    Kinds::with_custom(definitions.map(|definition| definition.resources().into_iter().map(Arc::new)))
}

fn step(value: Value, kinds: &Kinds) -> Result<Step, String> {
    let Written { at, create, patch, delete } = serde_json::from_value(value).map_err(|error| error.to_string())?;
    let seconds = at.strip_suffix('s').and_then(|digits| digits.parse::<u64>().ok());
    let at = Duration::from_secs(
        seconds.ok_or_else(|| format!("`at` must be a number of seconds such as 20s, not {at:?}"))?,
    );
    let (method, verb, object) = match (create, patch, delete) {
        (Some(object), None, None) => ("POST", "create", object),
        (None, Some(object), None) => ("PATCH", "patch", object),
        (None, None, Some(object)) => ("DELETE", "delete", object),
        _ => return Err("must have exactly one of create, patch and delete".to_owned()),
    };
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let (version, kind) = (text(&object["apiVersion"]), text(&object["kind"]));
    let (name, namespace) = (text(&object["metadata"]["name"]), text(&object["metadata"]["namespace"]));
    let found = kinds.served().find(|found| found.kind == kind && found.api_version() == version);
    let found = found.ok_or_else(|| format!("{version} {kind} is not built in, and no step creates its definition"))?;
    if name.is_empty() {
        return Err("metadata.name is missing".to_owned());
    }
    let namespace = if namespace.is_empty() { "default" } else { &namespace };
    let path = found.path(namespace, if method == "POST" { "" } else { &name });
    let document = (method != "DELETE").then_some(object);
    Ok(Step { at, method, path, document, what: format!("{verb} {kind} {name}") })
}

impl Step {
    /// Sends the request until it gets a response. Returns the status code, with the message if it is an error.
    pub async fn perform(&self) -> String {
        let media = if self.method == "PATCH" { "application/merge-patch+json" } else { "application/json" };
        let (code, answer) = wire::ask(self.method, &self.path, media, self.document.as_ref()).await;
        match answer["message"].as_str().filter(|_| code >= 400) {
            Some(message) => format!("{code} {message}"),
            None => code.to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_script_is_read_in_order_of_time() {
        let steps = parse(
            "- at: 9s\n  delete: {apiVersion: v1, kind: Namespace, metadata: {name: team}}\n\
             - at: 1s\n  create: {apiVersion: v1, kind: ConfigMap, metadata: {name: a}, data: {k: v}}\n\
             - at: 4s\n  patch: {apiVersion: apps/v1, kind: Deployment, metadata: {name: d, namespace: team}, spec: {replicas: 2}}\n",
        )
        .expect("a script");
        let short: Vec<(u64, &str, &str)> =
            steps.iter().map(|step| (step.at.as_secs(), step.method, step.path.as_str())).collect();
        let expected = [
            (1, "POST", "/api/v1/namespaces/default/configmaps"),
            (4, "PATCH", "/apis/apps/v1/namespaces/team/deployments/d"),
            (9, "DELETE", "/api/v1/namespaces/team"),
        ];
        assert_eq!(short, expected);
        assert_eq!(steps[2].what, "delete Namespace team");
    }

    #[test]
    fn custom_objects_have_the_plural_and_scope_of_their_definition() {
        for (scope, path) in [
            ("Namespaced", "/apis/sea.example/v2/namespaces/default/dinghies/a"),
            ("Cluster", "/apis/sea.example/v2/dinghies/a"),
        ] {
            let definition = json!({
                "apiVersion": "apiextensions.k8s.io/v1",
                "kind": "CustomResourceDefinition",
                "metadata": {"name": "dinghies.sea.example"},
                "spec": {
                    "group": "sea.example",
                    "scope": scope,
                    "names": {"plural": "dinghies", "kind": "Dinghy"},
                    "versions": [{"name": "v1", "served": true, "storage": true}, {"name": "v2", "served": true}],
                },
            });
            let dinghy = json!({"apiVersion": "sea.example/v2", "kind": "Dinghy", "metadata": {"name": "a"}});
            let script = json!([{"at": "2s", "delete": dinghy}, {"at": "0s", "create": definition}]);
            let steps = parse(&script.to_string()).expect("a script");
            assert_eq!(steps[0].path, "/apis/apiextensions.k8s.io/v1/customresourcedefinitions");
            assert_eq!(steps[1].path, path);
        }
    }

    #[test]
    fn a_mistake_is_told_with_its_step() {
        let wrong = |text: &str| parse(text).expect_err("it is wrong");
        assert_eq!(wrong("[]"), "the script has no steps");
        assert_eq!(wrong("a: b"), "the script must be a list of steps");
        assert_eq!(wrong("- at: 2m\n"), "step 1: `at` must be a number of seconds such as 20s, not \"2m\"");
        assert_eq!(wrong("- at: 2s\n"), "step 1: must have exactly one of create, patch and delete");
        assert_eq!(
            wrong("- at: 2s\n  create: {apiVersion: v1, kind: Gadget, metadata: {name: a}}"),
            "step 1: v1 Gadget is not built in, and no step creates its definition"
        );
        assert_eq!(wrong("- at: 2s\n  delete: {apiVersion: v1, kind: Pod}"), "step 1: metadata.name is missing");
        assert!(wrong("- at: 2s\n  remove: {}").starts_with("step 1: unknown field `remove`"));
    }
}
