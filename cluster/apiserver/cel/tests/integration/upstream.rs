//! Compares results, errors, estimates and costs with those that Kubernetes' own CEL environment gave (`facts/NOTICE`).

use std::collections::BTreeSet;

use cel::{Bindings, CALL_COST_LIMIT, Environment, Field, ListType, Output, Shape};
use serde_json::{Map, Value, json};

const DIFFERENCES: &str = include_str!("../../../../../workloads/differences.txt");

#[test]
fn results_differ_from_upstream_only_where_recorded() {
    let (mut environment, mut group) = (Environment::new(), Value::Null);
    let (mut cases, mut differences) = (0, BTreeSet::new());
    for line in include_str!("../../facts/cases.jsonl").lines() {
        let mut theirs: Value = serde_json::from_str(line).unwrap();
        let Some(Value::String(source)) = theirs.as_object_mut().unwrap().remove("expr") else {
            // Cases without a schema were estimated with a `self` of size 0.
            let declared = shape(&theirs["schema"], "selfType").unwrap_or_else(Shape::integer);
            environment = Environment::new().variable("self", declared);
            group = theirs;
            continue;
        };
        cases += 1;
        let mut ours = evaluate_case(&environment, &source, &group["self"], theirs.get("cost").is_some());
        // Upstream still evaluates the other arguments of a call after one has failed.
        if theirs.get("error").is_some() {
            theirs.as_object_mut().unwrap().remove("cost");
            ours.remove("cost");
        }
        let mut theirs = theirs.as_object().unwrap().clone();
        theirs.retain(|key, value| ours.get(key) != Some(value) || ours.remove(key).is_none());
        if ours != theirs {
            let rule = format!("> cel | {} | upstream {} | here {}", json!(source), json!(theirs), json!(ours));
            differences.insert(rule);
        }
    }
    assert_eq!(cases, 1930);
    let rules = DIFFERENCES.lines().map(str::trim_start).filter(|line| line.starts_with("> cel | "));
    let listed: BTreeSet<String> = rules.map(str::to_owned).collect();
    let missing: Vec<&str> = differences.difference(&listed).map(String::as_str).collect();
    let outdated: Vec<&str> = listed.difference(&differences).map(String::as_str).collect();
    assert!(
        differences == listed,
        "workloads/differences.txt lacks:\n{}\nand should no longer have:\n{}",
        missing.join("\n"),
        outdated.join("\n")
    );
}

fn evaluate_case(environment: &Environment, source: &str, object: &Value, evaluate: bool) -> Map<String, Value> {
    let mut facts = Vec::new();
    match environment.compile(source) {
        Err(error) => facts.push(("invalid", json!(error.to_string()))),
        Ok(program) if !evaluate => facts.push(("estimate", json!(program.max_cost()))),
        Ok(program) => {
            let evaluation = program.evaluate(&Bindings::new().json("self", object), CALL_COST_LIMIT);
            facts.extend([("estimate", json!(program.max_cost())), ("cost", json!(evaluation.cost))]);
            facts.push(match evaluation.result {
                Ok(Output::Bool(value)) => ("result", json!(value)),
                Ok(Output::String(text)) => ("result", json!(text)),
                Ok(Output::Null) => ("type", json!("null_type")),
                Ok(Output::Other(name)) => ("type", json!(name)),
                Ok(Output::Patch(_)) => unreachable!("the environment has no patch types"),
                Err(error) => ("error", json!(error.to_string())),
            });
        }
    }
    facts.into_iter().map(|(key, value)| (key.to_owned(), value)).collect()
}

fn shape(schema: &Value, name: &str) -> Option<Shape> {
    let bound = |key: &str| schema[key].as_u64();
    if schema["x-kubernetes-int-or-string"] == true {
        return Some(Shape::int_or_string(bound("maxLength")));
    }
    Some(match (schema["type"].as_str()?, schema["format"].as_str()) {
        ("boolean", _) => Shape::boolean(),
        ("integer", _) => Shape::integer(),
        ("number", _) => Shape::number(),
        ("string", Some("byte")) => Shape::bytes(bound("maxLength")),
        ("string", Some("duration")) => Shape::duration(),
        ("string", Some("date")) => Shape::date(),
        ("string", Some("date-time")) => Shape::date_time(),
        ("string", _) if bound("maxLength").is_none() && schema["enum"].is_array() => {
            Shape::enumeration(strings(&schema["enum"]).iter().map(String::len).max()? as u64)
        }
        ("string", _) => Shape::string(bound("maxLength")),
        ("array", _) => {
            let list_type = match schema["x-kubernetes-list-type"].as_str() {
                Some("set") => ListType::Set,
                Some("map") => ListType::Map(strings(&schema["x-kubernetes-list-map-keys"])),
                _ => ListType::Atomic,
            };
            Shape::list(shape(&schema["items"], &format!("{name}.@idx"))?, bound("maxItems"), list_type)
        }
        _ if schema["additionalProperties"].is_object() => {
            Shape::map(shape(&schema["additionalProperties"], &format!("{name}.@elem"))?, bound("maxProperties"))
        }
        _ => object(schema, name),
    })
}

fn object(schema: &Value, name: &str) -> Shape {
    let mut properties = schema["properties"].as_object().cloned().unwrap_or_default();
    if schema["x-kubernetes-embedded-resource"] == true {
        let text = json!({"type": "string"});
        let metadata = json!({"type": "object", "properties": {"name": text, "generateName": text}});
        for (key, implied) in [("apiVersion", &text), ("kind", &text), ("metadata", &metadata)] {
            properties.entry(key).or_insert_with(|| implied.clone());
        }
    }
    let fields = properties.iter().filter_map(|(key, property)| {
        let required = strings(&schema["required"]).contains(key) && property["default"].is_null();
        Some(Field { required, ..Field::new(key, shape(property, &format!("{name}.{key}"))?) })
    });
    Shape::object(name, fields)
}

fn strings(list: &Value) -> Vec<String> {
    list.as_array().into_iter().flatten().filter_map(|item| Some(item.as_str()?.to_owned())).collect()
}
