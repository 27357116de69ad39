//! Runs all checks of the project: `cargo ci`.
//!
//! ```text
//!                                                         ┌─ emulated machine ─────────┐
//!            ┌─ production: build ─ tests ─ real network ─┴─ trials of real processes ─┤
//! steps() ───┤                                                                         ├─▶ table
//!            └─ simulator:  build ─ tests ─ trials ─ determinism ──────────────────────┘
//! ```
//!
//! Each step is a cargo command. The two lanes run in parallel and have different target directories. The checks of the
//! production lane mostly wait, so its build goes first, and the simulator's builds take the processors that it leaves idle.
//!
//! Most of the time goes into compiling, so each lane compiles each crate once, with [`quick::PROFILES`] and [`COMPILER`]:
//! lints, tests, trials and the archive share the artifacts. They can only if all need the same features of each dependency
//! (`programs_compile_nothing_again_that_tests_have_compiled`).
//!
//! The checks with real containers, real partitions and an emulated machine need root and some programs. Without these they
//! are skipped, or fail if the environment variable `CI` is set.

use crate::machine::{self, Program};
use crate::{FLAGS, cargo, guest, idle_cargo, quick, root};
use anyhow::bail;
use std::fs::File;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

/// Arguments that make a cargo command use the simulator build; the same as in the alias of `.cargo/config.toml`.
const SIMULATOR: [&str; 4] = ["--target-dir", "target/seatrial", "--config", "build.rustflags=['--cfg','madsim']"];

/// Crates that differ in the simulator build or exist only there. The unit tests of all others run in the production build.
const SIMULATED: [&str; 3] = ["rt", "sim", "seatrial"];

/// Crates that have integration tests on simulated machines.
const TESTED_IN_SIMULATOR: [&str; 5] = ["rt", "sim", "seatrial", "store", "kubelet"];

/// Number of kills in the trial with real processes: enough to hit leader and followers, within seconds.
const REAL_KILLS: &str = "5";

/// Minutes of faults in the trial with real processes that includes network partitions.
const REAL_PARTITIONS: &str = "1";

/// Minutes of faults in the trial with real containers. The nightly one takes longer, and so has more kinds of them.
const REAL_MINUTES: &str = "2";

/// Programs that a network with partitions needs.
const NETWORK: [Program; 2] = [("ip", "iproute2"), ("nft", "nftables")];

/// Programs that nodes with real containers need, except the CNI plug-ins, which are outside `PATH`.
const CONTAINERS: [Program; 4] =
    [("containerd", "containerd"), ("runc", "runc"), ("iptables", "iptables"), ("busybox", "busybox-static")];

/// The script around the compiler, which chooses how far each crate is optimised.
const COMPILER: &str = "harness/xtask/rustc.sh";

/// Settings with which clippy compiles the crates of the workspace, so that none is analysed a second time for its lints.
const LINTS: [(&str, &str); 2] = [("RUSTC_WORKSPACE_WRAPPER", "clippy-driver"), ("CLIPPY_ARGS", "--deny=warnings")];

/// A step of the check.
struct Step {
    name: &'static str,
    /// Arguments to cargo.
    cargo: Vec<String>,
    /// Programs without which the step is skipped. A step that has some also needs root.
    needs: &'static [Program],
    lane: Lane,
    /// True if it runs only when it is asked for by name.
    on_request: bool,
    /// True if it gets only processors that are idle otherwise.
    yields: bool,
    /// True if the next step of its lane starts without waiting for it.
    overlaps: bool,
}

impl Step {
    fn new(lane: Lane, name: &'static str, cargo: &[&str]) -> Self {
        Self { name, cargo: owned(cargo), needs: &[], lane, on_request: false, yields: false, overlaps: false }
    }
}

/// A row of steps that run one after the other, beside those of the other lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Lane {
    Production,
    Simulator,
}

