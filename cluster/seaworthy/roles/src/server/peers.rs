//! Asks the other servers for their reports, each once a second.

use apiserver::{PACE_PATH, Pace};
use client::{Client, ClientConfig, JSON, Method};
use health::{Candidate, Clock, Peer, Report, SILENCE};
use rt::lock;
use rt::task::AbortOnDrop;
use rt::time::{Instant, sleep};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use store::roster::{MemberAddress, Roster};

/// Interval between requests to a server, and between checks of this one.
pub(super) const INTERVAL: Duration = Duration::from_secs(1);
/// Time for which a server must be late or silent before others report it: longer than its restart takes.
const ALARM_DELAY: Duration = Duration::from_secs(10);

/// The clock of a server's measurements. Clones share it.
#[derive(Clone)]
pub(super) struct SharedClock(Instant, Arc<Mutex<Clock>>);

impl SharedClock {
    pub(super) fn new() -> Self {
        Self(Instant::now(), Arc::default())
    }

    /// Returns the time of a tick, and the [pause](Clock::pause) before it.
    pub(super) fn tick(&self) -> (Duration, Duration) {
        let mut clock = lock(&self.1);
        (clock.tick(self.0.elapsed()), clock.pause())
    }

    pub(super) fn now(&self) -> Duration {
        lock(&self.1).at(self.0.elapsed())
    }
}

/// The other servers, by their IDs.
#[derive(Default)]
pub(super) struct Peers(BTreeMap<u64, Contact>);

struct Contact {
    address: MemberAddress,
    peer: Arc<Mutex<Peer<Pace>>>,
    _task: AbortOnDrop<()>,
}

impl Peers {
    /// Begins to ask the new members of a roster, and forgets those that have left.
    pub(super) fn follow(&mut self, roster: &Roster, own: u64, config: &ClientConfig, clock: &SharedClock) {
        self.0.retain(|id, it| roster.members.get(id).is_some_and(|entry| entry.address == it.address));
        for (id, entry) in roster.members.iter().filter(|(id, _)| own != 0 && **id != own) {
            self.0.entry(*id).or_insert_with(|| {
                let client =
                    Client::new(ClientConfig { endpoints: vec![entry.address.client.clone()], ..config.clone() });
                let peer = Arc::default();
                let task = rt::task::spawn("pace", ask_forever(client, Arc::clone(&peer), clock.clone()));
                Contact { address: entry.address.clone(), peer, _task: task.abort_on_drop() }
            });
        }
    }

    /// Returns the number of all servers, with this one.
    pub(super) fn servers(&self) -> usize {
        self.0.len() + 1
    }

    pub(super) fn name(&self, id: u64) -> Option<&str> {
        Some(&self.0.get(&id)?.address.name)
    }

    /// Returns the servers that respond, and report on a role.
    pub(super) fn candidates(&self, now: Duration, select: fn(&Pace) -> Option<Report>) -> Vec<Candidate> {
        self.0.iter().filter_map(|(id, it)| lock(&it.peer).candidate(*id, now, select)).collect()
    }

    /// Returns the lasting problem of each server that has one, by its ID. Only a punctual server calls others late.
    pub(super) fn problems(&self, now: Duration, is_punctual: bool) -> BTreeMap<u64, &'static str> {
        let problem = |peer: &Peer<Pace>| match peer.reply(now) {
            None => (peer.round_trip.delay(now) >= ALARM_DELAY).then_some("its API or its timers do not respond"),
            Some(pace) => {
                let is_late = pace.api.is_some_and(|it| it.late_for >= ALARM_DELAY);
                (is_late && is_punctual).then_some("it makes no progress, or too little")
            }
        };
        self.0.iter().filter_map(|(id, it)| Some((*id, problem(&lock(&it.peer))?))).collect()
    }
}

async fn ask_forever(client: Client, peer: Arc<Mutex<Peer<Pace>>>, clock: SharedClock) {
    let mut checks = None;
    loop {
        let (sent, next) = (clock.now(), sleep(INTERVAL));
        // The timeout grows with the silence, because a first request over a slow link takes three round trips.
        let timeout = {
            let round_trip = &mut lock(&peer).round_trip;
            round_trip.begin(sent);
            (SILENCE + round_trip.delay(sent)).min(ALARM_DELAY)
        };
        let response = client.with_limits(timeout, 1).request(Method::GET, PACE_PATH, JSON, <_>::default()).await;
        let pace = response.ok().and_then(|it| serde_json::from_slice::<Pace>(&it.success().ok()?).ok());
        // A server whose timers stand still repeats its last report.
        if let Some(pace) = pace.filter(|pace| checks.replace(pace.checks) != Some(pace.checks)) {
            lock(&peer).replied(pace, sent, clock.now());
        }
        next.await;
    }
}
