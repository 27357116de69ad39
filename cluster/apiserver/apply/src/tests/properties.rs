use super::*;
use crate::diff::diff;
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use std::collections::{BTreeMap, BTreeSet};

const NAMES: &[&str] = &["a", "ab", "q\"}", "\\", "é\n"];

fn any_value() -> impl Strategy<Value = Value> {
    let leaf = select(vec![Value::Null, json!(1), json!(12), json!("],\""), json!(true)]);
    leaf.prop_recursive(3, 12, 3, |inner| {
        prop_oneof![
            vec(inner.clone(), 0..3).prop_map(Value::from),
            btree_map(select(NAMES), inner, 0..4).prop_map(|map| json!(map)),
        ]
    })
}

/// Returns bodies of widgets that fit their schema.
fn any_widget() -> impl Strategy<Value = Value> {
    let colours = subsequence(NAMES, 0..4).prop_shuffle();
    let ports = btree_map(8..12, select(NAMES), 0..3);
    let fields = subsequence(vec!["colours", "free", "ports", "size"], 0..=4);
    (colours, any_value(), ports, 0..2, fields).prop_map(|(colours, free, ports, size, fields)| {
        let ports: Vec<_> = ports.into_iter().map(|(port, name)| json!({"port": port, "name": name})).collect();
        let mut spec = json!({"colours": colours, "free": free, "ports": ports, "size": size});
        spec.as_object_mut().unwrap().retain(|name, _| fields.contains(&name.as_str()));
        json!({"spec": spec})
    })
}

/// Returns writes to a widget: the manager, true for an apply, and the body.
fn any_history() -> impl Strategy<Value = Vec<(&'static str, bool, Value)>> {
    vec((select(NAMES[..4].to_vec()), any::<bool>(), any_widget()), 1..5)
}

fn replay(history: Vec<(&str, bool, Value)>) -> Server {
    let mut server = Server::widget();
    for (manager, applies, body) in history {
        if applies {
            server.apply_value(manager, body, true)
        } else {
            server.update_value(manager, body)
        };
    }
    server
}

/// Returns the parts of a value of a widget by their steps, or nothing if it is atomic.
fn parts<'a>(path: &str, value: Option<&'a Value>) -> BTreeMap<String, &'a Value> {
    let items = value.and_then(Value::as_array).into_iter().flatten();
    match path {
        ".spec.colours" => items.map(|item| (format!("[={item}]"), item)).collect(),
        ".spec.ports" => items.map(|item| (format!("[port={},protocol=\"TCP\"]", item["port"]), item)).collect(),
        _ => value
            .and_then(Value::as_object)
            .into_iter()
            .flatten()
            .map(|(name, part)| (format!(".{name}"), part))
            .collect(),
    }
}

/// Collects the written and the removed paths by looking at every part of both values.
fn naive_diff(path: &str, old: Option<&Value>, new: Option<&Value>, found: &mut [BTreeSet<String>; 2]) {
    let (old_parts, new_parts) = (parts(path, old), parts(path, new));
    let steps: BTreeSet<_> = old_parts.keys().chain(new_parts.keys()).collect();
    for step in &steps {
        naive_diff(&format!("{path}{step}"), old_parts.get(*step).copied(), new_parts.get(*step).copied(), found);
    }
    let is_whole = |value: Option<&Value>| {
        path.starts_with(".spec.free") && value.is_some_and(|value| !value.is_object() && !value.is_null())
    };
    if new.is_none() {
        found[1].insert(path.to_owned());
    } else if old.is_none() || (old != new && (steps.is_empty() || is_whole(old) || is_whole(new))) {
        found[0].insert(path.to_owned());
    }
}

/// Writes a value with the members of its objects in reverse order.
fn reversed(value: &Value) -> String {
    match value {
        Value::Array(items) => format!("[{}]", items.iter().map(reversed).collect::<Vec<_>>().join(",")),
        Value::Object(map) => {
            let members = map.iter().rev().map(|(name, value)| format!("{}:{}", json!(name), reversed(value)));
            format!("{{{}}}", members.collect::<Vec<_>>().join(","))
        }
        scalar => scalar.to_string(),
    }
}

