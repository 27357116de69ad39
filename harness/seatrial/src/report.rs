//! Writes the report of a run as files: for people, for CI, and for the next run, which compares itself with this one.
//!
//! ```text
//! previous report.json, records and shrunk trials of failures -> reports -> report.json, junit.xml,
//!                                                                           summary.md, index.html
//! ```

use crate::trial::BUILD;
use anyhow::Context;
use record::Case;
use reports::{Previous, Report, Run, Sample, Shrunk, Summary, Timeline, Trial};
use std::path::{Path, PathBuf};

/// Maximum number of failed trials that are drawn: each takes about 200 kB of a page that phones open, too.
const MAX_DRAWN: usize = 10;

/// Writes the report of a run into its folder, each file completely or not at all. Returns the path of the page.
///
/// # Errors
/// Fails if the folder cannot be made, or if a file cannot be written.
pub fn write(out: &Path, run: &Run, summary: &Summary, sample: Option<&Sample>) -> anyhow::Result<PathBuf> {
    std::fs::create_dir_all(out).with_context(|| format!("cannot create {}", out.display()))?;
    let facts = out.join("report.json");
    // A new folder has none, and one of another format counts as none.
    let previous = std::fs::read_to_string(&facts).ok().and_then(|text| Previous::parse(&text));
    let report = Report { run, summary, previous: previous.as_ref() };
    let trials: Vec<Trial> =
        summary.failures.iter().take(MAX_DRAWN).filter_map(|failure| drawn(out, failure.seed)).collect();
    let page = out.join("index.html");
    let files = [
        (out.join("junit.xml"), report.junit()),
        (out.join("summary.md"), report.markdown()),
        (page.clone(), report.page(&trials, sample)),
        // Last, so that after a failure the next run still compares itself with the run before.
        (facts, report.json() + "\n"),
    ];
    for (path, text) in files {
        record::write_whole(&path, text.as_bytes()).with_context(|| format!("cannot write {}", path.display()))?;
    }
    Ok(page)
}

/// Returns the timeline of a failed trial from the files that its worker left, or `None` if somebody has removed them.
fn drawn(out: &Path, seed: u64) -> Option<Trial> {
    let record = record::read(&out.join(format!("{seed}.json")), BUILD).ok()?;
    let case = Case::read(&out.join(format!("{seed}.toml"))).ok().filter(|case| case.seed == record.seed);
    let shrunk = case.map(|case| Shrunk { fails: case.fails, faults: case.faults });
    Some(Trial { timeline: Timeline::of(&record), shrunk })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::trial;
    use record::{CASE_FORMAT, Panic};
    use std::fs;

    #[test]
    fn a_failed_trial_is_drawn_with_what_shrinking_left_of_it_unless_another_build_wrote_it() {
        let out = std::env::temp_dir().join(format!("seatrial-report-{}", std::process::id()));
        fs::create_dir_all(&out).unwrap();
        let mut record = sim::run(sim::trial(sim::scenario("calm").unwrap(), 5)).record;
        record.panics.push(Panic { at_ns: 7, host: "s1".into(), message: "gone".into() });
        let (config, executor_seed) = (record.config.clone(), record.executor_seed);
        let (fails, twin, faults) = (trial::CRASH.to_owned(), false, vec![]);
        let case = Case { format: CASE_FORMAT, fails, seed: 5, executor_seed, twin, config, faults };
        case.write(&out.join("5.toml")).unwrap();
        let summary = Summary::of(&record, 0);
        let mut page = |build: &str| {
            build.clone_into(&mut record.build);
            record::write(&out.join("5.json"), &record).unwrap();
            fs::read_to_string(write(&out, &Run::default(), &summary, None).unwrap()).unwrap()
        };
        let (own, other) = (page(BUILD), page("another"));
        fs::remove_dir_all(&out).unwrap();
        assert!(own.contains("id=\"first-5\"") && own.contains("crash still fails with no faults"), "{own}");
        assert!(other.contains("seed 5") && !other.contains("id=\"first-5\""), "{other}");
    }
}
