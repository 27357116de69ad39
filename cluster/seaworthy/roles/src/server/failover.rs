//! The failover timeouts of leaders and pods. They are kept in the store, so that all servers use the same values.
//!
//! ```text
//! flags of a server that starts ──▶ the store ──▶ every server's elections, node lifecycle controller and admission
//! ```

use crate::server::store_handle::StoreHandle;
use apiserver::DefaultTolerations;
use client::leader::{LeaseTiming, Takeover};
use controllers::nodelifecycle;
use rt::Live;
use rt::time::sleep;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;
use store::mvcc::Tree;
use store::{PutRequest, RequestOp, TxnRequest};

/// Store key of the settings, in the form of their flags. Without it, a cluster has the defaults.
const KEY: &str = "/seaworthy/failover";

/// Interval between reads of the local store. It adds to the time of a takeover.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Delay before retrying a failed write of the settings.
const WRITE_RETRY_DELAY: Duration = Duration::from_millis(500);

/// The settings of `--failover fast`.
const FAST: [(&str, &str); 4] = [
    ("node-monitor-grace-period", "10s"),
    ("node-monitor-period", "1s"),
    ("default-not-ready-toleration-seconds", "4"),
    ("default-unreachable-toleration-seconds", "4"),
];

/// Minimum grace period. A node needs 3 s to leave an unresponsive server, and the store 2 s to elect a leader.
const MIN_GRACE_PERIOD: Duration = Duration::from_secs(6);
/// Valid range of all durations. A Lease has whole seconds, and timers must not overflow.
const DURATIONS: std::ops::RangeInclusive<Duration> = Duration::from_millis(100)..=Duration::from_secs(24 * 3600);

/// The timeouts of a cluster. The default is that of Kubernetes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Failover {
    nodes: nodelifecycle::Config,
    tolerations: DefaultTolerations,
    lease: LeaseTiming,
    /// The flags that were applied, as `--name=value`.
    flags: Vec<String>,
}

impl Failover {
    /// Applies a flag, named without its dashes. The preset `failover` has to come first.
    ///
    /// # Errors
    /// Returns a one-sentence message if the flag is invalid.
    pub fn set(&mut self, name: &str, value: &str) -> Result<(), String> {
        self.apply(name, value).map_err(|allowed| format!("--{name} cannot be {value:?}; use {allowed}"))?;
        self.flags.push(format!("--{name}={value}"));
        Ok(())
    }

    fn apply(&mut self, name: &str, value: &str) -> Result<(), &'static str> {
        let Self { nodes, tolerations, lease, .. } = self;
        match name {
            "failover" if value == "default" => {}
            "failover" if value == "fast" => FAST.iter().try_for_each(|(name, value)| self.apply(name, value))?,
            "failover" => return Err("default or fast"),
            "node-monitor-grace-period" => {
                let grace = duration(value).ok().filter(|grace| *grace >= MIN_GRACE_PERIOD);
                nodes.node_monitor_grace_period = grace.ok_or("a duration from 6s to 24h, with its unit")?;
            }
            "node-startup-grace-period" => nodes.node_startup_grace_period = duration(value)?,
            "node-monitor-period" => nodes.node_monitor_period = duration(value)?,
            "node-eviction-rate" => nodes.node_eviction_interval = interval(value)?,
            "secondary-node-eviction-rate" => nodes.secondary_node_eviction_interval = interval(value)?,
            "large-cluster-size-threshold" => {
                nodes.large_cluster_size_threshold = value.parse().map_err(|_| "a number of nodes")?;
            }
            "unhealthy-zone-threshold" => {
                let share = value.parse::<f64>().ok().filter(|share| (0.0..=1.0).contains(share));
                nodes.unhealthy_zone_threshold_percent = (share.ok_or("a share from 0 to 1")? * 100.0).round() as usize;
            }
            "default-not-ready-toleration-seconds" => tolerations.not_ready_seconds = seconds(value)?,
            "default-unreachable-toleration-seconds" => tolerations.unreachable_seconds = seconds(value)?,
            "leader-elect-lease-duration" => {
                let whole = duration(value).ok().filter(|duration| duration.subsec_nanos() == 0);
                lease.duration = whole.ok_or("whole seconds from 1s to 24h")?;
            }
            "leader-elect-renew-deadline" => lease.renew_deadline = duration(value)?,
            "leader-elect-retry-period" => lease.retry_period = duration(value)?,
            _ => return Err("a release that has this flag"),
        }
        Ok(())
    }

    /// Checks that the settings are consistent, by the rules of Kubernetes.
    ///
    /// # Errors
    /// Returns a one-sentence message if they are not.
    pub fn validate(&self) -> Result<(), String> {
        let LeaseTiming { duration, renew_deadline, retry_period } = self.lease;
        if duration <= renew_deadline {
            return Err(format!(
                "--leader-elect-lease-duration ({duration:?}) must be longer than --leader-elect-renew-deadline \
                 ({renew_deadline:?}); set both"
            ));
        }
        if renew_deadline <= retry_period * 12 / 10 {
            return Err(format!(
                "--leader-elect-renew-deadline ({renew_deadline:?}) must be longer than 1.2 times \
                 --leader-elect-retry-period ({retry_period:?}); set both"
            ));
        }
        Ok(())
    }

    /// Returns the settings that the cluster would have after a restart of a server with `own` flags. If they equal the
    /// current ones, they also have the same text.
    pub fn after_restart(own: Option<Self>, store: &StoreHandle) -> Self {
        let stored = stored(&store.latest()).unwrap_or_default();
        own.filter(|own| !own.has_same_timeouts(&stored)).unwrap_or(stored)
    }

    /// Returns whether both have the same timeouts, whichever flags have set them.
    fn has_same_timeouts(&self, other: &Self) -> bool {
        (&self.nodes, self.tolerations, self.lease) == (&other.nodes, other.tolerations, other.lease)
    }
}

