//! The description of a trial of an orchestrator on real hosts.
//!
//! **Invariant:** the schedule depends neither on the system nor on what the hosts can do
//! (`the_schedule_depends_only_on_seed_and_size`).

use crate::actions::is_supported;
use crate::clock::SECOND;
use crate::placement::{LOCAL_SERVERS, Placement};
use crate::process::name;
use crate::refusal::{MEMORY_MEGABYTES, Refusal};
use crate::runtime::Runtime;
use crate::schedule;
use crate::system::System;
use faults::matrix::MatrixCase;
use faults::{FaultAction, Kind, Ns, Real, Schedule, Swarm};
use hosts::Inventory;
use record::{Cluster, Config, UserWorkload, Vantage};
use std::collections::BTreeSet;
use std::path::PathBuf;
use workloads::selection::EnabledWorkloads;

/// Time without faults at the end: the time limit for convergence, plus time to observe it.
const CALM_NS: Ns = 110 * SECOND;

/// One write in ten seconds, which leaves an emulated machine time for each rollout.
const LIGHT_WRITES_PER_KS: u32 = 100;

/// The system, hosts, workload and faults of a trial.
#[derive(Clone, Debug)]
pub struct Order {
    pub system: System,
    pub runtime: Runtime,
    pub inventory: Inventory,
    /// Absolute path of a new directory for logs, and for the data of local hosts.
    pub directory: PathBuf,
    /// Seed of the workload and the schedule.
    pub seed: u64,
    pub config: Config,
    /// The kinds of faults that were asked for.
    pub kinds: Vec<Kind>,
    pub schedule: Schedule,
    /// Planted bugs to switch on in Seaworthy's processes.
    pub mutants: Vec<String>,
    pub vantage: Vantage,
    pub refusal: Option<Refusal>,
}

impl Order {
    /// Returns a trial with this many minutes of faults of all [`kinds`].
    pub fn new(
        system: System,
        runtime: Runtime,
        inventory: Inventory,
        minutes: u32,
        seed: u64,
        directory: PathBuf,
    ) -> Self {
        let topology = Placement::of(&inventory).topology();
        let mut config = Config {
            scenario: "real orchestrator".to_owned(),
            members: topology.members,
            one_more_permille: 0,
            freeze_minority_permille: 0,
            client_hosts: 1,
            faults_ns: Ns::from(minutes) * 60 * SECOND,
            calm_ns: CALM_NS,
            rate: 0,
            keys: 0,
            faults: true,
            cluster: Some(runtime.cluster_of(topology.nodes)),
            backend: <_>::default(),
            rules: None,
            tests: None,
            workloads: None,
            has_focus_areas: false,
            steps: None,
            application: None,
            accepted: Vec::new(),
            ends_at_rest: false,
            small: None,
            shrunk: None,
        };
        config.workloads = Some(workloads(&config, seed));
        let (directory, schedule) = (std::path::absolute(&directory).unwrap_or(directory), Schedule::default());
        Self {
            system,
            runtime,
            inventory,
            directory,
            seed,
            config,
            kinds: Vec::new(),
            schedule,
            mutants: Vec::new(),
            vantage: Vantage::Both,
            refusal: None,
        }
        .with_kinds(&kinds())
    }

    /// Generates the schedule from these kinds. Each kind gets at least one attack, and at most one per minute.
    #[must_use]
    pub fn with_kinds(self, chosen: &[Kind]) -> Self {
        let kinds: Vec<Kind> = kinds().into_iter().filter(|kind| chosen.contains(kind)).collect();
        let faults_ns = self.config.faults_ns;
        let most = u32::try_from(faults_ns / (60 * SECOND)).unwrap_or(u32::MAX);
        let own_permille = kinds.iter().map(|kind| (*kind, 1000)).collect();
        let swarm = Swarm { kinds: kinds.clone(), most, own_permille, ..Swarm::default() };
        let hosts = self.hosts();
        let mut schedule = faults::draw(&swarm, self.seed, hosts, faults_ns);
        if self.runtime == Runtime::Containerd && kinds.contains(&Kind::NodeKill) {
            schedule::kill_agents_alone(&mut schedule, hosts.nodes, faults_ns);
        }
        // An attack may include faults of kinds that were not chosen.
        schedule.faults.retain(|fault| kinds.contains(&fault.kind) && is_supported(&fault.what));
        schedule.faults.sort_by_key(|fault| fault.when.earliest());
        Self { kinds, schedule, ..self }
    }

    /// Takes the faults of a matrix case. They last for the whole fault phase, because a fault on a real host is
    /// a lease, and the lost node's agent is killed. Returns `None` if real hosts lack the case's fault.
    pub fn with_case(mut self, case: MatrixCase) -> Option<Self> {
        if !case.row.secondary_faults.is_empty() {
            return None;
        }
        self.schedule = case.schedule(self.hosts());
        for fault in &mut self.schedule.faults {
            fault.for_ns = self.config.faults_ns - fault.when.earliest();
            if fault.kind == Kind::NodeLost {
                fault.kind = Kind::NodeKill;
                fault.what = FaultAction::Kill { target: fault.what.target().clone() };
            }
        }
        self.kinds = vec![case.row.kind, Kind::NodeKill];
        self.config.cluster = Some(Cluster { fast_failover: true, ..self.cluster() });
        self.schedule.faults.iter().all(|it| kinds().contains(&it.kind) && is_supported(&it.what)).then_some(self)
    }

