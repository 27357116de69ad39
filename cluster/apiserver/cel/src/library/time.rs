//! Timestamps and durations: their notations, and the parts of a date in a time zone.

use api::go::parse_duration;
use api::k8s_openapi::jiff::civil::DateTime;
use api::k8s_openapi::jiff::{SignedDuration, Timestamp};

use super::{Args, Function};
use crate::cost::Cost::Unit;
use crate::meter::Outcome;
use crate::value::{Value, no_overload};

/// The first second of the year 1, where CEL's timestamps begin.
pub(crate) const FIRST_SECOND: i64 = -62_135_596_800;
/// The last second of the year 9999, where they end.
pub(crate) const LAST_SECOND: i64 = 253_402_300_799;
const EPOCH: DateTime = DateTime::constant(1970, 1, 1, 0, 0, 0, 0);

const MILLISECOND: i64 = 1_000_000;
const SECOND: i64 = 1000 * MILLISECOND;
const MINUTE: i64 = 60 * SECOND;
const HOUR: i64 = 60 * MINUTE;

/// The work of reading a time zone from the database.
const ZONE_WORK: u64 = 20_000;

/// Generates the signatures of an accessor for a part of a timestamp, in UTC and in a time zone.
macro_rules! part {
    ($name:literal) => {
        concat!("timestamp:", $name, "() int; timestamp:", $name, "(string) int")
    };
}

pub(super) const FUNCTIONS: &[Function] = &[
    Function(part!("getFullYear"), Unit, |a| local(a, |t| t.year())),
    Function(part!("getMonth"), Unit, |a| local(a, |t| (t.month() - 1).into())),
    Function(part!("getDayOfYear"), Unit, |a| local(a, |t| t.day_of_year() - 1)),
    Function(part!("getDayOfMonth"), Unit, |a| local(a, |t| (t.day() - 1).into())),
    Function(part!("getDate"), Unit, |a| local(a, |t| t.day().into())),
    Function(part!("getDayOfWeek"), Unit, |a| local(a, |t| t.weekday().to_sunday_zero_offset().into())),
    Function(part!("getHours"), Unit, |a| local(a, |t| t.hour().into())),
    Function(part!("getMinutes"), Unit, |a| local(a, |t| t.minute().into())),
    Function(part!("getSeconds"), Unit, |a| local(a, |t| t.second().into())),
    Function(part!("getMilliseconds"), Unit, |a| local(a, |t| t.millisecond())),
    Function("duration:getHours() int", Unit, |a| whole(a, HOUR)),
    Function("duration:getMinutes() int", Unit, |a| whole(a, MINUTE)),
    Function("duration:getSeconds() int", Unit, |a| whole(a, SECOND)),
    Function("duration:getMilliseconds() int", Unit, |a| whole(a, MILLISECOND)),
];

/// A timestamp within the years 1 to 9999.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Moment {
    /// Seconds since 1970 in UTC.
    pub seconds: i64,
    nanos: u32,
    /// The offset from UTC that it was written with, which only `string()` shows.
    pub offset_seconds: i32,
}

impl Moment {
    /// Returns the nanoseconds since 1970.
    pub(crate) fn since_epoch(self) -> i128 {
        nanoseconds(self.seconds) + i128::from(self.nanos)
    }

    fn civil(self, offset_seconds: i32) -> DateTime {
        EPOCH.saturating_add(SignedDuration::new(self.seconds + i64::from(offset_seconds), self.nanos as i32))
    }
}

fn whole<'a>(args: &Args<'_, 'a>, unit: i64) -> Outcome<Value<'a>> {
    if let Value::Duration(nanos) = args.values[0] { Ok(Value::Int(nanos / unit)) } else { Err(no_overload()) }
}

fn local<'a>(args: &Args<'_, 'a>, part: fn(DateTime) -> i16) -> Outcome<Value<'a>> {
    let Value::Timestamp(moment) = args.values[0] else { return Err(no_overload()) };
    let offset = match args.values.get(1).and_then(Value::as_text) {
        None | Some("" | "UTC") => 0,
        Some(zone) if zone.contains(':') => {
            parse_offset(zone).ok_or_else(|| format!("invalid time zone offset {zone}"))?
        }
        Some(zone) => {
            args.meter.work(ZONE_WORK)?;
            let instant = Timestamp::from_second(moment.seconds).unwrap_or(Timestamp::MAX);
            api::cron::time_zone(zone)?.to_offset(instant).seconds()
        }
    };
    Ok(Value::Int(part(moment.civil(offset)).into()))
}

/// Parses `+02:30` as seconds.
fn parse_offset(text: &str) -> Option<i32> {
    let (hours, minutes) = text.split_once(':')?;
    let seconds = i32::from(hours.parse::<i8>().ok()?).abs() * 3600 + i32::from(minutes.parse::<u8>().ok()?) * 60;
    Some(if text.starts_with('-') { -seconds } else { seconds })
}

