//! Parsing of an agent's `/metrics/resource`, and calculation of the usage between two readings. Pure.

use std::collections::BTreeMap;

/// Measurements of a node or a container at one moment.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Reading {
    /// Time of the measurement in milliseconds since 1970.
    pub at_ms: i64,
    /// CPU time used since the start.
    pub cpu_seconds: f64,
    /// Bytes of memory that the kernel cannot simply reclaim.
    pub memory_bytes: f64,
    /// Start time in milliseconds since 1970, if known.
    pub started_ms: Option<i64>,
}

/// Namespace, pod and container.
pub type Key = (String, String, String);

/// All measurements in an agent's response.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Readings {
    /// Measurements of the node as a whole.
    pub node: Reading,
    /// Measurements of each running container.
    pub containers: BTreeMap<Key, Reading>,
}

impl Readings {
    /// Parses an agent's response. Skips other metrics.
    pub fn parse(text: &str) -> Self {
        let mut readings = Self::default();
        for sample in text.lines().filter_map(Sample::parse) {
            let reading = if sample.name.starts_with("node_") {
                &mut readings.node
            } else if sample.name.starts_with("container_") {
                let label = |name: &str| sample.labels.get(name).cloned().unwrap_or_default();
                readings.containers.entry((label("namespace"), label("pod"), label("container"))).or_default()
            } else {
                continue;
            };
            match sample.name {
                "node_cpu_usage_seconds_total" | "container_cpu_usage_seconds_total" => {
                    reading.cpu_seconds = sample.value;
                    reading.at_ms = sample.at_ms;
                }
                "node_memory_working_set_bytes" | "container_memory_working_set_bytes" => {
                    reading.memory_bytes = sample.value;
                }
                "container_start_time_seconds" => reading.started_ms = Some((sample.value * 1e3) as i64),
                _ => {}
            }
        }
        // A container with only a start time was not measured yet.
        readings.containers.retain(|_, reading| reading.at_ms > 0);
        readings
    }
}

/// A line: `name{label="value",...} value milliseconds`.
struct Sample<'a> {
    name: &'a str,
    labels: BTreeMap<&'a str, String>,
    value: f64,
    at_ms: i64,
}

impl<'a> Sample<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        if line.starts_with('#') {
            return None;
        }
        let name_end = line.find(['{', ' '])?;
        let (name, mut rest) = line.split_at(name_end);
        let mut labels = BTreeMap::new();
        if let Some(inside) = rest.strip_prefix('{') {
            rest = inside;
            while !rest.starts_with('}') {
                let (label, value) = rest.split_once("=\"")?;
                let (value, after) = quoted(value)?;
                labels.insert(label.trim_start_matches(','), value);
                rest = after;
            }
            rest = &rest[1..];
        }
        let mut numbers = rest.split_whitespace();
        let value = numbers.next()?.parse().ok()?;
        let at_ms = numbers.next().and_then(|number| number.parse().ok()).unwrap_or(0);
        Some(Self { name, labels, value, at_ms })
    }
}

/// Parses a string up to its quotation mark. Returns the string and the rest of the text.
fn quoted(text: &str) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut chars = text.char_indices();
    loop {
        match chars.next()? {
            (at, '"') => return Some((value, &text[at + 1..])),
            (_, '\\') => value.push(match chars.next()?.1 {
                'n' => '\n',
                other => other,
            }),
            (_, other) => value.push(other),
        }
    }
}

/// The latest reading of a node or a container, and the one before it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Pair {
    latest: Reading,
    before: Option<Reading>,
}

impl Pair {
    /// Adds a new reading to `pair`, unless it is from the same moment: agents measure at their own pace.
    fn after(pair: Option<&Pair>, latest: Reading) -> Self {
        match pair {
            Some(pair) if latest.at_ms == pair.latest.at_ms => *pair,
            Some(pair) if latest.at_ms > pair.latest.at_ms => Self { latest, before: Some(pair.latest) },
            // An earlier time means that the node's clock was set back.
            Some(_) | None => Self { latest, before: None },
        }
    }

    /// Returns the usage between the two readings, or `None` if there is only one.
    pub fn used(&self) -> Option<Used> {
        Used::between(self.before.as_ref(), &self.latest)
    }
}

/// The latest readings from an agent.
#[derive(Clone, Debug, PartialEq)]
pub struct History {
    /// Readings of the node as a whole.
    pub node: Pair,
    /// Readings of each running container.
    pub containers: BTreeMap<Key, Pair>,
}

impl History {
    /// Adds an agent's new response to `history`.
    pub fn after(history: Option<&History>, latest: Readings) -> Self {
        let before = |key: &Key| history.and_then(|history| history.containers.get(key));
        let containers = latest.containers.into_iter().map(|(key, reading)| {
            let pair = Pair::after(before(&key), reading);
            (key, pair)
        });
        Self { node: Pair::after(history.map(|history| &history.node), latest.node), containers: containers.collect() }
    }

