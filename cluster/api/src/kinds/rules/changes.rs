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
    pub how: How,
    pub message: String,
}

#[derive(Clone, Debug)]
pub(super) enum How {
    /// The field does not change.
    Immutable,
    /// Changes of the field are forbidden, except for those of these fields in it.
    Fixed(Vec<String>),
    Function(functions::Compare),
}

impl Change {
    /// Checks the change. `is_corrected` tells whether the field at a path was invalid and is valid now. Such a field may
    /// change inside a fixed one, because the object would otherwise stay invalid for good.
    pub fn run(&self, new: &Value, old: &Value, is_corrected: &dyn Fn(&str) -> bool, errors: &mut Errors) {
        let (value, before) = (single(new, &self.path), single(old, &self.path));
        let message = if self.message.is_empty() { IMMUTABLE } else { &self.message };
        Place::root(new).all(&self.path, &mut |place| match &self.how {
            How::Function(compare) => compare(new, old, errors),
            How::Immutable | How::Fixed(_) if same(value, before) => {}
            How::Immutable => errors.invalid(&place.path(), value, message),
            How::Fixed(except) => {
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
