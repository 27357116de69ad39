//! The flags for the timeouts after which leaders and pods move. They have the names that they have in Kubernetes.

use crate::cli::args::config_file::{ServerFile, Setting, Source};
use clap::Args;
use roles::Failover;

#[derive(Debug, Default, Args)]
#[command(next_help_heading = "Failover (a server that starts with any of these sets them for the whole cluster)")]
pub struct FailoverArgs {
    /// Preset of the flags below: `default` for Kubernetes' timeouts, or `fast` to replace the pods of a dead node after
    /// about 15 s. [default: what the cluster has]
    #[arg(long, value_name = "PRESET")]
    pub failover: Option<String>,
    /// Time for which a node may be silent before it is not ready. [default: 50s; fast: 10s]
    #[arg(long, value_name = "DURATION")]
    pub node_monitor_grace_period: Option<String>,
    /// The same for a node that has never reported. [default: 1m]
    #[arg(long, value_name = "DURATION")]
    pub node_startup_grace_period: Option<String>,
    /// Interval between checks of a node that is not ready. [default: 5s; fast: 1s]
    #[arg(long, value_name = "DURATION")]
    pub node_monitor_period: Option<String>,
    /// Nodes per second and zone whose pods are evicted. [default: 0.1]
    #[arg(long, value_name = "RATE")]
    pub node_eviction_rate: Option<String>,
    /// The same in an unhealthy zone. [default: 0.01]
    #[arg(long, value_name = "RATE")]
    pub secondary_node_eviction_rate: Option<String>,
    /// Number of nodes up to which an unhealthy zone has no evictions. [default: 50]
    #[arg(long, value_name = "N")]
    pub large_cluster_size_threshold: Option<String>,
    /// Share of nodes that are not ready from which a zone is unhealthy. [default: 0.55]
    #[arg(long, value_name = "SHARE")]
    pub unhealthy_zone_threshold: Option<String>,
    /// Time for which new pods stay on a node that is not ready, unless they have such a toleration. [default: 300; fast: 4]
    #[arg(long, value_name = "SECONDS")]
    pub default_not_ready_toleration_seconds: Option<String>,
    /// The same for a node that is unreachable. [default: 300; fast: 4]
    #[arg(long, value_name = "SECONDS")]
    pub default_unreachable_toleration_seconds: Option<String>,
    /// Time until a leader that does not renew its Lease is replaced, although its server answers. [default: 15s]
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
    /// Returns the settings that the flags and the file describe, if they have any.
    ///
    /// # Errors
    /// Returns the mistake, in one sentence.
    pub fn settings(self, file: &mut ServerFile, source: &Source) -> Result<Option<Failover>, String> {
        macro_rules! given {
            ($($field:ident)*) => { [$((stringify!($field), Setting::of(self.$field, file.$field.take(), source))),*] };
        }
        let given = given!(
            failover node_monitor_grace_period node_startup_grace_period node_monitor_period node_eviction_rate
            secondary_node_eviction_rate large_cluster_size_threshold unhealthy_zone_threshold
            default_not_ready_toleration_seconds default_unreachable_toleration_seconds leader_elect_lease_duration
            leader_elect_renew_deadline leader_elect_retry_period
        );
        let mut failover: Option<Failover> = None;
        for (field, setting) in given {
            let Some(setting) = setting else { continue };
            setting.read(|value| failover.get_or_insert_default().set(&field.replace('_', "-"), value))?;
        }
        failover.iter().try_for_each(Failover::validate).map(|()| failover)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(text: &str) -> Result<Option<String>, String> {
        let source = Source { path: "c.toml".to_owned(), text: text.to_owned() };
        Ok(FailoverArgs::default().settings(&mut source.parse()?, &source)?.map(|it| it.to_string()))
    }

    #[test]
    fn the_preset_comes_first_wherever_it_stands() {
        assert_eq!(settings(""), Ok(None));
        let read = settings("node-eviction-rate = 0.5\nfailover = 'fast'\ndefault-not-ready-toleration-seconds = 9");
        assert_eq!(
            read.unwrap().unwrap(),
            "--failover=fast --node-eviction-rate=0.5 --default-not-ready-toleration-seconds=9"
        );
        assert!(settings("\nfailover = 'slow'").unwrap_err().starts_with("c.toml, line 2: --failover cannot be"));
    }
}
