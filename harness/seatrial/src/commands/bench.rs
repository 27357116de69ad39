//! `bench`: measures simulated seconds per CPU second, and where the time goes.
//!
//! At each rate, every seed runs three times, one trial at a time, in a worker process. The first run has only the
//! checkers on, and gives the result. The second, called quiet, has almost no load and no faults, and is the baseline.
//! The third has the profiler on, which shows where the time goes and counts the work, but adds overhead. For several
//! cluster sizes, a final table shows the scaling. Absolute times depend on the machine; ratios and counts do not.

use anstream::println;
use anyhow::anyhow;
use campaign::{Exit, Progress, Workers, usage};
use clap::Args;
use record::Config;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;
use tabled::builder::Builder;
use tabled::settings::object::Columns;
use tabled::settings::{Alignment, Style};
use trials::cost::{self, Counts};
use trials::machine;
use trials::setting::{DEFAULT_SCENARIO, Setting};
use trials::trial::{self, seconds};

/// Operations per simulated second of the quiet trial, the baseline.
const QUIET_RATE: u32 = 1;

/// Operations per simulated second at which a store is measured.
const STORE_RATES: [u32; 2] = [30, 300];

/// Minimum share of a task that is listed separately. Smaller ones are summed, as there are two dozen kinds of task.
const SHOWN_SHARE: f64 = 0.005;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  # The standard trial, without its final period free of faults
  cargo trial bench --seeds 1
  # The store alone
  cargo trial bench --scenario store
  cargo trial bench --scenario store --rate 30 --seeds 9
  # A table of several cluster sizes
  cargo trial bench --hosts 3+10,5+50,5+200 --seeds 1
  cargo trial bench --seconds 300 --json")]
pub struct Bench {
    /// Length of each trial in simulated seconds, to which long faults may add [default: set by the scenario]
    #[arg(long, value_name = "S", value_parser = clap::value_parser!(u64).range(10..=100_000))]
    pub seconds: Option<u64>,
    /// Store operations per simulated second; measures each rate in the list [default: 30,300, or set by the scenario
    /// if it has an orchestrator]
    #[arg(long, value_name = "R,...", value_delimiter = ',')]
    pub rate: Vec<u32>,
    /// Cluster sizes to measure, as members+nodes; clusters with more than ten nodes run five pods per node [default:
    /// set by the scenario]
    #[arg(long, value_name = "M+N,...", value_delimiter = ',', value_parser = hosts)]
    pub hosts: Vec<(u32, u32)>,
    /// Number of seeds to take the median of; each runs three times, which takes seconds for a store and two minutes
    /// for the standard trial
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=1000))]
    pub seeds: u64,
    /// Cluster, workload and faults to measure: a built-in scenario, or a TOML file as described in
    /// docs/testbed/scenarios.md
    #[arg(long, value_name = "NAME|FILE.toml", default_value = DEFAULT_SCENARIO)]
    pub scenario: String,
    /// Print JSON instead of the table
    #[arg(long)]
    pub json: bool,
}

/// Parses members and nodes, such as `3+10`.
fn hosts(text: &str) -> Result<(u32, u32), String> {
    let number = |text: &str, most: u32| text.parse().ok().filter(|number| (1..=most).contains(number));
    let parts = text.split_once('+').and_then(|(members, nodes)| Some((number(members, 9)?, number(nodes, 5_000)?)));
    parts.ok_or_else(|| "expected MEMBERS+NODES, such as 3+10, with 1 to 9 members and 1 to 5000 nodes".to_owned())
}

/// The results at one rate and size.
#[derive(Debug, Serialize)]
struct BenchResult {
    rate: u32,
    members: u32,
    /// 0 without an orchestrator, like `pods`.
    nodes: u32,
    pods: u32,
    seeds: u64,
    simulated_s: f64,
    /// Medians over the seeds.
    simulated_per_cpu_s: f64,
    slowest: f64,
    fastest: f64,
    operations_per_simulated_s: f64,
    /// Requests that API servers served, per CPU second and per simulated second; 0 without an orchestrator.
    requests_per_cpu_s: f64,
    requests_per_simulated_s: f64,
    network_events_per_cpu_s: f64,
    /// Peak resident memory of a trial, excluding the quiet and the profiled runs.
    peak_bytes: u64,
    /// CPU time per operation beyond what the quiet trial takes, in microseconds; 0 if that one takes more.
    us_per_operation: f64,
    /// Simulated seconds per CPU second of the quiet trial: probes and watches, few operations, and no faults.
    quiet_simulated_per_cpu_s: f64,
    /// CPU time of this trial divided by that of the quiet one.
    times_quiet: f64,
    /// The most frequent API requests, each with its share of all requests. Counts only the servers that were running
    /// at the end.
    asked_most: Vec<(String, f64)>,
    /// Shares of CPU time by purpose, the largest first; they add up to 1.
    shares: Vec<(String, f64)>,
    /// Revisions of the store, over all seeds like the counts below.
    writes_per_simulated_s: f64,
    /// Counts of work by its unit, such as `steps` or `parsed bytes`.
    work_per_simulated_s: BTreeMap<String, f64>,
    work_per_write: BTreeMap<String, f64>,
    /// Shares of the steps by task, the largest first.
    steps_by_task: Vec<(String, f64)>,
}

