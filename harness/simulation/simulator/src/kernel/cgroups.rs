//! Simulated control groups by path, as in version 2.

use super::{Agent, EBUSY, EINVAL, ENOENT, Group, State, errno};
use linux::cgroups::{Bound, Cgroups, Layout, Limits, Usage};
use rt::task::BoxFuture;
use std::io;

/// Lengths of a period that the kernel accepts, in microseconds.
const PERIODS_US: std::ops::RangeInclusive<u64> = 1_000..=1_000_000;

impl Cgroups for Agent {
    fn layout(&self) -> BoxFuture<'_, io::Result<Layout>> {
        let controllers = ["cpu", "memory", "pids"].map(str::to_owned).to_vec();
        let layout = Layout { unified: Some("/sys/fs/cgroup".to_owned()), controllers, ..Layout::default() };
        Box::pin(async move { Ok(layout) })
    }

    fn create<'a>(&'a self, path: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let mut state = self.state();
            let ends = path.match_indices('/').map(|(at, _)| at).skip(1).chain([path.len()]);
            for end in ends {
                state.groups.entry(path[..end].to_owned()).or_default();
            }
            Ok(())
        })
    }

    fn remove<'a>(&'a self, path: &'a str) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let mut state = self.state();
            if path == "/" {
                return errno(EINVAL);
            }
            if state.below(path).any(|(_, group)| !group.processes.is_empty()) {
                return errno(EBUSY);
            }
            let removed: Vec<String> = state.below(path).map(|(path, _)| path.clone()).collect();
            for path in removed {
                state.groups.remove(&path);
            }
            Ok(())
        })
    }

    fn limit<'a>(&'a self, path: &'a str, limits: Limits) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let mut state = self.state();
            let Some(group) = state.groups.get_mut(path) else {
                return errno(ENOENT);
            };
            if limits.cpu_quota.is_some_and(|quota| !PERIODS_US.contains(&quota.period_us)) {
                return errno(EINVAL);
            }
            if matches!(limits.memory_bytes, Some(Bound::Max(bytes)) if bytes < group.usage.memory_bytes) {
                return errno(EBUSY);
            }
            let before = group.limits;
            group.limits = Limits {
                cpu_shares: limits.cpu_shares.or(before.cpu_shares),
                cpu_quota: limits.cpu_quota.or(before.cpu_quota),
                memory_bytes: limits.memory_bytes.or(before.memory_bytes),
                pids: limits.pids.or(before.pids),
            };
            Ok(())
        })
    }

    fn usage<'a>(&'a self, path: &'a str) -> BoxFuture<'a, io::Result<Usage>> {
        Box::pin(async move {
            let state = self.state();
            if !state.groups.contains_key(path) {
                return errno(ENOENT);
            }
            Ok(state.below(path).fold(Usage::default(), |sum, (_, Group { usage, processes, .. })| Usage {
                cpu_ns: sum.cpu_ns + usage.cpu_ns,
                memory_bytes: sum.memory_bytes + usage.memory_bytes,
                working_set_bytes: sum.working_set_bytes + usage.working_set_bytes,
                rss_bytes: sum.rss_bytes + usage.rss_bytes,
                pids: sum.pids + processes.len() as u64,
                oom_kills: sum.oom_kills + usage.oom_kills,
            }))
        })
    }

    fn processes<'a>(&'a self, path: &'a str) -> BoxFuture<'a, io::Result<Vec<u32>>> {
        Box::pin(async move {
            let state = self.state();
            if !state.groups.contains_key(path) {
                return errno(ENOENT);
            }
            let mut found: Vec<u32> =
                state.below(path).flat_map(|(_, group)| group.processes.iter().copied()).collect();
            found.sort_unstable();
            Ok(found)
        })
    }
}

impl State {
    /// Returns a group and those below it.
    fn below(&self, path: &str) -> impl Iterator<Item = (&String, &Group)> {
        let inside = format!("{}/", path.trim_end_matches('/'));
        self.groups.iter().filter(move |(found, _)| **found == path || found.starts_with(&inside))
    }
}