    /// Takes the faults of a refusal. The logs may be incomplete, so the trial is judged from outside.
    #[must_use]
    pub fn with_refusal(mut self, refusal: Refusal) -> Self {
        self.schedule = refusal.schedule(self.config.members, self.config.faults_ns);
        self.kinds = self.schedule.faults.iter().map(|fault| fault.kind).collect();
        self.kinds.dedup();
        let mut cluster = self.cluster();
        cluster.size.memory_megabytes = (refusal == Refusal::MemoryLimit).then_some(MEMORY_MEGABYTES);
        self.config.cluster = Some(cluster);
        Self { refusal: Some(refusal), ..self }.judged_from_outside()
    }

    /// Leaves only the probes, and users who rarely change one small Deployment.
    #[must_use]
    pub fn with_light_load(mut self) -> Self {
        let cluster = self.cluster();
        self.config.cluster =
            Some(Cluster { apps: 1, pods: cluster.nodes, writes_per_ks: LIGHT_WRITES_PER_KS, ..cluster });
        self.config.workloads = Some(BTreeSet::new());
        self
    }

    fn hosts(&self) -> faults::Hosts {
        let Cluster { nodes, zones, .. } = self.cluster();
        faults::Hosts { members: self.config.members, client_hosts: 0, nodes, zones }
    }

    /// Observes the system only through its API and container runtimes.
    #[must_use]
    pub fn judged_from_outside(mut self) -> Self {
        let vantage = match self.system {
            System::Seaworthy { .. } => Vantage::Outside,
            System::Kubernetes { .. } => Vantage::Kubernetes,
        };
        self.config.calm_ns += vantage.backoff_ns();
        Self { vantage, ..self }
    }

    pub(crate) fn cluster(&self) -> Cluster {
        self.config.cluster.clone().unwrap_or_else(|| self.runtime.cluster())
    }

    /// Returns the path of the pods' image archive on the testbed machine.
    pub(crate) fn images(&self) -> PathBuf {
        self.directory.join("images.tar")
    }
}

/// User workloads that every trial has. They replace the store clients, which real trials lack.
const API_WORKLOADS: [UserWorkload; 4] = [
    UserWorkload::Watchers,
    UserWorkload::ConditionalWrites,
    UserWorkload::PagedLists,
    UserWorkload::CompetingAppliers,
];

/// Returns the user workloads that the seed selects, plus those that test API consistency.
fn workloads(config: &Config, seed: u64) -> BTreeSet<UserWorkload> {
    UserWorkload::ALL
        .iter()
        .copied()
        .filter(|workload| EnabledWorkloads::of(config, seed).has(*workload))
        // Its pods only claim to use memory, which the agent of a real process does not count against its machine.
        .filter(|workload| *workload != UserWorkload::MemoryPressure)
        .chain(API_WORKLOADS)
        .collect()
}

/// Returns the kinds of faults that can be injected into real hosts.
pub fn kinds() -> Vec<Kind> {
    Kind::all().chain(Kind::only_real()).filter(|kind| kind.row().real != Real::Never).collect()
}

/// Returns hosts on this machine, one for each server and node. They are Linux namespaces, unless the nodes are hollow
/// and this machine or user cannot create namespaces.
pub fn local_hosts(runtime: Runtime) -> Inventory {
    let servers = (0..LOCAL_SERVERS).map(|server| name("s", server));
    let names: Vec<String> = servers.chain((0..runtime.cluster().nodes).map(|node| name("n", node))).collect();
    let namespaces = Inventory::Local(names.clone());
    if runtime == Runtime::Hollow && hosts::check(&namespaces, &hosts::Needs::default()).is_err() {
        return Inventory::Loopback(names);
    }
    namespaces
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Returns a trial of ten minutes with three servers and two hollow nodes.
    pub(crate) fn order(inventory: fn(Vec<String>) -> Inventory, seed: u64) -> Order {
        let inventory = inventory(["s1", "s2", "s3", "n1", "n2"].map(str::to_owned).into());
        Order::new(
            System::Seaworthy { program: PathBuf::new(), etcd: None },
            Runtime::Hollow,
            inventory,
            10,
            seed,
            "out".into(),
        )
    }

    fn drawn(order: &Order) -> BTreeSet<Kind> {
        order.schedule.faults.iter().map(|fault| fault.kind).collect()
    }

    #[test]
    fn the_schedule_depends_only_on_seed_and_size() {
        assert_eq!(order(Inventory::Local, 1).schedule, order(Inventory::Loopback, 1).schedule);
        assert_ne!(order(Inventory::Local, 1).schedule, order(Inventory::Local, 2).schedule);
    }

    #[test]
    fn a_schedule_has_the_chosen_kinds_and_no_others() {
        let all: BTreeSet<Kind> = (1..4).flat_map(|seed| drawn(&order(Inventory::Local, seed))).collect();
        assert_eq!(all, kinds().into_iter().collect());
        let chosen = [Kind::DiskWipe, Kind::NodeKill];
        assert_eq!(drawn(&order(Inventory::Local, 1).with_kinds(&chosen)), chosen.into());
    }
}
