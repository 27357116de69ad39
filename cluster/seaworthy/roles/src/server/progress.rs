//! Measures this server in its roles, and carries out the verdicts of [`health`] on them.
//!
//! ```text
//! checks of the API, delays of the store ─┬─▶ Judge ─▶ withdrawal, or the name of a better server
//! the watchdogs of its leaders ───────────┤        └─▶ the log, `status` and the alarms
//! the reports of the other servers ───────┘
//! ```

use super::peers::{INTERVAL, Peers, SharedClock};
use super::store_handle::StoreHandle;
use apiserver::{CheckStep, Core, Pace};
use client::leader::{Placement, Seat, Standing};
use client::{ClientConfig, Watchdog};
use health::{Candidate, Gauge, Judge, Report, Role, Verdict, View};
use rt::Live;
use rt::time::sleep;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use telemetry::{Attempts, Failures};

/// Interval between verdicts.
const TICK: Duration = Duration::from_millis(500);

/// The task that judges a server.
#[derive(Clone)]
pub(crate) struct Monitor {
    pub(crate) core: Arc<Core>,
    pub(crate) store: StoreHandle,
    pub(crate) client: ClientConfig,
    pub(crate) failures: Failures,
    pub(crate) controllers: Component,
    pub(crate) scheduler: Option<Component>,
    /// See [`ControlConfig::stall`](crate::ControlConfig::stall).
    pub(crate) stall: Live<Option<String>>,
    /// Receives the lasting problems of the other servers, by their IDs.
    pub(crate) problems: Live<BTreeMap<u64, &'static str>>,
}

/// A component of this server that leads under a Lease.
#[derive(Clone)]
pub(crate) struct Component {
    pub(crate) name: &'static str,
    /// The name of this server.
    pub(crate) host: String,
    pub(crate) seat: Seat,
    /// Watches the task of its election.
    pub(crate) election: Watchdog,
}

/// The state of the checks of the API.
#[derive(Clone, Copy, Default)]
struct Checks {
    gauge: Gauge,
    /// Number of checks that have completed.
    count: u64,
}

/// What all roles are judged by at one tick.
struct Situation<'a> {
    now: Duration,
    pause: Duration,
    peers: &'a Peers,
    /// The delay of this server's API, on which its other roles depend too.
    delay: Duration,
    cause: &'a (dyn Fn() -> String + Sync),
    /// The reason why the store is not ready. It reports that itself.
    unready: Option<String>,
}

impl Monitor {
    pub(crate) async fn run(self) {
        let (clock, checks, step) = (SharedClock::new(), Live::default(), Live::new(CheckStep::Store));
        tokio::join!(self.check_forever(&clock, &checks, &step), self.judge_forever(&clock, &checks, &step));
    }

    async fn check_forever(&self, clock: &SharedClock, checks: &Live<Checks>, step: &Live<CheckStep>) {
        let mut state = Checks::default();
        loop {
            let began = clock.now();
            state.gauge.begin(began);
            checks.set(state);
            self.core.check_progress(step).await;
            state.gauge.finish(began, clock.now());
            state.count += 1;
            checks.set(state);
            // A late check is followed by the next at once, so that a server returns as soon as it can.
            self.core.jobs().pause("check progress", INTERVAL.saturating_sub(state.gauge.last())).await;
        }
    }

