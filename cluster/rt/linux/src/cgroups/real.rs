//! Groups as directories in the kernel's cgroup file systems.
//!
//! A container may create groups below its own, and name them and its interfaces with any bytes.

use super::files::{usage, writes};
use super::layout::CONTROLLERS;
use super::statistics::{self, Statistics};
use super::{Cgroups, Layout, Limits, Usage};
use crate::mounts::read_table;
use crate::{BoxFuture, blocking};
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

/// The kernel's groups.
pub struct Real;

impl Cgroups for Real {
    fn layout(&self) -> BoxFuture<'_, io::Result<Layout>> {
        blocking("cgroups", layout)
    }

    fn create<'a>(&'a self, path: &'a str) -> BoxFuture<'a, io::Result<()>> {
        let path = path.to_owned();
        blocking("create cgroup", move || {
            let layout = layout()?;
            for folder in layout.folders() {
                create(folder, normalize(&path)?, layout.unified.as_deref() == Some(folder), &layout)?;
            }
            Ok(())
        })
    }

    fn remove<'a>(&'a self, path: &'a str) -> BoxFuture<'a, io::Result<()>> {
        let path = path.to_owned();
        blocking("remove cgroup", move || {
            let layout = layout()?;
            let path = normalize(&path)?;
            if path.is_empty() {
                return Err(io::Error::new(ErrorKind::InvalidInput, "cannot remove the root cgroup"));
            }
            layout.removal_order().into_iter().try_for_each(|folder| remove(format!("{folder}{path}").as_ref()))
        })
    }

    fn limit<'a>(&'a self, path: &'a str, limits: Limits) -> BoxFuture<'a, io::Result<()>> {
        let path = path.to_owned();
        blocking("limit cgroup", move || {
            let layout = layout()?;
            for write in writes(&limits, &layout) {
                let file = format!("{}{}/{}", layout.place(write.controller).1, normalize(&path)?, write.file);
                let mut options = fs::OpenOptions::new();
                let mut opened = options.write(true).open(&file).map_err(|error| with_path(&error, &file))?;
                io::Write::write_all(&mut opened, write.value.as_bytes()).map_err(|error| with_path(&error, &file))?;
            }
            Ok(())
        })
    }

    fn usage<'a>(&'a self, path: &'a str) -> BoxFuture<'a, io::Result<Usage>> {
        let path = path.to_owned();
        blocking("cgroup usage", move || {
            let layout = layout()?;
            let at =
                |controller: &str| Ok::<_, io::Error>(format!("{}{}", layout.place(controller).1, normalize(&path)?));
            fs::metadata(at("memory")?)?;
            Ok(usage(&layout, |controller, file| {
                let folder = at(controller).unwrap_or_default();
                read(format!("{folder}/{file}"))
            }))
        })
    }

    fn statistics_below<'a>(&'a self, path: &'a str) -> BoxFuture<'a, io::Result<BTreeMap<String, Statistics>>> {
        let path = path.to_owned();
        blocking("cgroup statistics", move || {
            let layout = layout()?;
            let (root, mut groups) = (layout.place("memory").1, BTreeMap::new());
            for folder in child_groups(format!("{root}{}", normalize(&path)?).as_ref())? {
                // A group whose name is not UTF-8 was not created by the runtime.
                let Some(group) = folder.to_str().map(|folder| &folder[root.len()..]) else { continue };
                let own = |controller: &str, file: &str| read(format!("{}{group}/{file}", layout.place(controller).1));
                groups
                    .insert(group.to_owned(), statistics::parse(&layout, &own, &|file| read(format!("/proc/{file}"))));
            }
            Ok(groups)
        })
    }

    fn processes<'a>(&'a self, path: &'a str) -> BoxFuture<'a, io::Result<Vec<u32>>> {
        let path = path.to_owned();
        blocking("cgroup processes", move || {
            let layout = layout()?;
            let mut found = Vec::new();
            let top = PathBuf::from(format!("{}{}", layout.place("memory").1, normalize(&path)?));
            fs::metadata(&top)?;
            let mut left = vec![top];
            while let Some(folder) = left.pop() {
                // A threaded group cannot list processes, but its parent does. A group may also be gone by now.
                match fs::read_to_string(folder.join("cgroup.procs")) {
                    Ok(text) => found.extend(text.lines().filter_map(|line| line.parse::<u32>().ok())),
                    Err(error) if matches!(error.kind(), ErrorKind::Unsupported | ErrorKind::NotFound) => {}
                    Err(error) => return Err(error),
                }
                match child_groups(&folder) {
                    Err(error) if error.kind() == ErrorKind::NotFound => {}
                    child_groups => left.extend(child_groups?),
                }
            }
            found.sort_unstable();
            found.dedup();
            Ok(found)
        })
    }
}

