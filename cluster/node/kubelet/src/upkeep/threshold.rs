//! Eviction thresholds: the minimum available amount of a resource, and how long it has been crossed.
//!
//! ```text
//! Threshold ──┐
//! Observed ───┼──▶ Watch::evaluate ──▶ Pressure: conditions of the Node, the threshold to reclaim for
//! now ────────┘
//! ```

use api::quantity::Quantity;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// A resource that a node may run out of. The order is that in which resources are reclaimed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Signal {
    /// Memory of the machine.
    Memory,
    /// Memory that is not reserved for anything but pods.
    PodMemory,
    /// Bytes of the file system with volumes and logs.
    NodeBytes,
    /// Files of the file system with volumes and logs.
    NodeInodes,
    /// Bytes of the file system with images and writable layers.
    ImageBytes,
    /// Files of the file system with images and writable layers.
    ImageInodes,
    /// Process ids.
    Pids,
}

impl Signal {
    /// All signals, in order.
    pub const ALL: [Signal; 7] = [
        Signal::Memory,
        Signal::PodMemory,
        Signal::NodeBytes,
        Signal::NodeInodes,
        Signal::ImageBytes,
        Signal::ImageInodes,
        Signal::Pids,
    ];

    /// Returns its name in settings.
    pub fn name(self) -> &'static str {
        match self {
            Signal::Memory => "memory.available",
            Signal::PodMemory => "allocatableMemory.available",
            Signal::NodeBytes => "nodefs.available",
            Signal::NodeInodes => "nodefs.inodesFree",
            Signal::ImageBytes => "imagefs.available",
            Signal::ImageInodes => "imagefs.inodesFree",
            Signal::Pids => "pid.available",
        }
    }

    /// Returns the name of the resource in events and statuses.
    pub fn resource(self) -> &'static str {
        match self {
            Signal::Memory | Signal::PodMemory => "memory",
            Signal::NodeBytes | Signal::ImageBytes => "ephemeral-storage",
            Signal::NodeInodes | Signal::ImageInodes => "inodes",
            Signal::Pids => "pids",
        }
    }

    /// Returns the Node's condition for it.
    pub fn condition(self) -> Condition {
        match self {
            Signal::Memory | Signal::PodMemory => Condition::Memory,
            Signal::NodeBytes | Signal::NodeInodes | Signal::ImageBytes | Signal::ImageInodes => Condition::Disk,
            Signal::Pids => Condition::Pid,
        }
    }

    /// Formats an amount of it.
    pub fn show(self, amount: i64) -> String {
        match self {
            Signal::Memory | Signal::PodMemory | Signal::NodeBytes | Signal::ImageBytes => {
                Quantity::of_bytes(amount).to_string()
            }
            Signal::NodeInodes | Signal::ImageInodes | Signal::Pids => Quantity::of(amount).to_string(),
        }
    }
}

/// A condition of the Node that keeps pods away.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    /// `MemoryPressure`
    Memory,
    /// `DiskPressure`
    Disk,
    /// `PIDPressure`
    Pid,
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Condition::Memory => "MemoryPressure",
            Condition::Disk => "DiskPressure",
            Condition::Pid => "PIDPressure",
        })
    }
}

/// An amount, absolute or relative to the capacity.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Amount {
    /// Bytes, files or processes.
    Units(i64),
    /// Thousandths of a percent of the capacity.
    MilliPercent(u32),
}

impl Amount {
    /// Returns the amount in units.
    pub fn of(self, capacity: i64) -> i64 {
        match self {
            Amount::Units(units) => units,
            // Kubernetes has 32 bits for the fraction, which shows in its messages.
            Amount::MilliPercent(percent) => (capacity as f64 * f64::from(percent as f32 / 100_000.0)) as i64,
        }
    }
}

impl FromStr for Amount {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || format!("eviction threshold {text:?} must be a positive quantity or percentage");
        if let Some(percent) = text.strip_suffix('%') {
            let percent = percent.parse::<f32>().map_err(|_| wrong())?;
            let percent = if percent <= 100.0 { (percent * 1000.0) as u32 } else { 0 };
            return if percent > 0 { Ok(Amount::MilliPercent(percent)) } else { Err(wrong()) };
        }
        let units = Quantity::parse(text).map_err(|_| wrong())?.value();
        if units > 0 { Ok(Amount::Units(units)) } else { Err(wrong()) }
    }
}

