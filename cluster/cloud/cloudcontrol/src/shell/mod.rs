//! Runs the controllers in rounds: lists the cloud, plans, and performs the steps that are due.
//!
//! Before a round changes the cloud, it confirms the Lease, waits until its caches are newer than the listing, and
//! plans again. A round takes seconds, so each of its changes is [confirmed](confirm) once more.

mod confirm;
#[cfg(test)]
mod tests;

use crate::autoscaler::Autoscaler;
use crate::balancers::Balancers;
use crate::machines::Machines;
use crate::plan::{Action, Controller, Demand, Plan, Step, cluster};
use crate::retries::{Failure, Retries};
use crate::volumes::Volumes;
use crate::{Config, Host};
use api::ObjectExt;
use api::coordination::v1::Lease;
use api::core::v1::ObjectReference;
use client::leader::LeaderHandle;
use client::{Backoff, Client, Clock, Fence, Following, LeaseConfig, ListOptions, Note, Now, Recorder, Term};
use cloud::{Error, ErrorKind};
use rt::task::{BoxFuture, compute};
use rt::time::{Instant, sleep, timeout};
use std::sync::Arc;
use std::time::Duration;

/// Minimum interval between rounds.
const MIN_ROUND_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum age of a plan, and timeout of a request to the API. A Lease lasts three times as long.
const MAX_PLAN_AGE: Duration = Duration::from_secs(5);
/// Delay after a change. EC2 allows an account five a second.
const CHANGE_DELAY: Duration = Duration::from_millis(200);
/// Maximum number of waiting objects that get an event about a failed listing.
const MAX_NOTIFIED: usize = 20;

/// Runs the controllers whenever this server holds the Lease. Returns only after [`LeaderHandle::stop`].
pub fn run(
    config: Config,
    host: Host,
    lease: LeaseConfig,
    client: Client,
    handle: Arc<LeaderHandle<()>>,
) -> BoxFuture<'static, ()> {
    Box::pin(async move { handle.run(client, lease.clone(), |term| lead(&config, &host, &lease.identity, term)).await })
}

async fn lead(config: &Config, host: &Host, server: &str, term: Term) {
    let (following, recorder) = (term.informers().start(), Recorder::new(term.client.clone(), "", server));
    let client = term.client.with_limits(MAX_PLAN_AGE, 1);
    let shell = Shell { config, host, fence: term.fence, client, following, recorder, clock: Clock::new() };
    let (timing, balances) = (config.timing, host.enabled.contains(&Balancers::NAME));
    let surges = [Machines::NAME, Autoscaler::NAME].iter().all(|name| host.enabled.contains(name));
    // They share the elector's task, so none of them outlives the term.
    tokio::join!(
        shell.drive(Machines { timing, surges, balances, ready_servers: Arc::clone(&host.ready_servers) }),
        shell.drive(Volumes::new(timing, (host.generation)())),
        shell.drive(Balancers { cluster: config.cloud.cluster().to_owned(), timing, max_targets: config.max_targets }),
        shell.drive(Autoscaler::new(timing, host.profiles.clone(), surges, balances)),
    );
}

struct Shell<'a> {
    config: &'a Config,
    host: &'a Host,
    fence: Fence,
    client: Client,
    following: Following,
    recorder: Recorder,
    clock: Clock,
}

impl Drop for Shell<'_> {
    fn drop(&mut self) {
        self.config.problems.clear();
    }
}

/// A controller, with the state that its rounds share.
struct Rounds<C> {
    controller: C,
    plan: Plan,
    retries: Retries,
    /// Time of the last listing, unless it failed.
    listed: Option<Instant>,
}

