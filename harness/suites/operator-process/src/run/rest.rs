//! Waits until a run is at rest, or has reached the state of the calm runs.
//!
//! Quiet time is counted in ticks instead of being read from a clock. On a loaded machine ticks come late, and those in
//! which the operator or the cluster waits for a core count for less. So load makes a run slower, and does not end it
//! early.

use super::{Run, Stop};
use crate::process::{Process, is_cluster_busy};
use crate::{cluster, storage};
use operator_checks::Difference;
use std::time::{Duration, Instant};

const TICK: Duration = Duration::from_millis(100);

/// Weight of a tick in which something is busy. It is not zero, because some operators never sleep.
const BUSY_TICK: Duration = Duration::from_millis(20);

/// Quiet time after which a trial in the expected state continues, before and after its fault. Later harm shows in the
/// next step.
const QUIET_BEFORE_FAULT: Duration = Duration::from_millis(300);
const QUIET_AFTER_FAULT: Duration = Duration::from_secs(1);

/// Quiet time after which the built-in controllers have reacted to a change.
const CLUSTER_QUIET: Duration = Duration::from_millis(700);

/// Number of refusals of a write, without a change in between, from which the operator may be stuck.
const MIN_RETRIES: u32 = 3;

/// Limit on the time for which a calm run looks for changes after its last rest.
const MAX_EXTRA_WAIT: Duration = Duration::from_secs(10);

/// The recent activity of a run.
#[derive(Default)]
pub struct Activity {
    /// Time since the last change.
    quiet: Duration,
    /// Time since the present wait began.
    waited: Duration,
    last_change: String,
    /// The number of the operator's kinds of request at the last tick, and whether the fault was injected.
    traffic: (usize, bool),
}

impl Activity {
    /// Restarts the wait for rest.
    pub fn reset(&mut self) {
        self.quiet = Duration::ZERO;
    }
}

impl Run {
    /// Lets a moment pass, and does what the operator's surroundings would do in it.
    pub(super) async fn tick(&mut self) -> Result<(), Stop> {
        rt::time::sleep(TICK).await;
        self.supervise().await?;
        let writes = storage::plan(&self.proxy.mirror());
        for write in writes {
            // The next tick repeats a write that fails.
            let _ = cluster::send(&self.cluster.admin, &write).await;
        }
        let is_computing = self.process.as_mut().is_some_and(Process::is_busy) || is_cluster_busy();
        let is_delayed = self.proxy.advance_delay(if is_computing { BUSY_TICK * 2 } else { TICK });
        let seen = self.proxy.traffic().seen.len();
        let is_starting = self.process.is_some() && seen == 0;
        let traffic = (seen, self.proxy.traffic().is_injected);
        let has_new_traffic = std::mem::replace(&mut self.activity.traffic, traffic) != traffic;
        let mut mirror = self.proxy.mirror();
        self.activity.waited += TICK;
        self.activity.quiet += if is_computing || mirror.has_pods_in_transition() { BUSY_TICK } else { TICK };
        if let Some(change) = mirror.take_change() {
            self.activity.last_change = change;
            self.activity.reset();
        } else if is_delayed || is_starting || has_new_traffic {
            self.activity.reset();
        }
        Ok(())
    }

    /// Does the same as [`Run::tick`], and ends a run that is still changing after its timeout.
    async fn tick_within_timeout(&mut self) -> Result<(), Stop> {
        self.tick().await?;
        if self.activity.waited < self.setup.timeout || !self.activity.quiet.is_zero() {
            return Ok(());
        }
        let seconds = self.setup.timeout.as_secs();
        let text = if self.proxy.traffic().seen.is_empty() {
            format!("the operator makes no request within {seconds} s of its restart")
        } else {
            format!("the operator never comes to rest: {} still changes after {seconds} s", self.activity.last_change)
        };
        Err(Stop::Differs(vec![Difference::behavior("rest", text)]))
    }

