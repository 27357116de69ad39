//! Small trials: the least cluster, a few workloads, and one or two [attacks](faults::aimed) on what they use.
//!
//! ```text
//! a calm run of each workload ─▶ uses.tsv ─▶ each workload with each attack that can meet it ─┬─▶ cases ─▶ seeds
//! a run of those pairs ────────▶ marks.tsv ─▶ each mark, with a pair in which it occurs ──────┘
//! ```
//!
//! `cargo trial survey` writes both tables. A table that is out of date only makes trials find less.
//!
//! **Invariant:** any [`period`] consecutive seeds try each case once (`consecutive_seeds_try_each_case_once`).

mod subject;

use crate::stage::hosts;
use crate::trial::SECOND;
use faults::aimed::{Aim, Attack, Company, Uses};
use faults::{Kind, Ns, Schedule};
use record::{Cluster, Config, Small, UserWorkload};
use rt::hash::fnv64;
use rt::random::Random;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::LazyLock;
use subject::Subject;

pub use subject::calm;

/// Name of the scenario whose seeds are the cases.
pub const SCENARIO: &str = "small";

/// Turns the name of a workload, or of a scenario with an application, into that of its small trials.
pub const PREFIX: &str = "small:";

/// The resources that each workload writes, and a pair for each mark of the product. Both have a row on each line.
pub const USES: &str = include_str!("uses.tsv");
pub const MARKS: &str = include_str!("marks.tsv");

/// Length of the fault phase in seconds: long enough for a Lease to expire, and for a few rounds of each user.
const FAULTS_SECONDS: Range<u64> = 30..61;

/// Time before an application's change in which its faults may begin.
const LEAD_NS: Ns = 20 * SECOND;

static CASES: LazyLock<Cases> = LazyLock::new(|| Cases::new(USES, MARKS));

/// Returns the scenario. Each seed replaces the cluster and the workloads.
pub(crate) fn scenario(store: Config) -> Config {
    Config { small: Some(Small::default()), ..subject::least_cluster(store) }
}

/// Returns the workload of a scenario that has only the small trials of that one.
pub fn workload_of(scenario: &str) -> Option<UserWorkload> {
    let name = scenario.strip_prefix(PREFIX)?;
    UserWorkload::ALL.iter().copied().find(|it| it.row().name == name)
}

/// Returns the small trials of a scenario with an application, or `None` if it has none.
pub fn of_application(config: Config) -> Option<Config> {
    let without_users = |it| Cluster { apps: 0, pods: 0, writes_per_ks: 0, calls_per_s: 0, ..it };
    (config.application.is_some() && config.shrunk.is_none()).then(|| Config {
        scenario: format!("{PREFIX}{}", config.scenario),
        one_more_permille: 0,
        freeze_minority_permille: 0,
        rate: 0,
        faults: true,
        rules: config.rules.clone().filter(|it| !it.swarm.kinds.is_empty()),
        workloads: Some(BTreeSet::new()),
        has_focus_areas: false,
        cluster: config.cluster.clone().map(without_users),
        small: Some(Small::default()),
        ..config
    })
}

/// Returns the number of cases of a scenario of small trials.
pub fn period(config: &Config) -> u64 {
    match config.application {
        Some(_) => attacks_on_application(&mut config.clone()).1.len() as u64,
        None => CASES.of(config).len() as u64,
    }
}

/// Returns the configuration and the faults of a seed.
pub(crate) fn draw(config: Config, seed: u64) -> (Config, Schedule) {
    if config.application.is_some() { draw_for_application(config, seed) } else { CASES.draw(config, seed) }
}

/// All cases of [`SCENARIO`].
pub struct Cases {
    uses: BTreeMap<UserWorkload, Uses>,
    pairs: Vec<Pair>,
    /// The pairs by their index, and the marks. Their order is arbitrary, so that any few are a fair sample.
    order: Vec<Case>,
}

struct Pair {
    name: String,
    subject: Subject,
    attack: Attack,
}