/// A trial for a worker to run.
#[derive(Debug, Serialize, Deserialize)]
pub struct Job {
    config: Config,
    seed: u64,
    profile: bool,
}

/// The cost of one trial.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TrialCost {
    cpu_ns: u64,
    simulated_ns: u64,
    operations: u64,
    requests: u64,
    network_events: u64,
    asked: BTreeMap<String, u64>,
    peak_bytes: u64,
    checkers_ns: u64,
    /// CPU time by task name; empty without the profiler.
    tasks_ns: BTreeMap<String, u64>,
    /// Empty without the profiler.
    counts: Counts,
}

impl TrialCost {
    fn ratio(&self) -> f64 {
        self.simulated_ns as f64 / self.cpu_ns.max(1) as f64
    }
}

/// Runs the benchmark and prints the results.
///
/// # Errors
/// Fails if a worker cannot be started, or dies.
pub fn bench(arguments: &Bench) -> anyhow::Result<Exit> {
    let configs = settings(arguments).into_iter().map(config).collect::<Result<Vec<_>, _>>().map_err(usage)?;
    machine::warn_if_unoptimised();
    let mut all = Vec::new();
    let mut progress = Progress::of(configs.len() as u64 * 3 * arguments.seeds, "trials");
    for config in configs {
        let config = without_a_quiet_tail(of_length(config, arguments.seconds));
        let measured = measure(&config, arguments.seeds, &mut progress)?;
        if !arguments.json {
            progress.suspend(|| println!("{}", describe(&measured)));
        }
        all.push(measured);
    }
    drop(progress);
    if arguments.json {
        println!("{}", serde_json::to_string_pretty(&all)?);
    } else if all.len() > 1 {
        println!("\n{}", scaling(&all));
    }
    Ok(Exit::HELD)
}

/// Returns the settings to measure: each cluster size at each rate. The member count is `None` for the scenario's
/// default.
fn settings(arguments: &Bench) -> Vec<(Setting, Option<u32>)> {
    let rates = rates(arguments);
    let of_size = |members, nodes, pods| {
        let scenario = &arguments.scenario;
        let setting =
            move |rate: &_| Setting { scenario: scenario.clone(), rate: *rate, nodes, pods, ..Setting::default() };
        rates.iter().map(move |rate| (setting(rate), members)).collect::<Vec<_>>()
    };
    if arguments.hosts.is_empty() {
        return of_size(None, None, None);
    }
    let pods = |nodes: u32| (nodes > SMALL_CLUSTER_NODES).then_some(nodes * PODS_PER_NODE);
    arguments.hosts.iter().flat_map(|(members, nodes)| of_size(Some(*members), Some(*nodes), pods(*nodes))).collect()
}

/// Clusters of up to this many nodes keep the scenario's pod count.
const SMALL_CLUSTER_NODES: u32 = 10;
/// Pods per node in larger clusters.
const PODS_PER_NODE: u32 = 5;

/// Returns the configuration of a trial. The error is one sentence.
fn config((setting, members): (Setting, Option<u32>)) -> Result<Config, String> {
    let config = trial::config(&setting)?;
    Ok(Config { members: members.unwrap_or(config.members), ..config })
}

/// Returns the requested rates. By default these are two for a store, and the scenario's own for an orchestrator or a
/// file.
fn rates(arguments: &Bench) -> Vec<Option<u32>> {
    if !arguments.rate.is_empty() {
        return arguments.rate.iter().copied().map(Some).collect();
    }
    let orchestrates = simulated::scenario(&arguments.scenario).is_some_and(|config| config.kind().has_cluster());
    if orchestrates || trial::is_file(&arguments.scenario) { vec![None] } else { STORE_RATES.map(Some).to_vec() }
}

