//! The [probes](Probe): clients that do the same four things throughout a trial, on objects of their own.
//!
//! ```text
//! a host without faults ── Balancer ──▶ API servers     writes, watches, a Deployment that is scaled
//! the first client host ── its proxy ─▶ pods            calls to a Service by name
//! ```

mod balancer;
mod calls;
mod pods;
mod writes;

use super::{ADMINISTRATOR, QUIET_NS, Setting};
use crate::recorder::Ns;
use balancer::Balancer;
use futures::future::{join_all, join3};
use record::{Probe, ProbeAttempt};
use rt::task::BoxFuture;
use std::time::Duration;

/// Time in which a cluster starts. Until a probe has succeeded once, its failures in this time are not recorded.
const START_NS: Ns = 20_000_000_000;
/// Delay after a failed attempt, and so the resolution of outages.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Factor by which a probe that succeeds slows down after the fault phase.
const CALM_SLOWDOWN: u32 = 4;

/// Time before the end in which a client stops at its first success, so that no chance failure leaves an outage open.
const LAST_ATTEMPTS: Duration = Duration::from_secs(10);

/// Runs the probes that use the API, until shortly before the trial ends.
pub fn probe_api(mut setting: Setting) -> BoxFuture<'static, ()> {
    ADMINISTRATOR.clone_into(&mut setting.api.user_agent);
    Box::pin(async move {
        let balancer = Balancer::new(&setting.api);
        let writers = (0..setting.config.members).map(|client| writes::write_and_watch(&setting, &balancer, client));
        let probes = join3(balancer.check(&setting), join_all(writers), pods::scale(&setting, &balancer));
        let _ = rt::time::timeout(time_left(&setting), probes).await;
    })
}

/// Calls the probes' Service until shortly before the trial ends. The host must run a proxy.
pub fn probe_service(setting: Setting) -> BoxFuture<'static, ()> {
    Box::pin(calls::call_service(setting))
}

fn time_left(setting: &Setting) -> Duration {
    let ended_ns = setting.config.faults_ns + setting.config.calm_ns;
    Duration::from_nanos(ended_ns.saturating_sub(QUIET_NS + setting.recorder.now_ns()))
}

fn is_calm(setting: &Setting) -> bool {
    setting.recorder.now_ns() >= setting.config.faults_ns
}

/// The recorder of one client's attempts.
struct Attempts<'a> {
    setting: &'a Setting,
    probe: Probe,
    client: u32,
    has_succeeded: bool,
    is_failing: bool,
}

impl<'a> Attempts<'a> {
    fn new(setting: &'a Setting, probe: Probe, client: u32) -> Self {
        Self { setting, probe, client, has_succeeded: false, is_failing: false }
    }

    /// Records an attempt that ends now.
    fn record(&mut self, from_ns: Ns, result: Result<String, String>) {
        let Self { setting, probe, client, .. } = *self;
        self.is_failing = result.is_err();
        self.has_succeeded |= result.is_ok();
        if self.has_succeeded || from_ns >= START_NS {
            setting.recorder.probed(ProbeAttempt {
                probe,
                client,
                from_ns,
                until_ns: setting.recorder.now_ns(),
                result,
            });
        }
    }

    fn is_finished(&self) -> bool {
        let left = time_left(self.setting);
        left.is_zero() || (left < LAST_ATTEMPTS && is_calm(self.setting) && !self.is_failing)
    }

    /// Returns the time until the next attempt.
    fn pause(&self, usual: Duration) -> Duration {
        match (self.is_failing, is_calm(self.setting)) {
            (true, _) => RETRY_DELAY,
            (false, false) => usual,
            (false, true) => usual * CALM_SLOWDOWN,
        }
    }
}
