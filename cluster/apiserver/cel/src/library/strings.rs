//! Functions of strings: CEL's own, version 2 of its extension, and Kubernetes' `find`. Positions count characters.

use std::borrow::Cow;

use super::{Args, Function, convert, format};
use crate::cost::Cost::{Affix, Contains, Find, Join, Matches, Quote, Replace, Rewrite, Scan, Split, Traverse, Unit};
use crate::meter::Outcome;
use crate::regex::{MAX_COMPILED_BYTES, Regex};
use crate::value::Value;

/// The work of parsing a byte of a pattern.
const PATTERN_BYTE_WORK: u64 = 500;
/// The work of one step of a search. Upstream's cost is the larger unless a pattern has long counted repetitions.
const SEARCH_STEP_WORK: u64 = 4;

pub(super) const FUNCTIONS: &[Function] = &[
    Function("string:contains(string) bool", Contains, |a| Ok(a.text(0)?.contains(a.text(1)?).into())),
    Function("string:startsWith(string) bool", Affix, |a| Ok(a.text(0)?.starts_with(a.text(1)?).into())),
    Function("string:endsWith(string) bool", Affix, |a| Ok(a.text(0)?.ends_with(a.text(1)?).into())),
    Function("string:matches(string) bool", Matches, |a| Ok(regex(a, "")?.is_match(a.text(0)?).into())),
    Function("matches(string, string) bool", Unit, |a| Ok(regex(a, "")?.is_match(a.text(0)?).into())),
    Function("string:find(string) string", Find, find),
    Function("string:findAll(string) [string]; string:findAll(string, int) [string]", Find, find_all),
    Function("string:charAt(int) string", Unit, |a| {
        let rest = &a.text(0)?[offset(a, a.int(1)?)?..];
        Ok(Value::text(&rest[..rest.ceil_char_boundary(1)]))
    }),
    Function("string:indexOf(string) int; string:indexOf(string, int) int", Traverse, index_of),
    Function("string:lastIndexOf(string) int; string:lastIndexOf(string, int) int", Traverse, last_index_of),
    Function("string:lowerAscii() string", Rewrite, |a| a.string(&a.text(0)?.to_ascii_lowercase())),
    Function("string:upperAscii() string", Rewrite, |a| a.string(&a.text(0)?.to_ascii_uppercase())),
    Function("string:trim() string", Rewrite, |a| a.string(a.text(0)?.trim())),
    Function("string:substring(int) string; string:substring(int, int) string", Rewrite, substring),
    Function("string:replace(string, string) string; string:replace(string, string, int) string", Replace, replace),
    Function("string:split(string) [string]; string:split(string, int) [string]", Split, split),
    Function("[string]:join() string; [string]:join(string) string", Join, join),
    Function("jsonpatch.escapeKey(string) string", Rewrite, |a| {
        a.string(&a.text(0)?.replace('~', "~0").replace('/', "~1"))
    }),
    Function("strings.quote(string) string", Quote, |a| a.string(&quote(a.text(0)?))),
    Function("string:format([dyn]) string", Scan, |a| format::format(a.text(0)?, a.list(1)?, a.meter).map(Value::from)),
];

/// Returns the pattern of the second argument, and counts one search in the first.
fn regex<'c>(args: &Args<'c, '_>, error_prefix: &str) -> Outcome<Cow<'c, Regex>> {
    let regex = match args.regex {
        Some(regex) => Cow::Borrowed(regex),
        None => {
            args.meter.work(args.text(1)?.len() as u64 * PATTERN_BYTE_WORK)?;
            let compiled = Regex::new(args.text(1)?);
            args.meter
                .work(compiled.as_ref().map_or(MAX_COMPILED_BYTES, Regex::memory_bytes) as u64 * SEARCH_STEP_WORK)?;
            Cow::Owned(compiled.map_err(|error| format!("{error_prefix}{error}"))?)
        }
    };
    args.meter.work(regex.steps(args.text(0)?).saturating_mul(SEARCH_STEP_WORK))?;
    Ok(regex)
}

fn find<'a>(args: &Args<'_, 'a>) -> Outcome<Value<'a>> {
    let text = args.text(0)?;
    let found = regex(args, "Illegal regex: ")?.matches(text).next();
    args.string(&text[found.unwrap_or(0..0)])
}

fn find_all<'a>(args: &Args<'_, 'a>) -> Outcome<Value<'a>> {
    let text = args.text(0)?;
    let mut found = Vec::new();
    for range in regex(args, "Illegal regex: ")?.matches(text).take(limit(args, 2)) {
        // A search may read to the end of the text before it settles on a short match.
        args.meter.work((text.len() - range.end) as u64 * SEARCH_STEP_WORK)?;
        found.push(&text[range]);
    }
    args.strings(&mut found.into_iter())
}

