//! Files that the agent writes into a volume: contents, modes and owners.

use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// Length limit of a name in a path, as on Linux.
const MAX_NAME_BYTES: usize = 255;
/// Length limit of a path, as on Linux.
const MAX_PATH_BYTES: usize = 4096;
/// Mode bits that Kubernetes adds to files for a pod's fsGroup, where containers only read.
const GROUP_READS: u32 = 0o440;
/// Mode of directories.
const FOLDER_MODE: u32 = 0o755;
/// Mode of directories in a pod with an fsGroup, which owns everything that is created in them.
const GROUP_FOLDER_MODE: u32 = 0o2755;

/// A numeric user and group. The default is root.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Owner {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
}

/// A file to write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct File {
    pub(crate) bytes: Bytes,
    pub(crate) mode: u32,
    pub(crate) owner: Owner,
}

/// The files of one volume.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Payload {
    /// Files by path, relative to the volume's directory.
    files: BTreeMap<String, File>,
    /// The pod's fsGroup.
    group: Option<u32>,
}

impl Payload {
    /// Returns a payload without files. All files will belong to the pod's fsGroup, if it has one.
    pub(crate) fn new(group: Option<u32>) -> Payload {
        Payload { files: BTreeMap::new(), group }
    }

    /// Adds a file, or replaces an earlier one at the same path.
    ///
    /// # Errors
    /// Fails if the path could lead out of the volume, or if a file would have to be a directory too.
    pub(crate) fn put(&mut self, path: &str, bytes: Bytes, mode: u32, uid: u32) -> Result<(), String> {
        let path = clean(path)?;
        let is_below = |inner: &str, outer: &str| inner.strip_prefix(outer).is_some_and(|rest| rest.starts_with('/'));
        if let Some(other) = self.files.keys().find(|other| is_below(other, &path) || is_below(&path, other)) {
            return Err(format!("invalid path: {path} and {other} cannot both be files"));
        }
        let mode = if self.group.is_some() { mode | GROUP_READS } else { mode };
        let owner = Owner { uid, gid: self.group.unwrap_or_default() };
        self.files.insert(path, File { bytes, mode, owner });
        Ok(())
    }

    /// Returns the group that all files belong to; `None` for root's.
    pub(crate) fn group(&self) -> Option<u32> {
        self.group
    }

    /// Returns the files by path.
    pub(crate) fn files(&self) -> &BTreeMap<String, File> {
        &self.files
    }

    /// Returns the directories that the files need, each after its parent.
    pub(crate) fn folders(&self) -> BTreeSet<&str> {
        let parents = |path: &str| path.match_indices('/').map(|(at, _)| at).collect::<Vec<_>>();
        self.files.keys().flat_map(|path| parents(path).into_iter().map(|at| &path[..at])).collect()
    }

    /// Returns the names in the volume's own directory.
    pub(crate) fn names(&self) -> BTreeSet<&str> {
        self.files.keys().map(|path| path.split('/').next().unwrap_or(path)).collect()
    }

    /// Returns the mode of directories.
    pub(crate) fn folder_mode(&self) -> u32 {
        if self.group.is_some() { GROUP_FOLDER_MODE } else { FOLDER_MODE }
    }

    /// Returns the owner of directories and links.
    pub(crate) fn owner(&self) -> Owner {
        Owner { uid: 0, gid: self.group.unwrap_or_default() }
    }
}

/// Returns a path without superfluous parts.
///
/// # Errors
/// Fails if the path does not lead to a place in the directory, or has a name that is reserved for updates of volumes.
/// The texts are Kubernetes'.
fn clean(path: &str) -> Result<String, String> {
    if path.is_empty() {
        return Err("invalid path: must not be empty: \"\"".to_owned());
    }
    if path.starts_with('/') {
        return Err(format!("invalid path: must be relative path: {path}"));
    }
    if path.len() > MAX_PATH_BYTES {
        return Err(format!("invalid path: must be less than or equal to {MAX_PATH_BYTES} characters"));
    }
    if has_backsteps(path) {
        return Err(format!("invalid path: must not contain '..': {path}"));
    }
    if path.split('/').any(|name| name.len() > MAX_NAME_BYTES) {
        return Err(format!("invalid path: filenames must be less than or equal to {MAX_NAME_BYTES} characters"));
    }
    let names: Vec<&str> = path.split('/').filter(|name| !matches!(*name, "" | ".")).collect();
    let Some(first) = names.first() else {
        return Err(format!("invalid path: must name a file: {path}"));
    };
    if first.starts_with("..") {
        return Err(format!("invalid path: must not start with '..': {path}"));
    }
    Ok(names.join("/"))
}

/// Returns whether a path contains `..`.
pub(crate) fn has_backsteps(path: &str) -> bool {
    path.split('/').any(|name| name == "..")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_stay_in_the_volume() {
        for (path, cleaned) in [("a", "a"), ("./a//b/.", "a/b"), ("a..b/..c", "a..b/..c")] {
            assert_eq!(clean(path).as_deref(), Ok(cleaned));
        }
        for (path, why) in [
            ("", "must not be empty"),
            (".", "must name a file"),
            ("/etc/passwd", "must be relative path"),
            ("a/../../b", "must not contain '..'"),
            ("..", "must not contain '..'"),
            ("..data", "must not start with '..'"),
            ("./..data/a", "must not start with '..'"),
            (&"a".repeat(256), "filenames must be"),
            (&"a/".repeat(2049), "must be less than"),
        ] {
            assert!(clean(path).is_err_and(|error| error.contains(why)), "{path}: {:?}", clean(path));
        }
    }

    #[test]
    fn a_path_cannot_be_both_file_and_directory() {
        let mut payload = Payload::new(None);
        payload.put("a/b", Bytes::new(), 0o644, 0).unwrap();
        payload.put("a-b", Bytes::new(), 0o644, 0).unwrap();
        payload.put("a/b", Bytes::new(), 0o600, 0).unwrap();
        assert!(payload.put("a", Bytes::new(), 0o644, 0).is_err());
        assert!(payload.put("a/b/c", Bytes::new(), 0o644, 0).is_err());
        assert_eq!(payload.names(), ["a", "a-b"].into());
        payload.put("x/y/z", Bytes::new(), 0o644, 0).unwrap();
        assert_eq!(payload.folders(), ["a", "x", "x/y"].into());
    }
}
