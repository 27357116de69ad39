//! A command's interface to its user: standard streams, environment variables, files and exit codes.

use anyhow::Context;
use rt::process::{self, Stream, variable};
use store::server::StopReason;

/// Exit code if the command succeeded.
pub const SUCCESS: u8 = 0;
/// Exit code if the arguments are valid but the command failed.
pub const FAILED: u8 = 1;
/// Exit code if the arguments are invalid and nothing was done.
pub const USAGE: u8 = 2;
/// Exit code if a server was removed or its data directory is refused, which a restart does not fix.
pub const REFUSED: u8 = 3;

/// Prints a line on standard output and flushes it, because another program may read a watch.
pub fn say(line: &str) -> anyhow::Result<()> {
    process::write(Stream::Output, &format!("{line}\n")).context("cannot write to standard output")
}

/// Prints a line on standard error. Ignores a failure, because there is no other place to report it.
pub fn note(line: &str) {
    let _ = process::write(Stream::Error, &format!("{line}\n"));
}

/// Prints an error, which is one sentence for the operator, and returns the exit code. The error follows the log in its
/// queue, so that a stalled stream cannot keep a failed process from exiting.
pub fn fail(code: u8, error: &str) -> u8 {
    rt::log::write(format!("seaworthy: {error}\n"));
    code
}

/// Returns the exit code of a process whose role has stopped.
pub fn ended(stopped: StopReason) -> u8 {
    match stopped {
        StopReason::Shutdown => SUCCESS,
        reason => fail(FAILED, &reason.to_string()),
    }
}

/// Prints the help, version or usage error that clap returned, and returns the exit code.
pub fn not_parsed(error: &clap::Error) -> u8 {
    let (stream, code) = if error.use_stderr() { (Stream::Error, USAGE) } else { (Stream::Output, SUCCESS) };
    let styled = error.render();
    let has_colors = has_colors(process::is_terminal(stream), variable);
    let text = if has_colors { styled.ansi().to_string() } else { styled.to_string() };
    // A pager may close the stream before the end of the help.
    let _ = process::write(stream, &text);
    code
}

/// Decides by clap's rules whether to use colors. Clap itself would inspect the real process.
fn has_colors(is_terminal: bool, variable: impl Fn(&str) -> Option<String>) -> bool {
    let is_set = |name| variable(name).is_some_and(|value| !value.is_empty());
    let is_wanted = match variable("CLICOLOR") {
        Some(value) => value != "0",
        None => variable("TERM").is_some_and(|term| term != "dumb") || variable("CI").is_some(),
    };
    !is_set("NO_COLOR") && (is_set("CLICOLOR_FORCE") || (is_terminal && is_wanted))
}

/// Returns the environment variables that locate the user's data directory.
pub fn homes() -> [Option<String>; 2] {
    ["XDG_DATA_HOME", "HOME"].map(variable)
}

/// Returns the value of `KUBECONFIG`, unless it is empty.
pub fn kubeconfig_variable() -> Option<String> {
    variable("KUBECONFIG").filter(|value| !value.is_empty())
}

/// Reads the text of a file.
pub fn read(path: &str) -> Result<String, String> {
    process::read_input(path).map_err(|error| format!("{path}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn terminals_get_colors_unless_overridden_by_the_environment() {
        let check = |is_terminal, environment: &str| {
            let pairs = || environment.split(' ').filter_map(|pair| pair.split_once('='));
            has_colors(is_terminal, |name| pairs().find(|pair| pair.0 == name).map(|pair| pair.1.to_owned()))
        };
        assert!(check(true, "TERM=xterm"));
        assert!(check(true, "TERM=xterm NO_COLOR="));
        assert!(check(false, "CLICOLOR_FORCE=1"));
        assert!(!check(false, "TERM=xterm"));
        assert!(!check(true, "TERM=dumb"));
        assert!(!check(true, "TERM=xterm CLICOLOR=0"));
        assert!(!check(true, "TERM=xterm CLICOLOR_FORCE=1 NO_COLOR=1"));
    }
}
