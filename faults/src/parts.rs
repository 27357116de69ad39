//! Faults of individual components, and at specific points in their work. Except for store faults, they need at least
//! one node.

use crate::draw::{Draw, MS, SECOND};
use crate::{Actor, Component, FaultAction, Informer, Kind, Ns, Target, Trigger};

/// Duration for which the events of one object kind lag: long enough for several evictions, deletions and rollouts.
const LAG_NS: Ns = 30 * SECOND;

/// The controllers' informers that no other fault kind targets specifically.
const OTHER_INFORMERS: [Informer; 10] = [
    Informer::ControllersEndpointSlices,
    Informer::ControllersBudgets,
    Informer::ControllersVolumes,
    Informer::ControllersAttachments,
    Informer::ControllersCronJobs,
    Informer::ControllersRevisions,
    Informer::ControllersConfigMaps,
    Informer::ControllersEndpoints,
    Informer::ControllersAccounts,
    Informer::ControllersCustomObjects,
];

/// The scheduler's informers of kinds other than pods and nodes.
const SCHEDULER_INFORMERS: [Informer; 3] =
    [Informer::SchedulerClaims, Informer::SchedulerVolumes, Informer::SchedulerNamespaces];

const FILTER_INFORMERS: [Informer; 3] = [Informer::FilterPolicies, Informer::FilterPods, Informer::FilterNamespaces];

impl Draw {
    /// Hangs or slows a member's store. A store crash would be the same as a process crash.
    pub(crate) fn store_fault(&mut self) {
        let target = self.one_member();
        let component = Component::Store;
        let for_ns = self.duration();
        let what = match self.chance(700) {
            true => FaultAction::Hang { target, component },
            false => FaultAction::Slow { target, component, delay_ns: self.between(MS / 10, 20 * MS) },
        };
        self.at_any_time(for_ns, what);
    }

    pub(crate) fn api_server(&mut self) {
        let target = self.one_member();
        self.component_fault(target, Component::ApiServer);
    }

    pub(crate) fn api_watches(&mut self) {
        let target = self.one_member();
        self.component_fault(target, Component::ApiNews);
    }

    pub(crate) fn api_stale(&mut self) {
        let target = self.one_member();
        let for_ns = self.component_fault_duration();
        self.at_any_time(for_ns, FaultAction::StandStill { target });
    }

    pub(crate) fn controllers(&mut self) {
        let target = self.likely_leader(Target::Controllers);
        self.component_fault(target, Component::Controllers);
    }

    pub(crate) fn election(&mut self) {
        let target = self.likely_leader(Target::Controllers);
        self.component_fault(target, Component::Election);
    }

    pub(crate) fn scheduler(&mut self) {
        let target = self.likely_leader(Target::Scheduler);
        self.component_fault(target, Component::Scheduler);
    }

    pub(crate) fn informers(&mut self) {
        let target = match self.between(0, 9) {
            0..=2 => Target::Controllers,
            3..=5 => Target::Scheduler,
            _ => self.nodes(),
        };
        self.component_fault(target, Component::Informers);
    }

    pub(crate) fn informer(&mut self) {
        let (informer, target) = match self.between(0, 21) {
            0 | 1 => (Informer::ControllersPods, Target::Controllers),
            2 => (Informer::ControllersReplicaSets, Target::Controllers),
            3 => (Informer::ControllersDeployments, Target::Controllers),
            4 => (Informer::ControllersNodes, Target::Controllers),
            5 => (Informer::ControllersServices, Target::Controllers),
            6 => (Informer::ControllersNamespaces, Target::Controllers),
            7 | 8 => (Informer::SchedulerPods, Target::Scheduler),
            9 => (Informer::SchedulerNodes, Target::Scheduler),
            10 => (Informer::AgentPods, self.nodes()),
            11 => (Informer::AgentNodes, self.nodes()),
            12 => (Informer::ProxyServices, self.nodes()),
            13 => (Informer::ProxyEndpointSlices, self.nodes()),
            14 | 15 => (self.informer_of_workload(), Target::Controllers),
            16 => (self.take(&mut SCHEDULER_INFORMERS.to_vec()), Target::Scheduler),
            17 => (self.take(&mut FILTER_INFORMERS.to_vec()), self.nodes()),
            _ => (self.take(&mut OTHER_INFORMERS.to_vec()), Target::Controllers),
        };
        self.component_fault(target, Component::Informer(informer));
    }