/// Runs the steps whose names contain one of `only`, or all if it is empty. Returns whether none failed.
///
/// # Errors
/// Fails if no step matches, or if the toolchain lacks a component that cannot be added.
pub fn check(only: &[String], list: bool) -> anyhow::Result<bool> {
    let steps = selected(only);
    if steps.is_empty() {
        bail!("no step matches {}; `cargo ci --list` lists them", only.join(" or "));
    }
    if list {
        steps.iter().for_each(|step| println!("{:<28} cargo {}", step.name, step.cargo.join(" ")));
        return Ok(true);
    }
    for name in FLAGS.into_iter().filter(|name| std::env::var_os(name).is_some()) {
        println!("ignoring {name}, because it would replace the flags of the simulator build");
    }
    let root = root()?;
    ensure_component(&root, "rustfmt", "fmt")?;
    ensure_component(&root, "clippy", "clippy")?;
    let begun = Instant::now();
    let results = run_lanes(&root, &steps);
    println!("\n{}", table(&results, begun.elapsed()));
    Ok(results.iter().all(|(_, result)| result.outcome != Outcome::Failed))
}

fn selected(only: &[String]) -> Vec<Step> {
    let is_named = |step: &Step| only.iter().any(|name| step.name.contains(name.as_str()));
    steps().into_iter().filter(|step| if only.is_empty() { !step.on_request } else { is_named(step) }).collect()
}

fn steps() -> Vec<Step> {
    let production = |name, cargo: &[&str]| Step::new(Lane::Production, name, cargo);
    let simulated = |name, cargo: &[&str]| Step::new(Lane::Simulator, name, cargo);
    let of_simulator = |name, command: &str, rest: &[&str]| Step {
        cargo: simulator(command, &TESTED_IN_SIMULATOR, rest),
        ..simulated(name, &[])
    };
    let unit_tests = simulator("test", &SIMULATED, &["--lib", "--bins", "--no-fail-fast"]);
    let determinism = |name, scenario, seeds| {
        simulated(name, &["trial", "determinism", "--optimised-only", "--scenario", scenario, "--seeds", seeds])
    };
    let lints = ["--all-targets", "--", "-D", "warnings"];
    let machine = ["run", "--quiet", "--package", "xtask", "--", "guest", "--quickly"];
    let cut_network = ["trial", "real", "--minutes", REAL_PARTITIONS];
    let struck_nodes = ["trial", "real", "--minutes", REAL_MINUTES, "--runtime", "containerd"];
    // Not with `--package`, for which dependencies could have other features, and would be compiled again.
    let network = ["test", "--test", "network"];
    vec![
        production("format", &["fmt", "--all", "--check"]),
        // The builds have the same lints.
        Step { on_request: true, ..production("clippy, production", &[&["clippy"], &lints[..]].concat()) },
        production("build, production", &["build", "--all-targets"]),
        // Without documentation tests, which start a compiler for each crate. The nightly workflow runs them.
        production("tests, production", &["test", "--tests", "--no-fail-fast"]),
        Step { needs: &CONTAINERS, ..production("real network", &network) },
        // It shares no network with this machine, and the trials after it mostly wait.
        Step { needs: &guest::PROGRAMS, overlaps: true, ..production("real machine", &machine) },
        Step { needs: &CONTAINERS, ..production("real containers", &struck_nodes) },
        production("real processes", &["trial", "real", "--kills", REAL_KILLS]),
        Step { needs: &NETWORK, ..production("real partitions", &cut_network) },
        Step { on_request: true, ..of_simulator("clippy, simulator", "clippy", &lints) },
        // Before the tests, because the trials of real processes wait for it.
        Step { yields: true, ..of_simulator("build, testbed", "build", &["--bin", "seatrial"]) },
        Step { yields: true, ..of_simulator("build, simulator", "build", &["--test", "*", "--bench", "*"]) },
        of_simulator("tests, simulator", "test", &["--test", "*", "--no-fail-fast"]),
        Step { cargo: unit_tests, ..simulated("unit tests, simulator", &[]) },
        simulated("trials of the store", &["trial", "run", "--scenario", "store", "--seeds", "30"]),
        simulated("trials, orchestrator", &["trial", "run", "--scenario", "squall", "--seeds", "13"]),
        simulated("conformance, simulated", &["trial", "run", "--scenario", "conformance", "--seeds", "1"]),
        determinism("determinism", "store", "2"),
        determinism("determinism, orch.", "squall", "1"),
    ]
}

