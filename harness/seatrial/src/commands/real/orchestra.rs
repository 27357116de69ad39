//! `real --minutes`: runs a whole orchestrator on real hosts, and judges it.
//!
//! ```text
//! Order ──▶ Plan ──▶ real::run: servers, nodes, users, faults ──▶ Record ──▶ checkers ──▶ reports
//!                         the simulator, with the same faults ──▶ Record ──▶ checkers ──▶ do both agree?
//! ```

use super::arguments::{self, Real};
use crate::commands::run::write;
use crate::exit::Exit;
use crate::machine;
use crate::output::Output;
use crate::trial::{self, BUILD, JudgedTrial};
use anyhow::{Context, bail};
use hosts::{HostsFile, Inventory};
use mutants::cargo;
use real::{NOT_JUDGED, Order, Plan, System};
use record::{Config, Guarantee, Record, Verdict};
use reports::Summary;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Scenario from which the simulated store gets its clients' load, since the trial itself has none.
const LIKE: &str = "squall";

/// Runs a trial and judges it. Prints the result, and whether the simulator agrees.
///
/// # Errors
/// Fails if a build or a host does not work, if the cluster does not become ready, or after an interrupt.
pub fn real(arguments: &Real, minutes: u32) -> anyhow::Result<Exit> {
    let mut order = order(arguments, minutes)?;
    // Before the build, which takes minutes.
    let mut plan = Plan::new(&order)?;
    let left_out = Summary { left_out: plan.left_out.clone(), ..Summary::default() }.left_out_lines().join("\n");
    if arguments.dry_run {
        println!("{plan}\n{left_out}\nThis was a dry run: nothing was changed.");
        return Ok(Exit::HELD);
    }
    if plan.schedule.faults.is_empty() {
        bail!("no fault would strike; choose other --faults, another --seed or other hosts\n{left_out}");
    }
    if let (System::Seaworthy { program, .. }, None) = (&mut order.system, &arguments.program) {
        *program = build(&arguments.mutants)?;
        plan = Plan::new(&order)?;
    }
    let (begun_ns, left_out) = (machine::cpu_ns(), plan.left_out.clone());
    let mut record = run(&order, plan)?;
    assess(&mut record);
    let mut summary = Summary::of(&record, machine::cpu_ns() - begun_ns);
    not_judged(&record).iter().for_each(|(guarantees, why)| summary.leave_out(guarantees, why));
    order.kinds.retain(|kind| !left_out.contains_key(kind.name()));
    summary.of_real_processes(&order.kinds);
    summary.left_out = left_out;
    report(arguments, &order.folder, &record, &summary)
}

/// Judges a saved record with the present checkers, because a real trial cannot be repeated.
///
/// # Errors
/// Fails if the record cannot be read.
pub fn judge(path: &Path) -> anyhow::Result<Exit> {
    let mut record = match record::read(path, BUILD) {
        Err(record::ReadError::OtherBuild { found, .. }) => record::read(path, &found)?,
        read => read?,
    };
    assess(&mut record);
    let print = |at_ns, what: &str, text: &str| {
        println!("{what} at {:.1} s: {text}", Duration::from_nanos(at_ns).as_secs_f64())
    };
    for Verdict { guarantee, violations, .. } in &record.verdicts {
        violations.iter().for_each(|it| print(it.at_ns, &guarantee.to_string(), &it.text));
    }
    record.panics.iter().for_each(|it| print(it.at_ns, &it.host, &it.message));
    let summary = Summary::of(&record, 0);
    println!("{}", summary.headline());
    Ok(Exit::of(&summary))
}

/// Removes the leftovers of earlier runs from the machines of a hosts file.
///
/// # Errors
/// Fails if the file is invalid, or a machine cannot be reached or is in use.
pub fn clean(file: &Path) -> anyhow::Result<Exit> {
    hosts::clean(&HostsFile::read(file)?)?;
    println!("The hosts of {} are clean.", file.display());
    Ok(Exit::HELD)
}

