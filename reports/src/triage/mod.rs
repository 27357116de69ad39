//! A nightly run on one page: new failures, known failures, changes, unconfirmed differences, and tables of what ran.
//!
//! The terminal, `summary.md` and `index.html` show the same blocks.

mod alarms;
mod history;
mod scenarios;
mod slowdown;

pub use alarms::{Alarm, Alarms, Group, GroupKey, Reduction, Standing};
pub use history::{PastNight, last_nights};
pub use scenarios::Scenario;
pub use slowdown::{Pair, Slowdown, slowdowns};

use crate::blocks::{self, Block};
use crate::findings::{sentence, titled};
use crate::html::{Page, Tone};
use crate::run::quoted;
use crate::summary::Summary;
use crate::table::{GREEN, PLAIN, RED};
use crate::verdict::Naming;
use maud::html;

/// Limit on the groups of one section. It keeps the summary below the 1 MiB that GitHub shows.
const MAX_GROUPS: usize = 30;

/// The heading of each section, the noun for its alarms, and its introduction.
const SECTIONS: [(Standing, &str, &str, &str); 4] = [
    (Standing::New, "New failures", "new failure", ""),
    (Standing::Known, "Known failures", "known failure", "These trials repeat failures of the earlier night."),
    (
        Standing::Change,
        "Changes in behaviour",
        "change",
        "These scripts behave differently in the baseline. The run does not fail: check that each change was intended.",
    ),
    (
        Standing::Warning,
        "Warnings",
        "warning",
        "These differences may be harmless, so they do not fail the run. The most frequent come first.",
    ),
];

/// The data of a nightly report.
pub struct Triage<'a> {
    /// The seed from which the seeds of all cases are derived.
    pub seed: u64,
    pub exit_code: u8,
    /// Sentences for the top of the report.
    pub notes: Vec<String>,
    pub alarms: &'a Alarms,
    /// Tables of what ran, each with a header and at least one row.
    pub tables: Vec<Vec<Vec<String>>>,
    pub scenarios: Vec<Scenario<'a>>,
    pub slowdowns: &'a [Slowdown],
    /// The last nights, including this one.
    pub nights: &'a [PastNight],
    /// The trials of all scenarios together.
    pub summary: &'a Summary,
    /// The command that runs the testbed.
    pub program: &'a str,
    /// The output directory of the nightly run, as a path for commands.
    pub directory: String,
}

