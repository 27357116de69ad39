//! The verdict of a run: what happened, what users saw, failures, guarantees by subject, and the time to heal. With
//! an application, its requests and workloads come first, and the cluster's own results take one line unless they
//! matter. The page shows the same rows, and a timeline.
//!
//! **Invariant:** however much failed, the text fits one screen. Only messages, commands and rows with long seeds may
//! be wider, because they are never cut (`the_worst_run_fits_one_screen`).

use crate::application::DIFFERENCES;
use crate::blocks::aligned;
use crate::distribution::MEDIAN_SEEDS;
use crate::findings;
use crate::healing::{Healing, LOST_NODES};
use crate::summary::{CRASH, DIVERGENCE, Summary, exit_code};
use crate::table::{GREEN, PLAIN, RED};
use crate::text::{one_line, printable, shortened};
use crate::timeline::at;
use crate::triage::counted;
use record::{GUARANTEES, Guarantee, Scope, Subject};
use std::collections::{BTreeMap, BTreeSet};

/// Width and height of a screen, in characters.
const COLUMNS: usize = 100;
const LINES: usize = 40;
/// Lines that a command prints below the verdict.
const FOOTER_LINES: usize = 2;

/// Width of the last column of a row.
const TEXT_COLUMNS: usize = COLUMNS - 28;

/// Maximum number of faults and steps that are listed for a single trial.
const MAX_FAULTS: usize = 9;

/// Maximum number of failures that are shown with their commands.
const MAX_FAILURES: usize = 3;

/// Maximum number of lines that name failed matrix cases, so that the guarantees still fit.
const MAX_CASE_LINES: usize = 3;

/// Maximum number of distributions, and the width of their names.
const MAX_MEASURES: usize = 9;
const MEASURE_COLUMNS: usize = 42;

/// Maximum number of an application's subjects, and of the differences at rest.
const MAX_SUBJECTS: usize = 6;
const SUBJECT_COLUMNS: usize = 26;

/// Maximum number of an application's assumptions.
const MAX_ASSUMPTIONS: usize = 5;

pub(crate) const BOLD: &str = "\u{1b}[1m";

/// The guarantees of one subject, by their result over all trials.
#[derive(Debug, Default)]
pub(crate) struct Results {
    pub held: Vec<Guarantee>,
    pub failed: Vec<Guarantee>,
    /// The guarantees that no trial tested.
    pub not_exercised: Vec<Guarantee>,
}

/// The way in which a list shows guarantees.
#[derive(Clone, Copy)]
pub(crate) enum Naming {
    Titles,
    /// Without names, for a verdict that is too long otherwise.
    Ids,
}

/// The parts that a verdict can do without.
#[derive(Clone, Copy)]
struct Form {
    naming: Naming,
    has_faults: bool,
    has_times: bool,
}

/// The forms of a verdict, from the longest. The report has what a shorter one lacks.
const FORMS: [Form; 4] = [
    Form { naming: Naming::Titles, has_faults: true, has_times: true },
    Form { naming: Naming::Titles, has_faults: false, has_times: true },
    Form { naming: Naming::Titles, has_faults: false, has_times: false },
    Form { naming: Naming::Ids, has_faults: false, has_times: false },
];

impl Results {
    /// Returns how many held, such as `7 of 9`.
    pub fn share(&self) -> String {
        format!("{} of {}", self.held.len(), self.held.len() + self.failed.len() + self.not_exercised.len())
    }

    /// Names those that failed, and those of `demanded` that were not exercised, in lines that fit into a row.
    pub fn exceptions(&self, naming: Naming, demanded: &[Guarantee]) -> Vec<String> {
        let mut lines: Vec<String> = Vec::new();
        let missing = Vec::from_iter(self.not_exercised.iter().copied().filter(|id| demanded.contains(id)));
        for (label, ids) in [("FAILED:", &self.failed), ("not exercised:", &missing)] {
            for (index, id) in ids.iter().enumerate() {
                let item = match naming {
                    Naming::Titles => id.titled(),
                    Naming::Ids => id.to_string(),
                };
                match lines.last_mut() {
                    Some(line) if index > 0 && line.len() + item.len() < TEXT_COLUMNS => *line += &format!(" {item}"),
                    _ if index > 0 => lines.push(format!("  {item}")),
                    _ => lines.push(format!("{label} {item}")),
                }
            }
        }
        lines
    }
}