/// Scales a trial to `seconds` simulated seconds, keeping the ratio of the fault phase to the recovery phase.
fn of_length(mut config: Config, seconds: Option<u64>) -> Config {
    if let Some(seconds) = seconds {
        let (total_ns, wanted_ns) = (config.faults_ns + config.calm_ns, seconds * 1_000_000_000);
        let faults_ns = u128::from(config.faults_ns) * u128::from(wanted_ns) / u128::from(total_ns.max(1));
        // `faults_ns` is at most `wanted_ns`, so it fits in a `u64`.
        config.faults_ns = u64::try_from(faults_ns).unwrap_or(wanted_ns);
        config.calm_ns = wanted_ns - config.faults_ns;
        config.ends_at_rest = false;
    }
    config
}

/// Doubles the users' write rate and keeps them active until shortly before the end. Otherwise an orchestrator trial
/// ends with minutes in which they are idle.
fn without_a_quiet_tail(mut config: Config) -> Config {
    if let Some(cluster) = &mut config.cluster {
        cluster.writes_per_ks = BUSY_WRITES_PER_KS;
        let calm_ns = config.calm_ns.min(TAIL_NS);
        (config.faults_ns, config.calm_ns) = (config.faults_ns + config.calm_ns - calm_ns, calm_ns);
    }
    config
}

/// Users' writes in a benchmark, per thousand simulated seconds: twice as many as in the standard trial.
const BUSY_WRITES_PER_KS: u32 = 2_000;

/// Time for users to clean up, and for readers to read the final state.
const TAIL_NS: u64 = 10_000_000_000;

fn measure(config: &Config, seeds: u64, progress: &mut Progress) -> anyhow::Result<BenchResult> {
    let quiet = Config { rate: QUIET_RATE, faults: false, ..config.clone() };
    let kinds = [(config, false), (&quiet, false), (config, true)];
    let [trials, quiets, profiled] = kinds.map(|(config, profile)| costs(config, seeds, profile, progress));
    let (mut trials, mut quiets, profiled) = (trials?, quiets?, profiled?);
    let peak_bytes = trials.iter().map(|cost| cost.peak_bytes).max().unwrap_or(0);
    let shares = shares(&profiled);
    let counted_s = seconds(profiled.iter().map(|it| it.simulated_ns).sum());
    let writes = profiled.iter().map(|it| it.counts.writes).sum::<u64>() as f64;
    let work = sums(profiled.iter().map(|it| &it.counts.work));
    let work_per =
        |units: f64| work.iter().map(|(name, count)| (name.clone(), *count as f64 / units.max(1.0))).collect();
    let steps = sums(profiled.iter().map(|it| &it.counts.steps));
    let all_steps = steps.values().sum();
    let by_ratio = |a: &TrialCost, b: &TrialCost| a.ratio().total_cmp(&b.ratio());
    trials.sort_by(by_ratio);
    quiets.sort_by(by_ratio);
    let (median, quiet) = (&trials[trials.len() / 2], &quiets[quiets.len() / 2]);
    let per_simulated_second = |it: &TrialCost| it.cpu_ns as f64 / seconds(it.simulated_ns);
    let operations_per_simulated_s = median.operations as f64 / seconds(median.simulated_ns);
    // A quiet trial has no long faults, so it may be so short that its start dominates.
    let beyond_quiet_ns = (per_simulated_second(median) - per_simulated_second(quiet)).max(0.0);
    let per_cpu_s = |count: u64| count as f64 * 1e9 / median.cpu_ns.max(1) as f64;
    Ok(BenchResult {
        rate: config.rate,
        members: config.members,
        nodes: config.cluster.as_ref().map_or(0, |cluster| cluster.nodes),
        pods: config.cluster.as_ref().map_or(0, |cluster| cluster.pods),
        seeds,
        simulated_s: seconds(median.simulated_ns),
        simulated_per_cpu_s: median.ratio(),
        slowest: trials[0].ratio(),
        fastest: trials[trials.len() - 1].ratio(),
        operations_per_simulated_s,
        requests_per_cpu_s: per_cpu_s(median.requests),
        requests_per_simulated_s: median.requests as f64 / seconds(median.simulated_ns),
        network_events_per_cpu_s: per_cpu_s(median.network_events),
        peak_bytes,
        asked_most: asked_most(median),
        us_per_operation: beyond_quiet_ns / operations_per_simulated_s.max(f64::MIN_POSITIVE) / 1e3,
        quiet_simulated_per_cpu_s: quiet.ratio(),
        times_quiet: quiet.ratio() / median.ratio(),
        shares,
        writes_per_simulated_s: writes / counted_s,
        work_per_simulated_s: work_per(counted_s),
        work_per_write: work_per(writes),
        steps_by_task: parts_of(steps, all_steps),
    })
}

