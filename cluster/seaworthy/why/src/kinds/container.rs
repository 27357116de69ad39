//! Containers, from the kubelet's statuses and Events.

use crate::answer::LOG_LINES;
use crate::evidence::impossible_probe;
use crate::finding::{Finding, Subject};
use crate::view::{View, last_seen, or_empty};
use api::core::v1::{Container, ContainerStateTerminated, ContainerStateWaiting, ContainerStatus, Pod, PodSpec};
use api::{ObjectExt, SignedDuration, Time};

/// Bytes of a log that are read: more than its printed lines can have.
const MAX_LOG_BYTES: usize = 16 << 10;
/// Time for which a restart is mentioned. After as long a run, the kubelet resets its backoff.
const RECENT: SignedDuration = SignedDuration::from_mins(10);
/// Number of restarts from which a container is in a crash loop, until it has run for much longer than last time.
const LOOP_RESTARTS: i32 = 2;
/// Exit codes of a program that was told to stop, or killed.
const STOPPED: [i32; 3] = [0, 137, 143];

/// Returns the problem of the first init container that has one, or else those of the other containers.
pub(super) fn examine_all(view: &View<'_>, pod: &Pod, spec: &PodSpec) -> Vec<Finding> {
    let lists = pod.status.iter().flat_map(|it| [&it.init_container_statuses, &it.container_statuses]);
    let examine = |container: &Container, is_init: bool| {
        let status = lists.clone().flatten().flatten().find(|it| it.name == container.name)?;
        let name = format!("{}container {}", if is_init { "init " } else { "" }, container.name);
        let restarts_always = or_empty(&spec.restart_policy) == "Always" || api::pod::is_sidecar(container);
        Case { view, pod, container, status, name, is_init, must_run: !is_init && restarts_always }.examine()
    };
    // The sidecars of a finished pod were stopped by the kubelet.
    let mut init =
        spec.init_containers.iter().flatten().filter(|it| !api::pod::is_sidecar(it) || !api::pod::is_terminal(pod));
    match init.find_map(|it| examine(it, !api::pod::is_sidecar(it))) {
        Some(finding) => vec![finding],
        None => spec.containers.iter().filter_map(|it| examine(it, false)).collect(),
    }
}

/// Examines the recent restarts of a ready pod, because a container in a crash loop is ready between its crashes.
pub(super) fn restarted(view: &View<'_>, pod: &Pod, spec: &PodSpec) -> Vec<Finding> {
    let statuses = pod.status.iter().flat_map(|it| [&it.init_container_statuses, &it.container_statuses]);
    let findings = api::pod::long_running_containers(spec).filter_map(|container| {
        let status = statuses.clone().flatten().flatten().find(|it| it.name == container.name)?;
        let end = status.last_state.as_ref()?.terminated.as_ref()?;
        let ended_at = end.finished_at.as_ref()?.0;
        let since = Some(view.now.duration_since(ended_at)).filter(|since| *since < RECENT)?;
        let last_run = end.started_at.as_ref().map_or(RECENT, |start| ended_at.duration_since(start.0));
        let started_at = status.state.as_ref().and_then(|it| it.running.as_ref()?.started_at.as_ref());
        let this_run = started_at.map_or(since, |start| view.now.duration_since(start.0));
        let name = format!("container {}", container.name);
        let cause = Case { view, pod, container, status, name, is_init: false, must_run: true }.ended(end, true);
        let is_looping = status.restart_count >= LOOP_RESTARTS && last_run < RECENT && this_run <= 2 * last_run;
        Some(if is_looping { cause } else { Finding::note(format!("it was recently restarted: {}", cause.text)) })
    });
    findings.collect()
}

/// Explains a pod that would have completed, if another container than its main one did not keep running.
pub(super) fn lingering(pod: &Pod, spec: &PodSpec) -> Option<Finding> {
    let statuses = pod.status.as_ref()?.container_statuses.as_ref()?;
    let has_completed = |it: &&ContainerStatus| {
        it.state.as_ref().and_then(|state| state.terminated.as_ref()).is_some_and(|end| end.exit_code == 0)
    };
    let done = statuses.iter().find(has_completed).filter(|_| or_empty(&spec.restart_policy) != "Always")?;
    let running = statuses.iter().find(|it| it.state.as_ref().is_some_and(|state| state.running.is_some()))?;
    Some(Finding::cause(
        format!("container {} has completed, but container {} still runs", done.name, running.name),
        "if that is a sidecar, make it an init container with restartPolicy Always",
    ))
}

/// Replaces a pod's UID and address in a message, so that the messages of equal pods are equal.
pub(super) fn without_identity(pod: &Pod, message: &str) -> String {
    let message = message.replace(&format!("({})", pod.uid()), "");
    match pod.status.as_ref().and_then(|status| status.pod_ip.as_ref()) {
        Some(ip) => message.replace(&format!("{ip}:"), "POD_IP:"),
        None => message,
    }
}

struct Case<'a> {
    view: &'a View<'a>,
    pod: &'a Pod,
    container: &'a Container,
    status: &'a ContainerStatus,
    name: String,
    is_init: bool,
    /// True if it is restarted even after a success.
    must_run: bool,
}