fn duration(text: &str) -> Result<Duration, &'static str> {
    let parsed = api::go::parse_unsigned_duration(text);
    parsed.filter(|duration| DURATIONS.contains(duration)).ok_or("a duration from 100ms to 24h, such as 5s")
}

/// Parses a rate of nodes per second. Returns the interval between evictions, or `None` for a rate of 0.
fn interval(text: &str) -> Result<Option<Duration>, &'static str> {
    let rate = text.parse::<f64>().ok().filter(|rate| *rate == 0.0 || (1e-5..=1e3).contains(rate));
    let rate = rate.ok_or("a number of nodes per second up to 1000, such as 0.1")?;
    Ok((rate > 0.0).then(|| Duration::from_secs_f64(1.0 / rate)))
}

fn seconds(text: &str) -> Result<u32, &'static str> {
    text.parse().map_err(|_| "a whole number of seconds, such as 30")
}

/// Formats the flags, separated by spaces. Different releases compare and store this format, so it must not change.
impl fmt::Display for Failover {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.flags.join(" "))
    }
}

impl FromStr for Failover {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut failover = Self::default();
        for flag in text.split_whitespace() {
            let (name, value) = flag.trim_start_matches('-').split_once('=').unwrap_or((flag, ""));
            failover.set(name, value)?;
        }
        failover.validate().map(|()| failover)
    }
}

/// Returns the settings in a tree.
fn stored(tree: &Tree) -> Result<Failover, String> {
    tree.get(KEY.as_bytes()).map_or(Ok(Failover::default()), |kv| String::from_utf8_lossy(&kv.value).parse())
}

/// Stores `wanted` as the settings of the cluster, as soon as the store accepts writes.
pub(crate) async fn store(store: StoreHandle, wanted: Failover) {
    loop {
        if let Ok(tree) = store.tree().await {
            if stored(&tree).is_ok_and(|stored| stored.has_same_timeouts(&wanted)) {
                return;
            }
            let put = PutRequest { key: KEY.into(), value: wanted.to_string().into(), ..PutRequest::default() };
            let txn = TxnRequest { success: vec![RequestOp::Put(put)], ..TxnRequest::default() };
            if store.txn_from_reserve(txn).await.is_ok() {
                return;
            }
        }
        sleep(WRITE_RETRY_DELAY).await;
    }
}

