//! Mutation testing: bugs are planted in a copy of the product, and trials must find them without knowing about them.
//!
//! ```text
//! harness/mutants/patches/*.patch -> read, checked -> all planted in the copy -> one build -> compare hashes
//!                                                                                         |
//!   target/mutants/board.json, board.log <- found or not, by which guarantee <- the default search
//!                '-> table, exit code
//! ```
//!
//! Each bug is a match arm beside the original block (`switch.rs`), and an environment variable selects the bugs of a
//! process. So all bugs need only one build, and a build of the checkout has no trace of them.
//!
//! Harmless changes serve as controls: flagging one of them is a false alarm.
//!
//! **Invariant:** a program runs only if it reports that it was built from exactly the files of the copy (`build-hash`
//! against [`sources::hash`]); a stale binary is refused.

mod bisection;
mod case;
pub mod cli;
mod mirror;
pub mod patch;
mod results;
mod run;
mod score;
mod search;
pub mod sources;
mod switch;

use anstream::println;
use anyhow::{Context, bail};
use campaign::cargo::{self, Profile};
use campaign::trial::{CRASH, RunSummary};
use campaign::{Exit, Shard, usage};
use cli::{Method, Mutants};
use mirror::Mirror;
use patch::{Edit, Patch};
use run::try_all;
pub use score::{MutationSummary, Row};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
pub use switch::BUG;
use tabled::builder::Builder;
use tabled::settings::object::Columns;
use tabled::settings::{Alignment, Style};

/// Directory of the patches, from the root.
const PATCH_DIRECTORY: &str = "harness/mutants/patches";

/// Directories in which no file may name a mutant, because a harness that knows its mutants finds them too easily.
const BLIND_DIRECTORIES: [&str; 3] = ["faults", "workloads", "harness/checkers"];

/// The settings of the default search.
#[derive(Clone, Copy, Debug)]
struct SearchSetting<'a> {
    /// CPU time for all bugs together, in seconds.
    search_s: u64,
    methods: &'a [Method],
    /// The round (a batch of newly written bugs) whose separate results are written.
    round: Option<u32>,
    jobs: Option<u16>,
    shrink: bool,
    /// True to reuse saved results.
    resume: bool,
}

/// Tries mutants, and prints the results.
///
/// # Errors
/// Fails if a name is unknown, or if the copy cannot be made or built.
pub fn mutants(arguments: &Mutants) -> anyhow::Result<Exit> {
    let root = cargo::root()?;
    let &Mutants { ref names, ref methods, round, jobs, shrink, resume, .. } = arguments;
    check_names(names)?;
    let all = read_all(&root)?;
    // All patches are planted, even if only some are tried.
    let problems = problems(&root, &all)?;
    if !problems.is_empty() {
        problems.iter().for_each(|problem| println!("{problem}"));
        return Ok(Exit::FAILED);
    }
    let all: Vec<Patch> = all.into_iter().filter_map(|(_, parsed)| parsed.ok()).collect();
    let mut patches = all.clone();
    let is_chosen = |patch: &Patch| patch.round == round || (arguments.check && round.is_none());
    patches.retain(|patch| if names.is_empty() { is_chosen(patch) } else { names.contains(&patch.name) });
    if let Some(round) = round.filter(|_| patches.is_empty()) {
        return Err(usage(format!("no patch in {PATCH_DIRECTORY} has the line `Round: {round}`")));
    }
    if arguments.check {
        println!("{}", catalogue(&patches));
        println!("{} mutants and {} controls are valid and apply", bugs(&patches), patches.len() - bugs(&patches));
        return Ok(Exit::HELD);
    }
    let sources = source_hash(&root)?;
    let setting = SearchSetting { search_s: arguments.search_s(), methods, round, jobs, shrink, resume };
    let rows = try_all(&root, &all, &patches, setting)?;
    let score = MutationSummary::of(&rows);
    if arguments.save {
        let names: Vec<&str> = all.iter().map(|patch| patch.name.as_str()).collect();
        results::save(&root.join(PATCH_DIRECTORY).join(results::FILE), &rows, &names, &sources)?;
    }
    println!("{}", if arguments.json { score::json(&rows, &score)? } else { score::table(&rows) });
    Ok(if score.good() { Exit::HELD } else { Exit::SAFETY })
}

