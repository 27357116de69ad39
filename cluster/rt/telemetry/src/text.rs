//! Prometheus' text format, version 0.0.4.

use crate::Histogram;
use std::fmt::{self, Display, Write};

/// Media type of the format.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The type of a metric.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Counter,
    Gauge,
    Histogram,
}

/// The response to a scrape. Each name may be added only once.
#[derive(Debug, Default)]
pub struct Text(String);

/// A writer of the series of one metric.
pub struct Family<'a> {
    text: &'a mut Text,
    name: &'a str,
    /// Type and help, held until the first sample: a metric without samples is omitted.
    head: Option<(Kind, &'a str)>,
}

impl Text {
    /// Begins a metric. `help` is one line.
    pub fn family<'a>(&'a mut self, name: &'a str, kind: Kind, help: &'a str) -> Family<'a> {
        Family { text: self, name, head: Some((kind, help)) }
    }

    /// Adds a gauge without labels.
    pub fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.family(name, Kind::Gauge, help).sample(&[], value);
    }

    /// Adds a counter without labels.
    pub fn counter(&mut self, name: &str, help: &str, value: impl Display) {
        self.family(name, Kind::Counter, help).sample(&[], value);
    }

    /// Returns the body of the response.
    pub fn finish(self) -> String {
        self.0
    }

    fn push(&mut self, text: fmt::Arguments<'_>) {
        // Writing to a string cannot fail.
        let _ = self.0.write_fmt(text);
    }
}

impl Family<'_> {
    /// Adds a value as of the scrape.
    pub fn sample(&mut self, labels: &[(&str, &str)], value: impl Display) {
        self.line("", labels, &value);
    }

    /// Adds a value with the time of its measurement.
    pub fn sample_at(&mut self, labels: &[(&str, &str)], value: impl Display, at_unix_ns: u64) {
        self.line("", labels, &format_args!("{value} {}", at_unix_ns / 1_000_000));
    }

    /// Adds the buckets, sum and count of a histogram.
    pub fn histogram(&mut self, labels: &[(&str, &str)], buckets: &[f64], histogram: &Histogram) {
        let mut cumulative = 0;
        for (bound, count) in buckets.iter().zip(&histogram.counts) {
            cumulative += count;
            self.line("_bucket", &[labels, &[("le", &bound.to_string())]].concat(), &cumulative);
        }
        self.line("_bucket", &[labels, &[("le", "+Inf")]].concat(), &histogram.count);
        self.line("_sum", labels, &histogram.sum.as_secs_f64());
        self.line("_count", labels, &histogram.count);
    }

    fn line(&mut self, suffix: &str, labels: &[(&str, &str)], value: &dyn Display) {
        let Self { text, name, head } = self;
        if let Some((kind, help)) = head.take() {
            let kind = format!("{kind:?}").to_lowercase();
            text.push(format_args!("# HELP {name} {help}\n# TYPE {name} {kind}\n"));
        }
        text.push(format_args!("{name}{suffix}"));
        for (index, (label, value)) in labels.iter().enumerate() {
            text.0.extend([if index == 0 { "{" } else { "," }, label, "=\""]);
            for character in value.chars() {
                match character {
                    '\n' => text.0.push_str("\\n"),
                    '\\' | '"' => text.0.extend(['\\', character]),
                    _ => text.0.push(character),
                }
            }
            text.0.push('"');
        }
        text.push(format_args!("{} {value}\n", if labels.is_empty() { "" } else { "}" }));
    }
}