/// Finds the layout once: it stays the same as long as the machine runs, and a node with a hundred pods has a thousand
/// mounts to read.
fn layout() -> io::Result<Layout> {
    static LAYOUT: OnceLock<Layout> = OnceLock::new();
    if let Some(layout) = LAYOUT.get() {
        return Ok(layout.clone());
    }
    let layout = find_layout()?;
    Ok(LAYOUT.get_or_init(|| layout).clone())
}

fn find_layout() -> io::Result<Layout> {
    let layout = Layout::find(&read_table()?, |root| read(format!("{root}/cgroup.controllers")));
    match layout.missing() {
        None => Ok(layout),
        Some(missing) => {
            let text = format!("pods need the cgroup controller {missing:?}, which this kernel does not have");
            Err(io::Error::new(ErrorKind::Unsupported, text))
        }
    }
}

/// Returns `path` without a trailing slash. Rejects paths that could escape the root. The root itself is `/`.
fn normalize(path: &str) -> io::Result<&str> {
    if !path.starts_with('/') || path.split('/').any(|part| matches!(part, "." | "..")) {
        return Err(io::Error::new(ErrorKind::InvalidInput, format!("{path:?} does not name a cgroup")));
    }
    Ok(path.trim_end_matches('/'))
}

fn create(root: &str, path: &str, unified: bool, layout: &Layout) -> io::Result<()> {
    let mut at = root.to_owned();
    for part in path.split('/').filter(|part| !part.is_empty()) {
        if unified {
            // In version 2 a group has only the controllers that its parent enables.
            let ours = CONTROLLERS.iter().filter(|it| layout.place(it).0);
            let wanted: Vec<String> = ours.map(|controller| format!("+{controller}")).collect();
            fs::write(format!("{at}/cgroup.subtree_control"), wanted.join(" "))
                .map_err(|error| with_path(&error, &at))?;
        }
        at = format!("{at}/{part}");
        match fs::create_dir(&at) {
            Err(error) if error.kind() != ErrorKind::AlreadyExists => return Err(with_path(&error, &at)),
            _ => {}
        }
    }
    Ok(())
}

/// Removes a group, descendants first. The kernel removes a group's files with it.
fn remove(folder: &Path) -> io::Result<()> {
    let child_groups = match child_groups(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        child_groups => child_groups?,
    };
    child_groups.iter().try_for_each(|folder| remove(folder))?;
    match fs::remove_dir(folder) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(with_path(&error, folder)),
        _ => Ok(()),
    }
}

fn child_groups(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut folders = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_type()?.is_dir() {
            folders.push(entry.path());
        }
    }
    folders.sort();
    Ok(folders)
}

/// Returns the content of a kernel file, or an empty string if it cannot be read.
fn read(file: impl AsRef<Path>) -> String {
    String::from_utf8_lossy(&fs::read(file).unwrap_or_default()).into_owned()
}

/// Adds the path to an error's message and keeps its kind.
fn with_path(error: &io::Error, path: impl AsRef<Path>) -> io::Error {
    io::Error::new(error.kind(), format!("{}: {error}", path.as_ref().display()))
}
