//! Tests the runner features that all campaigns share: signals, retries and directory reuse.

use crate::commands::{Ended, Folder};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::fs;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

fn run(directory: &Folder, line: &str) -> Ended {
    directory.run(&line.split(' ').collect::<Vec<_>>())
}

fn report(directory: &Folder) -> Value {
    serde_json::from_slice(&fs::read(directory.0.join("out/report.json")).unwrap()).unwrap()
}

/// Waits until a condition holds, for as long as a loaded machine may take.
fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !condition() {
        assert!(begun.elapsed() < needs::TIMEOUT, "never: {what}");
        std::thread::sleep(Duration::from_millis(5));
    }
}

/// Starts a run whose trials would take minutes each. Returns it with the directories of its two workers in `/proc`.
fn start_long_run(directory: &Folder) -> (Child, Vec<PathBuf>) {
    fs::write(directory.0.join("long.toml"), "base = 'calm'\ntime = { calm_seconds = 50000 }").unwrap();
    let mut command = Command::new(env!("CARGO_BIN_EXE_seatrial"));
    command.args("run --scenario long.toml --seeds 100 --jobs 2 --out out --shard 0/2".split(' '));
    let child = command.current_dir(&directory.0).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut workers = Vec::new();
    wait_until("two workers run", || {
        let parent = format!("\nPPid:\t{}\n", child.id());
        let is_worker = |it: &PathBuf| fs::read_to_string(it.join("status")).is_ok_and(|it| it.contains(&parent));
        workers = fs::read_dir("/proc").unwrap().flatten().map(|it| it.path()).filter(is_worker).collect();
        // A worker starts its second thread once it has its job.
        workers.iter().filter(|it| fs::read_dir(it.join("task")).is_ok_and(|it| it.count() > 1)).count() == 2
    });
    (child, workers)
}

#[test]
fn an_interrupted_run_ends_its_workers_and_reports_finished_trials() {
    let directory = Folder::new("interrupt");
    fs::create_dir(directory.0.join("out")).unwrap();
    fs::write(directory.0.join("out/shard.json"), "of an earlier run").unwrap();
    let (child, workers) = start_long_run(&directory);
    kill_process(Pid::from_child(&child), Signal::INT).unwrap();
    let ended = Ended::from(&child.wait_with_output().unwrap());
    assert_eq!(ended.code, Some(130), "{ended:?}");
    assert!(ended.err.contains("interrupted: reporting the trials completed so far"), "{ended:?}");
    assert!(ended.out.contains("; interrupted before the other 50"), "{ended:?}");
    assert!(workers.iter().all(|it| !it.exists()), "{workers:?}");
    let report = report(&directory);
    assert_eq!([&report["run"]["interrupted"], &report["campaign"]["interrupted"]], [true, true]);
    assert_eq!(report["failed"], 0, "trials that were running do not count");
    assert!(!directory.0.join("out/shard.json").exists());
}

#[test]
fn workers_end_with_a_run_that_is_killed() {
    let directory = Folder::new("killed");
    let (mut child, workers) = start_long_run(&directory);
    child.kill().unwrap();
    child.wait().unwrap();
    let has_ended =
        |worker: &PathBuf| fs::read_to_string(worker.join("stat")).ok().is_none_or(|it| it.contains(") Z "));
    wait_until("the workers end", || workers.iter().all(has_ended));
}

#[test]
fn a_failure_is_replayed_from_its_record_and_retried_from_its_report() {
    let directory = Folder::quiet("retry");
    assert_eq!(run(&directory, "run --scenario canary --seed 2 --out out").code, Some(10));
    assert_eq!(report(&directory)["campaign"]["failing"], json!([2]));
    for replay in ["replay out/2.json", "replay --scenario canary --seed 2"] {
        let ended = run(&directory, replay);
        assert_eq!(ended.code, Some(10), "{ended:?}");
    }

    fs::write(directory.0.join("out/7.json"), "a file of the user").unwrap();
    let other = run(&directory, "run --scenario quiet.toml --retry out/report.json --out out");
    assert!(other.code == Some(2) && other.err.contains("pass --scenario canary"), "{other:?}");
    let retried = run(&directory, "run --scenario canary --seed 5 --retry out/report.json --out out");
    assert_eq!(retried.code, Some(10), "{retried:?}");
    assert_eq!(report(&directory)["run"]["seeds"], json!([[2, 2], [5, 5]]));
    assert_eq!(run(&directory, "run --scenario quiet.toml --rate 1 --seed 5 --out out").code, Some(0));
    let exists = |name: &str| directory.0.join("out").join(name).exists();
    assert_eq!(["2.json", "2.log", "earlier/2.json", "7.json"].map(exists), [false, false, true, true]);
}

