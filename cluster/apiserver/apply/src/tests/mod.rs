//! A fake API server, which holds one object and logs its changes.

mod applies;
mod properties;
mod updates;

use crate::set::Set;
use crate::*;
use api::Timestamp;
use expect_test::Expect;
use serde_json::{Value, json};

fn yaml(text: &str) -> Value {
    api::yaml::parse(text.as_bytes(), 1 << 20).unwrap().0
}

/// Returns the schema of a custom kind with a field for each way of merging.
fn widget_schema() -> Schema {
    Schema::custom(&yaml(
        "
type: object
properties:
  status: {type: object, properties: {ready: {type: boolean}}}
  spec:
    type: object
    properties:
      size: {type: integer}
      colours: {type: array, x-kubernetes-list-type: set, items: {type: string}}
      steps: {type: array, items: {type: string}}
      limits: {type: object, x-kubernetes-map-type: atomic, additionalProperties: {type: integer}}
      free: {x-kubernetes-preserve-unknown-fields: true}
      inner: {type: object, x-kubernetes-embedded-resource: true, x-kubernetes-preserve-unknown-fields: true}
      ports:
        type: array
        x-kubernetes-list-type: map
        x-kubernetes-list-map-keys: [protocol, port]
        items:
          type: object
          properties: {port: {type: integer}, protocol: {type: string, default: TCP}, name: {type: string}}
",
    ))
}

fn built_in(name: &str) -> Schema {
    Schema::built_in(api::schema::find(&format!("io.k8s.api.{name}")).unwrap())
}

#[derive(Clone)]
struct Server {
    schema: Schema,
    api_version: &'static str,
    kind: &'static str,
    subresource: &'static str,
    reset: &'static [&'static str],
    object: Option<Value>,
    stored: Vec<u8>,
    /// The time in seconds, which advances with each write.
    clock: i64,
    log: String,
}

impl Server {
    fn new(schema: Schema, api_version: &'static str, kind: &'static str) -> Self {
        let (stored, log) = Default::default();
        Self { schema, api_version, kind, subresource: "", reset: &[], object: None, stored, clock: 0, log }
    }

    fn widget() -> Self {
        Self::new(widget_schema(), "example.com/v1", "Widget")
    }

    fn writer<'a>(&self, manager: &'a str) -> Writer<'a> {
        let time = Timestamp::from_second(self.clock + 1).unwrap();
        Writer { manager, api_version: self.api_version, subresource: self.subresource, reset: self.reset, time }
    }

    fn complete(&self, body: Value) -> Value {
        let mut object = json!({"apiVersion": self.api_version, "kind": self.kind});
        object.as_object_mut().unwrap().extend(body.as_object().unwrap().clone());
        object["metadata"]["name"] = "x".into();
        object
    }

    fn apply(&mut self, manager: &str, body: &str) -> &mut Self {
        self.apply_value(manager, yaml(body), false)
    }

    fn force(&mut self, manager: &str, body: &str) -> &mut Self {
        self.apply_value(manager, yaml(body), true)
    }

    fn apply_value(&mut self, manager: &str, body: Value, force: bool) -> &mut Self {
        let configuration = &self.complete(body);
        let request = Apply { kind: self.kind, live: self.object.as_ref(), stored: &self.stored, configuration, force };
        match apply(&self.schema, &self.writer(manager), &request) {
            Ok(Applied { object, stored }) => (self.object, self.stored) = (Some(object), stored),
            Err(status) => self.log += &format!("{} {}\n", status.code, status.message),
        }
        self.clock += 1;
        self
    }

    fn update(&mut self, manager: &str, body: &str) -> &mut Self {
        self.update_value(manager, yaml(body))
    }

    fn update_value(&mut self, manager: &str, body: Value) -> &mut Self {
        let mut object = self.complete(body);
        let sent = object["metadata"].as_object_mut().unwrap().remove("managedFields");
        let (old, new) = (self.object.as_ref().map(json::text), json::text(&object));
        let write = Update { old: old.as_deref(), new: &new, stored: &self.stored, sent: sent.as_ref(), unowned: None };
        self.stored = update(&self.schema, &self.writer(manager), &write).into_owned();
        self.object = Some(object);
        self.clock += 1;
        self
    }

    /// Logs the object without its type and name, and its owners.
    fn show(&mut self) -> &mut Self {
        let mut object = self.object.clone().unwrap();
        object["metadata"].as_object_mut().unwrap().remove("name");
        let is_shown = |name: &str, value: &Value| !matches!(name, "apiVersion" | "kind") && *value != json!({});
        object.as_object_mut().unwrap().retain(|name, value| is_shown(name, value));
        self.log += &format!("{object}\n{}", owners(&self.stored));
        self
    }

    fn check(&mut self, expected: Expect) {
        expected.assert_eq(&self.show().log);
    }
}

/// Returns a line for each entry: manager, subresource, operation, time and paths.
fn owners(stored: &[u8]) -> String {
    let line = |entry: entries::Entry<'_>| {
        let entries::Owner { manager, operation, subresource, time, .. } = entry.owner;
        let name = format!("{manager}/{subresource}");
        let time = time.map(|time| format!(" at {time}")).unwrap_or_default();
        format!("- {} {operation:?}{time}: {}\n", name.trim_end_matches('/'), paths(&entry.set()).join(" "))
    };
    entries::decode(stored).into_iter().map(line).collect()
}

fn paths(set: &Set) -> Vec<String> {
    let mut paths = Vec::new();
    set.each_path(&mut String::new(), &mut |path| paths.push(path.to_owned()));
    paths
}
