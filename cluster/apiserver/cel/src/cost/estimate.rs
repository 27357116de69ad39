//! Estimates the maximum cost of an expression from the declared sizes of its variables.

use super::{CHARACTER, calls, loop_condition, loop_step, new_list, scale};
use crate::eval::{LIST_COST, MAP_COST, OBJECT_COST};
use crate::shape::{Kind, Shape};
use crate::tree::{Expr, Macro, Op, Selection};
use crate::types::Type;

/// Returns the largest cost of `expr`. `root` is the declaration of `self`; see [`Origin::Computed`].
pub(crate) fn estimate(expr: &Expr, root: Option<&Shape>) -> u64 {
    Estimator { root, locals: Vec::new() }.visit(expr).cost
}

/// The static estimate of an expression's cost and size.
#[derive(Clone, Default)]
pub(super) struct Estimate {
    pub cost: u64,
    pub size: Option<Size>,
    /// The sizes of the keys and the values of a container that the expression builds.
    pub elements: Option<(Size, Size)>,
    origin: Origin,
}

#[derive(Clone, Copy)]
pub(super) struct Size {
    pub min: u64,
    pub max: u64,
}

/// The declaration that a value comes from.
#[derive(Clone, Default)]
enum Origin {
    /// The value is computed. Upstream assumes that a part of such a value is as large as `self`. That is accidental,
    /// but CRDs that fit their budget only because of it must be accepted here too.
    #[default]
    Computed,
    Declared(Shape),
    /// A part of a variable that its declaration does not describe.
    Undeclared,
}

impl Size {
    const UNKNOWN: Self = Self::up_to(u64::MAX);

    pub(crate) const fn up_to(max: u64) -> Self {
        Self { min: 0, max }
    }

    pub(crate) fn exactly(size: u64) -> Self {
        Self { min: size, max: size }
    }

    pub(crate) fn union(self, other: Self) -> Self {
        Self { min: self.min.min(other.min), max: self.max.max(other.max) }
    }
}

impl Estimate {
    pub(crate) fn new(cost: u64, size: Option<Size>) -> Self {
        Self { cost, size, ..Self::default() }
    }

    pub(crate) fn bounds(&self) -> Size {
        self.size.unwrap_or(Size::UNKNOWN)
    }

    /// Returns the largest size that the declaration allows an item of this list.
    pub(crate) fn declared_item_size(&self) -> u64 {
        let Origin::Declared(shape) = &self.origin else { return u64::MAX };
        shape.element().map_or(u64::MAX, Shape::max_size)
    }

    pub(crate) fn common_elements(&self, other: &Self) -> Option<(Size, Size)> {
        self.elements.zip(other.elements).map(|(a, b)| (a.0.union(b.0), a.1.union(b.1)))
    }

    /// Fills in the size from the declaration or the type.
    fn sized(mut self, ty: &Type) -> Self {
        let declared =
            if let Origin::Declared(shape) = &self.origin { Some(Size::up_to(shape.max_size())) } else { None };
        let is_scalar = matches!(
            ty.without_optional().0,
            Type::Bool | Type::Int | Type::Uint | Type::Double | Type::Duration | Type::Timestamp
        );
        self.size = self.size.or(declared).or(is_scalar.then(|| Size::exactly(1)));
        self
    }
}

struct Estimator<'s> {
    root: Option<&'s Shape>,
    /// For each variable of a macro, its origin and its default size.
    locals: Vec<Estimate>,
}

