//! Checks the invariants of the architecture against the manifests and the sources.
//!
//! ```text
//! every Cargo.toml -> manifests::violations(table, crates)  -> none
//! cluster/**/src   -> sources::violations(file, text)       -> none
//! every *.rs       -> documentation::violations(file, text) -> none
//! ```
//!
//! The `violations` functions are pure, so each rule is also tested with code that breaks it.

mod documentation;
pub mod manifests;
mod modules;
mod quiet;
pub mod sources;
mod tables;
mod width;

use crate::root;

#[test]
fn every_crate_depends_only_on_what_its_layer_allows() {
    let crates = manifests::read_workspace(&root());
    assert!(crates.len() >= manifests::LAYERS.len(), "the workspace was not read: {crates:?}");
    let violations = manifests::violations(manifests::LAYERS, &crates);
    assert!(violations.is_empty(), "\n{}", violations.join("\n"));
}

#[test]
fn only_rt_touches_the_machine() {
    let files = sources::read_cluster(&root());
    assert!(files.iter().any(|(path, _)| path == "cluster/rt/mark/src/lib.rs"), "the sources were not read");
    let violations: Vec<_> = files.iter().flat_map(|(path, text)| sources::violations(path, text)).collect();
    assert!(violations.is_empty(), "\n{}", violations.join("\n"));
}

/// The test above applies the rule.
#[test]
fn pod_writable_files_are_not_accessed_by_path() {
    for file in sources::POD_FILES {
        assert!(root().join(file).exists(), "{file} has moved");
        assert_eq!(
            sources::violations(file, "use rt::fs::{self, Kind}; fs::read(path); rt::fs::rename(a, b);").len(),
            2
        );
    }
}

/// A new owner of directories belongs in this list, and in docs/cluster/deletion.md.
#[test]
fn one_function_deletes_recursively_and_takes_a_proof() {
    let product = sources::read_cluster(&root());
    let with = |text: &str| -> Vec<&str> {
        let has = |source: &str| source.split("#[cfg(test)]\nmod tests").next().is_some_and(|code| code.contains(text));
        let files = product.iter().filter(|(path, source)| !path.ends_with("tests.rs") && has(source));
        let mut paths: Vec<_> = files.map(|(path, _)| path.trim_start_matches("cluster/")).collect();
        paths.sort_unstable();
        paths
    };
    assert_eq!(with("remove_dir_all"), ["rt/src/real/folder.rs", "rt/src/real/remove.rs"]);
    assert_eq!(with("Change::RemoveDirAll"), ["rt/src/folder.rs", "rt/src/real/folder.rs"]);
    assert_eq!([with("\"rm\""), with("rm -r")], [[""; 0]; 2]);
    let owners =
        ["node/kubelet/src/folders.rs", "seaworthy/roles/src/agent/machine_check.rs", "seaworthy/src/agent/removal.rs"];
    assert_eq!(with("Ownership::new("), owners);
}

/// The other half is `the_production_program_contains_no_simulator`.
#[test]
fn seeded_keys_exist_only_in_the_harness() {
    let with = |files: &[(String, String)], text: &str| -> Vec<String> {
        files.iter().filter(|(_, it)| it.contains(text)).map(|(path, _)| path.clone()).collect()
    };
    let (product, all) = (sources::read_cluster(&root()), sources::read_workspace(&root()));
    assert_eq!(with(&product, "impl Cryptography for"), ["cluster/rt/src/real/mod.rs"]);
    // These are the only generators of ring that do not use the kernel's randomness.
    assert_eq!(with(&product, "ring::test"), [""; 0]);
    assert!(with(&all, "ring::test").contains(&"harness/simulation/simulator/src/cryptography.rs".to_owned()));
}

#[test]
fn public_items_are_documented() {
    let files = sources::read_workspace(&root());
    assert!(files.iter().any(|(path, _)| path == "faults/src/lib.rs"), "the sources were not read");
    let violations: Vec<_> = files.iter().flat_map(|(path, text)| documentation::violations(path, text)).collect();
    assert!(violations.is_empty(), "\n{}", violations.join("\n"));
}