    /// Slows pod informers or status updates for a long time. Most decisions compare pods with objects of another kind,
    /// but stale pods make only a few of them wrong, so a lag of a few seconds would rarely expose a bug.
    pub(crate) fn pods_lag(&mut self) {
        let nodes = self.all_nodes();
        let (target, component) = match self.between(0, 5) {
            0..=2 => (self.all_members(), Component::Informer(Informer::ControllersPods)),
            3 => (self.all_members(), Component::Informer(Informer::SchedulerPods)),
            4 => (nodes, Component::Informer(Informer::AgentPods)),
            _ => (nodes, Component::Statuses),
        };
        let delay_ns = self.between(50 * MS, SECOND);
        self.at_any_time(LAG_NS, FaultAction::Slow { target, component, delay_ns });
    }

    /// Slows or stops the informers of a kind other than pods, so that cached pods are newer than their owners or
    /// nodes.
    pub(crate) fn kind_lag(&mut self) {
        let informer = match self.between(0, 9) {
            0 | 1 => Informer::ControllersReplicaSets,
            2 => Informer::ControllersDeployments,
            3 => Informer::ControllersNodes,
            4 => Informer::ControllersServices,
            5 | 6 => Informer::SchedulerNodes,
            7 => Informer::AgentNodes,
            _ => self.take(&mut FILTER_INFORMERS.to_vec()),
        };
        self.lag_of(informer);
    }

    /// Slows or stops the informers of workloads other than Deployments, or of their claims and quotas.
    pub(crate) fn workload_lag(&mut self) {
        let informer = self.informer_of_workload();
        self.lag_of(informer);
    }

    /// Slows about a quarter of the control plane's informers, and at least one, so that the cache of any kind can be
    /// ahead of or behind that of any other.
    pub(crate) fn cache_skew(&mut self) {
        let for_ns = LAG_NS.min(self.faults_ns / 2);
        let at = self.time_for(for_ns);
        let informers = Component::OF_MEMBERS.into_iter().filter(|it| matches!(it, Component::Informer(_)));
        let certain = self.take(&mut informers.clone().collect());
        for component in informers {
            if component == certain || self.chance(220) {
                let (target, delay_ns) = (self.all_members(), self.between(50 * MS, 2 * SECOND));
                self.push(Trigger::At(at), for_ns, FaultAction::Slow { target, component, delay_ns });
            }
        }
    }

    fn informer_of_workload(&mut self) -> Informer {
        match self.between(0, 4) {
            0 => Informer::ControllersJobs,
            1 => Informer::ControllersStatefulSets,
            2 => Informer::ControllersDaemonSets,
            3 => Informer::ControllersClaims,
            _ => Informer::ControllersQuotas,
        }
    }

    fn lag_of(&mut self, informer: Informer) {
        let component = Component::Informer(informer);
        let target = self.hosts_of(component);
        if self.chance(400) {
            let for_ns = self.between(2 * SECOND, LAG_NS);
            return self.at_any_time_or_last(for_ns, FaultAction::Hang { target, component });
        }
        let delay_ns = self.between(50 * MS, SECOND);
        self.at_any_time(LAG_NS, FaultAction::Slow { target, component, delay_ns });
    }

    /// Returns all nodes or all members, whichever run the component.
    pub(crate) fn hosts_of(&self, component: Component) -> Target {
        if Component::OF_NODES.contains(&component) { self.all_nodes() } else { self.all_members() }
    }

    pub(crate) fn node_pods(&mut self) {
        let target = self.nodes();
        self.component_fault(target, Component::Pods);
    }

