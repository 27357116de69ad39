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
pub struct Text {
    body: String,
    held: Vec<Held>,
}

/// The level to which a gauge returns in a healthy cluster without load.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AtRest {
    AtMost(u64),
    /// At most `base`, and more for each host and each pod of the cluster.
    BySize {
        base: u64,
        per_host: u64,
        per_pod: u64,
    },
}

impl AtRest {
    /// The level of what only work in progress holds.
    pub const ZERO: Self = Self::AtMost(0);

    /// Returns the highest level for a cluster of this size.
    pub fn limit(self, hosts: u64, pods: u64) -> u64 {
        match self {
            Self::AtMost(limit) => limit,
            Self::BySize { base, per_host, per_pod } => base + per_host * hosts + per_pod * pods,
        }
    }
}

/// A sample of a gauge that was declared with [`Text::held`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Held {
    /// The name, and the values of the labels.
    pub series: String,
    pub value: u64,
    pub at_rest: AtRest,
}

/// A writer of the series of such a gauge.
pub struct HeldFamily<'a> {
    family: Family<'a>,
    at_rest: AtRest,
}

impl HeldFamily<'_> {
    /// Adds a value as of the scrape.
    pub fn count(&mut self, labels: &[(&str, &str)], value: u64) {
        self.family.sample(labels, value);
        let series = labels.iter().fold(self.family.name.to_owned(), |all, (_, label)| format!("{all} ({label})"));
        self.family.text.held.push(Held { series, value, at_rest: self.at_rest });
    }
}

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

    /// Begins a gauge of something that a component holds and has to give back, such as seats or queued keys.
    pub fn held<'a>(&'a mut self, name: &'a str, help: &'a str, at_rest: AtRest) -> HeldFamily<'a> {
        HeldFamily { family: self.family(name, Kind::Gauge, help), at_rest }
    }

    /// Returns the samples of the gauges that were declared with [`Self::held`].
    pub fn into_held(self) -> Vec<Held> {
        self.held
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
        self.body
    }

    fn push(&mut self, text: fmt::Arguments<'_>) {
        // Writing to a string cannot fail.
        let _ = self.body.write_fmt(text);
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
            text.body.extend([if index == 0 { "{" } else { "," }, label, "=\""]);
            for character in value.chars() {
                match character {
                    '\n' => text.body.push_str("\\n"),
                    '\\' | '"' => text.body.extend(['\\', character]),
                    _ => text.body.push(character),
                }
            }
            text.body.push('"');
        }
        text.push(format_args!("{} {value}\n", if labels.is_empty() { "" } else { "}" }));
    }
}