impl Triage<'_> {
    /// Returns the report for a terminal, with ANSI colours.
    pub fn text(&self) -> String {
        let colour = if self.exit_code == 0 { GREEN } else { RED };
        let blocks = Vec::from_iter(self.lines().map(Block::Text).chain(self.sections(true)));
        format!("{colour}{}{PLAIN}\n{}", self.title(), blocks::terminal(&blocks))
    }

    /// Returns the content of `summary.md`.
    pub fn markdown(&self) -> String {
        let blocks = Vec::from_iter(self.lines().map(Block::Text).chain(self.sections(false)).chain(self.details()));
        format!("## {}\n\n{}", self.title(), blocks::markdown(&blocks))
    }

    /// Returns the content of `index.html`.
    pub fn page(&self) -> String {
        let title = &self.title();
        let tone = if self.exit_code == 0 { Tone::Good } else { Tone::Bad };
        let summary = html! { @for line in self.lines() { p { (line) } } };
        let body = blocks::sections(&[self.sections(false), self.details()].concat());
        Page { title, headline: title, tone, summary, body }.to_html()
    }

    /// Returns the result in one line.
    pub fn title(&self) -> String {
        let result = match self.exit_code {
            0 => "no guarantee failed",
            14 => "not everything was tested",
            130 => "interrupted",
            _ => "failed",
        };
        let judged = if self.summary.trials > 0 { format!("; {}", self.summary.judged()) } else { String::new() };
        format!("Night {}: {result} (exit code {}){judged}", self.seed, self.exit_code)
    }

    /// Returns the sentences below the title.
    fn lines(&self) -> impl Iterator<Item = String> {
        let count = |standing| self.alarms.groups(standing).map(|it| it.count).sum::<u64>();
        let found = SECTIONS.iter().filter(|it| count(it.0) > 0).map(|it| counted(count(it.0), it.2));
        let slowdowns = (!self.slowdowns.is_empty()).then(|| counted(self.slowdowns.len() as u64, "slowdown"));
        let found = found.chain(slowdowns).collect::<Vec<_>>().join(", ");
        let found = (!found.is_empty()).then(|| found + ".");
        found.into_iter().chain(self.summary.gaps.sentences()).chain(self.notes.iter().cloned())
    }

    /// Returns the results of the guarantees in all scenarios together.
    fn guarantees(&self, is_terminal: bool) -> Option<Block> {
        let subjects = self.summary.subjects().into_iter().filter(|_| self.summary.trials > 0);
        if !is_terminal {
            let titles = |ids: &[record::Guarantee]| Vec::from_iter(ids.iter().map(|id| id.titled())).join(", ");
            let rows = subjects.map(|(subject, it)| {
                vec![subject.name().to_owned(), it.share(), titles(&it.failed), titles(&it.not_exercised)]
            });
            return scenarios::table(&["guarantees", "held", "failed", "not exercised"], rows);
        }
        let rows = subjects.flat_map(|(subject, results)| {
            let mut lines = results.exceptions(Naming::Titles, &results.not_exercised).into_iter();
            let first = vec![subject.name().to_owned(), results.share(), lines.next().unwrap_or_default()];
            [first].into_iter().chain(lines.map(|line| vec![String::new(), String::new(), line]))
        });
        scenarios::table(&["guarantees", "held", ""], rows)
    }

    /// Returns the tables of each scenario, for which a terminal has no room.
    fn details(&self) -> Vec<Block> {
        let heading = (!self.scenarios.is_empty()).then(|| Block::Heading("Outages and healing".to_owned()));
        let details = self.scenarios.iter().map(|it| Block::Folded(it.name.to_owned(), scenarios::details(it)));
        heading.into_iter().chain(details).collect()
    }

    fn sections(&self, is_terminal: bool) -> Vec<Block> {
        let mut blocks = Vec::new();
        for (standing, heading, _, introduction) in SECTIONS {
            let groups: Vec<_> = self.alarms.groups(standing).collect();
            if groups.is_empty() {
                continue;
            }
            blocks.push(Block::Heading(heading.to_owned()));
            blocks.extend((!introduction.is_empty()).then(|| Block::Text(introduction.to_owned())));
            blocks.extend(groups.iter().take(MAX_GROUPS).flat_map(|group| self.group(group)));
            if groups.len() > MAX_GROUPS {
                blocks.push(Block::Title(format!("nightly.json has {} more groups", groups.len() - MAX_GROUPS), false));
            }
        }
        blocks.extend(slowdown::blocks(self.slowdowns, self.program));
        if !self.tables.is_empty() {
            blocks.push(Block::Heading("What ran".to_owned()));
            blocks.extend(self.tables.iter().cloned().map(Block::Table));
            let results =
                [scenarios::shrunk(&self.scenarios), scenarios::probes(&self.scenarios), self.guarantees(is_terminal)];
            blocks.extend(results.into_iter().flatten());
        }
        blocks.extend(history::blocks(self.nights));
        blocks
    }

    fn group(&self, Group { key, count, cases }: &Group) -> Vec<Block> {
        let subject = key.subject.as_ref().map(|it| format!(", {it}")).unwrap_or_default();
        let title = format!("{} in {}{subject}: {}", titled(&key.what), key.scenario, counted(*count, "case"));
        let mut blocks = vec![Block::Title(title, key.standing.is_failure())];
        let Some((first, others)) = cases.split_first() else { return blocks };
        if key.standing.is_failure() {
            let promise = record::Guarantee::find(&key.what).map(|_| format!("Guarantee: {}", sentence(&key.what)));
            blocks.extend(promise.map(Block::Text));
            blocks.extend(self.case(first));
        } else {
            blocks.push(Block::Code(self.command(first)));
            blocks.push(Block::Folded("Details".to_owned(), self.case(first)));
        }
        if !others.is_empty() {
            let all = counted(count - 1, "more case");
            let label = if others.len() as u64 == count - 1 { all } else { format!("{} of {all}", others.len()) };
            blocks.push(Block::Folded(label, others.iter().flat_map(|it| self.case(it)).collect()));
        }
        blocks
    }

    fn case(&self, alarm: &Alarm) -> Vec<Block> {
        let mut blocks = vec![
            Block::Code(format!("{}: {}", alarm.case, alarm.message)),
            Block::Text("Repeat it with".to_owned()),
            Block::Code(self.command(alarm)),
        ];
        if let Some(Reduction { text, repeat, file, is_minimal }) = &alarm.shrunk {
            let path = quoted(&format!("{}/{file}", self.directory));
            blocks.extend([
                Block::Text(if *is_minimal { "Shrunk to" } else { "Partly shrunk to" }.to_owned()),
                Block::Code(text.clone()),
                Block::Text("Repeat that with".to_owned()),
                Block::Code(format!("{} {repeat} {path}", self.program)),
                Block::Link(format!("{file}, beside this page"), file.clone()),
            ]);
        }
        blocks
    }

    fn command(&self, alarm: &Alarm) -> String {
        format!("{} {}", self.program, alarm.repeat)
    }
}