/// Lists the bugs for people: a line for each, then the names of the controls.
fn catalogue(patches: &[Patch]) -> String {
    let (controls, bugs): (Vec<&Patch>, Vec<&Patch>) = patches.iter().partition(|patch| patch.is_control());
    let mut table = Builder::default();
    table.push_record(["number", "mutant", "guarantee", "source"]);
    for bug in bugs {
        let number = bug.number.map_or_else(String::new, |number| number.to_string());
        table.push_record([&number, &bug.name, &bug.guarantees.join(", "), &bug.source]);
    }
    let mut table = table.build();
    table.with(Style::psql()).modify(Columns::first(), Alignment::right());
    let controls: Vec<&str> = controls.iter().map(|control| &*control.name).collect();
    format!("{table}\ncontrols: {}", controls.join(", "))
}

/// Searches for this shard's mutants and controls, except those of rounds, for `search_s` CPU seconds.
///
/// # Errors
/// Fails outside of a checkout, if a patch is invalid, or if the copy cannot be made or built.
pub fn search(shard: Shard, search_s: u64, jobs: Option<u16>) -> anyhow::Result<Vec<Row>> {
    let root = cargo::root()?;
    let all = all(&root)?;
    let ours = (0..).zip(&all).filter(|(at, patch)| patch.round.is_none() && shard.has(*at));
    let setting = SearchSetting { search_s, methods: &Method::ALL, round: None, jobs, shrink: false, resume: false };
    try_all(&root, &all, &Vec::from_iter(ours.map(|(_, patch)| patch.clone())), setting)
}

/// Builds `seaworthy` from a copy of the sources with these mutants, which the variable [`BUG`] switches on.
///
/// # Errors
/// Fails if a name is unknown, or if the copy cannot be made or built.
pub fn build_seaworthy(names: &[String]) -> anyhow::Result<PathBuf> {
    check_names(names)?;
    let root = cargo::root()?;
    let mut patches = all(&root)?;
    patches.retain(|patch| names.contains(&patch.name));
    let mirror = Mirror::open(&root, &root.join("target/mutants/copy"))?;
    mirror.sync(&planted(&root, &patches).map_err(anyhow::Error::msg)?.0)?;
    cargo::build(mirror.path(), "seaworthy", Profile::Trial, &root.join("target/mutants/target"))
}

/// Checks that each name is that of a mutant.
///
/// # Errors
/// Returns a usage error for an unknown name. Also fails if the patches cannot be read.
pub fn check_names(names: &[String]) -> anyhow::Result<()> {
    let all = read_all(&cargo::root()?)?;
    if let Some(unknown) = names.iter().find(|name| !all.iter().any(|(it, _)| it == *name)) {
        return Err(usage(format!("no mutant is named {unknown}; the patches in {PATCH_DIRECTORY} give the names")));
    }
    Ok(())
}

/// Reads all patches, which must be valid.
fn all(root: &Path) -> anyhow::Result<Vec<Patch>> {
    let patches = read_all(root)?;
    match problems(root, &patches)?.first() {
        Some(problem) => bail!("{problem}"),
        None => Ok(patches.into_iter().filter_map(|(_, parsed)| parsed.ok()).collect()),
    }
}

/// Returns the hash of the sources from which the copy is made, without any planted bug.
fn source_hash(root: &Path) -> anyhow::Result<String> {
    let files = sources::list(root).context("cannot read the sources")?;
    sources::hash(root, &files).context("cannot read the sources")
}

