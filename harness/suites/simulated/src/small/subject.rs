//! The subjects of small trials, and the least cluster that each needs.

use crate::external;
use crate::settings::LOADED_CASE;
use crate::stage::cloud;
use crate::trial::SECOND;
use faults::aimed::{Attack, Uses};
use faults::{Kind, Ns};
use record::UserWorkload::{self, *};
use record::{CONVERGE_NS, Cluster, Config, Size};
use rt::random::Random;
use std::collections::{BTreeMap, BTreeSet};
use workloads::focus_areas::FocusArea;
use workloads::random::one_of;

/// The bound for convergence, and time for users to clean up before it begins.
const CALM_NS: Ns = CONVERGE_NS + 15 * SECOND;

/// The workloads that only change how users roll out their Deployments.
const OF_ROLLOUTS: [UserWorkload; 2] = [Patience, Rescaling];

/// The workloads that act on the pods of those Deployments, or on their nodes.
const OF_RUNNING_PODS: [UserWorkload; 8] =
    [Maintenance, Meddling, NetworkPolicies, ChangingNodes, LateNodes, ReusedNames, IdleCluster, MemoryPressure];

/// The workloads that are judged by calls to Services.
const OF_CALLS: [UserWorkload; 4] = [NetworkPolicies, ChangingServices, Site, Rescaling];

/// The workloads that need other clients of the store, which compact its history.
const OF_HISTORY: [UserWorkload; 3] = [Watchers, PagedLists, Etcd];

/// The workloads that are judged by files, which an agent updates only once a minute.
const OF_FILES: [UserWorkload; 1] = [Configuration];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Subject {
    Workload(UserWorkload),
    /// The time for which one fault keeps an idle cluster from serving.
    Probes,
}

impl Subject {
    pub(super) fn all() -> impl Iterator<Item = Self> {
        UserWorkload::ALL.iter().copied().map(Self::Workload).chain([Self::Probes])
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Workload(workload) => workload.row().name,
            Self::Probes => "probes",
        }
    }

    /// Returns the attacks that can meet it.
    pub(super) fn attacks(self, uses: &BTreeMap<UserWorkload, Uses>) -> Vec<Attack> {
        match self {
            Self::Workload(workload) => self.attacks_with(&uses[&workload]),
            Self::Probes => self.attacks_with(&Uses::default()),
        }
    }

    /// Returns the attacks that can meet it and its companions, which together use `uses`.
    pub(super) fn attacks_with(self, uses: &Uses) -> Vec<Attack> {
        let of_store = || Kind::of_store().flat_map(|kind| Attack::of(kind, 3));
        match self {
            Self::Probes => Kind::all().map(|kind| Attack::of(kind, 3)[1]).collect(),
            Self::Workload(workload) if workload.is_of_store() => of_store().collect(),
            Self::Workload(Etcd) => of_store().filter(|it| external::allows(it.kind)).collect(),
            Self::Workload(Cloud) => {
                Kind::of_cloud().chain([Kind::CrashPoint]).flat_map(|kind| Attack::of(kind, 1)).collect()
            }
            Self::Workload(_) => uses.attacks(),
        }
    }

    /// Returns the trial for an attack, and what its workloads use.
    pub(super) fn configure(
        self,
        config: Config,
        attack: Attack,
        uses: &BTreeMap<UserWorkload, Uses>,
        random: &mut Random,
    ) -> (Config, Uses) {
        let config = Config { members: attack.servers, ..config };
        let workload = match self {
            Self::Probes => return (probed(config, attack), Uses::default()),
            Self::Workload(Cloud) => return (cloud::scenario(config), Uses::default()),
            Self::Workload(workload) if workload.is_of_store() => {
                return (store(config, workload, random), Uses::default());
            }
            Self::Workload(workload) => workload,
        };
        let mut companions = if workload == Etcd { vec![Watchers] } else { FocusArea::companions(workload) };
        let mut workloads = BTreeSet::from([workload]);
        for _ in 0..one_of(random, &[0, 1, 1, 2, 2]).min(companions.len()) {
            workloads.insert(companions.remove(random.below(companions.len() as u64) as usize));
        }
        let resources = workloads.iter().flat_map(|it| &uses[it].resources).cloned().collect();
        let uses = Uses { resources, pods: Vec::new() };
        let mut config = with_workloads(config, workloads);
        if let Some(cluster) = &mut config.cluster {
            cluster.nodes = match (uses.has("nodes") || attack.is_long(), uses.has("pods")) {
                (true, _) => one_of(random, &[2, 3, 3, 4]),
                (false, true) => one_of(random, &[1, 2, 2, 3]),
                (false, false) => 1,
            };
            cluster.zones = one_of(random, &[1, 2, 2]).min(cluster.nodes);
            if attack.is_long() {
                // Users never change every third app, so its pods stay until they are evicted.
                (cluster.apps, cluster.pods, cluster.fast_failover) = (3, 6, random.chance(700));
            }
        }
        (config, uses)
    }
}

