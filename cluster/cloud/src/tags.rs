//! The tags that identify the cluster and object that a resource belongs to.

use std::collections::BTreeMap;

/// Values by key.
pub type Tags = BTreeMap<String, String>;

/// The name of the cluster that owns a resource. The cluster changes nothing that lacks it.
pub const CLUSTER: &str = "seaworthy.dev/cluster";

/// `server` or `node`, on groups, instances and the volumes of servers.
pub const ROLE: &str = "seaworthy.dev/role";

/// The `NAMESPACE/NAME` of the claim that a volume was created for.
pub const CLAIM: &str = "seaworthy.dev/claim";

/// The `NAMESPACE/NAME` of the Service that a load balancer, target group or security group was created for.
pub const SERVICE: &str = "seaworthy.dev/service";

/// The UID of that claim or Service.
pub const UID: &str = "seaworthy.dev/uid";

/// Prefix of a group's tags that declare the labels of its nodes, as for the upstream autoscaler.
pub const NODE_LABEL: &str = "k8s.io/cluster-autoscaler/node-template/label/";

/// Prefix of a group's tags that declare the taints of its nodes. The value is `VALUE:EFFECT`.
pub const NODE_TAINT: &str = "k8s.io/cluster-autoscaler/node-template/taint/";

/// Returns true if the tags mark a resource of `cluster`.
pub fn belong_to(tags: &Tags, cluster: &str) -> bool {
    tags.get(CLUSTER).is_some_and(|owner| owner == cluster)
}

/// Returns the tags of a new resource of `cluster`.
pub fn with_cluster(tags: &Tags, cluster: &str) -> Tags {
    let mut tags = tags.clone();
    tags.insert(CLUSTER.to_owned(), cluster.to_owned());
    tags
}