enum Case {
    Pair(usize),
    /// A mark, and the pair in which it is likeliest, if that is known.
    Mark(String, Option<usize>),
}

impl Cases {
    /// Returns the cases for tables with the format of [`USES`] and [`MARKS`].
    pub fn new(uses: &str, marks: &str) -> Self {
        let rows = |table| str::lines(table).filter_map(|line| line.split_once('\t'));
        let resources: BTreeMap<&str, &str> = rows(uses).collect();
        let of = |workload: &UserWorkload| {
            let names = resources.get(workload.row().name).copied().unwrap_or_default().split_whitespace();
            (*workload, Uses { resources: names.map(str::to_owned).collect(), pods: Vec::new() })
        };
        let uses: BTreeMap<UserWorkload, Uses> = UserWorkload::ALL.iter().map(of).collect();
        let pairs = Subject::all().flat_map(|subject| {
            let pair = move |attack| Pair { name: format!("{} under {attack}", subject.name()), subject, attack };
            subject.attacks(&uses).into_iter().map(pair)
        });
        let pairs = Vec::from_iter(pairs);
        let index: BTreeMap<&str, usize> = pairs.iter().enumerate().map(|(at, it)| (&*it.name, at)).collect();
        let marks = rows(marks).map(|(mark, pair)| Case::Mark(mark.to_owned(), index.get(pair).copied()));
        let mut order = Vec::from_iter((0..pairs.len()).map(Case::Pair).chain(marks));
        order.sort_by_cached_key(|case| match case {
            Case::Pair(at) => random(0, &pairs[*at].name).below(u64::MAX),
            Case::Mark(mark, _) => random(0, mark).below(u64::MAX),
        });
        Self { uses, pairs, order }
    }

    /// Returns the cases of a scenario, in order.
    fn of(&self, config: &Config) -> Vec<&Case> {
        let only = workload_of(&config.scenario).map(Subject::Workload);
        let is_wanted = |case: &&Case| match case {
            Case::Pair(at) | Case::Mark(_, Some(at)) => only.is_none_or(|it| it == self.pairs[*at].subject),
            Case::Mark(_, None) => only.is_none(),
        };
        self.order.iter().filter(is_wanted).collect()
    }

    /// Returns the configuration and the faults of a seed of [`SCENARIO`].
    pub fn draw(&self, config: Config, seed: u64) -> (Config, Schedule) {
        let mut random = random(seed, "small trial");
        let cases = self.of(&config);
        let (at, mark) = match cases[(seed % cases.len() as u64) as usize] {
            Case::Pair(at) => (*at, None),
            Case::Mark(mark, at) => (at.unwrap_or_else(|| random.below(self.pairs.len() as u64) as usize), Some(mark)),
        };
        let Pair { name, subject, attack } = &self.pairs[at];
        let config = Config { faults_ns: random.range(FAULTS_SECONDS) * SECOND, ..config };
        let (mut config, uses) = subject.configure(config, *attack, &self.uses, &mut random);
        let attacks = subject.attacks_with(&uses);
        let company = match mark {
            Some(mark) => Company::AtMark(mark),
            None if *subject == Subject::Probes => Company::None,
            None => Company::OneOf(&attacks),
        };
        config.small = Some(Small {
            case: mark.map_or_else(|| name.clone(), |mark| format!("the mark \"{mark}\"")),
            cases: cases.len() as u64,
            kind: Some(attack.kind),
            mark: mark.cloned(),
            is_timed: matches!(company, Company::None),
        });
        let aim = Aim { uses: &uses, hosts: hosts(&config), faults_ns: config.faults_ns, seed };
        (config, aim.schedule(*attack, company))
    }
}

fn random(seed: u64, purpose: &str) -> Random {
    Random::from_seed(fnv64(format!("{purpose} of seed {seed}")))
}

