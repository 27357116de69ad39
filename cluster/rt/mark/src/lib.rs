//! Tracing events through which product code reports rare situations, leadership and effects to a trial.
//!
//! Product code does not depend on any subscriber. It reports events only through `tracing`, on these targets:
//!
//! | target | reports that | emitted by |
//! |---|---|---|
//! | [`MARK`] | a rare situation occurred | [`sometimes!`] |
//! | [`LEAD`] | a member became leader, stepped down, or committed as leader | [`leads`], [`steps_down`], [`commits`] |
//! | [`LEAD`] | a process starts or stops believing that it holds a Lease | [`elected`], [`unelected`] |
//! | [`LEAD`] | a member was asked to compact old history, or has done so | [`compacts`], [`compacted`] |
//! | [`EFFECT`] | a controller, scheduler, agent or proxy is about to act, or has acted | [`effect`] |
//! | [`WRITE`] | an API server has committed a client's write | [`wrote`] |
//! | [`CONTAINER`] | a container started, or a new process adopted it | [`container_started`], [`container_adopted`] |
//! | [`CONTAINER`] | a container was signalled or exited | [`container_signalled`], [`container_exited`] |
//! | [`CONTAINER`] | the result of a container's probe changed | [`probed`] |
//!
//! On a real machine nothing subscribes to these targets by default, and an event without a subscriber costs one load.
//! In a trial, the simulator's subscriber counts the marks, uses them to time faults, and checks leadership with them.
//!
//! **Invariant:** the text of a mark is a literal, so that a scan of the source can list the marks that no trial ever
//! reached (`harness/trials/build.rs`).

// This crate is compiled before all that use Linux's interfaces, so the error is the only one.
#[cfg(not(target_os = "linux"))]
compile_error!(
    "Seaworthy needs Linux. Run this command in a container: docker run -it -v \"$PWD\":/src -w /src rust:1"
);

/// Target of [`sometimes!`].
pub const MARK: &str = "mark";
/// Target of [`leads`], [`steps_down`], [`commits`], [`elected`], [`unelected`], [`compacts`] and [`compacted`].
pub const LEAD: &str = "lead";
/// Target of [`effect`].
pub const EFFECT: &str = "effect";
/// Target of [`wrote`].
pub const WRITE: &str = "write";
/// Target of [`container_started`], [`container_adopted`], [`container_signalled`], [`container_exited`] and
/// [`probed`].
pub const CONTAINER: &str = "container";

#[doc(hidden)]
pub use tracing;

/// Reports that a rare situation occurred: `sometimes!("vote granted")`. The text names the situation, not the code.
#[macro_export]
macro_rules! sometimes {
    ($text:literal) => {
        $crate::tracing::event!(target: "mark", $crate::tracing::Level::INFO, mark = $text)
    };
}

/// Reports that `member` now considers itself the leader of `term`.
pub fn leads(member: u64, term: u64) {
    tracing::event!(target: "lead", tracing::Level::INFO, lead = "leads", member, term);
}

/// Reports that `member` no longer considers itself the leader of `term`.
pub fn steps_down(member: u64, term: u64) {
    tracing::event!(target: "lead", tracing::Level::INFO, lead = "steps down", member, term);
}

/// Reports that `member`, as leader of `term`, counted replicas and committed up to `index`, an entry of `entry_term`.
pub fn commits(member: u64, term: u64, index: u64, entry_term: u64) {
    tracing::event!(target: "lead", tracing::Level::INFO, lead = "commits", member, term, index, entry_term);
}

/// Reports that process `identity` believes from now on that it holds `lease` (`namespace/name`). `transitions` is the
/// Lease's `leaseTransitions`.
pub fn elected(lease: &str, identity: &str, transitions: i64) {
    tracing::event!(target: "lead", tracing::Level::INFO, lead = "elected", lease, identity, transitions);
}

/// Reports that process `identity` no longer believes that it holds `lease` (`namespace/name`). `transitions` is the
/// Lease's `leaseTransitions`.
pub fn unelected(lease: &str, identity: &str, transitions: i64) {
    tracing::event!(target: "lead", tracing::Level::INFO, lead = "unelected", lease, identity, transitions);
}

/// Reports that a member of the store was asked to drop the history before `revision`, and is about to propose that.
pub fn compacts(revision: i64) {
    tracing::event!(target: "lead", tracing::Level::INFO, lead = "compacts", revision);
}

/// Reports that a member of the store has dropped the history before `revision`.
pub fn compacted(revision: i64) {
    tracing::event!(target: "lead", tracing::Level::INFO, lead = "compacted", revision);
}

/// Reports that `controller`, which may be any component that acts, is about to perform write `index` of its plan for
/// `key` (`before`), or that it knows the write's outcome (not `before`).
pub fn effect(controller: &str, key: &str, index: u64, before: bool) {
    let phase = if before { "before" } else { "after" };
    tracing::event!(target: "effect", tracing::Level::INFO, controller, key, index, phase);
}

/// Reports that a request of `user`, sent by the program `agent`, has created `revision`. `epoch` is
/// `namespace/lease=N` if a leader has sent it, and otherwise empty.
pub fn wrote(revision: i64, user: &str, agent: &str, epoch: &str) {
    tracing::event!(target: "write", tracing::Level::INFO, revision, user, agent, epoch);
}

/// Reports that container `id`, named `container` in the pod with UID `pod_uid`, starts on `node` at this instant,
/// with the IP address `address`.
pub fn container_started(node: &str, pod_uid: &str, container: &str, id: &str, address: &str) {
    tracing::event!(
        target: "container", tracing::Level::INFO,
        container = "started", node, pod_uid, name = container, id, address
    );
}

/// Reports that container `id` is now managed by a new process of `node`. If it never started before, it starts at this
/// instant.
pub fn container_adopted(node: &str, pod_uid: &str, container: &str, id: &str, address: &str) {
    tracing::event!(
        target: "container", tracing::Level::INFO,
        container = "adopted", node, pod_uid, name = container, id, address
    );
}

/// Reports that container `id` on `node` exits at this instant with exit code `code`.
pub fn container_exited(node: &str, pod_uid: &str, container: &str, id: &str, code: i32) {
    tracing::event!(
        target: "container", tracing::Level::INFO, container = "exited", node, pod_uid, name = container, id, code
    );
}

/// Reports that container `id` on `node` receives `signal` (`SIGTERM` or `SIGKILL`) at this instant.
pub fn container_signalled(node: &str, pod_uid: &str, container: &str, id: &str, signal: &str) {
    tracing::event!(
        target: "container", tracing::Level::INFO, container = "signalled", node, pod_uid, name = container, id, signal
    );
}

/// Reports that the result of a probe (`startup`, `liveness` or `readiness`) of container `id` is `success` from now
/// on.
pub fn probed(node: &str, pod_uid: &str, container: &str, id: &str, probe: &str, success: bool) {
    tracing::event!(
        target: "container", tracing::Level::INFO,
        container = "probed", node, pod_uid, name = container, id, probe, success
    );
}