/// The minimum available amount of a resource, below which pods are evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Threshold {
    pub signal: Signal,
    /// Amount below which the threshold is crossed.
    pub below: Amount,
    /// Time for which it has to stay crossed. Zero makes a hard threshold, which gives pods no grace period.
    pub grace: Duration,
    /// Amount to reclaim beyond the threshold.
    pub reclaim: Option<Amount>,
}

/// Parses a hard threshold in the format of Kubernetes' flags: `memory.available<100Mi`.
impl FromStr for Threshold {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, below) = text
            .split_once('<')
            .ok_or_else(|| format!("invalid eviction threshold {text:?}, expected <signal><<quantity>"))?;
        Ok(Threshold { signal: name.parse()?, below: below.parse()?, grace: Duration::ZERO, reclaim: None })
    }
}

impl FromStr for Signal {
    type Err = String;

    fn from_str(name: &str) -> Result<Self, String> {
        let known = Signal::ALL.into_iter().find(|signal| signal.name() == name && *signal != Signal::PodMemory);
        known.ok_or_else(|| format!("unsupported eviction signal {name}"))
    }
}

impl Threshold {
    /// Returns Kubernetes' default thresholds: 100 MiB of memory, 10 % and 15 % of disk, 5 % of files.
    pub fn defaults() -> Vec<Threshold> {
        let hard = |signal, below| Threshold { signal, below, grace: Duration::ZERO, reclaim: None };
        vec![
            hard(Signal::Memory, Amount::Units(100 << 20)),
            hard(Signal::NodeBytes, Amount::MilliPercent(10_000)),
            hard(Signal::NodeInodes, Amount::MilliPercent(5_000)),
            hard(Signal::ImageBytes, Amount::MilliPercent(15_000)),
            hard(Signal::ImageInodes, Amount::MilliPercent(5_000)),
        ]
    }

    /// Returns whether the threshold gives pods no grace period.
    pub fn is_hard(&self) -> bool {
        self.grace.is_zero()
    }

    /// Returns whether the threshold is crossed now. With `reclaimed`, the amount to reclaim counts too.
    fn is_crossed(&self, observed: Observed, reclaimed: bool) -> bool {
        let more = self.reclaim.filter(|_| reclaimed).map_or(0, |amount| amount.of(observed.capacity));
        observed.available < self.below.of(observed.capacity).saturating_add(more)
    }
}

/// The available and the total amount of a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Observed {
    pub available: i64,
    pub capacity: i64,
}

/// The amounts of resources, as far as they could be measured.
pub type Observations = BTreeMap<Signal, Observed>;

/// The shortages of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pressure {
    /// Conditions of the Node that are true.
    pub conditions: BTreeSet<Condition>,
    /// The threshold for which something has to be reclaimed now.
    pub starved: Option<Threshold>,
}

/// State that is kept from one comparison to the next.
#[derive(Clone, Debug, Default)]
pub struct Watch {
    /// Times since which thresholds are crossed, by index in the settings.
    since: BTreeMap<usize, Duration>,
    /// Indices of the thresholds for which too little has been reclaimed so far.
    reclaiming: BTreeSet<usize>,
    /// Times when conditions last held.
    seen: BTreeMap<Condition, Duration>,
}

impl Watch {
    /// Compares measurements with thresholds. A condition stays for `transition` after its last threshold was crossed.
    pub fn evaluate(
        &mut self,
        thresholds: &[Threshold],
        transition: Duration,
        observed: &Observations,
        now: Duration,
    ) -> Pressure {
        let crossed = thresholds.iter().enumerate().filter(|(at, threshold)| {
            let observed = observed.get(&threshold.signal);
            observed.is_some_and(|observed| threshold.is_crossed(*observed, self.reclaiming.contains(at)))
        });
        let crossed: Vec<(usize, Threshold)> = crossed.map(|(at, threshold)| (at, *threshold)).collect();
        self.since = crossed.iter().map(|(at, _)| (*at, self.since.get(at).copied().unwrap_or(now))).collect();
        self.seen.extend(crossed.iter().map(|(_, threshold)| (threshold.signal.condition(), now)));
        self.seen.retain(|_, at| *at == now || now.saturating_sub(*at) < transition);
        let due = crossed.iter().filter(|(at, threshold)| {
            now.saturating_sub(self.since.get(at).copied().unwrap_or(now)) >= threshold.grace
        });
        let due: Vec<&(usize, Threshold)> = due.collect();
        self.reclaiming = due.iter().map(|(at, _)| *at).collect();
        // Of two thresholds for the same resource, the hard one is more urgent.
        let starved = due.iter().min_by_key(|(at, threshold)| (threshold.signal, threshold.grace, *at));
        Pressure { conditions: self.seen.keys().copied().collect(), starved: starved.map(|(_, threshold)| *threshold) }
    }
}

