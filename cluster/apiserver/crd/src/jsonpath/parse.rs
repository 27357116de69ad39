//! Parses JSONPath.

use super::{JsonPath, Step};
use api::go::unescape;

/// Maximum nesting of brackets. The grammar needs no more than a union within a filter.
const MAX_NESTING: usize = 4;

const OPERATOR: [char; 4] = ['!', '<', '>', '='];

impl JsonPath {
    /// Parses a path without the braces around it.
    pub(crate) fn parse(source: &str) -> Option<Self> {
        parse(source, 0)
    }
}

fn parse(mut rest: &str, nesting: usize) -> Option<JsonPath> {
    if nesting > MAX_NESTING {
        return None;
    }
    let mut steps = Vec::new();
    while let Some(first) = rest.chars().next().filter(|first| *first != '}') {
        let after = &rest[first.len_utf8()..];
        rest = match first {
            ' ' | '@' | '$' => after,
            '.' => dots(after, &mut steps)?,
            '[' => match after.strip_prefix("?(") {
                Some(after) => filter(after, nesting + 1, &mut steps)?,
                None => {
                    let (inside, rest) = after.split_once(']')?;
                    brackets(inside, nesting + 1, &mut steps)?;
                    rest
                }
            },
            '"' | '\'' => {
                let end = closing_quote(after, first)?;
                steps.push(Step::Literal(unescape(&after[..end], first).ok()?.into()));
                &after[end + 1..]
            }
            '+' | '-' | '0'..='9' => {
                let digits = after.find(|c: char| c != '.' && !c.is_ascii_digit()).unwrap_or(after.len());
                let (number, rest) = rest.split_at(1 + digits);
                let integer = number.parse::<i64>().ok().map(Into::into);
                steps.push(Step::Literal(integer.or_else(|| number.parse::<f64>().ok().map(Into::into))?));
                rest
            }
            _ if is_word(first) => {
                let (word, rest) = rest.split_at(rest.find(ends_name).unwrap_or(rest.len()));
                steps.push(word.parse::<bool>().map_or(Step::Unknown, |value| Step::Literal(value.into())));
                rest
            }
            _ => return None,
        };
    }
    Some(JsonPath(steps))
}

fn is_word(c: char) -> bool {
    c == '_' || c.is_alphanumeric()
}

fn ends_name(c: char) -> bool {
    " \t\r\n.,[]$@{}".contains(c)
}

fn closing_quote(text: &str, quote: char) -> Option<usize> {
    text.match_indices(quote).map(|(end, _)| end).find(|end| !text[..*end].ends_with('\\'))
}

/// Parses the text after a dot, and returns the rest. A backslash escapes the next character of the name.
fn dots<'a>(mut text: &'a str, steps: &mut Vec<Step>) -> Option<&'a str> {
    if let Some(after) = text.strip_prefix('.') {
        if matches!(steps.last(), Some(Step::Descendants)) {
            return None;
        }
        steps.push(Step::Descendants);
        if !after.starts_with(is_word) {
            return Some(after);
        }
        text = after;
    }
    let mut escaped = false;
    let end = text.find(|c: char| {
        let ends = !escaped && ends_name(c);
        escaped = !escaped && c == '\\';
        ends
    });
    let (name, rest) = text.split_at(end.unwrap_or(text.len()));
    steps.push(if name == "*" { Step::Children } else { Step::Field(name.replace('\\', "")) });
    Some(rest)
}

/// Parses the text between brackets.
fn brackets(inside: &str, nesting: usize, steps: &mut Vec<Step>) -> Option<()> {
    let quoted = inside.strip_prefix('\'').and_then(|rest| rest.strip_suffix('\''));
    if inside.contains(',') {
        let part = |part: &str| parse(&format!("[{}]", part.trim_matches(' ')), nesting);
        steps.push(Step::Union(inside.split(',').map(part).collect::<Option<_>>()?));
    } else if let Some(name) = quoted {
        // As in upstream, a dot in the name separates fields unless it is escaped.
        steps.extend(parse(&format!(".{name}"), nesting)?.0);
    } else if inside == "*" {
        steps.push(Step::Slice([None; 3]));
    } else {
        let number = |text: &str| if text.is_empty() { Some(None) } else { text.parse().ok().map(Some) };
        steps.push(match inside.split(':').map(number).collect::<Option<Vec<Option<i64>>>>()?[..] {
            [index] => Step::Index(index.unwrap_or_default()),
            [start, end] => Step::Slice([start, end, None]),
            [start, end, stride] => Step::Slice([start, end, stride]),
            _ => return None,
        });
    }
    Some(())
}

/// Parses the text after `[?(`, and returns the rest.
fn filter<'a>(text: &'a str, nesting: usize, steps: &mut Vec<Step>) -> Option<&'a str> {
    let mut end = text.find([')', '"', '\''])?;
    if let Some(quote) = text[end..].chars().next().filter(|c| *c != ')') {
        end += 1 + closing_quote(&text[end + 1..], quote)?;
        end += text[end..].find(')')?;
    }
    let (condition, rest) = (&text[..end], text[end..].strip_prefix(")]")?);
    steps.push(match condition.find(OPERATOR) {
        None => Step::Exists(parse(condition, nesting)?),
        Some(start) => {
            let right = condition[start..].trim_start_matches(OPERATOR);
            let operator = condition[start..condition.len() - right.len()].to_owned();
            Step::Compare(parse(&condition[..start], nesting)?, operator, parse(right, nesting)?)
        }
    });
    Some(rest)
}
