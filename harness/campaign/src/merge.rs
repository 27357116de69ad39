//! Makes one report from the shards of a campaign.
//!
//! **Invariant:** the report is that of one run of the same cases, apart from times (`merged_shards_equal_one_run`).
//! Nothing is written unless every shard is there once (`a_merge_names_what_is_wrong_and_writes_nothing`).

use crate::directory::{move_aside, warn};
use crate::exit::{Exit, usage};
use crate::runner::{Flags, Runner};
use crate::shard::{FILE, Header, Saved, stable_hash};
use crate::suite::Results;
use anyhow::{Context, anyhow, ensure};
use serde::de::{DeserializeOwned, IgnoredAny};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

/// Limit on the ranges of missing shards that a message names.
const MAX_NAMED: usize = 50;

/// A shard's directory, and its file without the results.
type Found = (PathBuf, Saved<IgnoredAny>);

/// All shards of one campaign, in order.
pub struct Shards {
    found: Vec<Found>,
    flags: Flags,
}

impl Shards {
    /// Checks that the directories have each shard of one campaign once. `flags` are those of the merge.
    ///
    /// # Errors
    /// Returns a usage error with a line for each problem.
    pub fn read(directories: &[PathBuf], flags: Flags, build: &str) -> anyhow::Result<Self> {
        flags.check_out()?;
        let mut found = Vec::new();
        let mut problems = Vec::new();
        for directory in directories {
            match check(directory, build) {
                Ok(saved) => found.push((directory.clone(), saved)),
                Err(error) => problems.push(format!("{error:#}")),
            }
        }
        found.sort_by_key(|(_, it)| it.shard.index);
        // A directory that cannot be read may hold any shard.
        let missing = if problems.is_empty() { missing(&found) } else { None };
        problems.extend(mismatches(&found));
        problems.extend(missing);
        problems.extend(directories.is_empty().then(|| "no shard was given".to_owned()));
        if flags.out.join(FILE).exists() {
            problems.push(format!("{} holds a shard; choose another directory for --out", flags.out.display()));
        }
        if problems.is_empty() { Ok(Self { found, flags }) } else { Err(usage(problems.join("\nerror: "))) }
    }

    /// Returns the [`Results::SUITE`] of the shards.
    pub fn suite(&self) -> &str {
        &self.found[0].1.suite
    }

    /// Adds up the results, copies the files of failures, prints and writes the report, and returns the exit code.
    ///
    /// # Errors
    /// Fails if results are damaged, or if files cannot be copied or written.
    pub fn merge<R: Results>(&self) -> anyhow::Result<Exit> {
        let parts = self.found.iter().map(|(directory, _)| Ok(read::<Saved<R>>(directory).map_err(usage)?.results));
        let parts = parts.collect::<anyhow::Result<Vec<R>>>()?;
        let mut runner = Runner::start(&self.flags, &self.found[0].1.build, R::SUITE)?;
        for ((directory, saved), part) in self.found.iter().zip(&parts) {
            copy_files(&part.files(), &saved.files, directory, &runner.out)?;
            runner.campaign.begun_unix_s = runner.campaign.begun_unix_s.min(saved.begun_unix_s);
            runner.campaign.took_s = runner.campaign.took_s.max(saved.took_s);
        }
        let mut parts = parts.into_iter();
        let mut results = parts.next().expect("there is a shard");
        parts.for_each(|part| results.merge(part));
        runner.conclude(&results)
    }
}

fn check(directory: &Path, own_build: &str) -> anyhow::Result<Saved<IgnoredAny>> {
    let name = directory.display();
    ensure!(directory.is_dir(), "{name} is not a directory; pass the --out directory of each shard");
    ensure!(directory.join(FILE).exists(), "{name} has no {FILE}: its run has not finished, or had no --shard");
    let Header { build, shard } = read(directory)?;
    ensure!(
        build == own_build,
        "shard {shard} in {name} is from build {build}, and this program is build {own_build}; use one build for all \
         shards and the merge"
    );
    read(directory)
}

