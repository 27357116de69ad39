//! The flags for the failover timeouts of leaders and pods, with the same names as in Kubernetes.

use crate::cli::args::config_file::File;
use clap::Args;
use roles::Failover;

#[derive(Debug, Default, Args)]
#[command(next_help_heading = "Failover (a server that starts with any of these sets them for all servers)")]
pub struct FailoverArgs {
    /// Preset of the flags below: `default` for Kubernetes' timeouts, or `fast` to replace the pods of a dead node
    /// after about 15 s. [default: the cluster's current setting]
    #[arg(long, value_name = "PRESET")]
    pub failover: Option<String>,
    /// Time that a node may be unresponsive before it is marked not ready. [default: 50s; fast: 10s]
    #[arg(long, value_name = "DURATION")]
    pub node_monitor_grace_period: Option<String>,
    /// Time that a new node may take to report before it is marked not ready. [default: 1m]
    #[arg(long, value_name = "DURATION")]
    pub node_startup_grace_period: Option<String>,
    /// Interval between checks of a node that is not ready. [default: 5s; fast: 1s]
    #[arg(long, value_name = "DURATION")]
    pub node_monitor_period: Option<String>,
    /// Nodes per second and zone whose pods are evicted. [default: 0.1]
    #[arg(long, value_name = "RATE")]
    pub node_eviction_rate: Option<String>,
    /// Nodes per second whose pods are evicted in an unhealthy zone. [default: 0.01]
    #[arg(long, value_name = "RATE")]
    pub secondary_node_eviction_rate: Option<String>,
    /// Evictions stop in an unhealthy zone with at most this many nodes. [default: 50]
    #[arg(long, value_name = "N")]
    pub large_cluster_size_threshold: Option<String>,
    /// Fraction of not-ready nodes at which a zone is considered unhealthy. [default: 0.55]
    #[arg(long, value_name = "SHARE")]
    pub unhealthy_zone_threshold: Option<String>,
    /// Time that new pods tolerate a not-ready node, unless they set their own toleration. [default: 300; fast: 4]
    #[arg(long, value_name = "SECONDS")]
    pub default_not_ready_toleration_seconds: Option<String>,
    /// Time that new pods tolerate an unreachable node, unless they set their own toleration. [default: 300; fast: 4]
    #[arg(long, value_name = "SECONDS")]
    pub default_unreachable_toleration_seconds: Option<String>,
    /// Time until a leader that does not renew its Lease is replaced, even if its server responds. [default: 15s]
    #[arg(long, value_name = "DURATION")]
    pub leader_elect_lease_duration: Option<String>,
    /// Time after which a leader that cannot renew its Lease stops. [default: 10s]
    #[arg(long, value_name = "DURATION")]
    pub leader_elect_renew_deadline: Option<String>,
    /// Interval between renewals of a leader's Lease. [default: 2s]
    #[arg(long, value_name = "DURATION")]
    pub leader_elect_retry_period: Option<String>,
}

impl FailoverArgs {
    /// Builds the failover settings from the flags and the file, if any are set.
    ///
    /// # Errors
    /// Returns a one-sentence message if a setting is invalid.
    pub fn settings(self, file: &mut File<'_>) -> Result<Option<Failover>, String> {
        macro_rules! given {
            ($($field:ident)*) => { [$((stringify!($field), self.$field)),*] };
        }
        let given = given!(
            failover node_monitor_grace_period node_startup_grace_period node_monitor_period node_eviction_rate
            secondary_node_eviction_rate large_cluster_size_threshold unhealthy_zone_threshold
            default_not_ready_toleration_seconds default_unreachable_toleration_seconds leader_elect_lease_duration
            leader_elect_renew_deadline leader_elect_retry_period
        );
        let mut failover: Option<Failover> = None;
        for (field, flag) in given {
            let name = field.replace('_', "-");
            let Some(setting) = file.one(flag, &name) else { continue };
            setting.read(|value| failover.get_or_insert_default().set(&name, value))?;
        }
        failover.iter().try_for_each(Failover::validate).map(|()| failover)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::args::config_file::Source;

    fn settings(text: &str) -> Result<Option<String>, String> {
        let source = Source { path: "c.toml".to_owned(), text: text.to_owned() };
        Ok(FailoverArgs::default().settings(&mut source.parse::<FailoverArgs>()?)?.map(|it| it.to_string()))
    }

    #[test]
    fn the_preset_is_applied_first_regardless_of_order() {
        assert_eq!(settings(""), Ok(None));
        let read = settings("node-eviction-rate = 0.5\nfailover = 'fast'\ndefault-not-ready-toleration-seconds = 9");
        assert_eq!(
            read.unwrap().unwrap(),
            "--failover=fast --node-eviction-rate=0.5 --default-not-ready-toleration-seconds=9"
        );
        assert!(settings("\nfailover = 'slow'").unwrap_err().starts_with("c.toml, line 2: --failover cannot be"));
    }
}