/// Returns what an application uses, and the attacks on it. Removes the expectations that hold only for its own steps.
fn attacks_on_application(config: &mut Config) -> (Uses, Vec<Attack>) {
    let uses = config.application.as_mut().map(crate::linked::get().expect_only_recovery).unwrap_or_default();
    let attacks = match config.rules.take() {
        Some(rules) => rules.swarm.kinds.into_iter().flat_map(|kind| Attack::of(kind, config.members)).collect(),
        // No application is expected to survive the loss of its data, unless its scenario asks for that.
        None => Vec::from_iter(
            uses.attacks()
                .into_iter()
                .filter(|it| it.servers <= config.members && !matches!(it.kind, Kind::NodeLost | Kind::NodeVolumes)),
        ),
    };
    (uses, attacks)
}

fn draw_for_application(mut config: Config, seed: u64) -> (Config, Schedule) {
    let mut random = random(seed, "small trial");
    let (uses, attacks) = attacks_on_application(&mut config);
    let attack = attacks[(seed % attacks.len() as u64) as usize];
    let changes = config.application.as_ref().map_or(&[][..], |it| &it.changes);
    let change = changes.get(random.below(changes.len().max(1) as u64) as usize);
    let from_ns = change.map_or(0, |it| it.at_ns.saturating_sub(random.range(SECOND..LEAD_NS)));
    let faults_ns = random.range(FAULTS_SECONDS) * SECOND;
    let end_ns = changes.iter().map(|it| it.at_ns + SECOND).fold(from_ns + faults_ns, Ns::max);
    (config.members, config.faults_ns) = (attack.servers, end_ns.next_multiple_of(SECOND));
    config.small = Some(Small {
        case: format!("{} under {attack}", config.scenario.trim_start_matches(PREFIX)),
        cases: attacks.len() as u64,
        kind: Some(attack.kind),
        ..Small::default()
    });
    let aim = Aim { uses: &uses, hosts: hosts(&config), faults_ns, seed };
    let mut schedule = aim.schedule(attack, Company::OneOf(&attacks));
    schedule.faults.iter_mut().for_each(|fault| fault.postpone(from_ns));
    (config, schedule)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn trials(first: u64) -> impl Iterator<Item = crate::Trial> {
        let config = crate::scenario(SCENARIO).unwrap();
        (first..first + period(&config)).map(move |seed| crate::trial(config.clone(), seed))
    }

    #[test]
    fn consecutive_seeds_try_each_case_once() {
        let cases = BTreeSet::from_iter(trials(5 << 20).map(|it| it.config.small.unwrap().case));
        assert_eq!(cases.len(), CASES.order.len());
        assert!(cases.contains("batch-jobs under informer controllers-jobs"), "{cases:?}");
        assert!(cases.contains("the mark \"vote granted\""));
    }

    #[test]
    fn the_cases_of_one_workload_are_a_scenario() {
        let config = crate::scenario("small:quotas").unwrap();
        assert!((20..200).contains(&period(&config)));
        for seed in 0..period(&config) {
            assert!(crate::trial(config.clone(), seed).config.workloads.unwrap().contains(&UserWorkload::Quotas));
        }
    }

    #[test]
    fn each_workload_and_each_kind_of_fault_has_cases() {
        let (mut workloads, mut kinds) = (BTreeSet::new(), BTreeSet::new());
        for crate::Trial { config, schedule, .. } in trials(1) {
            workloads.extend(config.workloads.unwrap());
            kinds.extend(schedule.faults.iter().map(|it| it.kind));
        }
        assert_eq!(Vec::from_iter(workloads), UserWorkload::ALL);
        assert_eq!(Vec::from_iter(Kind::all().chain(Kind::of_cloud()).filter(|it| !kinds.contains(it))), []);
    }

    #[test]
    fn each_trial_is_read_back_from_its_file() {
        for crate::Trial { config, schedule, seed, .. } in trials(1).step_by(7) {
            let case = record::Case::of(config, seed, schedule);
            assert_eq!(record::Case::parse("c.toml".as_ref(), &case.text().unwrap()), Ok(case));
        }
    }
}
