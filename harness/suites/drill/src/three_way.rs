//! The patches with which `kubectl apply` and Helm 3 turn one form of an object into another. Pure.

use crate::application::{Manifest, type_of};
use api::schema::{self, Field, Type};
use serde_json::{Map, Value, json};

/// Returns the strategic merge patch of a three-way merge: it removes the fields that only `old` has, and sets those of
/// `new` even if someone else has changed them in `live`. Returns `None` if there is nothing to change.
pub(crate) fn patch(old: &Manifest, new: &Manifest, live: &Value) -> Option<Value> {
    let schema = schema::find_or_custom(&new.resource().type_name);
    let patch = patch_fields(Some(schema), &old.object, &new.object, live);
    (!patch.is_empty()).then_some(Value::Object(patch))
}

/// Like [`patch`], for any part of an object.
pub(crate) fn patch_fields(schema: Option<&Type>, old: &Value, new: &Value, live: &Value) -> Map<String, Value> {
    let removed = fields(old).filter(|(name, _)| new[name.as_str()].is_null());
    let mut patch: Map<_, _> = removed.map(|(name, _)| (name.clone(), Value::Null)).collect();
    for (name, value) in
        fields(new).filter(|(name, value)| old[name.as_str()] != **value || !is_part_of(value, &live[name.as_str()]))
    {
        let field = schema.and_then(|it| it.field(name));
        patch.insert(name.clone(), patch_value(field, &old[name], value, &live[name]));
    }
    patch
}

fn patch_value(field: Option<&Field>, old: &Value, new: &Value, live: &Value) -> Value {
    let schema = field.and_then(|it| type_of(&it.kind));
    let patch_object = |old: &Value, new: &Value, live: &Value| {
        let mut patch = patch_fields(schema, old, new, live);
        if field.is_some_and(|it| it.retain_keys) {
            patch.insert("$retainKeys".to_owned(), fields(new).map(|(name, _)| name.as_str()).collect());
        }
        Value::Object(patch)
    };
    match (new, field.filter(|it| it.merge).and_then(|it| it.merge_key)) {
        (Value::Object(_), _) if live.is_object() && !field.is_some_and(|it| it.replace) => {
            patch_object(old, new, live)
        }
        (Value::Array(items), Some(key)) if live.is_array() => {
            let changed = items.iter().map(|item| match element(live, key, item) {
                Value::Null => item.clone(),
                existing => {
                    let mut patch = patch_object(element(old, key, item), item, existing);
                    patch[key] = item[key].clone();
                    patch
                }
            });
            let removed = old.as_array().into_iter().flatten().filter(|item| element(new, key, item).is_null());
            changed.chain(removed.map(|item| json!({key: item[key], "$patch": "delete"}))).collect()
        }
        _ => new.clone(),
    }
}

fn fields(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
    object.as_object().into_iter().flatten().filter(|(_, value)| !value.is_null())
}

/// Returns the element of a list that has the same merge key as `item`, or null.
fn element<'a>(list: &'a Value, key: &str, item: &Value) -> &'a Value {
    list.as_array().into_iter().flatten().find(|it| it[key] == item[key]).unwrap_or(&Value::Null)
}

/// Returns whether `live` has everything that `wanted` sets. A server omits empty values, and fills in defaults.
fn is_part_of(wanted: &Value, live: &Value) -> bool {
    match wanted {
        Value::Object(_) => fields(wanted).all(|(name, value)| is_part_of(value, &live[name])),
        Value::Array(items) => items.iter().enumerate().all(|(index, item)| is_part_of(item, &live[index])),
        _ => wanted == live || *wanted == false || *wanted == "" || (*wanted == 0 && live.is_null()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::patch::PatchKind;

    /// Returns the spec of a Deployment after an upgrade.
    fn upgraded(old: Value, new: Value, live: Value) -> Value {
        let deployment = |spec| Manifest {
            object: json!({"apiVersion": "apps/v1", "kind": "Deployment", "spec": spec}),
            origin: None,
        };
        let [old, new, live] = [old, new, live].map(deployment);
        let patch = patch(&old, &new, &live.object).unwrap_or(json!({}));
        let schema = schema::find_or_custom(&new.resource().type_name);
        api::patch::apply(PatchKind::Strategic, schema, live.object, patch, usize::MAX).expect("it is valid")["spec"]
            .take()
    }

    #[test]
    fn a_field_of_the_chart_is_restored_and_any_other_is_kept() {
        let [none, one, six] = [json!({}), json!({"replicas": 1}), json!({"replicas": 6})];
        assert_eq!(upgraded(one.clone(), one.clone(), six.clone()), one);
        assert_eq!(upgraded(one, none.clone(), six.clone()), none);
        assert_eq!(upgraded(none.clone(), none, six.clone()), six);
    }

    #[test]
    fn an_injected_container_is_kept_and_a_removed_one_is_deleted() {
        let spec = |containers: &[(&str, &str)]| {
            let containers: Vec<_> =
                containers.iter().map(|(name, image)| json!({"name": name, "image": image})).collect();
            json!({"template": {"spec": {"containers": containers}}})
        };
        let old = [("web", "1"), ("cache", "1")];
        let result = upgraded(spec(&old), spec(&[("web", "2")]), spec(&[old[0], old[1], ("injected", "1")]));
        assert_eq!(result, spec(&[("web", "2"), ("injected", "1")]));
    }

    #[test]
    fn a_new_strategy_drops_the_defaults_of_the_old_one() {
        let recreate = json!({"strategy": {"type": "Recreate"}});
        let live = json!({"strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": "25%"}}});
        assert_eq!(upgraded(json!({}), recreate.clone(), live), recreate);
    }
}
