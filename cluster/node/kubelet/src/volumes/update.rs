//! Changes the files of a volume in one step, as programs that watch them expect.
//!
//! ```text
//! VOLUME/key                                ──▶ ..data/key
//! VOLUME/..data                             ──▶ ..2026_01_31_10_00_00.123456789
//! VOLUME/..2026_01_31_10_00_00.123456789/key    the file
//! ```
//!
//! New files go into a new directory; then a rename replaces the link `..data`. Programs that have a file open keep the
//! old one.
//!
//! **Invariant:** wherever an update is interrupted, readers see all old files or all new ones, and the next update
//! completes it (`an_interrupted_update_is_completed`).

use super::payload::{File, Owner, Payload};
use api::Timestamp;
use std::collections::{BTreeMap, BTreeSet};

/// The link to the directory with the files.
pub(crate) const DATA: &str = "..data";
/// The new link, before it replaces that one.
const NEW_DATA: &str = "..data_tmp";

/// The current content of a volume's directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct VolumeContent {
    /// Target of `..data`.
    pub(crate) current: Option<String>,
    /// Files there, by path; `None` for one that could not be read.
    pub(crate) files: BTreeMap<String, Option<Vec<u8>>>,
    /// Links in the volume's own directory.
    pub(crate) links: BTreeSet<String>,
    /// Directories in the volume's own directory.
    pub(crate) folders: BTreeSet<String>,
}

/// One change of a volume. Paths are relative to its directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum VolumeChange {
    /// Create a directory.
    CreateDir { path: String, mode: u32, owner: Owner },
    /// Create a file.
    Write { path: String, file: File },
    /// Create a symbolic link.
    Link { path: String, target: String, owner: Owner },
    /// Replace one link by another.
    Rename { from: String, to: String },
    /// Remove a link.
    RemoveLink(String),
    /// Remove a directory with everything in it.
    RemoveDir(String),
}

/// Returns the changes, in order, that give the volume exactly the files of `payload`; none if it has them already.
pub(crate) fn update(held: &VolumeContent, payload: &Payload, now: Timestamp) -> Vec<VolumeChange> {
    let mut changes = Vec::new();
    if held.links.contains(NEW_DATA) {
        changes.push(VolumeChange::RemoveLink(NEW_DATA.to_owned()));
    }
    let current = match &held.current {
        Some(current) if holds(held, payload) => current.clone(),
        Some(_) | None => {
            let folder = folder_name(now);
            write(&mut changes, payload, &folder);
            folder
        }
    };
    let names = payload.names();
    for name in &names {
        if !held.links.contains(*name) {
            let target = format!("{DATA}/{name}");
            changes.push(VolumeChange::Link { path: (*name).to_owned(), target, owner: payload.owner() });
        }
    }
    let gone = held.links.iter().filter(|link| !link.starts_with("..") && !names.contains(link.as_str()));
    changes.extend(gone.map(|link| VolumeChange::RemoveLink(link.clone())));
    let old = held.folders.iter().filter(|folder| folder.starts_with("..") && **folder != current);
    changes.extend(old.map(|folder| VolumeChange::RemoveDir(folder.clone())));
    changes
}

fn holds(held: &VolumeContent, payload: &Payload) -> bool {
    let files = payload.files();
    let same = |path: &String, file: &File| held.files.get(path).is_some_and(|it| it.as_deref() == Some(&file.bytes));
    held.files.len() == files.len() && files.iter().all(|(path, file)| same(path, file))
}

/// Adds the changes that write all files into a new directory, and then make it the current one.
fn write(changes: &mut Vec<VolumeChange>, payload: &Payload, folder: &str) {
    let owner = payload.owner();
    let create = |path: String| VolumeChange::CreateDir { path, mode: payload.folder_mode(), owner };
    changes.push(create(folder.to_owned()));
    changes.extend(payload.folders().into_iter().map(|path| create(format!("{folder}/{path}"))));
    let files = payload.files().iter();
    changes
        .extend(files.map(|(path, file)| VolumeChange::Write { path: format!("{folder}/{path}"), file: file.clone() }));
    changes.push(VolumeChange::Link { path: NEW_DATA.to_owned(), target: folder.to_owned(), owner });
    changes.push(VolumeChange::Rename { from: NEW_DATA.to_owned(), to: DATA.to_owned() });
}

