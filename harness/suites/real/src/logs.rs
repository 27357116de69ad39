//! Parses the events of crate `mark` from process logs, which have one JSON object per line.
//!
//! ```text
//! product --mark, lead, effect, container--> stderr --> lines --parse--> LogEntry { at, what }
//! ```
//!
//! A thread of the process writes each line at once, so a kill loses only those of the last moment. The timestamps come
//! from the host's wall clock, so the caller converts them.

use serde::Deserialize;

/// Arguments that make a process log all of these events, besides warnings.
pub(crate) const ARGUMENTS: [&str; 4] =
    ["--log-format", "json", "--log", "warn,mark=info,lead=info,effect=info,container=info"];

/// An event that a process logged.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct LogEntry {
    /// Nanoseconds since 1970.
    pub(crate) wall_ns: u64,
    pub(crate) what: LogEvent,
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum LogEvent {
    /// A rare situation occurred.
    Mark(String),
    /// A member of the store started or stopped leading in this term.
    Leads { term: u64, leads: bool },
    /// A leader of the store counted replicas and committed.
    Commits { term: u64, index: u64, entry_term: u64 },
    /// A process started or stopped believing that it holds a Lease.
    Elected { lease: String, epoch: i64, leads: bool },
    /// A controller is about to perform one of its planned writes.
    Effect { controller: String, key: String },
    /// The API server refused a component's write as invalid.
    InvalidWrite(String),
    /// A container started, was adopted, was signalled or exited.
    Container { event: Event, pod_uid: String, name: String, id: String },
}

/// A change of a container.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Event {
    Started,
    /// A new agent process has adopted it.
    Adopted,
    Exited(i32),
    Signalled {
        kill: bool,
    },
}

/// The fields of all kinds of events. Those that an event does not have keep their defaults.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Line {
    timestamp: String,
    target: String,
    message: String,
    mark: String,
    lead: String,
    term: u64,
    index: u64,
    entry_term: u64,
    lease: String,
    transitions: i64,
    controller: String,
    key: String,
    phase: String,
    container: String,
    pod_uid: String,
    name: String,
    id: String,
    code: i32,
    signal: String,
}

/// Parses a line of a log. Returns `None` for other lines, such as most warnings.
pub(crate) fn parse(line: &str) -> Option<LogEntry> {
    // A panic's message is not JSON, and a warning may have fields of other types.
    let line: Line = serde_json::from_str(line).ok()?;
    let what = match line.target.as_str() {
        "mark" => LogEvent::Mark(line.mark),
        client::INVALID_WRITE => LogEvent::InvalidWrite(line.message),
        "lead" => match line.lead.as_str() {
            "leads" => LogEvent::Leads { term: line.term, leads: true },
            "steps down" => LogEvent::Leads { term: line.term, leads: false },
            "commits" => LogEvent::Commits { term: line.term, index: line.index, entry_term: line.entry_term },
            "elected" => LogEvent::Elected { lease: line.lease, epoch: line.transitions, leads: true },
            "unelected" => LogEvent::Elected { lease: line.lease, epoch: line.transitions, leads: false },
            _ => return None,
        },
        "effect" if line.phase == "before" => LogEvent::Effect { controller: line.controller, key: line.key },
        "container" => {
            let event = match line.container.as_str() {
                "started" => Event::Started,
                "adopted" => Event::Adopted,
                "exited" => Event::Exited(line.code),
                "signalled" => Event::Signalled { kill: line.signal == "SIGKILL" },
                _ => return None,
            };
            LogEvent::Container { event, pod_uid: line.pod_uid, name: line.name, id: line.id }
        }
        _ => return None,
    };
    Some(LogEntry { wall_ns: wall_ns(&line.timestamp)?, what })
}

/// Parses a time such as `2025-01-02T03:04:05.678901Z` into nanoseconds since 1970.
pub(crate) fn wall_ns(text: &str) -> Option<u64> {
    u64::try_from(text.parse::<api::Timestamp>().ok()?.as_nanosecond()).ok()
}

/// Returns whether a line announces a panic.
pub(crate) fn is_panic(line: &str) -> bool {
    ["a task ", "thread '"].iter().any(|start| line.starts_with(start)) && line.contains("panicked at ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_nanoseconds_since_1970() {
        let seconds = |text: &str| wall_ns(text).map(|ns| ns / 1_000_000_000);
        assert_eq!(seconds("1970-01-01T00:00:00.000000Z"), Some(0));
        assert_eq!(seconds("2000-02-29T12:00:00Z"), Some(951_825_600));
        assert_eq!(seconds("2024-03-01T00:00:00.5Z"), Some(1_709_251_200));
        assert_eq!(seconds("2025-12-31T23:59:59.999999Z"), Some(1_767_225_599));
        assert_eq!(wall_ns("1970-01-01T00:00:01.000002Z"), Some(1_000_002_000));
        assert_eq!([wall_ns("yesterday"), wall_ns("1969-12-31T23:59:59Z")], [None; 2]);
    }

    fn event_of(fields: &str) -> Option<LogEvent> {
        let line = format!(r#"{{"timestamp":"2025-01-02T03:04:05.678901Z","level":"INFO",{fields}}}"#);
        parse(&line).map(|event_of| event_of.what)
    }

    #[test]
    fn events_of_the_crate_mark_are_parsed() {
        assert_eq!(event_of(r#""mark":"vote granted","target":"mark""#), Some(LogEvent::Mark("vote granted".into())));
        let leads = event_of(r#""lead":"steps down","member":2,"term":7,"target":"lead""#);
        assert_eq!(leads, Some(LogEvent::Leads { term: 7, leads: false }));
        let elected = event_of(r#""lead":"elected","lease":"a/b","identity":"s1","transitions":3,"target":"lead""#);
        assert_eq!(elected, Some(LogEvent::Elected { lease: "a/b".into(), epoch: 3, leads: true }));
        let effect = |phase: &str| {
            event_of(&format!(r#""controller":"c","key":"k","index":1,"phase":"{phase}","target":"effect""#))
        };
        assert_eq!(effect("before"), Some(LogEvent::Effect { controller: "c".into(), key: "k".into() }));
        assert_eq!(effect("after"), None);
        let container = |event: &str, more: &str| {
            event_of(&format!(
                r#""container":"{event}","node":"n1","pod_uid":"u","name":"web","id":"c1",{more}"target":"container""#
            ))
        };
        let happened =
            |event| Some(LogEvent::Container { event, pod_uid: "u".into(), name: "web".into(), id: "c1".into() });
        assert_eq!(container("exited", r#""code":137,"#), happened(Event::Exited(137)));
        assert_eq!(container("signalled", r#""signal":"SIGKILL","#), happened(Event::Signalled { kill: true }));
        assert_eq!(container("probed", r#""probe":"liveness","success":true,"#), None);
    }

    #[test]
    fn other_lines_are_ignored() {
        assert_eq!(event_of(r#""message":"slow","id":7,"target":"store""#), None);
        assert_eq!(parse("thread 'main' panicked at src/main.rs:1:1:"), None);
    }

    #[test]
    fn panics_are_recognised() {
        assert!(is_panic("thread 'main' (7) panicked at src/main.rs:1:1:"));
        assert!(is_panic("a task panicked at src/main.rs:1:1:"));
        assert!(!is_panic(r#"{"message":"a pod panicked at noon"}"#));
    }
}