/// Returns whether there is enough for every threshold, including the amount to reclaim beyond it.
pub fn is_relieved(thresholds: &[Threshold], observed: &Observations) -> bool {
    !thresholds
        .iter()
        .any(|threshold| observed.get(&threshold.signal).is_some_and(|observed| threshold.is_crossed(*observed, true)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::{Expect, expect};

    /// Checks the pressure after every ten seconds. `memory` is what is left of 1000 then, and thresholds are
    /// `LEFT[/GRACE_S][+RECLAIM]`.
    fn check(thresholds: &str, memory: &[i64], expect: Expect) {
        let thresholds = thresholds.split(' ').map(|text| {
            let (text, reclaim) = text.split_once('+').unwrap_or((text, ""));
            let (below, grace) = text.split_once('/').unwrap_or((text, "0"));
            Threshold {
                grace: Duration::from_secs(grace.parse().unwrap()),
                reclaim: reclaim.parse().ok(),
                ..format!("memory.available<{below}").parse().unwrap()
            }
        });
        let thresholds: Vec<Threshold> = thresholds.collect();
        let mut watch = Watch::default();
        let looks = memory.iter().zip(1..).map(|(available, turn)| {
            let observed = Observed { available: *available, capacity: 1000 };
            let now = Duration::from_secs(10 * turn);
            let observed = BTreeMap::from([(Signal::Memory, observed)]);
            let pressure = watch.evaluate(&thresholds, Duration::from_secs(30), &observed, now);
            let sign = if pressure.conditions.is_empty() { "-" } else { "pressure" };
            let evict = pressure.starved.map(|it| format!(" reclaim<{}", it.below.of(1000))).unwrap_or_default();
            format!("{available}: {sign}{evict}")
        });
        expect.assert_eq(&looks.collect::<Vec<_>>().join("\n"));
    }

    #[test]
    fn the_condition_outlasts_a_hard_threshold() {
        check(
            "100",
            &[100, 99, 100, 500, 500, 500],
            expect![[r#"
                100: -
                99: pressure reclaim<100
                100: pressure
                500: pressure
                500: -
                500: -"#]],
        );
    }

    #[test]
    fn a_soft_threshold_waits_and_a_hard_one_does_not() {
        check(
            "20%/20 100",
            &[150, 250, 150, 150, 150, 50],
            expect![[r#"
                150: pressure
                250: pressure
                150: pressure
                150: pressure
                150: pressure reclaim<200
                50: pressure reclaim<100"#]],
        );
    }

    #[test]
    fn more_than_the_threshold_is_reclaimed_once_it_was_crossed() {
        check(
            "100+50",
            &[120, 90, 120, 150, 120],
            expect![[r#"
                120: -
                90: pressure reclaim<100
                120: pressure reclaim<100
                150: pressure
                120: pressure"#]],
        );
    }

    #[test]
    fn thresholds_use_upstreams_syntax() {
        let read = |text: &str| text.parse::<Threshold>().map(|it| (it.signal, it.below));
        assert_eq!(read("nodefs.available<10%"), Ok((Signal::NodeBytes, Amount::MilliPercent(10_000))));
        assert_eq!(read("pid.available<1k"), Ok((Signal::Pids, Amount::Units(1000))));
        for wrong in ["memory.available", "memory.available<0", "memory.available<-5%", "swap.available<1"] {
            assert!(read(wrong).is_err(), "{wrong}");
        }
    }
}
