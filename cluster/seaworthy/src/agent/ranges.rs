//! Reconciles an agent's pod and Service CIDR ranges with those reported by its servers. Does no I/O.

use apiserver::ServiceCidr;
use roles::{PodRange, RuntimeConfig};

/// Replaces default ranges by the cluster's, and returns a warning for each mismatch that remains. Other ranges stay,
/// because a CNI plugin may have its own.
pub(super) fn adopt(runtime: &mut RuntimeConfig, pods: Option<PodRange>, services: Option<ServiceCidr>) -> Vec<String> {
    // The servers may have switched away from a hollow range since they reported it.
    let pods = pods.filter(|pods| !pods.is_hollow());
    if !runtime.is_real() {
        let warning = |pods| {
            format!(
                "this node is hollow, and its pods cannot listen in the cluster's range {pods}; for real containers, \
                 start the agent with --runtime containerd"
            )
        };
        return pods.map(warning).into_iter().collect();
    }
    runtime.pods = pods.filter(|_| runtime.pods == PodRange::real()).unwrap_or(runtime.pods);
    runtime.services = services.filter(|_| runtime.services == ServiceCidr::default()).unwrap_or(runtime.services);
    let mismatches = [
        pods.filter(|pods| *pods != runtime.pods).map(|pods| format!("--pod-cidr {pods}")),
        services.filter(|services| *services != runtime.services).map(|services| format!("--service-cidr {services}")),
    ];
    let warning = |flag| format!("the servers have {flag}; leave that flag out here, and the agent takes their range");
    mismatches.into_iter().flatten().map(warning).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use roles::RuntimeKind::{self, Containerd, Hollow};

    /// Returns the agent's ranges and its number of warnings, in a cluster whose Service CIDR is 10.50.0.0/16.
    fn check(kind: RuntimeKind, own: &str, cluster: &str) -> String {
        let mut runtime = RuntimeConfig { kind, pods: own.parse().unwrap(), ..RuntimeConfig::default() };
        let warnings = adopt(&mut runtime, cluster.parse().ok(), "10.50.0.0/16".parse().ok());
        format!("{} {} {}", runtime.pods, runtime.services, warnings.len())
    }

    #[test]
    fn cluster_range_replaces_only_the_default() {
        assert_eq!(check(Containerd, "10.244.0.0/16", "172.20.0.0/16"), "172.20.0.0/16 10.50.0.0/16 0");
        assert_eq!(check(Containerd, "10.42.0.0/16", "172.20.0.0/16"), "10.42.0.0/16 10.50.0.0/16 1");
        assert_eq!(check(Containerd, "10.244.0.0/16", "127.64.0.0/10"), "10.244.0.0/16 10.50.0.0/16 0");
        assert_eq!(check(Containerd, "10.244.0.0/16", ""), "10.244.0.0/16 10.50.0.0/16 0");
    }

    #[test]
    fn a_hollow_node_warns_of_a_range_for_real_pods() {
        assert!(check(Hollow, "10.244.0.0/16", "10.244.0.0/16").ends_with(" 1"));
        assert!(check(Hollow, "10.244.0.0/16", "127.64.0.0/10").ends_with(" 0"));
    }
}
