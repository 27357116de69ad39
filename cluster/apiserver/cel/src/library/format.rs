//! `string.format`, as version 2 of CEL's strings extension prints for the locale `en_US`.

use super::convert::{describe, split_exponent, utf8};
use super::strings::quote;
use crate::meter::{Meter, Outcome};
use crate::types::Type;
use crate::value::{List, Value};

/// The digits after the decimal point if a clause names no precision.
const DEFAULT_PRECISION: usize = 6;
/// Maximum precision. No double has more digits after its decimal point.
const MAX_PRECISION: usize = 1074;

pub(crate) enum Piece<'t> {
    Text(&'t str),
    Clause { verb: char, precision: usize },
}

/// Splits a template into its text and its clauses. The iterator ends after the first error.
pub(crate) fn pieces(mut rest: &str) -> impl Iterator<Item = Result<Piece<'_>, String>> {
    std::iter::from_fn(move || {
        let text = std::mem::take(&mut rest);
        let parsed = match text.find('%') {
            _ if text.is_empty() => return None,
            Some(0) => clause(&text[1..]),
            end => Ok(text.split_at(end.unwrap_or(text.len()))).map(|(text, after)| (Piece::Text(text), after)),
        };
        Some(parsed.map(|(piece, after)| {
            rest = after;
            piece
        }))
    })
}

/// Parses the clause after a percent sign.
fn clause(text: &str) -> Result<(Piece<'_>, &str), String> {
    let invalid = |problem: &str| format!("could not parse formatting clause: {problem}");
    if let Some(rest) = text.strip_prefix('%') {
        return Ok((Piece::Text("%"), rest));
    }
    let (mut precision, mut rest) = (DEFAULT_PRECISION, text);
    if let Some(digits) = text.strip_prefix('.') {
        rest = digits.trim_start_matches(|c: char| c.is_ascii_digit());
        let digits = &digits[..digits.len() - rest.len()];
        if rest.is_empty() {
            return Err(invalid("error while parsing precision: could not find end of precision specifier"));
        }
        precision = (digits.parse().ok().filter(|precision| *precision <= MAX_PRECISION))
            .ok_or_else(|| invalid(&format!("error while parsing precision: invalid precision {digits:?}")))?;
    }
    match rest.chars().next() {
        None => Err("unexpected end of string".into()),
        Some(verb) if "sdfebxXo".contains(verb) => Ok((Piece::Clause { verb, precision }, &rest[1..])),
        Some(verb) => Err(invalid(&format!("unrecognized formatting clause \"{verb}\""))),
    }
}

/// Checks that a clause can print values of the type `ty`.
pub(crate) fn accepts(verb: char, ty: &Type) -> Result<(), String> {
    let is_integer = matches!(ty, Type::Int | Type::Uint);
    let fits = match verb {
        'd' | 'o' => is_integer,
        'b' => is_integer || *ty == Type::Bool,
        // The strings "NaN", "Infinity" and "-Infinity" count as doubles.
        'f' | 'e' => matches!(ty, Type::Double | Type::String),
        'x' | 'X' => is_integer || matches!(ty, Type::String | Type::Bytes),
        _ => !matches!(ty, Type::Optional(_) | Type::Opaque(_) | Type::Object(_)),
    };
    if fits || *ty == Type::Dyn { Ok(()) } else { Err(refusal(verb, ty)) }
}

fn refusal(verb: char, ty: &Type) -> String {
    let rule = match verb {
        'd' => "decimal clause can only be used on integers",
        'o' => "octal clause can only be used on integers",
        'b' => "only integers and bools can be formatted as binary",
        'f' => "fixed-point clause can only be used on doubles",
        'e' => "scientific clause can only be used on doubles",
        'x' | 'X' => "only integers, byte buffers, and strings can be formatted as hex",
        _ => {
            "string clause can only be used on strings, bools, bytes, ints, doubles, maps, lists, types, durations, \
             and timestamps"
        }
    };
    format!("error during formatting: {rule}, was given {}", ty.runtime_name())
}

pub(super) fn format(template: &str, args: &List<'_>, meter: &Meter) -> Outcome<String> {
    let mut out = String::new();
    let mut used = 0;
    for piece in pieces(template) {
        match piece? {
            Piece::Text(text) => push(&mut out, text, meter)?,
            Piece::Clause { .. } if used == args.len() => return Err(format!("index {used} out of range").into()),
            Piece::Clause { verb, precision } => {
                let value = args.get(used, meter)?;
                accepts(verb, &value.shallow_type())?;
                match (verb, &value) {
                    ('s', Value::List(_) | Value::Map(_)) => nested(&value, &mut out, meter)?,
                    _ => push(&mut out, &scalar(verb, precision, &value)?, meter)?,
                }
                used += 1;
            }
        }
    }
    Ok(out)
}

