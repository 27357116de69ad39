//! Formats values as Go does, because upstream's messages contain them.

use serde_json::Value;

/// Returns true for letters, marks, numbers, punctuation, symbols and the ASCII space, as `unicode.IsPrint` does.
pub fn is_printable(character: char) -> bool {
    if character.is_ascii() {
        return !character.is_ascii_control();
    }
    // Rust escapes the same categories, but also combining marks at the beginning of a string.
    String::from_iter(['a', character]).escape_debug().count() == 2
}

/// Formats a string as `%q` does.
pub fn quote(string: &str) -> String {
    let mut out = String::from('"');
    for character in string.chars() {
        match u32::from(character) {
            _ if matches!(character, '"' | '\\') => out.extend(['\\', character]),
            _ if is_printable(character) => out.push(character),
            code @ 7..=13 => out.extend(['\\', char::from(b"abtnvfr"[code as usize - 7])]),
            code @ ..0x80 => out.push_str(&format!("\\x{code:02x}")),
            code @ ..0x1_0000 => out.push_str(&format!("\\u{code:04x}")),
            code => out.push_str(&format!("\\U{code:08x}")),
        }
    }
    out + "\""
}

/// Formats a value as `%v` does.
pub fn plain(value: &Value) -> String {
    match value {
        Value::Null => "<nil>".to_owned(),
        Value::Bool(_) | Value::Number(_) => value.to_string().trim_end_matches(".0").to_owned(),
        Value::String(string) => string.clone(),
        Value::Array(items) => format!("[{}]", join(items.iter().map(plain), " ")),
        Value::Object(map) => {
            format!("map[{}]", join(map.iter().map(|(name, value)| format!("{name}:{}", plain(value))), " "))
        }
    }
}

/// Formats a value as `%#v` does.
pub fn syntax(value: &Value) -> String {
    let content = match value {
        Value::Null => return "interface {}(nil)".to_owned(),
        Value::Bool(_) | Value::Number(_) => return plain(value),
        Value::String(string) => return quote(string),
        Value::Array(items) => join(items.iter().map(syntax), ", "),
        Value::Object(map) => join(map.iter().map(|(name, value)| format!("{}:{}", quote(name), syntax(value))), ", "),
    };
    format!("{}{{{content}}}", type_name(value))
}

/// Formats a value as `%T` does.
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

fn join(parts: impl Iterator<Item = String>, separator: &str) -> String {
    parts.collect::<Vec<_>>().join(separator)
}
