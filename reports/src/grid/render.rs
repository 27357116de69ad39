//! The grid for a terminal, as Markdown and as HTML.

use super::{CaseTally, Grid, State, Wait};
use crate::blocks::{self, Block};
use crate::findings::titled;
use crate::html::Tone;
use crate::run::Run;
use crate::triage::counted;
use faults::matrix::{MatrixCase, ROWS, Role, Row, cases};
use maud::{Markup, html};
use std::fmt;

/// The parts of the grid, each with its columns.
const PARTS: [(&str, &[Role]); 2] = [
    ("servers", &[Role::Leader, Role::Follower, Role::Controllers, Role::Scheduler, Role::AllServers]),
    ("nodes", &[Role::Node, Role::Zone, Role::AllNodes]),
];

/// Maximum number of rows of a table on the page. With it, the tables fit side by side on a laptop's screen.
const MAX_ROWS: usize = 30;

const LEGEND: &str = "Seconds without service, rounded up, in the worst seed. The first number is the longest outage \
    of a probe under the fault alone. The second is that after a node is lost too, or the time until all replicas are \
    ready again, if longer. ✗ failed, † a limit, ∞ never healed, · not run.";

impl Grid {
    /// Returns the numbers of cases by result, in one line. Names the case if only one ran.
    pub fn digest(&self) -> String {
        let all = cases().count();
        let ran = self.ran().count();
        let held = self.ran().filter(|(_, it)| it.worst.state == State::Held).count();
        let failed = self.failed().len();
        let limits = counted((ran - held - failed) as u64, "limit");
        let only = self.ran().next().filter(|_| ran == 1);
        let which = only.map_or_else(|| format!("{ran} of {all} cases ran"), |(case, _)| name(case));
        format!("Lasting faults: {which}; {held} held, {limits}, {failed} failed")
    }

    /// Names the cases that failed, each with its seed.
    pub(crate) fn failed(&self) -> Vec<String> {
        let failed = self.ran().filter(|(_, it)| it.worst.state == State::Failed);
        failed.map(|(case, it)| format!("{} (seed {})", name(case), it.seed())).collect()
    }

    fn ran(&self) -> impl Iterator<Item = (MatrixCase, &CaseTally)> {
        cases().filter_map(|case| Some((case, self.get(case)?)))
    }

    /// Returns a table for each part, and one of the cases that are limits or failed.
    pub(crate) fn markdown(&self) -> String {
        let mut out = vec![Block::Heading(self.digest().replace(':', ",")), Block::Text(LEGEND.to_owned())];
        for (part, roles) in PARTS {
            let header = [format!("fault on {part}")].into_iter().chain(roles.iter().map(|it| it.name().to_owned()));
            let rows = rows(roles).into_iter().map(|row| {
                [row.name()].into_iter().chain(roles.iter().map(|&role| self.text(MatrixCase { row, role }))).collect()
            });
            out.push(Block::Table([header.collect()].into_iter().chain(rows).collect()));
        }
        let mut others = vec![["case", "seed", "result"].map(String::from).to_vec()];
        for (case, tally) in self.ran().filter(|(_, it)| it.worst.state != State::Held) {
            others.push(vec![name(case), tally.seed().to_string(), tally.result()]);
        }
        out.extend((others.len() > 1).then_some(Block::Table(others)));
        blocks::markdown(&out)
    }

    fn text(&self, case: MatrixCase) -> String {
        match self.get(case) {
            Some(tally) if tally.probes.is_empty() => format!("?{}", tally.style().1),
            Some(tally) => format!("{} / {}{}", tally.alone, tally.after_loss, tally.style().1),
            None if case.row.roles.contains(&case.role) => "·".to_owned(),
            None => String::new(),
        }
    }

