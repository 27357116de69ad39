//! Servers that measure, report and decide, over links that delay or lose their reports.

use health::{Candidate, Judge, Peer, Report, Role, View, of_majority};
use std::time::Duration;

pub const TICK: Duration = Duration::from_millis(500);
pub const MAX_SERVERS: usize = 7;

/// The state of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Healthy,
    /// Its work takes 0.05 s, and stalls for 0.5 s every ten seconds.
    Mild,
    /// Its work takes from 1.5 to 3 s.
    Slow,
    /// Its work never ends.
    Stalled,
    /// It looks healthy, but stalls whenever it holds the role.
    Hung,
}

/// The state of a link in one direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Link {
    /// It adds 0.2 s.
    Near,
    /// It adds 1 s.
    Far,
    Cut,
}

pub const STATES: [State; 5] = [State::Healthy, State::Mild, State::Slow, State::Stalled, State::Hung];
pub const LINKS: [Link; 3] = [Link::Near, Link::Far, Link::Cut];

/// The faults of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Faults {
    pub states: Vec<State>,
    /// By sender, and then by recipient.
    pub links: Vec<Vec<Link>>,
}

impl Faults {
    pub fn equal(servers: usize, state: State) -> Self {
        Self { states: vec![state; servers], links: vec![vec![Link::Near; servers]; servers] }
    }

    pub fn round_trip(&self, one: usize, other: usize) -> Option<Duration> {
        let delay = |link| match link {
            Link::Near => Some(Duration::from_millis(200)),
            Link::Far => Some(Duration::from_secs(1)),
            Link::Cut => None,
        };
        if one == other {
            Some(Duration::ZERO)
        } else {
            Some(delay(self.links[one][other])? + delay(self.links[other][one])?)
        }
    }

    /// Returns the round trip in which a server reaches a majority, if it does.
    pub fn distance(&self, server: usize) -> Option<Duration> {
        let servers = self.states.len();
        of_majority((0..servers).filter_map(|other| self.round_trip(server, other)), servers)
    }
}

#[derive(Clone)]
struct Server {
    judge: Judge,
    peers: [Peer<Report>; MAX_SERVERS],
    /// The replies on their way to this server: the report, and the times of the request and of the arrival.
    replies: [Option<(Report, Duration, Duration)>; MAX_SERVERS],
    delay: Duration,
}

/// A cluster with one role.
#[derive(Clone)]
pub struct World {
    pub role: Role,
    pub now: Duration,
    pub holder: usize,
    /// Number of times that the rule has moved the role, or has withdrawn a server from the API.
    pub moves: u32,
    pub is_withdrawn: [bool; MAX_SERVERS],
    faults: Faults,
    distances: Vec<Option<Duration>>,
    servers: Vec<Server>,
}

impl World {
    /// Returns a cluster that has been healthy for a while.
    pub fn new(role: Role, servers: usize) -> Self {
        let server =
            Server { judge: Judge::new(role), peers: <_>::default(), replies: <_>::default(), delay: Duration::ZERO };
        let mut world = Self {
            role,
            now: Duration::ZERO,
            holder: 0,
            moves: 0,
            is_withdrawn: <_>::default(),
            faults: Faults::equal(servers, State::Healthy),
            distances: vec![Some(Duration::ZERO); servers],
            servers: vec![server; servers],
        };
        world.run(Duration::from_secs(6));
        world
    }

    pub fn inject(&mut self, faults: &Faults) {
        self.distances = (0..faults.states.len()).map(|server| faults.distance(server)).collect();
        self.faults.clone_from(faults);
    }

    /// Lets a server fail in the role now, as if it had lost it.
    pub fn fail(&mut self, server: usize) {
        self.servers[server].judge.failed();
    }

    pub fn run(&mut self, time: Duration) {
        (0..time.div_duration_f64(TICK) as u32).for_each(|_| self.tick());
    }

    pub fn tick(&mut self) {
        self.now += TICK;
        // The election of Raft, or the expiry of a Lease, is no move of the rule.
        if self.distances[self.holder].is_none() {
            self.holder = self.distances.iter().position(Option::is_some).unwrap_or(self.holder);
        }
        (0..self.servers.len()).for_each(|server| self.exchange(server));
        (0..self.servers.len()).for_each(|server| self.decide(server));
    }

    /// Receives the replies that are due, and asks again.
    fn exchange(&mut self, id: usize) {
        for other in (0..self.servers.len()).filter(|other| *other != id) {
            let report = self.servers[other].judge.report();
            let Server { peers, replies, .. } = &mut self.servers[id];
            if let Some((report, sent, arrived)) = replies[other].take_if(|reply| reply.2 <= self.now) {
                peers[other].replied(report, sent, arrived);
            }
            if replies[other].is_none() {
                peers[other].round_trip.begin(self.now);
                replies[other] = self.faults.round_trip(id, other).map(|time| (report, self.now, self.now + time));
            }
        }
    }

    fn decide(&mut self, id: usize) {
        let (now, servers) = (self.now, self.servers.len());
        let is_holder = self.role == Role::API || self.holder == id;
        let delay = self.delay(id, is_holder);
        let server = &mut self.servers[id];
        let (mut candidates, mut count) = ([Candidate::default(); MAX_SERVERS], 0);
        for (other, peer) in (0..).zip(&server.peers[..servers]) {
            if let Some(candidate) = peer.candidate(other, now, |report| Some(*report)) {
                candidates[count] = candidate;
                count += 1;
            }
        }
        let verdict = server
            .judge
            .step(now, View { delay, pause: Duration::ZERO, is_holder, candidates: &candidates[..count], servers });
        if self.role == Role::API {
            let is_withdrawn = verdict.better.is_some() || verdict.is_cut_off;
            self.moves += u32::from(is_withdrawn && !self.is_withdrawn[id]);
            self.is_withdrawn[id] = is_withdrawn;
        } else if let Some(better) = verdict.better.filter(|_| is_holder) {
            server.judge.failed();
            (self.holder, self.moves) = (better as usize, self.moves + 1);
        }
    }

    fn delay(&mut self, id: usize, is_holder: bool) -> Duration {
        let phase = (self.now.as_millis() / TICK.as_millis()) as u64 + 3 * id as u64;
        let work_ms = match self.faults.states[id] {
            State::Mild => Some(if phase.is_multiple_of(20) { 500 } else { 50 }),
            State::Slow => Some(1500 + phase % 4 * 500),
            State::Stalled => None,
            State::Hung if is_holder => None,
            State::Healthy | State::Hung => Some(1),
        };
        let work = work_ms.zip(self.distances[id]).map(|(work_ms, distance)| Duration::from_millis(work_ms) + distance);
        // A delay is the age of some work, so it grows no faster than time.
        let delay = &mut self.servers[id].delay;
        *delay = work.unwrap_or(Duration::MAX).min(*delay + TICK);
        *delay
    }
}