    pub(crate) fn node_status(&mut self) {
        let target = self.nodes();
        self.component_fault(target, Component::Statuses);
    }

    pub(crate) fn node_lease(&mut self) {
        let target = self.nodes();
        self.component_fault(target, Component::NodeLease);
    }

    pub(crate) fn node_probes(&mut self) {
        let target = self.nodes();
        self.component_fault(target, Component::Probes);
    }

    pub(crate) fn node_proxy(&mut self) {
        let target = self.nodes();
        self.component_fault(target, Component::Proxy);
    }

    /// Makes one component hang, lag or crash. The rest of its process keeps running, which hides the failure from
    /// peers.
    fn component_fault(&mut self, target: Target, component: Component) {
        let what = match self.between(0, 9) {
            0..=3 => FaultAction::Hang { target, component },
            4..=6 => {
                let delay_ns =
                    if self.chance(600) { self.between(MS, 50 * MS) } else { self.between(50 * MS, 3 * SECOND) };
                FaultAction::Slow { target, component, delay_ns }
            }
            _ => FaultAction::Crash { target, component },
        };
        let for_ns = self.component_fault_duration();
        self.at_any_time(for_ns, what);
    }

    /// Picks a duration for a component fault: shorter than a request, shorter than a Lease, or longer than most
    /// timeouts.
    fn component_fault_duration(&mut self) -> Ns {
        match self.between(0, 9) {
            0..=2 => self.between(5 * MS, 900 * MS),
            3..=5 => self.between(SECOND, 12 * SECOND),
            6..=7 => self.between(12 * SECOND, 50 * SECOND),
            _ => self.between(60 * SECOND, 180 * SECOND),
        }
    }

    /// Usually picks the member whose component is the leader, because standby components do little.
    fn likely_leader(&mut self, leader: Target) -> Target {
        if self.chance(800) { leader } else { self.one_member() }
    }

    /// Kills a controller at one write of a plan; half of the time it has already performed other writes of that plan.
    /// Sometimes also makes a store replica lag until after the restart: either the controller's own, or another that
    /// its successor may read from.
    pub(crate) fn crash_point(&mut self) {
        let (when, for_ns) = self.kill_at_effect(Actor::ControlPlane);
        let from = when.earliest();
        let lag_ns = self.lag().max(for_ns + SECOND);
        match self.between(0, 9) {
            0..=5 => {}
            6..=7 => self.push_as_kind(Kind::ApiLag, when, lag_ns, FaultAction::Lag { target: Target::Marked }),
            _ => {
                let target = self.one_member();
                self.push_as_kind(Kind::ApiLag, Trigger::At(from), lag_ns, FaultAction::Lag { target });
            }
        }
    }

    pub(crate) fn scheduler_crash_point(&mut self) {
        self.kill_at_effect(Actor::Scheduler);
    }

    /// Kills agents several times, because they have many kinds of effects and restart without an election.
    pub(crate) fn node_crash_point(&mut self) {
        for _ in 0..self.between(1, 5) {
            self.kill_at_effect(Actor::Agent);
        }
    }

    pub(crate) fn proxy_crash_point(&mut self) {
        self.kill_at_effect(Actor::Proxy);
    }

    /// Kills a process before or after one of its effects. Returns the trigger and the time until it is back.
    fn kill_at_effect(&mut self, of: Actor) -> (Trigger, Ns) {
        let for_ns = self.restart_time();
        let from = self.time_for(for_ns);
        // A proxy replaces all its rules in one effect, so its plans have no second one.
        let index = u64::from(self.chance(500) && of != Actor::Proxy);
        // Either one of the first effects, or one in the middle of later activity.
        let nth = if self.chance(600) { self.between(1, 3) } else { self.between(4, 40) } as u32;
        let when = Trigger::Effect { from, nth, index, before: self.chance(600), of };
        self.push(when.clone(), for_ns, FaultAction::Kill { target: Target::Marked });
        (when, for_ns)
    }
}
