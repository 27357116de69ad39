//! Records on disk: one JSON document each, written atomically.
//!
//! A record may be edited by hand, so it contains no checksums. A reader rejects only files that cannot be replayed:
//! files that are not records, truncated records, other format versions, and records of another build.

use crate::{FORMAT, Record, build_name, commit};
use serde::Deserialize;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// Writes `record` to `path` atomically: other processes see either the old file or the complete new one.
///
/// # Errors
/// Returns the file system's error. The file at `path` is unchanged then.
pub fn write(path: &Path, record: &Record) -> io::Result<()> {
    let mut document = serde_json::to_vec(record).map_err(io::Error::other)?;
    document.push(b'\n');
    write_whole(path, &document)
}

/// Writes a file atomically: other processes see either the old file or the complete new one.
///
/// # Errors
/// Returns the file system's error. The file at `path` is unchanged then.
pub fn write_whole(path: &Path, document: &[u8]) -> io::Result<()> {
    let partial = partial(path);
    let written = write_synced(&partial, document).and_then(|()| fs::rename(&partial, path));
    if written.is_err() {
        // Remove the partial file. If that fails too, report the first error.
        let _ = fs::remove_file(&partial);
    }
    written
}

/// Reads the record at `path`. It must come from the build `build`, as in [`Record::build`].
///
/// # Errors
/// Fails if the file is unreadable, invalid, or from another format version or build. The file is not modified.
pub fn read(path: &Path, build: &str) -> Result<Record, ReadError> {
    parse(path, Some(build), &document(path)?)
}

/// Reads a record of any build, for its configuration and faults. Its trial may go differently in this build.
///
/// # Errors
/// Fails if the file is unreadable, invalid, or from another format version.
pub fn read_any_build(path: &Path) -> Result<Record, ReadError> {
    parse(path, None, &document(path)?)
}

fn document(path: &Path) -> Result<Vec<u8>, ReadError> {
    fs::read(path).map_err(|error| ReadError::Unreadable { path: path.to_owned(), error: error.to_string() })
}

/// An error reading a record. All variants are user errors, with a one-sentence message that suggests a fix.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// The file does not exist or is not readable.
    #[error("cannot read {path}: {error}; give the path of a record that the command `run --out DIR` wrote")]
    Unreadable {
        path: PathBuf,
        /// Error from the file system.
        error: String,
    },
    /// The file is not a record.
    #[error("{path} is not a trial's record; give the path of one that the command `run --out DIR` wrote")]
    Foreign { path: PathBuf },
    /// The record is truncated, or an edit made it invalid.
    #[error("{path} is damaged ({error}); write it again with the command `run --seed S --out DIR`")]
    Corrupt {
        path: PathBuf,
        /// Error from the parser, with line and column.
        error: String,
    },
    /// The record has another format version.
    #[error("{path} has format {found} but this build reads format {FORMAT}; use the build that wrote it")]
    OtherFormat {
        path: PathBuf,
        /// Format version in the file.
        found: u64,
    },
    /// The record was written by a build from different sources, where the same seed produces a different trial.
    #[error(
        "{path} was written by build {found} and replays only there, but this is build {own}; check out its sources, \
         or use `shrink`, whose result runs on any build"
    )]
    OtherBuild {
        path: PathBuf,
        /// Build that wrote the record.
        found: String,
        /// Build that reads the record.
        own: String,
    },
}

/// The fields that records of every format version begin with.
#[derive(Deserialize)]
struct Head {
    format: u64,
    build: String,
    commit: Option<String>,
}

fn parse(path: &Path, build: Option<&str>, document: &[u8]) -> Result<Record, ReadError> {
    let corrupt = |error: serde_json::Error| ReadError::Corrupt { path: path.to_owned(), error: error.to_string() };
    let head: Head = match serde_json::from_slice(document) {
        Ok(head) => head,
        Err(error) if has_record_prefix(document) => return Err(corrupt(error)),
        Err(_) => {
            return Err(ReadError::Foreign { path: path.to_owned() });
        }
    };
    if head.format != u64::from(FORMAT) {
        return Err(ReadError::OtherFormat { path: path.to_owned(), found: head.format });
    }
    if let Some(build) = build.filter(|it| *it != head.build) {
        let found = build_name(&head.build, head.commit.as_deref());
        return Err(ReadError::OtherBuild {
            path: path.to_owned(),
            found,
            own: build_name(build, commit().as_deref()),
        });
    }
    serde_json::from_slice(document).map_err(corrupt)
}

/// Returns whether the first key is `format`, with any indentation.
fn has_record_prefix(document: &[u8]) -> bool {
    let tokens: Vec<u8> = document.iter().copied().filter(|b| !b.is_ascii_whitespace()).take(10).collect();
    tokens == b"{\"format\":"
}

/// Returns the name of the temporary file beside `path`. It contains the process id, so that two processes can write
/// the same record at once.
fn partial(path: &Path) -> PathBuf {
    let mut name = path.file_name().unwrap_or_default().to_owned();
    name.push(format!(".{}.partial", std::process::id()));
    path.with_file_name(name)
}

