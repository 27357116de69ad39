//! Progress on standard error: a bar on a terminal, and a line each minute in a log.

use indicatif::{ProgressBar, ProgressStyle};
use std::io::IsTerminal;
use std::time::{Duration, Instant};

/// Interval between lines in a log: short enough to show progress, and long enough for hours of it to be readable.
const LOG_INTERVAL: Duration = Duration::from_secs(60);

/// The progress of a number of items. Dropping it removes the bar.
#[derive(Debug)]
pub struct Progress {
    bar: ProgressBar,
    what: &'static str,
    done: u64,
    end: End,
    started: Instant,
    /// The elapsed time at the last line in the log.
    logged: Duration,
}

#[derive(Clone, Copy, Debug)]
enum End {
    Count(u64),
    Time(Duration),
}

impl Progress {
    /// Starts the progress of `total` items, which are called `what`.
    pub fn of(total: u64, what: &'static str) -> Self {
        Self::new(End::Count(total), total, what)
    }

    /// Starts the progress of as many items as fit into a time.
    pub(crate) fn timed(time: Duration, what: &'static str) -> Self {
        Self::new(End::Time(time), time.as_secs(), what)
    }

    fn new(end: End, length: u64, what: &'static str) -> Self {
        let style = ProgressStyle::with_template("{bar:40} {msg}, {elapsed} elapsed, {eta} left");
        let bar = ProgressBar::new(length).with_style(style.expect("the template is valid"));
        Self { bar, what, done: 0, end, started: Instant::now(), logged: Duration::ZERO }
    }

    /// Counts one more item as done.
    pub fn step(&mut self) {
        self.done += 1;
        let elapsed = self.started.elapsed();
        self.bar.set_message(self.count());
        self.bar.set_position(match self.end {
            End::Count(_) => self.done,
            End::Time(_) => elapsed.as_secs(),
        });
        if let Some(line) = self.log_line(elapsed).filter(|_| !std::io::stderr().is_terminal()) {
            anstream::eprintln!("{line}");
        }
    }

    /// Prints something else without disturbing the bar.
    pub fn suspend(&self, print: impl FnOnce()) {
        self.bar.suspend(print);
    }

    fn count(&self) -> String {
        match self.end {
            End::Count(total) => format!("{}/{total} {}", self.done, self.what),
            End::Time(_) => format!("{} {}", self.done, self.what),
        }
    }

    /// Returns the next line for a log, if one is due.
    fn log_line(&mut self, elapsed: Duration) -> Option<String> {
        if elapsed < self.logged + LOG_INTERVAL {
            return None;
        }
        self.logged = elapsed;
        let minutes = |time: Duration| format!("{:.0} min", time.as_secs_f64() / 60.0);
        let line = format!("{}, {} elapsed", self.count(), minutes(elapsed));
        Some(match self.end {
            End::Count(_) => line,
            End::Time(time) => format!("{line}, {} left", minutes(time.saturating_sub(elapsed))),
        })
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        self.bar.finish_and_clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lines(mut progress: Progress) -> Vec<String> {
        let line = |(done, second)| {
            progress.done = done;
            progress.log_line(Duration::from_secs(second))
        };
        [(1, 20), (4, 59), (5, 60), (6, 119), (9, 300), (10, 301)].into_iter().filter_map(line).collect()
    }

    #[test]
    fn a_log_gets_a_line_each_minute() {
        assert_eq!(lines(Progress::of(90, "trials")), ["5/90 trials, 1 min elapsed", "9/90 trials, 5 min elapsed"]);
        assert_eq!(
            lines(Progress::timed(Duration::from_secs(600), "trials")),
            ["5 trials, 1 min elapsed, 9 min left", "9 trials, 5 min elapsed, 5 min left"]
        );
    }
}
