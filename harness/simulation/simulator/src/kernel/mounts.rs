//! Simulated mounts, kept as a list.

use super::{Agent, EBUSY, EINVAL, ENOTDIR, errno};
use linux::mounts::{Bind, Mount, Mounts, Tmpfs};
use rt::folder::Folder;
use rt::fs::{self, Kind, Shown};
use rt::task::BoxFuture;
use std::io;
use std::path::Path;

impl Mounts for Agent {
    fn mount_tmpfs<'a>(&'a self, target: &'a str, tmpfs: Tmpfs) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            if fs::metadata(target).await?.kind != Kind::Dir {
                return errno(ENOTDIR);
            }
            fs::simulate_mount(Shown::Empty { mode: tmpfs.mode, gid: tmpfs.gid }, target).await?;
            let size = tmpfs.size_bytes.map(|bytes| format!("size={bytes}"));
            let options = [format!("mode={:o}", tmpfs.mode), format!("gid={}", tmpfs.gid)].into_iter().chain(size);
            self.add(target, "/", "tmpfs", "tmpfs", Vec::new(), options.collect());
            Ok(())
        })
    }

    fn bind<'a>(&'a self, source: &'a str, target: &'a str, bind: &'a Bind) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let is_dir = async |path: &str| Ok::<_, io::Error>(fs::metadata(path).await?.kind == Kind::Dir);
            let (shown, path, shows_dir) = if bind.subpath.is_empty() {
                (source.to_owned(), source.to_owned(), is_dir(source).await?)
            } else {
                let held = Folder::open(source).await?.hold(&bind.subpath, bind.create).await?;
                (format!("{source}/{}", bind.subpath), held.path, held.kind == Kind::Dir)
            };
            if shows_dir != is_dir(target).await? {
                return errno(ENOTDIR);
            }
            fs::simulate_mount(Shown::Path(path), target).await?;
            let options = if bind.read_only { vec!["ro".to_owned()] } else { Vec::new() };
            self.add(target, &shown, "disk", source, options, Vec::new());
            Ok(())
        })
    }

    fn unmount<'a>(&'a self, target: &'a Path, lazily: bool) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            for mount in self.to_unmount(&target.to_string_lossy(), lazily)? {
                // The list and the files are updated in one step, so that neither an error nor a kill makes them
                // disagree.
                fs::simulate_unmount(&mount.target.to_string_lossy()).await?;
                self.state().mounts.retain(|other| other.id != mount.id);
            }
            Ok(())
        })
    }

    fn is_mounted<'a>(&'a self, target: &'a str) -> BoxFuture<'a, io::Result<bool>> {
        Box::pin(async move {
            fs::metadata(target).await?;
            Ok(self.state().mounts.iter().any(|mount| mount.target == Path::new(target)))
        })
    }

    fn list(&self) -> BoxFuture<'_, io::Result<Vec<Mount>>> {
        Box::pin(async move { Ok(self.state().mounts.clone()) })
    }
}

impl Agent {
    /// Returns the last mount at `target` and those below it, the innermost first.
    fn to_unmount(&self, target: &str, lazily: bool) -> io::Result<Vec<Mount>> {
        let state = self.state();
        let Some(last) = state.mounts.iter().rposition(|mount| mount.target == Path::new(target)) else {
            return errno(EINVAL);
        };
        let is_below = |mount: &Mount| mount.target.parent().is_some_and(|parent| parent.starts_with(target));
        if !lazily && (state.busy.contains(target) || state.mounts.iter().any(is_below)) {
            return errno(EBUSY);
        }
        let below = state.mounts.iter().rev().filter(|mount| is_below(mount));
        Ok(below.chain([&state.mounts[last]]).cloned().collect())
    }

    fn add(
        &self,
        target: &str,
        root: &str,
        kind: &str,
        source: &str,
        options: Vec<String>,
        super_options: Vec<String>,
    ) {
        let mut state = self.state();
        state.last += 1;
        let (id, kind, source) = (state.last, kind.to_owned(), source.to_owned());
        let (root, target) = (root.into(), target.into());
        state.mounts.push(Mount { id, parent: 0, root, target, options, kind, source, super_options });
    }
}
