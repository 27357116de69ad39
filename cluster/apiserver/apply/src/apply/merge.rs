//! Merges a configuration into a live value. Nothing is removed here but the old parts of atomic values.

use crate::json::Form;
use crate::label::{Items, Label};
use crate::schema::{List, Node, Shape};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Returns the merged value. `live` is `Null` if it is absent. A null in the configuration keeps the parts of a
/// granular value.
pub fn merge(node: Node<'_>, live: Value, configuration: &Value) -> Value {
    match (node.shape(Form::of(configuration)), live) {
        (Shape::Map(map), Value::Object(mut members)) if !map.atomic && !members.is_empty() => {
            for (name, value) in configuration.as_object().into_iter().flatten() {
                let slot = members.entry(name).or_insert(Value::Null);
                *slot = merge(map.member(name), slot.take(), value);
            }
            Value::Object(members)
        }
        (Shape::List(list), Value::Array(items)) if !list.atomic && !items.is_empty() => {
            Value::Array(merge_items(&list, items, configuration.as_array().map_or(&[], Vec::as_slice)))
        }
        (Shape::Scalar(_) | Shape::Map(_) | Shape::List(_), _) => configuration.clone(),
    }
}

/// A position in the live list.
enum Place {
    /// An item that the configuration does not mention.
    Foreign(Value),
    /// The position of an item that the configuration has too.
    Shared(Label),
}

/// Merges two associative lists. The configured items come in the order of the configuration, and the others stay
/// between the shared items that surrounded them, as far as that order allows.
fn merge_items(list: &List<'_>, live: Vec<Value>, configuration: &[Value]) -> Vec<Value> {
    let items = Items::of(list);
    let configured: Vec<_> = configuration.iter().filter_map(|item| Some((items.label(item).ok()?, item))).collect();
    let labels: BTreeSet<&Label> = configured.iter().map(|(label, _)| label).collect();
    let (mut shared, mut places) = (BTreeMap::new(), Vec::new());
    for item in live {
        match items.label(&item).ok().filter(|label| labels.contains(label)) {
            Some(label) => {
                // The configured item replaces duplicates instead of merging with one of them.
                shared.entry(label.clone()).and_modify(|first| *first = Value::Null).or_insert(item);
                places.push(Place::Shared(label));
            }
            None => places.push(Place::Foreign(item)),
        }
    }
    let anchors: Vec<&Label> =
        configured.iter().map(|(label, _)| label).filter(|label| shared.contains_key(*label)).collect();
    let (mut anchors, mut places) = (anchors.into_iter().peekable(), places.into_iter().peekable());
    let mut merged = Vec::new();
    for (label, item) in &configured {
        // Advance to the position of the next shared item. New items go just before it.
        let anchor = anchors.peek().copied();
        let is_new = anchors.next_if_eq(&label).is_none();
        while let Some(place) =
            places.next_if(|place| !(is_new && matches!(place, Place::Shared(at) if Some(at) == anchor)))
        {
            match place {
                Place::Foreign(item) => merged.push(item),
                Place::Shared(at) if anchor.is_none_or(|anchor| *anchor == at) => break,
                Place::Shared(_) => {}
            }
        }
        merged.push(merge(list.item, shared.remove(label).unwrap_or_default(), item));
    }
    for place in places {
        if let Place::Foreign(item) = place {
            merged.push(item);
        }
    }
    merged
}
