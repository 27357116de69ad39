//! Escapes text from records and users for HTML, XML and Markdown.

use std::fmt::{self, Display, Formatter, Write};

/// Escapes text for HTML and XML, between tags and in quoted attributes. Replaces characters that XML 1.0 does not
/// allow.
pub fn esc(text: impl Display) -> Escaped {
    Escaped(text.to_string())
}

/// A string that is escaped when it is formatted.
pub struct Escaped(String);

impl Display for Escaped {
    fn fmt(&self, out: &mut Formatter<'_>) -> fmt::Result {
        for c in self.0.chars() {
            match c {
                '&' => out.write_str("&amp;")?,
                '<' => out.write_str("&lt;")?,
                '>' => out.write_str("&gt;")?,
                '"' => out.write_str("&quot;")?,
                '\'' => out.write_str("&#39;")?,
                '\n' | '\t' => out.write_char(c)?,
                '\u{fffe}' | '\u{ffff}' => out.write_char(char::REPLACEMENT_CHARACTER)?,
                _ if c.is_control() => out.write_char(char::REPLACEMENT_CHARACTER)?,
                _ => out.write_char(c)?,
            }
        }
        Ok(())
    }
}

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

/// Escapes text for a paragraph or a table cell in Markdown: on one line and without markup.
pub(crate) fn md(text: &str) -> String {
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
    fn nothing_hostile_survives() {
        let hostile = "</title><script>alert('1' & \"2\")</script>\u{0}\u{1b}[31m\u{ffff}";
        assert_eq!(
            esc(hostile).to_string(),
            "&lt;/title&gt;&lt;script&gt;alert(&#39;1&#39; &amp; &quot;2&quot;)&lt;/script&gt;\u{fffd}\u{fffd}[31m\u{fffd}"
        );
        assert_eq!(md("a | b\n# <b>[x](y)* @me"), r"a \| b \# &lt;b&gt;\[x\]\(y\)\* &#64;me");
        assert_eq!(one_line(" a\n\tb  c "), "a b c");
    }

    #[test]
    fn what_is_shortened_says_so_and_cuts_between_characters() {
        assert_eq!(shortened("häher", 3), "häh…");
        assert_eq!(shortened("häh", 3), "häh");
    }
}
