//! Probes: [`Count`] applies the thresholds to their results (pure), and [`Check`] runs them against containers.
//!
//! **Invariant:** a runtime that stalls or dies gets no container killed (`a_silent_runtime_gets_no_container_killed`).

mod check;
mod http;

pub use check::{Check, Problem, perform};

use crate::runtime::ContainerRuntime;
use api::core::v1::{Container, Pod, Probe};
use rt::lock;
use rt::random::Random;
use rt::task::AbortOnDrop;
use rt::time::{Instant, sleep_until, timeout};
use std::collections::BTreeMap;
use std::mem::discriminant;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::mpsc;

/// Time in which a working runtime lists a pod.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);

/// The kind of a probe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// The other probes wait until it succeeds.
    Startup,
    /// Its failure restarts the container.
    Liveness,
    /// Its failure takes the pod out of its Services.
    Readiness,
}

impl Kind {
    /// All kinds.
    pub const ALL: [Kind; 3] = [Kind::Startup, Kind::Liveness, Kind::Readiness];

    /// Returns the name that events begin with.
    pub fn title(self) -> &'static str {
        match self {
            Kind::Startup => "Startup",
            Kind::Liveness => "Liveness",
            Kind::Readiness => "Readiness",
        }
    }

    /// Returns the name for marks.
    pub fn name(self) -> &'static str {
        match self {
            Kind::Startup => "startup",
            Kind::Liveness => "liveness",
            Kind::Readiness => "readiness",
        }
    }

    /// Returns the container's probe of this kind.
    pub fn of(self, container: &Container) -> Option<&Probe> {
        match self {
            Kind::Startup => container.startup_probe.as_ref(),
            Kind::Liveness => container.liveness_probe.as_ref(),
            Kind::Readiness => container.readiness_probe.as_ref(),
        }
    }
}

/// A counter of a probe's results. It takes several equal results in a row to change the verdict.
#[derive(Clone, Debug)]
pub struct Count {
    kind: Kind,
    success: u32,
    failure: u32,
    /// The latest result, and how many times in a row it occurred.
    run: Option<(bool, u32)>,
    verdict: Option<bool>,
}

impl Count {
    /// Returns the counter of a probe that has this verdict so far.
    pub fn new(kind: Kind, probe: &Probe, verdict: Option<bool>) -> Self {
        let threshold = |set: Option<i32>, default| {
            set.and_then(|it| u32::try_from(it).ok()).filter(|it| *it > 0).unwrap_or(default)
        };
        Count {
            kind,
            success: threshold(probe.success_threshold, 1),
            failure: threshold(probe.failure_threshold, 3),
            run: None,
            verdict,
        }
    }

    /// Records a result. Returns the verdict if it changed.
    pub fn take(&mut self, success: bool) -> Option<bool> {
        let length = match self.run {
            Some((same, length)) if same == success => length.saturating_add(1),
            Some(_) | None => 1,
        };
        self.run = Some((success, length));
        let needed = if success { self.success } else { self.failure };
        if length < needed || self.verdict == Some(success) {
            return None;
        }
        self.verdict = Some(success);
        Some(success)
    }

    /// Returns whether further results do not matter, because the container has started or has to restart.
    pub fn is_decided(&self) -> bool {
        match self.kind {
            Kind::Startup => self.verdict.is_some(),
            Kind::Liveness => self.verdict == Some(false),
            Kind::Readiness => false,
        }
    }
}

/// A report of a probe.
#[derive(Clone, Debug)]
pub struct Report {
    pub pod_uid: String,
    /// The container's name.
    pub container: String,
    /// The container's id.
    pub id: String,
    pub kind: Kind,
    /// The verdict, if it changed.
    pub verdict: Option<bool>,
    /// The problem, if the previous result had none of its kind.
    pub problem: Option<Problem>,
    /// A warning about a healthy container, if it is new.
    pub warning: Option<String>,
}

/// The numbers of successes and failures of a pod's probes, by container and kind.
#[derive(Debug, Default)]
pub struct Totals(Mutex<BTreeMap<(String, Kind), [u64; 2]>>);

impl Totals {
    fn count(&self, container: &str, kind: Kind, success: bool) {
        let mut totals = rt::lock(&self.0);
        totals.entry((container.to_owned(), kind)).or_default()[usize::from(!success)] += 1;
    }

    /// Returns the counts of successes and failures, in order.
    pub fn counts(&self) -> BTreeMap<(String, Kind), [u64; 2]> {
        rt::lock(&self.0).clone()
    }
}

/// A container to probe.
pub struct Subject {
    pub pod: Arc<Pod>,
    /// The container's name.
    pub container: String,
    /// The container's id.
    pub id: String,
    /// The pod's address.
    pub ip: IpAddr,
    /// Time for which the container has run already.
    pub age: Duration,
    /// The verdict so far.
    pub verdict: Option<bool>,
    /// True if the container ran before the agent started. Its first check then comes at a random moment of the period,
    /// so that a new agent does not check everything at once.
    pub before: bool,
    /// Totals that the results are added to.
    pub totals: Arc<Totals>,
    /// True if every check succeeds without contacting the container.
    pub assume_healthy: bool,
    pub progress: client::Progress,
}

