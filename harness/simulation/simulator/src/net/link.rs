//! A directed link: it determines how long a packet takes and whether it arrives.

use std::time::Duration;

use crate::Ns;
use rt::random::Random;

use super::event::Packet;

/// Payload of a packet on Ethernet. Loss affects packets, not writes.
pub(super) const PACKET_BYTES: usize = 1448;
/// Size of the IP and TCP headers, which count towards the rate too.
const HEADER_BYTES: u64 = 40;
/// Shortest delay: even a link configured without delay takes some time.
const MIN_DELAY_NS: Ns = 1_000;

/// Behaviour of a directed link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkConfig {
    /// Shortest time that a packet takes; never less than a microsecond.
    pub delay: Duration,
    /// Upper limit of a random time added to the delay. The bytes of a stream still keep their order.
    pub jitter: Duration,
    /// Probability that a packet of up to 1448 bytes is lost, in thousandths. Streams see it as a delay.
    pub loss_permille: u32,
    /// Bandwidth of the link, shared by all streams; 0 is unlimited.
    pub bytes_per_second: u64,
    /// Maximum number of bytes that a stream's writer may send before it learns that they were read.
    pub window: usize,
}

impl Default for LinkConfig {
    /// Models two machines in the same room, on a moderately loaded network.
    fn default() -> Self {
        LinkConfig {
            delay: Duration::from_micros(300),
            jitter: Duration::from_micros(700),
            loss_permille: 0,
            bytes_per_second: 0,
            window: 256 * 1024,
        }
    }
}

impl LinkConfig {
    /// Returns the configuration of the link from a host to itself, which passes through memory and not a wire.
    pub(super) fn loopback(&self) -> LinkConfig {
        LinkConfig {
            delay: Duration::from_micros(30),
            jitter: Duration::ZERO,
            loss_permille: 0,
            bytes_per_second: 0,
            window: self.window,
        }
    }
}

/// Result of sending a packet, or a burst of packets, on a link.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Passage {
    /// The first `bytes` of the burst arrive at time `at`; the rest is lost.
    Arrives { at: Ns, bytes: usize },
    /// Nothing arrives.
    Lost,
    /// The burst waits until the link is released.
    Held,
}

pub(super) struct Link {
    pub(super) to: u32,
    /// True while the link is cut: nothing passes.
    pub(super) cut: bool,
    /// Packets that wait while the link is held.
    pub(super) held: Option<Vec<Packet>>,
    config: LinkConfig,
    delay: Ns,
    jitter: Ns,
    /// Time until which the wire is busy, if its rate is limited.
    busy: Ns,
    /// Random stream used only for packets of this link.
    random: Random,
}

impl Link {
    pub(super) fn new(to: u32, config: LinkConfig, random: Random) -> Self {
        let mut link = Link { to, cut: false, held: None, config, delay: 0, jitter: 0, busy: 0, random };
        link.configure(config);
        link
    }

    pub(super) fn config(&self) -> LinkConfig {
        self.config
    }

    /// Sets the behaviour for packets that enter from now on.
    pub(super) fn configure(&mut self, config: LinkConfig) {
        self.config = config;
        self.delay = (config.delay.as_nanos() as Ns).max(MIN_DELAY_NS);
        self.jitter = config.jitter.as_nanos() as Ns;
    }

    /// Shortens the queue for a higher rate. Returns the function from a queued packet's old arrival time to its new
    /// one, or `None` if nothing arrives sooner.
    pub(super) fn speed_up(&mut self, now: Ns, bytes_per_second: u64) -> Option<impl Fn(Ns) -> Ns + use<>> {
        let old = u128::from(self.config.bytes_per_second);
        let new = if bytes_per_second == 0 { u128::MAX } else { u128::from(bytes_per_second) };
        if self.busy <= now || new <= old {
            return None;
        }
        let shorten = move |from: Ns, at: Ns| at.min(from + (u128::from(at.saturating_sub(from)) * old / new) as Ns);
        self.busy = shorten(now, self.busy);
        let earliest = now + self.delay;
        Some(move |at| shorten(earliest, at))
    }

    pub(super) fn window(&self) -> usize {
        self.config.window
    }

    /// Returns the delay of a packet without jitter or queueing.
    pub(super) fn delay(&self) -> Ns {
        self.delay
    }

