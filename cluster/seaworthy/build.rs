//! Sets `SEAWORTHY_BUILD` to the commit that the program is built from, if it is known.
//!
//! The variable is read by `option_env!` and holds `COMMIT DATE`. The date is the commit's, so that building a commit
//! again gives the same program. To build from an archive, set the variable yourself. It stays unset without git or
//! without a repository. Only the program reads it, and not the library, because trials must not depend on it.

use std::env;
use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed=SEAWORTHY_BUILD");
    if env::var_os("SEAWORTHY_BUILD").is_none()
        && let Some(build) = repository_commit()
    {
        println!("cargo::rustc-env=SEAWORTHY_BUILD={build}");
    }
}

/// Returns the commit and its date, or `None` if git does not track this file: an archive may be unpacked within
/// another repository.
fn repository_commit() -> Option<String> {
    git(&["ls-files", "--error-unmatch", "build.rs"])?;
    // These files change when another commit is checked out or made: HEAD, and its reflog or, if none is kept, the
    // branch.
    let head = git(&["rev-parse", "--git-path", "HEAD"])?;
    let history = git(&["rev-parse", "--git-path", "logs/HEAD"])?;
    let branch = git(&["symbolic-ref", "--quiet", "HEAD"])
        .and_then(|branch| git(&["rev-parse", "--git-path", &branch]))
        .unwrap_or_default();
    let changes = [history, branch].into_iter().find(|path| Path::new(path).exists());
    for path in changes.into_iter().chain([head]) {
        println!("cargo::rerun-if-changed={path}");
    }
    git(&["show", "--no-patch", "--date=format-local:%Y-%m-%dT%H:%M:%SZ", "--format=%H %cd", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).env("TZ", "UTC").output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}