fn patch_hash(root: &Path, patch: &Patch) -> anyhow::Result<String> {
    let file = format!("{PATCH_DIRECTORY}/{}.patch", patch.name);
    sources::hash(root, std::slice::from_ref(&file)).with_context(|| format!("cannot read {file}"))
}

fn bugs(patches: &[Patch]) -> usize {
    patches.iter().filter(|patch| !patch.is_control()).count()
}

type Read = (String, Result<Patch, String>);

/// Reads all patches, in order of name, each with its content or its error.
fn read_all(root: &Path) -> anyhow::Result<Vec<Read>> {
    let directory = root.join(PATCH_DIRECTORY);
    let mut read = Vec::new();
    for entry in fs::read_dir(&directory).with_context(|| format!("cannot read {}", directory.display()))? {
        let path = entry?.path();
        if path.extension().is_some_and(|it| it == "patch") {
            let name = path.file_stem().unwrap_or_default().to_string_lossy().into_owned();
            let text = fs::read_to_string(&path).with_context(|| format!("cannot read {}", path.display()))?;
            read.push((name.clone(), patch::parse(&name, &text)));
        }
    }
    read.sort_by(|a, b| a.0.cmp(&b.0));
    Ok(read)
}

/// Returns the problems of the patches, a line for each.
fn problems(root: &Path, patches: &[Read]) -> anyhow::Result<Vec<String>> {
    let mut wrong = Vec::new();
    let ignorant = texts_below(root)?;
    let valid: Vec<Patch> = patches.iter().filter_map(|(_, parsed)| parsed.clone().ok()).collect();
    // Planting all at once parses each file once, but stops at the first problem.
    let all_fit = planted(root, &valid).is_ok();
    for (name, parsed) in patches {
        match parsed {
            Err(why) => wrong.push(format!("{name}: {why}")),
            Ok(patch) => {
                wrong.extend(unknown_guarantees(patch));
                if !all_fit {
                    wrong.extend(planted(root, std::slice::from_ref(patch)).err());
                }
            }
        }
        let naming = ignorant.iter().filter(|(_, text)| mentions(text, name));
        wrong.extend(naming.map(|(path, _)| {
            format!("{name}: {path} mentions this mutant; the testbed must not know which bugs it looks for")
        }));
    }
    Ok(wrong)
}

fn unknown_guarantees(patch: &Patch) -> Option<String> {
    let known = |name: &String| {
        name == CRASH || name == patch::ANY || record::GUARANTEES.iter().any(|it| it.id.to_string() == *name)
    };
    let unknown = patch.guarantees.iter().find(|name| !known(name))?;
    Some(format!("{}: unknown guarantee {unknown}", patch.name))
}

/// Returns whether a text names a mutant, spelled with `-`, `_` or blanks.
fn mentions(text: &str, name: &str) -> bool {
    ["-", "_", " "].iter().any(|joint| text.contains(&name.replace('-', joint)))
}

fn texts_below(root: &Path) -> anyhow::Result<Vec<(String, String)>> {
    let files = sources::list(root).context("cannot read the sources")?;
    let of_interest =
        |file: &String| BLIND_DIRECTORIES.iter().any(|directory| file.starts_with(&format!("{directory}/")));
    files
        .into_iter()
        .filter(of_interest)
        .map(|file| {
            let text = fs::read(root.join(&file)).with_context(|| format!("cannot read {file}"))?;
            Ok((file, String::from_utf8_lossy(&text).into_owned()))
        })
        .collect()
}

/// A program with all mutants.
struct Planted {
    path: PathBuf,
    overlaps: switch::Overlaps,
    /// The mutants that were left out because they do not compile, each with the compiler's error.
    broken: BTreeMap<String, String>,
}

