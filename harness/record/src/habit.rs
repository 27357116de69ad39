//! Habits: what the clients of a trial do besides their usual work.

use serde::{Deserialize, Serialize};

/// A habit of the clients of a trial. `workloads::habits` says which of them a trial has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Habit {
    /// Operators drain nodes, evict and delete pods, and run some once.
    Maintenance,
    /// Users wait for the result of a change before they make the next, so that what got stuck stays so.
    Patience,
    /// Pods and Deployments are created again as soon as they are deleted, under the same names.
    ReusedNames,
    /// Deployments are scaled several times within a second.
    Rescaling,
    /// Nodes are labelled and tainted, removed, and registered again.
    ChangingNodes,
    /// A node is reserved by a taint, which the pods on it tolerate for some seconds.
    ReservedNode,
    /// Some nodes join the cluster late.
    LateNodes,
    /// Namespaces are deleted while they are full.
    FullNamespaces,
    /// Disruption budgets are edited.
    EditedBudgets,
    /// The pods of a disruption budget are evicted as fast as it allows.
    Evictions,
    /// Clients create objects together with their owners, and lift finalizers late.
    OwnedObjects,
    /// A ReplicaSet is deleted without its pods, and another one adopts them.
    Orphans,
    /// Pods ask for more than the nodes have, and wait for each other.
    CrowdedNodes,
    /// StatefulSets with claims are scaled, updated, broken and deleted, and claims compete for volumes.
    StatefulSets,
    /// The pods of a StatefulSet move between nodes with the disks of a CSI driver.
    Disks,
    /// A DaemonSet is updated and moved between nodes.
    DaemonSets,
    /// Jobs are run, suspended and deleted, and a CronJob starts more.
    BatchJobs,
    /// The target of an autoscaler swings.
    Autoscaling,
    /// Hardly anybody does anything, so that nothing else wakes who forgot something.
    IdleCluster,
    /// Clients of the store use the leases of others.
    SharedLeases,
    /// Clients of the store repeat writes of unknown outcome.
    RepeatedWrites,
    /// Watchers of the store have several watches on one connection.
    SharedConnections,
    /// Several Services are created and changed at the same time.
    ChangingServices,
    /// NetworkPolicies are written, changed and deleted.
    NetworkPolicies,
    /// Rights are given and taken away, and tokens of service accounts expire.
    ChangingRights,
    /// Clients create pods beyond a quota.
    Quotas,
    /// Managers apply and patch the same fields.
    CompetingAppliers,
    /// Definitions come, change and go, and a webhook converts their objects.
    CustomKinds,
    /// Admission webhooks come, change and go, and fail.
    Webhooks,
    /// Lists are read slowly, page by page.
    PagedLists,
    /// Pods read ConfigMaps and Secrets that change, go and come late. The nodes have files, mounts and cgroups.
    Configuration,
    /// Pods attract and repel each other, spread over zones, and compete for host ports, while their labels change.
    Affinities,
    /// Running pods get new images, sizes, deadlines and ephemeral containers. Some crash, start slowly or fail their probes.
    EditedPods,
    /// Clients get, list and watch objects by labels and fields, and resume each watch at another server.
    Watchers,
    /// Clients update and delete the same objects on the condition that they are still as they were read.
    ConditionalWrites,
    /// Users delete what controllers have made, some of it by force or while a finalizer holds it.
    Meddling,
    /// Objects that other habits leave out are created, edited, deleted and replaced, in [`ASSORTED`].
    AssortedObjects,
    /// Rules of admission come and go in [`GUARDED`], while users create pods that each break one of them.
    AdmissionRules,
    /// Pods compete for a node's memory by resizes, for an extended resource, and for [`EXCLUSIVE_CLAIM`].
    ScarceResources,
    /// Pods use far more memory than they request, until their nodes evict them.
    MemoryPressure,
    /// A Deployment has a pod on every node, and nobody changes it.
    SteadyDeployment,
    /// The cluster runs in a cloud, and users ask for its machines, volumes and load balancers.
    Cloud,
}

/// The namespace of [`Habit::AssortedObjects`], and the prefix of the names of its ClusterRoles.
pub const ASSORTED: &str = "assorted";

/// Name of the claim with the access mode `ReadWriteOncePod`.
pub const EXCLUSIVE_CLAIM: &str = "exclusive";

/// The namespace of [`Habit::AdmissionRules`], and the name of its LimitRange, its policy and the policy's binding.
pub const GUARDED: &str = "guarded";

/// The label with which a namespace enforces a Pod Security Standard.
pub const ENFORCE_LABEL: &str = "pod-security.kubernetes.io/enforce";

/// A rule of [`Habit::AdmissionRules`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AdmissionRule {
    /// In force while the namespace has [`ENFORCE_LABEL`].
    PodSecurity,
    LimitRange,
    /// In force while both the ValidatingAdmissionPolicy and its binding exist.
    Policy,
}

impl AdmissionRule {
    pub const ALL: [Self; 3] = [Self::PodSecurity, Self::LimitRange, Self::Policy];

    /// Returns the name of the pod that breaks this rule and no other.
    pub fn offender(self) -> &'static str {
        match self {
            Self::PodSecurity => "privileged",
            Self::LimitRange => "oversized",
            Self::Policy => "unsigned",
        }
    }
}

impl Habit {
    /// Returns whether it is a habit of the store's own clients, which needs no orchestrator.
    pub fn is_of_store(self) -> bool {
        matches!(self, Self::SharedLeases | Self::RepeatedWrites | Self::SharedConnections)
    }
}
