//! The components of a process that faults can target individually.

use serde::{Deserialize, Serialize};

/// A part of a process that can hang, lag or crash while the rest of the process keeps running.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Component {
    /// A member's store. It accepts connections but does not respond to requests.
    Store,
    /// The delivery of watch events by an API server.
    ApiNews,
    /// The connections of an API server's clients.
    ApiServer,
    /// The reconcile loops of the controllers. Their caches, the work already started and the renewal of their Lease
    /// continue.
    Controllers,
    /// The renewal of the controllers' Lease. The controllers continue until they see that it has expired.
    Election,
    /// The scheduler, including the renewal of its Lease.
    Scheduler,
    /// All informer caches of a process.
    Informers,
    /// The informer of a single kind.
    Informer(Informer),
    /// The step in which a node agent starts to work on a pod.
    Pods,
    /// A node agent's updates of pod statuses.
    Statuses,
    /// The renewal of a node's Lease.
    NodeLease,
    Probes,
    /// The updates of a node's Service rules.
    Proxy,
}

/// An informer that follows one kind for one component.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Informer {
    ControllersPods,
    ControllersReplicaSets,
    ControllersDeployments,
    ControllersNodes,
    ControllersServices,
    ControllersNamespaces,
    SchedulerPods,
    SchedulerNodes,
    AgentPods,
    ProxyServices,
    ProxyEndpointSlices,
    ControllersJobs,
    ControllersStatefulSets,
    ControllersDaemonSets,
    ControllersClaims,
    AgentNodes,
    ControllersQuotas,
    ControllersEndpointSlices,
    ControllersBudgets,
    ControllersVolumes,
    ControllersAttachments,
    ControllersCronJobs,
    ControllersRevisions,
    ControllersConfigMaps,
    ControllersEndpoints,
    ControllersAccounts,
    /// The informer of the custom kind that simulated users define.
    ControllersCustomObjects,
    SchedulerClaims,
    SchedulerVolumes,
    SchedulerNamespaces,
    /// The NetworkPolicy informer of a node's packet filter, which enforces the policies.
    FilterPolicies,
    FilterPods,
    FilterNamespaces,
}

impl Informer {
    /// Returns the resource that must change for a fault of this informer to matter.
    pub fn needs(self) -> &'static str {
        use Informer::*;
        match self {
            ControllersPods | SchedulerPods | AgentPods => "pods",
            ControllersReplicaSets => "replicasets",
            ControllersDeployments => "deployments",
            ControllersNodes | SchedulerNodes | AgentNodes => "nodes",
            ControllersServices | ProxyServices => "services",
            ControllersNamespaces | SchedulerNamespaces => "namespaces",
            ControllersEndpointSlices | ProxyEndpointSlices => "endpointslices",
            ControllersJobs => "jobs",
            ControllersStatefulSets => "statefulsets",
            ControllersDaemonSets => "daemonsets",
            ControllersClaims | SchedulerClaims => "persistentvolumeclaims",
            ControllersVolumes | SchedulerVolumes => "persistentvolumes",
            ControllersQuotas => "resourcequotas",
            ControllersBudgets => "poddisruptionbudgets",
            ControllersAttachments => "volumeattachments",
            ControllersCronJobs => "cronjobs",
            ControllersRevisions => "controllerrevisions",
            ControllersConfigMaps => "configmaps",
            ControllersEndpoints => "endpoints",
            ControllersAccounts => "serviceaccounts",
            ControllersCustomObjects => "customresourcedefinitions",
            FilterPolicies | FilterPods | FilterNamespaces => "networkpolicies",
        }
    }
}

impl Component {
    /// Components of members that run a control plane.
    pub const OF_MEMBERS: [Component; 33] = [
        Component::Store,
        Component::ApiNews,
        Component::ApiServer,
        Component::Controllers,
        Component::Election,
        Component::Scheduler,
        Component::Informers,
        Component::Informer(Informer::ControllersPods),
        Component::Informer(Informer::ControllersReplicaSets),
        Component::Informer(Informer::ControllersDeployments),
        Component::Informer(Informer::ControllersNodes),
        Component::Informer(Informer::ControllersServices),
        Component::Informer(Informer::ControllersNamespaces),
        Component::Informer(Informer::ControllersJobs),
        Component::Informer(Informer::ControllersStatefulSets),
        Component::Informer(Informer::ControllersDaemonSets),
        Component::Informer(Informer::ControllersClaims),
        Component::Informer(Informer::ControllersQuotas),
        Component::Informer(Informer::ControllersEndpointSlices),
        Component::Informer(Informer::ControllersBudgets),
        Component::Informer(Informer::ControllersVolumes),
        Component::Informer(Informer::ControllersAttachments),
        Component::Informer(Informer::ControllersCronJobs),
        Component::Informer(Informer::ControllersRevisions),
        Component::Informer(Informer::ControllersConfigMaps),
        Component::Informer(Informer::SchedulerPods),
        Component::Informer(Informer::SchedulerNodes),
        Component::Informer(Informer::ControllersEndpoints),
        Component::Informer(Informer::ControllersAccounts),
        Component::Informer(Informer::ControllersCustomObjects),
        Component::Informer(Informer::SchedulerClaims),
        Component::Informer(Informer::SchedulerVolumes),
        Component::Informer(Informer::SchedulerNamespaces),
    ];

    /// Components of nodes.
    pub const OF_NODES: [Component; 13] = [
        Component::Pods,
        Component::Statuses,
        Component::NodeLease,
        Component::Probes,
        Component::Proxy,
        Component::Informers,
        Component::Informer(Informer::AgentPods),
        Component::Informer(Informer::AgentNodes),
        Component::Informer(Informer::ProxyServices),
        Component::Informer(Informer::ProxyEndpointSlices),
        Component::Informer(Informer::FilterPolicies),
        Component::Informer(Informer::FilterPods),
        Component::Informer(Informer::FilterNamespaces),
    ];

    /// Returns whether the component can crash on its own. A crash of the store terminates the process.
    pub fn crashes_alone(self) -> bool {
        self != Component::Store
    }
}
