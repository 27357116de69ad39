//! Leader election on a Lease (coordination.k8s.io/v1), as client-go does it.
//!
//! ```text
//! candidate ──not held, or not changed for its duration──▶ take it, in a new epoch ──▶ lead() runs
//!     ▲                                                                                  │ renewals every 2 s
//!     └──────── lead() is dropped at once ◀── not renewed for 10 s, or taken ◀───────────┘
//! ```
//!
//! With a [`Takeover`], a candidate does not wait for a holder that is down. If the holder is only partitioned, both
//! processes act as leader for a while, and the second invariant keeps that safe. Such a leader also resigns if one
//! of its loops stops making progress.
//!
//! **Invariant:** otherwise, of two processes whose clock rates differ by at most 10 %, at most one believes that it
//! leads. Leadership lasts 10 s from *before* the request that renewed it; a candidate takes the lease only 15 s
//! *after* it saw that renewal (`terms_of_leadership_never_overlap`).
//!
//! **Invariant:** a process writes nothing after its leadership expires, and its writes still in flight are refused
//! once the next leader is elected: the write that takes the Lease also raises the epoch.

mod resignation;
mod session;

pub use session::LeaderHandle;

use crate::client::Client;
use crate::clock::wall;
use crate::election::{
    Action, Observed, decide, forget_early_takeovers, head_start, is_held, released, renewed, transitions,
};
use crate::error::Error;
use crate::fence::{Fence, LeaderDeadline};
use crate::informer::Informers;
use crate::watchdog::{Stall, Watchdog};
use crate::wire::revision_of;
use api::ObjectExt;
use api::coordination::v1::Lease;
use mark::sometimes;
use rt::Live;
use rt::random::Random;
use rt::task::BoxFuture;
use rt::time::{Instant, sleep, timeout};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Timeout of one request for the Lease. Several fit into the renew deadline.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Attempts per request: only one, because each further attempt needs a new decision.
const ATTEMPTS: u32 = 1;
/// Timeout for releasing the Lease. The next leader does not depend on the release.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay after a failed attempt during a [`Takeover`]. The store is probably electing its own leader.
const TAKEOVER_RETRY_DELAY: Duration = Duration::from_millis(200);
/// Length of a term after which the loss of earlier ones is no problem any more.
const STABLE_TERM: Duration = Duration::from_secs(15);

/// `JitterFactor` of client-go, in tenths: candidates retry after 1 to 2.2 periods.
const JITTER_TENTHS: u32 = 12;

/// Configuration of an election: the Lease, the identity of this process, and the timing.
#[derive(Clone, Debug)]
pub struct LeaseConfig {
    /// Namespace of the Lease.
    pub namespace: String,
    /// Name of the Lease.
    pub name: String,
    /// Identity of this process. [`Elector::new`] adds a random part, so that each start of a process differs.
    pub identity: String,
    pub timing: LeaseTiming,
    /// Lets this process take the Lease early. Set it only if the API server can reject every effect of a former
    /// leader.
    pub takeover: Option<Live<Takeover>>,
    /// True if the previous holder of the lease is certainly gone and there is no other candidate, for example because
    /// this process holds a lock. It then takes the lease without waiting, but only once, because other candidates may
    /// start later.
    pub sole: bool,
}

/// The durations of an election. The defaults are those of Kubernetes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaseTiming {
    /// Time for which a lease counts as held if it is not seen to change.
    pub duration: Duration,
    /// Time for which a leader keeps leading after a renewal.
    pub renew_deadline: Duration,
    /// Interval at which a leader renews the Lease, and shortest one at which a candidate polls it.
    pub retry_period: Duration,
}

impl Default for LeaseTiming {
    fn default() -> Self {
        let [duration, renew_deadline, retry_period] = [15, 10, 2].map(Duration::from_secs);
        Self { duration, renew_deadline, retry_period }
    }
}

/// Information that lets a server's candidates take a Lease before it expires.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Takeover {
    /// Replaces [`LeaseConfig::timing`].
    pub timing: LeaseTiming,
    /// The [identities](LeaseConfig::identity) of the hosts that have stopped responding.
    pub silent_hosts: BTreeSet<String>,
    /// True if this host is far from a majority of the hosts. Each write of its leader then takes long, so it resigns.
    pub is_far: bool,
}