/// The live values through which a server's components see the cluster's settings and its unresponsive servers.
pub(crate) struct Follower {
    pub(crate) store: StoreHandle,
    pub(crate) nodes: Live<nodelifecycle::Config>,
    pub(crate) tolerations: Live<DefaultTolerations>,
    pub(crate) takeover: Live<Takeover>,
    pub(crate) is_joining: Live<bool>,
    /// Restarts the controllers, whose timers depend on `nodes`.
    pub(crate) reload: Live<()>,
}

impl Follower {
    /// Updates the values immediately, and returns a future that keeps them up to date. `wanted` is applied before it
    /// is stored, which saves a restart of the controllers.
    pub(crate) fn follow(self, wanted: Option<&Failover>) -> impl Future<Output = ()> + use<> {
        let mut revision = 0;
        self.update(&mut revision);
        wanted.inspect(|wanted| self.apply(wanted));
        async move {
            loop {
                sleep(POLL_INTERVAL).await;
                self.update(&mut revision);
            }
        }
    }

    /// `revision` is that of the settings in use.
    fn update(&self, revision: &mut i64) {
        let tree = self.store.latest();
        let newest = tree.get(KEY.as_bytes()).map_or(0, |kv| kv.mod_revision);
        if std::mem::replace(revision, newest) != newest {
            match stored(&tree) {
                Ok(failover) => {
                    tracing::info!("the cluster's failover settings are {failover}");
                    self.apply(&failover);
                }
                Err(error) => tracing::warn!(error, "cannot use the cluster's failover settings; upgrade this server"),
            }
        }
        if self.is_joining.get() && self.store.member() != 0 {
            self.is_joining.set(false);
        }
        let before = self.takeover.get();
        let stretch = Duration::from_secs(self.store.delays().stretch.as_secs());
        let takeover = Takeover { silent_hosts: self.store.silent_servers(), stretch, ..before };
        if takeover != before {
            self.takeover.set(takeover);
        }
    }

    fn apply(&self, failover: &Failover) {
        self.takeover.set(Takeover { timing: failover.lease, ..self.takeover.get() });
        self.tolerations.set(failover.tolerations);
        if self.nodes.get() != failover.nodes {
            self.nodes.set(failover.nodes.clone());
            self.reload.set(());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Failover, String> {
        text.parse()
    }

    #[test]
    fn the_defaults_are_those_of_kubernetes() {
        // From `--help` of kube-controller-manager and kube-apiserver.
        let kubernetes = "--node-monitor-grace-period=50s --node-startup-grace-period=1m0s --node-monitor-period=5s \
            --node-eviction-rate=0.1 --secondary-node-eviction-rate=0.01 --large-cluster-size-threshold=50 \
            --unhealthy-zone-threshold=0.55 --default-not-ready-toleration-seconds=300 \
            --default-unreachable-toleration-seconds=300 --leader-elect-lease-duration=15s \
            --leader-elect-renew-deadline=10s --leader-elect-retry-period=2s";
        assert!(parse(kubernetes).unwrap().has_same_timeouts(&Failover::default()));
    }

    #[test]
    fn flags_override_the_preset_and_survive_the_store() {
        let failover =
            parse("--failover=fast --default-unreachable-toleration-seconds=30 --node-eviction-rate=0").unwrap();
        assert_eq!(failover.tolerations, DefaultTolerations { not_ready_seconds: 4, unreachable_seconds: 30 });
        assert_eq!(
            (failover.nodes.node_monitor_grace_period.as_secs(), failover.nodes.node_eviction_interval),
            (10, None)
        );
        assert_eq!(parse(&failover.to_string()), Ok(failover));
    }

    #[test]
    fn invalid_failover_settings_are_reported() {
        for (flags, why) in [
            ("--failover=quick", "use default or fast"),
            ("--node-monitor-grace-period=2s", "from 6s"),
            ("--node-monitor-period=5", "such as 5s"),
            ("--node-eviction-rate=NaN", "nodes per second"),
            ("--unhealthy-zone-threshold=55", "from 0 to 1"),
            ("--default-not-ready-toleration-seconds=30s", "whole number"),
            ("--leader-elect-lease-duration=4s", "longer than --leader-elect-renew-deadline (10s)"),
            ("--leader-elect-renew-deadline=2s", "1.2 times"),
        ] {
            assert!(parse(flags).unwrap_err().contains(why), "{flags}");
        }
    }
}
