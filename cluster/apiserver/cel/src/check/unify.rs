//! Infers type parameters by CEL's rules of assignment, under which `dyn` fits everything.

use std::sync::Arc;

use crate::types::Type;

/// Maximum number of nodes of a type that are inspected. A few macros can double a type repeatedly, and no schema has
/// one this large. Beyond it, types are `dyn` and are checked during evaluation.
const MAX_TYPE_NODES: usize = 32;

#[derive(Default)]
pub(super) struct Inference {
    bound: Vec<Option<Type>>,
    /// The former values of the parameters that the current attempt has changed.
    undo: Vec<(usize, Option<Type>)>,
    steps_left: usize,
}

impl Inference {
    pub(crate) fn fresh(&mut self) -> Type {
        self.bound.push(None);
        Type::Parameter(self.bound.len() - 1)
    }

    /// Returns true if each actual type is assignable to its wanted type. If not, no parameter is bound.
    pub(crate) fn assign(&mut self, pairs: &[(&Type, &Type)]) -> bool {
        self.undo.clear();
        let fits = pairs.iter().all(|(actual, wanted)| {
            self.steps_left = MAX_TYPE_NODES;
            self.fit(actual, wanted)
        });
        while !fits && let Some((parameter, former)) = self.undo.pop() {
            self.bound[parameter] = former;
        }
        fits
    }

    fn fit(&mut self, actual: &Type, wanted: &Type) -> bool {
        let Some(steps_left) = self.steps_left.checked_sub(1) else { return true };
        self.steps_left = steps_left;
        match (actual, wanted) {
            (other, Type::Parameter(parameter)) | (Type::Parameter(parameter), other) => self.bind(*parameter, other),
            (Type::Dyn | Type::Error, _) | (_, Type::Dyn | Type::Error) | (Type::Meta(_), Type::Meta(_)) => true,
            (Type::Null, other) | (other, Type::Null) => matches!(
                other,
                Type::Null | Type::Object(_) | Type::Opaque(_) | Type::Optional(_) | Type::Timestamp | Type::Duration
            ),
            (Type::List(a), Type::List(b)) | (Type::Optional(a), Type::Optional(b)) => self.fit(a, b),
            (Type::Map(a, x), Type::Map(b, y)) => self.fit(a, b) && self.fit(x, y),
            _ => actual == wanted,
        }
    }

    fn bind(&mut self, parameter: usize, other: &Type) -> bool {
        let resolved = self.resolve(other);
        if resolved == Type::Parameter(parameter) {
            return true;
        }
        let ty = match self.bound[parameter].clone() {
            Some(known) if self.fit(other, &known) => most_general(self.resolve(other), self.resolve(&known)),
            Some(_) => return false,
            None if mentions(&resolved, parameter) => return false,
            None => resolved,
        };
        let former = self.bound[parameter].replace(ty);
        self.undo.push((parameter, former));
        true
    }

    /// Replaces the parameters that are known.
    pub(crate) fn resolve(&self, ty: &Type) -> Type {
        self.substitute(ty, false, &mut { MAX_TYPE_NODES })
    }

    /// Replaces all parameters, the unknown ones with `dyn`.
    pub(crate) fn finish(&self, ty: &Type) -> Type {
        self.substitute(ty, true, &mut { MAX_TYPE_NODES })
    }

    fn substitute(&self, ty: &Type, is_final: bool, nodes_left: &mut usize) -> Type {
        let Some(left) = nodes_left.checked_sub(1) else { return Type::Dyn };
        *nodes_left = left;
        let Type::Parameter(parameter) = ty else {
            return map_children(ty, &mut |child| self.substitute(child, is_final, nodes_left));
        };
        match &self.bound[*parameter] {
            Some(known) => self.substitute(known, is_final, nodes_left),
            None if is_final => Type::Dyn,
            None => ty.clone(),
        }
    }
}

/// Replaces the parameters of a signature, which are numbered from 0, with `parameters`.
pub(super) fn instantiate(ty: &Type, parameters: &[Type]) -> Type {
    match ty {
        Type::Parameter(index) => parameters[*index].clone(),
        _ => map_children(ty, &mut |child| instantiate(child, parameters)),
    }
}

fn map_children(ty: &Type, f: &mut dyn FnMut(&Type) -> Type) -> Type {
    match ty {
        Type::List(item) => Type::list(f(item)),
        Type::Map(key, value) => Type::map(f(key), f(value)),
        Type::Optional(inner) => Type::optional(f(inner)),
        Type::Meta(inner) => Type::Meta(Arc::new(f(inner))),
        leaf => leaf.clone(),
    }
}

fn mentions(ty: &Type, parameter: usize) -> bool {
    match ty {
        Type::List(inner) | Type::Optional(inner) | Type::Meta(inner) => mentions(inner, parameter),
        Type::Map(key, value) => mentions(key, parameter) || mentions(value, parameter),
        leaf => *leaf == Type::Parameter(parameter),
    }
}

/// Returns the less specific of two types that fit each other.
pub(super) fn most_general(a: Type, b: Type) -> Type {
    if covers(&a, &b) { a } else { b }
}

fn covers(a: &Type, b: &Type) -> bool {
    match (a, b) {
        (Type::Dyn | Type::Parameter(_), _) | (Type::Meta(_), Type::Meta(_)) => true,
        (Type::List(a), Type::List(b)) | (Type::Optional(a), Type::Optional(b)) => covers(a, b),
        (Type::Map(a, x), Type::Map(b, y)) => covers(a, b) && covers(x, y),
        _ => a == b,
    }
}