impl LeaseConfig {
    /// Creates a configuration with the default durations of Kubernetes.
    pub fn new(namespace: &str, name: &str, identity: &str) -> Self {
        Self {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            identity: identity.to_owned(),
            timing: LeaseTiming::default(),
            takeover: None,
            sole: false,
        }
    }
}

/// A term of leadership, from an election to its loss.
#[derive(Clone)]
pub struct Term {
    /// Client for writes in this term. It sends the epoch with each write, and writes nothing once the term is over.
    pub client: Client,
    /// The epoch of this term.
    pub fence: Fence,
    /// Version of the Lease when it was taken.
    revision: i64,
}

impl Term {
    /// Returns informers whose lists are not older than the election. Decisions must not use a state that an earlier
    /// leader could still change; from this revision on, its writes are refused.
    pub fn informers(&self) -> Informers {
        let mut informers = Informers::new(self.client.clone());
        informers.not_before(self.revision);
        informers
    }
}

/// A candidate for leadership.
pub struct Elector {
    /// Client for the Lease, with short timeouts.
    client: Client,
    /// Client for the leader's own requests.
    unlimited: Client,
    config: LeaseConfig,
    random: Random,
    origin: Instant,
    observed: Observed,
    /// Lowest epoch that the next term may have.
    floor: i32,
    /// This process's host. A lease held by an earlier process on it is taken without waiting. Cleared after the first
    /// term, so that two hosts with the same name do not keep taking the Lease from each other.
    host: Option<String>,
    /// Number of terms that this process has given up for lack of progress since its last healthy one.
    stalls: u32,
    /// True from the loss of a term until the other candidates have had their chance.
    must_yield: bool,
    attempts: telemetry::Attempts,
    /// Records the end of each term, and each term that lasts.
    terms: telemetry::Attempts,
    /// Fails while leaders keep resigning. It outlasts a term, because the next leader takes a while to notice a stall.
    leaders: telemetry::Attempts,
}

/// A lease that this process holds.
pub(crate) struct HeldLease {
    lease: Lease,
    fence: Fence,
    belief: Arc<LeaderDeadline>,
    client: Client,
}

/// The reason why a term has ended.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum TermEnd {
    Finished,
    Lost,
    Stalled,
}

/// The function that starts the work of a term.
type Lead<'a> = Box<dyn FnOnce(Term) -> BoxFuture<'a, ()> + Send + 'a>;

impl Elector {
    /// Creates a candidate.
    pub fn new(client: Client, mut config: LeaseConfig) -> Self {
        let mut random = rt::random::stream("elector");
        let host = Some(config.identity.clone());
        config.identity = format!("{}_{:016x}", config.identity, random.next_u64());
        let unlimited = client;
        let client =
            unlimited.with_own_connections().with_limits(REQUEST_TIMEOUT.min(config.timing.renew_deadline), ATTEMPTS);
        let leaders = client.failures().attempts(format!("find a server that runs {} in time", config.name));
        Self {
            leaders: leaders.with_patience(Duration::ZERO),
            attempts: client.failures().attempts(format!("take or renew the Lease {}", config.name)),
            terms: client.failures().attempts(format!("keep the Lease {}", config.name)).with_expiry(3 * STABLE_TERM),
            client,
            unlimited,
            config,
            random,
            origin: Instant::now(),
            observed: Observed::default(),
            floor: 0,
            stalls: 0,
            must_yield: false,
            host,
        }
    }

    /// Returns the identity that the Lease has while this process leads.
    pub fn identity(&self) -> &str {
        &self.config.identity
    }

    /// Leads until `lead` completes or leadership is lost.
    pub(crate) fn hold<'a>(&'a mut self, held: HeldLease, lead: Lead<'a>) -> BoxFuture<'a, TermEnd> {
        Box::pin(self.hold_inner(held, lead))
    }