impl Case<'_> {
    fn examine(&self) -> Option<Finding> {
        let state = self.status.state.as_ref().filter(|_| !self.status.ready)?;
        let last = self.status.last_state.as_ref().and_then(|it| it.terminated.as_ref());
        match (&state.terminated, &state.waiting, last) {
            (Some(end), ..) => (end.exit_code != 0 || self.must_run).then(|| self.ended(end, false)),
            (_, Some(waiting), Some(end)) if or_empty(&waiting.reason) == "CrashLoopBackOff" => {
                Some(self.ended(end, true))
            }
            (_, Some(waiting), _) => Some(self.waiting(waiting)),
            (None, None, _) => {
                let finding = self.running(state.running.as_ref().and_then(|it| it.started_at.as_ref()));
                let earlier = last.map(|end| Finding::note(format!("in its last run, {}", self.ended(end, true).text)));
                Some(finding.with(earlier))
            }
        }
    }

    fn waiting(&self, waiting: &ContainerStateWaiting) -> Finding {
        let name = &self.name;
        let message = without_identity(self.pod, or_empty(&waiting.message));
        match or_empty(&waiting.reason) {
            "" | "ContainerCreating" | "PodInitializing" => Finding::waiting(format!("{name} is being created")),
            "ErrImagePull" | "ImagePullBackOff" => {
                let detail = self.event("Failed", "Failed to pull image", None).unwrap_or(message);
                let next = "check the image's name and tag, the pod's imagePullSecrets, and the registry";
                Finding::cause(format!("{name} has no image: {detail}"), next)
            }
            reason => {
                let next = "provide what the container needs, or correct it in the pod's spec";
                Finding::cause(format!("{name} cannot start ({reason}): {message}"), next)
            }
        }
    }

    fn ended(&self, end: &ContainerStateTerminated, is_previous: bool) -> Finding {
        let name = &self.name;
        if or_empty(&end.reason) == "OOMKilled" {
            let limit = self.container.resources.as_ref().and_then(|it| it.limits.as_ref()?.get("memory"));
            let limit = limit.map_or("no limit".to_owned(), |it| format!("a limit of {}", it.0));
            let text = format!("{name} ran out of memory (OOMKilled), with {limit}");
            return Finding::cause(text, "give it more memory, or make it use less");
        }
        let since = end.started_at.as_ref();
        // Events are rate-limited, so the kill of this run may have none.
        let killed_since = since.filter(|_| !STOPPED.contains(&end.exit_code));
        for title in ["Liveness", "Startup"] {
            let probe = title.to_lowercase();
            if self.event("Killing", &format!("failed {probe} probe"), killed_since).is_some() {
                let detail = self.event("Unhealthy", &format!("{title} probe"), None).unwrap_or_default();
                let next = "correct the probe or the program; a slow start needs a startupProbe that allows for it";
                return Finding::cause(format!("{name} was killed by its {probe} probe: {detail}"), next);
            }
        }
        if let Some(message) = self.event("FailedPostStartHook", "", since) {
            return Finding::cause(format!("{name} was killed: {message}"), "correct its postStart hook");
        }
        let remark = if end.exit_code == 0 { ", but must keep running" } else { "" };
        let text = format!("{name} ended with exit code {}{remark}: {}", end.exit_code, or_empty(&end.message));
        let kill = self.event("Killing", " probe", None).map(|it| Finding::note(format!("earlier: {it}")));
        self.with_log(Finding::cause(text, ""), is_previous).with(kill)
    }

    fn running(&self, since: Option<&Time>) -> Finding {
        let name = &self.name;
        if self.is_init {
            return self.with_log(Finding::waiting(format!("{name} has not finished")), false);
        }
        if let Some(text) = impossible_probe(self.container) {
            return Finding::cause(text, "declare the port in the container, or give the probe its number");
        }
        let probe = if self.status.started == Some(false) { "Startup probe" } else { "Readiness probe" };
        match self.event("Unhealthy", probe, since) {
            // A startup probe is meant to fail for a while.
            Some(message) if self.status.started == Some(false) && self.status.restart_count == 0 => {
                Finding::waiting(format!("{name} is starting: {message}"))
            }
            Some(message) => {
                let next = format!("check the probe's port and path, and {}", self.read_log(false));
                Finding::cause(format!("{name} fails a probe: {message}"), next)
            }
            None => Finding::waiting(format!("{name} runs, and has not passed its probes yet")),
        }
    }

    /// Returns the container's latest message of a reason that contains `words`, unless it is older than `since`.
    fn event(&self, reason: &str, words: &str, since: Option<&Time>) -> Option<String> {
        let path = format!("{{{}}}", self.container.name);
        let events = self.view.events(&self.pod.metadata, &[reason]).into_iter();
        let own = events.filter(|it| or_empty(&it.involved_object.field_path).ends_with(&path));
        let recent = own.filter(|it| since.is_none_or(|since| last_seen(it) >= since.0));
        recent.map(|it| without_identity(self.pod, or_empty(&it.message))).find(|it| it.contains(words))
    }

    fn with_log(&self, finding: Finding, is_previous: bool) -> Finding {
        let query = client::query(&[
            ("container", &self.container.name),
            ("previous", &is_previous.to_string()),
            ("tailLines", &LOG_LINES.to_string()),
            ("limitBytes", &MAX_LOG_BYTES.to_string()),
        ]);
        let path = format!("{}/log{query}", Pod::resource().path(self.pod.namespace(), self.pod.name()));
        Finding { log_path: Some(path), ..finding.next(self.read_log(is_previous)) }
    }

    fn read_log(&self, is_previous: bool) -> String {
        let start = format!("kubectl logs{} -c {}", if is_previous { " -p" } else { "" }, self.container.name);
        format!("read {}", Subject::of(self.pod).command(&start))
    }
}
