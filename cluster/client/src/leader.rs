//! Leader election on a Lease (coordination.k8s.io/v1), as client-go does it.
//!
//! ```text
//! candidate ──not held, or not changed for its duration──▶ take it, in a new epoch ──▶ lead() runs
//!     ▲                                                                                  │ renewals every 2 s
//!     └──────── lead() is dropped at once ◀── not renewed for 10 s, or taken ◀───────────┘
//! ```
//!
//! With a [`Seat`], a candidate does not wait for a holder that is down. If the holder is only partitioned, both
//! processes act as leader for a while, and the second invariant keeps that safe. Such a leader also reports the
//! progress of its loops, and hands over when its server names a successor.
//!
//! **Invariant:** otherwise, of two processes whose clock rates differ by at most 10 %, at most one believes that it
//! leads. Leadership lasts 10 s from *before* the request that renewed it; a candidate takes the lease only 15 s
//! *after* it saw that renewal (`terms_of_leadership_never_overlap`).
//!
//! **Invariant:** a process writes nothing after its leadership expires, and its writes still in flight are refused
//! once the next leader is elected: the write that takes the Lease also raises the epoch.

mod seat;
mod session;

pub use seat::{Placement, Seat, Standing, Takeover};
pub use session::LeaderHandle;

use crate::client::Client;
use crate::clock::wall;
use crate::election::{Action, Observed, decide, is_held, released, renewed, reserved, transitions};
use crate::error::Error;
use crate::fence::{Fence, LeaderDeadline};
use crate::informer::Informers;
use crate::watchdog::Watchdog;
use crate::wire::revision_of;
use api::ObjectExt;
use api::coordination::v1::Lease;
use mark::sometimes;
use rt::random::Random;
use rt::task::BoxFuture;
use rt::time::{Instant, sleep, timeout};
use std::sync::Arc;
use std::time::Duration;

/// Timeout of one request for the Lease. Several fit into the renew deadline.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Attempts per request: only one, because each further attempt needs a new decision.
const ATTEMPTS: u32 = 1;
/// Timeout for releasing the Lease. The next leader does not depend on the release.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
/// Minimum interval between checks of a leader's loops.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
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
    /// Lets this process take the Lease early, and hand it over.
    pub seat: Option<Seat>,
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