/// Returns the count at `index`. One that is negative or missing sets no limit.
fn limit(args: &Args<'_, '_>, index: usize) -> usize {
    args.optional_int(index).and_then(|count| count.try_into().ok()).unwrap_or(usize::MAX)
}

/// Returns the byte offset of the receiver's character at `position`, which may be its end.
fn offset(args: &Args<'_, '_>, position: i64) -> Outcome<usize> {
    let text = args.text(0)?;
    args.meter.work(position.clamp(0, text.len() as i64) as u64)?;
    let mut offsets = text.char_indices().map(|(offset, _)| offset).chain([text.len()]);
    usize::try_from(position)
        .ok()
        .and_then(|n| offsets.nth(n))
        .ok_or_else(|| format!("index out of range: {position}").into())
}

/// Runs `search` from the byte offset of the third argument, or from `default`, and returns the position that it finds.
fn locate<'a>(
    args: &Args<'_, 'a>,
    default: usize,
    search: fn(&str, &str, usize) -> Option<usize>,
) -> Outcome<Value<'a>> {
    let (text, part) = (args.text(0)?, args.text(1)?);
    let start = match args.optional_int(2) {
        None => default,
        Some(start) if part.is_empty() => return Ok(Value::Int(start)),
        Some(start) if start >= args.values[0].size() as i64 => return Ok(Value::Int(-1)),
        Some(start) => offset(args, start)?,
    };
    Ok(Value::Int(search(text, part, start).map_or(-1, |found| text[..found].chars().count() as i64)))
}

fn index_of<'a>(args: &Args<'_, 'a>) -> Outcome<Value<'a>> {
    locate(args, 0, |text, part, start| Some(start + text[start..].find(part)?))
}

fn last_index_of<'a>(args: &Args<'_, 'a>) -> Outcome<Value<'a>> {
    locate(args, args.text(0)?.len(), |text, part, start| {
        text[..text.floor_char_boundary(start + part.len())].rfind(part)
    })
}

fn substring<'a>(args: &Args<'_, 'a>) -> Outcome<Value<'a>> {
    let (text, start) = (args.text(0)?, args.int(1)?);
    match args.optional_int(2) {
        None => args.string(&text[offset(args, start)?..]),
        Some(end) if start > end => Err(format!("invalid substring range. start: {start}, end: {end}").into()),
        Some(end) => args.string(&text[offset(args, start)?..offset(args, end)?]),
    }
}

fn replace<'a>(args: &Args<'_, 'a>) -> Outcome<Value<'a>> {
    let (text, old, new) = (args.text(0)?, args.text(1)?, args.text(2)?);
    let count = text.matches(old).take(limit(args, 3)).count();
    args.meter.allocate(count.saturating_mul(new.len()).saturating_add(text.len()))?;
    Ok(text.replacen(old, new, count).into())
}

fn split<'a>(args: &Args<'_, 'a>) -> Outcome<Value<'a>> {
    let (text, separator, limit) = (args.text(0)?, args.text(1)?, limit(args, 2));
    if !separator.is_empty() {
        return args.strings(&mut text.splitn(limit, separator));
    }
    let starts = text.char_indices().take(limit).enumerate();
    args.strings(
        &mut starts.map(|(n, (at, c))| if n + 1 == limit { &text[at..] } else { &text[at..at + c.len_utf8()] }),
    )
}

fn join<'a>(args: &Args<'_, 'a>) -> Outcome<Value<'a>> {
    let separator = args.values.get(1).and_then(Value::as_text).unwrap_or_default();
    let mut joined = String::new();
    for (index, item) in args.list(0)?.iter(args.meter).enumerate() {
        let item = item?;
        let text = item.as_text().ok_or_else(|| format!("join: invalid input: {}", convert::describe(&item)))?;
        args.meter.allocate(separator.len() + text.len())?;
        joined.extend([if index == 0 { "" } else { separator }, text]);
    }
    Ok(joined.into())
}

/// Returns `text` as a literal of CEL.
pub(super) fn quote(text: &str) -> String {
    let mut quoted = String::from('"');
    for c in text.chars() {
        match "\x07\x08\x0c\n\r\t\x0b\\\"".find(c) {
            Some(index) => quoted.extend(['\\', char::from(b"abfnrtv\\\""[index])]),
            None => quoted.push(c),
        }
    }
    quoted + "\""
}