impl Estimator<'_> {
    fn visit(&mut self, expr: &Expr) -> Estimate {
        if let Op::Macro(kind, names) = &expr.op {
            return self.expand(*kind, names.len(), expr).sized(&expr.ty);
        }
        let mut args = Vec::new();
        for arg in &expr.args {
            args.push(self.visit(arg));
        }
        self.combine(expr, &args).sized(&expr.ty)
    }

    fn combine(&self, expr: &Expr, args: &[Estimate]) -> Estimate {
        let of_args = args.iter().map(|arg| arg.cost).fold(0, u64::saturating_add);
        let from = |origin, cost| Estimate { cost, origin, ..Estimate::default() };
        let mut own = match &expr.op {
            Op::Constant(value) => Estimate::new(0, Some(Size::exactly(value.size()))),
            Op::Variable(_, shape) => from(Origin::Declared(shape.clone()), 1),
            Op::TypeName(_) => from(self.part(&Origin::Computed, |_| None), 1),
            Op::Local(index) => {
                let local = &self.locals[*index];
                let size = from(local.origin.clone(), 0).sized(&expr.ty).size.or(local.size);
                Estimate { cost: 1, size, ..local.clone() }
            }
            Op::Select(_, Selection::Optional) => Estimate::new(1, None),
            Op::Select(field, Selection::Plain) => from(
                self.part(&args[0].origin, |shape| shape.field(field).map(|field| field.shape.clone())),
                matches!(expr.args[0].ty, Type::Map(..) | Type::Object(_)).into(),
            ),
            Op::Index { optional: false } if !matches!(expr.args[0].ty, Type::Optional(_)) => Estimate {
                size: args[0].elements.map(|(_, values)| values),
                ..from(self.part(&args[0].origin, |shape| shape.element().cloned()), 1)
            },
            Op::Index { .. } => Estimate::new(1, None),
            Op::List(_) => literal(LIST_COST, args.len(), Size::exactly(1), widest(args.iter())),
            Op::Object(..) => Estimate::new(OBJECT_COST, None),
            Op::Map(_) => literal(
                MAP_COST,
                args.len() / 2,
                widest(args.iter().step_by(2)),
                widest(args.iter().skip(1).step_by(2)),
            ),
            Op::Conditional => {
                let cost = args[0].cost.saturating_add(args[1].cost.max(args[2].cost));
                let size = Some(args[1].bounds().union(args[2].bounds()));
                return Estimate { elements: args[1].common_elements(&args[2]), ..Estimate::new(cost, size) };
            }
            Op::Call(call) => calls::estimate(call, &expr.args, args),
            Op::Select(_, Selection::Presence) | Op::Logic { .. } | Op::Name(_) | Op::OneOf(_) | Op::Macro(..) => {
                Estimate::default()
            }
        };
        own.cost = own.cost.saturating_add(of_args);
        own
    }

    fn part(&self, whole: &Origin, find: impl Fn(&Shape) -> Option<Shape>) -> Origin {
        let shape = match whole {
            Origin::Computed => self.root.cloned(),
            Origin::Declared(shape) => find(shape),
            Origin::Undeclared => None,
        };
        shape.map_or(Origin::Undeclared, Origin::Declared)
    }

    fn expand(&mut self, kind: Macro, variables: usize, expr: &Expr) -> Estimate {
        let (receiver, filter, body) = expr.macro_parts();
        let range = self.visit(receiver);
        let scope = self.locals.len();
        if matches!(kind, Macro::OptMap | Macro::OptFlatMap) {
            self.locals.push(Estimate::default());
        } else {
            self.declare(&range, matches!(receiver.ty, Type::List(_)), variables);
        }
        let filter_cost = filter.map_or(0, |filter| self.visit(filter).cost);
        let result = self.visit(body);
        let first = self.locals[scope].clone();
        self.locals.truncate(scope);
        let each = result.cost.saturating_add(filter_cost).saturating_add(loop_condition(kind) + loop_step(kind));
        conclude(kind, &range, each, if kind == Macro::Filter { &first } else { &result }, &body.ty)
    }

    fn declare(&mut self, range: &Estimate, is_list: bool, variables: usize) {
        let variable = |origin: Origin, size: Option<Size>| {
            let declared = Estimate { origin, ..Estimate::default() }.sized(&Type::Dyn);
            Estimate { size: declared.size.or(size), ..declared }
        };
        // Upstream declares the keys of a map as strings of size 0.
        let key =
            self.part(&range.origin, |shape| matches!(shape.kind(), Kind::Map(_)).then(|| Shape::string(Some(0))));
        let key = variable(key, range.elements.map(|(keys, _)| keys));
        let value = self.part(&range.origin, |shape| shape.element().cloned());
        let value = variable(value, range.elements.map(|(_, values)| values));
        match variables {
            1 if is_list => self.locals.push(value),
            1 => self.locals.push(key),
            _ => self.locals.extend([key, value]),
        }
    }
}

/// Returns the estimate of a macro that costs `each` for an element and yields items like `item`.
fn conclude(kind: Macro, range: &Estimate, each: u64, item: &Estimate, body: &Type) -> Estimate {
    let length = range.bounds();
    let total = |fixed: u64| length.max.saturating_mul(each).saturating_add(range.cost).saturating_add(fixed);
    match kind {
        Macro::All | Macro::Exists => Estimate::new(total(1), None),
        Macro::ExistsOne => Estimate::new(total(2), None),
        Macro::TransformMap | Macro::TransformMapEntry => Estimate::new(total(MAP_COST + 1), Some(length)),
        Macro::Filter | Macro::Map => Estimate {
            elements: Some((Size::exactly(1), Size::up_to(item.bounds().max))),
            ..Estimate::new(total(LIST_COST + 1), Some(length))
        },
        Macro::SortBy => {
            let factor = if matches!(body, Type::String | Type::Bytes | Type::Dyn) { 2.0 + CHARACTER } else { 2.0 };
            let pairs = length.max.saturating_mul(length.max);
            // Upstream binds the list to a variable, in a comprehension over an empty list, and reads it twice.
            let fixed = new_list(scale(pairs, factor)).saturating_add(2 * LIST_COST + 3);
            Estimate::new(total(fixed), Some(Size::up_to(pairs)))
        }
        Macro::OptMap | Macro::OptFlatMap => {
            let fixed = LIST_COST + 2 + u64::from(kind == Macro::OptMap);
            Estimate::new(range.cost.saturating_mul(2).saturating_add(each).saturating_add(fixed), Some(Size::UNKNOWN))
        }
    }
}

fn literal(cost: u64, length: usize, keys: Size, values: Size) -> Estimate {
    Estimate { elements: Some((keys, values)), ..Estimate::new(cost, Some(Size::exactly(length as u64))) }
}

fn widest<'e>(elements: impl Iterator<Item = &'e Estimate>) -> Size {
    elements.map(Estimate::bounds).reduce(Size::union).unwrap_or(Size::exactly(0))
}
