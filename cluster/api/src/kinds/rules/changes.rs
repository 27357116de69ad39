//! Rules that compare an object with its stored state.

use super::walk::{Place, Step, get, same};
use super::{functions, single};
use crate::field::{Errors, IMMUTABLE};
use serde_json::Value;

/// A check that compares an object with its former state.
#[derive(Clone, Debug)]
pub(super) struct Change {
    /// The path of a single field.
    pub path: Vec<Step>,
    pub how: ChangeRule,
    pub message: String,
}

#[derive(Clone, Debug)]
pub(super) enum ChangeRule {
    /// The field does not change.
    Immutable,
    /// The field may not change, except in these subfields.
    Fixed(Vec<String>),
    Function(functions::Compare),
}

impl Change {
    /// Checks the change. `is_corrected` returns whether the field at a path was invalid and is valid now. Such a field
    /// may change inside a fixed one, because the object would otherwise stay invalid permanently.
    pub fn run(&self, new: &Value, old: &Value, is_corrected: &dyn Fn(&str) -> bool, errors: &mut Errors) {
        let (value, before) = (single(new, &self.path), single(old, &self.path));
        let message = if self.message.is_empty() { IMMUTABLE } else { &self.message };
        Place::root(new).all(&self.path, &mut |place| match &self.how {
            ChangeRule::Function(compare) => compare(new, old, errors),
            ChangeRule::Immutable | ChangeRule::Fixed(_) if same(value, before) => {}
            ChangeRule::Immutable => errors.invalid(&place.path(), value, message),
            ChangeRule::Fixed(except) => {
                let is_allowed = |name: &String| {
                    except.contains(name)
                        || same(get(value, name), get(before, name))
                        || is_corrected(&place.field(name).path().to_string())
                };
                let objects = value.as_object().zip(before.as_object());
                if !objects.is_some_and(|(new, old)| new.keys().chain(old.keys()).all(is_allowed)) {
                    errors.forbidden(&place.path(), message);
                }
            }
        });
    }
}
