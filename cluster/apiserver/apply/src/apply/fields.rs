//! Lists the paths that a manager owns by applying a value.

use crate::json::Form;
use crate::label::{self, Items};
use crate::schema::{Node, Shape};
use crate::set::Set;
use serde_json::{Map, Value};

/// Returns the paths of a value. A declared field that has parts is not a member itself: only its parts are.
pub fn of(node: Node<'_>, value: &Value) -> Set {
    let mut set = Set::default();
    match node.shape(Form::of(value)) {
        Shape::Map(map) if !map.atomic => {
            for (name, value) in value.as_object().into_iter().flatten() {
                let mut below = of(map.member(name), value);
                below.member |=
                    value.is_null() || value.as_object().is_some_and(Map::is_empty) || map.declared(name).is_none();
                set.put(label::member(name), below);
            }
        }
        Shape::List(list) if !list.atomic => {
            let items = Items::of(&list);
            for item in value.as_array().into_iter().flatten() {
                let Ok(label) = items.label(item) else { continue };
                // Duplicates are owned together, as one atomic value.
                let below = if set.children.contains_key(&label) { Set::LEAF } else { of(list.item, item) };
                set.put(label, Set { member: true, ..below });
            }
        }
        Shape::Scalar(_) | Shape::Map(_) | Shape::List(_) => set.member = true,
    }
    set
}

/// Adds each declared field of which the set has a part.
pub fn with_declared_parents(node: Node<'_>, mut set: Set) -> Set {
    add_declared_parents(node, &mut set);
    set
}

fn add_declared_parents(node: Node<'_>, set: &mut Set) {
    for (label, below) in &mut set.children {
        let name = label::member_name(label);
        match (node.shape(if name.is_some() { Form::Map } else { Form::List }), name) {
            (Shape::Map(map), Some(name)) => {
                below.member |= map.declared(&name).is_some();
                add_declared_parents(map.member(&name), below);
            }
            (Shape::List(list), None) => add_declared_parents(list.item, below),
            (Shape::Scalar(_) | Shape::Map(_) | Shape::List(_), _) => {}
        }
    }
}
