//! Builds programs with cargo, from this workspace or a copy of it.

use anyhow::{Context, bail};
use serde::Deserialize;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// Environment variables whose flags would replace those of .cargo/config.toml.
const FLAGS: [&str; 3] = ["RUSTFLAGS", "CARGO_ENCODED_RUSTFLAGS", "CARGO_BUILD_RUSTFLAGS"];

/// The settings of the profile `dev` in Cargo.toml that other workspaces need too, for trials to run fast enough.
const DEV_PROFILE: [&str; 3] = ["profile.dev.opt-level=1", "profile.dev.debug=false", "profile.dev.lto='off'"];

/// A build profile of this package.
#[derive(Clone, Copy, Debug)]
pub enum Profile {
    /// Quick to build.
    Dev,
    /// Fully optimised.
    Trial,
}

impl Profile {
    fn name(self) -> &'static str {
        match self {
            Profile::Dev => "dev",
            Profile::Trial => "trial",
        }
    }
}

/// Returns the root of the workspace around the current directory.
///
/// # Errors
/// Fails outside of a checkout.
pub fn root() -> anyhow::Result<PathBuf> {
    let here = std::env::current_dir().context("cannot read the current directory")?;
    let root = here.ancestors().find(|it| it.join("harness/seatrial/Cargo.toml").is_file());
    root.map(Path::to_owned).context("no Seaworthy sources here; run this command inside a checkout")
}

/// Builds `seatrial` of the workspace at `root` into `target_dir`.
///
/// # Errors
/// Returns the output of cargo and the compiler.
pub fn build_seatrial(root: &Path, profile: Profile, target_dir: &Path) -> anyhow::Result<PathBuf> {
    build(root, "seatrial", profile, target_dir)
}

/// Builds a program of the workspace at `root` into `target_dir`.
///
/// # Errors
/// Returns the output of cargo and the compiler.
pub fn build(root: &Path, name: &str, profile: Profile, target_dir: &Path) -> anyhow::Result<PathBuf> {
    let mut command = command(root);
    command.args(["build", "--profile", profile.name(), "--bin", name, "--target-dir"]).arg(target_dir);
    if matches!(profile, Profile::Trial) {
        // This profile has no use for .cargo/rustc.sh, which is not executable in the copy for mutants.
        command.args(["--config", "build.rustc-wrapper=''"]);
    }
    executable(command, name)
}

/// Returns a command that builds and runs a program of an operator's crate, which may be in any workspace. The build
/// goes to the target directory of the workspace at `root`. The caller adds the arguments.
pub fn run_operator(root: &Path, manifest: &Path, bin: Option<&str>) -> Command {
    let mut command = cargo();
    command.args(["run", "--quiet", "--manifest-path"]).arg(manifest);
    command.arg("--target-dir").arg(root.join("target"));
    for config in DEV_PROFILE {
        command.args(["--config", config]);
    }
    command.args(bin.map(|bin| ["--bin", bin]).into_iter().flatten());
    command
}

/// Builds `seaworthy` of the workspace at `root`.
///
/// # Errors
/// Returns the output of cargo and the compiler.
pub fn build_seaworthy(root: &Path) -> anyhow::Result<PathBuf> {
    let mut command = command(root);
    // With `--package`, dependencies would have fewer features than in the tests, and be compiled again.
    command.args(["build", "--bin", "seaworthy"]);
    executable(command, "seaworthy")
}

fn command(root: &Path) -> Command {
    let mut command = cargo();
    command.current_dir(root);
    command
}

fn cargo() -> Command {
    let mut command = as_called();
    for name in FLAGS {
        command.env_remove(name);
    }
    command
}

/// Returns cargo with the environment in which the user called `cargo run`, so that it continues the same build.
pub fn as_called() -> Command {
    let mut command = Command::new(std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    // `cargo run` sets variables that describe this package. The build script of ring watches them, so passing them on
    // would recompile ring, and with it the whole product.
    command.env_remove("OUT_DIR");
    for (name, _) in std::env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|own| name.to_string_lossy().starts_with(own)) {
            command.env_remove(name);
        }
    }
    command
}

/// Returns the hash of the sources that a `seatrial` was built from.
///
/// # Errors
/// Fails if the program cannot be run.
pub fn build_hash(program: &Path) -> anyhow::Result<String> {
    let output = Command::new(program)
        .arg("build-hash")
        .output()
        .with_context(|| format!("cannot run {}", program.display()))?;
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// Runs a cargo build, and returns the path of the program called `name`.
fn executable(mut command: Command, name: &str) -> anyhow::Result<PathBuf> {
    command.args(["--quiet", "--message-format", "json-render-diagnostics"]);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let output = command.output().context("cannot run cargo")?;
    if !output.status.success() {
        bail!("{name} does not build:\n{}", String::from_utf8_lossy(&output.stderr).trim());
    }
    let messages = String::from_utf8_lossy(&output.stdout);
    let found = messages.lines().filter_map(|line| program(line, name)).next_back();
    found.with_context(|| format!("cargo built no binary named {name}"))
}

/// Returns the program that a message of cargo is about, if it is called `name`.
fn program(message: &str, name: &str) -> Option<PathBuf> {
    #[derive(Deserialize)]
    struct Artifact {
        executable: PathBuf,
        target: Target,
    }
    #[derive(Deserialize)]
    struct Target {
        name: String,
    }
    // Most messages are about something else, and have no executable.
    let artifact: Artifact = serde_json::from_str(message).ok()?;
    (artifact.target.name == name).then_some(artifact.executable)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn builds_do_not_inherit_the_description_of_this_package() {
        for variable in ["CARGO_PKG_NAME", "CARGO_MANIFEST_DIR", "OUT_DIR"] {
            assert!(cargo().get_envs().any(|(name, value)| name == variable && value.is_none()), "{variable}");
        }
    }

    #[test]
    fn the_program_is_found_among_cargos_messages() {
        let message =
            r#"{"reason":"compiler-artifact","target":{"kind":["bin"],"name":"seatrial"},"executable":"/t/seatrial"}"#;
        assert_eq!(program(message, "seatrial"), Some(PathBuf::from("/t/seatrial")));
        assert_eq!(program(message, "seaworthy"), None);
        assert_eq!(program(r#"{"target":{"name":"seatrial"},"executable":null}"#, "seatrial"), None);
        assert_eq!(program(r#"{"reason":"build-finished","success":true}"#, "seatrial"), None);
    }
}
