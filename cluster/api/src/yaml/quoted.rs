//! Repairs quoted text that is not indented more than its key, which YAML forbids and upstream's library accepts.
//!
//! Spaces at the start of such a line have no meaning, so more can be added.

/// The parser's error for such text, reported at the position where the text begins.
pub(super) const INDENTATION_ERROR: &str = "invalid indentation in quoted scalar";

/// Returns the document with more indentation in the quoted text that begins at the character `start`. Returns `None`
/// if it would have more than `max_bytes`.
pub(super) fn indented(document: &str, start: usize, max_bytes: usize) -> Option<String> {
    let start = document.char_indices().nth(start)?.0;
    let line = document[..start].rfind('\n').map_or(0, |end| end + 1);
    let key = document[line..start].bytes().take_while(|byte| b" -?".contains(byte)).count();
    let indent = " ".repeat(key + 1);
    let quote = document[start..].chars().next()?;
    let mut out = document[..=start].to_owned();
    let mut rest = document[start + 1..].chars();
    while out.len() <= max_bytes {
        let character = rest.next()?;
        // Single quotes escape a quote by doubling it, double quotes by a backslash.
        let (escapes, escaped) = if quote == '"' { ('\\', rest.clone().next()) } else { ('\'', Some('\'')) };
        let is_escape = character == escapes && rest.clone().next() == escaped;
        out.push(character);
        if character == quote && !is_escape {
            out.push_str(rest.as_str());
            return Some(out).filter(|out| out.len() <= max_bytes);
        }
        let last = if is_escape { rest.next()? } else { character };
        if is_escape {
            out.push(last);
        }
        if last == '\n' {
            out.push_str(&indent);
        }
    }
    None
}
