//! Shortens text from records and users, and escapes it for Markdown.

/// Joins all lines into one, with single spaces, like an XML token.
pub(crate) fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Returns the first `most` characters, with an ellipsis if there were more.
pub fn shortened(text: &str, most: usize) -> String {
    match text.char_indices().nth(most) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// Replaces the characters that would control a terminal. Newlines and tabs stay.
pub fn printable(text: &str) -> String {
    text.replace(|c: char| c.is_control() && !matches!(c, '\n' | '\t'), "\u{fffd}")
}

/// Escapes text for a paragraph or a table cell in Markdown: on one line and without markup.
pub fn md(text: &str) -> String {
    let mut escaped = String::new();
    for c in one_line(text).chars() {
        match c {
            '&' => escaped.push_str("&amp;"),
            '<' => escaped.push_str("&lt;"),
            '>' => escaped.push_str("&gt;"),
            // Markdown turns plain addresses into links and plain names into mentions. These characters prevent it.
            '@' => escaped.push_str("&#64;"),
            ':' => escaped.push_str("&#58;"),
            '\\' | '`' | '*' | '_' | '{' | '}' | '[' | ']' | '(' | ')' | '#' | '+' | '!' | '|' | '~' | '$' => {
                escaped.push('\\');
                escaped.push(c);
            }
            _ if c.is_control() => escaped.push(char::REPLACEMENT_CHARACTER),
            _ => escaped.push(c),
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn markup_is_escaped() {
        assert_eq!(md("a | b\n# <b>[x](y)* @me"), r"a \| b \# &lt;b&gt;\[x\]\(y\)\* &#64;me");
        assert_eq!(one_line(" a\n\tb  c "), "a b c");
    }

    #[test]
    fn shortened_text_ends_in_an_ellipsis_at_a_character_boundary() {
        assert_eq!(shortened("häher", 3), "häh…");
        assert_eq!(shortened("häh", 3), "häh");
    }
}