/// Returns one server and one node, with a user who has one pod and hardly changes it.
pub(super) fn least_cluster(store: Config) -> Config {
    let cluster = Cluster {
        nodes: 1,
        zones: 1,
        apps: 1,
        pods: 1,
        writes_per_ks: 20,
        calls_per_s: 0,
        extensions_permille: 0,
        fast_failover: false,
        size: Size::USUAL,
    };
    Config {
        members: 1,
        one_more_permille: 0,
        client_hosts: 1,
        faults_ns: 45 * SECOND,
        calm_ns: CALM_NS,
        rate: 0,
        keys: 20,
        cluster: Some(cluster),
        workloads: Some(BTreeSet::new()),
        ..store
    }
}

/// Turns the scenario into a trial without faults of one workload, or of none. It has enough nodes for any workload.
pub fn calm(config: Config, workload: Option<UserWorkload>) -> Config {
    let mut config = with_workloads(Config { faults: false, faults_ns: 90 * SECOND, ..config }, workload);
    config.cluster.iter_mut().for_each(|cluster| (cluster.nodes, cluster.zones) = (3, 2));
    config.small.iter_mut().for_each(|small| small.case = "calm".to_owned());
    config
}

/// Adds workloads, and the other clients that they need.
fn with_workloads(mut config: Config, workloads: impl IntoIterator<Item = UserWorkload>) -> Config {
    let workloads = BTreeSet::from_iter(workloads);
    let has = |some: &[UserWorkload]| some.iter().any(|it| workloads.contains(it));
    if let Some(cluster) = &mut config.cluster {
        if has(&OF_ROLLOUTS) {
            (cluster.apps, cluster.pods, cluster.writes_per_ks) = (2, 6, 500);
        } else if has(&OF_RUNNING_PODS) {
            (cluster.apps, cluster.pods, cluster.writes_per_ks) = (2, 4, 80);
        }
        cluster.calls_per_s = if has(&OF_CALLS) { 2 } else { 0 };
    }
    config.rate = if has(&OF_HISTORY) { 4 } else { 0 };
    config.calm_ns = if has(&OF_FILES) { CALM_NS + CONVERGE_NS / 2 } else { CALM_NS };
    Config { workloads: Some(workloads), ..config }
}

fn probed(config: Config, attack: Attack) -> Config {
    let size = if attack.kind.is_load() { LOADED_CASE } else { Size::USUAL };
    let idle = |it| Cluster { nodes: 4, zones: 2, apps: 0, pods: 0, writes_per_ks: 0, fast_failover: true, size, ..it };
    Config { cluster: config.cluster.clone().map(idle), ..config }
}

fn store(config: Config, workload: UserWorkload, random: &mut Random) -> Config {
    let members = one_of(random, &[2, 3, 3, 3, 3, 4, 5, 5]);
    let of_store = UserWorkload::ALL.iter().copied().filter(|it| it.is_of_store());
    let workloads = Some(of_store.filter(|it| random.chance(400) || *it == workload).collect());
    Config { members, client_hosts: 2, calm_ns: 30 * SECOND, rate: 30, keys: 40, workloads, cluster: None, ..config }
}
