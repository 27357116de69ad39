//! The time to heal, for each family of faults. docs/testbed/trials.md defines it, and the checkers measure it.

use faults::Scope;
use record::{Ns, Outage, Record, Recovery};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Durations are rounded up to the interval at which the store is sampled, which also bounds the size of a summary.
const STEP_NS: Ns = record::SAMPLE_NS;

/// Name of the family of faults that kept a node down until its pods ran elsewhere.
pub(crate) const LOST_NODES: &str = "lost nodes";

/// The faults of one family, and the outages that they caused.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Healing {
    pub faults: u64,
    /// Number of outages, by kind of recovery and duration.
    pub outages: BTreeMap<Recovery, BTreeMap<Ns, u64>>,
    /// Outages that had not ended when their trial did.
    pub unfinished: u64,
}

/// Adds the faults of a checked trial to their families.
pub(crate) fn add(families: &mut BTreeMap<String, Healing>, record: &Record) {
    for (index, injection) in record.injections.iter().enumerate() {
        let outages = || record.outages.iter().filter(|outage| outage.injection == index);
        let failed_over = outages().any(|outage| outage.recovery == Recovery::Failover);
        let family = if failed_over { LOST_NODES } else { family(injection.kind.row().scope) };
        let healing = families.entry(family.to_owned()).or_default();
        healing.faults += 1;
        for outage in outages() {
            match duration_ns(outage) {
                Some(ns) => healing.count(outage.recovery, ns, 1),
                None => healing.unfinished += 1,
            }
        }
    }
}

fn family(scope: Scope) -> &'static str {
    match scope {
        Scope::Link => "network",
        Scope::Api => "API requests",
        Scope::Process => "processes",
        Scope::Host => "machines",
        Scope::Clock => "clocks",
        Scope::Disk => "disks",
        Scope::Container => "containers",
    }
}

impl Healing {
    pub(crate) fn merge(&mut self, other: &Self) {
        self.faults += other.faults;
        self.unfinished += other.unfinished;
        for (recovery, durations) in &other.outages {
            durations.iter().for_each(|(ns, times)| self.count(*recovery, *ns, *times));
        }
    }

    fn count(&mut self, recovery: Recovery, ns: Ns, times: u64) {
        *self.outages.entry(recovery).or_default().entry(ns).or_default() += times;
    }

    pub(crate) fn is_harmless(&self) -> bool {
        self.outages.is_empty() && self.unfinished == 0
    }

    /// Describes each kind of recovery with its median time, and its longest in parentheses.
    pub(crate) fn describe(&self) -> String {
        let describe = |(recovery, durations): (&Recovery, &BTreeMap<Ns, u64>)| {
            let median_ns = median(durations)?;
            let longest = durations.keys().next_back().filter(|ns| **ns > median_ns);
            Some(
                recovered(*recovery, median_ns) + &longest.map(|ns| format!(" ({})", seconds(*ns))).unwrap_or_default(),
            )
        };
        match (self.outages.is_empty(), self.unfinished) {
            (true, 0) => "no outage measured".to_owned(),
            (true, _) => "not healed".to_owned(),
            (false, _) => self.outages.iter().filter_map(describe).collect::<Vec<_>>().join("; "),
        }
    }
}

/// Returns the median of a histogram. For an even count, returns the larger of the two middle values.
fn median(durations: &BTreeMap<Ns, u64>) -> Option<Ns> {
    let (half, mut seen) = (durations.values().sum::<u64>() / 2, 0);
    durations.iter().find_map(|(ns, times)| {
        seen += times;
        (seen > half).then_some(*ns)
    })
}

/// Returns the rounded duration of an outage that ended.
pub(crate) fn duration_ns(outage: &Outage) -> Option<Ns> {
    Some(outage.until_ns?.saturating_sub(outage.from_ns).next_multiple_of(STEP_NS))
}

/// Describes a recovery that took `ns`.
pub(crate) fn recovered(recovery: Recovery, ns: Ns) -> String {
    format!("{} after {}", event(recovery), seconds(ns))
}

/// Describes the event that ends an outage.
pub(crate) fn event(recovery: Recovery) -> &'static str {
    match recovery {
        Recovery::Failover => "pods ran elsewhere",
        Recovery::Election => "new store leader",
        Recovery::PodsReady => "pods ready",
        Recovery::Controllers => "new controller leader",
        Recovery::Traffic => "traffic moved",
    }
}

/// Formats a duration as all reports show it. It is rounded up to the interval of samples first.
pub fn seconds(ns: Ns) -> String {
    let seconds = ns.div_ceil(STEP_NS) as f64 * STEP_NS as f64 / 1e9;
    format!("{seconds:.*} s", usize::from(seconds < 10.0))
}