/// Returns the trial that the flags ask for. Without `--program`, the path of `seaworthy` is still empty.
fn order(arguments: &Real, minutes: u32) -> anyhow::Result<Order> {
    let program = arguments.program.as_deref().map(|path| given_program(path, &arguments.mutants)).transpose()?;
    let system = match arguments.system {
        arguments::System::Kubernetes => kubernetes(arguments)?,
        arguments::System::Seaworthy if arguments.programs.is_some() => {
            bail!("--programs needs --system kubernetes; for Seaworthy use --program")
        }
        arguments::System::Seaworthy => {
            System::Seaworthy { program: program.unwrap_or_default(), etcd: arguments.etcd.clone() }
        }
    };
    let inventory = match &arguments.hosts {
        Some(file) => Inventory::Remote(HostsFile::read(file)?),
        None => real::local_hosts(arguments.runtime),
    };
    let folder = arguments.out.join(format!("real-{}", std::process::id()));
    let mut order = Order::new(system, arguments.runtime, inventory, minutes, arguments.seed, folder);
    order.mutants.clone_from(&arguments.mutants);
    if arguments.outside || arguments.etcd.is_some() || arguments.system == arguments::System::Kubernetes {
        order = order.judged_from_outside();
    }
    Ok(if arguments.faults.is_empty() { order } else { order.with_kinds(&arguments.faults) })
}

fn kubernetes(arguments: &Real) -> anyhow::Result<System> {
    let conflicts = [
        (arguments.hosts.is_some(), "runs only on local hosts; omit --hosts"),
        (arguments.runtime == real::Runtime::Hollow, "runs real containers; omit --runtime"),
        (arguments.program.is_some(), "has several programs; name their directory with --programs"),
        (arguments.etcd.is_some(), "takes etcd from --programs; omit --etcd"),
        (!arguments.mutants.is_empty(), "has no planted bugs; omit --mutants"),
    ];
    if let Some((_, why)) = conflicts.iter().find(|(applies, _)| *applies) {
        bail!("--system kubernetes {why}");
    }
    Ok(System::Kubernetes { programs: kubernetes_programs(arguments.programs.as_deref())? })
}

/// Returns the absolute path of the given directory, or else of the one that `harness/upstream/compare/kubernetes.sh` installs.
///
/// # Errors
/// Fails if neither is known.
pub fn kubernetes_programs(given: Option<&Path>) -> anyhow::Result<PathBuf> {
    let variable = |name: &str| std::env::var_os(name).map(PathBuf::from);
    let cache = variable("XDG_CACHE_HOME").or_else(|| Some(variable("HOME")?.join(".cache")));
    let installed = variable("KUBERNETES_PROGRAMS").or_else(|| Some(cache?.join("kubernetes-1.34")));
    let programs = given.map(Path::to_owned).or_else(|| Some(installed?.join("bin")));
    Ok(std::path::absolute(programs.context("name the directory of Kubernetes' programs with --programs")?)?)
}

/// Returns the absolute path of a program. Fails if it lacks one of the mutants, which would otherwise seem to survive.
fn given_program(path: &Path, mutants: &[String]) -> anyhow::Result<PathBuf> {
    for name in mutants {
        let bytes = fs::read(path).with_context(|| format!("cannot read {}", path.display()))?;
        if !String::from_utf8_lossy(&bytes).contains(name) {
            bail!("{} has no mutant named {name}; omit --program to build one that has", path.display());
        }
    }
    Ok(std::path::absolute(path)?)
}

fn build(mutants: &[String]) -> anyhow::Result<PathBuf> {
    if mutants.is_empty() { cargo::build_seaworthy(&cargo::root()?) } else { mutants::build_seaworthy(mutants) }
}

