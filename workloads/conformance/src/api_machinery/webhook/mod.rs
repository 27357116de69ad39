//! Admission webhooks: their configurations, and the behaviour of validating and mutating webhooks.

use crate::attempt::Attempt;
use crate::backend::Backend;
use crate::context::{Context, SOON};
use crate::failure::Outcome;
use crate::manifests::config_map;
use crate::objects::{Objects, Patch};
use serde_json::{Value, json};
use std::sync::Arc;

pub(super) mod configurations;
pub(super) mod mutating;
mod server;
pub(super) mod validating;

const API_VERSION: &str = "admissionregistration.k8s.io/v1";

/// Namespace label that identifies the test whose webhooks apply in the namespace.
const OWNER: &str = "conformance-webhooks";

/// The two kinds of configurations.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Mutating,
    Validating,
}

/// The webhooks of a test.
struct Webhooks<'a> {
    context: &'a Context,
    backend: Backend,
}

impl<'a> Webhooks<'a> {
    /// Starts the server, and labels the test's namespace so that its webhooks select it.
    async fn start(context: &'a Context) -> Outcome<Self> {
        let label = json!({"metadata": {"labels": {OWNER: context.namespace()}}});
        context.cluster("v1", "namespaces").patch(context.namespace(), Patch::Merge, &label).await?;
        Ok(Self { context, backend: context.serve(None, Arc::new(server::review)).await? })
    }

    /// Returns a webhook at a path of the server, for a resource of a group in the test's namespaces.
    fn hook(&self, path: &str, operations: &[&str], group: &str, resource: &str) -> Value {
        json!({
            "name": format!("{}.example.com", self.context.name(path.trim_start_matches('/'))),
            "clientConfig": self.backend.client_config(path),
            "rules": [{"operations": operations, "apiGroups": [group], "apiVersions": ["*"], "resources": [resource]}],
            "namespaceSelector": {"matchLabels": {OWNER: self.context.namespace()}},
            "sideEffects": "None",
            "admissionReviewVersions": ["v1", "v1beta1"],
        })
    }

    /// Returns a webhook for a cluster-scoped resource. It selects objects that have the label [`OWNER`].
    fn cluster_hook(&self, path: &str, operations: &[&str], group: &str, resource: &str) -> Value {
        let mut hook = self.hook(path, operations, group, resource);
        hook["objectSelector"] = hook["namespaceSelector"].take();
        hook
    }

    fn configurations(&self, phase: Phase) -> Objects<'a> {
        let plural = match phase {
            Phase::Mutating => "mutatingwebhookconfigurations",
            Phase::Validating => "validatingwebhookconfigurations",
        };
        self.context.cluster(API_VERSION, plural)
    }

    /// Returns a configuration of these webhooks, with the label [`OWNER`].
    fn configuration(&self, phase: Phase, hooks: &[Value]) -> Value {
        let kind = match phase {
            Phase::Mutating => "MutatingWebhookConfiguration",
            Phase::Validating => "ValidatingWebhookConfiguration",
        };
        let metadata = json!({"name": self.context.name("webhooks"), "labels": {OWNER: self.context.namespace()}});
        json!({"apiVersion": API_VERSION, "kind": kind, "metadata": metadata, "webhooks": hooks})
    }

    /// Creates a configuration of these webhooks, and returns it once it is in effect. To detect that, the
    /// configuration has an extra webhook that denies a marker Secret.
    async fn register(&self, phase: Phase, hooks: &[Value]) -> Outcome<Value> {
        let labels = json!({"marker": self.context.name("marker")});
        let mut marker = self.hook("/deny", &["CREATE"], "", "secrets");
        marker["objectSelector"] = json!({"matchLabels": labels});
        marker["failurePolicy"] = "Ignore".into();
        let configuration = self.configuration(phase, &[hooks, &[marker]].concat());
        let created = self.context.create_for_test(&self.configurations(phase), &configuration).await?;
        let secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "marker", "labels": labels}});
        let attempt = Attempt::create(&self.context.objects("v1", "secrets"), &secret);
        self.context.refuses(attempt, SOON, 400, &["denied the request"]).await?;
        Ok(created)
    }
}

/// Returns a ConfigMap with a new name and one key.
fn config_map_with(context: &Context, key: &str, value: &str) -> Value {
    config_map(&context.name("data"), &json!({}), &json!({key: value}))
}
