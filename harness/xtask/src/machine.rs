//! Checks whether this machine can run the tests that need real containers or a real machine.

use std::path::PathBuf;
use std::process::Command;

/// A program, and the Debian package that contains it.
pub type Program = (&'static str, &'static str);

/// Returns the path of a program, searched in `PATH`.
pub fn find(program: &str) -> Option<PathBuf> {
    let paths = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&paths).map(|path| path.join(program)).find(|path| path.exists())
}

/// Returns the reason why a test that needs root and these programs cannot run, or `None` if it can.
pub fn lacks(programs: &[Program]) -> Option<String> {
    let missing: Vec<&str> =
        programs.iter().filter(|(program, _)| find(program).is_none()).map(|(_, package)| *package).collect();
    if !missing.is_empty() {
        let missing = missing.join(" ");
        return Some(format!(
            "missing programs; on Debian, install them with: apt-get install --no-install-recommends {missing}"
        ));
    }
    let user = Command::new("id").arg("--user").output();
    let is_root = user.is_ok_and(|user| user.stdout.trim_ascii() == b"0");
    (!is_root).then(|| "must run as root to create mounts and networks".to_owned())
}