/// Adds up the counts of each name.
fn sums<'a>(all: impl Iterator<Item = &'a BTreeMap<String, u64>>) -> BTreeMap<String, u64> {
    let mut sums = BTreeMap::new();
    for (name, count) in all.flatten() {
        *sums.entry(name.clone()).or_default() += count;
    }
    sums
}

/// Runs the trials one after the other, and returns the cost of each, in order.
fn costs(config: &Config, seeds: u64, profile: bool, progress: &mut Progress) -> anyhow::Result<Vec<TrialCost>> {
    let jobs = (1..=seeds).map(|seed| Job { config: config.clone(), seed, profile });
    let outcomes = (1..=seeds).zip(Workers::new(Some(1)).map(jobs)).inspect(|_| progress.step());
    outcomes.map(|(seed, outcome)| outcome?.map_err(|why| anyhow!("cannot measure seed {seed}: {why}"))).collect()
}

impl campaign::Job for Job {
    type Output = TrialCost;

    fn run(&self) -> anyhow::Result<TrialCost> {
        Ok(measure_once(self))
    }

    fn timeout(&self) -> Duration {
        trial::timeout(&self.config)
    }
}

fn measure_once(job: &Job) -> TrialCost {
    machine::reset_peak();
    let begun_ns = machine::cpu_ns();
    let trial = simulated::trial(job.config.clone(), job.seed);
    let (judged, counts) = if job.profile { cost::counted(trial) } else { (trial::judged(trial), Counts::default()) };
    let cpu_ns = machine::cpu_ns() - begun_ns;
    let record = &judged.record;
    let profile = judged.cost.profile.iter();
    TrialCost {
        cpu_ns,
        simulated_ns: record.ended_ns,
        operations: record.operations.len() as u64,
        requests: record.cluster.requests.iter().sum(),
        network_events: judged.cost.network_events,
        asked: record.cluster.end.requests.clone(),
        peak_bytes: machine::peak_bytes(),
        checkers_ns: judged.checkers_ns,
        tasks_ns: profile.map(|(name, cost)| ((*name).to_owned(), cost.cpu_ns)).collect(),
        counts,
    }
}

/// Returns the most frequent API requests, each with its share of all requests.
fn asked_most(cost: &TrialCost) -> Vec<(String, f64)> {
    let mut asked = parts_of(cost.asked.clone(), cost.asked.values().sum());
    asked.truncate(SHOWN_REQUESTS);
    asked
}

/// Number of request kinds to show. These account for most of the API servers' load.
const SHOWN_REQUESTS: usize = 20;

/// Returns the shares of CPU time over all seeds: those of tasks by name, of the checkers, and of everything else.
fn shares(profiled: &[TrialCost]) -> Vec<(String, f64)> {
    let tasks = sums(profiled.iter().map(|cost| &cost.tasks_ns));
    let mut spent: BTreeMap<_, _> = tasks.into_iter().map(|(name, cpu_ns)| (format!("task {name}"), cpu_ns)).collect();
    spent.insert("checkers".to_owned(), profiled.iter().map(|cost| cost.checkers_ns).sum());
    shares_of(spent, profiled.iter().map(|cost| cost.cpu_ns).sum())
}

fn shares_of(mut spent: BTreeMap<String, u64>, total_ns: u64) -> Vec<(String, f64)> {
    let known_ns: u64 = spent.values().sum();
    spent.insert("executor, network, start and end".to_owned(), total_ns.saturating_sub(known_ns));
    parts_of(spent, total_ns.max(known_ns))
}

/// Returns each count as a share of `whole`, largest first. Ties are ordered by name.
fn parts_of(counts: BTreeMap<String, u64>, whole: u64) -> Vec<(String, f64)> {
    let whole = whole.max(1) as f64;
    let mut parts: Vec<(String, f64)> = counts.into_iter().map(|(name, count)| (name, count as f64 / whole)).collect();
    parts.sort_by(|a, b| b.1.total_cmp(&a.1));
    parts
}