/// Returns a name that no earlier directory has, unless the clock was set back to this very nanosecond.
fn folder_name(now: Timestamp) -> String {
    let text = now.to_string();
    let seconds = text.chars().take("2026-01-31T10:00:00".len());
    let seconds: String = seconds.map(|it| if it.is_ascii_digit() { it } else { '_' }).collect();
    format!("..{seconds}.{:09}", now.as_nanosecond().rem_euclid(1_000_000_000))
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use expect_test::{Expect, expect};

    fn at(seconds: i64) -> Timestamp {
        Timestamp::new(1_769_853_600 + seconds, 7).unwrap()
    }

    /// Returns files that are given as words `path=content`.
    fn payload(words: &str) -> Payload {
        let mut payload = Payload::new(None);
        for (path, content) in words.split_whitespace().map(|word| word.split_once('=').unwrap()) {
            payload.put(path, Bytes::copy_from_slice(content.as_bytes()), 0o644, 0).unwrap();
        }
        payload
    }

    fn shown(change: &VolumeChange) -> String {
        match change {
            VolumeChange::CreateDir { path, mode, .. } => format!("mkdir {path} {mode:o}"),
            VolumeChange::Write { path, file } => format!("write {path} {:o} {:?}", file.mode, file.bytes),
            VolumeChange::Link { path, target, .. } => format!("link {path} -> {target}"),
            VolumeChange::Rename { from, to } => format!("rename {from} {to}"),
            VolumeChange::RemoveLink(path) => format!("unlink {path}"),
            VolumeChange::RemoveDir(path) => format!("rmdir {path}"),
        }
    }

    /// Applies a change to the test's data as a file system would.
    fn apply(
        held: &mut VolumeContent,
        trees: &mut BTreeMap<String, BTreeMap<String, Option<Vec<u8>>>>,
        change: &VolumeChange,
    ) {
        match change {
            VolumeChange::CreateDir { path, .. } => {
                if !path.contains('/') {
                    held.folders.insert(path.clone());
                    trees.insert(path.clone(), BTreeMap::new());
                }
            }
            VolumeChange::Write { path, file } => {
                let (folder, path) = path.split_once('/').unwrap();
                trees.get_mut(folder).unwrap().insert(path.to_owned(), Some(file.bytes.to_vec()));
            }
            VolumeChange::Link { path, target, .. } => {
                assert!(held.links.insert(path.clone()), "{path} is there");
                trees.insert(path.clone(), trees.get(target).cloned().unwrap_or_default());
                if path == NEW_DATA {
                    trees.insert("target".to_owned(), [(target.clone(), None)].into());
                }
            }
            VolumeChange::Rename { from, to } => {
                held.links.remove(from);
                held.links.insert(to.clone());
                held.current = trees["target"].keys().next().cloned();
                held.files = trees[from].clone();
            }
            VolumeChange::RemoveLink(path) => assert!(held.links.remove(path), "{path} is not there"),
            VolumeChange::RemoveDir(path) => assert!(held.folders.remove(path), "{path} is not there"),
        }
    }

    fn check(held: &mut VolumeContent, seconds: i64, words: &str, expect: Expect) {
        let changes = update(held, &payload(words), at(seconds));
        let mut trees = BTreeMap::new();
        changes.iter().for_each(|change| apply(held, &mut trees, change));
        expect.assert_eq(&changes.iter().map(shown).collect::<Vec<_>>().join("\n"));
        assert_eq!(update(held, &payload(words), at(seconds + 1)), [], "an update that is done is empty");
    }

    #[test]
    fn files_change_in_one_step() {
        let mut held = VolumeContent::default();
        check(
            &mut held,
            0,
            "a=1 b/c=2",
            expect![[r#"
                mkdir ..2026_01_31_10_00_00.000000007 755
                mkdir ..2026_01_31_10_00_00.000000007/b 755
                write ..2026_01_31_10_00_00.000000007/a 644 b"1"
                write ..2026_01_31_10_00_00.000000007/b/c 644 b"2"
                link ..data_tmp -> ..2026_01_31_10_00_00.000000007
                rename ..data_tmp ..data
                link a -> ..data/a
                link b -> ..data/b"#]],
        );
        check(&mut held, 5, "a=1 b/c=2", expect![""]);
        check(
            &mut held,
            10,
            "a=1 d=",
            expect![[r#"
                mkdir ..2026_01_31_10_00_10.000000007 755
                write ..2026_01_31_10_00_10.000000007/a 644 b"1"
                write ..2026_01_31_10_00_10.000000007/d 644 b""
                link ..data_tmp -> ..2026_01_31_10_00_10.000000007
                rename ..data_tmp ..data
                link d -> ..data/d
                unlink b
                rmdir ..2026_01_31_10_00_00.000000007"#]],
        );
        check(
            &mut held,
            20,
            "",
            expect![[r#"
                mkdir ..2026_01_31_10_00_20.000000007 755
                link ..data_tmp -> ..2026_01_31_10_00_20.000000007
                rename ..data_tmp ..data
                unlink a
                unlink d
                rmdir ..2026_01_31_10_00_10.000000007"#]],
        );
    }

    #[test]
    fn an_interrupted_update_is_completed() {
        let (old, new) = (payload("a=1 b=2"), payload("b=3 c=4"));
        let mut begun = VolumeContent::default();
        let mut trees = BTreeMap::new();
        update(&begun, &old, at(0)).iter().for_each(|change| apply(&mut begun, &mut trees, change));
        let all = update(&begun, &new, at(1));
        for cut in 0..=all.len() {
            let (mut held, mut trees) = (begun.clone(), trees.clone());
            all[..cut].iter().for_each(|change| apply(&mut held, &mut trees, change));
            assert!(holds(&held, &old) || holds(&held, &new), "after {cut} changes readers see a mixture");
            update(&held, &new, at(2)).iter().for_each(|change| apply(&mut held, &mut trees, change));
            assert!(holds(&held, &new));
            assert_eq!(held.links, ["..data", "b", "c"].map(str::to_owned).into());
            assert_eq!(held.folders.len(), 1);
        }
    }

    #[test]
    fn files_belong_to_the_group_of_the_pod() {
        let mut payload = Payload::new(Some(2000));
        payload.put("d/token", Bytes::new(), 0o600, 1000).unwrap();
        let changes = update(&VolumeContent::default(), &payload, at(0));
        let group = Owner { uid: 0, gid: 2000 };
        assert!(matches!(&changes[1], VolumeChange::CreateDir { mode: 0o2755, owner, .. } if *owner == group));
        let VolumeChange::Write { file, .. } = &changes[2] else { panic!("{changes:?}") };
        assert_eq!((file.mode, file.owner), (0o640, Owner { uid: 1000, gid: 2000 }));
    }
}
