//! The program `seaworthy` and the conformance tests, for the scenarios that run them.

use conformance::{Behaviour, Needs, Settings, Storm, Verdict};
use record::TestRun;
use rt::random::Random;
use rt::time::Instant;
use std::time::Duration;
use storms::{Linked, Suite};

pub const ALL: Linked =
    Linked { program: seaworthy::cli::run_embedded, conformance: |suite| Box::pin(run_tests(suite)) };

/// Number of tests that run at the same time.
const PARALLEL: usize = 16;

/// Separates the choice of tests from the other random choices that follow from a trial's seed.
const TESTS: u64 = 0x0074_6573_7473;

async fn run_tests(suite: Suite) {
    let Suite { recorder, api, count, seed, storm_ns, .. } = suite;
    let tests = select_tests(count, seed);
    let settles = Duration::from_nanos(record::CONVERGE_NS);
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

fn select_tests(count: u32, seed: u64) -> Vec<&'static Behaviour> {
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
    tests
}
