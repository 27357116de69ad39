//! Detection of the version of cgroups that a machine uses.
//!
//! A controller is in only one hierarchy, whatever else is mounted: many systems have an empty v2 hierarchy next to v1.

use crate::mounts::Mount;
use std::collections::BTreeMap;

/// Controllers that limit and measure pods.
pub(super) const CONTROLLERS: [&str; 3] = ["cpu", "memory", "pids"];
/// Controller that measures CPU time in version 1.
pub(super) const ACCOUNTING: &str = "cpuacct";

/// Controller that measures disks in version 1. The runtime creates its groups.
pub(super) const BLOCK_IO: &str = "blkio";

/// Directory in which runtimes look for hierarchies.
const ROOT: &str = "/sys/fs/cgroup";

/// The version of cgroups that limits pods.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    /// Version 1, possibly with a version 2 beside it that limits nothing.
    V1,
    /// Some controllers in version 1, others in version 2.
    Hybrid,
    V2,
}

/// The directories where controllers are mounted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layout {
    /// Mount point of the version 2 hierarchy, if it is mounted.
    pub unified: Option<String>,
    /// Mount point of each version 1 controller.
    pub separate: BTreeMap<String, String>,
    /// Controllers in version 2.
    pub controllers: Vec<String>,
    /// Mount points of all hierarchies. The runtime creates a pod's group in each.
    pub hierarchies: Vec<String>,
}

impl Layout {
    /// Finds the hierarchies among all mounts. `controllers` gets the root directory of version 2 and returns the
    /// content of its `cgroup.controllers`, or an empty string if it cannot be read.
    pub fn find(mounts: &[Mount], controllers: impl FnOnce(&str) -> String) -> Layout {
        let mut layout = Layout::default();
        for mount in mounts {
            let Some(target) = mount.target.to_str() else { continue };
            if matches!(mount.kind.as_str(), "cgroup" | "cgroup2") && target.starts_with(ROOT) {
                layout.hierarchies.push(target.to_owned());
            }
            match mount.kind.as_str() {
                // In a container, the same path shows only the container's own part of the tree.
                "cgroup2" if layout.unified.is_none() => layout.unified = Some(target.to_owned()),
                "cgroup" => {
                    for option in &mount.super_options {
                        if option == ACCOUNTING || option == BLOCK_IO || CONTROLLERS.contains(&option.as_str()) {
                            layout.separate.entry(option.clone()).or_insert_with(|| target.to_owned());
                        }
                    }
                }
                _ => {}
            }
        }
        let found = layout.unified.as_deref().map(controllers).unwrap_or_default();
        layout.controllers = found.split_whitespace().map(str::to_owned).collect();
        layout
    }

    /// Returns the version that limits pods.
    pub fn version(&self) -> Version {
        let unified = CONTROLLERS.iter().filter(|it| !self.separate.contains_key(**it)).count();
        match unified {
            0 => Version::V1,
            all if all == CONTROLLERS.len() => Version::V2,
            _ => Version::Hybrid,
        }
    }

    /// Returns a controller that pods need and that the machine lacks, if there is one.
    pub fn missing(&self) -> Option<&'static str> {
        let known = |it: &str| self.separate.contains_key(it) || self.controllers.iter().any(|found| found == it);
        CONTROLLERS.into_iter().find(|it| !known(it))
    }

    /// Returns whether `controller` is in version 2, and the directory of its hierarchy.
    pub(super) fn place(&self, controller: &str) -> (bool, &str) {
        match (self.separate.get(controller), &self.unified) {
            (Some(folder), _) => (false, folder),
            (None, Some(folder)) => (true, folder),
            (None, None) => (false, ""),
        }
    }

    /// Returns the directories of all hierarchies from which a pod's group is removed. Those of [`Self::folders`] come
    /// last, because only a group that is left in them is found and removed again.
    pub(super) fn removal_order(&self) -> Vec<&str> {
        let own = self.folders();
        let others = self.hierarchies.iter().map(String::as_str).filter(|it| !own.contains(it));
        others.chain(own.iter().copied()).collect()
    }

    /// Returns the distinct directories of all hierarchies in which pods have groups.
    pub(super) fn folders(&self) -> Vec<&str> {
        let mut folders: Vec<&str> = CONTROLLERS.iter().map(|it| self.place(it).1).collect();
        folders.extend(self.separate.get(ACCOUNTING).map(String::as_str));
        folders.sort_unstable();
        folders.dedup();
        folders
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mounts::parse;

    fn check(mounts: &str, controllers: &str, version: Version, missing: Option<&str>, folders: &[&str]) {
        let layout = Layout::find(&parse(mounts.as_bytes()).unwrap(), |_| controllers.to_owned());
        assert_eq!((layout.version(), layout.missing(), layout.folders()), (version, missing, folders.to_vec()));
    }

    const SEPARATE: &str = "33 32 0:30 / /cg/cpu,cpuacct rw - cgroup cgroup rw,cpu,cpuacct\n\
                            36 32 0:33 / /cg/memory rw - cgroup cgroup rw,memory\n\
                            40 32 0:37 / /cg/pids rw - cgroup cgroup rw,pids\n\
                            41 32 0:38 / /cg/systemd rw - cgroup cgroup rw,name=systemd\n";
    const UNIFIED: &str = "42 32 0:39 / /cg/unified rw - cgroup2 cgroup2 rw\n";

    #[test]
    fn an_empty_version_2_beside_version_1_does_not_count() {
        let folders = ["/cg/cpu,cpuacct", "/cg/memory", "/cg/pids"];
        check(SEPARATE, "", Version::V1, None, &folders);
        check(&format!("{SEPARATE}{UNIFIED}"), "hugetlb\n", Version::V1, None, &folders);
    }

    #[test]
    fn unified_and_hybrid_layouts_are_detected() {
        check(UNIFIED, "cpuset cpu io memory pids", Version::V2, None, &["/cg/unified"]);
        let part = "40 32 0:37 / /cg/pids rw - cgroup cgroup rw,pids\n";
        check(&format!("{UNIFIED}{part}"), "cpu memory", Version::Hybrid, None, &["/cg/pids", "/cg/unified"]);
    }

    #[test]
    fn a_group_is_also_removed_from_hierarchies_that_only_the_runtime_uses() {
        let mounts = format!("{SEPARATE}{UNIFIED}").replace("/cg", ROOT);
        let layout = Layout::find(&parse(mounts.as_bytes()).unwrap(), |_| String::new());
        let expected = ["systemd", "unified", "cpu,cpuacct", "memory", "pids"].map(|name| format!("{ROOT}/{name}"));
        assert_eq!(layout.removal_order(), expected);
    }

    #[test]
    fn a_missing_controller_is_named() {
        check(UNIFIED, "cpu pids", Version::V2, Some("memory"), &["/cg/unified"]);
        check("", "", Version::V2, Some("cpu"), &[""]);
    }
}