fn read<T: DeserializeOwned>(directory: &Path) -> anyhow::Result<T> {
    let path = directory.join(FILE);
    let text = fs::read(&path).with_context(|| format!("cannot read {}", path.display()))?;
    let text = text.strip_prefix("\u{feff}".as_bytes()).unwrap_or(&text);
    serde_json::from_slice(text)
        .map_err(|error| anyhow!("{} is damaged ({error}); copy or run it again", path.display()))
}

/// Returns a shard with the settings of the majority, so that messages name the outliers.
fn usual(shards: &[Found]) -> Option<&Found> {
    let agree =
        |one: &Saved<_>, other: &Saved<_>| one.settings == other.settings && one.shard.count == other.shard.count;
    shards.iter().rev().max_by_key(|(_, one)| shards.iter().filter(|(_, it)| agree(one, it)).count())
}

/// Returns a line for each shard that is repeated, or belongs to another campaign.
fn mismatches(shards: &[Found]) -> Vec<String> {
    let Some((usual_directory, usual)) = usual(shards) else { return Vec::new() };
    let command = &usual.settings.command;
    let count = usual.shard.count;
    let mut problems = Vec::new();
    let mut found = BTreeMap::new();
    for (directory, it) in shards {
        let options = [&it.settings.options, &usual.settings.options];
        let names = options.iter().flat_map(|it| it.keys()).map(String::as_str);
        let differing: BTreeSet<&str> = names.filter(|name| options[0].get(*name) != options[1].get(*name)).collect();
        let problem = if it.settings.command != *command {
            format!("ran `{}`, but another ran `{command}`; give all shards the same arguments", it.settings.command)
        } else if !differing.is_empty() {
            let names = Vec::from_iter(differing).join(", ");
            format!("and the shard in {} differ in {names}; give all shards the same", usual_directory.display())
        } else if it.shard.count != count {
            format!("is not one of {count} shards; leave it out")
        } else if let Some(other) = found.insert(it.shard.index, directory) {
            format!("is also in {}; pass only one of them", other.display())
        } else {
            continue;
        };
        problems.push(format!("shard {} in {} {problem}", it.shard, directory.display()));
    }
    problems
}

/// Returns a line that names the shards that were not given, if any.
fn missing(shards: &[Found]) -> Option<String> {
    let (_, usual) = usual(shards)?;
    let command = &usual.settings.command;
    let count = usual.shard.count;
    let given: BTreeSet<u64> =
        shards.iter().filter(|(_, it)| it.shard.count == count).map(|(_, it)| it.shard.index).collect();
    let missing: Vec<u64> = (0..count).filter(|index| !given.contains(index)).collect();
    match missing[..] {
        [] => None,
        [one] => Some(format!(
            "shard {one}/{count} of `{command}` is missing; run it with the options of the others, and pass its \
             directory"
        )),
        _ => Some(format!(
            "of the {count} shards of `{command}`, {} are missing; run them, and pass their directories",
            reports::Seeds::of(missing).named(MAX_NAMED)
        )),
    }
}

/// Copies the files of failures. Only warns of those that differ from `hashes`, because a report needs only [`FILE`].
fn copy_files(
    files: &BTreeSet<PathBuf>,
    hashes: &BTreeMap<PathBuf, u64>,
    from: &Path,
    to: &Path,
) -> anyhow::Result<()> {
    let mut missing = Vec::new();
    for file in files {
        let source = from.join(file);
        let target = to.join(file);
        let Ok(bytes) = fs::read(&source) else {
            missing.extend(hashes.contains_key(file).then_some(source));
            continue;
        };
        if hashes.get(file).is_some_and(|hash| *hash != stable_hash(&bytes)) {
            warn(&format!("{} is damaged, or has changed since its shard ran", source.display()));
        }
        if fs::read(&target).is_ok_and(|present| present == bytes) {
            continue;
        }
        move_aside(&target)?;
        let copied = target.parent().map_or(Ok(()), fs::create_dir_all).and_then(|()| fs::copy(&source, &target));
        copied.with_context(|| format!("cannot copy {} to {}", source.display(), target.display()))?;
    }
    if let [first, others @ ..] = &missing[..] {
        let others = if others.is_empty() { String::new() } else { format!(" and {} more", others.len()) };
        warn(&format!("files of failures are missing: {}{others}; run their cases to get them", first.display()));
    }
    Ok(())
}
