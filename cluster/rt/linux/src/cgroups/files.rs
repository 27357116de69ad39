//! The files and values for limits and usage in both versions of cgroups.

use super::layout::ACCOUNTING;
use super::{Bound, Layout, Limits, Usage};

/// Minimum and maximum of `cpu.shares` in version 1.
const SHARES: (u64, u64) = (2, 262_144);
/// Minimum and maximum of `cpu.weight` in version 2.
const WEIGHTS: (u64, u64) = (1, 10_000);

/// A value for a file of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Write {
    pub(super) controller: &'static str,
    pub(super) file: &'static str,
    pub(super) value: String,
}

/// Returns the writes that set `limits`, in the required order.
pub(super) fn writes(limits: &Limits, layout: &Layout) -> Vec<Write> {
    let is_unified = |controller| layout.place(controller).0;
    let mut writes = Vec::new();
    let mut write = |controller, file, value| writes.push(Write { controller, file, value });
    if let Some(shares) = limits.cpu_shares {
        if is_unified("cpu") {
            write("cpu", "cpu.weight", weight_of_shares(shares).to_string());
        } else {
            write("cpu", "cpu.shares", shares.to_string());
        }
    }
    if let Some(quota) = limits.cpu_quota {
        if is_unified("cpu") {
            write("cpu", "cpu.max", format!("{} {}", shown(quota.time_us, "max"), quota.period_us));
        } else {
            write("cpu", "cpu.cfs_period_us", quota.period_us.to_string());
            write("cpu", "cpu.cfs_quota_us", shown(quota.time_us, "-1"));
        }
    }
    if let Some(bytes) = limits.memory_bytes {
        if is_unified("memory") {
            write("memory", "memory.max", shown(bytes, "max"));
        } else {
            write("memory", "memory.limit_in_bytes", shown(bytes, "-1"));
        }
    }
    if let Some(pids) = limits.pids {
        write("pids", "pids.max", shown(pids, "max"));
    }
    writes
}

fn shown(bound: Bound, unlimited: &str) -> String {
    match bound {
        Bound::Unlimited => unlimited.to_owned(),
        Bound::Max(value) => value.to_string(),
    }
}

/// Converts shares of version 1 to a weight of version 2. Like the kubelet's, and unlike that of runc for containers,
/// the conversion is linear, so that pods get CPU time in proportion to their requests.
pub fn weight_of_shares(shares: u64) -> u64 {
    WEIGHTS.0 + (shares.clamp(SHARES.0, SHARES.1) - SHARES.0) * (WEIGHTS.1 - WEIGHTS.0) / (SHARES.1 - SHARES.0)
}

/// Calculates a group's usage. `read` returns the content of a controller's file, or an empty string if there is none:
/// the root group has fewer files.
pub(super) fn usage(layout: &Layout, read: impl Fn(&str, &str) -> String) -> Usage {
    let is_unified = |controller| layout.place(controller).0;
    let number = |controller, file| read(controller, file).trim().parse().unwrap_or(0);
    let cpu_ns = if layout.separate.contains_key(ACCOUNTING) {
        number(ACCOUNTING, "cpuacct.usage")
    } else {
        value(&read("cpu", "cpu.stat"), "usage_usec").saturating_mul(1000)
    };
    let stat = read("memory", "memory.stat");
    let (memory_bytes, inactive, rss_bytes, oom_kills) = if is_unified("memory") {
        let events = read("memory", "memory.events");
        let names = (value(&stat, "inactive_file"), value(&stat, "anon"), value(&events, "oom_kill"));
        (number("memory", "memory.current"), names.0, names.1, names.2)
    } else {
        let control = read("memory", "memory.oom_control");
        let names = (value(&stat, "total_inactive_file"), value(&stat, "total_rss"), value(&control, "oom_kill"));
        (number("memory", "memory.usage_in_bytes"), names.0, names.1, names.2)
    };
    let working_set_bytes = memory_bytes.saturating_sub(inactive);
    let pids = number("pids", "pids.current");
    Usage { cpu_ns, memory_bytes, working_set_bytes, rss_bytes, pids, oom_kills }
}

