//! Paths into a schema, such as `.spec.ports['a.b']`: the `fieldPath` of a rule, and selectable fields.

use super::Schema;

const INCOMPLETE: &str = "unexpected end of JSON path";

/// Follows a path. Returns it as errors print it, with the schema at its end. The error is upstream's.
pub(crate) fn resolve<'a>(path: &str, mut schema: &'a Schema, brackets: bool) -> Result<(String, &'a Schema), String> {
    let mut tokens = Tokens(path);
    let mut printed = String::new();
    while let Some(token) = tokens.next() {
        let name = match token {
            "." => tokens.next().ok_or(INCOMPLETE)?.to_owned(),
            "[" if brackets => unquote(tokens.next().ok_or(INCOMPLETE)?)?,
            "[" => return Err("array notation is not allowed".to_owned()),
            _ => return Err(format!("expected [ or . but got: {token}")),
        };
        let is_map = schema.properties.is_empty();
        let field = if is_map { schema.map_values() } else { schema.properties.get(&name) };
        schema = field.ok_or("does not refer to a valid field")?;
        printed += &match (is_map, printed.is_empty()) {
            (true, _) => format!("[{name}]"),
            (false, true) => name,
            (false, false) => format!(".{name}"),
        };
        if token == "[" {
            match tokens.next().ok_or(INCOMPLETE)? {
                "]" => {}
                other => return Err(format!("expected ] but got {other}")),
            }
        }
    }
    Ok((printed, schema))
}

/// The rest of a path. A token is a dot, a bracket, a string in single quotes, or the text between those.
struct Tokens<'a>(&'a str);

impl<'a> Iterator for Tokens<'a> {
    type Item = &'a str;

    fn next(&mut self) -> Option<&'a str> {
        let bytes = self.0.as_bytes();
        let end = match bytes.first()? {
            b'.' | b'[' | b']' => Some(1),
            b'\'' => bytes.windows(2).position(|pair| pair[0] != b'\\' && pair[1] == b'\'').map(|before| before + 2),
            _ => self.0.find(['.', '[', ']']),
        };
        let (token, rest) = self.0.split_at(end.unwrap_or(bytes.len()));
        self.0 = rest;
        Some(token)
    }
}

fn unquote(token: &str) -> Result<String, String> {
    let inner = token.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\''));
    let inner = inner.ok_or_else(|| format!("expected single quoted string but got {token}"))?;
    api::go::unescape(inner, '\'').map_err(|c| format!("invalid string literal: invalid escape char \\{c}"))
}
