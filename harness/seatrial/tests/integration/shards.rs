//! Campaigns in shards, and their merge.

use crate::commands::{Ended, Folder};
use serde_json::Value;
use std::fs;

/// Nobody removes this finalizer, so the script fails with every seed.
const FAILING: &str = "a:\n  steps:\n  - create Namespace/held: {finalizers: [example.com/hold]}\n";

fn run(folder: &Folder, line: &str) -> Ended {
    folder.run(&line.split(' ').collect::<Vec<_>>())
}

/// Returns a report without the fields that depend on where and when it ran.
fn report(folder: &Folder, directory: &str) -> Value {
    fn strip(value: &mut Value) {
        let varies = |key: &str| key.contains("cpu") || ["begun_unix_s", "took_s", "folder", "speed"].contains(&key);
        if let Some(fields) = value.as_object_mut() {
            fields.retain(|key, _| !varies(key));
            fields.values_mut().for_each(strip);
        }
    }
    let mut report = serde_json::from_slice(&fs::read(folder.0.join(directory).join("report.json")).unwrap()).unwrap();
    strip(&mut report);
    report
}

/// Runs a command whole and in four shards, and returns the result of the merge.
fn check_merge(folder: &Folder, command: &str) -> Ended {
    let whole = run(folder, &format!("{command} --out whole"));
    for index in 0..4 {
        run(folder, &format!("{command} --shard {index}/4 --out {index}"));
    }
    let merged = run(folder, "merge 2 0 3 1 --out merged");
    assert_eq!(merged.code, whole.code, "{merged:?}");
    assert_eq!(report(folder, "merged"), report(folder, "whole"));
    merged
}

#[test]
fn merged_shards_equal_one_run() {
    let folder = Folder::new("shards");
    fs::write(folder.0.join("short.toml"), "base = 'store'\ntime = { faults_seconds = 15, calm_seconds = 20 }")
        .unwrap();
    let merged = check_merge(&folder, "run --scenario short.toml --rate 10 --seed 3 --seeds 6");
    assert!(merged.out.starts_with("All 6 trials held"), "{merged:?}");
}

#[test]
fn equal_failures_are_grouped_and_a_shard_may_be_empty() {
    let folder = Folder::new("failing-shards");
    fs::write(folder.0.join("a.yaml"), FAILING).unwrap();
    let merged = check_merge(&folder, "scripts --file a.yaml --oracle rest --count 2");
    assert_eq!(merged.code, Some(10));
    assert!(merged.out.contains("--file a.yaml --case rest/1\n  1 more, such as rest/2\n  Shrunk to"), "{merged:?}");
    for file in fs::read_dir(folder.0.join("whole")).unwrap() {
        assert!(folder.0.join("merged").join(file.unwrap().file_name()).exists());
    }
}

#[test]
fn a_merge_names_what_is_wrong_and_writes_nothing() {
    let folder = Folder::quiet("bad-shards");
    let shard = |more: &str| run(&folder, &format!("run --scenario quiet.toml --rate 1 {more}"));
    shard("--seed 1 --shard 0/2 --out a");
    shard("--seed 1 --shard 1/2 --out b");
    shard("--seed 2 --shard 1/2 --out seeds");
    shard("--seed 1 --shard 0/2 --out options --until-failure");
    shard("--seed 1 --shard 2/4 --out count");
    let (text, build) = (fs::read_to_string(folder.0.join("b/shard.json")).unwrap(), run(&folder, "build-hash").out);
    for (directory, text) in [("old", text.replace(build.trim(), "0123")), ("cut", text[..100].to_owned())] {
        fs::create_dir(folder.0.join(directory)).unwrap();
        fs::write(folder.0.join(directory).join("shard.json"), text).unwrap();
    }
    for (arguments, message) in [
        ("a", "shard 1/2 of `run --seed 1 --seeds 1 --scenario quiet.toml --rate 1` is missing"),
        ("count", "0 to 1, 3 are missing"),
        ("a old", "shard 1/2 in old is from build 0123"),
        ("a cut", "cut/shard.json is damaged"),
        ("a b a", "shard 0/2 in a is also in a"),
        ("a seeds", "shard 1/2 in seeds ran `run --seed 2 "),
        ("options a b", "shard 0/2 in options and the shard in a differ in --until-failure;"),
        ("a b count", "shard 2/4 in count is not one of 2 shards"),
        ("a b .", ". has no shard.json"),
        ("a b absent", "absent is not a directory"),
        ("a b --out b", "b holds a shard"),
    ] {
        let merged = run(&folder, &format!("merge {arguments}"));
        assert!(merged.code == Some(2) && merged.err.contains(message), "{arguments}: {merged:?}");
        assert_eq!(merged.err.lines().count(), 1, "one problem has one line: {merged:?}");
        assert!(!folder.0.join("target").exists());
    }
    assert_eq!(run(&folder, "merge a b").code, Some(0));
    assert_eq!(run(&folder, "run --scenario clam --shard 1/2 --out b").code, Some(2));
    assert!(run(&folder, "merge a b").err.contains("b has no shard.json"));
}

#[test]
fn a_merge_warns_of_damaged_and_missing_files_and_keeps_those_of_the_user() {
    let folder = Folder::new("shard-files");
    run(&folder, "run --scenario canary --seed 1 --shard 0/1 --out a");
    fs::write(folder.0.join("a/1.json"), "{").unwrap();
    fs::remove_file(folder.0.join("a/1.log")).unwrap();
    fs::write(folder.0.join("1.json"), "mine").unwrap();
    let merged = run(&folder, "merge a --out .");
    assert_eq!(merged.code, Some(10));
    assert!(merged.err.contains("a/1.json is damaged") && merged.err.contains("missing: a/1.log;"), "{merged:?}");
    assert_eq!(fs::read_to_string(folder.0.join("1.json.bak")).unwrap(), "mine");
}