fn write_synced(path: &Path, document: &[u8]) -> io::Result<()> {
    let mut file = fs::File::create(path)?;
    file.write_all(document)?;
    file.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Config, Guarantee, KeyRange, Operation, Outcome, Reply, Request, Verdict, Violation};
    use std::collections::BTreeMap;

    fn record() -> Record {
        let config = Config {
            scenario: "store".into(),
            members: 3,
            one_more_permille: 0,
            freeze_minority_permille: 0,
            client_hosts: 1,
            faults_ns: 1,
            calm_ns: 2,
            rate: 30,
            keys: 4,
            faults: true,
            cluster: None,
            backend: <_>::default(),
            rules: None,
            tests: None,
            workloads: None,
            has_focus_areas: false,
            steps: None,
            application: None,
            accepted: Vec::new(),
            ends_at_rest: false,
            small: None,
            shrunk: None,
        };
        Record {
            build: "b1".into(),
            executor_seed: 7,
            operations: vec![Operation {
                id: 0,
                client: 1,
                invoked_ns: 5,
                completed_ns: 9,
                request: Request::Read { range: KeyRange::key("a\"\u{e9}"), revision: 0 },
                outcome: Outcome::Ok { revision: 1, member: 0, reply: Reply::Read(vec![]) },
            }],
            marks: BTreeMap::from([("vote granted".to_owned(), 3)]),
            healed_ns: 1,
            ended_ns: 3,
            log_hash: u64::MAX - 1,
            checkpoints: vec![1, u64::MAX],
            verdicts: vec![Verdict {
                guarantee: Guarantee::C1,
                tested: 1,
                violations: vec![Violation { at_ns: 2, text: "it failed".into() }],
                largest_ns: None,
            }],
            ..Record::new(config, u64::MAX)
        }
    }

    fn parse_error(document: &[u8]) -> String {
        let error = parse(Path::new("r.json"), Some("b1"), document).expect_err("is refused").to_string();
        assert!(!error.contains('\n'), "one line: {error}");
        error
    }

    #[test]
    fn record_round_trips() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("17.json");
        write(&path, &record()).unwrap();
        write(&path, &record()).unwrap();
        let again = read(&path, "b1").unwrap();
        assert_eq!(serde_json::to_string(&again).unwrap(), serde_json::to_string(&record()).unwrap());
        let names: Vec<_> = fs::read_dir(dir.path()).unwrap().map(|e| e.unwrap().file_name()).collect();
        assert_eq!(names, ["17.json"], "nothing partial is left");
    }

    #[test]
    fn failed_write_leaves_no_temporary_file() {
        let dir = tempfile::tempdir().unwrap();
        // A directory at the record's path makes the rename fail after everything has been written.
        fs::create_dir_all(dir.path().join("17.json/inside")).unwrap();
        assert!(write(&dir.path().join("17.json"), &record()).is_err());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn edited_record_is_read_with_any_indentation() {
        let document = serde_json::to_vec_pretty(&record()).unwrap();
        assert_eq!(parse(Path::new("r.json"), Some("b1"), &document).unwrap().seed, u64::MAX);
        assert!(has_record_prefix(&document));
    }

    #[test]
    fn other_files_are_rejected_as_not_records() {
        for foreign in ["", "hello", "[1, 2]", "{}", "{\"name\": \"x\"}", "\u{7f}ELF"] {
            assert!(parse_error(foreign.as_bytes()).starts_with("r.json is not a trial's record; "), "{foreign:?}");
        }
        let error = read(Path::new("/nonexistent/r.json"), "b1").expect_err("is not there").to_string();
        assert!(error.starts_with("cannot read /nonexistent/r.json: "), "{error}");
    }

    #[test]
    fn truncated_records_are_rejected_as_corrupt() {
        let document = serde_json::to_vec(&record()).unwrap();
        for length in 10..document.len() {
            assert!(parse_error(&document[..length]).starts_with("r.json is damaged ("), "the first {length} bytes");
        }
        let strange = String::from_utf8(document).unwrap().replace("\"operations\":[", "\"operations\":[7,");
        assert!(parse_error(strange.as_bytes()).starts_with("r.json is damaged ("));
    }

    #[test]
    fn errors_name_the_other_format_or_build() {
        let mut other = record();
        other.build = "b0".into();
        other.commit = Some("c0".into());
        let document = serde_json::to_vec(&other).unwrap();
        let error = parse_error(&document);
        assert!(error.starts_with("r.json was written by build b0 of commit c0 and replays only there,"), "{error}");
        assert!(parse(Path::new("r.json"), None, &document).is_ok());
        let error = parse_error(b"{\"format\": 99, \"build\": \"b1\", \"a form of the future\": []}");
        let expected = format!("r.json has format 99 but this build reads format {FORMAT};");
        assert!(error.starts_with(&expected), "{error}");
    }
}
