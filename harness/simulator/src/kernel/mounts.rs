//! Simulated mounts, kept as a list.

use super::{Agent, EBUSY, EINVAL, ENOTDIR, EXDEV, errno};
use linux::mounts::{Bind, Mount, Mounts, Tmpfs};
use rt::fs::{self, Kind, Shown};
use rt::task::BoxFuture;
use std::io;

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
            if bind.subpath.starts_with('/') || bind.subpath.split('/').any(|part| part == "..") {
                return errno(EXDEV);
            }
            let shown = if bind.subpath.is_empty() { source.to_owned() } else { format!("{source}/{}", bind.subpath) };
            if let Some(mode) = bind.create.filter(|_| !bind.subpath.is_empty())
                && fs::metadata(&shown).await.is_err()
            {
                fs::create_dir_all(&shown, mode).await?;
            }
            let is_dir = async |path: &str| Ok::<_, io::Error>(fs::metadata(path).await?.kind == Kind::Dir);
            if is_dir(&shown).await? != is_dir(target).await? {
                return errno(ENOTDIR);
            }
            fs::simulate_mount(Shown::Path(shown.clone()), target).await?;
            let options = if bind.read_only { vec!["ro".to_owned()] } else { Vec::new() };
            self.add(target, &shown, "disk", source, options, Vec::new());
            Ok(())
        })
    }

    fn unmount<'a>(&'a self, target: &'a str, lazily: bool) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            for mount in self.to_unmount(target, lazily)? {
                // The list follows the files in the same step, so that neither an error nor a kill makes them disagree.
                fs::simulate_unmount(&mount.target).await?;
                self.state().mounts.retain(|other| other.id != mount.id);
            }
            Ok(())
        })
    }

    fn is_mounted<'a>(&'a self, target: &'a str) -> BoxFuture<'a, io::Result<bool>> {
        Box::pin(async move {
            fs::metadata(target).await?;
            Ok(self.state().mounts.iter().any(|mount| mount.target == target))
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
        let Some(last) = state.mounts.iter().rposition(|mount| mount.target == target) else {
            return errno(EINVAL);
        };
        let is_below = |mount: &Mount| mount.target.strip_prefix(target).is_some_and(|rest| rest.starts_with('/'));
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
        let (root, target) = (root.to_owned(), target.to_owned());
        state.mounts.push(Mount { id, parent: 0, root, target, options, kind, source, super_options });
    }
}