impl LeaseConfig {
    /// Creates a configuration with the default durations of Kubernetes.
    pub fn new(namespace: &str, name: &str, identity: &str) -> Self {
        Self {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            identity: identity.to_owned(),
            timing: LeaseTiming::default(),
            seat: None,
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
    /// Client for the Lease, with connections of its own.
    client: Client,
    /// That of the configuration, or one that no server knows.
    seat: Seat,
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
    attempts: telemetry::Attempts,
    /// Records the end of each term, and each term that lasts.
    terms: telemetry::Attempts,
}

/// A lease that this process holds.
pub(crate) struct HeldLease {
    lease: Lease,
    fence: Fence,
    belief: Arc<LeaderDeadline>,
    client: Client,
}

/// The reason why a term has ended.
#[derive(PartialEq, Eq)]
enum TermEnd {
    Finished,
    Lost,
    /// The server has named this successor.
    HandedOver(String),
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
        let client = unlimited.with_own_connections();
        Self {
            seat: config.seat.clone().unwrap_or_default(),
            attempts: client.failures().attempts(format!("take or renew the Lease {}", config.name)),
            terms: client.failures().attempts(format!("keep the Lease {}", config.name)).with_expiry(3 * STABLE_TERM),
            client,
            unlimited,
            config,
            random,
            origin: Instant::now(),
            observed: Observed::default(),
            floor: 0,
            host,
        }
    }

    /// Returns the identity that the Lease has while this process leads.
    pub fn identity(&self) -> &str {
        &self.config.identity
    }

    /// Leads until `lead` completes or leadership is lost.
    pub(crate) fn hold<'a>(&'a mut self, held: HeldLease, lead: Lead<'a>) -> BoxFuture<'a, ()> {
        Box::pin(self.hold_inner(held, lead))
    }

    async fn hold_inner(&mut self, mut held: HeldLease, lead: Lead<'_>) {
        let believing = LeadershipGuard::begin(&self.config, &held);
        // Only a leader whose late effects are refused may hand over while some of its work is stuck.
        if self.config.seat.is_some() {
            held.client = held.client.with_watchdog(&Watchdog::default());
        }
        let term = Term {
            client: held.client.clone(),
            fence: held.fence.clone(),
            revision: revision_of(held.lease.resource_version()),
        };
        let (elected, seat) = (Instant::now(), self.seat.clone());
        self.report(|standing| standing.leads = true);
        let ended = {
            let mut leading = lead(term);
            tokio::select! {
                biased;
                () = self.keep(&mut held) => TermEnd::Lost,
                host = successor(&seat) => TermEnd::HandedOver(host),
                () = &mut leading => TermEnd::Finished,
            }
        };
        drop(believing);
        self.floor = self.floor.max(held.fence.transitions.saturating_add(1));
        match &ended {
            TermEnd::Lost => {
                let advice = "check the load, disks and network of the servers";
                tracing::warn!(lease = self.config.name, "lost the leader lease; if this repeats, {advice}");
                self.terms.failed("", &format!("it is lost again and again; {advice}"));
            }
            TermEnd::Finished => {
                if elected.elapsed() < STABLE_TERM {
                    let problem = "the work of its leader keeps ending early; look for panics in this server's log";
                    self.terms.failed("", &problem);
                }
                self.release(held, None).await;
            }
            TermEnd::HandedOver(host) => {
                sometimes!("a stalled leader resigns");
                self.release(held, Some(host)).await;
            }
        }
        let failures = u32::from(ended != TermEnd::Finished);
        self.report(|it| *it = Standing { failures: it.failures.wrapping_add(failures), ..Standing::default() });
    }

    fn report(&self, change: impl FnOnce(&mut Standing)) {
        let mut standing = self.seat.standing.get();
        change(&mut standing);
        self.seat.standing.set(standing);
    }

    /// Returns the client for one request for the Lease.
    fn client(&self) -> Client {
        let limit = REQUEST_TIMEOUT + self.seat.takeover.get().stretch;
        self.client.with_limits(limit.min(self.config.timing.renew_deadline), ATTEMPTS)
    }

    /// Waits until this process leads.
    pub(crate) fn acquire(&mut self) -> BoxFuture<'_, HeldLease> {
        Box::pin(self.acquire_inner())
    }

