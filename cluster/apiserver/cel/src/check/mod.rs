//! The type checker. It resolves names and overloads in place and gives every node its type.

mod literals;
mod unify;

use std::collections::BTreeMap;
use std::sync::Arc;

use unify::{Inference, instantiate, most_general};

use crate::issue::Issue;
use crate::shape::Shape;
use crate::tree::{Call, Expr, Macro, Op, Selection};
use crate::types::Type;
use crate::{library, patch};

/// Checks `expr` and returns its errors.
pub(crate) fn check(expr: &mut Expr, variables: &BTreeMap<String, Shape>, has_patch_types: bool) -> Vec<Issue> {
    let mut checker =
        Checker { variables, has_patch_types, locals: Vec::new(), inference: Inference::default(), issues: Vec::new() };
    checker.visit(expr);
    if checker.issues.is_empty() {
        checker.finish(expr);
        literals::validate(expr, false, &mut checker.issues);
    }
    checker.issues
}

struct Checker<'e> {
    variables: &'e BTreeMap<String, Shape>,
    has_patch_types: bool,
    locals: Vec<(String, Type)>,
    inference: Inference,
    issues: Vec<Issue>,
}

impl Checker<'_> {
    fn visit(&mut self, expr: &mut Expr) {
        self.resolve_name(expr);
        let scope = self.locals.len();
        for index in 0..expr.args.len() {
            self.visit(&mut expr.args[index]);
            if let (0, Op::Macro(kind, names)) = (index, &expr.op) {
                self.declare(*kind, names, &expr.args[0]);
            }
        }
        let ty = self.type_of(expr);
        expr.ty = self.inference.resolve(&ty);
        self.locals.truncate(scope);
    }

    fn finish(&self, expr: &mut Expr) {
        expr.ty = self.inference.finish(&expr.ty);
        expr.args.iter_mut().for_each(|arg| self.finish(arg));
    }

    /// Resolves a name, which may have dots and then looks like a selection or like the receiver of a call.
    fn resolve_name(&self, expr: &mut Expr) {
        if let Op::Call(call) = &mut expr.op
            && call.has_receiver
            && let Some(name) = dotted_name(&expr.args[0]).map(|prefix| format!("{prefix}.{}", call.name))
            && !library::overloads(&name).is_empty()
            && (self.has_patch_types || !name.starts_with("jsonpatch."))
        {
            (call.name, call.has_receiver) = (name, false);
            expr.args.remove(0);
        }
        let Some(name) = dotted_name(expr) else { return };
        expr.op = if let Some(index) = self.locals.iter().rposition(|(local, _)| *local == name) {
            Op::Local(index)
        } else if let Some(shape) = self.variables.get(&name) {
            Op::Variable(name.into(), shape.clone())
        } else if let Some(ty) = Type::named(&name) {
            Op::TypeName(ty)
        } else {
            return;
        };
        expr.args.clear();
    }

    fn declare(&mut self, kind: Macro, names: &[String], receiver: &Expr) {
        let is_optional = matches!(kind, Macro::OptMap | Macro::OptFlatMap);
        let types = match (&receiver.ty, is_optional) {
            (Type::Optional(inner), true) => [Type::clone(inner), Type::Dyn],
            (Type::List(item), false) if names.len() == 1 => [Type::clone(item), Type::Dyn],
            (Type::List(item), false) => [Type::Int, Type::clone(item)],
            (Type::Map(key, value), false) => [Type::clone(key), Type::clone(value)],
            (Type::Dyn | Type::Error | Type::Parameter(_), _) => [Type::Dyn, Type::Dyn],
            (other, true) => [self.no_overload(receiver.at, "hasValue", true, &[other]), Type::Error],
            (other, false) => {
                let rule = "cannot be range of a comprehension (must be list, map, or dynamic)";
                [self.error(receiver.at, format!("expression of type '{other}' {rule}")), Type::Error]
            }
        };
        self.locals.extend(names.iter().cloned().zip(types));
    }

    /// Returns the type of a node whose arguments have theirs.
    fn type_of(&mut self, expr: &mut Expr) -> Type {
        let (args, at) = (&expr.args, expr.at);
        match &mut expr.op {
            Op::Constant(value) => value.shallow_type(),
            Op::Name(name) => self.undeclared(at, name),
            Op::Variable(_, shape) => shape.ty().clone(),
            Op::Local(index) => self.locals[*index].1.clone(),
            Op::TypeName(ty) => Type::Meta(Arc::new(ty.clone())),
            Op::Select(field, selection) => self.select(&args[0].ty, field, *selection, at),
            Op::Index { optional } => self.index(&args[0].ty, &args[1].ty, *optional, at),
            Op::List(optional) => Type::list(self.join(args.iter().zip(optional.iter().copied()).collect())),
            Op::Map(optional) => Type::map(
                self.join(args.iter().step_by(2).map(|key| (key, false)).collect()),
                self.join(args.iter().skip(1).step_by(2).zip(optional.iter().copied()).collect()),
            ),
            Op::Object(name, fields) => self.object(name, fields, args, at),
            Op::Logic { .. } => {
                let misfits = args.iter().filter(|term| !self.expect(term, &Type::Bool)).count();
                if misfits == 0 { Type::Bool } else { Type::Error }
            }
            Op::Conditional => self.conditional([&args[0].ty, &args[1].ty, &args[2].ty], at),
            Op::Call(call) => self.call(call, args, at),
            Op::OneOf(_) => Type::Bool,
            Op::Macro(kind, names) => {
                let (kind, first) = (*kind, self.locals[self.locals.len() - names.len()].1.clone());
                self.expand(kind, first, expr)
            }
        }
    }

    fn object(&mut self, name: &str, fields: &[(Arc<str>, bool)], values: &[Expr], at: usize) -> Type {
        let Some(ty) = patch::literal_type(name).filter(|_| self.has_patch_types) else {
            return self.undeclared(at, name);
        };
        for ((field, optional), value) in fields.iter().zip(values) {
            let wanted =
                self.select(&ty, field, if *optional { Selection::Optional } else { Selection::Plain }, value.at);
            if !self.inference.assign(&[(&value.ty, &wanted)]) {
                let found = self.inference.finish(&value.ty);
                self.error(
                    value.at,
                    format!("expected type of field '{field}' is '{wanted}' but provided type is '{found}'"),
                );
            }
        }
        ty
    }

    fn select(&mut self, operand: &Type, field: &str, selection: Selection, at: usize) -> Type {
        let (operand, is_chained) = operand.without_optional();
        let ty = match operand {
            Type::Map(_, value) => Type::clone(value),
            Type::Object(object) => match object.fields.get(field) {
                Some(field) => field.shape.ty().clone(),
                None if object.is_open => Type::Dyn,
                None => self.error(at, format!("undefined field '{field}'")),
            },
            Type::Opaque(_) => self.error(at, format!("undefined field '{field}'")),
            Type::Dyn | Type::Error | Type::Parameter(_) => Type::Dyn,
            other => {
                self.error(at, format!("type '{other}' does not support field selection"));
                Type::Dyn
            }
        };
        match selection {
            Selection::Presence => Type::Bool,
            Selection::Plain if !is_chained => ty,
            Selection::Plain | Selection::Optional => Type::optional(ty),
        }
    }

    fn index(&mut self, operand: &Type, index: &Type, optional: bool, at: usize) -> Type {
        let (container, is_chained) = operand.without_optional();
        let ty = match container {
            Type::List(item) if self.inference.assign(&[(index, &Type::Int)]) => Type::clone(item),
            Type::Map(key, value) if self.inference.assign(&[(index, key)]) => Type::clone(value),
            Type::Dyn | Type::Error | Type::Parameter(_) => return Type::Dyn,
            _ => return self.no_overload(at, if optional { "_[?_]" } else { "_[_]" }, false, &[operand, index]),
        };
        if optional || is_chained { Type::optional(ty) } else { ty }
    }

    /// Returns the common type of the elements of a literal. The flags mark those written with `?`.
    fn join(&mut self, elements: Vec<(&Expr, bool)>) -> Type {
        let mut common: Option<Type> = None;
        for (element, optional) in elements {
            let mut ty = element.ty.clone();
            if optional {
                self.expect(element, &Type::optional(ty.without_optional().0.clone()));
                ty = ty.without_optional().0.clone();
            }
            common = Some(match common {
                None => ty,
                Some(known) if self.inference.assign(&[(&known, &ty)]) => most_general(known, ty),
                Some(_) => Type::Dyn,
            });
        }
        common.unwrap_or_else(|| self.inference.fresh())
    }

    fn conditional(&mut self, types: [&Type; 3], at: usize) -> Type {
        let result = self.inference.fresh();
        if self.inference.assign(&[(types[0], &Type::Bool), (types[1], &result), (types[2], &result)]) {
            return result;
        }
        self.no_overload(at, "_?_:_", false, &types)
    }

    fn call(&mut self, call: &mut Call, args: &[Expr], at: usize) -> Type {
        let candidates = library::overloads(&call.name);
        if candidates.is_empty() {
            return self.undeclared(at, &call.name);
        }
        let actual: Vec<&Type> = args.iter().map(|arg| &arg.ty).collect();
        let mut result = None;
        for overload in candidates {
            if overload.has_receiver != call.has_receiver || overload.parameters.len() != args.len() {
                continue;
            }
            let fresh = [self.inference.fresh(), self.inference.fresh()];
            let wanted: Vec<Type> = overload.parameters.iter().map(|ty| instantiate(ty, &fresh)).collect();
            if self.inference.assign(&actual.iter().copied().zip(&wanted).collect::<Vec<_>>()) {
                call.overloads.push(overload);
                let ty = self.inference.resolve(&instantiate(&overload.result, &fresh));
                result = Some(if result.is_none_or(|other| other == ty) { ty } else { Type::Dyn });
            }
        }
        result.unwrap_or_else(|| self.no_overload(at, &call.name, call.has_receiver, &actual))
    }

    /// Returns the type of a macro whose first variable has the type `first`.
    fn expand(&mut self, kind: Macro, first: Type, expr: &Expr) -> Type {
        let (_, filter, body) = expr.macro_parts();
        let is_predicate = matches!(kind, Macro::All | Macro::Exists | Macro::ExistsOne | Macro::Filter);
        if let Some(predicate) = if is_predicate { Some(body) } else { filter } {
            self.expect(predicate, &Type::Bool);
        }
        match kind {
            Macro::All | Macro::Exists | Macro::ExistsOne => Type::Bool,
            Macro::Filter => Type::list(first),
            Macro::Map => Type::list(body.ty.clone()),
            Macro::TransformMap => Type::map(first, body.ty.clone()),
            Macro::OptMap => Type::optional(body.ty.clone()),
            Macro::TransformMapEntry => {
                let map = Type::map(self.inference.fresh(), self.inference.fresh());
                self.expect(body, &map);
                map
            }
            Macro::OptFlatMap => {
                let optional = Type::optional(self.inference.fresh());
                self.expect(body, &optional);
                optional
            }
            Macro::SortBy => {
                let (list, keys) = (Type::list(first), Type::list(body.ty.clone()));
                if library::overloads("sort").iter().any(|sort| self.inference.assign(&[(&keys, &sort.result)])) {
                    return list;
                }
                self.no_overload(expr.at, "@sortByAssociatedKeys", true, &[&list, &keys])
            }
        }
    }

    fn expect(&mut self, expr: &Expr, wanted: &Type) -> bool {
        let fits = self.inference.assign(&[(&expr.ty, wanted)]);
        if !fits {
            self.issues.push(literals::mismatch(expr.at, wanted, &expr.ty));
        }
        fits
    }

    fn no_overload(&mut self, at: usize, name: &str, has_receiver: bool, types: &[&Type]) -> Type {
        let mut names: Vec<String> = types.iter().map(|ty| self.inference.finish(ty).to_string()).collect();
        let receiver = if has_receiver { names.remove(0) + "." } else { String::new() };
        self.error(at, format!("found no matching overload for '{name}' applied to '{receiver}({})'", names.join(", ")))
    }

    fn undeclared(&mut self, at: usize, name: &str) -> Type {
        self.error(at, format!("undeclared reference to '{name}' (in container '')"))
    }

    fn error(&mut self, at: usize, message: String) -> Type {
        self.issues.push(Issue::new(at, message));
        Type::Error
    }
}

/// Returns `a.b.c` if `expr` is written so. No declared name has more than three parts.
fn dotted_name(mut expr: &Expr) -> Option<String> {
    let mut suffix = String::new();
    for _ in 0..3 {
        match &expr.op {
            Op::Name(name) => return Some(format!("{name}{suffix}")),
            Op::Select(field, Selection::Plain) => suffix = format!(".{field}{suffix}"),
            _ => break,
        }
        expr = &expr.args[0];
    }
    None
}
