//! The [probes](Probe): clients that do the same things throughout a trial, on objects of their own.
//!
//! ```text
//! a host without faults ── Balancer ──▶ API servers     writes, watches, a Deployment that is scaled
//! the same host ─────────────────────▶ API servers     an application's whole life, beside a bad neighbour
//! the first client host ── its proxy ─▶ pods            calls to a Service by name
//! ```

mod balancer;
mod bystander;
mod calls;
mod pods;
mod writes;

use super::{ADMINISTRATOR, QUIET_NS, Setting};
use crate::recorder::Ns;
use balancer::Balancer;
use futures::future::{join_all, join3, select};
use record::{Probe, ProbeAttempt};
use rt::Live;
use rt::task::BoxFuture;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

/// Time in which a cluster starts. Until a probe has succeeded once, its failures in this time are not recorded.
const START_NS: Ns = 20_000_000_000;
/// Time after which a step that waits for controllers counts as a failed attempt, and goes on. Without faults it takes
/// a second or two.
const ATTEMPT_NS: Ns = 4_000_000_000;
/// Delay after a failed attempt, and so the resolution of outages.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Factor by which a probe that succeeds slows down after the fault phase.
const CALM_SLOWDOWN: u32 = 4;

/// Time before the end in which a client stops at its first success, so that no chance failure leaves an outage open.
const LAST_ATTEMPTS: Duration = Duration::from_secs(10);

/// Time after a step from which a trial is idle: longer than any failover.
const IDLE_AFTER_NS: Ns = 900_000_000_000;

/// Time between two attempts in an idle trial, which may last days.
const IDLE_PAUSE: Duration = Duration::from_secs(300);

/// The setup of the probes.
#[derive(Clone)]
pub struct Probing {
    pub setting: Setting,
    pub phases: Live<Phases>,
    /// The keys of further taints that the probes' pods tolerate.
    pub tolerated: Vec<String>,
    /// The delay that faults give a majority of the servers.
    pub delay_ns: Live<Ns>,
}

impl Probing {
    /// Returns a timeout that is stretched as the bounds are. Otherwise no attempt could succeed on slow servers.
    fn stretched(&self, timeout: Duration) -> Duration {
        Duration::from_nanos(faults::stretched(timeout.as_nanos() as Ns, self.delay_ns.get()))
    }
}

/// The times of a trial. With an application, they are known only once it is ready, and once it has healed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Phases {
    pub healed_ns: Ns,
    pub ended_ns: Ns,
    /// The times at which a fault or a step begins or ends, in order.
    pub steps_ns: Arc<[Ns]>,
}

impl Phases {
    /// Returns the phases of a configuration, which is never idle.
    pub fn of(config: &record::Config) -> Self {
        Self { healed_ns: config.faults_ns, ended_ns: config.faults_ns + config.calm_ns, steps_ns: Arc::default() }
    }

    /// Returns the time for which a client that succeeds may pause, if no step is near.
    pub fn idle_time(&self, now_ns: Ns) -> Duration {
        let (past, future) = self.steps_ns.split_at(self.steps_ns.partition_point(|at_ns| *at_ns <= now_ns));
        if past.last().is_none_or(|last_ns| now_ns < last_ns + IDLE_AFTER_NS) {
            return Duration::ZERO;
        }
        let next_ns = future.first().copied().unwrap_or(now_ns);
        Duration::from_nanos(next_ns.saturating_sub(now_ns + START_NS)).min(IDLE_PAUSE)
    }
}

impl std::ops::Deref for Probing {
    type Target = Setting;

    fn deref(&self) -> &Setting {
        &self.setting
    }
}

impl From<Setting> for Probing {
    fn from(setting: Setting) -> Self {
        Self { phases: Live::new(Phases::of(&setting.config)), tolerated: Vec::new(), delay_ns: Live::new(0), setting }
    }
}

/// Runs the probes that use the API, until shortly before the trial ends.
pub fn probe_api(mut probing: Probing) -> BoxFuture<'static, ()> {
    ADMINISTRATOR.clone_into(&mut probing.setting.api.user_agent);
    Box::pin(async move {
        let balancer = Balancer::new(&probing.api);
        let writers = (0..probing.config.members).map(|client| writes::write_and_watch(&probing, &balancer, client));
        let probes = join3(balancer.check(&probing), join_all(writers), pods::scale(&probing, &balancer));
        select(pin!(probes), pin!(until_end(&probing, Duration::ZERO))).await;
    })
}

/// Runs the bystander until shortly before the trial ends.
pub fn probe_bystander(probing: Probing) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        select(pin!(bystander::run(&probing)), pin!(until_end(&probing, Duration::ZERO))).await;
    })
}

/// Calls the probes' Service until shortly before the trial ends. The host must run a proxy.
pub fn probe_service(probing: Probing) -> BoxFuture<'static, ()> {
    Box::pin(calls::call_service(probing))
}

fn time_left(probing: &Probing) -> Duration {
    Duration::from_nanos(probing.phases.get().ended_ns.saturating_sub(QUIET_NS + probing.recorder.now_ns()))
}

/// Waits until the probes have only this much time left.
async fn until_end(probing: &Probing, left: Duration) {
    while rt::time::timeout(time_left(probing).saturating_sub(left), probing.phases.changed()).await.is_ok() {}
}

fn is_calm(probing: &Probing) -> bool {
    probing.recorder.now_ns() >= probing.phases.get().healed_ns
}

/// The recorder of one client's attempts.
struct Attempts<'a> {
    probing: &'a Probing,
    probe: Probe,
    client: u32,
    has_succeeded: bool,
    is_failing: bool,
}

impl<'a> Attempts<'a> {
    fn new(probing: &'a Probing, probe: Probe, client: u32) -> Self {
        Self { probing, probe, client, has_succeeded: false, is_failing: false }
    }

    /// Records an attempt that ends now.
    fn record(&mut self, from_ns: Ns, result: Result<String, String>) {
        let Self { probing, probe, client, .. } = *self;
        self.is_failing = result.is_err();
        self.has_succeeded |= result.is_ok();
        if self.has_succeeded || from_ns >= START_NS {
            probing.recorder.probed(ProbeAttempt {
                probe,
                client,
                from_ns,
                until_ns: probing.recorder.now_ns(),
                result,
            });
        }
    }

    fn is_finished(&self) -> bool {
        let left = time_left(self.probing);
        left.is_zero() || (left < LAST_ATTEMPTS && is_calm(self.probing) && !self.is_failing)
    }

    /// Returns the time until the next attempt.
    fn pause(&self, usual: Duration) -> Duration {
        let idle_time = self.probing.phases.get().idle_time(self.probing.recorder.now_ns());
        match (self.is_failing, is_calm(self.probing)) {
            (true, _) => RETRY_DELAY,
            (false, false) => usual.max(idle_time),
            (false, true) => (usual * CALM_SLOWDOWN).max(idle_time),
        }
    }
}