#[test]
fn files_of_the_user_are_moved_aside() {
    let directory = Folder::new("foreign");
    let names = ["index.html", "summary.md", "junit.xml", "report.json", "shard.json", "1.json", "1.log"];
    for name in names {
        fs::write(directory.0.join(name), name).unwrap();
    }
    let first = run(&directory, "run --scenario canary --seed 1 --out .");
    for name in names {
        assert_eq!(fs::read_to_string(directory.0.join(format!("{name}.bak"))).unwrap(), name);
        assert!(first.err.contains(&format!("is now ./{name}.bak")), "{first:?}");
    }
    let second = run(&directory, "run --scenario canary --seed 1 --out .");
    assert!(second.code == Some(10) && !second.err.contains("warning"), "{second:?}");
}

#[test]
fn a_saved_json_output_does_not_make_the_users_page_a_report() {
    let directory = Folder::quiet("saved");
    let saved = run(&directory, "run --scenario quiet.toml --seed 1 --json --out first");
    fs::write(directory.0.join("report.json"), saved.out).unwrap();
    fs::write(directory.0.join("index.html"), "mine").unwrap();
    run(&directory, "run --scenario quiet.toml --seed 1 --out .");
    assert_eq!(fs::read_to_string(directory.0.join("earlier/index.html")).unwrap(), "mine");
}

#[test]
fn unusable_seeds_and_outputs_are_errors() {
    let directory = Folder::quiet("unusable");
    fs::write(directory.0.join("file"), "").unwrap();
    for (line, message) in [
        ("run --out file", "file is not a directory"),
        ("drill -f file --out file/below", "file/below is not a directory"),
        ("run --seed 18446744073709551615", "--seed is too large"),
    ] {
        let ended = run(&directory, line);
        assert!(ended.code == Some(2) && ended.err.contains(message), "{line}: {ended:?}");
    }
    let mut command = Command::new(env!("CARGO_BIN_EXE_seatrial"));
    command.args("run --scenario quiet.toml --rate 1 --seed 1 --json --out out".split(' ')).current_dir(&directory.0);
    let full = fs::File::options().write(true).open("/dev/full").unwrap();
    let ended = Ended::from(&command.stdout(full).output().unwrap());
    assert!(ended.code == Some(1) && ended.err.contains("cannot write to standard output"), "{ended:?}");
    assert_eq!(report(&directory)["held"], 1);
}

#[test]
fn an_interrupted_night_keeps_its_known_seeds_and_has_no_failing_junit_file() {
    let directory = Folder::new("night");
    fs::write(directory.0.join("long.toml"), "base = 'calm'\ntime = { calm_seconds = 50000 }").unwrap();
    fs::write(directory.0.join("known.toml"), "[[known]]\nscenario = 'long.toml'\nseed = 77\nreason = ''").unwrap();
    let out = directory.0.join("out");
    // The signal comes during the canary, and then after it.
    for awaited in [r#""heard": "#, r#""heard": true"#] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_seatrial"));
        command.args("nightly --scenario long.toml --retry known.toml --jobs 1 --out out".split(' '));
        let child = command.current_dir(&directory.0).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        wait_until(awaited, || fs::read_to_string(out.join("nightly.json")).is_ok_and(|it| it.contains(awaited)));
        kill_process(Pid::from_child(&child), Signal::INT).unwrap();
        let ended = Ended::from(&child.wait_with_output().unwrap());
        assert_eq!(ended.code, Some(130), "{ended:?}");
        let campaign = &report(&directory)["campaign"];
        assert_eq!([&campaign["exit_code"], &campaign["interrupted"]], [&json!(130), &json!(true)]);
        assert_eq!(campaign["failing"][0]["seed"], 77);
        let text = |name: &str| fs::read_to_string(out.join(name)).unwrap();
        assert!(text("failing.toml").contains("seed = 77"));
        assert!(text("summary.md").contains("The night was interrupted"));
        assert!(!text("junit.xml").contains("<failure") && !out.join("canary/junit.xml").exists());
        fs::remove_dir_all(&out).unwrap();
    }
}