fn owned(parts: &[&str]) -> Vec<String> {
    parts.iter().map(|part| String::from(*part)).collect()
}

/// Returns the arguments of a cargo command on crates of the simulator build, with the profile of trials.
fn simulator(command: &str, crates: &[&str], rest: &[&str]) -> Vec<String> {
    let mut parts = vec![command, "--profile", "trial"];
    parts.extend(SIMULATOR);
    for name in crates {
        parts.extend(["-p", name]);
    }
    parts.extend(rest);
    owned(&parts)
}

/// Adds a component of the toolchain if cargo cannot find it.
fn ensure_component(root: &Path, component: &str, subcommand: &str) -> anyhow::Result<()> {
    let there = cargo(root).args([subcommand, "--version"]).output().is_ok_and(|output| output.status.success());
    if there {
        return Ok(());
    }
    println!("installing the toolchain component {component}");
    let added = Command::new("rustup").args(["component", "add", component]).current_dir(root).status();
    match added {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => {
            bail!(
                "`rustup component add {component}` failed ({status}); install {component} and run this command again"
            )
        }
        Err(error) => {
            bail!(
                "{component} is missing, and rustup does not run ({error}); install {component} and run this command again"
            )
        }
    }
}

/// The result of a step.
struct StepResult {
    outcome: Outcome,
    took: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Passed,
    Failed,
    Skipped,
}

impl Outcome {
    const fn name(self) -> &'static str {
        match self {
            Self::Passed => "passed",
            Self::Failed => "FAILED",
            Self::Skipped => "skipped",
        }
    }
}

/// Runs both lanes in parallel. While they run, it shows only the output of the simulator's steps, if there are any; that of the
/// others follows.
fn run_lanes<'a>(root: &Path, steps: &'a [Step]) -> Vec<(&'a str, StepResult)> {
    let shown = if steps.iter().any(|step| step.lane == Lane::Simulator) { Lane::Simulator } else { Lane::Production };
    let log = |step: &Step| root.join("target").join(format!("ci-{}.log", step.name.replace([' ', ','], "-")));
    let others = || steps.iter().filter(|step| step.lane != shown);
    for step in others() {
        println!("{} runs beside the steps shown here; its output goes to {}", step.name, log(step).display());
    }
    thread::scope(|scope| {
        let beside = scope.spawn(|| run_lane(others(), |step| run(root, step, Some(&log(step)))));
        let of_shown = steps.iter().filter(|step| step.lane == shown);
        let shown = run_lane(of_shown, |step| run(root, step, None));
        let mut results = joined(beside);
        // Those that failed come last, so that the end of a log shows why.
        let has_failed =
            |step: &&Step| results.iter().any(|(name, it)| *name == step.name && it.outcome == Outcome::Failed);
        for step in others().filter(|step| !has_failed(step)).chain(others().filter(has_failed)) {
            println!("\n== output of {}:\n{}", step.name, std::fs::read_to_string(log(step)).unwrap_or_default());
        }
        results.extend(shown);
        results
    })
}

/// Runs the steps of a lane, and returns their results in the same order.
fn run_lane<'a>(
    steps: impl Iterator<Item = &'a Step>,
    run: impl Fn(&Step) -> StepResult + Sync,
) -> Vec<(&'static str, StepResult)> {
    thread::scope(|scope| {
        let (mut results, mut overlapping) = (Vec::new(), Vec::new());
        for (index, step) in steps.enumerate() {
            let run = &run;
            if step.overlaps {
                overlapping.push((index, scope.spawn(move || (step.name, run(step)))));
            } else {
                results.push((step.name, run(step)));
            }
        }
        overlapping.into_iter().for_each(|(index, thread)| results.insert(index, joined(thread)));
        results
    })
}