impl Summary {
    /// Returns the verdict for a terminal, with ANSI colours. `repeat` gives the command that repeats the trial of a
    /// seed.
    pub fn verdict(&self, headline: &str, repeat: &dyn Fn(u64) -> String) -> String {
        let colour = match exit_code(self) {
            0 if self.unproven > 0 => BOLD,
            0 if self.trials > 0 => GREEN,
            _ => RED,
        };
        if self.trials == 0 {
            return line(colour, headline);
        }
        let faults: u64 = self.faults.values().map(|it| it.injected).sum();
        let took_s = self.simulated_ns / 1_000_000_000;
        let time = if self.real.is_some() { "real" } else { "simulated" };
        let steps = if self.steps > 0 { counted(self.steps, "step") + " and " } else { String::new() };
        let extent = format!("({steps}{} in {took_s} s of {time} time)", counted(faults, "fault"));
        let space = if headline.len() + extent.len() < COLUMNS { ' ' } else { '\n' };
        let head = format!("{colour}{headline}{space}{extent}{PLAIN}");
        let is_folded = self.are_own_results_folded();
        let text = |Form { naming, has_faults, has_times }| {
            let has_distributions = has_times && (!is_folded || self.runs_code || self.trials >= MEDIAN_SEEDS);
            let own = [
                if has_faults && !self.has_application() { self.fault_lines() } else { Vec::new() },
                if is_folded { Vec::new() } else { self.probe_lines() },
                self.grid_lines(),
            ];
            let parts = [
                [vec![head.clone()], self.gap_lines()].concat(),
                self.application_lines(),
                self.rest_lines(),
                if has_faults && self.has_application() { self.fault_lines() } else { Vec::new() },
            ];
            let results = [
                self.failure_lines(repeat),
                if is_folded { Vec::new() } else { self.subject_lines(naming) },
                self.exemption_lines(),
                if has_distributions {
                    self.distribution_lines().unwrap_or_else(|| self.healing_lines())
                } else {
                    Vec::new()
                },
                Vec::from_iter(
                    is_folded.then(|| line("", "Seaworthy's own probes and guarantees held; the report has them.")),
                ),
                if has_times { self.assumption_lines() } else { Vec::new() },
                self.left_out_lines(),
            ];
            paragraphs(&[&parts[..], &own, &results].concat())
        };
        let mut texts = FORMS.into_iter().map(text);
        let shortest = texts.next_back().unwrap_or_default();
        texts.find(|it| it.lines().count() + FOOTER_LINES <= LINES).unwrap_or(shortest)
    }

    /// Returns the overall result in one line.
    pub fn headline(&self) -> String {
        let Self { trials, held, unproven, .. } = *self;
        let result = match exit_code(self) {
            0 if trials == 0 => return "No trial was run".to_owned(),
            0 | 14 if unproven > 0 && trials == 1 => "The trial is unproven".to_owned(),
            0 | 14 if unproven > 0 => format!("{held} of {trials} trials held, {unproven} unproven"),
            0 if trials == 1 => "The trial held".to_owned(),
            0 => format!("All {trials} trials held"),
            14 if trials == 1 => "The trial held, but not everything was tested".to_owned(),
            14 if !self.gaps.is_empty() => format!("All {trials} trials held, but not everything was tested"),
            14 => format!("All {trials} trials held, but at least one guarantee was not exercised"),
            _ if self.failed() == 0 => format!("All {trials} trials held, but two runs of the same seed differed"),
            _ if trials == 1 => "The trial failed".to_owned(),
            _ => format!("{} of {trials} trials failed", self.failed()),
        };
        format!("{result}; {}", self.judged())
    }

    /// Says how many guarantees were exercised, of how many.
    pub(crate) fn judged(&self) -> String {
        format!("{} of {} guarantees exercised", self.guarantees_judged(), self.guarantees_total())
    }

    pub(crate) fn guarantees_judged(&self) -> usize {
        self.subjects().iter().map(|(_, it)| it.held.len() + it.failed.len()).sum()
    }

    pub(crate) fn guarantees_total(&self) -> usize {
        self.subjects().iter().map(|(_, it)| it.held.len() + it.failed.len() + it.not_exercised.len()).sum()
    }

