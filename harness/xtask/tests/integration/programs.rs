//! Checks that each crate has one integration test program. Each additional one recompiles the generic code that it
//! uses, is linked separately, and runs only after the previous one has finished.

use crate::layering::{manifests, sources};
use crate::root;
use std::fs;

/// Test programs that cannot share a process with the other tests of their crate.
const SEPARATE: &[&str] = &[
    "cluster/seaworthy/tests/containers/main.rs",
    "cluster/seaworthy/tests/kubectl/main.rs",
    "cluster/seaworthy/tests/network/main.rs",
    "harness/simulation/simulator/tests/memory.rs",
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

/// Returns whether the documentation in a file has a block of Rust code that rustdoc would test.
fn has_documentation_test(text: &str) -> bool {
    let comments = text.lines().map(str::trim_start).filter_map(|it| it.strip_prefix("///").or(it.strip_prefix("//!")));
    let mut languages = comments.filter_map(|line| line.trim().strip_prefix("```")).step_by(2);
    languages.any(|language| ["", "rust", "no_run", "should_panic", "compile_fail"].contains(&language))
}

/// Manifests disable the targets without tests, because each would start a compiler.
#[test]
fn no_test_is_in_a_disabled_target() {
    let (files, mut wrong) = (sources::read_workspace(&root()), Vec::new());
    for folder in manifests::read_workspace(&root()).iter().map(|it| &it.folder) {
        let manifest: toml::Table =
            fs::read_to_string(root().join(folder).join("Cargo.toml")).unwrap().parse().unwrap();
        let disables = |target: &toml::Value, key| target.get(key).and_then(toml::Value::as_bool) == Some(false);
        let library_disables = |key| manifest.get("lib").is_some_and(|it| disables(it, key));
        let programs = manifest.get("bin").and_then(toml::Value::as_array).into_iter().flatten();
        let names = programs.filter(|it| disables(it, "test")).filter_map(|it| it["name"].as_str());
        let mains: Vec<_> = names.flat_map(|name| [format!("bin/{name}.rs"), "main.rs".to_owned()]).collect();
        for (file, text) in &files {
            let Some(path) = file.strip_prefix(&format!("{folder}/src/")) else { continue };
            if text.contains("#[test]") && (library_disables("test") || mains.iter().any(|main| main == path)) {
                wrong.push(format!("{file} has tests: remove `test = false` from its manifest"));
            }
            if library_disables("doctest") && has_documentation_test(text) {
                wrong.push(format!("{file} has an example: remove `doctest = false` from its manifest"));
            }
        }
    }
    assert!(has_documentation_test("/// ```\n/// f();\n/// ```") && !has_documentation_test("/// ```text\n/// ```"));
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn property_tests_are_seeded() {
    // proptest falls back to a random seed if it cannot parse this one.
    let seed = std::env::var("PROPTEST_RNG_SEED").expect(".cargo/config.toml sets the seed");
    assert!(seed.parse::<u64>().is_ok(), "PROPTEST_RNG_SEED must be a decimal number, not {seed:?}");
}
