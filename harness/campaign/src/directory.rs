//! The output directory, which may hold the report of an earlier run, or files of the user.
//!
//! **Invariant:** a report replaces no file that the testbed did not write (`files_of_the_user_are_moved_aside`).

use anyhow::Context;
use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};

/// The subdirectory for the results of earlier runs.
pub const EARLIER: &str = "earlier";

/// The file of a report that programs read.
pub const REPORT: &str = "report.json";

/// The other files of a report.
const RENDERED: [&str; 3] = ["junit.xml", "summary.md", "index.html"];

/// The fields that identify a [`REPORT`]: of any campaign, and of `run`, `scripts` and `drill` in earlier releases.
const SIGNATURES: [&[&str]; 4] = [
    &["/campaign/suite", "/campaign/build"],
    &["/run/scenario", "/run/build", "/findings"],
    &["/begun_unix_s", "/scripts", "/runs"],
    &["/format", "/answers", "/findings"],
];

/// Removes a directory's report, if the testbed wrote it. The [`REPORT`] of a finished run moves to [`EARLIER`].
///
/// # Errors
/// Returns errors of the file system.
pub fn retire_report(directory: &Path) -> anyhow::Result<()> {
    let path = directory.join(REPORT);
    let Some(report) = read_report(&path) else { return Ok(()) };
    for name in RENDERED {
        // Without this field, the report may be a saved output of `--json`, beside files of the user.
        if report["campaign"].is_object() {
            remove_file(&directory.join(name))?;
        } else {
            move_to_earlier(directory, name)?;
        }
    }
    if report["finished"] == false {
        return remove_file(&path);
    }
    move_to_earlier(directory, REPORT)
}

/// Moves aside the files that a report would replace, unless they belong to a report of the testbed.
pub(crate) fn make_room_for_report(directory: &Path) -> anyhow::Result<()> {
    if read_report(&directory.join(REPORT)).is_some() {
        return Ok(());
    }
    RENDERED.iter().chain(&[REPORT]).try_for_each(|name| move_aside(&directory.join(name)))
}

fn read_report(path: &Path) -> Option<Value> {
    let report: Value = serde_json::from_slice(&fs::read(path).ok()?).ok()?;
    SIGNATURES.iter().any(|fields| fields.iter().all(|it| report.pointer(it).is_some())).then_some(report)
}

/// Renames a file that is in the way, if it exists, and prints a warning.
///
/// # Errors
/// Returns errors of the file system.
pub fn move_aside(path: &Path) -> anyhow::Result<()> {
    if let Some(message) = move_aside_quietly(path)? {
        warn(&message);
    }
    Ok(())
}

/// Like [`move_aside`], but returns the warning. A worker cannot print it.
///
/// # Errors
/// Returns errors of the file system.
pub fn move_aside_quietly(path: &Path) -> anyhow::Result<Option<String>> {
    let exists = |path: &Path| path.symlink_metadata().is_ok();
    if !exists(path) {
        return Ok(None);
    }
    let mut backup = PathBuf::from(path);
    while exists(&backup) {
        backup.as_mut_os_string().push(".bak");
    }
    fs::rename(path, &backup).with_context(|| format!("cannot move {}", path.display()))?;
    Ok(Some(format!("{} was in the way, and is now {}", path.display(), backup.display())))
}

/// Moves a file into [`EARLIER`], if it exists.
///
/// # Errors
/// Returns errors of the file system.
pub fn move_to_earlier(directory: &Path, name: &str) -> anyhow::Result<()> {
    let path = directory.join(name);
    if !path.exists() {
        return Ok(());
    }
    create_directory(&directory.join(EARLIER))?;
    fs::rename(&path, directory.join(EARLIER).join(name)).with_context(|| format!("cannot move {}", path.display()))
}

/// Prints a warning, which may contain the user's text.
pub fn warn(message: &str) {
    anstream::eprintln!("warning: {}", reports::printable(message));
}

/// Creates a directory and its parents.
///
/// # Errors
/// Returns errors of the file system.
pub fn create_directory(path: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(path).with_context(|| format!("cannot create {}", path.display()))
}

/// Writes a file completely or not at all.
///
/// # Errors
/// Returns errors of the file system.
pub fn write_file(path: &Path, text: &str) -> anyhow::Result<()> {
    record::write_whole(path, text.as_bytes()).with_context(|| format!("cannot write {}", path.display()))
}

/// Removes a file, if it exists.
///
/// # Errors
/// Returns errors of the file system.
pub fn remove_file(path: &Path) -> anyhow::Result<()> {
    if !path.is_file() {
        return Ok(());
    }
    fs::remove_file(path).with_context(|| format!("cannot remove {}", path.display()))
}
