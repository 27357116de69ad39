//! The container runtimes of a trial's nodes, and what depends on them: the cluster's size and the required programs.

use crate::process::Error;
use record::Cluster;
use serde::{Deserialize, Serialize};
use std::path::{Path, PathBuf};

/// The container runtime of the nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Runtime {
    /// Simulated containers in the memory of the agents.
    #[default]
    Hollow,
    /// Real containers, with a containerd per node.
    Containerd,
}

/// Size and workload of a hollow cluster: the most that two cores can run in unoptimised builds.
const HOLLOW: Cluster = Cluster {
    nodes: 5,
    zones: 1,
    apps: 6,
    pods: 24,
    writes_per_ks: 1_000,
    calls_per_s: 0,
    extensions_permille: 0,
    fast_failover: false,
    size: record::Size::USUAL,
};

/// Size and workload of a cluster with real containers. A pod is five processes, and starting it takes half a second of
/// a core; so there are half as many pods, and users change a third as much.
const REAL: Cluster = Cluster {
    nodes: 3,
    zones: 1,
    apps: 4,
    pods: 12,
    writes_per_ks: 300,
    calls_per_s: 0,
    extensions_permille: 0,
    fast_failover: false,
    size: record::Size::USUAL,
};

/// Debian's static busybox, from which the container images are made.
pub(crate) const BUSYBOX: &str = "/bin/busybox";

/// Programs that a node with real containers runs, and their Debian packages.
const PROGRAMS: [(&str, &str); 4] =
    [("containerd", "containerd"), ("runc", "runc"), ("iptables", "iptables"), ("tar", "tar")];

/// Possible paths of one CNI plug-in, whose presence implies that of the others.
pub(crate) const PLUGINS: [&str; 4] =
    ["/usr/lib/cni/ptp", "/opt/cni/bin/ptp", "/usr/libexec/cni/ptp", "/usr/local/libexec/cni/ptp"];

/// Directories of system programs. They need not be in `PATH`.
const SYSTEM: &str = "/usr/local/sbin:/usr/sbin:/sbin";

impl Runtime {
    /// All runtimes.
    pub const ALL: [Runtime; 2] = [Runtime::Hollow, Runtime::Containerd];

    /// Returns the runtime's name on command lines, as `seaworthy agent --runtime` takes it.
    pub fn name(self) -> &'static str {
        match self {
            Runtime::Hollow => "hollow",
            Runtime::Containerd => "containerd",
        }
    }

    /// Returns the size of the cluster and its workload.
    pub(crate) fn cluster(self) -> Cluster {
        match self {
            Runtime::Hollow => HOLLOW,
            Runtime::Containerd => REAL,
        }
    }

    /// Returns the cluster with this number of nodes, and at most the default number of pods per node.
    pub(crate) fn cluster_of(self, nodes: u32) -> Cluster {
        let usual = self.cluster();
        Cluster { nodes, pods: usual.pods * nodes.min(usual.nodes) / usual.nodes, ..usual }
    }

    /// Returns the programs that remote hosts need, with their Debian packages.
    ///
    /// # Errors
    /// Fails if this machine cannot make the images.
    pub(crate) fn remote_programs(self) -> Result<Vec<(String, String)>, Error> {
        if self == Runtime::Hollow {
            return Ok(Vec::new());
        }
        if !is_static(Path::new(BUSYBOX)) {
            return Err(Error::Needs("images are made on this machine: apt-get install busybox-static".to_owned()));
        }
        let programs = PROGRAMS.into_iter().chain([(PLUGINS[0], "containernetworking-plugins")]);
        Ok(programs.map(|(program, package)| (program.to_owned(), package.to_owned())).collect())
    }

    /// Checks that this machine has everything that a trial needs. Changes nothing.
    ///
    /// # Errors
    /// Fails with one sentence that says what is missing and how to install it.
    pub fn check(self) -> Result<(), Error> {
        if self == Runtime::Hollow {
            return Ok(());
        }
        if !rustix::process::geteuid().is_root() {
            return Err(Error::Needs("real containers need root: run the same command as root".to_owned()));
        }
        let missing = missing(|path| path.exists(), is_static(Path::new(BUSYBOX)));
        if missing.is_empty() {
            return Ok(());
        }
        let packages = missing.join(" ");
        Err(Error::Needs(format!(
            "real containers need more programs; on Debian and Ubuntu: apt-get install {packages}"
        )))
    }
}

/// Returns the packages of the missing programs.
fn missing(exists: impl Fn(&Path) -> bool, has_busybox: bool) -> Vec<&'static str> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let folders: Vec<PathBuf> = std::env::split_paths(&path).chain(std::env::split_paths(SYSTEM)).collect();
    let is_there = |program: &str| folders.iter().any(|directory| exists(&directory.join(program)));
    let mut missing: Vec<&str> =
        PROGRAMS.into_iter().filter(|(program, _)| !is_there(program)).map(|(_, package)| package).collect();
    if !PLUGINS.iter().any(|plugin| exists(Path::new(plugin))) {
        missing.push("containernetworking-plugins");
    }
    if !has_busybox {
        missing.push("busybox-static");
    }
    missing
}

/// Returns whether a program is statically linked, so that an image needs no libraries: it names no dynamic loader.
fn is_static(program: &Path) -> bool {
    std::fs::read(program)
        .is_ok_and(|bytes| !bytes.windows(LOADER.len()).take(LOADER_SEARCH_BYTES).any(|it| it == LOADER))
}

/// Part of the path of every dynamic loader, which a program names within its first [`LOADER_SEARCH_BYTES`] bytes.
const LOADER: &[u8] = b"/ld-linux";
const LOADER_SEARCH_BYTES: usize = 4096;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn missing_programs_are_named_by_package() {
        assert_eq!(missing(|_| true, true), [""; 0]);
        let all = ["containerd", "runc", "iptables", "tar", "containernetworking-plugins", "busybox-static"];
        assert_eq!(missing(|_| false, false), all);
        assert_eq!(missing(|path| !path.ends_with("runc"), true), ["runc"]);
    }

    #[test]
    fn a_program_with_libraries_is_not_static() {
        // The test's own program is linked dynamically.
        assert!(!is_static(&std::env::current_exe().unwrap()));
        assert!(!is_static(Path::new("/nowhere")));
    }
}
