//! A strict model of the parts of AWS that a cluster uses.
//!
//! ```text
//! controller ─▶ Client (dyn Cloud) ─▶ Model ─▶ ledger ─▶ hosts and disks of a trial, checkers
//!                                       ▲
//!                               time and faults
//! ```
//!
//! The [`Model`] is a state machine without tasks or a clock. It refuses requests as AWS documents, with the same error
//! codes, and changes take time. It has no IAM policy: a change to another cluster's resource succeeds and is recorded,
//! so that checkers test the controllers and not the policy.

mod balancers;
mod calls;
mod client;
mod fault;
mod ledger;
mod machines;
mod security_groups;
mod strangers;
mod volumes;

pub use client::Client;
pub use fault::Fault;
pub use ledger::{Entry, Event, Kind};

use cloud::{Balancer, Group, Instance, InstanceType, LaunchFailure, Modification, NewBalancer, NewVolume};
use cloud::{SecurityGroup, TargetGroup, Volume};
use rt::random::Random;
use rt::time::Timestamp;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

/// Maximum staleness of a response. AWS promises no bound, and advises retrying for up to five minutes.
pub const MAX_LAG: Duration = Duration::from_secs(300);

const DAY_SECONDS: u64 = 24 * 3600;

/// One region of one account.
pub struct Model {
    pub settings: Settings,
    cluster: String,
    now: Timestamp,
    random: Random,
    resources: Arc<Resources>,
    /// Earlier states with the time until which each held, oldest first.
    history: VecDeque<(Timestamp, Arc<Resources>)>,
    /// Transitions by their time and order of scheduling.
    timers: BTreeMap<(Timestamp, u64), Transition>,
    serial: u64,
    faults: Vec<Fault>,
    ledger: Vec<Entry>,
    limits: calls::Limits,
    hidden: Hidden,
    naming: Option<Naming>,
}

/// The quotas of the account, and the delays of its load balancers.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// Maximum total vCPUs of all non-terminated instances, across all groups.
    pub max_vcpus: u32,
    /// Maximum number of targets per load balancer, including draining ones.
    pub max_targets: usize,
    /// Time for which a deregistered target still gets new connections.
    pub linger_seconds: u64,
    /// Time for which a deregistered target of a Service is listed.
    pub draining_seconds: u64,
    /// Deregistration delay of the target groups attached to an Auto Scaling group. The group postpones terminating an
    /// instance for this long.
    pub group_delay_seconds: u64,
}

impl Default for Settings {
    /// Uses AWS's defaults, the two-minute linger time that AWS users have measured, and the Terraform module's
    /// deregistration delay.
    fn default() -> Self {
        Self {
            max_vcpus: u32::MAX,
            max_targets: 500,
            linger_seconds: 120,
            draining_seconds: 300,
            group_delay_seconds: 120,
        }
    }
}

type Transition = Box<dyn FnOnce(&mut Model) + Send>;
type Naming = Box<dyn FnMut(&Group) -> String + Send>;

/// The resources of all clusters in the account, by ID or name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Resources {
    pub instances: BTreeMap<String, Instance>,
    pub groups: BTreeMap<String, Group>,
    /// Launch failures by group name.
    pub launch_failures: BTreeMap<String, LaunchFailure>,
    pub volumes: BTreeMap<String, Volume>,
    /// Modifications by volume ID.
    pub modifications: BTreeMap<String, Modification>,
    pub balancers: BTreeMap<String, Balancer>,
    pub target_groups: BTreeMap<String, TargetGroup>,
    pub security_groups: BTreeMap<String, SecurityGroup>,
}

/// State that no listing shows.
#[derive(Default)]
struct Hidden {
    instance_types: BTreeMap<String, InstanceType>,
    spot_notices: BTreeMap<String, Timestamp>,
    /// The time at which each group's current run of failed launches began.
    failing: BTreeMap<String, Timestamp>,
    /// Time at which new connections stop, by target group or Auto Scaling group and by deregistered instance.
    lingering: BTreeMap<(String, String), Timestamp>,
    /// Groups that have a scaling activity scheduled.
    scaling: BTreeSet<String>,
    /// The request and the volume of each idempotency token.
    tokens: BTreeMap<String, (NewVolume, String)>,
    /// Sequence number of each volume's latest attach or detach request. Transitions of earlier requests are ignored.
    attachment_requests: BTreeMap<String, u64>,
    /// Instances and device names of stuck attachments. The names stay unusable.
    lost_devices: BTreeSet<(String, String)>,
    /// Number of modifications of each volume in the last 24 hours.
    recent_modifications: BTreeMap<String, usize>,
    /// The settings of each balancer, until its network interfaces are released.
    interfaces: BTreeMap<String, NewBalancer>,
}