impl Shell<'_> {
    async fn drive<C: Controller>(&self, controller: C) {
        if !self.host.enabled.contains(&C::NAME) {
            return;
        }
        C::kinds().into_iter().for_each(|kind| self.following.follow_kind(kind));
        self.following.synced().await;
        let (timing, mut random) = (self.config.timing, rt::random::stream(C::NAME));
        let retries = Retries::new(timing, rt::random::stream("cloud-retries"));
        let mut rounds = Rounds { controller, plan: Plan::new(self.clock.now()), retries, listed: None };
        let (mut pause, mut backoff) = (MIN_ROUND_INTERVAL, Backoff::new(2 * MIN_ROUND_INTERVAL, timing.idle));
        let attempts = self.client.failures().attempts(format!("list the cloud's resources for {}", C::NAME));
        loop {
            let demand = rounds.controller.demand(&self.following.caches());
            let round = self.round(&mut rounds).await;
            attempts.record(&round);
            match round {
                Ok(progressed) => {
                    backoff.reset();
                    let has_work = rounds.plan.steps.iter().any(|step| !matches!(step.action, Action::Warn(_)));
                    let polls = has_work || rounds.plan.polls || !demand.waiting.is_empty();
                    let longest = if polls { timing.poll } else { timing.idle };
                    pause = if progressed { MIN_ROUND_INTERVAL } else { longest.min(2 * pause) };
                    let _ = timeout(pause, self.changed(&rounds.controller, &demand)).await;
                }
                Err(error) => {
                    mark::sometimes!("the cloud cannot be listed");
                    for regarding in demand.waiting.iter().take(MAX_NOTIFIED).chain([&cluster()]) {
                        self.record(C::NAME, regarding, true, "FailedCloudListing", error.to_string());
                    }
                    sleep(backoff.next(&mut random)).await;
                }
            }
        }
    }

    async fn changed<C: Controller>(&self, controller: &C, demand: &Demand) {
        sleep(MIN_ROUND_INTERVAL).await;
        while controller.demand(&self.following.caches()) == *demand {
            sleep(MIN_ROUND_INTERVAL).await;
        }
    }

    /// Returns true if a step succeeded.
    async fn round<C: Controller>(&self, rounds: &mut Rounds<C>) -> Result<bool, Error> {
        let Rounds { controller, plan, retries, listed } = rounds;
        let before = listed.take();
        let listing = controller.list(&*self.config.cloud, &self.following.caches()).await?;
        let begun = *listed.insert(Instant::now());
        let observed = before.map_or(Duration::ZERO, |before| (begun - before).min(2 * self.config.timing.poll));
        let real = self.clock.now();
        let now = Now { monotonic: plan.now.monotonic + observed, ..real };
        let mut decide = |plan: &mut Plan| {
            plan.restart(now);
            compute(|| controller.plan(&self.following.caches(), &listing, plan));
        };
        decide(plan);
        self.config.problems.set(C::NAME, &plan.problems);
        let is_due = |step: &&Step| retries.is_due(step, real.monotonic);
        if plan.steps.iter().filter(is_due).any(|step| matches!(step.action, Action::Change(_))) {
            if !matches!(timeout(MAX_PLAN_AGE, self.catch_up::<C>()).await, Ok(Some(()))) {
                return Ok(false);
            }
            decide(plan);
        }
        let due: Vec<&Step> = plan.steps.iter().filter(is_due).collect();
        let (planned, mut progressed) = (Instant::now(), false);
        for (index, step) in (0..).zip(due) {
            if planned.elapsed() > MAX_PLAN_AGE {
                break;
            }
            let subject = step.regarding.name.as_deref().unwrap_or_default();
            let failure = match self.confirm(controller, &listing, plan, step).await {
                Ok(true) => {
                    mark::effect(C::NAME, subject, index, true);
                    let failure = self.perform(controller, &step.action, now.monotonic).await;
                    mark::effect(C::NAME, subject, index, false);
                    failure
                }
                Ok(false) => continue,
                Err(error) => {
                    Some(Failure { message: format!("cannot confirm a change: {error}"), is_transient: true })
                }
            };
            progressed |= failure.is_none();
            if let (None, Some((reason, message))) = (&failure, &step.success) {
                self.record(C::NAME, &step.regarding, false, reason, message.clone());
            }
            if let Some(message) = retries.attempted(step, failure, self.clock.now().monotonic) {
                tracing::warn!(controller = C::NAME, subject, "{message}");
                self.record(C::NAME, &step.regarding, true, step.failure, message);
            }
        }
        Ok(progressed)
    }

    /// Brings the caches up to date. Returns `None` unless this server is confirmed to still lead.
    async fn catch_up<C: Controller>(&self) -> Option<()> {
        let fence = &self.fence;
        let leases = self.client.list::<Lease>(&fence.namespace, &ListOptions::default()).await.ok()?;
        leases.items.iter().find(|lease| lease.name() == fence.name && self.holds(lease))?;
        let needs: Vec<_> = C::kinds().into_iter().map(|kind| (Arc::clone(kind), leases.resource_version)).collect();
        self.following.catch_up(&needs).await;
        Some(())
    }

    fn holds(&self, lease: &Lease) -> bool {
        lease.spec.as_ref().is_some_and(|spec| spec.lease_transitions.unwrap_or(0) == self.fence.transitions)
    }

    async fn perform<C: Controller>(&self, controller: &mut C, action: &Action, now: Duration) -> Option<Failure> {
        match action {
            Action::Warn(message) => Some(Failure { message: message.clone(), is_transient: false }),
            Action::Write(write) => {
                let error = self.client.perform(write).await.err()?;
                Some(Failure { message: format!("cannot {write}: {error}"), is_transient: true })
            }
            Action::Change(change) => {
                use ErrorKind::{Conflict, DeviceInUse, Exists, NotFound};
                tracing::info!(controller = C::NAME, ?change, "changing the cloud");
                let error = self.config.cloud.apply(change).await.err();
                controller.record_outcome(change, error.as_ref(), now);
                sleep(CHANGE_DELAY).await;
                error.map(|error| Failure {
                    message: error.to_string(),
                    is_transient: matches!(error.kind, Conflict | DeviceInUse | Exists | NotFound),
                })
            }
        }
    }

    fn record(&self, source: &str, regarding: &ObjectReference, warning: bool, reason: &'static str, message: String) {
        self.recorder.named(source).record(&Note { regarding: regarding.clone(), warning, reason, message });
    }
}
