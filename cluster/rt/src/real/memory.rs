//! The memory that a process may use, from the kernel's files.

use crate::process::MemoryLimit;
use std::path::Path;

/// Returns the lowest of the machine's memory, the limits of the process's cgroups, and its `own` resource limit.
/// `read` returns the content of a file.
pub(super) fn limit(own: Option<u64>, read: &dyn Fn(&Path) -> Option<String>) -> Option<MemoryLimit> {
    // A resource limit also counts what the allocator has only reserved, which is up to as much again.
    let own = (own.map(|bytes| bytes / 2), "half of its resource limit");
    let limits = [(machine(read), "the machine"), (cgroups(read), "its cgroup"), own];
    limits
        .into_iter()
        .filter_map(|(bytes, source)| Some(MemoryLimit { bytes: bytes?, source }))
        .min_by_key(|it| it.bytes)
}

fn machine(read: &dyn Fn(&Path) -> Option<String>) -> Option<u64> {
    let facts = read(Path::new("/proc/meminfo"))?;
    let total = facts.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    total.split_whitespace().next()?.parse::<u64>().ok()?.checked_mul(1024)
}

/// A limit applies to all cgroups below it, so the ancestors count too.
fn cgroups(read: &dyn Fn(&Path) -> Option<String>) -> Option<u64> {
    let memberships = read(Path::new("/proc/self/cgroup"))?;
    let of_line = |line: &str| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let (root, files) = match controllers {
            "" => ("/sys/fs/cgroup", &["memory.max", "memory.high"][..]),
            _ if controllers.split(',').any(|it| it == "memory") => {
                ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"][..])
            }
            _ => return None,
        };
        let groups = Path::new(path.trim_start_matches('/')).ancestors().map(|group| Path::new(root).join(group));
        let paths = groups.flat_map(|group| files.iter().map(move |file| group.join(file)));
        paths.filter_map(|path| read(&path)?.trim().parse::<u64>().ok()).min()
    };
    memberships.lines().filter_map(of_line).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(own: Option<u64>, files: &[(&str, &str)]) -> (u64, &'static str) {
        let machine = [("/proc/meminfo", "MemTotal:        8000 kB\nMemFree: 1 kB\n")];
        let read =
            |path: &Path| machine.iter().chain(files).find(|it| Path::new(it.0) == path).map(|it| it.1.to_owned());
        limit(own, &read).map(|it| (it.bytes, it.source)).unwrap()
    }

    #[test]
    fn the_lowest_limit_counts() {
        assert_eq!(check(None, &[]), (8_192_000, "the machine"));
        let version_2 = [
            ("/proc/self/cgroup", "0::/system.slice/seaworthy.service\n"),
            ("/sys/fs/cgroup/system.slice/seaworthy.service/memory.max", "max\n"),
            ("/sys/fs/cgroup/system.slice/memory.high", "5000\n"),
        ];
        assert_eq!(check(None, &version_2), (5000, "its cgroup"));
        assert_eq!(check(Some(4000), &version_2), (2000, "half of its resource limit"));
        // A container sees its own cgroup at the root, under the host's name for it.
        let version_1 = [
            ("/proc/self/cgroup", "5:cpu,cpuacct:/a\n4:memory:/docker/1f\n"),
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "3000\n"),
        ];
        assert_eq!(check(None, &version_1), (3000, "its cgroup"));
    }
}
