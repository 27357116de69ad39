//! The steps that users take during a trial, and their format in YAML.

use crate::names::{metadata, title};
use api::definition::CustomResourceDefinition;
use api::resource::Kinds;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

/// Maximum size of a file of steps. It may hold CustomResourceDefinitions, which can have megabytes.
pub const MAX_BYTES: usize = 8 << 20;

/// Latest `at`, which keeps a mistyped number from stalling every trial.
const MAX_AT_SECONDS: u64 = 86_400;

/// One action of a user.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Step {
    /// Time after the start at which the step begins. Without one, it begins when the cluster is at rest.
    pub at: Option<Duration>,
    pub action: Action,
    /// The object, or its type and name with the fields to merge into it.
    pub object: Value,
    /// True if the step was derived from a sample, so that a refusal is not the user's mistake.
    pub optional: bool,
}

/// The verb of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    Create,
    Patch,
    Delete,
}

/// A request to the API server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    pub method: &'static str,
    pub path: String,
    pub content_type: &'static str,
    pub body: String,
}

impl Request {
    /// Returns a request without a body.
    pub fn new(method: &'static str, path: String) -> Self {
        Self { method, path, content_type: "application/json", body: String::new() }
    }

    /// Returns the request that creates an object in a collection.
    pub fn post(path: String, object: &Value) -> Self {
        Self { body: object.to_string(), ..Self::new("POST", path) }
    }

    /// Returns the request that merges a patch into an object.
    pub fn merge(path: String, patch: &Value) -> Self {
        Self { method: "PATCH", path, content_type: "application/merge-patch+json", body: patch.to_string() }
    }
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Entry {
    at: Option<String>,
    create: Option<Value>,
    patch: Option<Value>,
    delete: Option<Value>,
}

/// Parses a list of steps. If all of them have a time, they are sorted by it.
///
/// # Errors
/// Names the invalid step and the reason.
pub fn parse(text: &[u8]) -> Result<Vec<Step>, String> {
    let (value, duplicate) = api::yaml::parse(text, MAX_BYTES).map_err(|error| error.to_string())?;
    if let Some(duplicate) = duplicate {
        return Err(duplicate);
    }
    let Value::Array(entries) = value else { return Err("the script must be a list of steps".to_owned()) };
    let mut steps = Vec::new();
    for (number, entry) in (1..).zip(entries) {
        steps.push(parse_step(entry).map_err(|why| format!("step {number}: {why}"))?);
    }
    if steps.is_empty() {
        return Err("the script has no steps".to_owned());
    }
    if steps.iter().all(|step| step.at.is_some()) {
        steps.sort_by_key(|step| step.at);
    }
    Ok(steps)
}

fn parse_step(entry: Value) -> Result<Step, String> {
    let Entry { at, create, patch, delete } = serde_json::from_value(entry).map_err(|error| error.to_string())?;
    let at = at.map(|text| {
        let seconds = text.strip_suffix('s').and_then(|digits| digits.parse().ok()).filter(|it| *it <= MAX_AT_SECONDS);
        seconds.ok_or_else(|| format!("`at` must be a number of seconds such as 20s, not {text:?}"))
    });
    let at = at.transpose()?.map(Duration::from_secs);
    let (action, object) = match (create, patch, delete) {
        (Some(object), None, None) => (Action::Create, object),
        (None, Some(object), None) => (Action::Patch, object),
        (None, None, Some(object)) => (Action::Delete, object),
        _ => return Err("must have exactly one of create, patch and delete".to_owned()),
    };
    check_identity(&object)?;
    Ok(Step { at, action, object, optional: false })
}

/// Checks that an object has a type and a name.
///
/// # Errors
/// Names the missing field.
pub fn check_identity(object: &Value) -> Result<(), String> {
    for pointer in ["/apiVersion", "/kind", "/metadata/name"] {
        if object.pointer(pointer).and_then(Value::as_str).is_none_or(str::is_empty) {
            return Err(format!("{} is missing", pointer[1..].replace('/', ".")));
        }
    }
    Ok(())
}

/// Returns the built-in kinds and those of the established definitions.
pub fn kinds_with<'a>(definitions: impl IntoIterator<Item = &'a Value>) -> Kinds {
    let definitions = definitions.into_iter().filter_map(|it| CustomResourceDefinition::deserialize(it).ok());
    Kinds::with_custom(definitions.map(|definition| definition.resources().into_iter().map(Arc::new)))
}

/// Returns the built-in kinds and those whose definitions the steps create.
pub fn kinds_of<'a>(steps: impl IntoIterator<Item = &'a Step>) -> Kinds {
    let creates_kind = |step: &&Step| step.action == Action::Create && step.object["kind"] == crate::DEFINITION;
    let established = |step: &Step| {
        let mut definition = step.object.clone();
        let conditions = json!([{"type": "Established", "status": "True"}]);
        definition["status"] = json!({"acceptedNames": definition["spec"]["names"], "conditions": conditions});
        definition
    };
    kinds_with(&steps.into_iter().filter(creates_kind).map(established).collect::<Vec<_>>())
}

