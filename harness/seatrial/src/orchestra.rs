//! `real --minutes`: runs a whole orchestrator of real processes, and judges it by what can be observed from outside.
//!
//! ```text
//! Order ──▶ `seatrial real-trial`: servers, agents, users, faults ──▶ Record ──▶ checkers ──▶ reports
//!                             the simulator, with the same faults ──▶ Record ──▶ checkers ──▶ do both agree?
//! ```
//!
//! A child process runs the cluster, so that this one can remove its containers and network however it ends.

use crate::cli::Real;
use crate::exit::Exit;
use crate::machine;
use crate::output::Output;
use crate::trial::{self, BUILD, JudgedTrial};
use anyhow::{Context, bail};
use real::{NOT_JUDGED, Order, RECORD_FILE, Runtime};
use record::{Config, Guarantee, Record, Verdict};
use reports::Summary;
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

/// Interval between checks whether the trial is over.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Scenario from which the simulated store gets its clients' load, since the trial itself has none.
const LIKE: &str = "squall";

/// Runs a trial with the `seaworthy` binary at `program` and judges it. Prints the result, and whether the simulator
/// agrees.
///
/// # Errors
/// Fails if a build or the machine does not work, if the cluster does not become ready, or after an interrupt.
pub fn real(arguments: &Real, minutes: u32, program: PathBuf) -> anyhow::Result<Exit> {
    let own = machine::this_program()?;
    let folder = arguments.out.join(format!("real-{}", std::process::id()));
    let runtime = arguments.runtime;
    let config = real::config(minutes, runtime);
    let network = network(runtime);
    let order = Order {
        program,
        before: vec![own.display().to_string(), "tether".to_owned(), "--".to_owned()],
        folder: folder.clone(),
        runtime,
        network,
        seed: arguments.seed,
        schedule: real::faults(&config, runtime, network.is_some(), arguments.seed),
        config,
    };
    let begun_ns = machine::cpu_ns();
    let status = run_order(&own, &order)?;
    if !status.is_some_and(|status| status.success()) {
        // The program may have ended before it could do this itself.
        real::remove_network(&order);
        real::end_containers(&order)?;
    }
    let Some(status) = status else {
        fs::remove_dir_all(&folder).with_context(|| format!("cannot remove {}", folder.display()))?;
        bail!("interrupted");
    };
    if !status.success() {
        bail!("the trial could not run; its data and logs are in {}", folder.display());
    }
    let path = folder.join(RECORD_FILE);
    let mut record = record::read(&path, "").context("cannot read the trial's record")?;
    BUILD.clone_into(&mut record.build);
    assess(&mut record);
    let mut summary = Summary::of(&record, machine::cpu_ns() - begun_ns);
    NOT_JUDGED.iter().for_each(|(guarantees, why)| summary.leave_out(guarantees, why));
    summary.of_real_processes(&runtime.kinds(network.is_some()));
    let output = Output::of(arguments.json, arguments.verbose);
    let with = match runtime {
        Runtime::Hollow => String::new(),
        Runtime::Containerd => format!(" --runtime {}", runtime.name()),
    };
    let repeat = format!("{} real --minutes {minutes}{with} --seed {}", crate::invocation::command(), arguments.seed);
    output.summary(&summary, &summary.headline(), &|_| repeat.clone());
    if record.slack_ns > real::SLACK_NS {
        let seconds = Duration::from_nanos(record.slack_ns).as_secs_f64();
        output.line(&format!(
            "this machine was busy: checkers allowed {seconds:.1} s between a change and its observation"
        ));
    }
    // The verdict cuts long descriptions, and a real trial does not repeat.
    if let Some(line) = reports::failure_line(&record, &repeat) {
        output.line(&line);
    }

    let simulated = simulated(&order)?;
    output.line(&compare(&record.verdicts, &simulated.record.verdicts));
    if let Some(line) = reports::failure_line(&simulated.record, "the same command") {
        output.line(&format!("in the simulator: {line}"));
    }
    let exit = match Exit::of(&summary) {
        Exit::HELD => Exit::of(&Summary::of(&simulated.record, simulated.cost.cpu_ns)),
        failed => failed,
    };
    if exit == Exit::HELD {
        fs::remove_dir_all(&folder).with_context(|| format!("cannot remove {}", folder.display()))?;
    } else {
        record::write(&path, &record).with_context(|| format!("cannot write {}", path.display()))?;
        eprintln!("the record and the processes' data and logs are in {}", folder.display());
    }
    Ok(exit)
}

/// Returns the number of the network for a trial's processes, if this machine can have one. Nodes with real containers
/// have networks of their own, which remain connected to the machine's.
fn network(runtime: Runtime) -> Option<u32> {
    if runtime == Runtime::Containerd {
        return None;
    }
    if let Some(why) = real::network_lacks() {
        eprintln!("{why}");
        return None;
    }
    Some(std::process::id())
}

