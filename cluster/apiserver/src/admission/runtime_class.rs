//! Fields that a pod takes from its RuntimeClass, as in upstream's admission plugin `RuntimeClass`.

use crate::storage::lookup;
use crate::storage::stored::{map_at, meta_text};
use api::core::v1::Toleration;
use api::node::v1::{RuntimeClass, Scheduling};
use api::{Quantity, QuantityText, Resource, Status, resource};
use serde_json::{Map, Value};
use std::collections::BTreeMap;
use std::sync::Arc;
use store::mvcc::Tree;

/// Sets the overhead and the scheduling constraints of a new pod from its class.
///
/// # Errors
/// 403 if there is no such class, or if the pod contradicts it.
pub fn admit(tree: &Tree, pods: &Arc<Resource>, pod: &mut Value) -> Result<(), Status> {
    let name = meta_text(pod, "name").to_owned();
    let forbidden = |why: String| Status::forbidden(pods, &name, &why);
    let Some(spec) = map_at(pod, "spec") else { return Ok(()) };
    let class_name = spec.get("runtimeClassName").and_then(Value::as_str).unwrap_or_default();
    let class: Option<RuntimeClass> = if class_name.is_empty() {
        None
    } else {
        let classes = resource::find("node.k8s.io", "RuntimeClass").expect("runtime classes are in the table");
        let found = lookup::object(tree, classes, "", class_name);
        let found = found.ok_or_else(|| forbidden(format!("pod rejected: RuntimeClass {class_name:?} not found")))?;
        Some(found.parse()?)
    };
    let (overhead, scheduling) = class.map(|class| (class.overhead, class.scheduling)).unwrap_or_default();
    set_overhead(spec, overhead.map(|overhead| overhead.pod_fixed.unwrap_or_default())).map_err(forbidden)?;
    match scheduling {
        Some(scheduling) => schedule(spec, scheduling).map_err(forbidden),
        None => Ok(()),
    }
}

fn set_overhead(spec: &mut Map<String, Value>, wanted: Option<BTreeMap<String, QuantityText>>) -> Result<(), String> {
    let given = spec.get("overhead").filter(|given| !given.is_null()).cloned();
    match (wanted, given) {
        (None, None) => Ok(()),
        (None, Some(_)) => {
            Err("pod rejected: Pod Overhead set without corresponding RuntimeClass defined Overhead".to_owned())
        }
        (Some(wanted), given) => {
            let given = given.filter(|given| given.as_object().is_none_or(|given| !given.is_empty()));
            let amounts = |texts: &BTreeMap<String, QuantityText>| -> BTreeMap<String, Option<Quantity>> {
                texts.iter().map(|(name, text)| (name.clone(), Quantity::parse(&text.0).ok())).collect()
            };
            let given = given.map(serde_json::from_value::<BTreeMap<String, QuantityText>>);
            if given.is_some_and(|given| given.ok().is_none_or(|given| amounts(&given) != amounts(&wanted))) {
                return Err("pod rejected: Pod's Overhead doesn't match RuntimeClass's defined Overhead".to_owned());
            }
            spec.insert("overhead".to_owned(), serde_json::to_value(wanted).unwrap_or_default());
            Ok(())
        }
    }
}

fn schedule(spec: &mut Map<String, Value>, class: Scheduling) -> Result<(), String> {
    if let Some(wanted) = class.node_selector.filter(|selector| !selector.is_empty()) {
        let slot = spec.entry("nodeSelector").or_insert(Value::Null);
        if slot.is_null() {
            *slot = Value::Object(Map::new());
        }
        // Validation refuses a value that is not a map later, with its path.
        let Some(selector) = slot.as_object_mut() else { return Ok(()) };
        for (key, value) in wanted {
            match selector.get(&key).and_then(Value::as_str) {
                Some(given) if given != value => {
                    return Err(format!(
                        "conflict: runtimeClass.scheduling.nodeSelector[{key}] = {value}; \
                         pod.spec.nodeSelector[{key}] = {given}"
                    ));
                }
                Some(_) | None => selector.insert(key, value.into()),
            };
        }
    }
    if let Some(wanted) = class.tolerations.filter(|tolerations| !tolerations.is_empty()) {
        let given = spec.get("tolerations").cloned().unwrap_or_default();
        let Ok(given) = serde_json::from_value::<Option<Vec<Toleration>>>(given) else { return Ok(()) };
        let merged = merge(given.into_iter().flatten().chain(wanted).collect());
        spec.insert("tolerations".to_owned(), serde_json::to_value(merged).unwrap_or_default());
    }
    Ok(())
}