impl Step {
    /// Returns a step that creates an object when the cluster is at rest.
    pub fn create(object: Value) -> Self {
        Self { at: None, action: Action::Create, object, optional: false }
    }

    /// Returns the request and the title of its object, or `None` if the kind is unknown. `namespace` is for objects
    /// that name none.
    pub fn request(&self, kinds: &Kinds, namespace: &str) -> Option<(Request, String)> {
        let object = &self.object;
        let resource =
            kinds.served().find(|it| object["kind"] == *it.kind && object["apiVersion"] == it.api_version())?;
        let name = metadata(object, "name");
        let namespace = Some(metadata(object, "namespace")).filter(|it| !it.is_empty()).unwrap_or(namespace);
        let request = match self.action {
            Action::Create => Request::post(resource.path(namespace, ""), object),
            Action::Patch => Request::merge(resource.path(namespace, name), object),
            Action::Delete => Request::new("DELETE", resource.path(namespace, name)),
        };
        Some((request, title(&resource.kind, if resource.namespaced { namespace } else { "" }, name)))
    }

    /// Returns the API version and the kind of the object, for messages.
    pub fn type_name(&self) -> String {
        ["apiVersion", "kind"].map(|field| self.object[field].as_str().unwrap_or_default()).join(" ")
    }
}

impl Action {
    /// Returns the key in a list of steps.
    pub fn name(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Patch => "patch",
            Self::Delete => "delete",
        }
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = self.object["kind"].as_str().unwrap_or_default();
        write!(f, "{} {kind} {}", self.action.name(), metadata(&self.object, "name"))?;
        if self.action == Action::Patch {
            let mut fields = self.object.as_object().cloned().unwrap_or_default();
            fields.retain(|field, _| !["apiVersion", "kind", "metadata"].contains(&field.as_str()));
            write!(f, " {}", reports::shortened(&Value::Object(fields).to_string(), 80))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DELETE: &str = "delete: {apiVersion: v1, kind: Namespace, metadata: {name: team}}";
    const CREATE: &str = "create: {apiVersion: v1, kind: ConfigMap, metadata: {name: a}}";
    const PATCH: &str = "patch: {apiVersion: apps/v1, kind: Deployment, metadata: {name: d, namespace: team}}";

    fn requests(script: &str) -> Vec<String> {
        let steps = parse(script.as_bytes()).unwrap();
        let requests = steps.iter().map(|step| step.request(&kinds_of(&steps), "default").unwrap());
        requests.map(|(request, title)| format!("{} {}: {title}", request.method, request.path)).collect()
    }

    #[test]
    fn steps_with_times_are_sorted() {
        let expected = [
            "POST /api/v1/namespaces/default/configmaps: ConfigMap default/a",
            "PATCH /apis/apps/v1/namespaces/team/deployments/d: Deployment team/d",
            "DELETE /api/v1/namespaces/team: Namespace team",
        ];
        assert_eq!(requests(&format!("- at: 9s\n  {DELETE}\n- at: 1s\n  {CREATE}\n- at: 4s\n  {PATCH}\n")), expected);
        assert_eq!(requests(&format!("- at: 9s\n  {CREATE}\n- {PATCH}\n- {DELETE}\n")), expected);
    }

    #[test]
    fn custom_objects_have_the_plural_and_scope_of_their_definition() {
        for (scope, expected) in [
            ("Namespaced", "DELETE /apis/sea.example/v2/namespaces/default/dinghies/a: Dinghy default/a"),
            ("Cluster", "DELETE /apis/sea.example/v2/dinghies/a: Dinghy a"),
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
            assert_eq!(requests(&json!([{"create": definition}, {"delete": dinghy}]).to_string())[1], expected);
        }
    }

    #[test]
    fn an_error_names_its_step() {
        let error = |text: &str| parse(text.as_bytes()).unwrap_err();
        assert_eq!(error("[]"), "the script has no steps");
        assert_eq!(error("a: b"), "the script must be a list of steps");
        assert_eq!(error("- at: 2m\n"), "step 1: `at` must be a number of seconds such as 20s, not \"2m\"");
        assert_eq!(error("- at: 2s\n"), "step 1: must have exactly one of create, patch and delete");
        assert_eq!(error("- delete: {apiVersion: v1, kind: Pod}"), "step 1: metadata.name is missing");
        assert_eq!(error("- create: text"), "step 1: apiVersion is missing");
        assert!(error("- remove: {}").starts_with("step 1: unknown field `remove`"));
    }
}
