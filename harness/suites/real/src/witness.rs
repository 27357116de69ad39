//! Observes the containers of a node through its containerd, independently of the agent.
//!
//! ```text
//! containerd ── events: created, started, ended ──▶ Witness ── events ──▶ Supervisor
//!            ── listings: events missed meanwhile ──▶ │
//! the container's own log: time of SIGTERM ───────────┘
//! ```
//!
//! containerd does not report signals. So the programs in the containers log that they received SIGTERM
//! ([`crate::images`]), to which containerd adds the time, and an exit code of 137 means SIGKILL.
//!
//! **Invariant:** a container starts once and ends once, however often that is reported
//! (`repeated_reports_count_once`).

use crate::clock::Clock;
use crate::grpc::Connection;
use crate::images::{HANDLES_SIGTERM, RECEIVED_SIGTERM};
use crate::logs::{self, Event, LogEvent};
use faults::Ns;
use hosts::{HeldFile, Host};
use rt::task::AbortOnDrop;
use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// Interval between attempts to reach a containerd that is down.
const RETRY_INTERVAL: Duration = Duration::from_millis(50);
/// Interval between listings, which find changes that no event reported.
const LIST_INTERVAL: Duration = Duration::from_secs(5);
/// Time within which the last output of a container appears in its log.
const LOG_DELAY: Duration = Duration::from_secs(2);
/// Longest delay of a SIGKILL after the end of a grace period, on a busy machine.
const KILL_DELAY: Duration = Duration::from_secs(5);
/// The container annotation that holds the pod's grace period in seconds, and its default value.
const GRACE_PERIOD: &str = "io.kubernetes.pod.terminationGracePeriod";
const DEFAULT_GRACE_S: u64 = 30;
/// Exit code after SIGKILL: 128 and the number of the signal.
const KILLED: i32 = 137;
/// Exit code of a container that no longer exists, so that its real exit code is unknown.
const UNKNOWN: i32 = 255;

/// The method for containerd's own events. CRI has an event stream only since containerd 1.7.
const SUBSCRIBE: &str = "containerd.services.events.v1.Events/Subscribe";
const LIST: &str = "runtime.v1.RuntimeService/ListContainers";
const STATUS: &str = "runtime.v1.RuntimeService/ContainerStatus";

/// Observes the containerd of one node until it is dropped.
pub(crate) struct Witness {
    events: Arc<Mutex<Vec<(Ns, LogEvent)>>>,
    _task: AbortOnDrop<()>,
}

impl Witness {
    /// Starts to observe, as soon as there is a containerd.
    pub(crate) fn start(host: Host, socket: &Path, clock: Clock) -> Result<Self, hosts::Error> {
        let events: Arc<Mutex<Vec<(Ns, LogEvent)>>> = Arc::default();
        let into = events.clone();
        let node = Node { socket: host.forward(socket)?.to_string_lossy().into_owned(), host, clock };
        let task = rt::task::spawn("witness", async move {
            let mut seen = Containers::default();
            loop {
                // It returns when the connection breaks, which is normal: faults kill containerd.
                drop(listen(&node, &mut seen, &into).await);
                rt::time::sleep(RETRY_INTERVAL).await;
            }
        });
        Ok(Self { events, _task: task.abort_on_drop() })
    }

    /// Returns the events since the last call.
    pub(crate) fn take_events(&self) -> Vec<(Ns, LogEvent)> {
        std::mem::take(&mut rt::lock(&self.events))
    }
}

/// The host whose containerd is observed.
struct Node {
    host: Host,
    /// A socket on the testbed machine that forwards to containerd.
    socket: String,
    clock: Clock,
}

impl Node {
    /// Converts a reading of the host's wall clock to trial time.
    fn time_of(&self, wall_ns: u64) -> Ns {
        let now = Instant::now();
        self.clock.of(self.host.instant_of(wall_ns, now).min(now))
    }
}