fn joined<T>(thread: thread::ScopedJoinHandle<'_, T>) -> T {
    thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
}

fn run(root: &Path, step: &Step, log: Option<&Path>) -> StepResult {
    println!("\n== {} (cargo {})", step.name, step.cargo.join(" "));
    let begun = Instant::now();
    let outcome = outcome(root, step, log).unwrap_or_else(|error| {
        println!("cannot run {}: {error}", step.name);
        Outcome::Failed
    });
    let took = begun.elapsed();
    println!("== {}: {} after {}", step.name, outcome.name(), minutes(took));
    StepResult { outcome, took }
}

fn outcome(root: &Path, step: &Step, log: Option<&Path>) -> std::io::Result<Outcome> {
    if !step.needs.is_empty()
        && std::env::var_os("CI").is_none()
        && let Some(why) = machine::lacks(step.needs)
    {
        println!("skipped: {why}");
        return Ok(Outcome::Skipped);
    }
    let mut command = if step.yields { idle_cargo(root) } else { cargo(root) };
    command.envs(quick::PROFILES).envs(LINTS).env("RUSTC_WRAPPER", root.join(COMPILER));
    if let Some(log) = log {
        let log = File::create(log)?;
        command.stdout(log.try_clone()?).stderr(log);
    }
    let status = command.args(&step.cargo).status()?;
    Ok(if status.success() { Outcome::Passed } else { Outcome::Failed })
}

fn table(results: &[(&str, StepResult)], took: Duration) -> String {
    let mut lines: Vec<String> = results
        .iter()
        .map(|(name, result)| format!("{name:<24}{:>12}  {}", minutes(result.took), result.outcome.name()))
        .collect();
    lines.push(format!("{:<24}{:>12}", "all", minutes(took)));
    let count = |outcome| results.iter().filter(|(_, result)| result.outcome == outcome).count();
    let skipped = match count(Outcome::Skipped) {
        0 => String::new(),
        skipped => format!(", {skipped} skipped"),
    };
    lines.push(format!("{} passed, {} failed{skipped}", count(Outcome::Passed), count(Outcome::Failed)));
    lines.join("\n")
}

