//! Finds and reads an operator's manifests, also in the directories of a kubebuilder project.

use crate::commands::drill::files::read;
use drill::input::{self, InputError, MAX_BYTES, Source};
use operator_checks::steps::check_identity;
use serde_json::Value;
use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

/// Maximum number of files and directories, so that a mistaken `-f /` ends soon.
const MAX_PATHS: usize = 5_000;

/// Fields of a kustomization that change no object.
const LISTING_FIELDS: [&str; 5] = ["apiVersion", "kind", "resources", "bases", "configurations"];

/// The objects in some files.
#[derive(Default)]
pub struct Objects {
    pub objects: Vec<Value>,
    /// The directories whose kustomizations have patches, prefixes or other changes, which are not applied.
    pub unrendered: Vec<PathBuf>,
}

/// Reads files and directories. Of a directory with a kustomization, reads only the resources that it lists.
pub fn read_objects(paths: &[PathBuf]) -> Result<Objects, InputError> {
    let mut found = Objects::default();
    let mut sources: Vec<Source> = Vec::new();
    let mut bytes_left = MAX_BYTES;
    let mut visited = BTreeSet::new();
    let mut pending: Vec<PathBuf> = paths.iter().rev().cloned().collect();
    while let Some(path) = pending.pop() {
        if !visited.insert(path.canonicalize().unwrap_or_else(|_| path.clone())) {
            continue;
        }
        if visited.len() > MAX_PATHS {
            return Err(InputError(format!("the manifests have more than {MAX_PATHS} files; name subdirectories")));
        }
        if path.is_dir() {
            pending.extend(children(&path, &mut found.unrendered)?.into_iter().rev());
        } else {
            let source = read(&path, bytes_left)?;
            bytes_left -= source.bytes.len();
            sources.push(source);
        }
    }
    for manifest in input::objects(&sources)? {
        let origin = manifest.origin.as_ref().map(ToString::to_string).unwrap_or_default();
        check_identity(&manifest.object).map_err(|why| InputError(format!("{origin}: {why}")))?;
        found.objects.push(manifest.object);
    }
    Ok(found)
}

fn children(directory: &Path, unrendered: &mut Vec<PathBuf>) -> Result<Vec<PathBuf>, InputError> {
    let name = reports::quoted(&directory.to_string_lossy());
    if directory.join("Chart.yaml").exists() {
        return Err(InputError(format!("{name} is a chart; pipe `helm template --include-crds {name}` to -f -")));
    }
    if let Some(file) =
        ["kustomization.yaml", "kustomization.yml"].iter().map(|it| directory.join(it)).find(|it| it.exists())
    {
        let kustomization = input::objects(&[read(&file, MAX_BYTES)?])?.pop().map(|it| it.object).unwrap_or_default();
        let mut fields = kustomization.as_object().into_iter().flatten();
        if fields.any(|(field, value)| !value.is_null() && !LISTING_FIELDS.contains(&field.as_str())) {
            unrendered.push(directory.to_owned());
        }
        let listed =
            ["resources", "bases"].iter().flat_map(|field| kustomization[field].as_array().into_iter().flatten());
        return Ok(listed.filter_map(Value::as_str).map(|path| directory.join(path)).collect());
    }
    let entries = fs::read_dir(directory).map_err(|error| InputError(format!("cannot read {name}: {error}")))?;
    let is_wanted = |path: &PathBuf| {
        let is_hidden = path.file_name().is_some_and(|it| it.as_encoded_bytes().starts_with(b"."));
        let extension = path.extension().unwrap_or_default();
        !is_hidden && (path.is_dir() || ["yaml", "yml", "json"].iter().any(|it| extension.eq_ignore_ascii_case(it)))
    };
    let mut paths: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).filter(is_wanted).collect();
    paths.sort();
    Ok(paths)
}