/// Probes a container repeatedly and reports changes, until dropped. Returns `None` if the container has no such probe.
pub fn watch<M: From<Report> + Send + 'static>(
    subject: Subject,
    kind: Kind,
    runtime: Arc<dyn ContainerRuntime>,
    reports: mpsc::Sender<M>,
    mut random: Random,
) -> Option<AbortOnDrop<()>> {
    let named = crate::pod::containers(&subject.pod).into_iter().find(|it| it.name() == subject.container)?;
    let probe = kind.of(named.container)?;
    let seconds =
        |set: Option<i32>, default| Duration::from_secs(set.and_then(|it| u64::try_from(it).ok()).unwrap_or(default));
    let period = seconds(probe.period_seconds, 10).max(Duration::from_secs(1));
    let limit = seconds(probe.timeout_seconds, 1).max(Duration::from_secs(1));
    let first = seconds(probe.initial_delay_seconds, 0).saturating_sub(subject.age);
    let first = if subject.before { first + random.jitter(period) } else { first };
    let (check, first, period) = if subject.assume_healthy {
        (Check::Sleep(Duration::ZERO), Duration::ZERO, Duration::from_secs(1))
    } else {
        (Check::of(probe, named.container, subject.ip), first, period)
    };
    let count = Arc::new(Mutex::new(Count::new(kind, probe, subject.verdict)));
    let next = Instant::now() + first;
    let pod_uid = subject.pod.metadata.uid.clone().unwrap_or_default();
    let report = Report {
        pod_uid,
        container: subject.container,
        id: subject.id,
        kind,
        verdict: None,
        problem: None,
        warning: None,
    };
    let task =
        ProbeWorker { check, count, next, period, limit, report, totals: subject.totals, progress: subject.progress };
    Some(rt::task::supervise("kubelet-probe", move || task.clone().run(runtime.clone(), reports.clone())))
}

/// A running probe.
#[derive(Clone)]
struct ProbeWorker {
    check: Check,
    /// Outlives the task, so that the reported verdict is known after a panic.
    count: Arc<Mutex<Count>>,
    next: Instant,
    period: Duration,
    limit: Duration,
    /// The template for reports, with the container's identity.
    report: Report,
    totals: Arc<Totals>,
    progress: client::Progress,
}

impl ProbeWorker {
    async fn run<M: From<Report>>(mut self, runtime: Arc<dyn ContainerRuntime>, reports: mpsc::Sender<M>) {
        while !lock(&self.count).is_decided() {
            self.progress.wait(sleep_until(self.next)).await;
            let (success, warning, problem) = match self.progress.wait(self.probe(&*runtime)).await {
                Ok(warning) => (Some(true), warning, None),
                Err(problem @ Problem::Failed(_)) => (Some(false), None, Some(problem)),
                Err(problem @ (Problem::Errored(_) | Problem::Unanswered(_))) => (None, None, Some(problem)),
            };
            let verdict = success.and_then(|success| {
                self.totals.count(&self.report.container, self.report.kind, success);
                lock(&self.count).take(success)
            });
            let before = std::mem::replace(&mut self.report.problem, problem.clone());
            let problem = problem.filter(|problem| before.as_ref().map(discriminant) != Some(discriminant(problem)));
            let warned = std::mem::replace(&mut self.report.warning, warning.clone());
            let warning = warning.filter(|warning| warned.as_ref() != Some(warning));
            if verdict.is_some() || problem.is_some() || warning.is_some() {
                let report = Report { verdict, problem, warning, ..self.report.clone() };
                if reports.send(report.into()).await.is_err() {
                    return;
                }
            }
            // A check that takes longer than the period skips the times that it missed.
            let now = Instant::now();
            while self.next <= now {
                self.next = self.next + self.period;
            }
        }
    }

    /// Runs one check. A failure that can kill the container counts only while the runtime responds: containers write
    /// their logs through the runtime, so they block when it stalls.
    async fn probe(&self, runtime: &dyn ContainerRuntime) -> Result<Option<String>, Problem> {
        let found = self.check.run(runtime, &self.report.id, self.limit).await;
        let can_kill = self.report.kind != Kind::Readiness && matches!(found, Err(Problem::Failed(_)));
        if can_kill && !matches!(timeout(LIST_TIMEOUT, runtime.list(Some(&self.report.pod_uid))).await, Ok(Ok(_))) {
            return Err(Problem::Unanswered("the container runtime does not answer".to_owned()));
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::{Expect, expect};

    /// Counts results, `s` for success and `f` for failure. Shows the verdict after each result that changes it.
    fn check(kind: Kind, success: i32, failure: i32, results: &str, expect: Expect) {
        let probe = Probe { success_threshold: Some(success), failure_threshold: Some(failure), ..Probe::default() };
        let mut count = Count::new(kind, &probe, None);
        let shown = results.chars().map(|result| match count.take(result == 's') {
            Some(true) => format!("{result}:yes"),
            Some(false) => format!("{result}:no"),
            None => result.to_string(),
        });
        let shown: Vec<String> = shown.collect();
        expect.assert_eq(&format!("{} decided={}", shown.join(" "), count.is_decided()));
    }

    #[test]
    fn only_consecutive_failures_change_the_verdict() {
        check(Kind::Readiness, 1, 3, "sffsfff", expect!["s:yes f f s f f f:no decided=false"]);
        check(Kind::Readiness, 2, 1, "sfssf", expect!["s f:no s s:yes f:no decided=false"]);
    }

    #[test]
    fn startup_is_decided_once_and_liveness_by_failure_alone() {
        check(Kind::Startup, 1, 3, "ffs", expect!["f f s:yes decided=true"]);
        check(Kind::Startup, 1, 3, "fff", expect!["f f f:no decided=true"]);
        check(Kind::Liveness, 1, 2, "sff", expect!["s:yes f f:no decided=true"]);
    }
}