fn minutes(took: Duration) -> String {
    format!("{:.1} min", took.as_secs_f64() / 60.0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn table_ends_in_the_plain_count() {
        let took = Duration::from_secs(90);
        let step = |outcome| StepResult { outcome, took };
        let mut results = vec![("a", step(Outcome::Passed)), ("b", step(Outcome::Failed))];
        let text = table(&results, took * 2);
        assert_eq!(text.lines().last(), Some("1 passed, 1 failed"));
        assert!(text.contains("3.0 min"), "{text}");
        results.push(("c", step(Outcome::Skipped)));
        assert_eq!(table(&results, took).lines().last(), Some("1 passed, 1 failed, 1 skipped"));
    }

    #[test]
    fn both_lanes_run_and_each_step_has_its_result() {
        let step = |name, argument, lane| Step::new(lane, name, &[argument]);
        let steps = [
            step("test, a", "--version", Lane::Production),
            step("test b", "--wrong", Lane::Production),
            Step { yields: true, ..step("c", "--version", Lane::Simulator) },
        ];
        let root = root().expect("a workspace");
        let outcomes = |steps: &[Step]| -> Vec<_> {
            run_lanes(&root, steps).iter().map(|(name, it)| format!("{name}: {}", it.outcome.name())).collect()
        };
        assert_eq!(outcomes(&steps), ["test, a: passed", "test b: FAILED", "c: passed"]);
        for name in ["ci-test--a.log", "ci-test-b.log"] {
            std::fs::remove_file(root.join("target").join(name)).expect("it has a log");
        }
        assert_eq!(outcomes(&steps[1..2]), ["test b: FAILED"], "the only lane is shown");
    }

    #[test]
    fn the_step_after_an_overlapping_one_does_not_wait_for_it() {
        let step = |name| Step::new(Lane::Production, name, &[]);
        let steps = [step("a"), Step { overlaps: true, ..step("b") }, step("c")];
        let (sender, receiver) = std::sync::mpsc::channel();
        let receiver = std::sync::Mutex::new(receiver);
        let results = run_lane(steps.iter(), |step| {
            match step.name {
                "b" => receiver.lock().expect("no panic").recv_timeout(Duration::from_secs(60)).expect("c has run"),
                "c" => sender.send(()).expect("b listens"),
                _ => {}
            }
            StepResult { outcome: Outcome::Passed, took: Duration::ZERO }
        });
        assert_eq!(results.iter().map(|(name, _)| *name).collect::<Vec<_>>(), ["a", "b", "c"]);
    }

    #[test]
    fn clippy_alone_runs_only_on_request() {
        let names = |only: &[&str]| selected(&owned(only)).iter().map(|step| step.name).collect::<Vec<_>>();
        assert_eq!(names(&["format", "clippy"]), ["format", "clippy, production", "clippy, simulator"]);
        assert_eq!(names(&[]).len(), steps().len() - 2);
    }

    /// Returns the packages that a build compiles, each with its features.
    fn compiled(root: &Path, arguments: &[&str]) -> BTreeSet<String> {
        let mut command = cargo(root);
        command.args(["tree", "--locked", "--prefix", "none", "--format", "{p} {f}"]).args(arguments);
        let output = command.output().expect("cargo runs");
        let text = String::from_utf8(output.stdout).expect("names are text");
        text.lines().map(|line| line.trim_end_matches("(*)").trim_end().to_owned()).collect()
    }

    #[test]
    fn programs_compile_nothing_again_that_tests_have_compiled() {
        let root = root().expect("a workspace");
        let flags = &SIMULATOR[2..];
        let simulated: Vec<&str> = TESTED_IN_SIMULATOR.iter().flat_map(|name| ["--package", name]).collect();
        let builds = [
            (&[][..], &[][..], &[][..]),
            (&["--package", "seaworthy"], &[], &[]),
            (&["--package", "seatrial"], flags, &simulated),
        ];
        for (program, flags, tested) in builds {
            let of_programs = compiled(&root, &[&["--edges", "normal,build"], flags, program].concat());
            let of_tests = compiled(&root, &[&["--edges", "normal,build,dev"], flags, tested].concat());
            let again: Vec<_> = of_programs.difference(&of_tests).collect();
            assert!(of_programs.len() > 100 && again.is_empty(), "tests need other features: {again:?}");
        }
    }

    #[test]
    fn every_crate_with_tests_on_simulated_machines_is_tested_there() {
        let crates = std::fs::read_dir(root().expect("a workspace").join("cluster")).expect("a folder").flatten();
        let is_simulated = |test: std::fs::DirEntry| {
            let main = if test.path().is_dir() { test.path().join("main.rs") } else { test.path() };
            std::fs::read_to_string(main).is_ok_and(|source| source.contains("#![cfg(madsim)]"))
        };
        let has_such = |it: &std::fs::DirEntry| {
            it.path().join("tests").read_dir().into_iter().flatten().flatten().any(is_simulated)
        };
        let names: BTreeSet<String> = crates.filter(has_such).map(|it| it.file_name().display().to_string()).collect();
        assert!(names.contains("store") && names.iter().all(|it| TESTED_IN_SIMULATOR.contains(&&**it)), "{names:?}");
    }

    #[test]
    fn simulator_steps_use_the_flags_of_the_trial_alias() {
        let config =
            std::fs::read_to_string(root().expect("a workspace").join(".cargo/config.toml")).expect("a config");
        for flag in SIMULATOR {
            assert!(config.contains(&format!("\"{flag}\"")), "{flag} is not in the alias");
        }
    }

    #[test]
    fn steps_do_not_inherit_the_description_of_this_package() {
        assert!(cargo(Path::new(".")).get_envs().any(|(name, value)| name == "CARGO_PKG_NAME" && value.is_none()));
    }
}
