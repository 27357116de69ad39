//! Removes the fields that an applier no longer applies, unless another manager owns them.

use super::fields::{self, with_declared_parents};
use crate::json::Form;
use crate::label::{self, Items};
use crate::schema::{Node, Shape};
use crate::set::Set;
use serde_json::Value;

/// Prunes a merged object. `previous` has the applier's former fields, and `owned` all fields that have an owner now.
///
/// A struct or a list item is removed as a whole, including its defaults, once its last owner drops it.
pub fn prune(root: Node<'_>, object: &mut Value, previous: Set, owned: Set) {
    let (previous, owned) = (with_declared_parents(root, previous), with_declared_parents(root, owned));
    if previous.intersection(&owned) == previous {
        return;
    }
    let paths = |value: &Value| with_declared_parents(root, fields::of(root, value));
    let all = paths(object);
    let lost_by_removing = |set: &Set| {
        let (mut rest, mut lost) = (object.clone(), all.clone());
        remove(root, &mut rest, set);
        lost.subtract(&paths(&rest));
        lost
    };
    let mut abandoned = lost_by_removing(&previous);
    abandoned.subtract(&owned);
    // Fields that the applier never owned stay, unless they are inside a removed value.
    let removed = lost_by_removing(&abandoned).intersection(&previous);
    remove(root, object, &removed);
}

/// Removes the paths below a value. A map or list that loses all its parts becomes null, as upstream.
fn remove(node: Node<'_>, value: &mut Value, set: &Set) {
    let keep = |node: Node<'_>, value: &mut Value, below: Option<&Set>| match below {
        Some(below) if below.member => false,
        Some(below) => {
            remove(node, value, below);
            true
        }
        None => true,
    };
    let emptied = match (node.shape(Form::of(value)), &mut *value) {
        (Shape::Map(map), Value::Object(members)) if !map.atomic => {
            members.retain(|name, value| keep(map.member(name), value, set.children.get(&label::member(name))));
            members.is_empty()
        }
        (Shape::List(list), Value::Array(values)) if !list.atomic => {
            let items = Items::of(&list);
            values.retain_mut(|item| {
                let below = items.label(item).ok().and_then(|label| set.children.get(&label));
                keep(list.item, item, below)
            });
            values.is_empty()
        }
        (Shape::Scalar(_) | Shape::Map(_) | Shape::List(_), _) => false,
    };
    if emptied {
        *value = Value::Null;
    }
}
