//! Recognises the calls that are macros. They stay nodes of their own and are not expanded, so no subtree is ever
//! copied.

use crate::issue::Issue;
use crate::tree::{Call, Expr, Macro, Op, Selection};

/// Builds the node for a call of `name`. If it has a receiver, that is the first of `args`.
pub(super) fn call(name: &str, has_receiver: bool, mut args: Vec<Expr>, at: usize) -> Result<Expr, Issue> {
    if let ("has", false, [operand]) = (name, has_receiver, &mut args[..]) {
        let Op::Select(field, Selection::Plain) = &operand.op else {
            return Err(Issue::new(operand.at, "invalid argument to has() macro"));
        };
        return Ok(Expr::new(Op::Select(field.clone(), Selection::Presence), std::mem::take(&mut operand.args), at));
    }
    let Some((kind, variables)) = has_receiver.then(|| find(name, args.len() - 1)).flatten() else {
        let call = Call { name: name.to_owned(), has_receiver, overloads: Vec::new(), regex: None };
        return Ok(Expr::new(Op::Call(Box::new(call)), args, at));
    };
    let mut names = Vec::new();
    for variable in args.drain(1..=variables) {
        let message = match (variable.op, kind) {
            (Op::Name(name), _) if names.contains(&name) => format!("duplicate variable name: {name}"),
            (Op::Name(name), _) if name == "__result__" => "iteration variable overwrites accumulator variable".into(),
            (Op::Name(name), _) => {
                names.push(name);
                continue;
            }
            (_, Macro::Map | Macro::Filter | Macro::SortBy) if variables == 1 => "argument is not an identifier".into(),
            (_, Macro::OptMap | Macro::OptFlatMap) => format!("{name}() variable name must be a simple identifier"),
            _ => "argument must be a simple name".into(),
        };
        return Err(Issue::new(variable.at, message));
    }
    Ok(Expr::new(Op::Macro(kind, names), args, at))
}

/// Returns the macro with this name and number of arguments, and the number of its variables.
fn find(name: &str, arguments: usize) -> Option<(Macro, usize)> {
    Some(match (name, arguments) {
        ("all", 2 | 3) => (Macro::All, arguments - 1),
        ("exists", 2 | 3) => (Macro::Exists, arguments - 1),
        ("exists_one", 2 | 3) | ("existsOne", 3) => (Macro::ExistsOne, arguments - 1),
        ("filter", 2) => (Macro::Filter, 1),
        ("map", 2 | 3) => (Macro::Map, 1),
        ("transformList", 3 | 4) => (Macro::Map, 2),
        ("transformMap", 3 | 4) => (Macro::TransformMap, 2),
        ("transformMapEntry", 3 | 4) => (Macro::TransformMapEntry, 2),
        ("sortBy", 2) => (Macro::SortBy, 1),
        ("optMap", 2) => (Macro::OptMap, 1),
        ("optFlatMap", 2) => (Macro::OptFlatMap, 1),
        _ => return None,
    })
}