    /// Waits until nothing has changed for `quiet`.
    pub(super) async fn wait_for_rest(&mut self, quiet: Duration) -> Result<(), Stop> {
        self.activity.waited = Duration::ZERO;
        while self.activity.quiet < quiet {
            self.tick_within_timeout().await?;
        }
        Ok(())
    }

    /// Waits until the built-in controllers have done their part.
    pub(super) async fn wait_for_cluster(&mut self) -> Result<(), Stop> {
        self.wait_for_rest(CLUSTER_QUIET).await
    }

    /// Waits until the state equals that of the calm runs after `step`. Only a trial that differs, or whose fault is
    /// overdue, waits for the operator's timers.
    pub(super) async fn wait_for_model(&mut self, step: usize) -> Result<(), Stop> {
        self.activity.waited = Duration::ZERO;
        let rest = self.setup.rest;
        // The differences of the present state, once it has been quiet for long enough to compare it.
        let mut differences: Option<Vec<Difference>> = None;
        loop {
            let is_injected = self.proxy.traffic().is_injected;
            let needed = match (is_injected, self.is_fault_due(step)) {
                (true, _) => QUIET_AFTER_FAULT,
                (false, true) => rest,
                (false, false) => QUIET_BEFORE_FAULT,
            };
            if self.activity.quiet < needed.min(rest) {
                differences = None;
            } else {
                let found =
                    differences.get_or_insert_with(|| self.differences(|model, state| model.differences(step, state)));
                if found.is_empty() {
                    return if is_injected { self.check_retries().await } else { Ok(()) };
                }
                // A retry after the fault may come later than any timer of a calm run.
                if self.activity.quiet >= rest * 2 {
                    return Err(Stop::Differs(std::mem::take(found)));
                }
            }
            self.tick_within_timeout().await?;
        }
    }

    /// Fails if the operator keeps repeating a refused write, which the calm runs do not.
    async fn check_retries(&mut self) -> Result<(), Stop> {
        if self.unusual_refusals(MIN_RETRIES).is_empty() {
            return Ok(());
        }
        // Even with exponential backoff, an operator that still retries does so in the second half of the wait.
        self.wait_for_rest(self.setup.rest).await?;
        self.proxy.mirror().refusals.clear();
        self.wait_for_rest(self.setup.rest * 2).await?;
        let differences = self.unusual_refusals(1);
        if differences.is_empty() { Ok(()) } else { Err(Stop::Differs(differences)) }
    }

    fn unusual_refusals(&self, min_count: u32) -> Vec<Difference> {
        let Some((_, model)) = &self.trial else { return Vec::new() };
        let mirror = self.proxy.mirror();
        let repeated = mirror.refusals.iter().filter(|(_, count)| **count >= min_count).map(|(refusal, _)| refusal);
        let difference = |(title, write): &(String, String)| Difference {
            object: title.clone(),
            ..Difference::behavior("retries", format!("{title}: the operator never stops retrying; its {write}"))
        };
        repeated.filter(|(title, write)| !model.is_usual_refusal(title, write)).map(difference).collect()
    }

    /// Waits longer than for rest, and describes a change that comes in that time.
    pub(super) async fn late_change(&mut self) -> Result<Option<String>, Stop> {
        let extra = (self.setup.rest * 4).min(MAX_EXTRA_WAIT);
        let begun = Instant::now();
        self.activity.last_change.clear();
        while self.activity.last_change.is_empty() && begun.elapsed() < extra {
            self.tick().await?;
        }
        Ok(Some(self.activity.last_change.clone()).filter(|change| !change.is_empty()))
    }

    /// Returns whether the proxy waits for the request at which it injects the fault.
    fn is_fault_due(&self, step: usize) -> bool {
        let is_waiting = self.proxy.traffic().old_list.is_some();
        self.trial.as_ref().is_some_and(|(fault, _)| fault.step == step && (is_waiting || fault.verb != "list"))
    }
}