/// Returns the value of `name` in a text with a name and a number on each line, or 0 if the name is missing.
fn value(text: &str, name: &str) -> u64 {
    entry(text, name).unwrap_or(0)
}

/// Returns the number that follows `name` on a line.
pub(super) fn entry(text: &str, name: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '))?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::super::Quota;
    use super::*;

    fn v1() -> Layout {
        let separate = ["cpu", "cpuacct", "memory", "pids"].map(|name| (name.to_owned(), format!("/cg/{name}")));
        Layout { separate: separate.into(), ..Layout::default() }
    }

    fn v2() -> Layout {
        Layout { unified: Some("/cg".into()), ..Layout::default() }
    }

    fn shown(limits: Limits, layout: &Layout) -> String {
        let lines = writes(&limits, layout).into_iter().map(|it| format!("{}={}", it.file, it.value));
        lines.collect::<Vec<_>>().join("; ")
    }

    #[test]
    fn shares_become_the_weights_that_the_kubelet_gives() {
        // Those of 8 and 64 CPUs are from kubernetes/kubernetes#139807 and #139790.
        let weights = [0, 2, 8 << 10, 64 << 10, 262_144, u64::MAX].map(weight_of_shares);
        assert_eq!(weights, [1, 1, 313, 2500, 10_000, 10_000]);
    }

    #[test]
    fn limits_use_different_files_in_each_version() {
        let quota = Some(Quota { time_us: Bound::Max(50_000), period_us: 100_000 });
        let some = Limits {
            cpu_shares: Some(1024),
            cpu_quota: quota,
            memory_bytes: Some(Bound::Max(7)),
            pids: Some(Bound::Max(9)),
        };
        assert_eq!(
            shown(some, &v1()),
            "cpu.shares=1024; cpu.cfs_period_us=100000; cpu.cfs_quota_us=50000; memory.limit_in_bytes=7; pids.max=9"
        );
        assert_eq!(shown(some, &v2()), "cpu.weight=39; cpu.max=50000 100000; memory.max=7; pids.max=9");
        let quota = Some(Quota { time_us: Bound::Unlimited, period_us: 100_000 });
        let none = Some(Bound::Unlimited);
        let unlimited = Limits { cpu_shares: None, cpu_quota: quota, memory_bytes: none, pids: none };
        assert_eq!(
            shown(unlimited, &v1()),
            "cpu.cfs_period_us=100000; cpu.cfs_quota_us=-1; memory.limit_in_bytes=-1; pids.max=max"
        );
        assert_eq!(shown(unlimited, &v2()), "cpu.max=max 100000; memory.max=max; pids.max=max");
        assert_eq!(shown(Limits::default(), &v2()), "");
    }

    #[test]
    fn usage_is_read_from_the_files_of_each_version() {
        let expected =
            Usage { cpu_ns: 5000, memory_bytes: 100, working_set_bytes: 70, rss_bytes: 60, pids: 3, oom_kills: 2 };
        let found = usage(&v1(), |_, file| {
            let content = match file {
                "cpuacct.usage" => "5000\n",
                "memory.usage_in_bytes" => "100\n",
                "memory.stat" => "rss 1\ninactive_file 2\ntotal_rss 60\ntotal_inactive_file 30\n",
                "memory.oom_control" => "oom_kill_disable 0\nunder_oom 0\noom_kill 2\n",
                "pids.current" => "3\n",
                other => panic!("{other}"),
            };
            content.to_owned()
        });
        assert_eq!(found, expected);
        let found = usage(&v2(), |_, file| {
            let content = match file {
                "cpu.stat" => "usage_usec 5\nuser_usec 4\n",
                "memory.current" => "100\n",
                "memory.stat" => "anon 60\ninactive_file 30\n",
                "memory.events" => "oom 4\noom_kill 2\n",
                "pids.current" => "3\n",
                other => panic!("{other}"),
            };
            content.to_owned()
        });
        assert_eq!(found, expected);
        assert_eq!(usage(&v2(), |_, _| String::new()), Usage::default());
    }
}
