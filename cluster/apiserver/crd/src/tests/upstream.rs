//! Compares this crate with the responses of k8s.io/apiextensions-apiserver 0.35.12, as recorded in `answers/`.
//!
//! A line of those files is a request with an argument in YAML. The indented lines after it are upstream's response.
//! Responses must come from a real server: do not write the output of this crate into the files.
//!
//! | request | effect |
//! |---|---|
//! | `crd`, `version` | creates a definition of widgets, with a merge patch for it or for its version |
//! | `root`, `spec` | creates one with this schema for the object, or for its `spec` |
//! | `amend`, `respec` | updates the definition with a merge patch, or with a new schema for `spec` |
//! | `create`, `update`, `status` | writes an object with these fields; updates are of the last one that was written |
//! | `value`, `change` | creates or updates an object with this `spec` |
//! | `scale`, `cells`, `publish` | reads the Scale, the table row, or the OpenAPI schemas |

use super::*;
use crate::json::{object, remove};
use crate::{Definition, OpenApi, lifecycle};
use api::Timestamp;

#[test]
fn definitions_are_validated_as_upstream_does() {
    replay(include_str!("answers/definitions.txt"));
}

#[test]
fn objects_are_served_as_upstream_does() {
    replay(include_str!("answers/objects.txt"));
}

#[test]
fn formats_accept_the_same_values_as_upstream() {
    replay(include_str!("answers/formats.txt"));
}

fn replay(script: &str) {
    let mut server = Server::default();
    let mut differences = String::new();
    let mut lines = script.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).peekable();
    while let Some(request) = lines.next() {
        let expected: Vec<&str> = std::iter::from_fn(|| lines.next_if(|line| line.starts_with("  "))).collect();
        let (verb, argument) = request.split_once(' ').unwrap();
        let answer = server.answer(verb, yaml(argument));
        let answer: Vec<String> = answer.iter().map(|line| format!("  {}", line.replace('\n', "\\n"))).collect();
        if answer != expected {
            differences += &format!("\n{request}\nupstream:\n{}\nhere:\n{}\n", expected.join("\n"), answer.join("\n"));
        }
    }
    assert!(differences.is_empty(), "{differences}");
}

#[derive(Default)]
struct Server {
    crd: Value,
    object: Value,
}

impl Server {
    fn answer(&mut self, verb: &str, argument: Value) -> Vec<String> {
        let definition = Definition::parse(&self.crd);
        let version = || definition.version("v1").unwrap();
        match verb {
            "crd" => self.define(widgets(argument), false),
            "version" => self.answer("crd", with_version(argument)),
            "root" => self.answer("crd", with_schema(argument)),
            "spec" => self.answer("crd", with_spec(argument)),
            "amend" => self.define(decoded(merged(self.crd.clone(), argument)), true),
            "respec" => self.answer("amend", with_spec(argument)),
            "create" | "update" | "status" => self.write(version(), verb, argument),
            "value" => self.answer("create", object([("spec", argument)])),
            "change" => self.answer("update", object([("spec", argument)])),
            "scale" => match version().scale(&self.object) {
                Ok(scale) => vec![format!("[{},{}]", scale["spec"], scale["status"])],
                Err(status) => vec![format!("{} {status}", status.code)],
            },
            "cells" => vec![Value::from(&version().cells(&self.object, Timestamp::UNIX_EPOCH)[1..]).to_string()],
            "publish" => {
                let schemas = version().published_schemas(if argument == "v2" { OpenApi::V2 } else { OpenApi::V3 });
                schemas.iter().map(|(name, schema)| format!("{name} {schema}")).collect()
            }
            _ => panic!("unknown request {verb}"),
        }
    }

    fn define(&mut self, mut crd: Value, exists: bool) -> Vec<String> {
        let result =
            if exists { strategy::prepare_update(&mut crd, &self.crd) } else { strategy::prepare_create(&mut crd) };
        let warnings = match result {
            Ok(warnings) => warnings,
            Err(errors) => return lines(&errors),
        };
        if let Some(status) = lifecycle::next_status(&crd, &[], Timestamp::UNIX_EPOCH) {
            crd["status"] = status;
        }
        self.crd = crd;
        success(warnings, "ok".to_owned())
    }

    fn write(&mut self, version: &crate::Version, verb: &str, mut new: Value) -> Vec<String> {
        let mut old = if verb == "create" { widget(Value::Null) } else { self.object.clone() };
        version.read_stored(&mut old);
        new["metadata"] = merged(old["metadata"].clone(), remove(&mut new, "metadata").unwrap_or(object([])));
        (new["apiVersion"], new["kind"]) = (old["apiVersion"].clone(), old["kind"].clone());
        let unknown = match version.decode(&mut new) {
            Ok(decoded) => decoded.unknown,
            Err(why) => return vec![format!("400 {why}")],
        };
        let result = match verb {
            "create" => version.prepare_create(&mut new),
            "update" => version.prepare_update(&mut new, &old),
            _ => version.prepare_status_update(&mut new, &old),
        };
        let warnings = match result {
            Ok(warnings) => [unknown, warnings].concat(),
            Err(errors) => return lines(&errors),
        };
        self.object = new.clone();
        let generation = new["metadata"]["generation"].take();
        crate::schema::META_FIELDS.iter().for_each(|name| drop(remove(&mut new, name)));
        success(warnings, format!("generation {generation} {new}"))
    }
}

fn success(warnings: Vec<String>, last: String) -> Vec<String> {
    warnings.iter().map(|warning| format!("warning {warning}")).chain([last]).collect()
}