    async fn acquire_inner(&mut self) -> HeldLease {
        let seat = self.seat.clone();
        loop {
            let changed = (seat.takeover.changed(), seat.placement.changed());
            self.refresh();
            let attempt = self.try_acquire().await;
            let has_failed = attempt.is_err();
            self.attempts.record(&attempt);
            self.report(|it| *it = Standing { failures: it.failures, is_failing: has_failed, ..Standing::default() });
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
                () = changed.0 => {}
                () = changed.1 => {}
                _ = timeout(left, self.pause()) => {}
            }
        }
    }

    /// Applies the current state of the [`Takeover`].
    fn refresh(&mut self) {
        if self.config.seat.is_some() {
            let Takeover { mut timing, stretch, mut silent_hosts } = self.seat.takeover.get();
            silent_hosts.extend(self.host.clone());
            timing.duration += stretch;
            timing.renew_deadline += stretch;
            (self.config.timing, self.observed.gone_hosts) = (timing, silent_hosts);
            self.observed.is_joining = self.seat.is_joining.get();
        }
    }

    async fn try_acquire(&mut self) -> Result<Option<HeldLease>, Error> {
        let read = match self.client().get::<Lease>(&self.config.namespace, &self.config.name).await {
            Ok(lease) => Some(lease),
            Err(error) if error.is_not_found() => None,
            Err(error) => return Err(error),
        };
        // Recorded only once the response has arrived: noticing a change late only makes this process wait longer.
        self.observed.see(read, self.origin.elapsed());
        let action = decide(&self.observed, self.origin.elapsed(), wall(), &self.config, self.floor);
        let (lease, create) = match action {
            Action::Create(lease) => (lease, true),
            Action::Take(lease) => (lease, false),
            Action::Wait(_) => return Ok(None),
        };
        if let Some(host) = self.seat.placement.get().preferred.filter(|_| !self.observed.is_urgent())
            && let Some(free) = &self.observed.lease
        {
            sometimes!("a candidate passes a free lease to a better one");
            let lease = self.client().update(&reserved(free, &host, &self.config, wall())).await?;
            self.observed.see(Some(lease), self.origin.elapsed());
            return Ok(None);
        }
        let fence = Fence {
            namespace: self.config.namespace.clone(),
            name: self.config.name.clone(),
            transitions: transitions(&lease),
        };
        // The deadline counts from before the request, because the API server may apply it at any time after that.
        let belief = Arc::new(LeaderDeadline::new(Instant::now() + self.config.timing.renew_deadline));
        let client = self.client().with_leader_deadline(&fence, belief.clone());
        let lease = if create { client.create(&lease).await? } else { client.update(&lease).await? };
        if !belief.holds() {
            sometimes!("election answered too late");
            return Ok(None);
        }
        self.observed.see(Some(lease.clone()), self.origin.elapsed());
        let client = self.unlimited.with_leader_deadline(&fence, belief.clone());
        Ok(Some(HeldLease { lease, fence, belief, client }))
    }

    /// Renews the lease until leadership is lost.
    fn keep<'a>(&'a mut self, held: &'a mut HeldLease) -> BoxFuture<'a, ()> {
        Box::pin(self.keep_inner(held))
    }

    async fn keep_inner(&mut self, held: &mut HeldLease) {
        let mut checked = Instant::now();
        let elected = checked;
        loop {
            let until = held.belief.until();
            // If a renewal took long, the next one has to come earlier.
            let wait = self.config.timing.retry_period.min((until - Instant::now()) / 2);
            sleep(wait).await;
            self.refresh();
            if let Some(watchdog) = held.client.watchdog().filter(|_| checked.elapsed() >= CHECK_INTERVAL) {
                checked = Instant::now();
                let stall = watchdog.check().map(|stall| (stall.name, CHECK_INTERVAL * stall.missed));
                self.report(|standing| standing.stall = stall);
            }
            if elected.elapsed() >= STABLE_TERM {
                self.terms.succeeded("");
            }
            match timeout(until - Instant::now(), self.renew(held)).await {
                Ok(Ok(began)) => held.belief.set(began + self.config.timing.renew_deadline),
                Ok(Err(Lost)) => {
                    sometimes!("leader finds its lease taken");
                    return;
                }
                Err(_) => {
                    sometimes!("leader could not renew in time");
                    return;
                }
            }
        }
    }

    /// Renews the lease once, with as many attempts as needed. Returns the start time of the successful attempt.
    async fn renew(&mut self, held: &mut HeldLease) -> Result<Instant, Lost> {
        loop {
            let client = self.client().with_leader_deadline(&held.fence, held.belief.clone());
            let (began, renewal) = (Instant::now(), renewed(&held.lease, &self.config, wall()));
            match client.update(&renewal).await {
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
                    if changed && held.lease.spec == renewal.spec {
                        return Ok(began);
                    }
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

    /// Releases the Lease, or reserves it for a host, unless another process has taken it.
    async fn release(&mut self, held: HeldLease, successor: Option<&str>) {
        let (client, config) = (self.client().with_fence(held.fence.clone()), &self.config);
        let free = |lease: &Lease| match successor {
            Some(host) => reserved(lease, host, config, wall()),
            None => released(lease, config, wall()),
        };
        let release = async {
            match client.update(&free(&held.lease)).await {
                // A renewal that was in flight when the term ended may still have been applied.
                Err(error) if error.is_conflict() => {
                    let lease = client.get(&config.namespace, &config.name).await?;
                    if is_held(&lease, config, &held.fence) { client.update(&free(&lease)).await } else { Ok(lease) }
                }
                updated => updated,
            }
        };
        match timeout(RELEASE_TIMEOUT + self.seat.takeover.get().stretch, release).await {
            Ok(Ok(lease)) => self.observed.see(Some(lease), self.origin.elapsed()),
            Ok(Err(error)) => tracing::debug!(lease = self.config.name, %error, "cannot release the leader lease"),
            Err(_) => {}
        }
    }

    /// Waits between two attempts to lead. After a term, that prevents a busy loop if the work fails at once.
    pub(crate) async fn pause(&mut self) {
        let period = self.config.timing.retry_period;
        sleep(period + self.random.jitter(period * JITTER_TENTHS / 10)).await;
    }
}

/// Waits until the server names a successor.
async fn successor(seat: &Seat) -> String {
    loop {
        let changed = seat.placement.changed();
        if let Some(host) = seat.placement.get().successor {
            return host;
        }
        changed.await;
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