/// Runs an order in a process that ends with this one. Returns its exit status, or `None` after an interrupt.
fn run_order(own: &Path, order: &Order) -> anyhow::Result<Option<ExitStatus>> {
    let (folder, path) = (&order.folder, order.folder.join("order.json"));
    fs::create_dir_all(folder).with_context(|| format!("cannot create {}", folder.display()))?;
    fs::write(&path, serde_json::to_vec(order)?).with_context(|| format!("cannot write {}", path.display()))?;
    let mut command = Command::new(own);
    command.args(["tether", "--"]).arg(own).arg("real-trial").arg(&path);
    // In a process group of its own, because an interrupt at the terminal is for this program, which then ends that
    // one.
    let mut child = command.stdin(Stdio::null()).process_group(0).spawn().context("cannot run real-trial")?;
    let ended = rt::task::block_on(async {
        tokio::select! {
            biased;
            () = rt::task::shutdown_signal() => None,
            ended = async {
                loop {
                    match child.try_wait() {
                        Ok(None) => rt::time::sleep(LOOK_EVERY).await,
                        ended => break ended,
                    }
                }
            } => Some(ended),
        }
    });
    match ended {
        Some(ended) => ended.context("cannot wait for real-trial"),
        None => {
            // Its own processes end with it.
            child.kill().and_then(|()| child.wait()).context("cannot stop real-trial")?;
            Ok(None)
        }
    }
}

/// Runs the trial that the order at `path` describes, and writes the record next to it.
///
/// # Errors
/// Fails if a file cannot be read or written, or the cluster does not become ready.
pub fn worker(path: &Path) -> anyhow::Result<()> {
    let text = fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
    let order: Order = serde_json::from_slice(&text).with_context(|| format!("cannot parse {}", path.display()))?;
    let record = real::run(&order)?;
    record::write(&order.folder.join(RECORD_FILE), &record).context("cannot write the record")
}

/// Judges a trial with real processes, without the guarantees that cannot be judged there.
fn assess(record: &mut Record) {
    checkers::assess(record);
    record.verdicts.retain(|verdict| !NOT_JUDGED.iter().any(|(guarantees, _)| guarantees.contains(&verdict.guarantee)));
}

/// Runs the same trial in the simulator, with the same users, cluster and faults, and with clients of the store in
/// addition.
fn simulated(order: &Order) -> anyhow::Result<JudgedTrial> {
    let like = sim::scenario(LIKE).with_context(|| format!("the built-in scenario {LIKE} is missing"))?;
    let config = Config { rate: like.rate, keys: like.keys, ..order.config.clone() };
    let trial = sim::trial(Config { faults: false, ..config.clone() }, order.seed);
    Ok(trial::judged(sim::Trial { config, schedule: order.schedule.clone(), ..trial }))
}

/// Describes whether the simulator agrees on each guarantee that both runs have put to the test.
fn compare(real: &[Verdict], simulated: &[Verdict]) -> String {
    let simulated: BTreeMap<Guarantee, &Verdict> =
        simulated.iter().map(|verdict| (verdict.guarantee, verdict)).collect();
    let held = |verdict: &Verdict| verdict.violations.is_empty();
    let tested = |verdict: &&Verdict| verdict.tested > 0 || !held(verdict);
    let both = real.iter().filter(tested).filter_map(|verdict| {
        Some((verdict, *simulated.get(&verdict.guarantee).filter(|simulated| tested(simulated))?))
    });
    let both: Vec<(&Verdict, &Verdict)> = both.collect();
    let differing: Vec<String> = both
        .iter()
        .filter(|(real, simulated)| held(real) != held(simulated))
        .map(|(real, _)| {
            format!(
                "{} {}",
                real.guarantee,
                if held(real) { "held only on real processes" } else { "failed only on real processes" }
            )
        })
        .collect();
    let agree = both.len() - differing.len();
    let put = format!("agreement with the simulator: {agree} of {} guarantees that both tested", both.len());
    if differing.is_empty() { put } else { format!("{put}; {}", differing.join(", ")) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use record::Violation;

    fn verdict(guarantee: Guarantee, tested: u64, failed: bool) -> Verdict {
        let violation = Violation { at_ns: 1, text: "it failed".to_owned() };
        Verdict { guarantee, tested, violations: failed.then_some(violation).into_iter().collect(), largest_ns: None }
    }

    #[test]
    fn who_agrees_says_the_same_of_what_both_tested() {
        let real = [
            verdict(Guarantee::C3, 5, false),
            verdict(Guarantee::C4, 5, false),
            verdict(Guarantee::C5, 0, false),
            verdict(Guarantee::C8, 5, true),
        ];
        let simulated = [
            verdict(Guarantee::C1, 5, true),
            verdict(Guarantee::C3, 5, false),
            verdict(Guarantee::C5, 5, false),
            verdict(Guarantee::C8, 5, true),
        ];
        let all = "agreement with the simulator: 2 of 2 guarantees that both tested";
        assert_eq!(compare(&real, &simulated), all);
        let other = [verdict(Guarantee::C3, 1, true), verdict(Guarantee::C8, 1, false)];
        assert_eq!(
            compare(&real, &other),
            "agreement with the simulator: 0 of 2 guarantees that both tested; \
             C3 held only on real processes, C8 failed only on real processes"
        );
    }
}