    /// Sends a burst of `bytes`; 0 is a packet without data.
    pub(super) fn offer(&mut self, now: Ns, bytes: usize) -> Passage {
        if self.cut {
            return Passage::Lost;
        }
        if self.held.is_some() {
            return Passage::Held;
        }
        let Some(passing) = self.passing(bytes) else {
            return Passage::Lost;
        };
        let mut at = now;
        if self.config.bytes_per_second > 0 {
            let size = u128::from(bytes as u64 + HEADER_BYTES) * 1_000_000_000;
            at = at.max(self.busy) + (size / u128::from(self.config.bytes_per_second)) as Ns;
            self.busy = at;
        }
        at += self.delay;
        if self.jitter > 0 {
            at += self.random.below(self.jitter);
        }
        Passage::Arrives { at, bytes: passing }
    }

    /// Returns the number of bytes before the first lost packet of a burst, or `None` if a packet without data is lost.
    fn passing(&mut self, bytes: usize) -> Option<usize> {
        if self.config.loss_permille == 0 {
            return Some(bytes);
        }
        if bytes == 0 {
            return (!self.random.chance(self.config.loss_permille)).then_some(0);
        }
        let packets = bytes.div_ceil(PACKET_BYTES);
        let lost = (0..packets).find(|_| self.random.chance(self.config.loss_permille));
        Some(lost.map_or(bytes, |packet| packet * PACKET_BYTES))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn link(config: LinkConfig) -> Link {
        Link::new(1, config, Random::from_seed(1))
    }

    const PLAIN: LinkConfig = LinkConfig {
        delay: Duration::from_nanos(5_000),
        jitter: Duration::ZERO,
        loss_permille: 0,
        bytes_per_second: 0,
        window: 0,
    };

    #[test]
    fn every_packet_has_a_delay() {
        let mut instant = link(LinkConfig { delay: Duration::ZERO, ..PLAIN });
        assert_eq!(instant.offer(70, 9), Passage::Arrives { at: 1_070, bytes: 9 });
    }

    #[test]
    fn a_rate_limited_link_queues_packets() {
        let mut slow = link(LinkConfig { bytes_per_second: 1_000_000_000, ..PLAIN });
        assert_eq!(slow.offer(0, 60), Passage::Arrives { at: 5_100, bytes: 60 });
        assert_eq!(slow.offer(0, 60), Passage::Arrives { at: 5_200, bytes: 60 });
        assert_eq!(slow.offer(9_000, 60), Passage::Arrives { at: 14_100, bytes: 60 });
    }

    #[test]
    fn jitter_stays_below_its_limit_and_varies() {
        let mut link = link(LinkConfig { jitter: Duration::from_nanos(100), ..PLAIN });
        let mut times: Vec<_> = (0..50)
            .map(|_| match link.offer(0, 1) {
                Passage::Arrives { at, .. } => at,
                other => panic!("{other:?}"),
            })
            .collect();
        assert!(times.iter().all(|at| (5_000..5_100).contains(at)));
        times.sort_unstable();
        times.dedup();
        assert!(times.len() > 10);
    }

    #[test]
    fn packets_before_a_lost_one_arrive() {
        let mut lossy = link(LinkConfig { loss_permille: 100, ..PLAIN });
        let burst = 100 * PACKET_BYTES;
        let whole: Vec<_> = (0..200)
            .map(|_| match lossy.offer(0, burst) {
                Passage::Arrives { bytes, .. } => bytes,
                other => panic!("{other:?}"),
            })
            .collect();
        assert!(whole.iter().all(|bytes| bytes % PACKET_BYTES == 0 && *bytes <= burst));
        assert!(whole.iter().any(|&bytes| bytes > 20 * PACKET_BYTES), "{whole:?}");
        let lost = (0..1000).filter(|_| lossy.offer(0, 0) == Passage::Lost).count();
        assert!((60..140).contains(&lost), "{lost}");
    }

    #[test]
    fn a_cut_drops_packets_and_a_hold_queues_them() {
        let mut link = link(PLAIN);
        link.held = Some(vec![]);
        assert_eq!(link.offer(0, 1), Passage::Held);
        link.cut = true;
        assert_eq!(link.offer(0, 1), Passage::Lost);
    }

    #[test]
    fn a_higher_rate_shortens_the_queue() {
        for (rate, arrival) in [(0, Some(5_000)), (2_000_000_000, Some(5_050)), (1, None)] {
            let mut slow = link(LinkConfig { bytes_per_second: 1_000_000_000, ..PLAIN });
            slow.offer(0, 60);
            assert_eq!(slow.speed_up(0, rate).map(|sooner| sooner(5_100)), arrival);
        }
    }
}
