//! Mounts NFS exports with the node's `mount` program.

use super::apply::PARENT_MODE;
use api::core::v1::{NFSVolumeSource, PersistentVolumeSpec};
use linux::Linux;
use linux::processes::Program;
use rt::fs;
use std::io;
use std::time::Duration;

/// Timeout of a mount. `mount.nfs` itself gives up after two minutes.
const MOUNT_TIMEOUT: Duration = Duration::from_secs(130);

/// A directory on an NFS server, and the options for mounting it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Export {
    pub(super) source: NFSVolumeSource,
    pub(super) options: Vec<String>,
}

impl Export {
    /// Returns the export of a PersistentVolume.
    pub(super) fn of(spec: &PersistentVolumeSpec) -> Option<Self> {
        Some(Self { source: spec.nfs.clone()?, options: spec.mount_options.clone().unwrap_or_default() })
    }

    /// Returns the export as `mount` names it.
    pub(super) fn name(&self) -> String {
        let NFSVolumeSource { server, path, .. } = &self.source;
        if server.parse::<std::net::Ipv6Addr>().is_ok() {
            format!("[{server}]:{path}")
        } else {
            format!("{server}:{path}")
        }
    }

    /// Returns the arguments of `mount`.
    fn arguments(&self, target: &str) -> Vec<String> {
        let options =
            self.options.iter().map(String::as_str).chain((self.source.read_only == Some(true)).then_some("ro"));
        let options = options.collect::<Vec<_>>().join(",");
        let mut arguments = vec!["-t".to_owned(), "nfs".to_owned()];
        if !options.is_empty() {
            arguments.extend(["-o".to_owned(), options]);
        }
        // A user chooses the server's name, which must not be taken for an option.
        arguments.extend(["--".to_owned(), self.name(), target.to_owned()]);
        arguments
    }

    /// Mounts the export at `target`, unless something is mounted there.
    pub(super) async fn mount(&self, linux: &Linux, target: &str) -> io::Result<()> {
        if self.source.server.starts_with('-') {
            return Err(io::Error::other(format!("{:?} is not the name of a server", self.source.server)));
        }
        fs::create_dir_all(target, PARENT_MODE).await?;
        if linux.mounts.is_mounted(target).await? {
            return Ok(());
        }
        let program = Program { name: "mount".to_owned(), arguments: self.arguments(target), ..Program::default() };
        linux
            .processes
            .run(&program, &[], rt::knobs::timer("NFS mount timeout", MOUNT_TIMEOUT))
            .await?
            .success("mount failed")
            .map(drop)
    }

    /// Returns the parent export, or `None` if the last component of the path is not `volume`.
    fn parent(&self, volume: &str) -> Option<Self> {
        let path = self.source.path.strip_suffix(volume)?.strip_suffix('/')?;
        let path = if path.is_empty() { "/" } else { path }.to_owned();
        let source = NFSVolumeSource { path, read_only: None, server: self.source.server.clone() };
        Some(Self { source, options: self.options.clone() })
    }

    /// Runs `work` while the parent of a provisioned volume is mounted at `scratch`.
    pub(super) async fn with_parent<T>(
        &self,
        linux: &Linux,
        scratch: &str,
        volume: &str,
        work: impl Future<Output = T>,
    ) -> io::Result<T> {
        let foreign = || io::Error::other(format!("{} is not the directory of {volume}", self.source.path));
        self.parent(volume).ok_or_else(foreign)?.mount(linux, scratch).await?;
        let done = work.await;
        linux.mounts.unmount(scratch.as_ref(), false).await?;
        fs::remove_dir(scratch).await.map(|()| done)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn export(server: &str, path: &str) -> Export {
        let source = NFSVolumeSource { server: server.to_owned(), path: path.to_owned(), read_only: Some(true) };
        Export { source, options: vec!["hard".to_owned()] }
    }

    #[test]
    fn an_export_is_mounted_with_its_options() {
        assert_eq!(export("fd00::1", "/a").arguments("/t").join(" "), "-t nfs -o hard,ro -- [fd00::1]:/a /t");
    }

    #[test]
    fn only_a_directory_named_after_its_volume_is_provisioned() {
        let parent = |path: &str| export("s", path).parent("pvc-1").map(|parent| parent.source.path);
        assert_eq!(["/a/pvc-1", "/pvc-1"].map(parent), [Some("/a".to_owned()), Some("/".to_owned())]);
        assert_eq!(["/a", "/a/my-pvc-1"].map(parent), [None, None]);
    }
}
