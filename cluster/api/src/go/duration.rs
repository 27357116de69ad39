//! Durations in Go's notation.

use std::time::Duration;

/// Parses a duration such as `-1h30.5m` as nanoseconds, as `time.ParseDuration` does.
pub fn parse_duration(text: &str) -> Option<i64> {
    let is_numeric = |c: char| c.is_ascii_digit() || c == '.';
    let mut rest = text.strip_prefix(['-', '+']).unwrap_or(text);
    if rest == "0" {
        return Some(0);
    }
    let mut total: i128 = 0;
    loop {
        let (number, tail) = rest.split_at(rest.find(|c| !is_numeric(c))?);
        let (unit, tail) = tail.split_at(tail.find(is_numeric).unwrap_or(tail.len()));
        total = total.checked_add(nanoseconds(number, unit)?)?;
        if tail.is_empty() {
            return (if text.starts_with('-') { -total } else { total }).try_into().ok();
        }
        rest = tail;
    }
}

/// Like [`parse_duration`], for settings, which cannot be negative.
pub fn parse_unsigned_duration(text: &str) -> Option<Duration> {
    u64::try_from(parse_duration(text)?).ok().map(Duration::from_nanos)
}

fn nanoseconds(number: &str, unit: &str) -> Option<i128> {
    let unit_ns: i128 = match unit {
        "ns" => 1,
        "us" | "µs" | "μs" => 1_000,
        "ms" => 1_000_000,
        "s" => 1_000_000_000,
        "m" => 60_000_000_000,
        "h" => 3_600_000_000_000,
        _ => return None,
    };
    let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
    if fraction.contains('.') {
        return None;
    }
    let whole: u64 = if whole.is_empty() && !fraction.is_empty() { 0 } else { whole.parse().ok()? };
    // Go scales the digits that fit into 64 bits in floating point, which decides the last nanosecond.
    let digits = &fraction[..fraction.len().min(19)];
    let digit_ns = unit_ns as f64 / 10_u64.pow(digits.len() as u32) as f64;
    Some(i128::from(whole) * unit_ns + (digits.parse::<f64>().unwrap_or(0.0) * digit_ns) as i128)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_as_go_does() {
        // Results of Go 1.26.
        for (text, expected) in [
            ("0", Some(0)),
            ("-0", Some(0)),
            ("+1h30m", Some(5_400_000_000_000)),
            ("-1.5h", Some(-5_400_000_000_000)),
            (".5s", Some(500_000_000)),
            ("1.s", Some(1_000_000_000)),
            ("1µs1μs1us1ns1ms", Some(1_003_001)),
            ("0.3333333333333333333h", Some(1_200_000_000_000)),
            ("9223372036854775807ns", Some(9_223_372_036_854_775_807)),
            ("-9223372036854775808ns", Some(-9_223_372_036_854_775_808)),
            ("9223372036854775808ns", None),
            ("", None),
            ("1", None),
            ("--1s", None),
            (".s", None),
            ("1.2.3s", None),
            ("1d", None),
            ("1h 1m", None),
        ] {
            assert_eq!(parse_duration(text), expected, "{text}");
        }
    }

    #[test]
    fn a_setting_cannot_be_negative() {
        assert_eq!(parse_unsigned_duration("1m30s"), Some(Duration::from_secs(90)));
        assert_eq!(parse_unsigned_duration("-0s"), Some(Duration::ZERO));
        assert_eq!(parse_unsigned_duration("-1ns"), None);
    }
}