    /// Returns whether the trials have an application, and the cluster's probes and guarantees found nothing wrong.
    pub(crate) fn are_own_results_folded(&self) -> bool {
        let has_failed = self.guarantees.iter().any(|(id, it)| it.failed > 0 && *id != Guarantee::C126);
        let is_unproven = self.probes.keys().any(|it| self.differences.contains_key(it.name()));
        self.has_only_applications() && !has_failed && !is_unproven && self.crashed == 0
    }

    fn application_lines(&self) -> Vec<String> {
        let Some(mut table) = self.application_table() else { return Vec::new() };
        let more = table.drain(table.len().min(1 + MAX_SUBJECTS)..).count();
        table[1..].iter_mut().for_each(|row| row[0] = format!("  {}", shortened(&printable(&row[0]), SUBJECT_COLUMNS)));
        let text = aligned(&table);
        let rows = [BOLD].into_iter().chain(std::iter::repeat("")).zip(text.lines());
        let notes =
            more_in_report(more).into_iter().chain(self.application_notes().into_iter().map(|it| format!("  {it}")));
        rows.map(|(colour, text)| coloured(colour, text)).chain(notes).collect()
    }

    fn rest_lines(&self) -> Vec<String> {
        let all = self.difference_lines();
        let head = (!all.is_empty()).then(|| line(BOLD, DIFFERENCES));
        let rows = all.iter().take(MAX_SUBJECTS).map(|it| format!("  {}", printable(&one_line(it))));
        head.into_iter().chain(rows).chain(more_in_report(all.len().saturating_sub(MAX_SUBJECTS))).collect()
    }

    /// Lists the gaps and the notes, unless failures need the space.
    fn gap_lines(&self) -> Vec<String> {
        let has_room = matches!(exit_code(self), 0 | 14);
        let gaps = if has_room { [self.gaps.sentences(), self.notes()].concat() } else { Vec::new() };
        let more = more_in_report(gaps.len().saturating_sub(MAX_FAILURES));
        gaps.iter().take(MAX_FAILURES).map(|it| format!("  {}", printable(it))).chain(more).collect()
    }

    fn fault_lines(&self) -> Vec<String> {
        if self.happenings.is_empty() {
            return Vec::new();
        }
        let head = line(BOLD, &format!("{:<24} {:>7} {:>8}  on", "What happened", "at", "for"));
        let rows = self.happenings.iter().take(MAX_FAULTS).map(|it| {
            let [at, lasted] = it.times();
            line("", format!("  {:<22} {at:>7} {lasted:>8}  {}", it.what, printable(&it.on)).trim_end())
        });
        [head].into_iter().chain(rows).chain(more_in_report(self.happenings.len().saturating_sub(MAX_FAULTS))).collect()
    }

    fn probe_lines(&self) -> Vec<String> {
        let Some(mut table) = self.probe_table() else { return Vec::new() };
        table[1..].iter_mut().for_each(|row| row[0].insert_str(0, "  "));
        let colours = self.probes.keys().map(|probe| if self.has_failed(*probe) { RED } else { "" });
        let text = aligned(&table);
        let rows = [BOLD].into_iter().chain(colours).zip(text.lines()).map(|(colour, text)| coloured(colour, text));
        rows.chain(self.open_excluded().map(|text| format!("  {text}"))).collect()
    }

    fn distribution_lines(&self) -> Option<Vec<String>> {
        let mut table = self.distribution_table()?;
        let more = table.drain(table.len().min(1 + MAX_MEASURES)..).count();
        table[1..].iter_mut().for_each(|row| row[0] = format!("  {}", shortened(&printable(&row[0]), MEASURE_COLUMNS)));
        let text = aligned(&table);
        let rows = [BOLD].into_iter().chain(std::iter::repeat("")).zip(text.lines());
        let notes = (more > 0)
            .then(|| format!("The report has {more} more rows."))
            .into_iter()
            .chain(self.missing_percentiles());
        let notes = Some(Vec::from_iter(notes).join(" ")).filter(|it| !it.is_empty());
        Some(rows.map(|(colour, text)| coloured(colour, text)).chain(notes.map(|it| format!("  {it}"))).collect())
    }

    fn assumption_lines(&self) -> Vec<String> {
        let more = self.assumptions.len().checked_sub(MAX_ASSUMPTIONS).filter(|more| *more > 0);
        let more = more.map(|more| format!("The report has {}.", counted(more as u64, "further assumption")));
        self.assumptions.iter().take(MAX_ASSUMPTIONS).map(|it| line("", &printable(it))).chain(more).collect()
    }