    async fn judge_forever(&self, clock: &SharedClock, checks: &Live<Checks>, step: &Live<CheckStep>) {
        let (mut peers, mut api) = (Peers::default(), Judge::new(Role::API));
        let mut controllers = Leader::new(&self.controllers, &self.failures, |pace| pace.controllers);
        let mut scheduler = self.scheduler.as_ref().map(|it| Leader::new(it, &self.failures, |pace| pace.scheduler));
        let pace = self.failures.attempts("keep pace").with_patience(Duration::ZERO);
        let is_frozen = self.store.is_clock_frozen();
        // The number of the last check that has waited for the store to be ready, and the time until which it did.
        let (mut excused, mut is_withdrawn) = (None, false);
        for ticks in 0..=u64::MAX {
            // Without timers, the others' notice that the clock stands still is the only tick.
            let freezes = is_frozen.changed();
            let ((now, pause), unready, Checks { gauge, count }) = (clock.tick(), self.store.unready(), checks.get());
            peers.follow(&self.store.roster(), self.store.member(), &self.client, clock);
            if unready.is_some() {
                excused = Some((count, now));
            } else if excused.take_if(|(excused, _)| count > *excused + 1).is_some() {
                api.forget_delays();
                [&mut controllers].into_iter().chain(&mut scheduler).for_each(|it| it.judge.forget_delays());
            }
            let store = self.store.delays();
            let of_store = if is_frozen.get() { Duration::MAX } else { store.total() };
            let cause = || match step.get() {
                _ if store.sync >= Role::API.late => "its syncs take long; check its disk and load".to_owned(),
                _ if store.majority_sync >= Role::API.late => "the syncs of other servers take long".to_owned(),
                step if gauge.delay(now) >= Role::API.late => self.describe(step),
                _ => "its round trips to the other servers take long; check its network and load".to_owned(),
            };
            // A server that has stayed in service during that wait must not withdraw just when it ends.
            let ready_at = excused.filter(|_| unready.is_none() && !is_withdrawn).map_or(Duration::ZERO, |(_, at)| at);
            let delay = gauge.delay(now).min(now - ready_at).max(of_store);
            let situation = Situation { now, pause, peers: &peers, delay, cause: &cause, unready };
            is_withdrawn = self.judge_api(&mut api, &situation, &pace);
            let controllers = controllers.judge(&situation);
            let scheduler = scheduler.as_mut().and_then(|it| it.judge(&situation));
            // A server that is not ready is better than no other, however quick its reads are.
            let delay = if situation.unready.is_some() { Duration::MAX } else { api.report().delay };
            self.core.set_pace(Pace {
                checks: ticks,
                api: Some(Report { delay, ..api.report() }),
                controllers,
                scheduler,
            });
            self.problems.set(peers.problems(now, api.is_punctual()));
            tokio::select! {
                biased;
                () = freezes => {}
                () = sleep(TICK) => {}
            }
        }
    }

    /// Returns whether the server is withdrawn.
    fn judge_api(&self, judge: &mut Judge, situation: &Situation<'_>, pace: &Attempts) -> bool {
        let &Situation { now, pause, peers, delay, cause, ref unready } = situation;
        let candidates = &peers.candidates(now, |pace| pace.api);
        let verdict = judge.step(now, View { delay, pause, is_holder: true, candidates, servers: peers.servers() });
        let problem = (verdict.is_late && delay >= Role::API.late).then(|| explain(&cause(), verdict, peers));
        let withdraws = verdict.better.is_some() || verdict.is_cut_off;
        let own = problem.clone().filter(|_| unready.is_none());
        pace.record_for("", own.as_ref().filter(|_| !withdraws));
        let stall = own.filter(|_| withdraws);
        match (&stall, self.stall.get()) {
            (Some(why), None) => tracing::warn!("this server makes no progress: {why}"),
            (None, Some(_)) if unready.is_none() => tracing::info!("this server makes progress again"),
            _ => {}
        }
        self.stall.set(stall);
        self.core.set_withdrawn(unready.clone().or(problem).filter(|_| withdraws));
        withdraws
    }

    fn describe(&self, step: CheckStep) -> String {
        let roster = self.store.roster();
        let leader = roster.members.get(&self.store.leader()).filter(|_| !self.store.is_etcd() && !self.store.leads());
        match (step, leader.map(|it| &it.address)) {
            (CheckStep::Store, Some(leader)) => format!(
                "it follows {}, but its reads get no response in time; check that it can send to {}, and its disk",
                leader.name, leader.peer
            ),
            (CheckStep::Store, None) => "its store does not respond; check the store's network and disks".to_owned(),
            (CheckStep::View, _) => "its view of the store stands still; check its load, or restart it".to_owned(),
            (CheckStep::Watches, _) => "its watches stand still; check its load, or restart it".to_owned(),
            (CheckStep::Writes(resource), _) => {
                format!("its writes of {resource} keep failing; check its disk and its log")
            }
        }
    }
}

