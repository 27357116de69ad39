//! The testbed's exit codes. Scripts rely on them.

use std::process::{ExitCode, ExitStatus};

/// The exit code of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Exit(u8);

impl Exit {
    /// Everything held.
    pub const HELD: Self = Self(0);
    /// The command failed because of a machine, a build or a file. Nothing was judged.
    pub const FAILED: Self = Self(1);
    /// The command line is wrong, or a file that it names.
    pub const USAGE: Self = Self(2);
    /// A safety guarantee was broken, or the results of the board of mutants are not good enough.
    pub const SAFETY: Self = Self(10);
    /// Something did not happen in time, or an application failed a drill.
    pub const LIVENESS: Self = Self(11);
    /// Product code panicked, or a process died.
    pub const CRASH: Self = Self(12);
    /// The same seed gave two different runs.
    pub const DIVERGENCE: Self = Self(13);

    /// Something was never put to the test.
    pub const VACUOUS: Self = Self(14);
    /// Ctrl-C or SIGTERM stopped the command early, and no trial until then had failed. Shells use the same code.
    pub const INTERRUPTED: Self = Self(130);

    /// Returns the exit code of another program, or [`Exit::CRASH`] if it was killed.
    pub fn of_program(status: ExitStatus) -> Self {
        status.code().map_or(Self::CRASH, |code| Self(u8::try_from(code).unwrap_or(Self::FAILED.0)))
    }

    /// Returns the code for the system.
    pub fn code(self) -> u8 {
        self.0
    }

    /// Returns the code for judged trials: one of the above, or 11 if something did not happen in time.
    pub fn of(summary: &reports::Summary) -> Self {
        Self(reports::exit_code(summary))
    }

    /// Returns the code for a run that was interrupted. A failure counts more than the interruption, and something that
    /// was never put to the test does not count.
    pub fn of_some(summary: &reports::Summary) -> Self {
        match reports::exit_code(summary) {
            0 | 14 => Self::INTERRUPTED,
            code => Self(code),
        }
    }
}

impl From<mutants::Outcome> for Exit {
    fn from(outcome: mutants::Outcome) -> Self {
        Self(outcome.code())
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        ExitCode::from(exit.0)
    }
}