/// Builds the copy with all mutants that compile.
fn build(root: &Path, mirror: &Mirror, patches: &[Patch]) -> anyhow::Result<Planted> {
    let mut broken: BTreeMap<String, String> = BTreeMap::new();
    loop {
        let rest: Vec<Patch> = patches.iter().filter(|patch| !broken.contains_key(&patch.name)).cloned().collect();
        let (files, overlaps) = planted(root, &rest).map_err(anyhow::Error::msg)?;
        mirror.sync(&files)?;
        let error = match cargo::build_seatrial(mirror.path(), Profile::Trial, &root.join("target/mutants/target")) {
            Ok(path) => {
                confirm(mirror, &path)?;
                return Ok(Planted { path, overlaps, broken });
            }
            Err(error) => error,
        };
        let text = format!("{error:#}");
        let culprits = culprits(&text, &files);
        if culprits.is_empty() {
            return Err(error);
        }
        broken.extend(culprits.into_iter().map(|name| (name, text.clone())));
    }
}

/// Returns the mutants in whose lines the compiler found errors.
fn culprits(output: &str, files: &BTreeMap<String, String>) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    let mut is_error = false;
    for line in output.lines() {
        if line.starts_with("error") || line.starts_with("warning") {
            is_error = line.starts_with("error");
        }
        let mut place = line.trim_start().strip_prefix("--> ").into_iter().flat_map(|place| place.split(':'));
        let (Some(file), Some(Ok(line))) = (place.next(), place.next().map(str::parse)) else { continue };
        if let Some(text) = files.get(file).filter(|_| is_error) {
            found.extend(switch::bugs_at(text, line).into_iter().map(str::to_owned));
        }
    }
    found
}

/// Checks that a program was built from exactly the files of the copy.
fn confirm(mirror: &Mirror, program: &Path) -> anyhow::Result<()> {
    let files = sources::list(mirror.path()).context("cannot read the copy")?;
    let expected = sources::hash(mirror.path(), &files).context("cannot read the copy")?;
    let embedded = cargo::build_hash(program)?;
    if embedded != expected {
        bail!("{} was built from sources {embedded}, but the copy has {expected}; not running it", program.display());
    }
    Ok(())
}

/// Returns the files in which these mutants are planted, by their path from the root. The error is one sentence.
fn planted(root: &Path, patches: &[Patch]) -> Result<(BTreeMap<String, String>, switch::Overlaps), String> {
    let original =
        |path: &str| fs::read_to_string(root.join(path)).map_err(|error| format!("cannot read {path}: {error}"));
    let mut changes: BTreeMap<&str, Vec<(&str, Vec<Edit>)>> = BTreeMap::new();
    for patch in patches {
        for file in &patch.files {
            let edits = patch::edits(file, &original(&file.path)?).map_err(|why| format!("{}: {why}", patch.name))?;
            changes.entry(&file.path).or_default().push((&patch.name, edits));
        }
    }
    let (mut planted, mut overlaps) = (BTreeMap::new(), switch::Overlaps::new());
    let mut crates = BTreeSet::new();
    for (path, changes) in changes {
        let text = switch::plant(&original(path)?, &changes, &mut overlaps).map_err(|why| format!("{why} ({path})"))?;
        planted.insert(path.to_owned(), text);
        crates.extend(path.split_once("/src/").map(|(directory, _)| format!("{directory}/src/lib.rs")));
    }
    for path in crates {
        let text = planted.remove(&path).map_or_else(|| original(&path), Ok)?;
        planted.insert(path, text + &switch::module());
    }
    Ok((planted, overlaps))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_found_with_any_separator() {
        for text in ["see vote-not-persisted", "fn vote_not_persisted()", "a vote not persisted"] {
            assert!(mentions(text, "vote-not-persisted"), "{text}");
        }
        assert!(!mentions("vote persisted", "vote-not-persisted"));
    }

    #[test]
    #[ignore = "needs time: a sweep"]
    fn every_patch_is_valid_and_applies() {
        let root = cargo::root().expect("a checkout");
        let patches = read_all(&root).expect("the folder of patches");
        assert_eq!(problems(&root, &patches).expect("readable sources"), Vec::<String>::new());
        assert!(patches.len() >= 10, "at least eight bugs and two controls, not {}", patches.len());
    }
}