pub(super) fn nanoseconds(seconds: i64) -> i128 {
    i128::from(seconds) * i128::from(SECOND)
}

/// Returns the timestamp that is `nanos` after the start of 1970.
pub(super) fn timestamp(nanos: i128, offset_seconds: i32) -> Outcome<Value<'static>> {
    let seconds =
        i64::try_from(nanos.div_euclid(SECOND.into())).ok().filter(|s| (FIRST_SECOND..=LAST_SECOND).contains(s));
    let nanos = nanos.rem_euclid(SECOND.into()) as u32;
    Ok(Value::Timestamp(Moment { seconds: seconds.ok_or("timestamp overflow")?, nanos, offset_seconds }))
}

pub(super) fn format_timestamp(moment: Moment) -> String {
    let (clock, minutes) = (moment.civil(moment.offset_seconds), moment.offset_seconds.abs() / 60);
    let sign = if moment.offset_seconds < 0 { '-' } else { '+' };
    if minutes == 0 { format!("{clock}Z") } else { format!("{clock}{sign}{:02}:{:02}", minutes / 60, minutes % 60) }
}

pub(super) fn format_duration(nanos: i64) -> String {
    format!("{}s", (nanos / SECOND) as f64 + (nanos % SECOND) as f64 / SECOND as f64)
}

/// Returns true if `text` is `template` with a digit for each 0.
fn matches_template(text: &str, template: &str) -> bool {
    let fits = |(c, wanted): (u8, u8)| if wanted == b'0' { c.is_ascii_digit() } else { c == wanted };
    text.len() == template.len() && text.bytes().zip(template.bytes()).all(fits)
}

fn split_digits(text: &str) -> (&str, &str) {
    text.split_at(text.bytes().take_while(u8::is_ascii_digit).count())
}

/// Returns the fraction of `unit` given by the digits after a decimal point.
fn fraction_of(unit: i64, digits: &str) -> i128 {
    digits.bytes().take(18).rev().fold(0, |sum, digit| (sum + i128::from(digit - b'0') * i128::from(unit)) / 10)
}

/// Parses RFC 3339.
pub(crate) fn parse_timestamp(text: &str) -> Option<Value<'static>> {
    let (clock, rest) = text.split_at_checked(19)?;
    let (fraction, zone) = rest.strip_prefix('.').map_or(("", rest), split_digits);
    if !matches_template(clock, "0000-00-00T00:00:00")
        || clock.ends_with("60")
        || rest.starts_with('.') == fraction.is_empty()
    {
        return None;
    }
    let offset = match zone {
        "Z" => 0,
        _ if matches_template(zone, "+00:00") || matches_template(zone, "-00:00") => {
            parse_offset(zone).filter(|s| s.abs() <= 25 * 3600)?
        }
        _ => return None,
    };
    let seconds = clock.parse::<DateTime>().ok()?.duration_since(EPOCH).as_secs() - i64::from(offset);
    timestamp(nanoseconds(seconds) + fraction_of(SECOND, fraction), offset).ok()
}

/// Parses OpenAPI's format `date`.
pub(crate) fn parse_date(text: &str) -> Option<Value<'static>> {
    matches_template(text, "0000-00-00").then(|| parse_timestamp(&format!("{text}T00:00:00Z")))?
}

/// Parses OpenAPI's format `date-time`, whose zone may be missing.
pub(crate) fn parse_date_time(text: &str) -> Option<Value<'static>> {
    parse_timestamp(text).or_else(|| parse_timestamp(&format!("{text}Z")))
}

/// Parses OpenAPI's format `duration`: Go's notation, or counts with words for units, such as `3 days 2h`.
pub(crate) fn parse_schema_duration(text: &str) -> Option<i64> {
    const UNITS: [(&[&str], &str, i64); 8] = [
        (&["ns"], "nano", 1),
        (&["us", "µs"], "micro", 1000),
        (&["ms"], "milli", MILLISECOND),
        (&["s"], "sec", SECOND),
        (&["m"], "min", MINUTE),
        (&["h", "hr"], "hour", HOUR),
        (&["d"], "day", 24 * HOUR),
        (&["w", "wk"], "week", 7 * 24 * HOUR),
    ];
    parse_duration(text).or_else(|| {
        let (mut total, mut rest) = (None, text);
        while let Some(start) = rest.find(|c: char| c.is_ascii_digit()) {
            let (count, after) = split_digits(&rest[start..]);
            let after = after.trim_ascii_start();
            rest = after.trim_start_matches(|c: char| c.is_ascii_alphabetic() || c == 'µ');
            let word = after[..after.len() - rest.len()].to_ascii_lowercase();
            if let Some((.., unit)) =
                UNITS.iter().find(|(short, long, _)| short.contains(&&*word) || word.starts_with(long))
            {
                total = Some(count.parse::<i64>().ok()?.checked_mul(*unit)?.checked_add(total.unwrap_or(0))?);
            }
        }
        total
    })
}
