//! The kinds that scripts use, from kinds.yaml, and the short form of their objects.

use crate::Error;
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// A row of the table of kinds.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Kind {
    /// The name, such as `Deployment`.
    pub name: String,
    /// The API version and the resource, such as `apps/v1/deployments`.
    pub at: String,
    /// True if its objects are cluster-scoped.
    pub global: bool,
    /// The path of its pod spec, if it has one.
    pub pod: Option<String>,
    /// The path under which the short form's other fields go, if it is not `spec`.
    pub fields: Option<String>,
    /// The default object that `create` starts from, in the short form.
    pub usual: Value,
}

#[derive(Deserialize)]
struct Table {
    kinds: BTreeMap<String, Kind>,
    definitions: Vec<Value>,
}

static TABLE: LazyLock<Table> = LazyLock::new(|| {
    let (table, _) = api::yaml::parse(include_bytes!("kinds.yaml"), 1 << 20).expect("kinds.yaml is YAML");
    let mut table: Table = serde_json::from_value(table).expect("kinds.yaml is a table of kinds");
    table.kinds.iter_mut().for_each(|(name, kind)| kind.name.clone_from(name));
    table
});

/// Returns all kinds by name.
pub fn all() -> &'static BTreeMap<String, Kind> {
    &TABLE.kinds
}

/// Returns a kind.
///
/// # Errors
/// Returns `Invalid`, with a list of the known kinds, if there is no such kind.
pub fn get(name: &str) -> Result<&'static Kind, Error> {
    let known = || all().keys().cloned().collect::<Vec<_>>().join(", ");
    all().get(name).ok_or_else(|| Error::Invalid(format!("unknown kind {name:?}; kinds are: {}", known())))
}

impl Kind {
    /// Returns the API version and the plural.
    pub fn resource(&self) -> (&str, &str) {
        self.at.rsplit_once('/').unwrap_or_default()
    }

    /// Returns the CustomResourceDefinition of a custom kind.
    pub fn definition(&self) -> Option<&'static Value> {
        TABLE.definitions.iter().find(|it| it["spec"]["names"]["kind"] == self.name)
    }

    /// Returns the URL path of an object. An empty name means the collection, and an empty namespace means all
    /// namespaces.
    pub fn path(&self, namespace: &str, name: &str) -> String {
        let (version, plural) = self.resource();
        let root = if version.contains('/') { "apis" } else { "api" };
        let scope =
            if self.global || namespace.is_empty() { String::new() } else { format!("/namespaces/{namespace}") };
        format!("/{root}/{version}{scope}/{plural}/{name}").trim_end_matches('/').to_owned()
    }

    /// Returns the object's name in the cluster. Cluster-scoped names are prefixed with the run's ID.
    pub fn full_name(&self, id: &str, name: &str) -> String {
        if self.global { format!("{id}-{name}").trim_end_matches('-').to_owned() } else { name.to_owned() }
    }

    /// Returns the object that `create` sends, with variables such as `$story` still in it.
    pub fn manifest(&self, full_name: &str, short: &Value) -> Value {
        let mut object = json!({"apiVersion": self.resource().0, "kind": self.name, "metadata": {"name": full_name}});
        let mut fields = self.usual.clone();
        if !short.is_null() {
            merge(&mut fields, short);
        }
        merge(&mut object, &self.expand(&fields));
        without_nulls(object)
    }

    /// Converts the short form to an object or a patch.
    pub fn expand(&self, short: &Value) -> Value {
        let nested = |path: &str, value| path.rsplit_terminator('.').fold(value, |value, key| json!({key: value}));
        let mut fields = short.as_object().cloned().unwrap_or_default();
        let mut whole: Value = ["metadata", "status"].into_iter().filter_map(|key| fields.remove_entry(key)).collect();
        if let Some(path) = &self.pod {
            let parts = [fields.remove("image").map(|image| json!({"image": image})), fields.remove("container")];
            if parts.iter().any(Option::is_some) {
                let mut container = json!({"name": "main"});
                parts.iter().flatten().for_each(|part| merge(&mut container, part));
                merge(&mut whole, &nested(path, json!({"containers": [container]})));
            }
            if let Some(pod) = fields.remove("pod") {
                merge(&mut whole, &nested(path, pod));
            }
        }
        if !fields.is_empty() {
            merge(&mut whole, &nested(self.fields.as_deref().unwrap_or("spec"), fields.into()));
        }
        whole
    }
}

/// Merges maps recursively, and replaces all other values. Nulls stay, because patches need them.
pub fn merge(base: &mut Value, over: &Value) {
    match (base, over) {
        (Value::Object(base), Value::Object(over)) => {
            over.iter().for_each(|(key, value)| merge(base.entry(key).or_insert(Value::Null), value));
        }
        (base, over) => base.clone_from(over),
    }
}

/// Removes null fields, except in patches that an object embeds, such as the data of a ControllerRevision.
pub(crate) fn without_nulls(value: Value) -> Value {
    match value {
        Value::Object(map) if !map.contains_key("$patch") => {
            map.into_iter().filter(|(_, it)| !it.is_null()).map(|(key, it)| (key, without_nulls(it))).collect()
        }
        other => other,
    }
}
