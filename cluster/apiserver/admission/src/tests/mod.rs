//! Tests through the public API, and their notation.
//!
//! A rule reads `CREATE,UPDATE apps/v1 deployments`, optionally with a scope. A request reads
//! `CREATE apps/v1 deployments/scale`; it is for `a` in the namespace `ns`, unless its resource is cluster-scoped.

mod matching;
mod mutation;
mod policies;
mod responses;
mod validation;

use crate::*;
use api::{Resource, Status};
use base64::Engine as _;
use rbac::{Attributes, User};
use serde_json::{Value, json};

/// The owner of everything that a [`Request`] borrows.
struct Case {
    operation: Operation,
    resource: Resource,
    subresource: String,
    kind: Resource,
    equivalents: Vec<String>,
    namespace: Option<Value>,
    user: User,
    dry_run: bool,
    options: Value,
    object: Option<Value>,
    old: Option<Value>,
}

fn case(text: &'static str) -> Case {
    let [operation, api_version, path] = text.split(' ').collect::<Vec<_>>()[..] else { panic!("no request: {text}") };
    let all = [Operation::Create, Operation::Update, Operation::Delete, Operation::Connect];
    let operation = all.into_iter().find(|it| it.name() == operation).unwrap();
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    let (plural, subresource) = path.split_once('/').unwrap_or((path, ""));
    let built_in = api::resource::Kinds::built_in().find_plural(group, plural);
    let resource = built_in.map_or(Resource::of_body([group, version, "Widget", plural], ""), |it| (**it).clone());
    let kind = match subresource {
        "scale" => Resource::of_body(["autoscaling", "v1", "Scale", ""], ""),
        "exec" => Resource::of_body(["", "v1", "PodExecOptions", ""], ""),
        _ => resource.clone(),
    };
    let mut object = json!({"apiVersion": kind.api_version(), "kind": kind.kind});
    if operation != Operation::Connect {
        api::patch::merge(&mut object, json!({"metadata": {"name": "a"}, "spec": {"replicas": 3}}));
    }
    let namespace = json!({"metadata": {"name": "ns", "labels": {"env": "prod"}}});
    Case {
        operation,
        subresource: subresource.to_owned(),
        equivalents: ["v1", "v2", "v3"]
            .iter()
            .filter(|_| built_in.is_none())
            .map(|it| format!("{group}/{it}"))
            .collect(),
        namespace: resource.namespaced.then_some(namespace),
        user: User::new("alice", &["dev"]),
        dry_run: false,
        options: json!({"apiVersion": "meta.k8s.io/v1", "kind": "CreateOptions"}),
        object: (operation != Operation::Delete).then(|| object.clone()),
        old: matches!(operation, Operation::Update | Operation::Delete).then_some(object),
        resource,
        kind,
    }
}

impl Case {
    fn request(&self) -> Request<'_> {
        Request {
            operation: self.operation,
            resource: &self.resource,
            subresource: &self.subresource,
            kind: &self.kind,
            equivalents: &self.equivalents,
            name: "a",
            namespace: if self.resource.namespaced { "ns" } else { "" },
            namespace_object: self.namespace.as_ref(),
            user: &self.user,
            dry_run: self.dry_run,
            options: &self.options,
        }
    }

    fn objects(&self) -> Objects<'_> {
        Objects { object: self.object.as_ref(), old: self.old.as_ref() }
    }

    /// Returns the call to the first webhook that matches, mutating or validating.
    fn call<'a>(&'a self, configuration: &'a Configuration) -> Result<Option<Call<'a>>, Status> {
        let (request, objects) = (self.request(), self.objects());
        let matched = match configuration.mutation(&request).0.next(&request, objects)? {
            Step::Webhook(matched) => Some(matched),
            Step::Policies | Step::BuiltIn | Step::Done => {
                configuration.validating_webhooks(&request, objects)?.first().copied()
            }
        };
        matched.map_or(Ok(None), |matched| matched.call(&request, objects, "u1", &authorize))
    }
}

/// Allows only the verb `get`, and returns the checked attributes as the reason.
fn authorize(user: &User, it: &Attributes<'_>) -> Decision {
    let reason =
        format!("{} {} {}/{} {}/{}{}", user.name, it.verb, it.group, it.resource, it.namespace, it.name, it.path);
    Decision { allowed: it.verb == "get", reason }
}

fn rule(text: &str) -> Value {
    let words: Vec<&str> = text.split(' ').collect();
    let list = |word: &str| json!(word.split(',').collect::<Vec<_>>());
    let (groups, versions) = words[1].split_once('/').unwrap_or(("", words[1]));
    json!({"operations": list(words[0]), "apiGroups": list(groups), "apiVersions": list(versions),
        "resources": list(words[2]), "scope": words.get(3)})
}

fn merged(mut base: Value, changes: Value) -> Value {
    api::patch::merge(&mut base, changes);
    base
}

/// Returns the webhook `w`, which matches everything, with changes.
fn webhook(changes: Value) -> Value {
    let base = json!({"name": "w", "rules": [rule("* */* */*")], "clientConfig": {"url": "https://w.test"},
        "sideEffects": "None", "admissionReviewVersions": ["v1"]});
    merged(base, changes)
}

fn mutating(name: &str, webhooks: &[Value]) -> Value {
    json!({"kind": "MutatingWebhookConfiguration", "metadata": {"name": name}, "webhooks": webhooks})
}

fn validating(changes: Value) -> Value {
    json!({"kind": "ValidatingWebhookConfiguration", "metadata": {"name": "c"}, "webhooks": [webhook(changes)]})
}

/// Returns the policy `p`, which matches everything, with changes.
fn policy(changes: Value) -> Value {
    let spec = merged(json!({"matchConstraints": {"resourceRules": [rule("* */* */*")]}}), changes);
    json!({"kind": "ValidatingAdmissionPolicy", "metadata": {"name": "p", "generation": 2}, "spec": spec})
}

/// Returns a binding of the policy `p` that denies, with changes.
fn binding(name: &str, changes: Value) -> Value {
    let spec = merged(json!({"policyName": "p", "validationActions": ["Deny"]}), changes);
    json!({"kind": "ValidatingAdmissionPolicyBinding", "metadata": {"name": name}, "spec": spec})
}

fn expressions(sources: &[&str]) -> Value {
    sources.iter().map(|source| json!({"expression": source})).collect()
}

fn configuration(objects: &[Value]) -> Configuration {
    Configuration::default().rebuilt(objects)
}

fn base64(text: &str) -> String {
    base64::engine::general_purpose::STANDARD.encode(text)
}

fn show(status: &Status) -> String {
    format!("{} {}: {}", status.code, status.reason, status.message)
}