/// Removes tolerations that another one covers. Keeps the first of any duplicates.
fn merge(all: Vec<Toleration>) -> Vec<Toleration> {
    let is_needed = |(place, one): &(usize, &Toleration)| {
        !all.iter().enumerate().any(|(other_place, other)| {
            let is_first = other_place < *place || other != *one;
            other_place != *place && is_first && covers(other, one)
        })
    };
    all.iter().enumerate().filter(is_needed).map(|(_, one)| one.clone()).collect()
}

/// Returns whether `one` tolerates everything that `other` does.
fn covers(one: &Toleration, other: &Toleration) -> bool {
    fn text(text: &Option<String>) -> &str {
        text.as_deref().unwrap_or_default()
    }
    let exists = text(&one.operator) == "Exists";
    let key = text(&one.key) == text(&other.key) || (text(&one.key).is_empty() && exists);
    let effect = text(&one.effect) == text(&other.effect) || text(&one.effect).is_empty();
    let lasts = match (one.toleration_seconds, other.toleration_seconds) {
        (Some(one), Some(other)) => one >= other,
        (Some(_), None) => text(&one.effect) != "NoExecute",
        (None, _) => true,
    };
    let equal = matches!(text(&other.operator), "" | "Equal") && text(&one.value) == text(&other.value);
    one == other || (key && effect && lasts && (exists || equal))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn tolerations_that_others_cover_are_left_out() {
        let toleration = |text: &str| {
            let [key, operator, effect] = text.split(' ').collect::<Vec<_>>()[..] else { panic!("three words") };
            let text = |text: &str| Some(text.to_owned()).filter(|text| text != "-");
            Toleration { key: text(key), operator: text(operator), effect: text(effect), ..Toleration::default() }
        };
        let merged = |texts: &[&str]| {
            let merged = merge(texts.iter().map(|text| toleration(text)).collect());
            merged.iter().map(|one| one.key.clone().unwrap_or_default()).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(merged(&["a Exists -", "a Exists NoSchedule", "b Exists -"]), "a b");
        assert_eq!(merged(&["a Exists NoSchedule", "a Exists -"]), "a");
        assert_eq!(merged(&["a Exists NoSchedule", "a Exists NoExecute"]), "a a");
        assert_eq!(merged(&["a Exists -", "b Exists -", "a Exists -"]), "a b");
        assert_eq!(merged(&["a Exists -", "- Exists -"]), "");
    }

    #[test]
    fn a_pod_may_name_the_overhead_of_its_class_and_no_other() {
        let wanted = || Some(BTreeMap::from([("cpu".to_owned(), QuantityText("250m".to_owned()))]));
        let set = |given: Value, wanted| {
            let mut pod = json!({"spec": {"overhead": given}});
            set_overhead(map_at(&mut pod, "spec").unwrap(), wanted).map(|()| pod["spec"]["overhead"].clone())
        };
        assert_eq!(set(Value::Null, wanted()), Ok(json!({"cpu": "250m"})));
        assert_eq!(set(json!({"cpu": "0.25"}), wanted()), Ok(json!({"cpu": "250m"})));
        assert_eq!(set(json!({}), wanted()), Ok(json!({"cpu": "250m"})));
        assert!(set(json!({"cpu": "1"}), wanted()).unwrap_err().contains("doesn't match"));
        assert!(set(json!({"cpu": "1"}), None).unwrap_err().contains("without corresponding RuntimeClass"));
    }
}