/// Removes empty maps and lists. As upstream, an apply that empties one prunes it, and the next apply restores it.
fn without_empty_parts(value: Value) -> Option<Value> {
    let value = match value {
        Value::Object(map) => {
            map.into_iter().filter_map(|(name, part)| Some((name, without_empty_parts(part)?))).collect()
        }
        other => other,
    };
    (value != json!({}) && value != json!([])).then_some(value)
}

fn damage(mut bytes: Vec<u8>, edits: &[(usize, u8)]) -> Vec<u8> {
    for &(at, byte) in edits {
        let at = at % bytes.len().max(1);
        match bytes.get_mut(at) {
            Some(slot) if byte != 0 => *slot = byte,
            _ => bytes.truncate(at),
        }
    }
    bytes
}

proptest! {
    #[test]
    fn the_diff_of_text_equals_a_naive_diff_of_values(old in any_widget(), new in any_widget(), reverse: bool) {
        let mut expected = Default::default();
        naive_diff("", Some(&old), Some(&new), &mut expected);
        let text = if reverse { reversed(&new) } else { new.to_string() };
        let changes = diff(widget_schema().root(), &json::text(&old), text.as_bytes());
        prop_assert_eq!([changes.written, changes.removed].map(|set| BTreeSet::from_iter(paths(&set))), expected);
    }

    #[test]
    fn ownership_survives_a_round_trip(history in any_history()) {
        let stored = replay(history).stored;
        prop_assert_eq!(from_value(&to_value(&stored).unwrap_or_default()).unwrap(), stored);
    }

    #[test]
    fn applying_twice_changes_nothing(history in any_history(), body in any_widget()) {
        let mut server = replay(history);
        let body = without_empty_parts(body).unwrap_or_else(|| json!({}));
        let once = server.apply_value("a", body.clone(), true).clone();
        server.apply_value("a", body, false);
        prop_assert_eq!((server.object, server.log), (once.object, String::new()));
        // An object that has lost all its owners gets one for its fields in the next apply.
        prop_assert!(server.stored == once.stored || once.stored.is_empty());
    }

    #[test]
    fn damaged_bytes_cause_no_panic(
        history in any_history(),
        body in any_widget(),
        edits in vec((0..1000_usize, prop_oneof![select(b"\0\"\\{}[],:".to_vec()), any::<u8>()]), 1..4),
    ) {
        let mut server = replay(history);
        let [old, new] = [server.object.as_ref().unwrap(), &body].map(|value| damage(json::text(value), &edits));
        let stored = damage(server.stored.clone(), &edits);
        let sent = to_value(&stored);
        let write = Update { old: Some(&old), new: &new, stored: &stored, sent: sent.as_ref(), unowned: None };
        server.stored = update(&server.schema, &server.writer("a"), &write).into_owned();
        from_scale(&stored, &to_scale(&stored, &["spec", "size"]), "v1", &["spec", "size"]);
        server.apply_value("b", body.clone(), false).apply_value("b", body, true);
    }
}

#[test]
fn damaged_framing_is_served_as_no_entries() {
    let stored =
        Server::widget().apply("one", "spec: {size: 1}").update("two", "spec: {size: 1, free: 1}").stored.clone();
    for damaged in [&stored[..stored.len() - 1], &stored[1..], &[1; 3], &[[1].as_slice(), &[0xff; 20]].concat()] {
        let mut out = b"before".to_vec();
        write_json(damaged, &mut out);
        assert_eq!(out, b"before[]");
    }
}

#[test]
fn nesting_beyond_the_limit_is_owned_as_a_whole() {
    let nested = |leaf: &str| format!("{}{leaf}{}", "{\"a\":".repeat(5000), "}".repeat(5000));
    let changes = diff(Schema::custom(&Value::Null).root(), nested("1").as_bytes(), nested("2").as_bytes());
    assert_eq!(paths(&changes.written), [".a".repeat(json::MAX_DEPTH)]);
}