fn push(out: &mut String, text: &str, meter: &Meter) -> Outcome<()> {
    meter.allocate(text.len())?;
    out.push_str(text);
    Ok(())
}

fn scalar(verb: char, precision: usize, value: &Value<'_>) -> Outcome<String> {
    let hex = |bytes: &[u8]| {
        bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]).filter_map(|n| char::from_digit(n.into(), 16)).collect()
    };
    let integer = |sign: &str, magnitude: u64| match verb {
        'b' => format!("{sign}{magnitude:b}"),
        'o' => format!("{sign}{magnitude:o}"),
        'x' | 'X' => format!("{sign}{magnitude:x}"),
        _ => format!("{sign}{magnitude}"),
    };
    let text: String = match (verb, value) {
        (_, Value::Int(number)) => integer(if *number < 0 { "-" } else { "" }, number.unsigned_abs()),
        (_, Value::Uint(number)) => integer("", *number),
        ('b', Value::Bool(value)) => integer("", (*value).into()),
        ('x' | 'X', Value::String(text)) => hex(text.as_str().as_bytes()),
        ('x' | 'X', Value::Bytes(bytes)) => hex(bytes),
        ('f' | 'e', Value::Double(number)) => real(verb, precision, *number),
        ('f' | 'e', _) => match value.as_text() {
            Some("NaN") => "NaN".into(),
            Some("Infinity") => "∞".into(),
            Some("-Infinity") => "-∞".into(),
            _ => return Err(refusal(verb, &Type::String).into()),
        },
        (_, Value::Bytes(bytes)) => utf8(bytes)?.to_owned(),
        _ => describe(value),
    };
    Ok(if verb == 'X' { text.to_ascii_uppercase() } else { text })
}

fn real(verb: char, precision: usize, number: f64) -> String {
    let sign = if number < 0.0 { "-" } else { "" };
    if !number.is_finite() {
        return format!("{sign}{}", if number.is_nan() { "NaN" } else { "∞" });
    }
    // Upstream treats the precision of `%e` as a width, and so always prints six digits.
    if let ('e', Some((digits, exponent))) = (verb, split_exponent(&format!("{number:.DEFAULT_PRECISION$e}"))) {
        let raised = |c: char| c.to_digit(10).and_then(|digit| "⁰¹²³⁴⁵⁶⁷⁸⁹".chars().nth(digit as usize)).unwrap_or('⁻');
        let exponent = format!("{}{:02}", if exponent < 0 { "-" } else { "" }, exponent.abs());
        let text = format!("{digits}×10{}", exponent.chars().map(raised).collect::<String>());
        return format!("{text:>precision$}");
    }
    let mut digits = format!("{:.precision$}", number.abs());
    for comma in (1..digits.find('.').unwrap_or(digits.len())).rev().skip(2).step_by(3) {
        digits.insert(comma, ',');
    }
    format!("{sign}{digits}")
}

/// Prints a list, a map or one of their elements, roughly as a CEL literal.
fn nested(value: &Value<'_>, out: &mut String, meter: &Meter) -> Outcome<()> {
    let text = match value {
        Value::List(list) => {
            push(out, "[", meter)?;
            for (index, item) in list.iter(meter).enumerate() {
                push(out, if index == 0 { "" } else { ", " }, meter)?;
                nested(&item?, out, meter)?;
            }
            "]".into()
        }
        Value::Map(map) => {
            let mut entries = Vec::new();
            for key in map.keys(meter)? {
                let mut entry = (String::new(), map.require(&key, meter)?);
                nested(&key, &mut entry.0, meter)?;
                entries.push(entry);
            }
            entries.sort_by(|a, b| a.0.cmp(&b.0));
            push(out, "{", meter)?;
            for (index, (key, value)) in entries.iter().enumerate() {
                push(out, &format!("{}{key}:", if index == 0 { "" } else { ", " }), meter)?;
                nested(value, out, meter)?;
            }
            "}".into()
        }
        Value::String(text) => quote(text.as_str()),
        Value::Bytes(bytes) => format!("b{}", quote(utf8(bytes)?)),
        Value::Double(number) if number.is_finite() => format!("{number:.DEFAULT_PRECISION$}"),
        Value::Double(_) => quote(&describe(value)),
        Value::Timestamp(..) => format!("timestamp(\"{}\")", describe(value)),
        Value::Duration(_) => format!("duration(\"{}\")", describe(value)),
        Value::Type(_) | Value::Null | Value::Bool(_) | Value::Int(_) | Value::Uint(_) => describe(value),
        Value::Optional(_) | Value::Foreign(_) => {
            return Err(format!("error during formatting: no formatting function for {}", value.type_name()).into());
        }
    };
    push(out, &text, meter)
}
