//! Commands for systemd: slices for pods, and the longest delay of a shutdown.

use crate::runtime::Resources;
use linux::cgroups::Bound;
use linux::processes::Program;

/// Returns the commands that create a slice with these limits, in order. systemd calls the root `-.slice`, and creates
/// the slices in between by itself.
pub fn start_slice(slice: &str, resources: &Resources, pids: Option<Bound>) -> [Program; 2] {
    let Resources { cpu_shares, cpu_quota_us, cpu_period_us, memory_limit_bytes, .. } = resources;
    let shares = u64::try_from(*cpu_shares).unwrap_or(0);
    let mut set = vec![
        "set-property".to_owned(),
        // Pods do not survive a reboot, and neither do their slices.
        "--runtime".to_owned(),
        slice.to_owned(),
        format!("CPUWeight={}", linux::cgroups::weight_of_shares(shares)),
        match memory_limit_bytes {
            0 => "MemoryMax=infinity".to_owned(),
            bytes => format!("MemoryMax={bytes}"),
        },
    ];
    // In whole percent of a core, rounded up so that no container gets less than it may have. An empty value removes
    // the limit.
    let rounded = cpu_quota_us.saturating_mul(100).saturating_add(cpu_period_us - 1);
    let percent = rounded.checked_div(*cpu_period_us).filter(|percent| *percent > 0);
    set.push(percent.map_or("CPUQuota=".to_owned(), |percent| format!("CPUQuota={percent}%")));
    set.extend(pids.map(|pids| match pids {
        Bound::Unlimited => "TasksMax=infinity".to_owned(),
        Bound::Max(tasks) => format!("TasksMax={tasks}"),
    }));
    [
        Program { name: "systemctl".to_owned(), arguments: set, ..Program::default() },
        program("systemctl", &["start", slice]),
    ]
}

/// Returns the commands that remove a slice, and then the files in which systemd keeps its limits.
pub fn stop_slice(slice: &str) -> [Program; 2] {
    [program("systemctl", &["stop", slice]), program("systemctl", &["--no-reload", "revert", slice])]
}

/// Returns the command that reads the longest delay of a shutdown.
pub fn read_delay() -> Program {
    let (service, object) = ("org.freedesktop.login1", "/org/freedesktop/login1");
    program("busctl", &["get-property", service, object, "org.freedesktop.login1.Manager", "InhibitDelayMaxUSec"])
}

/// Parses the output, such as `t 5000000`. Returns seconds.
pub fn delay_s(output: &[u8]) -> Option<u64> {
    let output = std::str::from_utf8(output).ok()?;
    output.trim().strip_prefix("t ")?.parse::<u64>().ok().map(|microseconds| microseconds / 1_000_000)
}

/// Returns the settings of systemd's login service that allow this delay of a shutdown.
pub fn delay_settings(seconds: u64) -> String {
    format!("# Gives pods time to terminate before the machine shuts down.\n[Login]\nInhibitDelayMaxSec={seconds}\n")
}

/// Returns the command that applies these settings.
pub fn reload_settings() -> Program {
    program("systemctl", &["kill", "--signal=HUP", "systemd-logind.service"])
}

/// Returns the command that delays shutdowns while it runs. It exits together with the process `pid`.
pub fn inhibit(pid: u32) -> Program {
    let pid = format!("--pid={pid}");
    let lock = ["--what=shutdown", "--mode=delay", "--who=kubelet", "--why=Pods must be terminated first"];
    // This part only waits for that process to exit.
    let wait = ["tail", &pid, "--follow", "/dev/null"];
    program("systemd-inhibit", &[&lock[..], &wait[..]].concat())
}

fn program(name: &str, arguments: &[&str]) -> Program {
    let arguments = arguments.iter().map(|it| (*it).to_owned()).collect();
    Program { name: name.to_owned(), arguments, ..Program::default() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(program: &Program) -> String {
        format!("{} {}", program.name, program.arguments.join(" "))
    }

    #[test]
    fn a_slice_gets_its_limits_before_it_starts() {
        let mut resources = Resources { cpu_shares: 1024, ..Resources::default() };
        let [set, start] = start_slice("kubepods-pod1.slice", &resources, None);
        assert_eq!(
            shown(&set),
            "systemctl set-property --runtime kubepods-pod1.slice CPUWeight=39 MemoryMax=infinity CPUQuota="
        );
        assert_eq!(shown(&start), "systemctl start kubepods-pod1.slice");
        (resources.cpu_quota_us, resources.cpu_period_us, resources.memory_limit_bytes) = (150_000, 100_000, 4096);
        assert!(shown(&start_slice("a.slice", &resources, None)[0]).ends_with("MemoryMax=4096 CPUQuota=150%"));
        resources.cpu_quota_us = 12_500;
        assert!(shown(&start_slice("a.slice", &resources, None)[0]).ends_with("CPUQuota=13%"));
        assert!(shown(&start_slice("a.slice", &resources, Some(Bound::Max(9)))[0]).ends_with(" TasksMax=9"));
    }

    #[test]
    fn the_delay_is_read_as_busctl_prints_it() {
        assert_eq!(delay_s(b"t 5000000\n"), Some(5));
        assert_eq!(delay_s(b"Failed to get property\n"), None);
    }
}
