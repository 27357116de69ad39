//! Durations with units.

use crate::scenario::SECOND_NS;
use faults::Ns;
use jiff::{SignedDuration, Span, SpanRelativeTo};
use toml::Value;

/// Parses a duration that may be negative.
pub(super) fn offset(value: &Value) -> Result<i64, String> {
    let with_days = |text: &str| text.parse::<Span>().ok()?.to_duration(SpanRelativeTo::days_are_24_hours()).ok();
    let parsed =
        value.as_str().map(str::trim).and_then(|it| it.parse::<SignedDuration>().ok().or_else(|| with_days(it)));
    let parsed = parsed.ok_or_else(|| {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        let number: String = text.chars().take_while(|it| it.is_ascii_digit() || *it == '.').collect();
        let example = if number.is_empty() { "30" } else { &number };
        format!("{value} is not a duration; write it with a unit (ms, s, m, h or d), as in \"{example}s\"")
    })?;
    parsed.as_nanos().try_into().map_err(|_| format!("{value} is too long; write less than 290 years"))
}

pub(super) fn duration(value: &Value) -> Result<Ns, String> {
    offset(value)?.try_into().map_err(|_| format!("{value} is negative; write a time from \"0s\" on"))
}

/// Parses a time or a range of times. Returns its start and its length.
pub(super) fn range(value: &Value) -> Result<(Ns, Ns), String> {
    let Some((from, until)) = value.as_str().and_then(|text| text.split_once("..")) else {
        return Ok((duration(value)?, 0));
    };
    let from_ns = duration(&from.into())?;
    let length_ns = duration(&until.into())?.checked_sub(from_ns);
    Ok((from_ns, length_ns.ok_or_else(|| format!("{value} ends before it begins; write \"{until}..{from}\""))?))
}

/// Formats a duration exactly.
pub(super) fn text(ns: Ns) -> String {
    let seconds = format!("{}.{:09}", ns / SECOND_NS, ns % SECOND_NS);
    format!("{}s", seconds.trim_end_matches('0').trim_end_matches('.'))
}
