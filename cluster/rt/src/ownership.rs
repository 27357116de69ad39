//! The proof that directories belong to the process that deletes in them.
//!
//! A path proves nothing: a flag can name any folder, and a disk can be missing or swapped. So the owner of a directory
//! keeps a *mark*, a small file that names it, and [`Folder::remove_tree`](crate::folder::Folder::remove_tree) reads
//! that file again before each deletion. An owner writes its mark only into a directory that is empty or that it
//! recognizes, and removes it last.

use crate::fs;
use std::io::{self, ErrorKind};
use std::path::{Component, Path};
use std::sync::Arc;

/// Directories that belong to an owner for as long as its mark names it. Clones are cheap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ownership {
    mark: Arc<str>,
    owner: Arc<str>,
    dirs: Arc<[String]>,
}

impl Ownership {
    /// Returns the claim that `dirs` belong to `owner` while the file `mark` has exactly that text. Paths are absolute.
    pub fn new(mark: &str, owner: &str, dirs: &[&str]) -> Self {
        Self { mark: mark.into(), owner: owner.into(), dirs: dirs.iter().map(|dir| (*dir).to_owned()).collect() }
    }

    /// Checks that the absolute `path` is one of the directories or lies in one, and that the mark names the owner now.
    ///
    /// # Errors
    /// `PermissionDenied` with the reason, and errors of the file system.
    pub async fn prove(&self, path: &str) -> io::Result<()> {
        let refuse = |why: String| Err(io::Error::new(ErrorKind::PermissionDenied, format!("{path} is kept: {why}")));
        // Not by text, because `DIR/../other` begins with `DIR`.
        let is_within = |dir: &String| {
            let rest = Path::new(path).strip_prefix(dir);
            rest.is_ok_and(|rest| rest.components().all(|name| name != Component::ParentDir))
        };
        if !self.dirs.iter().any(is_within) {
            return refuse(format!("it is outside of {}", self.dirs.join(" and ")));
        }
        match fs::read_at(&self.mark, 0, self.owner.len() + 1).await {
            Ok(text) if text == self.owner.as_bytes() => Ok(()),
            Ok(_) => refuse(format!("{} names another owner than {:?}", self.mark, self.owner.trim())),
            Err(error) if error.kind() == ErrorKind::NotFound => {
                refuse(format!("{}, which names its owner, is missing", self.mark))
            }
            Err(error) => Err(error),
        }
    }
}