    /// Returns the usage of a pod's containers, or `None` if one has none yet: partial data would mislead an
    /// autoscaler.
    pub fn pod(&self, namespace: &str, pod: &str) -> Option<Vec<(&str, Used)>> {
        let following = self.containers.range((namespace.to_owned(), pod.to_owned(), String::new())..);
        let own = following.take_while(|(key, _)| key.0 == namespace && key.1 == pod);
        own.map(|(key, pair)| Some((key.2.as_str(), pair.used()?))).collect()
    }
}

/// Resource usage between two moments.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Used {
    /// The later moment, in milliseconds since 1970.
    pub at_ms: i64,
    /// Time since the earlier moment, in milliseconds.
    pub window_ms: i64,
    /// CPU usage in billionths of a core.
    pub cpu_nanocores: i64,
    /// Bytes of memory at the later moment.
    pub memory_bytes: i64,
}

impl Used {
    /// Returns the usage between two readings. If the container or node started after the first reading, uses its start
    /// instead. Returns `None` if there is no earlier moment.
    fn between(before: Option<&Reading>, now: &Reading) -> Option<Self> {
        let is_same = |before: &&Reading| now.started_ms.is_none_or(|start| start <= before.at_ms);
        let (since_ms, cpu_seconds) = match (before.filter(is_same), now.started_ms) {
            (Some(before), _) => (before.at_ms, before.cpu_seconds),
            (None, Some(started_ms)) => (started_ms, 0.0),
            (None, None) => return None,
        };
        let window_ms = now.at_ms - since_ms;
        if window_ms <= 0 {
            return None;
        }
        let cores = (now.cpu_seconds - cpu_seconds).max(0.0) * 1e3 / window_ms as f64;
        let (cpu_nanocores, memory_bytes) = ((cores * 1e9).round() as i64, now.memory_bytes as i64);
        Some(Self { at_ms: now.at_ms, window_ms, cpu_nanocores, memory_bytes })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_agents_response_is_parsed() {
        let text = "# TYPE node_cpu_usage_seconds_total counter\n\
            node_cpu_usage_seconds_total 1.5 2000\n\
            node_memory_working_set_bytes 7 2000\n\
            container_cpu_usage_seconds_total{container=\"c\",namespace=\"a\",pod=\"p\"} 1.2e+01 2000\n\
            container_memory_working_set_bytes{container=\"c\",namespace=\"a\",pod=\"p\"} 1024 2000\n\
            container_start_time_seconds{container=\"c\",namespace=\"a\",pod=\"p\"} 1.25\n\
            container_start_time_seconds{container=\"\\\"}\",namespace=\"a\",pod=\"p\"} 1\n\
            pod_cpu_usage_seconds_total{namespace=\"a\",pod=\"p\"} 1 2000\n\
            nonsense{\n";
        let node = Reading { at_ms: 2_000, cpu_seconds: 1.5, memory_bytes: 7.0, started_ms: None };
        let container = Reading { at_ms: 2_000, cpu_seconds: 12.0, memory_bytes: 1024.0, started_ms: Some(1_250) };
        let key = ["a", "p", "c"].map(str::to_owned);
        let expected = Readings { node, containers: BTreeMap::from([(key.into(), container)]) };
        assert_eq!(Readings::parse(text), expected);
    }

    #[test]
    fn readings_with_the_same_timestamp_are_deduplicated() {
        let at = |at_ms| {
            let node = Reading { at_ms, cpu_seconds: at_ms as f64 / 1e3, ..Reading::default() };
            Readings { node, containers: BTreeMap::new() }
        };
        let mut history = None;
        let mut window = |at_ms| {
            let next = History::after(history.as_ref(), at(at_ms));
            history = Some(next.clone());
            next.node.used().map(|used| used.window_ms)
        };
        assert_eq!([0, 0, 9, 9, 24].map(&mut window), [None, None, Some(9), Some(9), Some(15)]);
        assert_eq!([3, 8].map(&mut window), [None, Some(5)], "the clock was set back");
    }

    #[test]
    fn cpu_usage_is_computed_from_two_readings_or_since_a_restart() {
        let reading = |at_ms, cpu_seconds, started_ms| Reading { at_ms, cpu_seconds, memory_bytes: 9.0, started_ms };
        let check = |before: Option<Reading>, now| {
            Used::between(before.as_ref(), &now).map(|used| (used.window_ms, used.cpu_nanocores, used.memory_bytes))
        };
        let half = 500_000_000;
        assert_eq!(check(Some(reading(1_000, 1.0, Some(0))), reading(3_000, 2.0, Some(0))), Some((2_000, half, 9)));
        assert_eq!(check(Some(reading(1_000, 7.0, Some(0))), reading(3_000, 0.5, Some(2_000))), Some((1_000, half, 9)));
        assert_eq!(check(None, reading(3_000, 0.5, Some(2_000))), Some((1_000, half, 9)));
        assert_eq!(check(None, reading(3_000, 0.5, None)), None);
        assert_eq!(check(Some(reading(3_000, 0.5, None)), reading(3_000, 0.5, None)), None);
    }
}
