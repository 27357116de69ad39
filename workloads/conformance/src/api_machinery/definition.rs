//! CustomResourceDefinitions that tests create.

use crate::checks::has;
use crate::containers::name_of;
use crate::context::{Context, SOON};
use crate::failure::Outcome;
use crate::objects::Objects;
use crate::values::list;
use serde_json::{Value, json};

/// A CustomResourceDefinition with unique names.
pub(super) struct Definition<'a> {
    context: &'a Context,
    pub(super) group: String,
    pub(super) kind: String,
    pub(super) plural: String,
    /// The definition as it is sent.
    pub(super) manifest: Value,
}

/// Returns the CustomResourceDefinitions of the cluster.
pub(super) fn definitions(context: &Context) -> Objects<'_> {
    context.cluster("apiextensions.k8s.io/v1", "customresourcedefinitions")
}

/// Returns a name for an API group that no other test uses.
pub(super) fn new_group(context: &Context) -> String {
    format!("{}.example.com", context.name("group"))
}

/// Returns the schema that allows everything.
pub(super) fn anything() -> Value {
    json!({"type": "object", "x-kubernetes-preserve-unknown-fields": true})
}

/// Returns the schema of an object whose fields are strings.
pub(super) fn strings(fields: &[&str]) -> Value {
    let properties: Value = fields.iter().map(|field| (*field, json!({"type": "string"}))).collect();
    json!({"type": "object", "properties": properties})
}

impl<'a> Definition<'a> {
    /// Describes a namespaced resource in a new group. The first of `versions` is the storage version.
    pub(super) fn new(context: &'a Context, versions: &[&str], schema: &Value) -> Self {
        Self::in_group(context, new_group(context), versions, schema)
    }

    /// Like `new`, but in a given group.
    pub(super) fn in_group(context: &'a Context, group: String, versions: &[&str], schema: &Value) -> Self {
        let kind = context.name("Thing");
        let plural = format!("{}s", kind.to_lowercase());
        let schema = json!({"openAPIV3Schema": schema});
        let version =
            |name: &&str| json!({"name": name, "served": true, "storage": *name == versions[0], "schema": schema});
        let manifest = json!({
            "apiVersion": "apiextensions.k8s.io/v1",
            "kind": "CustomResourceDefinition",
            "metadata": {"name": format!("{plural}.{group}")},
            "spec": {
                "group": group,
                "scope": "Namespaced",
                "names": {"kind": kind, "plural": plural},
                "versions": versions.iter().map(version).collect::<Value>(),
            },
        });
        Self { context, group, kind, plural, manifest }
    }

    /// Makes the resource cluster-scoped.
    pub(super) fn cluster_scoped(mut self) -> Self {
        self.manifest["spec"]["scope"] = "Cluster".into();
        self
    }

    pub(super) fn name(&self) -> &str {
        name_of(&self.manifest)
    }

    /// Creates the definition, waits until discovery shows each version, and returns it as stored.
    pub(super) async fn create(&self) -> Outcome<Value> {
        let created = self.context.create_for_test(&definitions(self.context), &self.manifest).await?;
        self.wait_discovered(true).await?;
        Ok(created)
    }

    /// Deletes the definition, and waits until it is gone, also from discovery.
    pub(super) async fn delete(&self) -> Outcome {
        definitions(self.context).delete(self.name()).await?;
        self.wait_gone().await
    }

    /// Waits until the definition is gone, also from discovery.
    pub(super) async fn wait_gone(&self) -> Outcome {
        definitions(self.context).wait_gone(self.name(), "", SOON).await?;
        self.wait_discovered(false).await
    }

    async fn wait_discovered(&self, expected: bool) -> Outcome {
        let what = format!("discovery {} {}", if expected { "shows" } else { "forgets" }, self.name());
        let mut wait = self.context.wait(&what, SOON);
        for version in list(&self.manifest["spec"]["versions"]).iter().filter_map(|version| version["name"].as_str()) {
            let path = format!("/apis/{}/{version}", self.group);
            loop {
                // Bypasses the context, which under faults would blame a lagging server for an unknown group and retry.
                let answer = self.context.api.request(client::Method::GET, &path, client::JSON, "".into()).await;
                let last = answer.and_then(crate::request::body);
                let shown = match &last {
                    Ok(document) => Some(has(&document["resources"], "name", &self.plural)),
                    Err(error) => error.is_not_found().then_some(false),
                };
                if shown == Some(expected) {
                    break;
                }
                wait.again_after(&last.unwrap_or_else(|error| error.to_string().into())).await?;
            }
        }
        Ok(())
    }

    /// Returns the custom resources at this version, in the test's namespace if they are namespaced.
    pub(super) fn objects(&self, version: &str) -> Objects<'a> {
        let api_version = format!("{}/{version}", self.group);
        if self.manifest["spec"]["scope"] == "Cluster" {
            self.context.cluster(&api_version, &self.plural)
        } else {
            self.context.objects(&api_version, &self.plural)
        }
    }

    /// Returns a custom resource with these fields.
    pub(super) fn object(&self, version: &str, name: &str, mut fields: Value) -> Value {
        fields["apiVersion"] = format!("{}/{version}", self.group).into();
        fields["kind"] = self.kind.as_str().into();
        fields["metadata"] = json!({"name": name});
        fields
    }
}
