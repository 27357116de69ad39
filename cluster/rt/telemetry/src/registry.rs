//! Metrics that are updated by events.

use crate::{Histogram, Kind, Text};
use rt::time::Instant;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Maximum number of series per metric. Labels such as server addresses change slowly, but are unbounded.
const MAX_SERIES: usize = 500;

/// The definition of a metric with `N` labels.
#[derive(Clone, Copy, Debug)]
pub struct Metric<const N: usize>(Definition);

#[derive(Clone, Copy, Debug)]
struct Definition {
    name: &'static str,
    kind: Kind,
    help: &'static str,
    labels: &'static [&'static str],
    buckets: &'static [f64],
}

impl<const N: usize> Metric<N> {
    /// Defines a metric for [`Registry::add`].
    pub const fn counter(name: &'static str, labels: &'static [&'static str; N], help: &'static str) -> Self {
        Self(Definition { name, kind: Kind::Counter, help, labels, buckets: &[] })
    }

    /// Defines a metric for [`Registry::set`].
    pub const fn gauge(name: &'static str, labels: &'static [&'static str; N], help: &'static str) -> Self {
        Self(Definition { name, kind: Kind::Gauge, help, labels, buckets: &[] })
    }

    /// Defines a metric for [`Registry::observe`] and [`Registry::time`].
    pub const fn histogram(
        name: &'static str,
        labels: &'static [&'static str; N],
        buckets: &'static [f64],
        help: &'static str,
    ) -> Self {
        Self(Definition { name, kind: Kind::Histogram, help, labels, buckets })
    }
}

/// The metrics of a component. Clones share them. The default registry is disabled, and records nothing.
#[derive(Clone, Debug, Default)]
pub struct Registry(Option<Arc<Mutex<Families>>>);

/// Metrics by name, each with its series in the order of their labels.
type Families = BTreeMap<&'static str, (Definition, Vec<Series>)>;

#[derive(Clone, Debug, Default)]
struct Series {
    labels: Vec<String>,
    value: i64,
    histogram: Histogram,
}

/// A timer that records its elapsed time when it is dropped.
#[must_use]
pub struct Timer<'a, const N: usize> {
    registry: &'a Registry,
    metric: Metric<N>,
    labels: [&'a str; N],
    began: Instant,
}

impl Registry {
    /// Creates a registry that records.
    pub fn enabled() -> Self {
        Self(Some(Arc::default()))
    }

    /// Increases a counter. Adding 0 creates its series, so that alerts see the first increase.
    pub fn add<const N: usize>(&self, metric: Metric<N>, labels: [&str; N], count: u32) {
        self.update(&metric.0, &labels, &|series| series.value += i64::from(count));
    }

    /// Sets a gauge.
    pub fn set<const N: usize>(&self, metric: Metric<N>, labels: [&str; N], value: i64) {
        self.update(&metric.0, &labels, &|series| series.value = value);
    }

    /// Adds an observation to a histogram.
    pub fn observe<const N: usize>(&self, metric: Metric<N>, labels: [&str; N], duration: Duration) {
        self.update(&metric.0, &labels, &|series| series.histogram.observe(metric.0.buckets, duration));
    }

    /// Observes the time until the result is dropped.
    pub fn time<'a, const N: usize>(&'a self, metric: Metric<N>, labels: [&'a str; N]) -> Timer<'a, N> {
        Timer { registry: self, metric, labels, began: Instant::now() }
    }

    /// Adds all metrics to the response to a scrape.
    pub fn write(&self, text: &mut Text) {
        let families = self.0.as_deref().map(|families| rt::lock(families).clone()).unwrap_or_default();
        for (metric, all) in families.values() {
            let mut family = text.family(metric.name, metric.kind, metric.help);
            for series in all {
                let labels: Vec<_> = metric.labels.iter().copied().zip(series.labels()).collect();
                match metric.kind {
                    Kind::Counter | Kind::Gauge => family.sample(&labels, series.value),
                    Kind::Histogram => family.histogram(&labels, metric.buckets, &series.histogram),
                }
            }
        }
    }

    fn update(&self, metric: &Definition, labels: &[&str], change: &dyn Fn(&mut Series)) {
        let Some(families) = &self.0 else { return };
        let mut families = rt::lock(families);
        let (_, all) = families.entry(metric.name).or_insert((*metric, Vec::new()));
        let found = all.binary_search_by(|series| series.labels().cmp(labels.iter().copied()));
        let index = found.unwrap_or_else(|mut index| {
            // Prometheus handles a reset, and only the series in use reappear.
            if all.len() == MAX_SERIES {
                all.clear();
                index = 0;
            }
            all.insert(
                index,
                Series { labels: labels.iter().map(|it| (*it).to_owned()).collect(), ..Series::default() },
            );
            index
        });
        change(&mut all[index]);
    }
}

impl Series {
    fn labels(&self) -> impl Iterator<Item = &str> {
        self.labels.iter().map(String::as_str)
    }
}

impl<const N: usize> Drop for Timer<'_, N> {
    fn drop(&mut self) {
        if self.registry.0.is_some() {
            self.registry.observe(self.metric, self.labels, self.began.elapsed());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    const CALLS: Metric<2> = Metric::counter("calls_total", &["a", "b"], "Calls.");
    const WAIT: Metric<0> = Metric::histogram("wait_seconds", &[], &crate::exponential::<2>(0.5, 2.0), "Waits.");

    fn scrape(registry: &Registry) -> String {
        let mut text = Text::default();
        registry.write(&mut text);
        text.finish()
    }

    #[test]
    fn labels_are_escaped_and_buckets_include_their_bounds() {
        let (enabled, disabled) = (Registry::enabled(), Registry::default());
        for registry in [&enabled, &disabled] {
            ["z", "\"\\\n", "z"].into_iter().for_each(|label| registry.add(CALLS, [label, ""], 1));
            [500, 750, 2_000].into_iter().for_each(|ms| registry.observe(WAIT, [], Duration::from_millis(ms)));
        }
        expect![[r#"
            # HELP calls_total Calls.
            # TYPE calls_total counter
            calls_total{a="\"\\\n",b=""} 1
            calls_total{a="z",b=""} 2
            # HELP wait_seconds Waits.
            # TYPE wait_seconds histogram
            wait_seconds_bucket{le="0.5"} 1
            wait_seconds_bucket{le="1"} 2
            wait_seconds_bucket{le="+Inf"} 3
            wait_seconds_sum 3.25
            wait_seconds_count 3
        "#]]
        .assert_eq(&scrape(&enabled));
        assert_eq!(scrape(&disabled), "");
    }

    #[test]
    fn a_metric_has_a_bounded_number_of_series() {
        let registry = Registry::enabled();
        (0..=1_234).for_each(|number| registry.add(CALLS, [&number.to_string(), ""], 1));
        let text = scrape(&registry);
        assert!(text.lines().count() <= MAX_SERIES && text.contains("\"1234\""));
    }
}