/// Runs a trial, and returns its record without verdicts.
///
/// # Errors
/// Fails if the trial cannot run, and after an interrupt, which also removes its folder.
pub fn run(order: &Order, plan: Plan) -> anyhow::Result<Record> {
    let done = rt::task::block_on(async {
        tokio::select! {
            biased;
            () = rt::task::shutdown_signal() => None,
            done = real::run(order, plan) => Some(done),
        }
    });
    let folder = order.folder.display();
    let Some(done) = done else {
        fs::remove_dir_all(&order.folder).with_context(|| format!("cannot remove {folder}"))?;
        bail!("interrupted");
    };
    let record = done.with_context(|| format!("the trial in {folder} could not run"))?;
    Ok(Record { build: BUILD.to_owned(), ..record })
}

/// Prints the verdict and that of the simulator. Keeps the folder, with the record and a page, if either is a failure.
fn report(arguments: &Real, folder: &Path, record: &Record, summary: &Summary) -> anyhow::Result<Exit> {
    let output = Output::of(arguments.json, arguments.verbose);
    let words = std::env::args_os().skip(1).map(|word| reports::quoted(&word.to_string_lossy()));
    let repeat = format!("{} {}", crate::invocation::command(), words.collect::<Vec<_>>().join(" "));
    output.summary(summary, &summary.headline(), &|_| repeat.clone());
    if record.slack_ns > real::SLACK_NS {
        let seconds = Duration::from_nanos(record.slack_ns).as_secs_f64();
        output
            .line(&format!("samples were late: checkers allowed {seconds:.1} s between a change and its observation"));
    }
    // The verdict cuts long descriptions, and a real trial does not repeat.
    if let Some(line) = reports::failure_line(record, &repeat) {
        output.line(&line);
    }

    let mut exit = Exit::of(summary);
    // The simulator runs only Seaworthy.
    if record.cluster.vantage != record::Vantage::Kubernetes {
        let simulated = simulated(record)?;
        output.line(&compare(&record.verdicts, &simulated.record.verdicts));
        if let Some(line) = reports::failure_line(&simulated.record, "the same command") {
            output.line(&format!("in the simulator: {line}"));
        }
        if exit == Exit::HELD {
            exit = Exit::of(&Summary::of(&simulated.record, simulated.cost.cpu_ns));
        }
    }
    if exit == Exit::HELD && !arguments.keep {
        fs::remove_dir_all(folder).with_context(|| format!("cannot remove {}", folder.display()))?;
    } else {
        write(folder, "record", record, None)?;
        let page = folder.join("report.html");
        fs::write(&page, reports::trial_page_with(record, summary, &repeat))
            .with_context(|| format!("cannot write {}", page.display()))?;
        eprintln!("the record, the report and the logs are in {}", folder.display());
    }
    Ok(exit)
}

/// Judges a trial with real processes, without the guarantees that cannot be judged there.
fn assess(record: &mut Record) {
    checkers::assess(record);
    let left_out = not_judged(record);
    record.verdicts.retain(|verdict| !left_out.iter().any(|(guarantees, _)| guarantees.contains(&verdict.guarantee)));
    // Records of earlier releases lack the lists by which C2 is judged.
    if record.cluster.vantage.is_inside() {
        record.verdicts.retain(|verdict| verdict.guarantee != Guarantee::C2);
    }
}

/// Returns the guarantees that the checkers do not leave out by themselves, as they do from outside.
fn not_judged(record: &Record) -> &'static [(&'static [Guarantee], &'static str)] {
    if record.cluster.vantage.sees_store() { &NOT_JUDGED } else { &[] }
}

/// Runs the same trial in the simulator, with the same users, cluster and faults, and with clients of the store in
/// addition.
fn simulated(real: &Record) -> anyhow::Result<JudgedTrial> {
    let like = storms::scenario(LIKE).with_context(|| format!("the built-in scenario {LIKE} is missing"))?;
    let config = Config { rate: like.rate, keys: like.keys, ..real.config.clone() };
    let trial = storms::trial(Config { faults: false, ..config.clone() }, real.seed);
    Ok(trial::judged(storms::Trial { config, schedule: real.schedule.clone(), ..trial }))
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