    async fn hold_inner(&mut self, mut held: HeldLease, lead: Lead<'_>) -> TermEnd {
        let believing = LeadershipGuard::begin(&self.config, &held);
        // Only a leader whose late effects are refused may hand over while some of its work is stuck.
        if self.config.takeover.is_some() {
            held.client = held.client.with_watchdog(&Watchdog::default());
        }
        let term = Term {
            client: held.client.clone(),
            fence: held.fence.clone(),
            revision: revision_of(held.lease.resource_version()),
        };
        let elected = Instant::now();
        let ended = {
            let mut leading = lead(term);
            tokio::select! {
                biased;
                end = self.keep(&mut held) => end,
                () = &mut leading => TermEnd::Finished,
            }
        };
        drop(believing);
        self.floor = self.floor.max(held.fence.transitions.saturating_add(1));
        if ended == TermEnd::Finished && elected.elapsed() < STABLE_TERM {
            self.terms.failed("", &"the work of its leader keeps ending early; look for panics in this server's log");
        }
        if ended == TermEnd::Lost {
            let advice = "check the load, disks and network of the servers";
            tracing::warn!(lease = self.config.name, "lost the leader lease; if this repeats, {advice}");
            self.terms.failed("", &format!("it is lost again and again; {advice}"));
        } else if let Ok(Err(error)) = timeout(RELEASE_TIMEOUT, self.release(held)).await {
            tracing::debug!(lease = self.config.name, %error, "cannot release the leader lease");
        }
        ended
    }