    /// Returns the grid as a section of a page. Each case is a link that shows its details.
    pub(crate) fn html(&self, run: &Run) -> Markup {
        html! {
            section #grid {
                h2 { (self.digest()) }
                div.grid.wide {
                    @for (part, roles) in PARTS {
                        @for rows in tables(roles) { (self.table(part, roles, &rows)) }
                    }
                }
                p.note { (LEGEND) " Select a case for its seed." }
                @for (case, tally) in self.ran() { (tally.details(case, run)) }
            }
        }
    }

    fn table(&self, part: &str, roles: &[Role], rows: &[&'static Row]) -> Markup {
        let roles = || roles.iter().copied().filter(|role| rows.iter().any(|row| row.roles.contains(role)));
        html! {
            table {
                thead { tr { th { "fault on " (part) } @for role in roles() { th { (role.name()) } } } }
                @for &row in rows {
                    tr {
                        th { (row.name()) }
                        @for case in roles().map(|role| MatrixCase { row, role }) {
                            td {
                                @match self.get(case) {
                                    Some(it) => a.(it.style().0) href={ "#cell-" (it.seed()) } { (self.text(case)) },
                                    None => (self.text(case)),
                                }
                            }
                        }
                    }
                }
            }
        }
    }
}

fn rows(roles: &[Role]) -> Vec<&'static Row> {
    ROWS.iter().filter(|row| row.roles.iter().any(|role| roles.contains(role))).collect()
}

/// Splits the rows of a part into tables. Rows with the same columns stand together, so that the tables stay narrow.
fn tables(roles: &[Role]) -> Vec<Vec<&'static Row>> {
    let (narrow, mut wide): (Vec<_>, Vec<_>) = rows(roles).into_iter().partition(|row| row.roles == [Role::AllServers]);
    wide.sort_by_key(|row| row.roles.contains(&Role::AllServers));
    wide.chunks(MAX_ROWS).chain(narrow.chunks(MAX_ROWS)).map(<[_]>::to_vec).collect()
}

fn name(case: MatrixCase) -> String {
    format!("{} on {}", case.row.name(), case.role.name())
}

impl CaseTally {
    fn seed(&self) -> u64 {
        self.worst.seed.0
    }

    /// Returns the colour, and a sign that says the same without it.
    fn style(&self) -> (Tone, &'static str) {
        match self.worst.state {
            State::Held => (Tone::Good, ""),
            State::Excluded | State::NeverHealed | State::NotProbed => (Tone::Warn, " †"),
            State::Failed => (Tone::Bad, " ✗"),
        }
    }

    fn result(&self) -> String {
        match self.worst.state {
            State::Held => "held".to_owned(),
            State::Excluded => "a limit; an outage was excluded, because nobody could do the work".to_owned(),
            State::NeverHealed => {
                let probes = self.probes.iter().filter(|(_, it)| it.after_loss.is_open).map(|(it, _)| it.name());
                let open: Vec<_> = probes.chain(self.replicas.is_open.then_some("ready replicas")).collect();
                format!("a limit; {} never came back", open.join(", "))
            }
            State::NotProbed => "a limit; no probe ran".to_owned(),
            State::Failed => {
                format!("failed {}", self.failures.iter().map(|it| titled(it)).collect::<Vec<_>>().join(", "))
            }
        }
    }

    fn details(&self, case: MatrixCase, run: &Run) -> Markup {
        html! {
            aside.plain id={ "cell-" (self.seed()) } {
                a.close href="#grid" { "Close" }
                p { b { (name(case)) } ", " (counted(self.trials, "trial")) ": " (self.result()) }
                @if !self.probes.is_empty() {
                    table {
                        thead { tr { th {} th.n { "alone" } th.n { "node lost" } th.n { "failed" } } }
                        @for (probe, it) in &self.probes {
                            tr {
                                th { (probe.name()) }
                                td.n { (it.alone) " s" }
                                td.n { (it.after_loss) " s" }
                                td.n { (it.failed_attempts) " of " (it.attempts) }
                            }
                        }
                        tr { th { "ready replicas" } td {} td.n { (self.replicas) " s" } td {} }
                    }
                }
                pre { (run.replay(self.seed())) }
            }
        }
    }
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.is_open { f.write_str("∞") } else { write!(f, "{}", self.ns.div_ceil(1_000_000_000)) }
    }
}
