//! The steps, requests and output of a run, in the order of time.

use reports::shortened;
use rt::lock;
use std::collections::VecDeque;
use std::sync::{Arc, Mutex};
use std::time::Instant;

/// Maximum number of lines before the fault, right after it, and at the end.
const MAX_LINES: usize = 300;

/// Maximum number of characters of a line. Structured logs put the error last.
const MAX_LINE_CHARS: usize = 400;

/// Number of lines of an excerpt before and after the fault.
const EXCERPT_BEFORE: usize = 3;
const EXCERPT_AFTER: usize = 9;

/// The origin of a line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Source {
    /// A step, a fault, or the start or end of a process.
    Testbed,
    /// A write that changed something or failed.
    Write,
    /// Any other request.
    Request,
    /// The operator's standard output or error.
    Output,
}

/// A bounded log. Clones share it.
#[derive(Clone)]
pub struct Timeline {
    started: Instant,
    lines: Arc<Mutex<Lines>>,
}

#[derive(Default)]
struct Lines {
    kept: VecDeque<(Source, String)>,
    /// Index of the fault's line.
    fault: Option<usize>,
}

impl Timeline {
    pub fn new() -> Self {
        Self { started: Instant::now(), lines: Arc::default() }
    }

    pub fn add(&self, source: Source, text: &str) {
        let mut lines = lock(&self.lines);
        let first_removable = lines.fault.map_or(0, |index| index + MAX_LINES);
        if lines.kept.len() >= first_removable + MAX_LINES {
            lines.kept.remove(first_removable);
        }
        lines.kept.push_back((source, self.line(source, text)));
    }

    /// Adds the line on which excerpts are centered.
    pub fn add_fault(&self, text: &str) {
        let mut lines = lock(&self.lines);
        lines.fault = Some(lines.kept.len());
        lines.kept.push_back((Source::Testbed, self.line(Source::Testbed, text)));
    }

    fn line(&self, source: Source, text: &str) -> String {
        let marker = match source {
            Source::Testbed => "==",
            Source::Write | Source::Request => "->",
            Source::Output => " |",
        };
        format!("{:6.2} {marker} {}", self.started.elapsed().as_secs_f64(), shortened(text, MAX_LINE_CHARS))
    }

    pub fn all(&self) -> Vec<String> {
        lock(&self.lines).kept.iter().map(|(_, line)| line.clone()).collect()
    }

    /// Returns the lines of these sources around the fault, or the last ones if there was no fault.
    pub fn excerpt(&self, sources: &[Source]) -> Vec<String> {
        let lines = lock(&self.lines);
        let wanted = lines.kept.iter().enumerate().filter(|(_, (source, _))| sources.contains(source));
        let (before, after): (Vec<_>, Vec<_>) = wanted.partition(|(index, _)| lines.fault.is_none_or(|it| *index < it));
        let count = if lines.fault.is_some() { EXCERPT_BEFORE } else { EXCERPT_BEFORE + EXCERPT_AFTER };
        let before = &before[before.len().saturating_sub(count)..];
        before.iter().chain(after.iter().take(EXCERPT_AFTER)).map(|(_, (_, line))| line.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_output_leaves_the_lines_around_the_fault_and_at_the_end() {
        let timeline = Timeline::new();
        let flood = |name: &str| (0..5_000).for_each(|number| timeline.add(Source::Output, &format!("{name}{number}")));
        flood("a");
        timeline.add_fault("kill");
        flood("b");
        let excerpt = timeline.excerpt(&[Source::Output, Source::Testbed]);
        let words: Vec<&str> = excerpt.iter().filter_map(|line| line.rsplit(' ').next()).collect();
        assert_eq!(words[..6], ["a4997", "a4998", "a4999", "kill", "b0", "b1"]);
        assert_eq!(timeline.all().len(), 3 * MAX_LINES);
        assert!(timeline.all().last().unwrap().ends_with("b4999"));
    }
}
