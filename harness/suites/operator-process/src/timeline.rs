//! The steps, requests and output of a run, in the order of time.

use reports::shortened;
use rt::lock;
use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Instant;

/// Maximum number of lines before the fault, right after it, and at the end.
const MAX_LINES: usize = 300;

/// Maximum number of characters of a line. Structured logs put the error last.
const MAX_LINE_CHARS: usize = 400;

/// Number of lines in each part of an excerpt.
const EXCERPT_LINES: usize = 3;

/// Maximum number of lines at the end of an excerpt: enough for a short traceback.
const MAX_TAIL_LINES: usize = 12;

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
    /// Creates an empty timeline, whose times count from now.
    pub fn new() -> Self {
        Self { started: Instant::now(), lines: Arc::default() }
    }

    /// Adds a line. A full timeline drops old lines, but keeps those around the fault.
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

    /// Returns all lines that were kept.
    pub fn all(&self) -> Vec<String> {
        lock(&self.lines).kept.iter().map(|(_, line)| line.clone()).collect()
    }

    /// Returns the output before the fault, the first errors after it, and the last lines. The first lines after a
    /// restart are mostly a banner.
    pub fn output(&self) -> Vec<String> {
        let lines = lock(&self.lines);
        let output = (0..lines.kept.len()).filter(|index| lines.kept[*index].0 == Source::Output);
        let (before, after): (Vec<_>, Vec<_>) = output.partition(|index| lines.fault.is_some_and(|it| *index < it));
        let is_error = |index: &&usize| {
            let line = lines.kept[**index].1.to_lowercase();
            lines.fault.is_some() && ["error", "warn", "fail", "panic"].iter().any(|word| line.contains(word))
        };
        let errors = after.iter().filter(is_error).take(EXCERPT_LINES);
        let last = after.iter().rev().take(if lines.fault.is_some() { EXCERPT_LINES } else { MAX_TAIL_LINES });
        let chosen: BTreeSet<&usize> = before.iter().rev().take(EXCERPT_LINES).chain(errors).chain(last).collect();
        chosen.into_iter().map(|index| lines.kept[*index].1.clone()).collect()
    }

    /// Returns the writes and steps around the fault, or the last ones if there was no fault.
    pub fn writes(&self) -> Vec<String> {
        let lines = lock(&self.lines);
        let wanted = (0..lines.kept.len()).filter(|it| matches!(lines.kept[*it].0, Source::Write | Source::Testbed));
        let (before, after): (Vec<_>, Vec<_>) = wanted.partition(|index| lines.fault.is_none_or(|it| *index < it));
        let count = if lines.fault.is_some() { EXCERPT_LINES } else { MAX_TAIL_LINES };
        let chosen = before[before.len().saturating_sub(count)..].iter().chain(after.iter().take(MAX_TAIL_LINES));
        chosen.map(|index| lines.kept[*index].1.clone()).collect()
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
        timeline.add(Source::Output, "banner");
        timeline.add(Source::Output, "ERROR");
        flood("b");
        let excerpt = timeline.output();
        let words: Vec<&str> = excerpt.iter().filter_map(|line| line.rsplit(' ').next()).collect();
        assert_eq!(words, ["a4997", "a4998", "a4999", "ERROR", "b4997", "b4998", "b4999"]);
        assert_eq!(timeline.all().len(), 3 * MAX_LINES);
    }
}
