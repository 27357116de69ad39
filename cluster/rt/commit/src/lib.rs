//! The commit that a program is built from.
//!
//! This is a macro because a build script belongs to a whole package: each new commit would rebuild the package's
//! library and all that depends on it. A macro makes cargo rebuild only the crate that calls it.

use proc_macro::TokenStream;
use std::path::Path;
use std::process::Command;

const DIRECTORY: &str = env!("CARGO_MANIFEST_DIR");

/// Expands to `Some("COMMIT DATE")`, or to `None` without git or a repository. The variable `SEAWORTHY_BUILD` overrides
/// it, for builds from an archive.
///
/// The date is the commit's, so that building a commit again gives the same program.
#[proc_macro]
pub fn describe(_: TokenStream) -> TokenStream {
    // An archive may be unpacked within another repository.
    let commit = git(&["ls-files", "--error-unmatch", "Cargo.toml"])
        .and_then(|_| git(&["show", "--no-patch", "--date=format-local:%Y-%m-%dT%H:%M:%SZ", "--format=%H %cd"]));
    // Cargo watches the files that a crate includes.
    let watch = |path: String| format!("const _: &[u8] = include_bytes!({path:?});");
    let watches: String = commit.iter().flat_map(|_| files_of_head()).map(watch).collect();
    format!("{{ {watches} option_env!(\"SEAWORTHY_BUILD\").or({commit:?}) }}").parse().expect("it is Rust")
}

/// Returns the files that change when another commit is checked out or made: HEAD, and its reflog or else its branch.
fn files_of_head() -> impl Iterator<Item = String> {
    let file = |name: &str| {
        let path = Path::new(DIRECTORY).join(git(&["rev-parse", "--git-path", name])?);
        path.to_str().filter(|_| path.is_file()).map(str::to_owned)
    };
    let history = file("logs/HEAD").or_else(|| file(&git(&["symbolic-ref", "--quiet", "HEAD"])?));
    file("HEAD").into_iter().chain(history)
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).current_dir(DIRECTORY).env("TZ", "UTC").output().ok()?;
    let text = String::from_utf8(output.stdout).ok()?;
    output.status.success().then(|| text.trim().to_owned())
}
