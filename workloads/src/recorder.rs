//! Records the requests of clients and their outcomes, and the messages of watches.
//!
//! One recorder serves all clients of a trial, through clones that share its data. The trial supplies the clock and may
//! listen to each event as it happens.
//!
//! **Invariant:** operations are numbered from 0 in the order of their invocation, and their number is their index
//! (`operation_numbers_are_their_indexes`).

use record::{
    Answer, Call, Exchange, Exchanged, Operation, Outcome, ProbeAttempt, Request, TestRun, UserWrite, Watch, WatchEnd,
    WatchMessage,
};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

/// True time since the trial began, in nanoseconds.
pub type Ns = u64;

/// Records a trial's history. Cheap to clone; all clones share the history.
#[derive(Clone)]
pub struct Recorder {
    shared: Arc<Shared>,
}

struct Shared {
    now: Box<dyn Fn() -> Ns + Send + Sync>,
    listen: Box<dyn Fn(&RecorderEvent<'_>) + Send + Sync>,
    history: Mutex<History>,
}

#[derive(Default)]
struct History {
    operations: Vec<Operation>,
    watches: Vec<Watch>,
    writes: Vec<UserWrite>,
    /// Writes that wait for their response, by their number.
    pending_writes: BTreeMap<u64, UserWrite>,
    next_write: u64,
    calls: Vec<Call>,
    tests: Vec<TestRun>,
    probes: Vec<ProbeAttempt>,
    exchanges: Vec<Exchange>,
    newest_revision: i64,
}

/// An event of a recorder, for its listener.
#[derive(Debug)]
pub enum RecorderEvent<'a> {
    /// A client sent a request. Its outcome is not known yet.
    Invoked(&'a Operation),
    /// The client received the response, or gave up.
    Completed(&'a Operation),
    WatchOpened {
        /// Number of the watch in the trial.
        watch: usize,
        state: &'a Watch,
    },
    /// A watch received a message.
    WatchSent {
        /// Number of the watch in the trial.
        watch: usize,
        message: &'a WatchMessage,
    },
    WatchEnded {
        /// Number of the watch in the trial.
        watch: usize,
        state: &'a Watch,
    },
    /// A user's request to the API completed or was abandoned.
    Wrote(&'a UserWrite),
    /// A call of a Service completed or was abandoned.
    Called(&'a Call),
    /// An attempt of a probe ended.
    Probed(&'a ProbeAttempt),
    /// A conformance test finished.
    Tested(&'a TestRun),
    /// A client that tests API extensions made an observation.
    Exchanged(&'a Exchanged),
}

/// The recorded history.
#[derive(Debug)]
pub struct RecordedHistory {
    /// In order of invocation.
    pub operations: Vec<Operation>,
    /// In order of opening.
    pub watches: Vec<Watch>,
    /// In order of invocation.
    pub writes: Vec<UserWrite>,
    /// In order of invocation.
    pub calls: Vec<Call>,
    /// In order of completion.
    pub tests: Vec<TestRun>,
    /// In order of time.
    pub exchanges: Vec<Exchange>,
    /// In order of completion.
    pub probes: Vec<ProbeAttempt>,
}

/// An operation in progress. Must be returned with its outcome.
#[derive(Debug)]
#[must_use = "an operation that is not completed counts as unknown"]
pub struct PendingOperation {
    id: u64,
}

/// A user's request in progress. Must be returned with its response.
#[derive(Debug)]
#[must_use = "a write that is not completed counts as unknown"]
pub(crate) struct PendingWrite {
    id: u64,
}

/// An open watch. Must be returned when it ends.
#[derive(Debug)]
#[must_use = "a watch that is not ended counts as open until the end of the trial"]
pub struct OpenWatch {
    index: usize,
}

/// The reason recorded for operations that never completed.
const NO_RESPONSE: &str = "no response before the end of the trial";

impl Recorder {
    /// Returns a recorder with the clock `now` and the listener `listen`.
    ///
    /// `listen` is called while the recorder is locked, so it must not call the recorder.
    pub fn new(
        now: impl Fn() -> Ns + Send + Sync + 'static,
        listen: impl Fn(&RecorderEvent<'_>) + Send + Sync + 'static,
    ) -> Self {
        let history = Mutex::new(History::default());
        Self { shared: Arc::new(Shared { now: Box::new(now), listen: Box::new(listen), history }) }
    }

    /// Returns the true time since the trial began.
    pub fn now_ns(&self) -> Ns {
        (self.shared.now)()
    }

    /// Returns the newest revision that any client has seen.
    pub fn newest_revision(&self) -> i64 {
        self.collected().newest_revision
    }

    /// Records that `client` sends `request` now.
    pub fn invoke(&self, client: u32, request: Request) -> PendingOperation {
        let at_ns = self.now_ns();
        let mut collected = self.collected();
        let id = collected.operations.len() as u64;
        let outcome = Outcome::Unknown { why: NO_RESPONSE.to_owned() };
        let operation = Operation { id, client, invoked_ns: at_ns, completed_ns: Ns::MAX, request, outcome };
        (self.shared.listen)(&RecorderEvent::Invoked(&operation));
        collected.operations.push(operation);
        PendingOperation { id }
    }

    /// Records the outcome of an operation.
    #[expect(clippy::needless_pass_by_value, reason = "an operation completes once")]
    pub fn complete(&self, pending: PendingOperation, outcome: Outcome) {
        let at_ns = self.now_ns();
        let mut guard = self.collected();
        let collected = &mut *guard;
        if let Outcome::Ok { revision, .. } = &outcome {
            collected.newest_revision = collected.newest_revision.max(*revision);
        }
        // After the end of the trial, there is nothing left to complete.
        let Some(operation) = collected.operations.get_mut(pending.id as usize) else { return };
        operation.completed_ns = at_ns;
        operation.outcome = outcome;
        (self.shared.listen)(&RecorderEvent::Completed(operation));
    }

    /// Records that `client` opens a watch on `range` from `start_revision` on.
    pub fn open_watch(&self, client: u32, range: record::KeyRange, start_revision: i64) -> OpenWatch {
        let opened_ns = self.now_ns();
        let mut collected = self.collected();
        let index = collected.watches.len();
        let end = WatchEnd::Closed;
        let state = Watch { client, range, start_revision, opened_ns, messages: Vec::new(), end, ended_ns: Ns::MAX };
        (self.shared.listen)(&RecorderEvent::WatchOpened { watch: index, state: &state });
        collected.watches.push(state);
        OpenWatch { index }
    }

    /// Records a message of a watch, which contains its own time.
    pub fn watch_sent(&self, watch: &OpenWatch, message: WatchMessage) {
        let mut guard = self.collected();
        let collected = &mut *guard;
        collected.newest_revision = collected.newest_revision.max(message.revision);
        let Some(state) = collected.watches.get_mut(watch.index) else { return };
        state.messages.push(message);
        let sent = state.messages.last().expect("it was just pushed");
        (self.shared.listen)(&RecorderEvent::WatchSent { watch: watch.index, message: sent });
    }

    /// Records the end of a watch.
    #[expect(clippy::needless_pass_by_value, reason = "a watch ends once")]
    pub fn watch_ended(&self, watch: OpenWatch, end: WatchEnd) {
        let at_ns = self.now_ns();
        let mut collected = self.collected();
        let Some(state) = collected.watches.get_mut(watch.index) else { return };
        state.end = end;
        state.ended_ns = at_ns;
        (self.shared.listen)(&RecorderEvent::WatchEnded { watch: watch.index, state });
    }

    /// Records that a user sends a request to the API now.
    pub(crate) fn invoke_write(&self, what: String, object: String) -> PendingWrite {
        let outcome = Answer::Unknown { why: NO_RESPONSE.to_owned() };
        let write = UserWrite { invoked_ns: self.now_ns(), completed_ns: Ns::MAX, what, object, outcome };
        let mut collected = self.collected();
        let id = collected.next_write;
        collected.next_write += 1;
        collected.pending_writes.insert(id, write);
        PendingWrite { id }
    }

    /// Records the response to a user's request.
    #[expect(clippy::needless_pass_by_value, reason = "a write completes once")]
    pub(crate) fn complete_write(&self, pending: PendingWrite, outcome: Answer) {
        // After the end of the trial, there is nothing left to complete.
        let Some(write) = self.collected().pending_writes.remove(&pending.id) else { return };
        self.wrote(UserWrite { completed_ns: self.now_ns(), outcome, ..write });
    }

    /// Records a user's request to the API that has ended.
    pub fn wrote(&self, write: UserWrite) {
        (self.shared.listen)(&RecorderEvent::Wrote(&write));
        self.collected().writes.push(write);
    }

    /// Returns whether a write of this object has ended without a known outcome since `since_ns`.
    pub(crate) fn has_unknown_write(&self, object: &str, since_ns: Ns) -> bool {
        let history = self.collected();
        let mut recent = history.writes.iter().rev().take_while(|write| write.completed_ns >= since_ns);
        recent.any(|write| write.object == object && matches!(write.outcome, Answer::Unknown { .. }))
    }

    /// Records a call of a Service.
    pub fn called(&self, call: Call) {
        (self.shared.listen)(&RecorderEvent::Called(&call));
        self.collected().calls.push(call);
    }

    /// Records an attempt of a probe.
    pub(crate) fn probed(&self, attempt: ProbeAttempt) {
        (self.shared.listen)(&RecorderEvent::Probed(&attempt));
        self.collected().probes.push(attempt);
    }

    /// Records the end of a conformance test, which contains its own time.
    pub fn tested(&self, test: TestRun) {
        (self.shared.listen)(&RecorderEvent::Tested(&test));
        self.collected().tests.push(test);
    }

    /// Records an observation by a client that tests API extensions.
    pub fn exchanged(&self, content: Exchanged) {
        (self.shared.listen)(&RecorderEvent::Exchanged(&content));
        let at_ns = self.now_ns();
        self.collected().exchanges.push(Exchange { at_ns, content });
    }

    /// Removes and returns the whole history; later events are lost. Operations and writes still in progress get an
    /// unknown outcome.
    pub fn finish(&self) -> RecordedHistory {
        let at_ns = self.now_ns();
        let collected = std::mem::take(&mut *self.collected());
        let (mut operations, mut watches) = (collected.operations, collected.watches);
        for operation in operations.iter_mut().filter(|operation| operation.completed_ns == Ns::MAX) {
            operation.completed_ns = at_ns;
        }
        for watch in watches.iter_mut().filter(|watch| watch.ended_ns == Ns::MAX) {
            watch.ended_ns = at_ns;
        }
        let (mut writes, mut calls) = (collected.writes, collected.calls);
        writes.extend(collected.pending_writes.into_values().map(|write| UserWrite { completed_ns: at_ns, ..write }));
        // Writes are recorded on completion. The sort is stable, so writes that began at the same time stay in order of
        // completion.
        writes.sort_by_key(|write| write.invoked_ns);
        calls.sort_by_key(|call| call.invoked_ns);
        RecordedHistory {
            operations,
            watches,
            writes,
            calls,
            tests: collected.tests,
            exchanges: collected.exchanges,
            probes: collected.probes,
        }
    }

    /// Locks the history. Poisoning is harmless, because a client that panics leaves only complete entries.
    fn collected(&self) -> MutexGuard<'_, History> {
        rt::lock(&self.shared.history)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use record::{KeyRange, Reply};
    use std::sync::atomic::{AtomicU64, Ordering};

    fn recorder() -> Recorder {
        let clock = AtomicU64::new(0);
        Recorder::new(move || clock.fetch_add(1, Ordering::Relaxed), |_| {})
    }

    fn read() -> Request {
        Request::Read { range: KeyRange::key("k"), revision: 0 }
    }

    fn done(revision: i64) -> Outcome {
        Outcome::Ok { revision, member: 0, reply: Reply::Done }
    }

    #[test]
    fn operation_numbers_are_their_indexes() {
        let recorder = recorder();
        let (first, second) = (recorder.invoke(0, read()), recorder.invoke(1, read()));
        recorder.complete(second, done(5));
        recorder.complete(first, done(4));
        assert_eq!(recorder.newest_revision(), 5);
        let operations = recorder.finish().operations;
        assert!(operations.iter().enumerate().all(|(number, operation)| operation.id == number as u64));
        let times: Vec<(Ns, Ns)> = operations.iter().map(|op| (op.invoked_ns, op.completed_ns)).collect();
        assert_eq!(times, [(0, 3), (1, 2)]);
    }

    #[test]
    fn operations_in_flight_at_the_end_are_unknown() {
        let recorder = recorder();
        let _abandoned = recorder.invoke(0, read());
        let _open = recorder.open_watch(7, KeyRange::key("k"), 3);
        let RecordedHistory { operations, watches, .. } = recorder.finish();
        assert!(matches!(operations[0].outcome, Outcome::Unknown { .. }));
        assert_eq!((operations[0].completed_ns, watches[0].ended_ns), (2, 2));
    }

    #[test]
    fn writes_in_flight_at_the_end_are_unknown() {
        let recorder = recorder();
        let _abandoned = recorder.invoke_write("scale".into(), "a".into());
        let answered = recorder.invoke_write("scale".into(), "b".into());
        recorder.complete_write(answered, Answer::Ok { resource_version: 7 });
        let writes = recorder.finish().writes;
        let found: Vec<_> =
            writes.iter().map(|it| (&*it.object, it.invoked_ns, it.completed_ns, &it.outcome)).collect();
        let unknown = Answer::Unknown { why: NO_RESPONSE.to_owned() };
        assert_eq!(found, [("a", 0, 3, &unknown), ("b", 1, 2, &Answer::Ok { resource_version: 7 })]);
    }

    #[test]
    fn a_later_response_does_not_settle_a_write_of_unknown_outcome() {
        let recorder = recorder();
        for (completed_ns, outcome) in
            [(5, Answer::Unknown { why: String::new() }), (7, Answer::Ok { resource_version: 1 })]
        {
            recorder.wrote(UserWrite {
                invoked_ns: 0,
                completed_ns,
                what: "delete".into(),
                object: "a".into(),
                outcome,
            });
        }
        let asked = [("a", 5), ("a", 6), ("b", 5)];
        assert_eq!(asked.map(|(object, since_ns)| recorder.has_unknown_write(object, since_ns)), [true, false, false]);
    }
}
