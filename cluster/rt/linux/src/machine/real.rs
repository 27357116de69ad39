//! Facts from `/proc`, `/sys` and `/etc`.

use super::{Facts, Load, Machine};
use crate::{BoxFuture, blocking};
use std::fs;
use std::io;

/// The machine that this process runs on.
pub struct Real;

impl Machine for Real {
    fn facts(&self) -> BoxFuture<'_, io::Result<Facts>> {
        blocking("facts", || {
            let memory = fs::read_to_string("/proc/meminfo")?;
            let system = rustix::system::uname();
            Ok(Facts {
                cores: cores(&fs::read_to_string("/sys/devices/system/cpu/online")?),
                memory_bytes: meminfo(&memory, "MemTotal"),
                swap_bytes: meminfo(&memory, "SwapTotal"),
                page_bytes: rustix::param::page_size() as u64,
                // Each thread takes a PID, and the limit on threads may be lower than that on PIDs.
                pids_max: number("/proc/sys/kernel/pid_max").min(number("/proc/sys/kernel/threads-max")),
                kernel: system.release().to_string_lossy().into_owned(),
                os_image: os_image(&text("/etc/os-release")),
                architecture: architecture(&system.machine().to_string_lossy()).to_owned(),
                hostname: system.nodename().to_string_lossy().into_owned(),
                machine_id: text("/etc/machine-id"),
                system_uuid: text("/sys/class/dmi/id/product_uuid"),
                boot_id: rt::boot_id(),
            })
        })
    }

    fn load(&self) -> BoxFuture<'_, io::Result<Load>> {
        blocking("load", || {
            let available_bytes = meminfo(&fs::read_to_string("/proc/meminfo")?, "MemAvailable");
            Ok(Load { available_bytes, pids: tasks(&fs::read_to_string("/proc/loadavg")?) })
        })
    }
}

fn text(path: &str) -> String {
    fs::read_to_string(path).unwrap_or_default().trim().to_owned()
}

/// Reads a limit, or returns the maximum if there is none to read.
fn number(path: &str) -> u64 {
    text(path).parse().unwrap_or(u64::MAX)
}

/// Counts the processors in a list such as `0-3,8`.
fn cores(list: &str) -> u32 {
    let range = |part: &str| {
        let (first, last) = part.split_once('-').unwrap_or((part, part));
        Some(last.parse::<u32>().ok()?.checked_sub(first.parse().ok()?)? + 1)
    };
    list.trim().split(',').filter_map(range).sum()
}

/// Returns a value of `/proc/meminfo` in bytes.
fn meminfo(text: &str, name: &str) -> u64 {
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    let kibibytes = value.and_then(|value| value.trim().strip_suffix("kB")?.trim().parse::<u64>().ok());
    kibibytes.unwrap_or(0) * 1024
}

/// Returns the number of tasks, which follows the slash in `0.20 0.18 0.12 1/80 11206`.
fn tasks(loadavg: &str) -> u64 {
    let counts = loadavg.split(' ').nth(3).and_then(|counts| counts.split_once('/'));
    counts.and_then(|(_, all)| all.parse().ok()).unwrap_or(0)
}

/// Returns the distribution's human-readable name; see os-release(5).
fn os_image(release: &str) -> String {
    let value = release.lines().find_map(|line| line.strip_prefix("PRETTY_NAME="));
    value.unwrap_or("Linux").trim_matches(['"', '\'']).to_owned()
}

fn architecture(machine: &str) -> &str {
    match machine {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        "i386" | "i586" | "i686" => "386",
        other if other.starts_with("arm") => "arm",
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processors_are_counted_from_ranges() {
        assert_eq!(["0\n", "0-1", "0-3,8,10-11"].map(cores), [1, 2, 7]);
        assert_eq!(cores(""), 0);
    }

    #[test]
    fn memory_and_tasks_are_found() {
        let text = "MemTotal:       1000 kB\nMemFree:  5 kB\nMemAvailable:   10 kB\nHugePages_Total:       3\n";
        assert_eq!(
            (meminfo(text, "MemTotal"), meminfo(text, "MemAvailable"), meminfo(text, "Mem")),
            (1_024_000, 10_240, 0)
        );
        assert_eq!(tasks("0.20 0.18 0.12 1/80 11206\n"), 80);
    }

    #[test]
    fn names_match_those_in_the_api() {
        assert_eq!(
            os_image("NAME=Debian\nPRETTY_NAME=\"Debian GNU/Linux 12 (bookworm)\"\n"),
            "Debian GNU/Linux 12 (bookworm)"
        );
        assert_eq!(os_image(""), "Linux");
        assert_eq!(["x86_64", "aarch64", "armv7l", "riscv64"].map(architecture), ["amd64", "arm64", "arm", "riscv64"]);
    }

    #[test]
    fn this_machine_has_memory_and_a_kernel() {
        let (facts, load) = rt::task::block_on(async { (Real.facts().await.unwrap(), Real.load().await.unwrap()) });
        assert!(
            facts.cores > 0 && facts.pids_max > 100 && facts.page_bytes >= 4096 && !facts.kernel.is_empty(),
            "{facts:?}"
        );
        assert!(load.available_bytes <= facts.memory_bytes && load.pids > 0, "{load:?}");
    }
}