/// AWS's code and message for a refused request.
struct Refusal(&'static str, String);

fn require(condition: bool, code: &'static str, message: &str) -> Result<(), Refusal> {
    if condition { Ok(()) } else { Err(Refusal(code, message.to_owned())) }
}

fn find<'a, T>(resources: &'a BTreeMap<String, T>, id: &str, code: &'static str) -> Result<&'a T, Refusal> {
    resources.get(id).ok_or_else(|| Refusal(code, format!("'{id}' not found")))
}

/// Changes a resource, unless it is gone.
fn update<T>(resources: &mut BTreeMap<String, T>, id: &str, change: impl FnOnce(&mut T)) {
    if let Some(resource) = resources.get_mut(id) {
        change(resource);
    }
}

fn later(time: Timestamp, by: Duration) -> Timestamp {
    Timestamp { unix_ns: time.unix_ns.saturating_add(i64::try_from(by.as_nanos()).unwrap_or(i64::MAX)) }
}

impl Model {
    /// Creates an empty account whose callers belong to `cluster`.
    pub fn new(cluster: &str, seed: u64, now: Timestamp) -> Self {
        Self {
            settings: Settings::default(),
            cluster: cluster.to_owned(),
            now,
            random: Random::from_seed(seed),
            resources: Arc::default(),
            history: VecDeque::new(),
            timers: BTreeMap::new(),
            serial: 0,
            faults: Vec::new(),
            ledger: Vec::new(),
            limits: calls::Limits::default(),
            hidden: Hidden::default(),
            naming: None,
        }
    }

    /// Applies every transition that is due by `now`. Pass the true time, not a host's clock reading.
    pub fn advance(&mut self, now: Timestamp) {
        while let Some(timer) = self.timers.first_entry().filter(|timer| timer.key().0 <= now) {
            let ((at, _), transition) = timer.remove_entry();
            self.now = at;
            transition(self);
        }
        self.now = self.now.max(now);
        while self.history.front().is_some_and(|(until, _)| later(*until, MAX_LAG) < self.now) {
            self.history.pop_front();
        }
    }

    /// Returns the model's time.
    pub fn now(&self) -> Timestamp {
        self.now
    }

    /// Returns the present state, which listings may not show yet.
    pub fn truth(&self) -> &Resources {
        &self.resources
    }

    /// Returns everything that has happened, in order. Entries are only appended.
    pub fn ledger(&self) -> &[Entry] {
        &self.ledger
    }

    /// Returns mutable access to the resources, and saves their previous state for stale responses.
    fn edit(&mut self) -> &mut Resources {
        if self.history.back().is_none_or(|(until, _)| *until < self.now) {
            self.history.push_back((self.now, self.resources.clone()));
        }
        Arc::make_mut(&mut self.resources)
    }

    /// Schedules a transition after a random number of seconds.
    fn after(&mut self, seconds: Range<u64>, transition: impl FnOnce(&mut Self) + Send + 'static) {
        let delay = Duration::from_millis(self.random.range(seconds.start * 1000..seconds.end * 1000));
        let key = (later(self.now, delay), self.next_serial());
        self.timers.insert(key, Box::new(transition));
    }

    /// Schedules a transition that is postponed for as long as its zone is down.
    fn in_zone_after(&mut self, zone: String, seconds: Range<u64>, transition: Transition) {
        self.after(seconds, |model| {
            if model.is_lost(&zone) { model.in_zone_after(zone, 2..5, transition) } else { transition(model) }
        });
    }

    fn next_serial(&mut self) -> u64 {
        self.serial += 1;
        self.serial
    }

    /// Returns a random ID, so that the order of IDs is unrelated to age.
    fn new_id(&mut self, prefix: &str) -> String {
        format!("{prefix}-0{:016x}", self.random.next_u64())
    }

    fn record(&mut self, event: Event) {
        self.ledger.push(Entry { at: self.now, event });
    }
}

impl std::fmt::Debug for Model {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Model")
            .field("resources", &self.resources)
            .field("faults", &self.faults)
            .finish_non_exhaustive()
    }
}
