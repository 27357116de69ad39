//! The tree of an expression. The parser builds it, the checker resolves its names and types, and then it is evaluated.

use std::sync::Arc;

use crate::library::Overload;
use crate::regex::Regex;
use crate::shape::Shape;
use crate::types::Type;
use crate::value::Value;

#[derive(Debug)]
pub(crate) struct Expr {
    pub op: Op,
    pub args: Vec<Expr>,
    pub ty: Type,
    /// The byte offset in the source that messages point to.
    pub at: usize,
    /// The length of the longest path to a leaf.
    pub height: usize,
}

/// An operation. The comments list its arguments.
#[derive(Debug)]
pub(crate) enum Op {
    Constant(Value<'static>),
    /// An identifier. The checker replaces it with one of the next three.
    Name(String),
    Variable(Arc<str>, Shape),
    /// A variable of a macro, counted from the outermost.
    Local(usize),
    TypeName(Type),
    /// The operand.
    Select(Arc<str>, Selection),
    /// The operand and the index.
    Index {
        optional: bool,
    },
    /// The items. The flags mark those written with `?`.
    List(Vec<bool>),
    /// Keys and values in turn. The flags mark the entries written with `?`.
    Map(Vec<bool>),
    /// The values of the fields in `Name{field: value}`. The flags mark those written with `?`.
    Object(Arc<str>, Vec<(Arc<str>, bool)>),
    /// Two or more terms of `||` (`decisive` is true) or `&&`.
    Logic {
        decisive: bool,
    },
    /// The condition and the two branches.
    Conditional,
    /// The receiver, if there is one, and the arguments.
    Call(Box<Call>),
    /// The value that is searched for in these constants.
    OneOf(crate::value::Map<'static>),
    /// The receiver, an optional filter, and the body. The names are those of the macro's variables.
    Macro(Macro, Vec<String>),
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Selection {
    /// `a.b`
    Plain,
    /// `a.?b`
    Optional,
    /// `has(a.b)`
    Presence,
}

#[derive(Debug)]
pub(crate) struct Call {
    pub name: String,
    pub has_receiver: bool,
    /// The overloads that the static types allow.
    pub overloads: Vec<&'static Overload>,
    /// The compiled pattern, if it is a constant.
    pub regex: Option<Regex>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Macro {
    All,
    Exists,
    ExistsOne,
    Filter,
    /// `map` and `transformList`.
    Map,
    TransformMap,
    TransformMapEntry,
    SortBy,
    OptMap,
    OptFlatMap,
}

impl Expr {
    pub(crate) fn new(op: Op, args: Vec<Expr>, at: usize) -> Self {
        let height = args.iter().map(|arg| arg.height + 1).max().unwrap_or(0);
        Self { op, args, ty: Type::Dyn, at, height }
    }

    pub(crate) fn constant(&self) -> Option<&Value<'static>> {
        if let Op::Constant(value) = &self.op { Some(value) } else { None }
    }

    pub(crate) fn constant_text(&self) -> Option<&str> {
        self.constant()?.as_text()
    }

    /// Returns the receiver, the filter and the body of a macro.
    pub(crate) fn macro_parts(&self) -> (&Expr, Option<&Expr>, &Expr) {
        (&self.args[0], (self.args.len() == 3).then(|| &self.args[1]), &self.args[self.args.len() - 1])
    }

    pub(crate) fn references(&self, variable: &str) -> bool {
        matches!(&self.op, Op::Variable(name, _) if **name == *variable)
            || self.args.iter().any(|arg| arg.references(variable))
    }
}
