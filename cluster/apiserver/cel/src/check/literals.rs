//! Kubernetes' checks of literals: lists and maps are homogeneous, and durations, timestamps and formats are well
//! formed.

use crate::issue::Issue;
use crate::library::{format, time};
use crate::regex;
use crate::tree::{Expr, Op};
use crate::types::Type;

/// Validates a tree with final types. The arguments of `format` may mix types.
pub(super) fn validate(expr: &Expr, mut may_mix: bool, issues: &mut Vec<Issue>) {
    match &expr.op {
        Op::List(optional) if !may_mix => {
            issues.extend(mixed_type_issues(expr.args.iter().zip(optional).collect()).take(1))
        }
        Op::Map(optional) if !may_mix => {
            issues.extend(mixed_type_issues(expr.args.iter().step_by(2).map(|key| (key, &false)).collect()));
            issues.extend(mixed_type_issues(expr.args.iter().skip(1).step_by(2).zip(optional).collect()));
        }
        Op::Call(call) if call.name == "format" => {
            may_mix = true;
            issues.extend(format_issue(expr));
        }
        Op::Call(call) => issues.extend(argument_issue(&call.name, expr.args.get(usize::from(call.has_receiver)))),
        _ => {}
    }
    expr.args.iter().for_each(|arg| validate(arg, may_mix, issues));
}

/// Returns an issue for each element whose type is not that of the first.
fn mixed_type_issues<'e>(elements: Vec<(&'e Expr, &'e bool)>) -> impl Iterator<Item = Issue> {
    let mut first = None;
    elements.into_iter().filter_map(move |(element, optional)| {
        let ty = if *optional { element.ty.without_optional().0 } else { &element.ty };
        let wanted = *first.get_or_insert(ty);
        (wanted != ty).then(|| mismatch(element.at, wanted, ty))
    })
}

pub(super) fn mismatch(at: usize, wanted: &Type, actual: &Type) -> Issue {
    Issue::new(at, format!("expected type '{wanted}' but found '{actual}'"))
}

fn argument_issue(function: &str, argument: Option<&Expr>) -> Option<Issue> {
    let (constant, at) = (argument?.constant()?, argument?.at);
    let is_valid = match (function, constant.as_text(), constant.as_int()) {
        ("duration", Some(text), _) => api::go::parse_duration(text).is_some(),
        ("timestamp", Some(text), _) => time::parse_timestamp(text).is_some(),
        ("timestamp", _, Some(seconds)) => (time::FIRST_SECOND..=time::LAST_SECOND).contains(&seconds),
        ("matches", Some(text), _) => regex::is_well_formed(text),
        _ => true,
    };
    (!is_valid).then(|| Issue::new(at, format!("invalid {function} argument")))
}

fn format_issue(call: &Expr) -> Option<Issue> {
    let [template, Expr { op: Op::List(_), args, .. }] = &call.args[..] else { return None };
    let mut used = 0;
    for piece in format::pieces(template.constant_text()?) {
        let verb = match piece {
            Ok(format::Piece::Text(_)) => continue,
            Ok(format::Piece::Clause { verb, .. }) => verb,
            Err(message) => return Some(Issue::new(call.at, message)),
        };
        let Some(arg) = args.get(used) else { return Some(Issue::new(call.at, format!("index {used} out of range"))) };
        if let Err(message) = format::accepts(verb, &arg.ty) {
            return Some(Issue::new(arg.at, message));
        }
        used += 1;
    }
    let message = format!("too many arguments supplied to string.format (expected {used}, got {})", args.len());
    (used < args.len()).then(|| Issue::new(call.at, message))
}