/// The record of a [`Component`].
struct Leader<'a> {
    component: &'a Component,
    select: fn(&Pace) -> Option<Report>,
    judge: Judge,
    /// The [`Standing::failures`] that the judge knows.
    failures: u32,
    /// The last reason why it was late.
    cause: String,
    attempts: Attempts,
}

impl<'a> Leader<'a> {
    fn new(component: &'a Component, failures: &Failures, select: fn(&Pace) -> Option<Report>) -> Self {
        let attempts = failures.attempts(format!("run {} in time", component.name)).with_patience(Duration::ZERO);
        let failures = component.seat.standing.get().failures;
        Self { component, select, judge: Judge::new(Role::LEADER), failures, cause: String::new(), attempts }
    }

    /// Passes the verdict to the candidate. Returns the report for the other servers, if it could take the Lease.
    fn judge(&mut self, situation: &Situation<'_>) -> Option<Report> {
        let (&Situation { now, pause, peers, .. }, Component { name, host, seat, election }) =
            (situation, self.component);
        let Standing { leads, stall, failures, is_failing } = seat.standing.get();
        if std::mem::replace(&mut self.failures, failures) != failures {
            self.judge.failed();
        }
        let stall = election.check().map(|it| (it.name, TICK * it.missed)).into_iter().chain(stall);
        let stall = stall.max_by_key(|(_, age)| *age).filter(|(_, age)| *age > situation.delay);
        let delay = stall.as_ref().map_or(situation.delay, |(_, age)| *age);
        if delay >= Role::LEADER.late {
            self.cause =
                stall.map_or_else(situation.cause, |(work, _)| format!("{work} is slow or stuck; check the load"));
        }
        let mut candidates = peers.candidates(now, self.select);
        let is_vacated = candidates.iter().any(|it| it.report.failed_ago.is_some_and(|ago| ago < Role::API.patience));
        if leads && peers.servers() == 1 {
            // The only other place for the work is a new start on this server.
            let report = Report { delay: situation.delay, ..self.judge.report() };
            candidates.push(Candidate { report, ..Candidate::default() });
        }
        let view = View { delay, pause, is_holder: leads, candidates: &candidates, servers: peers.servers() };
        let verdict = self.judge.step(now, view);
        let better = verdict.better.map(|id| peers.name(id).unwrap_or(host).to_owned());
        let (successor, preferred) = if leads { (better, None) } else { (None, better) };
        let placement = Placement { successor, preferred, is_vacated };
        if placement != seat.placement.get() {
            if placement.successor.is_some() {
                tracing::warn!("giving up the Lease {name}: {}", explain(&self.cause, verdict, peers));
            }
            seat.placement.set(placement);
        }
        let relapse = verdict.is_relapse.then(|| "one leader after another fails; check the servers' logs".to_owned());
        let problem = (leads && verdict.is_late).then(|| explain(&self.cause, verdict, peers)).or(relapse);
        self.attempts.record_for("", problem.filter(|_| situation.unready.is_none()));
        (!is_failing).then(|| self.judge.report())
    }
}

/// Returns the cause of a delay, with the verdict on it.
fn explain(cause: &str, verdict: Verdict, peers: &Peers) -> String {
    match verdict.better.and_then(|id| peers.name(id)) {
        Some(better) => format!("{cause}; {better} is better, and takes over"),
        None if verdict.is_cut_off => format!("{cause}; a majority of the servers does not respond"),
        None if peers.servers() > 1 => format!("{cause}; no other server is better"),
        None => cause.to_owned(),
    }
}
