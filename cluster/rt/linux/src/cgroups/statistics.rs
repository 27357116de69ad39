//! Parses the detailed counters of a group, for monitoring. Does no I/O.

use super::files::{entry, usage};
use super::layout::BLOCK_IO;
use super::{Layout, Usage};
use std::collections::BTreeMap;

/// Version 1 shows a number near 2^63 for memory without a limit.
const UNLIMITED_BYTES: u64 = 1 << 62;

/// The counters and limits of a group. A counter that the kernel does not keep is `None`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Statistics {
    pub usage: Usage,
    /// `None` without a CPU limit.
    pub throttling: Option<Throttling>,
    pub cache_bytes: Option<u64>,
    pub swap_bytes: Option<u64>,
    pub memory_limit_bytes: Option<u64>,
    /// Block devices by path, or by `MAJOR:MINOR` if their name is unknown.
    pub disks: BTreeMap<String, DiskIo>,
    /// The interfaces in the network namespace of the group's own processes, by name.
    pub interfaces: BTreeMap<String, Interface>,
}

/// A CPU limit and its effect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Throttling {
    pub quota_us: u64,
    pub period_us: u64,
    /// Periods in which the group wanted to run.
    pub periods: u64,
    pub throttled_periods: u64,
    pub throttled_ns: u64,
}

/// A group's requests to a block device.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskIo {
    pub reads: u64,
    pub writes: u64,
    pub read_bytes: u64,
    pub written_bytes: u64,
}

/// The counters of a network interface.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Interface {
    pub received: Traffic,
    pub transmitted: Traffic,
}

/// The traffic in one direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    pub bytes: u64,
    pub packets: u64,
    pub errors: u64,
    pub dropped: u64,
}

/// Returns the content of a group's file by controller and name; empty if there is none.
type Read<'a> = &'a dyn Fn(&str, &str) -> String;

/// Parses the files of a group. `read_proc` returns a file below `/proc`.
pub(super) fn parse(layout: &Layout, read: Read<'_>, read_proc: &dyn Fn(&str) -> String) -> Statistics {
    let number = |file| read("memory", file).trim().parse::<u64>().ok();
    let stat = read("memory", "memory.stat");
    let (cache_bytes, swap_bytes, limit) = if layout.place("memory").0 {
        (entry(&stat, "file"), number("memory.swap.current"), number("memory.max"))
    } else {
        (entry(&stat, "total_cache"), entry(&stat, "total_swap"), number("memory.limit_in_bytes"))
    };
    let network = read("memory", "cgroup.procs").lines().next().map(|pid| read_proc(&format!("{pid}/net/dev")));
    let disks = if layout.place(BLOCK_IO).0 { disks_v2(read) } else { disks_v1(read) };
    let used = disks.into_iter().filter(|(_, io)| *io != DiskIo::default());
    Statistics {
        usage: usage(layout, read),
        throttling: throttling(layout, read),
        cache_bytes,
        swap_bytes,
        memory_limit_bytes: limit.filter(|bytes| *bytes < UNLIMITED_BYTES),
        disks: used.map(|(numbers, io)| (device(&read_proc("partitions"), &numbers).unwrap_or(numbers), io)).collect(),
        interfaces: network.unwrap_or_default().lines().filter_map(interface).collect(),
    }
}

fn throttling(layout: &Layout, read: Read<'_>) -> Option<Throttling> {
    let stat = read("cpu", "cpu.stat");
    let (limit, throttled_ns) = if layout.place("cpu").0 {
        (read("cpu", "cpu.max"), entry(&stat, "throttled_usec")?.saturating_mul(1000))
    } else {
        (read("cpu", "cpu.cfs_quota_us") + &read("cpu", "cpu.cfs_period_us"), entry(&stat, "throttled_time")?)
    };
    // Without a limit, the quota is `max` or -1.
    let [quota_us, period_us] = numbers(&limit)?;
    let (periods, throttled_periods) = (entry(&stat, "nr_periods")?, entry(&stat, "nr_throttled")?);
    Some(Throttling { quota_us, period_us, periods, throttled_periods, throttled_ns })
}

fn disks_v2(read: Read<'_>) -> BTreeMap<String, DiskIo> {
    let disk = |line: &str| {
        let (device, fields) = line.split_once(' ')?;
        let field = |key: &str| fields.split(' ').find_map(|field| field.strip_prefix(key)?.parse::<u64>().ok());
        let (read_bytes, written_bytes) = (field("rbytes=")?, field("wbytes=")?);
        Some((device.to_owned(), DiskIo { reads: field("rios=")?, writes: field("wios=")?, read_bytes, written_bytes }))
    };
    read(BLOCK_IO, "io.stat").lines().filter_map(disk).collect()
}

