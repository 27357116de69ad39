//! Progress of long commands on stderr: a bar on a terminal, and a line now and then in a log.

use crate::trial::{self, Clock};
use faults::Ns;
use indicatif::{ProgressBar, ProgressStyle};
use std::io::IsTerminal;

/// Interval between lines in a log: short enough to show progress, and long enough for hours of it to be readable.
const EVERY_NS: Ns = 60_000_000_000;

/// The progress of a number of things.
#[derive(Debug)]
pub struct Progress {
    bar: ProgressBar,
    /// Used if stderr is not a terminal, where nobody sees the bar.
    log: Option<Log>,
}

/// The progress lines of a log.
#[derive(Debug)]
struct Log {
    total: u64,
    what: &'static str,
    clock: Clock,
    said_ns: Ns,
}

impl Progress {
    /// Starts the progress of `total` things, which are called `what`.
    pub fn of(total: u64, what: &'static str) -> Self {
        let style = ProgressStyle::with_template("{bar:40} {pos}/{len} {msg}, {elapsed} elapsed, {eta} left");
        let bar = ProgressBar::new(total).with_message(what);
        // A mistake in the template would show on any terminal. Without a style there is still a bar.
        let bar = if let Ok(style) = style { bar.with_style(style) } else { bar };
        let log = || Log { total, what, clock: Clock::begin(), said_ns: 0 };
        Self { bar, log: (!std::io::stderr().is_terminal()).then(log) }
    }

    /// Counts one more thing as done.
    pub fn step(&mut self) {
        self.bar.inc(1);
        self.write_log();
    }

    /// Sets the progress of work whose stages are not known in advance.
    pub fn set(&mut self, done: u64, total: u64, what: &'static str) {
        self.bar.set_length(total);
        self.bar.set_position(done);
        self.bar.set_message(what);
        if let Some(log) = &mut self.log {
            (log.total, log.what) = (total, what);
        }
        self.write_log();
    }

    fn write_log(&mut self) {
        let done = self.bar.position();
        if let Some(line) = self.log.as_mut().and_then(|log| log.line(done, log.clock.now_ns())) {
            eprintln!("{line}");
        }
    }

    /// Prints something else without disturbing the bar.
    pub fn suspend(&self, print: impl FnOnce()) {
        self.bar.suspend(print);
    }

    /// Ends the progress, and removes the bar.
    pub fn end(self) {
        self.bar.finish_and_clear();
    }
}

impl Log {
    /// Returns the next line, if it is time for one.
    fn line(&mut self, done: u64, now_ns: Ns) -> Option<String> {
        if now_ns < self.said_ns + EVERY_NS {
            return None;
        }
        self.said_ns = now_ns;
        let Self { total, what, .. } = self;
        Some(format!("{done}/{total} {what}, {:.0} min elapsed", trial::seconds(now_ns) / 60.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_has_a_line_a_minute() {
        let mut log = Log { total: 1000, what: "trials", clock: Clock::begin(), said_ns: 0 };
        let mut lines = Vec::new();
        for (done, second) in [(1, 20), (4, 59), (5, 60), (6, 119), (9, 300), (10, 301)] {
            lines.extend(log.line(done, second * 1_000_000_000));
        }
        assert_eq!(lines, ["5/1000 trials, 1 min elapsed", "9/1000 trials, 5 min elapsed"]);
    }
}
