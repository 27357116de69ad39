//! The configuration of members' processes: the initial one, and those that a change of configuration selects.

use std::time::Duration;

use record::{Config, Size, TOKEN_LEEWAY_SECONDS, TOKEN_SECONDS, TrialKind};
use roles::ControlConfig;
use store::server::MemberConfig;

/// The configuration of a store for a trial.
struct StoreSetting {
    /// Number of entries between snapshots.
    snapshot_entries: u64,
    /// Number of entries before a snapshot that are kept for members that were away for a short time.
    catch_up_entries: u64,
    /// Size of a segment of the log: small enough that several are created and recycled in a trial, and that a full
    /// disk is noticed.
    segment_bytes: u32,
}

/// A member that was away for ten seconds needs a snapshot.
const STORE: StoreSetting = StoreSetting { snapshot_entries: 150, catch_up_entries: 50, segment_bytes: 64 * 1024 };

/// The values for an orchestrator, which writes more: a snapshot holds megabytes.
const CLUSTER_STORE: StoreSetting =
    StoreSetting { snapshot_entries: 1_500, catch_up_entries: 500, segment_bytes: 2 * 1024 * 1024 };

/// Size of a segment in a matrix case, which writes too little to notice a full disk within a large one. The
/// entry with the default roles must still fit.
const MATRIX_SEGMENT_BYTES: u32 = 256 * 1024;
/// The values for the sweep of calls, with which an idle cluster writes a snapshot while a fault lasts.
const SWEEP_STORE: StoreSetting =
    StoreSetting { snapshot_entries: 200, catch_up_entries: 100, segment_bytes: MATRIX_SEGMENT_BYTES };
/// Time after which history is compacted, and TTL of Events: one minute each instead of five and sixty. So both happen
/// several times in a trial, and Events do not fill most of the members, snapshots and memory.
const HISTORY: Duration = Duration::from_secs(60);
const EVENT_TTL: Duration = Duration::from_secs(60);

/// A tenth of the default, so that a flood or a leaderless store uses up the limit for some classes of requests.
const MAX_REQUESTS_IN_FLIGHT: usize = 60;

/// The size of a case with load. Simulating a busy server at full speed would take several real cores.
pub(crate) const LOADED_CASE: Size = Size { objects: 40, object_bytes: 6_000, cpu_slowdown: 100, ..Size::USUAL };

/// Maximum number of pods in a trial with extreme tunables. Tiny batch sizes would overload larger clusters.
const MAX_PODS_WITH_KNOBS: u32 = 100;

/// Returns whether a trial sets some [tunables](rt::knob) to their extremes. Conformance tests, applications and
/// scenarios with fixed faults expect the default values.
pub(crate) fn draws_knobs(trial: &crate::trial::Trial) -> bool {
    let config = &trial.config;
    let has_faults = config.faults
        && !config.kind().has_fixed_faults()
        && !config.is_timed()
        && config.rules.as_ref().is_none_or(|rules| rules.injections.is_empty());
    let is_small = config
        .cluster
        .as_ref()
        .is_none_or(|cluster| cluster.pods <= MAX_PODS_WITH_KNOBS && cluster.size == Size::USUAL);
    has_faults
        && is_small
        && !crate::linked::needs_linked(config)
        && rt::random::Random::from_seed(trial.seed).chance(500)
}

/// Identifies a member configuration. Each base-3 digit scales one value by 1, 1/2 or 2, so 0 is the default.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Settings(pub(crate) u32);

impl Settings {
    pub(crate) fn store(self, config: &Config, mut member: MemberConfig) -> MemberConfig {
        let usual = match &config.cluster {
            Some(_) if config.kind() == TrialKind::Sweep => SWEEP_STORE,
            Some(_) if config.kind() == TrialKind::Matrix => {
                StoreSetting { segment_bytes: MATRIX_SEGMENT_BYTES, ..CLUSTER_STORE }
            }
            Some(_) => CLUSTER_STORE,
            None => STORE,
        };
        member.set_quota(config.size().quota_megabytes.map(|it| u64::from(it) << 20));
        MemberConfig {
            snapshot_entries: self.of(0, usual.snapshot_entries),
            catch_up_entries: self.of(1, usual.catch_up_entries),
            segment_bytes: self.of(2, usual.segment_bytes.into()).try_into().unwrap_or(usual.segment_bytes),
            progress_interval: self.time(3, member.progress_interval),
            ..member
        }
    }

    pub(crate) fn control(self, trial: &Config, mut config: ControlConfig) -> ControlConfig {
        if trial.kind() != TrialKind::Application {
            config.api.event_ttl = EVENT_TTL;
        }
        config.api.tokens.min_seconds = TOKEN_SECONDS.into();
        config.api.tokens.leeway_seconds = TOKEN_LEEWAY_SECONDS.into();
        // Conformance tests fail if a watch expires, so their history must outlast any fault, as the default does.
        if trial.kind() != TrialKind::Conformance || !trial.faults {
            config.api.history = Some(self.time(4, HISTORY));
        }
        config.api.bookmark_interval = self.time(5, config.api.bookmark_interval);
        let usual = MAX_REQUESTS_IN_FLIGHT as u64;
        config.api.max_requests_in_flight = self.of(6, usual).try_into().unwrap_or(MAX_REQUESTS_IN_FLIGHT);
        config
    }

    /// Scales a default value by 1, 1/2 or 2, according to the base-3 digit at position `place`.
    fn of(self, place: u32, usual: u64) -> u64 {
        match self.0 / 3_u32.pow(place) % 3 {
            0 => usual,
            1 => usual / 2,
            _ => usual * 2,
        }
    }

    fn time(self, place: u32, usual: Duration) -> Duration {
        let ms = u64::try_from(usual.as_millis()).unwrap_or(u64::MAX / 2);
        Duration::from_millis(self.of(place, ms))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_value_of_a_setting_varies_independently() {
        let all = |setting: u32| (0..7).map(|place| Settings(setting).of(place, 10)).collect::<Vec<_>>();
        assert_eq!(all(0), [10; 7]);
        assert_eq!(all(1 + 2 * 3 + 9), [5, 20, 5, 10, 10, 10, 10]);
        assert!((0..3_u32.pow(7)).any(|setting| all(setting) == [20; 7]));
    }
}