fn disks_v1(read: Read<'_>) -> BTreeMap<String, DiskIo> {
    let requests = read(BLOCK_IO, "blkio.throttle.io_serviced_recursive");
    let bytes = read(BLOCK_IO, "blkio.throttle.io_service_bytes_recursive");
    let disk = |line: &str| {
        let (device, _) = line.split_once(" Read ")?;
        let both = |text: &str| entry(text, &format!("{device} Read")).zip(entry(text, &format!("{device} Write")));
        let ((reads, writes), (read_bytes, written_bytes)) = (both(&requests)?, both(&bytes)?);
        Some((device.to_owned(), DiskIo { reads, writes, read_bytes, written_bytes }))
    };
    requests.lines().filter_map(disk).collect()
}

fn device(partitions: &str, numbers: &str) -> Option<String> {
    let line = partitions.lines().find(|line| line.split_whitespace().take(2).eq(numbers.split(':')))?;
    Some(format!("/dev/{}", line.split_whitespace().last()?))
}

/// Parses a line of `/proc/PID/net/dev`. Like cAdvisor, skips loopback and the host's ends of other pods' links.
fn interface(line: &str) -> Option<(String, Interface)> {
    let (name, counters) = line.trim_start().split_once(':')?;
    let all: [u64; 16] = numbers(counters)?;
    let traffic =
        |at: usize| Traffic { bytes: all[at], packets: all[at + 1], errors: all[at + 2], dropped: all[at + 3] };
    let interface = Interface { received: traffic(0), transmitted: traffic(8) };
    (name != "lo" && !name.starts_with("veth")).then(|| (name.to_owned(), interface))
}

fn numbers<const N: usize>(text: &str) -> Option<[u64; N]> {
    text.split_whitespace().map(|number| number.parse().ok()).collect::<Option<Vec<u64>>>()?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(separate: &[&str], files: &[(&str, &str)]) -> Statistics {
        let shared = [
            ("cgroup.procs", "7\n8\n"),
            ("partitions", "major minor  #blocks  name\n\n 259  0  99 nvme0n1\n 259  1  9 nvme0n1p1\n"),
            (
                "7/net/dev",
                " face |bytes\n lo: 9 9 0 0 0 0 0 0 9 9 0 0 0 0 0 0\n eth0:1 2 3 4 0 0 0 0 5 6 7 8 0 0 0 0\n",
            ),
        ];
        let read = |name: &str| files.iter().chain(&shared).find(|it| it.0 == name).map_or("", |it| it.1).to_owned();
        let separate = separate.iter().map(|name| ((*name).to_owned(), String::new())).collect();
        parse(&Layout { unified: Some(String::new()), separate, ..Layout::default() }, &|_, name| read(name), &read)
    }

    #[test]
    fn both_versions_give_the_same_statistics() {
        let v1 = [
            ("cpu.stat", "nr_periods 10\nnr_throttled 4\nthrottled_time 3000\n"),
            ("cpu.cfs_period_us", "100000\n"),
            ("memory.stat", "cache 1\ntotal_cache 11\ntotal_swapcached 1\ntotal_swap 12\n"),
            ("memory.limit_in_bytes", "9223372036854771712\n"),
            ("blkio.throttle.io_serviced_recursive", "259:0 Read 1\n259:0 Write 2\n259:0 Total 3\nTotal 3\n"),
            ("blkio.throttle.io_service_bytes_recursive", "259:0 Read 30\n259:0 Write 40\nTotal 70\n"),
        ];
        let v2 = [
            ("cpu.stat", "nr_periods 10\nnr_throttled 4\nthrottled_usec 3\n"),
            ("memory.stat", "file_mapped 1\nfile 11\n"),
            ("memory.swap.current", "12\n"),
            ("memory.max", "max\n"),
            ("io.stat", "7:0 \n259:0 rbytes=30 wbytes=40 rios=1 wios=2 dbytes=0 dios=0\n"),
        ];
        let traffic = |bytes| Traffic { bytes, packets: bytes + 1, errors: bytes + 2, dropped: bytes + 3 };
        let limited =
            Throttling { quota_us: 20_000, period_us: 100_000, periods: 10, throttled_periods: 4, throttled_ns: 3000 };
        for (quota, max, throttling) in [("20000\n", "20000 100000\n", Some(limited)), ("-1\n", "max 100000\n", None)] {
            let expected = Statistics {
                throttling,
                cache_bytes: Some(11),
                swap_bytes: Some(12),
                disks: [("/dev/nvme0n1".to_owned(), DiskIo { reads: 1, writes: 2, read_bytes: 30, written_bytes: 40 })]
                    .into(),
                interfaces: [("eth0".to_owned(), Interface { received: traffic(1), transmitted: traffic(5) })].into(),
                ..Statistics::default()
            };
            assert_eq!(
                check(&["cpu", "memory", "blkio"], &[&v1[..], &[("cpu.cfs_quota_us", quota)]].concat()),
                expected
            );
            assert_eq!(check(&[], &[&v2[..], &[("cpu.max", max)]].concat()), expected);
        }
    }
}
