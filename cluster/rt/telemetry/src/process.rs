//! The metrics that every Kubernetes component has: its process, its version and its health checks.

use crate::{Kind, Text};

/// Maximum size of a file in `/proc`. `/proc/stat` grows with the number of processors.
const MAX_BYTES: usize = 1 << 20;
/// `USER_HZ`, the unit of times in `/proc` on all supported architectures.
const TICKS_PER_SECOND: f64 = 100.0;

/// Adds `process_*`, and the losses of the log. Omits values that the system does not provide.
pub async fn write(text: &mut Text) {
    let (stat, status) = (read("/proc/self/stat").await, read("/proc/self/status").await);
    if let Some((cpu, started)) = times(&stat, &read("/proc/stat").await) {
        text.counter("process_cpu_seconds_total", "CPU time of the process.", cpu);
        text.gauge("process_start_time_seconds", "Start of the process, in seconds since 1970.", started);
    }
    for (field, name, help) in [
        ("VmRSS:", "process_resident_memory_bytes", "Memory that the process has in RAM."),
        ("VmSize:", "process_virtual_memory_bytes", "Address space of the process."),
    ] {
        if let Some(kibibytes) = number_after(&status, field) {
            text.gauge(name, help, kibibytes * 1024.0);
        }
    }
    if let Ok(files) = rt::fs::read_dir("/proc/self/fd").await {
        text.gauge("process_open_fds", "Open file descriptors.", files.len());
    }
    if let Some(limit) = number_after(&read("/proc/self/limits").await, "Max open files") {
        text.gauge("process_max_fds", "Limit of open file descriptors.", limit);
    }
    let help = "Log lines that were dropped because standard error did not accept them in time.";
    text.counter("seaworthy_log_lines_dropped_total", help, rt::log::dropped());
}

/// Adds `kubernetes_build_info` for a version such as `v1.35.0`.
pub fn write_version(text: &mut Text, version: &str) {
    let numbers = ["major", "minor"].into_iter().zip(version.trim_start_matches('v').split('.'));
    let labels: Vec<_> = [("git_version", version)].into_iter().chain(numbers).collect();
    text.family("kubernetes_build_info", Kind::Gauge, "The version of Kubernetes that is served.").sample(&labels, 1);
}

/// Returns `/metrics/slis` for checks, each with its endpoint, name and result.
pub fn health(checks: &[(&str, &str, bool)]) -> String {
    let mut text = Text::default();
    let mut family = text.family("kubernetes_healthcheck", Kind::Gauge, "1 if the health check passes.");
    for &(endpoint, name, passes) in checks {
        family.sample(&[("name", name), ("type", endpoint)], u8::from(passes));
    }
    text.finish()
}

async fn read(path: &str) -> String {
    String::from_utf8_lossy(&rt::fs::read(path, MAX_BYTES).await.unwrap_or_default()).into_owned()
}

/// Returns the CPU time and the start time in seconds. Fields are numbered as in proc_pid_stat(5).
fn times(process: &str, system: &str) -> Option<(f64, f64)> {
    let (_, after_name) = process.rsplit_once(')')?;
    let field = |number: usize| after_name.split_whitespace().nth(number - 3)?.parse::<f64>().ok();
    Some(((field(14)? + field(15)?) / TICKS_PER_SECOND, number_after(system, "btime")? + field(22)? / TICKS_PER_SECOND))
}

fn number_after(text: &str, prefix: &str) -> Option<f64> {
    text.lines().find_map(|line| line.strip_prefix(prefix))?.split_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_parsed_after_any_process_name() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194304 81 0 0 0 200 50 9 9 20 0 1 0 1250 2990080 224";
        assert_eq!(times(stat, "cpu 1 2\nbtime 1000\n"), Some((2.5, 1012.5)));
        assert_eq!(times("", ""), None);
    }
}
