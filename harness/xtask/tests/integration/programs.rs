//! Checks that each crate has one integration test program. Every further one compiles the generic code that it uses
//! again, is linked again, and runs only after the previous one has finished.

use crate::layering::manifests;
use crate::root;
use std::fs;

/// Test programs that cannot share a process with the other tests of their crate.
const SEPARATE: &[&str] = &[
    "cluster/seaworthy/tests/containers/main.rs",
    "cluster/seaworthy/tests/kubectl/main.rs",
    "cluster/seaworthy/tests/network/main.rs",
    "harness/simulator/tests/memory.rs",
];

/// Returns the main files of the test programs that cargo finds in a crate.
fn programs(folder: &str) -> Vec<String> {
    let entries = fs::read_dir(root().join(folder).join("tests")).into_iter().flatten().flatten();
    let paths = entries.map(|entry| format!("{folder}/tests/{}", entry.file_name().display()));
    let mains = paths.map(|path| if path.ends_with(".rs") { path } else { format!("{path}/main.rs") });
    mains.filter(|main| root().join(main).is_file()).collect()
}

#[test]
fn each_crate_has_one_integration_test_program() {
    assert!(programs("harness/xtask").iter().any(|main| main.ends_with("/integration/main.rs")));
    let mut crates: Vec<_> = manifests::read_workspace(&root()).iter().map(|it| programs(&it.folder)).collect();
    crates.iter_mut().for_each(|programs| programs.retain(|main| !SEPARATE.contains(&main.as_str())));
    crates.retain(|programs| programs.len() > 1);
    assert!(crates.is_empty(), "make these modules of tests/integration/main.rs, or add them to SEPARATE: {crates:#?}");
}

#[test]
fn a_separate_program_gives_its_reason() {
    for main in SEPARATE {
        let text = fs::read_to_string(root().join(main)).unwrap_or_else(|error| panic!("{main}: {error}"));
        let comment: String = text.lines().map_while(|line| line.strip_prefix("//!")).collect();
        assert!(comment.contains("own process"), "{main}: say in the first comment why it needs its own process");
    }
}

#[test]
fn property_tests_are_seeded() {
    // proptest falls back to a random seed if it cannot parse this one.
    let seed = std::env::var("PROPTEST_RNG_SEED").expect(".cargo/config.toml sets the seed");
    assert!(seed.parse::<u64>().is_ok(), "PROPTEST_RNG_SEED must be a decimal number, not {seed:?}");
}