    fn grid_lines(&self) -> Vec<String> {
        let Some(grid) = self.matrix() else { return Vec::new() };
        let mut lines: Vec<String> = Vec::new();
        for case in grid.failed() {
            match lines.last_mut() {
                Some(line) if line.len() + case.len() + 2 < COLUMNS => *line += &format!(", {case}"),
                Some(_) | None => lines.push(format!("  {case}")),
            }
        }
        let more = if lines.len() > MAX_CASE_LINES { ", among them:" } else { "" };
        let failed = lines.iter().take(MAX_CASE_LINES).map(|text| line(RED, text));
        [line(BOLD, &(grid.digest() + more))].into_iter().chain(failed).collect()
    }

    pub(crate) fn exemption_lines(&self) -> Vec<String> {
        let mut reasons: BTreeMap<&str, Vec<String>> = BTreeMap::new();
        for (guarantee, why) in &self.exemptions {
            reasons.entry(why).or_default().push(guarantee.to_string());
        }
        reasons.into_iter().map(|(why, ids)| format!("  {} {why}", ids.join(" "))).collect()
    }

    fn failure_lines(&self, repeat: &dyn Fn(u64) -> String) -> Vec<String> {
        let examples = self.examples();
        let lines =
            examples.iter().flat_map(|(seed, text)| [format!("{RED}{text}{PLAIN}"), format!("  {}", repeat(*seed))]);
        // The matrix names its failing seeds with their cases.
        let others = self.other_failures().filter(|_| self.grid.trials() == 0);
        lines.chain(others.map(|text| line("", &text))).collect()
    }

    /// Returns the seed and the description of a few failures, each of another kind.
    pub(crate) fn examples(&self) -> Vec<(u64, String)> {
        // These come first because no row of guarantees shows them.
        let lost = [DIVERGENCE, CRASH].into_iter().filter_map(|what| {
            let seed = *self.failing.get(what)?.intersection(&self.lost_seeds).next()?;
            let death = self.death.as_ref().filter(|(died, _)| what == CRASH && *died == seed);
            let why = death.map_or_else(|| findings::sentence(what).to_owned(), |(_, why)| one_line(why));
            Some((seed, format!("{what} of seed {seed}: {why}")))
        });
        let mut kinds = BTreeSet::new();
        let recorded = self.failures.iter().filter(|it| kinds.insert(&it.what)).map(|it| {
            let what = findings::titled(&it.what);
            (it.seed, format!("{what} failed at {} of seed {}: {}", at(it.at_ns), it.seed, one_line(&it.text)))
        });
        lost.chain(recorded).take(MAX_FAILURES).collect()
    }

    /// Names the failing seeds that are not among the examples.
    fn other_failures(&self) -> Option<String> {
        let mut seeds: BTreeSet<u64> = self.failing.values().flatten().copied().collect();
        let more = if self.failed() > seeds.len() as u64 { " …" } else { "" };
        for (seed, _) in self.examples() {
            seeds.remove(&seed);
        }
        let seeds: Vec<String> = seeds.iter().map(u64::to_string).collect();
        (!seeds.is_empty()).then(|| format!("Other failing seeds: {}{more}", seeds.join(" ")))
    }

    fn subject_lines(&self, naming: Naming) -> Vec<String> {
        let demanded = if exit_code(self) == 14 { self.demanded_but_unexercised() } else { Vec::new() };
        let rows = self.subjects().into_iter().flat_map(|(subject, results)| {
            let colour = if results.failed.is_empty() { "" } else { RED };
            let mut lines = results.exceptions(naming, &demanded).into_iter();
            let first =
                row(colour, &format!("  {}", subject.name()), &results.share(), &lines.next().unwrap_or_default());
            [first].into_iter().chain(lines.map(move |text| row(colour, "", "", &text)))
        });
        [row(BOLD, "Guarantees", "held", "")].into_iter().chain(rows).collect()
    }

