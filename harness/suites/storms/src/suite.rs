//! Conformance tests as the workload of a trial.

use crate::stage::Stage;
use api::core::v1::Node;
use api::is_node_ready;
use conformance::{Behaviour, Needs, Settings, Storm, Verdict};
use faults::{Kind, Ns};
use record::TestRun;
use rt::random::Random;
use rt::time::Instant;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;
use workloads::{Recorder, cluster};

/// The tests of a trial.
#[derive(Clone)]
pub(crate) struct Suite {
    recorder: Recorder,
    api_servers: Vec<String>,
    tests: Vec<&'static Behaviour>,
    /// Duration of the faults, if there are any.
    storm_ns: Option<Ns>,
    nodes: u32,
}

/// Number of tests that run at the same time.
const PARALLEL: usize = 16;

/// Separates the choice of tests from the other random choices that follow from a trial's seed.
const TESTS: u64 = 0x0074_6573_7473;

/// Stands for the certificate of the cluster's authority, which no simulated connection needs.
pub const AUTHORITY: &str = "simulated connections need no certificate";

/// Returns a server's address among the endpoints of the Service `kubernetes`.
pub(crate) fn advertised(ip: IpAddr) -> Option<Ipv4Addr> {
    match ip {
        IpAddr::V4(ip) => Some(ip),
        IpAddr::V6(_) => None,
    }
}

/// Returns whether faults of this kind may be injected while tests run: those that only delay what tests expect. A
/// killed pod that never restarts has failed permanently, and tests may expect it to succeed. Tests also do not retry
/// after an internal error, and expect their writes to persist.
pub(crate) fn allows(kind: Kind) -> bool {
    let ends_containers = matches!(kind, Kind::NodePowerLoss | Kind::NodeLost | Kind::ZoneLost | Kind::NodeDisk);
    !ends_containers && !matches!(kind, Kind::ApiWrites | Kind::Restore) && kind.row().scope != faults::Scope::Container
}

impl Stage {
    /// Returns the tests of this trial, if it runs any.
    pub(crate) fn suite(&self, seed: u64) -> Option<Suite> {
        let count = self.config.tests?;
        let runs = |behaviour: &&Behaviour| {
            behaviour.test.is_some() && behaviour.needs <= Needs::Pods && !behaviour.needs_programs()
        };
        let mut tests: Vec<&'static Behaviour> = conformance::all().iter().filter(runs).collect();
        if count > 0 {
            // These wait longer than a trial with faults lasts.
            tests.retain(|behaviour| !behaviour.name.contains("[Slow]"));
            // These wait for ticks of clocks that faults set ahead by hours.
            tests.retain(|it| !it.name.starts_with("CronJob") || it.name.ends_with("API operations"));
            let mut random = Random::from_seed(seed ^ TESTS);
            while tests.len() > count as usize {
                tests.swap_remove(random.below(tests.len() as u64) as usize);
            }
        }
        let storm_ns = self.config.faults.then_some(self.config.faults_ns);
        Some(Suite {
            recorder: self.recorder.clone(),
            api_servers: self.api_servers(),
            tests,
            storm_ns,
            nodes: self.nodes.count(),
        })
    }
}

/// Runs the tests.
pub(crate) async fn run(suite: Suite) {
    let Suite { recorder, api_servers, tests, storm_ns, nodes } = suite;
    let settles = Duration::from_nanos(record::CONVERGE_NS);
    let api = client::ClientConfig::new(api_servers, cluster::ADMINISTRATOR);
    wait_for_nodes(&client::Client::new(api.clone()), nodes).await;
    let storm = storm_ns.map(|storm_ns| Storm { ends: Instant::now() + Duration::from_nanos(storm_ns), settles });
    let settings = Settings { api, run: "trial".to_owned(), storm, programs: None };
    conformance::run(&settings, &tests, PARALLEL, |report| {
        let failure = match &report.verdict {
            Verdict::Failed(why) => Some(why.clone()),
            Verdict::Passed | Verdict::NotWritten => None,
        };
        recorder.tested(TestRun { name: report.behaviour.name.to_owned(), ended_ns: recorder.now_ns(), failure });
    })
    .await;
}

/// Waits until the cluster can be tested.
async fn wait_for_nodes(api: &client::Client, nodes: u32) {
    loop {
        let found = api.list::<Node>("", &client::ListOptions::default()).await;
        if found.is_ok_and(|found| found.items.iter().filter(|node| is_node_ready(node)).count() == nodes as usize) {
            return;
        }
        rt::time::sleep(Duration::from_millis(100)).await;
    }
}
