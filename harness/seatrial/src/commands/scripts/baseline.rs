//! The baseline: an earlier build of the testbed, which runs the same scripts as this build for comparison.
//!
//! It is called through its public command line, which is stable across releases. Scripts are passed as text, because
//! the same seed gives a different script once the generator has changed.

use super::case::{Case, Oracle};
use anyhow::{Context, bail, ensure};
use scripted::changes::Trace;
use scripts::Script;
use serde::{Deserialize, Serialize};
use std::ffi::OsStr;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

/// Seeds to try for a disturbance. Another build may order the calls of one seed differently, and disturb another call.
const DISTURBANCE_SEEDS: u64 = 4;

/// A `seatrial` that is known to run.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Baseline {
    pub program: PathBuf,
    /// The hash of its sources.
    pub build: String,
    /// False for a build without `--print trace`, whose behaviour cannot be compared.
    pub has_traces: bool,
}

impl Baseline {
    /// Checks that a file is a `seatrial` that runs scripts.
    ///
    /// # Errors
    /// Fails with the reason why the file cannot be used.
    pub fn open(path: &Path) -> anyhow::Result<Self> {
        let open = || {
            // A bare name would be looked up in PATH.
            let program = path.canonicalize()?;
            let metadata = program.metadata()?;
            ensure!(metadata.is_file(), "it is not a file");
            ensure!(metadata.permissions().mode() & 0o111 != 0, "it is not executable, which `chmod +x` changes");
            let ask = |words: &[&str]| Command::new(&program).args(words).stdin(Stdio::null()).output();
            let build = String::from_utf8_lossy(&ask(&["build-hash"])?.stdout).trim().to_owned();
            ensure!(!build.is_empty() && build.chars().all(|it| it.is_ascii_hexdigit()), "it is not a seatrial");
            ensure!(ask(&["scripts", "--help"])?.status.success(), "this release has no scripts");
            let has_traces = ask(&["scripts", "--print", "trace", "--help"])?.status.success();
            Ok(Self { program, build, has_traces })
        };
        open().with_context(|| {
            format!("cannot use {} as the baseline; name the executable seatrial of an earlier build", path.display())
        })
    }

    /// Returns whether the file is still the same program.
    pub fn is_intact(&self) -> bool {
        Self::open(&self.program).is_ok_and(|it| it.build == self.build)
    }

    /// Returns whether the case also fails in the baseline, with the same cause.
    ///
    /// # Errors
    /// Fails if the baseline cannot run the script.
    pub fn raises(&self, cause: &str, case: &Case, source: &Source<'_>) -> anyhow::Result<bool> {
        /// The parts of a report that every release has.
        #[derive(Deserialize)]
        struct Report {
            failures: Vec<Failure>,
        }
        #[derive(Deserialize)]
        struct Failure {
            cause: String,
        }
        for offset in 0..if case.oracle == Oracle::Disturbance { DISTURBANCE_SEEDS } else { 1 } {
            let case = Case { seed: case.seed.wrapping_add(offset), ..case.clone() }.to_string();
            let out = tempfile::tempdir()?;
            let words = ["--case", &case, "--jobs", "1", "--no-shrink", "--json", "--out"].map(OsStr::new);
            let Report { failures } = self.scripts(source, &[&words[..], &[out.path().as_os_str()]].concat())?;
            if failures.iter().any(|it| it.cause == cause) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Returns the trace of a script.
    ///
    /// # Errors
    /// Fails if the baseline cannot run the script.
    pub fn trace(&self, script: &Script, seed: u64) -> anyhow::Result<Trace> {
        let words = ["--oracle", "rest", "--seed", &seed.to_string(), "--print", "trace"];
        self.scripts(&Source::Script(script), &words.map(OsStr::new))
    }

    /// Runs the command `scripts`, and parses its output. The process ends with the worker's process group.
    fn scripts<T: serde::de::DeserializeOwned>(&self, source: &Source<'_>, words: &[&OsStr]) -> anyhow::Result<T> {
        let mut command = Command::new(&self.program);
        command.arg("scripts").args(words);
        let input = match source {
            Source::Script(script) => {
                command.args(["--file", "/dev/stdin"]);
                script.to_string()
            }
            Source::Recordings(path) => {
                command.arg("--recordings").arg(path);
                String::new()
            }
        };
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        // Ignores a broken pipe: if the child exits before reading the script, its own error is more useful.
        let _ = child.stdin.take().map(|mut stdin| stdin.write_all(input.as_bytes()));
        let Output { status, stdout, stderr } = child.wait_with_output()?;
        match serde_json::from_slice(&stdout) {
            Ok(parsed) => Ok(parsed),
            Err(_) => bail!("the baseline ended with {status}: {}", String::from_utf8_lossy(&stderr).trim()),
        }
    }
}

/// The input of a case.
pub enum Source<'a> {
    Script(&'a Script),
    Recordings(&'a Path),
}