/// Returns a number with a noun in the singular or plural.
pub fn counted(count: u64, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::alarms::tests::{alarm, key};
    use super::*;
    use crate::verdict::BOLD;
    use expect_test::expect;

    fn forms(alarms: &Alarms, name: &str) -> [String; 3] {
        let summary = Summary::default();
        let triage = Triage {
            seed: 7,
            exit_code: 11,
            notes: vec!["The canary failed, as it must.".into()],
            alarms,
            tables: vec![vec![vec!["scenario".into(), "trials".into()], vec![name.into(), "12".into()]]],
            scenarios: vec![Scenario { name, directory: name.into(), summary: &summary, shrunk_for: None }],
            slowdowns: &[],
            nights: &[],
            summary: &summary,
            program: "seatrial",
            directory: "my night".into(),
        };
        let text = [RED, GREEN, BOLD, PLAIN].iter().fold(triage.text(), |text, code| text.replace(code, ""));
        [text, triage.markdown(), triage.page()]
    }

    #[test]
    fn new_failures_come_first_with_their_schedule_and_commands() {
        let (text, file) = ("1 fault\n  kill at 3.000 s".to_owned(), "squall/9.toml".to_owned());
        let shrunk = Some(Reduction { text, repeat: "replay".into(), file, is_minimal: true });
        let mut alarms = Alarms::default();
        alarms.add(key(Standing::Warning, "C83", Some("Pod status.phase")), alarm(1, "differs"));
        alarms.add(key(Standing::Warning, "C83", Some("Pod status.phase")), alarm(2, "differs too"));
        alarms.add(key(Standing::Known, "crash", None), alarm(3, "gone"));
        alarms.add(key(Standing::New, "C55", None), Alarm { shrunk, ..alarm(9, "stands still") });
        let [text, markdown, page] = forms(&alarms, "squall");
        expect![[r#"
            Night 7: failed (exit code 11)
              1 new failure, 1 known failure, 2 warnings.
              The canary failed, as it must.

            New failures

            workload progress (C55) in squall: 1 case
              Guarantee: StatefulSets, DaemonSets and Jobs never stall.
                seed 9: stands still
              Repeat it with
                seatrial replay --seed 9
              Shrunk to
                1 fault
                  kill at 3.000 s
              Repeat that with
                seatrial replay 'my night/squall/9.toml'

            Known failures
              These trials repeat failures of the earlier night.

            crash in squall: 1 case
                seed 3: gone
              Repeat it with
                seatrial replay --seed 3

            Warnings
              These differences may be harmless, so they do not fail the run. The most frequent come first.

            disturbances (C83) in scripts, Pod status.phase: 2 cases
                seatrial replay --seed 1
              Details: see index.html
              1 more case: see index.html

            What ran

              scenario  trials
              squall        12
        "#]]
        .assert_eq(&text);
        for part in ["kill at 3.000 s", "seed 2: differs too", "seatrial replay --seed 2"] {
            assert!(markdown.contains(part) && page.contains(part), "{part}");
        }
    }

    #[test]
    fn a_seed_is_named_with_its_scenario() {
        use crate::probes::tests::{outage, probed};
        let summaries = [(3, 7), (4, 9)].map(|(seed, judged_s)| {
            let mut trial = probed(seed);
            outage(&mut trial, record::Probe::Write, 10..30, judged_s);
            Summary::of(&trial, 1)
        });
        let scenarios = ["squall", "bad-week"].into_iter().zip(&summaries);
        let scenarios =
            scenarios.map(|(name, summary)| Scenario { name, directory: name.into(), summary, shrunk_for: None });
        let Some(Block::Table(rows)) = scenarios::probes(&Vec::from_iter(scenarios)) else { panic!("no table") };
        assert_eq!(rows[1], ["API writes", "9.0 s", "20 s", "bad-week", "4"]);
    }

    #[test]
    fn a_message_is_whole_and_stays_text() {
        let hostile = format!("{}\n```\n<script>alert(1)</script>\u{1b}[2J the cause", "long ".repeat(200));
        let mut alarms = Alarms::default();
        alarms.add(key(Standing::New, "C83", Some("<b>")), alarm(1, &hostile));
        let [text, markdown, page] = forms(&alarms, "javascript:a#\"<b>");
        assert!([&text, &markdown, &page].iter().all(|it| it.contains("the cause") && !it.contains("\u{1b}[2J")));
        assert!(markdown.contains("````text\nseed 1: long") && !markdown.contains("<b>"), "{markdown}");
        assert!(!page.contains("<script>alert") && !page.contains("<b>"), "{page}");
        assert!(page.contains("href=\"./javascript%3Aa%23%22%3Cb%3E/index.html\""), "{page}");
    }
}
