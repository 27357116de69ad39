//! Turns the records of trials into reports: a verdict, tables, JSON, JUnit XML, Markdown and an HTML page.
//!
//! ```text
//! worker processes: checked Record -> Summary --merge--> Summary of the run -> verdict, table, json, exit_code
//!                   a failed Record -> failure_line, Timeline
//! Run, Summary, Previous -> Report -> report.json, junit.xml, summary.md;  with Timelines -> index.html
//! Alarms, Summary -> Triage -> the summary and the page of a nightly run
//! ```
//!
//! A [`Summary`] stays small, however many trials it covers, and the order of merging does not matter. This crate
//! accesses no files.
//!
//! **Invariant:** no text of a record becomes markup or script, and a page loads nothing from the network
//! (`nothing_of_a_record_becomes_markup_and_nothing_is_fetched`).

mod application;
mod blocks;
mod calls;
mod coverage;
mod distribution;
mod failure;
mod findings;
mod gaps;
mod grid;
mod healing;
pub mod html;
mod json;
pub mod junit;
mod markdown;
mod page;
mod probes;
mod reigns;
mod run;
mod small;
mod summary;
mod table;
mod text;
mod timeline;
mod triage;
mod verdict;

pub use application::{Difference, RequestTally};
pub use blocks::{Block, Document};
pub use calls::SweptCalls;
pub use coverage::{Component, Coverage, Phase};
pub use distribution::{Distribution, Figures};
pub use failure::{Failure, failure_line};
pub use findings::{Finding, Previous, titled};
pub use gaps::Gaps;
pub use grid::Grid;
pub use healing::{Healing, seconds};
pub use page::{Shrunk, Trial, trial_page, trial_page_with};
pub use probes::{Longest, ProbeTally};
pub use run::{Run, Seeds, quoted};
pub use small::SmallCases;
pub use summary::{
    ALL_EXERCISED_FROM, CRASH, Clusters, DIVERGENCE, FaultCount, Happening, Operations, Summary, Tally, exit_code,
};
pub use text::{md, printable, shortened};
pub use timeline::Timeline;
pub use triage::{Alarm, Alarms, Group, GroupKey, Reduction, Standing, Triage, counted};
pub use triage::{Pair, PastNight, Scenario, Slowdown, last_nights, slowdowns};

/// The data of a report: a run, its summary, and the previous run.
#[derive(Clone, Copy, Debug)]
pub struct Report<'a> {
    pub run: &'a Run,
    pub summary: &'a Summary,
    /// The run to compare with, if there is one.
    pub previous: Option<&'a Previous>,
}

impl Report<'_> {
    /// Returns the overall result in one line.
    pub fn headline(&self) -> String {
        let (result, trials) = (self.summary.headline(), self.summary.trials);
        let result = match self.run.shrunk_for.as_deref().filter(|it| !it.is_empty()) {
            Some(what) => format!("{} failed in {} of {trials}. {result}", titled(what), self.summary.failed_by(what)),
            None => result,
        };
        match self.run.interrupted {
            true => format!("{result}; interrupted before the other {}", self.run.asked.saturating_sub(trials)),
            false => result,
        }
    }

    /// Returns a sentence about the run that this one is compared with.
    fn compared(&self) -> String {
        match self.previous {
            None => {
                "There is no earlier run in this directory to compare with, so every failure counts as new.".to_owned()
            }
            Some(previous) if !previous.comparable(self.run) => format!(
                "The previous run in this directory had other settings ({}), so every failure counts as new.",
                previous.run.tried()
            ),
            Some(previous) => format!(
                "Compared with the run of {} UTC, seeds {}{}.",
                previous.run.begun().replace('T', " "),
                previous.run.seeds.named(5),
                if previous.run.build == self.run.build { ", same sources" } else { ", different sources" }
            ),
        }
    }
}