    /// Returns the results of each subject that these trials have, those with failures first.
    pub(crate) fn subjects(&self) -> Vec<(Subject, Results)> {
        let applicable = GUARANTEES.iter().filter(|row| match row.scope {
            Scope::Store => !self.has_only_operations(),
            Scope::Scripts => false,
            Scope::Cluster => self.clusters.is_some(),
            Scope::Tests | Scope::Cloud | Scope::Operations | Scope::Application | Scope::Inspection => {
                self.guarantees.contains_key(&row.id)
            }
        });
        let mut subjects: BTreeMap<Subject, Results> = BTreeMap::new();
        for row in applicable {
            let results = subjects.entry(row.subject).or_default();
            match self.guarantees.get(&row.id) {
                Some(tally) if tally.failed > 0 => results.failed.push(row.id),
                Some(tally) if tally.held > 0 && !self.not_judged.contains_key(&row.id) => results.held.push(row.id),
                Some(_) | None => results.not_exercised.push(row.id),
            }
        }
        let mut subjects: Vec<_> = subjects.into_iter().collect();
        subjects.sort_by_key(|(_, results)| results.failed.is_empty());
        subjects
    }

    /// Lists the faults that were left out, with one line for each reason.
    pub fn left_out_lines(&self) -> Vec<String> {
        let mut reasons: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (fault, reason) in &self.left_out {
            reasons.entry(reason).or_default().push(fault);
        }
        reasons.into_iter().map(|(reason, faults)| format!("Left out: {} ({reason})", faults.join(", "))).collect()
    }

    fn healing_lines(&self) -> Vec<String> {
        let head = (!self.healing.is_empty()).then(|| row(BOLD, "Time to heal", "faults", "median (longest)"));
        let (harmless, others): (Vec<_>, Vec<_>) = self.families().into_iter().partition(|(_, it)| it.is_harmless());
        let harmless = harmless.first().map(|(_, first)| {
            let names = Vec::from_iter(harmless.iter().map(|(name, _)| name.as_str())).join("; ");
            ("others", harmless.iter().map(|(_, it)| it.faults).sum(), format!("{}: {names}", first.describe()))
        });
        let families = others.into_iter().map(|(name, it)| (name.as_str(), it.faults, it.describe())).chain(harmless);
        let rows = families.flat_map(|(name, faults, description)| {
            let mut lines: Vec<String> = Vec::new();
            for recovery in description.split("; ") {
                match lines.last_mut() {
                    Some(line) if line.len() + recovery.len() + 2 <= TEXT_COLUMNS => *line += &format!("; {recovery}"),
                    Some(_) | None => lines.push(recovery.to_owned()),
                }
            }
            let heads =
                [(format!("  {name}"), faults.to_string())].into_iter().chain(std::iter::repeat(<_>::default()));
            heads.zip(lines).map(|((name, faults), text)| row("", &name, &faults, &text))
        });
        head.into_iter().chain(rows).chain(self.unfinished().map(|text| line("", &format!("  {text}")))).collect()
    }

    /// Returns the families of injected faults: lost nodes first, and those without an outage last.
    pub(crate) fn families(&self) -> Vec<(&String, &Healing)> {
        let mut families: Vec<_> = self.healing.iter().collect();
        families.sort_by_key(|(name, healing)| (*name != LOST_NODES, healing.outages.is_empty()));
        families
    }

    /// Returns a sentence about the outages that have no time to heal, if there are any.
    pub(crate) fn unfinished(&self) -> Option<String> {
        let count: u64 = self.healing.values().map(|it| it.unfinished).sum();
        (count > 0).then(|| format!("Outages that outlasted their trial and are not in these times: {count}"))
    }
}

fn more_in_report(count: usize) -> Option<String> {
    (count > 0).then(|| format!("  and {count} more in the report"))
}

/// Joins groups of lines, with an empty line between them.
fn paragraphs(parts: &[Vec<String>]) -> String {
    parts.iter().filter(|lines| !lines.is_empty()).map(|lines| lines.join("\n")).collect::<Vec<_>>().join("\n\n")
}

fn row(colour: &str, name: &str, figure: &str, text: &str) -> String {
    line(colour, format!("{name:<16} {figure:>8}  {text}").trim_end())
}

/// Cuts a line to the width of a screen, and colours it unless `colour` is empty.
fn line(colour: &str, text: &str) -> String {
    coloured(colour, &shortened(text, COLUMNS - 1))
}

