//! The kernel's mounts, through system calls.

use super::{Bind, Mount, Mounts, Propagation, Tmpfs, parse};
use crate::{BoxFuture, blocking};
use rt::folder::Folder;
use rustix::fs::{AtFlags, CWD, StatVfsMountFlags, StatxAttributes, StatxFlags};
use rustix::io::Errno;
use rustix::mount::{MountFlags, MountPropagationFlags, UnmountFlags};
use std::ffi::CString;
use std::fs::File;
use std::io::{self, BufReader};
use std::path::Path;

/// The kernel's mounts.
pub struct Real;

impl Mounts for Real {
    fn mount_tmpfs<'a>(&'a self, target: &'a str, tmpfs: Tmpfs) -> BoxFuture<'a, io::Result<()>> {
        let target = target.to_owned();
        blocking("mount", move || {
            let size = tmpfs.size_bytes.map(|bytes| format!(",size={bytes}")).unwrap_or_default();
            let options = format!("mode={:o},gid={}{size}", tmpfs.mode, tmpfs.gid);
            let flags = MountFlags::NOSUID | MountFlags::NODEV;
            let mount = |options: CString| rustix::mount::mount("tmpfs", &target, "tmpfs", flags, options.as_c_str());
            // Secrets must not reach the disk as swapped memory. Kernels before 6.3 do not know the option.
            match mount(CString::new(format!("{options},noswap"))?) {
                Err(Errno::INVAL) => Ok(mount(CString::new(options)?)?),
                other => Ok(other?),
            }
        })
    }

    fn bind<'a>(&'a self, source: &'a str, target: &'a str, bind: &'a Bind) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let held = match bind.subpath.as_str() {
                "" => None,
                subpath => Some(Folder::open(source).await?.hold(subpath, bind.create).await?),
            };
            let (source, target, bind) = (source.to_owned(), target.to_owned(), bind.clone());
            // The thread owns the handle, so that its path stays valid even if this future is dropped.
            blocking("mount", move || mount(held.as_ref().map_or(&source, |held| &held.path), &target, &bind)).await
        })
    }

    fn unmount<'a>(&'a self, target: &'a Path, lazily: bool) -> BoxFuture<'a, io::Result<()>> {
        let target = target.to_owned();
        let how = if lazily { UnmountFlags::DETACH } else { UnmountFlags::empty() };
        blocking("unmount", move || Ok(rustix::mount::unmount(target, how | UnmountFlags::NOFOLLOW)?))
    }

    fn is_mounted<'a>(&'a self, target: &'a str) -> BoxFuture<'a, io::Result<bool>> {
        let target = target.to_owned();
        blocking("mounts", move || {
            let found = rustix::fs::statx(CWD, &target, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::empty())?;
            if found.stx_attributes_mask.contains(StatxAttributes::MOUNT_ROOT) {
                return Ok(found.stx_attributes.contains(StatxAttributes::MOUNT_ROOT));
            }
            // Linux before 5.8 does not report this attribute.
            let target = std::fs::canonicalize(&target)?;
            Ok(list()?.iter().any(|mount| mount.target == target))
        })
    }

    fn list(&self) -> BoxFuture<'_, io::Result<Vec<Mount>>> {
        blocking("mounts", list)
    }
}

pub(crate) fn list() -> io::Result<Vec<Mount>> {
    parse(BufReader::new(File::open("/proc/self/mountinfo")?))
}

fn mount(source: &str, target: &str, bind: &Bind) -> io::Result<()> {
    if bind.recursive {
        rustix::mount::mount_bind_recursive(source, target)?;
    } else {
        rustix::mount::mount_bind(source, target)?;
    }
    restrict(target, bind).inspect_err(|_| {
        // A mount without its restrictions would allow more than was asked for.
        let _ = rustix::mount::unmount(target, UnmountFlags::DETACH | UnmountFlags::NOFOLLOW);
    })
}

fn restrict(target: &str, bind: &Bind) -> io::Result<()> {
    let below = if bind.recursive { MountPropagationFlags::REC } else { MountPropagationFlags::empty() };
    let propagation = match bind.propagation {
        Propagation::Private => MountPropagationFlags::PRIVATE,
        Propagation::Slave => MountPropagationFlags::DOWNSTREAM,
        Propagation::Shared => MountPropagationFlags::SHARED,
    };
    rustix::mount::mount_change(target, propagation | below)?;
    if bind.read_only {
        // A remount clears every flag that it does not repeat.
        let kept = kept_flags(rustix::fs::statvfs(target)?.f_flag);
        rustix::mount::mount_remount(target, MountFlags::BIND | MountFlags::RDONLY | kept, "")?;
    }
    Ok(())
}

fn kept_flags(found: StatVfsMountFlags) -> MountFlags {
    let flags = [
        (StatVfsMountFlags::NOSUID, MountFlags::NOSUID),
        (StatVfsMountFlags::NODEV, MountFlags::NODEV),
        (StatVfsMountFlags::NOEXEC, MountFlags::NOEXEC),
        (StatVfsMountFlags::NOATIME, MountFlags::NOATIME),
        (StatVfsMountFlags::NODIRATIME, MountFlags::NODIRATIME),
        (StatVfsMountFlags::RELATIME, MountFlags::RELATIME),
    ];
    flags.into_iter().filter(|(set, _)| found.contains(*set)).map(|(_, flag)| flag).collect()
}