async fn listen(node: &Node, seen: &mut Containers, into: &Mutex<Vec<(Ns, LogEvent)>>) -> io::Result<()> {
    let connection = Connection::open(&node.socket).await?;
    let filters = ["create", "start", "exit"].map(|topic| format!(r#"namespace==k8s.io,topic=="/tasks/{topic}""#));
    let mut events = connection.stream(SUBSCRIBE, &proto::SubscribeRequest { filters: filters.to_vec() }).await?;
    let mut listed: Option<Instant> = None;
    loop {
        if listed.is_none_or(|listed| listed.elapsed() >= LIST_INTERVAL) {
            list(node, &connection, seen, listed.is_none()).await?;
            listed = Some(Instant::now());
            seen.read_logs(node);
        }
        if let Ok(event) = rt::time::timeout(LOG_DELAY, events.next::<proto::Envelope>()).await {
            let Some(event) = event? else { return Ok(()) };
            handle(node, &connection, seen, event).await?;
        }
        seen.read_logs(node);
        rt::lock(into).append(&mut seen.events);
    }
}

/// Handles an event. Sandboxes have the same events as containers, but CRI knows no container with their ids.
async fn handle(node: &Node, connection: &Connection, seen: &mut Containers, event: proto::Envelope) -> io::Result<()> {
    let wall_ns = event.timestamp.map(proto::Time::ns).unwrap_or_default();
    let value = event.event.unwrap_or_default().value;
    if event.topic == "/tasks/exit" {
        let exit: proto::TaskExit = prost::Message::decode(value.as_slice()).map_err(io::Error::other)?;
        // Commands that were run in a container have their own ids.
        if exit.id == exit.container_id {
            seen.ended(
                &exit.id,
                node.time_of(exit.exited_at.map_or(wall_ns, proto::Time::ns)),
                exit.exit_status.cast_signed(),
            );
        }
        return Ok(());
    }
    let task: proto::Task = prost::Message::decode(value.as_slice()).map_err(io::Error::other)?;
    if !seen.containers.contains_key(&task.container_id)
        && let Some(status) = status(connection, &task.container_id).await?
    {
        seen.learn(status);
    }
    if event.topic == "/tasks/start" {
        seen.started(&task.container_id, node.time_of(wall_ns));
    }
    Ok(())
}

/// Finds changes that no event reported. On a new connection (`is_new`), these are all changes since the previous one.
async fn list(node: &Node, connection: &Connection, seen: &mut Containers, is_new: bool) -> io::Result<()> {
    // A runtime that has just started refuses the call, which does not mean that there are no containers.
    let list: Option<proto::Containers> = connection.call(LIST, &()).await?;
    let list = list.ok_or(io::ErrorKind::NotConnected)?;
    for it in &list.containers {
        if seen.containers.get(&it.id).is_none_or(|known| known.is_behind(it.state))
            && let Some(status) = status(connection, &it.id).await?
        {
            let (id, started_ns, ended_ns) = (status.id.clone(), status.started_at, status.finished_at);
            let code = status.exit_code;
            seen.learn(status);
            if let Ok(started_ns @ 1..) = u64::try_from(started_ns) {
                seen.started(&id, node.time_of(started_ns));
            }
            if let Ok(ended_ns @ 1..) = u64::try_from(ended_ns) {
                seen.ended(&id, node.time_of(ended_ns), code);
            }
        }
    }
    if is_new {
        let now_ns = node.clock.now_ns();
        let is_listed = |id: &String| list.containers.iter().any(|it| it.id == *id);
        let gone: Vec<String> = seen.containers.keys().filter(|id| !is_listed(id)).cloned().collect();
        gone.iter().for_each(|id| seen.ended(id, now_ns, UNKNOWN));
    }
    Ok(())
}

async fn status(connection: &Connection, id: &str) -> io::Result<Option<proto::ContainerStatus>> {
    // A string is encoded like a message that has it in field 1.
    let answer: Option<proto::StatusResponse> = connection.call(STATUS, &id.to_owned()).await?;
    Ok(answer.and_then(|answer| answer.status))
}

/// The known containers of a node.
#[derive(Default)]
struct Containers {
    containers: BTreeMap<String, Known>,
    events: Vec<(Ns, LogEvent)>,
}

struct Known {
    pod_uid: String,
    name: String,
    grace: Duration,
    /// `None` once the log is opened.
    log_path: Option<String>,
    /// Opened at the start, because the agent may remove the log as soon as the container has ended.
    log: Option<HeldFile>,
    started_ns: Option<u64>,
    /// When the exit was reported, when it happened, and the exit code.
    ended: Option<(Instant, u64, i32)>,
}

impl Known {
    /// Returns whether a listing shows a state that was not reported yet.
    fn is_behind(&self, state: i32) -> bool {
        match state {
            proto::CREATED => false,
            proto::RUNNING => self.started_ns.is_none(),
            _ => self.started_ns.is_none() || self.ended.is_none(),
        }
    }
}

impl Containers {
    fn learn(&mut self, status: proto::ContainerStatus) {
        let proto::ContainerStatus { id, mut labels, annotations, log_path, .. } = status;
        let grace_s = annotations.get(GRACE_PERIOD).and_then(|text| text.parse().ok()).unwrap_or(DEFAULT_GRACE_S);
        let mut label = |name: &str| labels.remove(name).unwrap_or_default();
        self.containers.entry(id).or_insert_with(|| Known {
            pod_uid: label("io.kubernetes.pod.uid"),
            name: label("io.kubernetes.container.name"),
            grace: Duration::from_secs(grace_s),
            log_path: Some(log_path),
            log: None,
            started_ns: None,
            ended: None,
        });
    }

    fn started(&mut self, id: &str, at_ns: u64) {
        let Some(known) = self.containers.get_mut(id).filter(|known| known.started_ns.is_none()) else { return };
        known.started_ns = Some(at_ns);
        self.report(id, at_ns, Event::Started);
        self.report_exit(id);
    }

    fn ended(&mut self, id: &str, at_ns: u64, code: i32) {
        let Some(known) = self.containers.get_mut(id).filter(|known| known.ended.is_none()) else { return };
        known.ended = Some((Instant::now(), at_ns, code));
        self.report_exit(id);
    }

    /// Reports an exit once the start is known too, and not before it. A short program exits before containerd has
    /// announced its start.
    fn report_exit(&mut self, id: &str) {
        if let Some(&Known { started_ns: Some(started_ns), ended: Some((_, at_ns, code)), .. }) =
            self.containers.get(id)
        {
            self.report(id, at_ns.max(started_ns), Event::Exited(code));
        }
    }

    /// Opens the logs of started containers, and reads the signals from the logs of those that exited a while ago.
    fn read_logs(&mut self, node: &Node) {
        let mut received = Vec::new();
        for (id, known) in &mut self.containers {
            if let Some(path) = known.log_path.take_if(|_| known.started_ns.is_some()) {
                known.log = Some(node.host.hold(Path::new(&path)));
            }
            let Some((_, at_ns, code)) = known.ended.filter(|(told, _, _)| told.elapsed() >= LOG_DELAY) else {
                continue;
            };
            // A log that cannot be read shows no signals.
            let Some(Ok(log)) = known.log.take().map(|log| rt::task::compute(|| log.read())) else { continue };
            let signals = signals(&String::from_utf8_lossy(&log), |it| node.time_of(it), at_ns, code, known.grace);
            received.extend(signals.into_iter().map(|(at_ns, kill)| (id.clone(), at_ns, kill)));
        }
        for (id, at_ns, kill) in received {
            self.report(&id, at_ns, Event::Signalled { kill });
        }
    }

    fn report(&mut self, id: &str, at_ns: Ns, event: Event) {
        let Some(Known { pod_uid, name, .. }) = self.containers.get(id) else { return };
        let what = LogEvent::Container { event, pod_uid: pod_uid.clone(), name: name.clone(), id: id.to_owned() };
        self.events.push((at_ns, what));
    }
}

/// Derives the signals that a container received from its log and exit code. Returns the time of each, and whether it
/// was SIGKILL.
fn signals(log: &str, time_of: impl Fn(u64) -> Ns, ended_ns: u64, code: i32, grace: Duration) -> Vec<(u64, bool)> {
    let when = |text: &str| {
        let line = log.lines().find(|line| line.ends_with(text))?;
        logs::wall_ns(line.split(' ').next()?).map(&time_of)
    };
    let asked = when(RECEIVED_SIGTERM).map(|at_ns| (at_ns.min(ended_ns), false));
    // The kernel drops a SIGTERM that arrives before the handler is installed, so the log may lack one that was sent.
    let listened = when(HANDLES_SIGTERM).map(|at_ns| Duration::from_nanos(ended_ns.saturating_sub(at_ns)));
    let would_know = asked.is_some() || listened.is_some_and(|listened| listened > grace + KILL_DELAY);
    asked.into_iter().chain((code == KILLED && would_know).then_some((ended_ns, true))).collect()
}

/// The messages of containerd's API, with only the fields that are used. Source: the definitions of
/// `containerd.services.events.v1`, `containerd.events` and `runtime.v1`.
mod proto {
    use std::collections::BTreeMap;

    /// States of containers. Higher ones mean that the container has ended or is lost.
    pub(super) const CREATED: i32 = 0;
    pub(super) const RUNNING: i32 = 1;

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct SubscribeRequest {
        #[prost(string, repeated, tag = "1")]
        pub(super) filters: Vec<String>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Envelope {
        #[prost(message, optional, tag = "1")]
        pub(super) timestamp: Option<Time>,
        #[prost(string, tag = "3")]
        pub(super) topic: String,
        #[prost(message, optional, tag = "4")]
        pub(super) event: Option<Any>,
    }

    #[derive(Clone, Copy, PartialEq, prost::Message)]
    pub(super) struct Time {
        #[prost(int64, tag = "1")]
        pub(super) seconds: i64,
        #[prost(int32, tag = "2")]
        pub(super) nanos: i32,
    }

    impl Time {
        /// Returns nanoseconds since 1970.
        pub(super) fn ns(self) -> u64 {
            let seconds = u64::try_from(self.seconds).unwrap_or_default();
            seconds * 1_000_000_000 + u64::try_from(self.nanos).unwrap_or_default()
        }
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Any {
        #[prost(bytes = "vec", tag = "2")]
        pub(super) value: Vec<u8>,
    }

    /// The event of a container that was created or started.
    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Task {
        #[prost(string, tag = "1")]
        pub(super) container_id: String,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct TaskExit {
        #[prost(string, tag = "1")]
        pub(super) container_id: String,
        #[prost(string, tag = "2")]
        pub(super) id: String,
        #[prost(uint32, tag = "4")]
        pub(super) exit_status: u32,
        #[prost(message, optional, tag = "5")]
        pub(super) exited_at: Option<Time>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Containers {
        #[prost(message, repeated, tag = "1")]
        pub(super) containers: Vec<Container>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct Container {
        #[prost(string, tag = "1")]
        pub(super) id: String,
        #[prost(int32, tag = "6")]
        pub(super) state: i32,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct StatusResponse {
        #[prost(message, optional, tag = "1")]
        pub(super) status: Option<ContainerStatus>,
    }

    #[derive(Clone, PartialEq, prost::Message)]
    pub(super) struct ContainerStatus {
        #[prost(string, tag = "1")]
        pub(super) id: String,
        #[prost(int64, tag = "5")]
        pub(super) started_at: i64,
        #[prost(int64, tag = "6")]
        pub(super) finished_at: i64,
        #[prost(int32, tag = "7")]
        pub(super) exit_code: i32,
        #[prost(btree_map = "string, string", tag = "12")]
        pub(super) labels: BTreeMap<String, String>,
        #[prost(btree_map = "string, string", tag = "13")]
        pub(super) annotations: BTreeMap<String, String>,
        #[prost(string, tag = "15")]
        pub(super) log_path: String,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND_NS: u64 = 1_000_000_000;

    #[test]
    fn repeated_reports_count_once() {
        let mut seen = Containers::default();
        let status = proto::ContainerStatus { id: "a".to_owned(), ..proto::ContainerStatus::default() };
        // A sandbox, whose status was never read.
        seen.started("pause", 1);
        for at_ns in [2, 3] {
            seen.learn(status.clone());
            seen.started("a", at_ns);
        }
        seen.ended("a", 4, 0);
        seen.ended("a", 5, UNKNOWN);
        assert!(!seen.containers["a"].is_behind(proto::RUNNING));
        assert_eq!(events(&seen), [(2, Event::Started), (4, Event::Exited(0))]);
    }

    #[test]
    fn a_container_does_not_exit_before_it_starts() {
        let mut seen = Containers::default();
        seen.learn(proto::ContainerStatus { id: "a".to_owned(), ..proto::ContainerStatus::default() });
        seen.ended("a", 4, 0);
        seen.started("a", 5);
        assert_eq!(events(&seen), [(5, Event::Started), (5, Event::Exited(0))]);
    }

    fn events(seen: &Containers) -> Vec<(u64, Event)> {
        let event = |(at_ns, what): &(Ns, LogEvent)| match what {
            LogEvent::Container { event, .. } => (*at_ns, *event),
            other => panic!("{other:?}"),
        };
        seen.events.iter().map(event).collect()
    }

    /// Checks the signals of a container that began to handle SIGTERM at 1 s and has 20 s of grace, in seconds; `-9`
    /// for SIGKILL.
    fn check(log: &str, ended_s: u64, code: i32, expected: &str) {
        let log = log.replace("ASKED", RECEIVED_SIGTERM);
        let log = format!("1970-01-01T01:00:01.5+01:00 stdout F {HANDLES_SIGTERM}\n{log}");
        let signals = signals(&log, |wall_ns| wall_ns, ended_s * SECOND_NS, code, Duration::from_secs(20));
        let signals: Vec<String> = signals
            .into_iter()
            .map(|(at_ns, kill)| format!("{}{}", at_ns / SECOND_NS, if kill { " -9" } else { "" }))
            .collect();
        assert_eq!(signals.join(", "), expected);
    }

    #[test]
    fn signals_follow_from_the_log_and_the_exit_code() {
        let asked = "1970-01-01T00:00:20.25Z stdout F ASKED\n";
        check("", 30, 0, "");
        check(asked, 20, 0, "20");
        check(asked, 25, 137, "20, 25 -9");
        check("", 30, 137, "30 -9");
        // It may have received SIGTERM before it could handle it.
        check("", 22, 137, "");
    }
}
