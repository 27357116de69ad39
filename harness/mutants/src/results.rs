//! The last result of each mutant, in a file of the repository. The results in `target` last only until the sources
//! change.

use crate::score::Row;
use anyhow::Context;
use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::path::Path;

/// The file, in the directory of the patches.
pub const FILE: &str = "results.tsv";

const HEADER: &str = "mutant\tresult\tsearch CPU s\tsources\n";

/// Characters of the sources' hash that are enough to tell builds apart.
const HASH_LENGTH: usize = 8;

/// Writes these rows into the file. `names` are all mutants that exist.
///
/// # Errors
/// Returns errors of the file system; the file then stays as it was.
pub fn save(path: &Path, rows: &[Row], names: &[&str], sources: &str) -> anyhow::Result<()> {
    let old = match std::fs::read_to_string(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => String::new(),
        read => read.with_context(|| format!("cannot read {}", path.display()))?,
    };
    let new = updated(&old, rows, names, sources);
    record::write_whole(path, new.as_bytes()).with_context(|| format!("cannot write {}", path.display()))
}

/// Replaces the lines of the mutants that were tried, and drops those of mutants that no longer exist.
fn updated(old: &str, rows: &[Row], names: &[&str], sources: &str) -> String {
    let kept = old.lines().filter_map(|line| line.split_once('\t')).filter(|(name, _)| names.contains(name));
    let mut lines: BTreeMap<&str, String> = kept.map(|(name, rest)| (name, rest.to_owned())).collect();
    for row in rows {
        lines.insert(&row.name, format!("{}\t{:.0}\t{sources:.HASH_LENGTH$}", row.result(), row.cpu_s));
    }
    lines.into_iter().fold(HEADER.to_owned(), |text, (name, rest)| text + name + "\t" + &rest + "\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::RunSummary;

    #[test]
    fn a_run_replaces_only_the_results_of_its_own_mutants() {
        let patch = crate::patch::parse("b", include_str!("../patches/wal-sync-skipped.patch")).unwrap();
        let row = Row::tried(&patch, "", &RunSummary { cpu_s: 40.0, ..RunSummary::default() });
        let old = format!("{HEADER}a\tfound\t1\t00\r\nb\tfound\t1\t00\ngone\tfound\t1\t00\n");
        let expected = format!("{HEADER}a\tfound\t1\t00\nb\tNOT FOUND, never reached\t40\t01234567\n");
        assert_eq!(updated(&old, &[row], &["a", "b"], "0123456789"), expected);
    }
}
