//! Checks that the machine has what an ignored test needs: root or programs. [`processes`] runs those programs.
//!
//! Such a test has `#[ignore = "needs ..."]`, so that `cargo test` lists it with its reason. When it is run anyway,
//! these functions fail it with a message that says what is missing.
//!
//! **Invariant:** no test passes without having run (`no_test_skips_itself`).

pub mod processes;

use std::path::PathBuf;

/// Real time after which a test counts as hung. It is no expectation of speed: the machine may be slow and busy.
pub const TIMEOUT: std::time::Duration = std::time::Duration::from_secs(300);

/// Panics unless this process runs as root.
#[track_caller]
pub fn root() {
    let status = std::fs::read_to_string("/proc/self/status").expect("Linux describes each process");
    let effective_user = status.lines().find_map(|line| line.strip_prefix("Uid:")?.split_whitespace().nth(1));
    assert!(effective_user == Some("0"), "this test needs root");
}

/// Panics unless all these programs exist. Each is an absolute path, or a name in `PATH`.
#[track_caller]
pub fn programs(names: &[&str]) {
    let missing: Vec<&str> = names.iter().copied().filter(|name| find(name).is_none()).collect();
    assert!(
        missing.is_empty(),
        "this test needs {}; see docs/contributing/builds.md, \"Ignored tests\"",
        missing.join(", ")
    );
}

/// Returns the path of a program, and panics if there is none.
#[track_caller]
pub fn program(name: &str) -> PathBuf {
    programs(&[name]);
    find(name).expect("it exists")
}

fn find(name: &str) -> Option<PathBuf> {
    let folders = std::env::var_os("PATH").unwrap_or_default();
    // Joining an absolute path replaces the directory.
    std::env::split_paths(&folders).map(|folder| folder.join(name)).find(|path| path.is_file())
}

#[cfg(test)]
mod tests {
    #[test]
    #[should_panic(expected = "this test needs no-such-program, /no/such/program;")]
    fn only_the_missing_programs_are_named() {
        super::programs(&["sh", "no-such-program", "/bin/sh", "/no/such/program"]);
    }
}
