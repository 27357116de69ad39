//! Tests `real --minutes` on local hosts: namespaces as root, and loopback otherwise.

use crate::commands::{Ended, Folder};
use rustix::process::{Pid, Signal, kill_process};
use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

const SEATRIAL: &str = env!("CARGO_BIN_EXE_seatrial");

/// A trial whose first faults come early and last long.
const EARLY_FAULTS: [&str; 7] = ["real", "--minutes", "1", "--faults", "node-pause,node-partition", "--seed", "20"];

/// Time after which a test gives up on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(120);

#[test]
fn a_dry_run_refuses_an_unknown_mutant() {
    let mut command = Command::new(env!("CARGO_BIN_EXE_seatrial"));
    let ended = Ended::from(&command.args(["real", "--minutes=1", "--dry-run", "--mutants=nope"]).output().unwrap());
    assert_eq!(ended.code, Some(2), "{ended:?}");
    assert!(ended.err.contains("no mutant is named nope"), "{ended:?}");
}

#[test]
#[ignore = "needs python3"]
fn a_dry_run_lists_faults_and_creates_nothing() {
    let folder = Folder::new("real-dry-run");
    let ended = folder.run(&["real", "--minutes", "3", "--faults", "pause,clock-steps,power-loss", "--dry-run"]);
    assert_eq!(ended.code, Some(0), "{ended:?}");
    let (plan, left_out) = ended.out.split_once("Left out: ").unwrap();
    assert!(plan.contains("Pause") && !plan.contains("Clock") && !plan.contains("Power"), "{plan}");
    assert!(left_out.starts_with("clock-steps, power-loss ("), "{left_out}");
    let light = folder.run(&["real", "--minutes", "1", "--light", "--dry-run"]);
    assert!(light.out.contains("light load") && !ended.out.contains("light load"), "{light:?}");
    assert!(folder.is_empty());
}

#[test]
#[ignore = "needs python3"]
fn bad_input_is_refused_before_anything_starts() {
    let folder = Folder::new("real-refused");
    for (flags, message) in [
        ("--dry-run", "--minutes"),
        ("--kills 1 --dry-run", "cannot be used with"),
        ("--kills 1 --light", "cannot be used with"),
        ("--rate 5 --outside", "cannot be used with"),
        ("--seconds 5 --etcd etcd", "cannot be used with"),
        ("--kills 1 --programs bin", "cannot be used with"),
        ("--kills 1 --runtime containerd", "runs no containers"),
        ("--clean", "--hosts"),
        ("--minutes 1 --hosts missing.toml", "missing.toml"),
        ("--minutes 1 --faults bit-rot", "possible values"),
        ("--minutes 1 --faults container-runtime", "needs --runtime containerd"),
        ("--minutes 1 --program /bin/sh --mutants owner-known-by-name", "has no mutant named"),
    ] {
        let ended = folder.run(&["real"].into_iter().chain(flags.split(' ')).collect::<Vec<_>>());
        assert!(ended.code != Some(0) && ended.err.contains(message) && folder.is_empty(), "{flags}: {ended:?}");
    }
}

#[test]
#[ignore = "needs python3, and the program seaworthy"]
fn a_testbed_that_is_killed_during_faults_leaves_nothing_running() {
    needs::programs(&["python3"]);
    let program = Path::new(SEATRIAL).with_file_name("seaworthy");
    assert!(program.exists(), "this test needs {}: cargo build --bin seaworthy", program.display());
    let folder = Folder::new("real-killed");
    let mut first = start(&folder, &program);
    let is_paused = |pid: &u32| status(*pid).is_some_and(|(state, _)| state == "T");
    wait_until("a pause", || descendants(first.id()).iter().any(is_paused));
    end(&mut first, Signal::KILL);

    let mut second = start(&folder, &program);
    end(&mut second, Signal::INT);
    assert!(!folder.0.join(format!("target/trials/real-{}", second.id())).exists());
}

/// Starts a trial, and waits until its cluster is ready.
fn start(folder: &Folder, program: &Path) -> Child {
    let mut command = Command::new(SEATRIAL);
    command.args(EARLY_FAULTS).arg("--program").arg(program).current_dir(&folder.0);
    let mut testbed = command.stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(testbed.stderr.as_mut().unwrap()).lines().map(Result::unwrap);
    let line = lines.find(|it| !it.starts_with("waiting")).unwrap();
    assert!(line.contains("are ready"), "{line}");
    testbed
}

/// Signals only the testbed, and waits until all its descendants have exited. Namespaces end with their processes.
fn end(testbed: &mut Child, signal: Signal) {
    let processes = descendants(testbed.id());
    kill_process(Pid::from_child(testbed), signal).unwrap();
    testbed.wait().unwrap();
    wait_until("the end of all processes", || {
        processes.iter().all(|pid| status(*pid).is_none_or(|(state, _)| state == "Z"))
    });
}

fn wait_until(what: &str, is_true: impl Fn() -> bool) {
    let begun = Instant::now();
    while !is_true() {
        assert!(begun.elapsed() < TIMEOUT, "gave up waiting for {what}");
        std::thread::sleep(Duration::from_millis(100));
    }
}

/// Returns a process and its descendants.
fn descendants(root: u32) -> BTreeSet<u32> {
    let pids = fs::read_dir("/proc").unwrap().filter_map(|entry| entry.ok()?.file_name().to_str()?.parse().ok());
    pids.filter(|pid| std::iter::successors(Some(*pid), |pid| Some(status(*pid)?.1)).any(|it| it == root)).collect()
}

/// Returns the state and the parent of a process.
fn status(pid: u32) -> Option<(String, u32)> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
    let mut fields = stat.rsplit_once(") ")?.1.split(' ');
    Some((fields.next()?.to_owned(), fields.next()?.parse().ok()?))
}