fn coloured(colour: &str, text: &str) -> String {
    if colour.is_empty() { text.to_owned() } else { format!("{colour}{text}{PLAIN}") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::summary::Tally;
    use crate::summary::tests::{record, unexercised, violated};
    use expect_test::expect;
    use record::{Injection, Kind, Outage, Record, Recovery};

    fn text(summary: &Summary) -> String {
        let text = summary.verdict(&summary.headline(), &|seed| format!("cargo trial replay --seed {seed}"));
        [RED, GREEN, BOLD, PLAIN].iter().fold(text, |text, code| text.replace(code, ""))
    }

    fn inject(trial: &mut Record, kind: Kind, recovery: Recovery, healed_ms: Option<u64>) {
        let until_ns = healed_ms.map(|ms| ms * 1_000_000);
        trial.outages.push(Outage { injection: trial.injections.len(), recovery, from_ns: 0, until_ns });
        trial.injections.push(Injection { kind, ..trial.injections[0].clone() });
    }

    #[test]
    fn failures_come_first_and_unexercised_guarantees_do_not_count_as_held() {
        let mut summary = Summary::crashed(4);
        for (seed, healed_ms) in [(1, 1_450), (2, 9_000), (3, 1_100)] {
            let mut trial = record(seed);
            unexercised(&mut trial, Guarantee::C7);
            inject(&mut trial, Kind::Kill, Recovery::Election, Some(healed_ms));
            inject(&mut trial, Kind::NodeLost, Recovery::Failover, Some(70_000 + healed_ms / 1000 * 1000));
            if seed > 1 {
                violated(&mut trial, Guarantee::C2, 5_000_000_000, "a write\nwas lost");
                inject(&mut trial, Kind::ContainerCrash, Recovery::PodsReady, None);
            }
            summary.merge(&Summary::of(&trial, 1));
        }
        expect![[r#"
            3 of 4 trials failed; 9 of 10 guarantees exercised (14 faults in 300 s of simulated time)

            crash of seed 4: Product code panicked, or a worker died.
              cargo trial replay --seed 4
            durability (C2) failed at 5.000 s of seed 2: a write was lost
              cargo trial replay --seed 2
            Other failing seeds: 3

            Guarantees           held
              store           8 of 10  FAILED: durability (C2)

            Time to heal       faults  median (longest)
              lost nodes            3  pods ran elsewhere after 71 s (79 s)
              processes             6  new store leader after 1.5 s (9.0 s)
              containers            2  not healed
              others                3  no outage measured: disks
              Outages that outlasted their trial and are not in these times: 2"#]]
        .assert_eq(&text(&summary));
        assert_eq!(text(&Summary::default()), "No trial was run");
    }

    #[test]
    fn a_red_matrix_fits_one_screen_and_names_its_cases() {
        let mut summary = Summary { clusters: Some(<_>::default()), ..crate::grid::tests::summary(1..=180) };
        summary.merge(&Summary::crashed(181));
        summary.merge(&Summary::diverged(182));
        let failed = GUARANTEES.iter().filter(|row| row.scope == Scope::Cluster).step_by(2);
        summary.guarantees.extend(failed.map(|row| (row.id, Tally { failed: 1, ..Tally::default() })));
        let text = text(&summary);
        assert!(text.lines().count() <= LINES && text.lines().all(|it| it.chars().count() <= COLUMNS), "{text}");
        assert!(text.lines().nth(2).unwrap().starts_with("What users saw"), "{text}");
        assert!(text.contains(" on follower (seed 2)"), "{text}");
    }

    #[test]
    fn the_worst_run_fits_one_screen() {
        let mut summary = Summary { clusters: Some(<_>::default()), ..Summary::diverged(1) };
        summary.guarantees.extend(GUARANTEES.iter().map(|row| (row.id, Tally { failed: 1, ..Tally::default() })));
        for seed in 1_000_000..1_000_050 {
            let mut trial = crate::probes::tests::probed(seed);
            let guarantee = trial.verdicts[seed as usize % 10].guarantee;
            violated(&mut trial, guarantee, 5, &"löng\n".repeat(100));
            for kind in Kind::all() {
                for recovery in [Recovery::Failover, Recovery::Election, Recovery::PodsReady] {
                    inject(&mut trial, kind, recovery, (seed % 2 == 0).then_some(400_000));
                }
            }
            summary.add(&trial, 1);
        }
        let text = text(&summary);
        let (messages, others): (Vec<_>, Vec<_>) = text.lines().partition(|line| line.contains("löng"));
        assert!(text.lines().count() <= LINES && others.iter().all(|line| line.chars().count() <= COLUMNS), "{text}");
        assert!(!messages.is_empty() && messages.iter().all(|line| line.matches("löng").count() == 100), "{text}");
        assert!(!text.split_once("Guarantees").unwrap().1.contains('…'), "no result is cut: {text}");
    }
}
