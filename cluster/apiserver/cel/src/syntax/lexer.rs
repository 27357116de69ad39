//! Splits the source into tokens.

use crate::issue::Issue;

/// Longer symbols come first.
const SYMBOLS: [&str; 24] = [
    "==", "!=", "<=", ">=", "&&", "||", "<", ">", "[", "]", "{", "}", "(", ")", ".", ",", "-", "!", "?", ":", "+", "*",
    "/", "%",
];

#[derive(Clone, Debug, PartialEq)]
pub(super) enum Kind {
    /// Punctuation, an operator or a keyword.
    Symbol,
    Identifier,
    Int,
    Uint,
    Double,
    String(String),
    Bytes(Vec<u8>),
    End,
}

#[derive(Debug)]
pub(super) struct Token<'s> {
    pub kind: Kind,
    pub text: &'s str,
    pub at: usize,
}

/// Returns the tokens of `source`. The last is always [`Kind::End`].
pub(super) fn tokens(source: &str) -> Result<Vec<Token<'_>>, Issue> {
    let mut tokens = Vec::new();
    let mut rest = source;
    loop {
        rest = rest.trim_start_matches([' ', '\t', '\r', '\n', '\x0c']);
        let at = source.len() - rest.len();
        if rest.is_empty() {
            tokens.push(Token { kind: Kind::End, text: "<EOF>", at });
            return Ok(tokens);
        }
        if rest.starts_with("//") {
            rest = rest.trim_start_matches(|c| c != '\n');
            continue;
        }
        let (kind, length) = token(rest).map_err(|length| {
            let text = rest[..rest.ceil_char_boundary(length)].replace('\n', "\\n");
            Issue::new(at, format!("Syntax error: token recognition error at: '{text}'"))
        })?;
        tokens.push(Token { kind, text: &rest[..length], at });
        rest = &rest[length..];
    }
}

/// Returns the first token's kind and length, or the length of the invalid text.
fn token(text: &str) -> Result<(Kind, usize), usize> {
    if text.strip_prefix('.').unwrap_or(text).starts_with(|c: char| c.is_ascii_digit()) {
        return Ok(number(text.as_bytes()));
    }
    let word = &text[..span(text.as_bytes(), 0, |c| c.is_ascii_alphanumeric() || *c == b'_')];
    let is_prefix = ["", "r", "b", "br"].iter().any(|prefix| word.eq_ignore_ascii_case(prefix));
    if is_prefix && text[word.len()..].starts_with(['"', '\'']) {
        return quoted(text, word);
    }
    match word {
        "" => match SYMBOLS.iter().find(|symbol| text.starts_with(**symbol)) {
            Some(symbol) => Ok((Kind::Symbol, symbol.len())),
            None => Err(if text.starts_with(['=', '&', '|']) { 2 } else { 1 }),
        },
        "true" | "false" | "null" | "in" => Ok((Kind::Symbol, word.len())),
        _ => Ok((Kind::Identifier, word.len())),
    }
}

/// Returns the end of the run of `accepted` bytes that begins at `start`.
fn span(text: &[u8], start: usize, accepted: fn(&u8) -> bool) -> usize {
    start + text.iter().skip(start).take_while(|c| accepted(c)).count()
}

fn number(text: &[u8]) -> (Kind, usize) {
    let digits = |start| span(text, start, u8::is_ascii_digit);
    let is_hex = text.starts_with(b"0x") && text.get(2).is_some_and(u8::is_ascii_hexdigit);
    let whole = if is_hex { span(text, 2, u8::is_ascii_hexdigit) } else { digits(0) };
    let mut end = whole;
    if !is_hex && text.get(end) == Some(&b'.') && digits(end + 1) > end + 1 {
        end = digits(end + 1);
    }
    if matches!(text.get(end), Some(b'e' | b'E')) {
        let exponent = end + 1 + usize::from(matches!(text.get(end + 1), Some(b'+' | b'-')));
        if digits(exponent) > exponent {
            end = digits(exponent);
        }
    }
    match text.get(end) {
        _ if end > whole => (Kind::Double, end),
        Some(b'u' | b'U') => (Kind::Uint, end + 1),
        _ => (Kind::Int, end),
    }
}

fn quoted(text: &str, prefix: &str) -> Result<(Kind, usize), usize> {
    let (is_raw, is_bytes) = (prefix.contains(['r', 'R']), prefix.contains(['b', 'B']));
    let body = &text[prefix.len()..];
    let quote = &body[..if body.starts_with("'''") || body.starts_with("\"\"\"") { 3 } else { 1 }];
    let mut at = prefix.len() + quote.len();
    let mut content = Vec::new();
    while !text[at..].starts_with(quote) {
        let c = text[at..].chars().next().ok_or(at)?;
        at += c.len_utf8();
        let c = match c {
            '\n' | '\r' if quote.len() == 1 => return Err(at),
            '\r' if text[at..].starts_with('\n') => continue,
            '\r' => '\n',
            '\\' if !is_raw => {
                let (code, length) = escape(&text[at..]).ok_or(at + 1)?;
                let is_unicode = text[at..].starts_with(['u', 'U']);
                at += length;
                if is_bytes {
                    content.push(u8::try_from(code).ok().filter(|_| !is_unicode).ok_or(at)?);
                    continue;
                }
                char::from_u32(code).ok_or(at)?
            }
            other => other,
        };
        content.extend_from_slice(c.encode_utf8(&mut [0; 4]).as_bytes());
    }
    let kind = if is_bytes { Kind::Bytes(content) } else { Kind::String(String::from_utf8(content).map_err(|_| at)?) };
    Ok((kind, at + quote.len()))
}

/// Returns the code and the length of the escape sequence that follows a backslash.
fn escape(text: &str) -> Option<(u32, usize)> {
    let digits = |start: usize, end: usize, radix: u32| {
        let code = text.get(start..end)?.chars().try_fold(0, |code, c| Some(code * radix + c.to_digit(radix)?))?;
        Some((code, end))
    };
    let code = match text.bytes().next()? {
        b'x' | b'X' => return digits(1, 3, 16),
        b'u' => return digits(1, 5, 16),
        b'U' => return digits(1, 9, 16),
        b'0'..=b'3' => return digits(0, 3, 8),
        b'a' => 0x07,
        b'b' => 0x08,
        b'f' => 0x0c,
        b'n' => b'\n',
        b'r' => b'\r',
        b't' => b'\t',
        b'v' => 0x0b,
        c @ (b'\\' | b'\'' | b'"' | b'`' | b'?') => c,
        _ => return None,
    };
    Some((code.into(), 1))
}
