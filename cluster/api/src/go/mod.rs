//! The behaviour of Go's standard library that is visible in the API: printing values, and parsing durations and URLs.

mod duration;
pub mod url;

pub use duration::{parse_duration, parse_unsigned_duration};

use serde_json::Value;
use std::fmt::{self, Display, Write};
use unicode_properties::{GeneralCategoryGroup, UnicodeGeneralCategory};

/// A string in quotes, as `%q` prints it.
pub struct Quoted<'a>(pub &'a str);

impl Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_char('"')?;
        for c in self.0.chars() {
            match c {
                '"' | '\\' => write!(f, "\\{c}")?,
                '\x07'..='\r' => write!(f, "\\{}", char::from(b"abtnvfr"[c as usize - 7]))?,
                c if is_printable(c) => f.write_char(c)?,
                '\0'..='\x7f' => write!(f, "\\x{:02x}", u32::from(c))?,
                '\u{80}'..='\u{ffff}' => write!(f, "\\u{:04x}", u32::from(c))?,
                _ => write!(f, "\\U{:08x}", u32::from(c))?,
            }
        }
        f.write_char('"')
    }
}

/// Returns true for letters, marks, numbers, punctuation, symbols and the ASCII space, as `unicode.IsPrint` does.
pub fn is_printable(c: char) -> bool {
    if c.is_ascii() {
        return !c.is_ascii_control();
    }
    !matches!(c.general_category_group(), GeneralCategoryGroup::Separator | GeneralCategoryGroup::Other)
}

/// A number as `%v` prints it: with an exponent from a million up.
pub struct Float(pub f64);

impl Display for Float {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let scientific = format!("{:e}", self.0);
        let parts = scientific.split_once('e').and_then(|(digits, exponent)| Some((digits, exponent.parse().ok()?)));
        match parts {
            Some((digits, exponent)) if !(-4..6_i32).contains(&exponent) => write!(f, "{digits}e{exponent:+03}"),
            _ => write!(f, "{}", self.0),
        }
    }
}

/// A value as `json.Marshal` writes it, which escapes HTML.
pub struct Json<'a>(pub &'a Value);

impl Display for Json<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for c in self.0.to_string().chars() {
            match c {
                '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => write!(f, "\\u{:04x}", u32::from(c))?,
                _ => f.write_char(c)?,
            }
        }
        Ok(())
    }
}

/// A value as a field error prints it.
pub struct Shown<'a>(pub &'a Value);

impl Display for Shown<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Value::String(text) => Quoted(text).fmt(f),
            Value::Number(_) => Plain(self.0).fmt(f),
            _ => Json(self.0).fmt(f),
        }
    }
}

/// A value as `%v` prints it.
pub struct Plain<'a>(pub &'a Value);

impl Display for Plain<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let gap = |index: usize| if index == 0 { "" } else { " " };
        match self.0 {
            Value::Null => f.write_str("<nil>"),
            Value::Bool(value) => value.fmt(f),
            Value::Number(number) => match number.as_i64() {
                Some(integer) => integer.fmt(f),
                None => Float(number.as_f64().unwrap_or_default()).fmt(f),
            },
            Value::String(text) => f.write_str(text),
            Value::Array(items) => {
                f.write_char('[')?;
                items.iter().enumerate().try_for_each(|(i, item)| write!(f, "{}{}", gap(i), Plain(item)))?;
                f.write_char(']')
            }
            Value::Object(map) => {
                f.write_str("map[")?;
                map.iter().enumerate().try_for_each(|(i, (key, item))| write!(f, "{}{key}:{}", gap(i), Plain(item)))?;
                f.write_char(']')
            }
        }
    }
}

/// Formats a value as `%#v` does.
pub fn syntax(value: &Value) -> String {
    let parts: Vec<String> = match value {
        Value::Null => return "interface {}(nil)".to_owned(),
        Value::Bool(_) | Value::Number(_) => return Plain(value).to_string(),
        Value::String(text) => return Quoted(text).to_string(),
        Value::Array(items) => items.iter().map(syntax).collect(),
        Value::Object(map) => map.iter().map(|(name, value)| format!("{}:{}", Quoted(name), syntax(value))).collect(),
    };
    format!("{}{{{}}}", type_name(value), parts.join(", "))
}

/// Returns the type of a value as `%T` prints it.
pub fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Null => "<nil>",
        Value::Bool(_) => "bool",
        Value::Number(number) if number.is_i64() => "int64",
        Value::Number(_) => "float64",
        Value::String(_) => "string",
        Value::Array(_) => "[]interface {}",
        Value::Object(_) => "map[string]interface {}",
    }
}

/// Joins messages as upstream's aggregate of errors does: without duplicates, and in brackets if there are several.
pub fn aggregate(messages: impl IntoIterator<Item = impl Display>) -> String {
    let mut seen = std::collections::BTreeSet::new();
    let messages: Vec<String> =
        messages.into_iter().map(|message| message.to_string()).filter(|text| seen.insert(text.clone())).collect();
    match &messages[..] {
        [only] => only.clone(),
        _ => format!("[{}]", messages.join(", ")),
    }
}

/// Resolves the escapes of single characters in the text between two `quote`s. The error is an unknown escape.
pub fn unescape(text: &str, quote: char) -> Result<String, char> {
    let mut unescaped = String::new();
    let mut chars = text.chars();
    while let Some(c) = chars.next() {
        unescaped.push(match if c == '\\' { chars.next() } else { None } {
            None => c,
            Some(next) if next == '\\' || next == quote => next,
            Some(next) => char::from(7 + "abtnvfr".find(next).ok_or(next)? as u8),
        });
    }
    Ok(unescaped)
}