    /// Waits until this process leads.
    pub(crate) fn acquire(&mut self) -> BoxFuture<'_, HeldLease> {
        Box::pin(self.acquire_inner())
    }

    async fn acquire_inner(&mut self) -> HeldLease {
        let takeover = self.config.takeover.clone();
        let unchanging = Live::default();
        loop {
            let changed = takeover.as_ref().unwrap_or(&unchanging).changed();
            self.refresh();
            let attempt = self.try_acquire().await;
            let has_failed = attempt.is_err();
            self.attempts.record(&attempt);
            self.report_resignations(self.observed.lease.as_ref());
            match attempt {
                Ok(Some(held)) => {
                    (self.config.sole, self.host) = (false, None);
                    return held;
                }
                Err(error) if error.is_stale_fence() => {
                    sometimes!("election with a used up epoch");
                    // The refusal does not contain the newest epoch. Doubling finds a higher one within a few attempts.
                    let tried = self.observed.lease.as_ref().map_or(0, transitions);
                    self.floor = self.floor.max(tried).saturating_add(1).saturating_mul(2);
                }
                Ok(None) | Err(_) => {}
            }
            let left = match decide(&self.observed, self.origin.elapsed(), wall(), &self.config, self.floor) {
                _ if has_failed && !self.observed.gone_hosts.is_empty() => {
                    TAKEOVER_RETRY_DELAY + self.random.jitter(TAKEOVER_RETRY_DELAY)
                }
                // client-go sleeps past the expiry, which leaves the cluster without a leader for up to 4.4 s more.
                Action::Wait(left) => left,
                Action::Create(_) | Action::Take(_) => self.config.timing.retry_period * 3,
            };
            tokio::select! {
                biased;
                () = changed => {}
                _ = timeout(left, self.pause()) => {}
            }
        }
    }

    fn report_resignations(&self, lease: Option<&Lease>) {
        let is_repeated = lease.map_or(0, resignation::stalled_terms) > 1;
        self.leaders.record_for("", is_repeated.then_some("its leaders keep resigning; check their load and logs"));
    }

    /// Applies the current state of the [`Takeover`].
    fn refresh(&mut self) {
        if let Some(Takeover { timing, mut silent_hosts, .. }) = self.config.takeover.as_ref().map(Live::get) {
            silent_hosts.extend(self.host.clone());
            (self.config.timing, self.observed.gone_hosts) = (timing, silent_hosts);
        }
    }

    async fn try_acquire(&mut self) -> Result<Option<HeldLease>, Error> {
        let read = match self.client.get::<Lease>(&self.config.namespace, &self.config.name).await {
            Ok(lease) => Some(lease),
            Err(error) if error.is_not_found() => None,
            Err(error) => return Err(error),
        };
        // Recorded only once the response has arrived: noticing a change late only makes this process wait longer.
        self.observed.see(read, self.origin.elapsed());
        if self.must_yield && self.release_late_renewal().await? {
            return Ok(None);
        }
        let action = decide(&self.observed, self.origin.elapsed(), wall(), &self.config, self.floor);
        let (lease, create) = match action {
            Action::Create(lease) => (lease, true),
            Action::Take(lease) => (lease, false),
            Action::Wait(_) => return Ok(None),
        };
        if self.stalls > 0 && self.client.servers().may_have_several() {
            // If another candidate takes the Lease meanwhile, the write below conflicts.
            sometimes!("a candidate that has stalled yields");
            self.give_head_start(self.stalls).await;
        }
        let fence = Fence {
            namespace: self.config.namespace.clone(),
            name: self.config.name.clone(),
            transitions: transitions(&lease),
        };
        // The deadline counts from before the request, because the API server may apply it at any time after that.
        let belief = Arc::new(LeaderDeadline::new(Instant::now() + self.config.timing.renew_deadline));
        let client = self.client.with_leader_deadline(&fence, belief.clone());
        let lease = if create { client.create(&lease).await? } else { client.update(&lease).await? };
        if !belief.holds() {
            sometimes!("election answered too late");
            return Ok(None);
        }
        self.observed.see(Some(lease.clone()), self.origin.elapsed());
        let client = self.unlimited.with_leader_deadline(&fence, belief.clone());
        Ok(Some(HeldLease { lease, fence, belief, client }))
    }

    async fn give_head_start(&self, stalls: u32) {
        let poll_interval = self.config.timing.retry_period * (10 + JITTER_TENTHS) / 10;
        sleep(head_start(&self.observed, stalls, poll_interval)).await;
    }

    /// Releases the Lease of a lost term if a late renewal has kept it from the others, and returns whether it did.
    async fn release_late_renewal(&mut self) -> Result<bool, Error> {
        let lease = self.observed.own_unexpired_lease(self.origin.elapsed(), &self.config);
        let Some(lease) = lease.map(|lease| released(lease, &self.config, wall())) else {
            self.must_yield = false;
            return Ok(false);
        };
        sometimes!("a leader that renewed too late releases its lease");
        let lease = self.client.update(&lease).await?;
        self.observed.see(Some(lease), self.origin.elapsed());
        self.must_yield = false;
        self.give_head_start(1).await;
        Ok(true)
    }

    /// Renews the lease until leadership is lost, or the work has stalled.
    fn keep<'a>(&'a mut self, held: &'a mut HeldLease) -> BoxFuture<'a, TermEnd> {
        Box::pin(self.keep_inner(held))
    }

    async fn keep_inner(&mut self, held: &mut HeldLease) -> TermEnd {
        let mut checks = resignation::Checks::default();
        let mut checked = Instant::now();
        let elected = checked;
        let pace =
            self.client.failures().attempts(format!("run {} in time", self.config.name)).with_patience(Duration::ZERO);
        loop {
            self.refresh();
            let until = held.belief.until();
            // If a renewal took long, the next one has to come earlier.
            let wait = self.config.timing.retry_period.min((until - Instant::now()) / 2);
            sleep(wait).await;
            if let Some(watchdog) = held.client.watchdog().filter(|_| checked.elapsed() >= resignation::CHECK_INTERVAL)
            {
                checked = Instant::now();
                let stall = watchdog.check().or_else(|| self.slow_network());
                let must_resign = checks.must_resign(stall.as_ref().map_or(0, |it| it.missed), &mut held.lease);
                self.report_resignations(Some(&held.lease));
                if must_resign {
                    sometimes!("a stalled leader resigns");
                    let stalled = stall.map(|it| it.name);
                    tracing::warn!(
                        lease = self.config.name,
                        stalled,
                        "giving up the leader lease for lack of progress"
                    );
                    self.stalls = self.stalls.saturating_add(1);
                    return TermEnd::Stalled;
                }
                if checks.is_healthy() {
                    self.stalls = 0;
                }
                if !checks.is_slow() {
                    pace.succeeded("");
                } else if let Some(stall) = stall {
                    pace.failed("", &format!("{} is slow or stuck; check the load of the servers", stall.name));
                }
            }
            forget_early_takeovers(&mut held.lease, elected.elapsed());
            if elected.elapsed() >= STABLE_TERM {
                self.terms.succeeded("");
            }
            match timeout(until - Instant::now(), self.renew(held)).await {
                Ok(Ok(began)) => held.belief.set(began + self.config.timing.renew_deadline),
                Ok(Err(Lost)) => {
                    sometimes!("leader finds its lease taken");
                    return TermEnd::Lost;
                }
                Err(_) => {
                    sometimes!("leader could not renew in time");
                    return TermEnd::Lost;
                }
            }
        }
    }

    /// Returns a late check while this host is far from the others.
    fn slow_network(&self) -> Option<Stall> {
        let is_far = self.config.takeover.as_ref()?.get().is_far;
        is_far.then(|| Stall { name: "the network to the other servers".to_owned(), missed: 1 })
    }

    /// Renews the lease once, with as many attempts as needed. Returns the start time of the successful attempt.
    async fn renew(&mut self, held: &mut HeldLease) -> Result<Instant, Lost> {
        let client = self.client.with_leader_deadline(&held.fence, held.belief.clone());
        loop {
            let began = Instant::now();
            match client.update(&renewed(&held.lease, &self.config, wall())).await {
                Ok(lease) => {
                    self.observed.see(Some(lease.clone()), self.origin.elapsed());
                    held.lease = lease;
                    self.attempts.succeeded("");
                    return Ok(began);
                }
                Err(error) if error.is_stale_fence() => return Err(Lost),
                Err(error) => self.attempts.failed("", &error),
            }
            // Another process may have taken the Lease, or it has changed, perhaps by a renewal whose response was
            // lost.
            match client.get::<Lease>(&self.config.namespace, &self.config.name).await {
                Ok(lease) => {
                    self.observed.see(Some(lease.clone()), self.origin.elapsed());
                    if !is_held(&lease, &self.config, &held.fence) {
                        return Err(Lost);
                    }
                    let changed = lease.resource_version() != held.lease.resource_version();
                    held.lease = lease;
                    if changed {
                        continue;
                    }
                }
                Err(error) if error.is_not_found() => {
                    self.observed.see(None, self.origin.elapsed());
                    return Err(Lost);
                }
                Err(error) => self.attempts.failed("", &error),
            }
            sleep(self.config.timing.retry_period).await;
        }
    }

    /// Releases the Lease, unless another process has taken it.
    async fn release(&mut self, held: HeldLease) -> Result<(), Error> {
        let client = self.client.with_fence(held.fence.clone());
        let mut lease = held.lease;
        match client.update(&released(&lease, &self.config, wall())).await {
            // A renewal that was in flight when the term ended may still have been applied.
            Err(error) if error.is_conflict() => {
                lease = client.get(&self.config.namespace, &self.config.name).await?;
                if is_held(&lease, &self.config, &held.fence) {
                    lease = client.update(&released(&lease, &self.config, wall())).await?;
                }
            }
            updated => lease = updated?,
        }
        self.observed.see(Some(lease), self.origin.elapsed());
        Ok(())
    }

    /// Waits after a term. That gives other candidates a chance, and prevents a busy loop if the work fails at once.
    pub(crate) async fn step_back(&mut self, end: TermEnd) {
        if end == TermEnd::Lost && self.config.takeover.is_some() && self.client.servers().may_have_several() {
            // The others wait for the Lease to expire, so a sick server would always retake it before them.
            self.must_yield = true;
            sleep(self.config.timing.duration.saturating_sub(self.config.timing.renew_deadline)).await;
        }
        self.pause().await;
    }

    /// Waits between two attempts to lead.
    async fn pause(&mut self) {
        let period = self.config.timing.retry_period;
        sleep(period + self.random.jitter(period * JITTER_TENTHS / 10)).await;
    }
}

/// Guard for a term of leadership. Dropping it ends the term, even if the leader panics: from then on no clone of the
/// term's client writes.
struct LeadershipGuard {
    belief: Arc<LeaderDeadline>,
    lease: String,
    identity: String,
    transitions: i64,
}

impl LeadershipGuard {
    fn begin(config: &LeaseConfig, held: &HeldLease) -> Self {
        let lease = format!("{}/{}", config.namespace, config.name);
        let (belief, transitions) = (held.belief.clone(), held.fence.transitions.into());
        mark::elected(&lease, &config.identity, transitions);
        Self { belief, lease, identity: config.identity.clone(), transitions }
    }
}

impl Drop for LeadershipGuard {
    fn drop(&mut self) {
        self.belief.set(Instant::now());
        mark::unelected(&self.lease, &self.identity, self.transitions);
    }
}

/// Error of a renewal when another process has taken the lease.
struct Lost;
