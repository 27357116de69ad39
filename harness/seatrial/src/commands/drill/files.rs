//! Finds, reads and writes the files of a drill.

use anyhow::Context;
use drill::input::{self, InputError, MAX_BYTES, Source};
use reports::quoted;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// An empty file in a report's directory, which keeps a later `-f .` from reading the report as manifests.
const REPORT_MARKER: &str = ".drill-report";

/// Limit on the entries of the directories of one path, so that a mistaken `-f /` ends soon.
const MAX_ENTRIES: usize = 20_000;

/// Files that mark a directory whose manifests are incomplete until this command has rendered them.
const RENDERERS: [(&str, &str); 3] = [
    ("Chart.yaml", "helm template"),
    ("kustomization.yaml", "kubectl kustomize"),
    ("kustomization.yml", "kubectl kustomize"),
];

/// Reads files, and the manifests in directories.
pub fn read_all(paths: &[PathBuf]) -> Result<Vec<Source>, InputError> {
    let (mut sources, mut left) = (Vec::new(), MAX_BYTES);
    for path in paths {
        for file in if path.is_dir() { manifests_in(path)? } else { vec![path.clone()] } {
            let source = read(&file, left)?;
            left -= source.bytes.len();
            sources.push(source);
        }
    }
    Ok(sources)
}

/// Reads a file, or standard input for `-`. Stops as soon as there are more than `max_bytes`.
pub fn read(path: &Path, max_bytes: usize) -> Result<Source, InputError> {
    let (name, reader): (String, Box<dyn Read>) = match path.to_str() {
        Some("-") => ("<stdin>".to_owned(), Box::new(io::stdin())),
        Some(url) if url.contains("://") => {
            return Err(InputError(format!("{url}: URLs are not fetched; download the file first")));
        }
        _ => (path.display().to_string(), Box::new(File::open(path).map_err(unreadable(path))?)),
    };
    let mut bytes = Vec::new();
    reader.take(max_bytes as u64 + 1).read_to_end(&mut bytes).map_err(unreadable(path))?;
    if bytes.len() > max_bytes { Err(InputError::too_large(&name)) } else { Ok(Source { name, bytes }) }
}

fn unreadable(path: &Path) -> impl Fn(io::Error) -> InputError {
    move |error| InputError(format!("cannot read {}: {error}", path.display()))
}

/// Returns the YAML and JSON files under a directory, sorted. Skips hidden entries and links to directories.
fn manifests_in(root: &Path) -> Result<Vec<PathBuf>, InputError> {
    let (mut files, mut pending, mut entries) = (Vec::new(), vec![root.to_owned()], 0);
    while let Some(directory) = pending.pop() {
        if let Some((file, tool)) = RENDERERS.iter().find(|(file, _)| directory.join(file).exists()) {
            let name = quoted(&directory.to_string_lossy());
            let program = trials::invocation::command();
            return Err(InputError(format!("{name} has a {file}; render it: {tool} {name} | {program} drill -f -")));
        }
        for entry in fs::read_dir(&directory).map_err(unreadable(&directory))? {
            let entry = entry.map_err(unreadable(&directory))?;
            let path = entry.path();
            entries += 1;
            if entries > MAX_ENTRIES {
                let root = root.display();
                return Err(InputError(format!("{root} has more than {MAX_ENTRIES} entries; name a subdirectory")));
            }
            if entry.file_name().as_encoded_bytes().starts_with(b".") || path.join(REPORT_MARKER).exists() {
                continue;
            }
            let extension = path.extension().unwrap_or_default();
            if entry.file_type().is_ok_and(|it| it.is_dir()) {
                pending.push(path);
            } else if ["yaml", "yml", "json"].iter().any(|it| extension.eq_ignore_ascii_case(it)) {
                files.push(path);
            }
        }
    }
    if files.is_empty() {
        return Err(InputError(format!("{} has no .yaml, .yml or .json files", root.display())));
    }
    files.sort();
    Ok(files)
}

/// Returns whether a printed command can name the path and read the same content again. That excludes pipes.
pub fn is_rereadable(path: &Path) -> bool {
    let is_printable = path.to_str().is_some_and(|text| text != "-" && !text.contains(char::is_control));
    is_printable && (path.is_file() || path.is_dir()) && !path.starts_with("/dev") && !path.starts_with("/proc")
}

/// Checks that saving a snapshot would overwrite at most another snapshot, and not the user's manifests.
pub fn check_replaceable(path: &Path) -> Result<(), InputError> {
    let bytes = if path.is_file() { read(path, MAX_BYTES)?.bytes } else { Vec::new() };
    let content: serde_json::Value = serde_json::from_slice(&bytes).unwrap_or_default();
    if bytes.is_empty() || content["kind"] == input::SNAPSHOT_KIND {
        return Ok(());
    }
    Err(InputError(format!("{} exists and is not a snapshot; choose another file for --save", path.display())))
}

/// Writes a file, which may be a pipe or a device.
pub fn write(path: &Path, content: impl AsRef<[u8]>) -> anyhow::Result<()> {
    fs::write(path, content).with_context(|| format!("cannot write {}", path.display()))
}

/// Creates the directory for a report. Marks it only if it is new, because an existing one may hold manifests.
pub fn create_report_directory(path: &Path) -> anyhow::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    let created = fs::create_dir_all(path).and_then(|()| fs::write(path.join(REPORT_MARKER), ""));
    created.with_context(|| format!("cannot create {}; choose another directory with --out", path.display()))
}