fn describe(it: &BenchResult) -> String {
    let percent = |name: &str, share: f64| format!("  {:5.1} %  {name}", share * 100.0);
    let extra_us = it.us_per_operation;
    let per_operation = if extra_us > 0.0 { format!("; {extra_us:.1} us more per operation") } else { String::new() };
    let mut lines = vec![
        format!(
            "{} operations per simulated second, {} seeds of {:.0} simulated seconds, all checkers on",
            it.rate, it.seeds, it.simulated_s
        ),
        format!(
            "  {:.0} simulated seconds per CPU second ({:.0} to {:.0}); {:.1} operations started per simulated second",
            it.simulated_per_cpu_s, it.slowest, it.fastest, it.operations_per_simulated_s
        ),
        format!(
            "  {:.2} times the cost of an idle trial ({:.0} simulated s per CPU s){per_operation}",
            it.times_quiet, it.quiet_simulated_per_cpu_s
        ),
    ];
    lines.push(format!(
        "  {:.0} network events per CPU second; {:.0} MB peak memory",
        it.network_events_per_cpu_s,
        it.peak_bytes as f64 / 1e6
    ));
    if it.requests_per_cpu_s > 0.0 {
        lines.push(format!(
            "  {:.0} API requests per CPU second, {:.1} per simulated second",
            it.requests_per_cpu_s, it.requests_per_simulated_s
        ));
        lines.push("  API requests by client, as counted by the servers running at the end:".to_owned());
        lines.extend(it.asked_most.iter().map(|(what, share)| percent(what, *share)));
    }
    lines.push(format!("  Work per simulated second, and per write ({:.1} a second):", it.writes_per_simulated_s));
    for ((name, per_second), per_write) in it.work_per_simulated_s.iter().zip(it.work_per_write.values()) {
        lines.push(format!("  {per_second:11.0} {per_write:10.1}  {name}"));
    }
    for (title, shares) in [("Steps", &it.steps_by_task), ("CPU time", &it.shares)] {
        lines.push(format!("  {title} by task:"));
        let (large, small): (Vec<_>, Vec<_>) = shares.iter().partition(|(_, share)| *share >= SHOWN_SHARE);
        lines.extend(large.iter().map(|(name, share)| percent(name, *share)));
        lines.push(percent(&format!("{} more", small.len()), small.iter().map(|(_, share)| share).sum()));
    }
    lines.join("\n")
}

/// Returns a table with all results side by side.
fn scaling(all: &[BenchResult]) -> String {
    let mut table = Builder::default();
    table.push_record([
        "hosts",
        "pods",
        "op/s",
        "simulated s per CPU s",
        "network events per CPU s",
        "API requests per CPU s",
        "MB",
    ]);
    for it in all {
        table.push_record([
            format!("{}+{}", it.members, it.nodes),
            it.pods.to_string(),
            it.rate.to_string(),
            format!("{:.1}", it.simulated_per_cpu_s),
            format!("{:.0}", it.network_events_per_cpu_s),
            format!("{:.0}", it.requests_per_cpu_s),
            format!("{:.0}", it.peak_bytes as f64 / 1e6),
        ]);
    }
    let mut table = table.build();
    table.with(Style::psql()).modify(Columns::new(..), Alignment::right());
    table.to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_add_up_to_the_whole() {
        let spent = BTreeMap::from([("a".to_owned(), 10), ("b".to_owned(), 60)]);
        let shares = shares_of(spent, 100);
        let names: Vec<&str> = shares.iter().map(|(name, _)| name.as_str()).collect();
        assert_eq!(names, ["b", "executor, network, start and end", "a"]);
        assert!((shares.iter().map(|(_, share)| share).sum::<f64>() - 1.0).abs() < 1e-9);
    }

    #[test]
    fn each_size_is_measured_at_each_rate() {
        let scenario = DEFAULT_SCENARIO.to_owned();
        let rate = vec![4, 8];
        let sizes = |hosts| Bench {
            seconds: None,
            rate: rate.clone(),
            hosts,
            seeds: 1,
            scenario: scenario.clone(),
            json: false,
        };
        let all = settings(&sizes(vec![(3, 10), (5, 50)])).into_iter().map(|setting| config(setting).unwrap());
        let cluster = |it: &Config| it.cluster.as_ref().map(|cluster| (cluster.nodes, cluster.pods)).unwrap();
        let all: Vec<_> = all.map(|it| (it.members, cluster(&it), it.rate)).collect();
        assert_eq!(all, [(3, (10, 100), 4), (3, (10, 100), 8), (5, (50, 250), 4), (5, (50, 250), 8)]);
        assert_eq!(settings(&sizes(vec![])).len(), 2);
    }

    #[test]
    fn a_shorter_trial_keeps_its_proportions() {
        let config = simulated::scenario(trial::STORE).expect("a scenario of its own");
        let (faults_ns, calm_ns) = (config.faults_ns, config.calm_ns);
        let shorter = of_length(config, Some(30));
        assert_eq!(shorter.faults_ns + shorter.calm_ns, 30_000_000_000);
        let before = faults_ns as f64 / (faults_ns + calm_ns) as f64;
        assert!((shorter.faults_ns as f64 / 30e9 - before).abs() < 1e-6);
    }
}
