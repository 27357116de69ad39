//! `/metrics/cadvisor`: the usage of containers, with cAdvisor's names and labels.

use super::metrics::{seconds, started};
use super::usage::{ContainerUsage, Measured, PodUsage};
use crate::resources::Capacity;
use api::ObjectExt;
use linux::cgroups::{DiskIo, Interface, Statistics};
use telemetry::Kind::{self, Counter, Gauge};
use telemetry::Text;

/// A metric: its name after `container_`, type, help, and value if it is known.
type Row<T> = (&'static str, Kind, &'static str, fn(&T) -> Option<f64>);
/// A counter of a device: its name after `container_`, help and value.
type DeviceRow<T> = (&'static str, &'static str, fn(&T) -> u64);
type Labels<'a> = Vec<(&'a str, &'a str)>;

const FROM_RUNTIME: &[Row<ContainerUsage>] = &[
    ("fs_usage_bytes", Gauge, "Size of the writable layer.", |it| Some(it.layer_bytes as f64)),
    ("last_seen", Gauge, "Time of the measurement.", |it| Some(seconds(it.usage.at_unix_ns).floor())),
    ("memory_rss", Gauge, "Bytes of anonymous memory.", |it| Some(it.usage.rss_bytes as f64)),
    ("memory_usage_bytes", Gauge, "Memory, including caches.", |it| Some(it.usage.usage_bytes as f64)),
    ("memory_working_set_bytes", Gauge, "Memory in active use.", |it| Some(it.usage.working_set_bytes as f64)),
    ("start_time_seconds", Gauge, "Start, in seconds since 1970.", |it| Some(started(it))),
];

const FROM_CGROUP: &[Row<Statistics>] = &[
    ("cpu_cfs_periods_total", Counter, "Periods with work to do.", |it| Some(it.throttling?.periods as f64)),
    ("cpu_cfs_throttled_periods_total", Counter, "Periods in which the quota ran out.", |it| {
        Some(it.throttling?.throttled_periods as f64)
    }),
    ("cpu_cfs_throttled_seconds_total", Counter, "Time throttled.", |it| Some(seconds(it.throttling?.throttled_ns))),
    ("memory_cache", Gauge, "Bytes in the page cache.", |it| Some(it.cache_bytes? as f64)),
    ("memory_swap", Gauge, "Bytes in swap space.", |it| Some(it.swap_bytes? as f64)),
    ("oom_events_total", Counter, "Processes killed for lack of memory.", |it| Some(it.usage.oom_kills as f64)),
    ("spec_cpu_period", Gauge, "Microseconds in a period.", |it| Some(it.throttling?.period_us as f64)),
    ("spec_cpu_quota", Gauge, "Microseconds allowed in a period.", |it| Some(it.throttling?.quota_us as f64)),
    ("spec_memory_limit_bytes", Gauge, "Memory limit, or 0.", |it| Some(it.memory_limit_bytes.unwrap_or(0) as f64)),
    ("threads", Gauge, "Processes and threads.", |it| Some(it.usage.pids as f64)),
];

const DISKS: &[DeviceRow<DiskIo>] = &[
    ("fs_reads_bytes_total", "Bytes read.", |it| it.read_bytes),
    ("fs_reads_total", "Read requests.", |it| it.reads),
    ("fs_writes_bytes_total", "Bytes written.", |it| it.written_bytes),
    ("fs_writes_total", "Write requests.", |it| it.writes),
];

const NETWORK: &[DeviceRow<Interface>] = &[
    ("network_receive_bytes_total", "Bytes received.", |it| it.received.bytes),
    ("network_receive_errors_total", "Errors in receiving.", |it| it.received.errors),
    ("network_receive_packets_dropped_total", "Incoming packets dropped.", |it| it.received.dropped),
    ("network_receive_packets_total", "Packets received.", |it| it.received.packets),
    ("network_transmit_bytes_total", "Bytes sent.", |it| it.transmitted.bytes),
    ("network_transmit_errors_total", "Errors in sending.", |it| it.transmitted.errors),
    ("network_transmit_packets_dropped_total", "Outgoing packets dropped.", |it| it.transmitted.dropped),
    ("network_transmit_packets_total", "Packets sent.", |it| it.transmitted.packets),
];

/// Returns the response to a scrape.
pub(super) fn text(measured: &Measured, capacity: &Capacity) -> String {
    let (mut containers, mut cgroups, mut disks, mut interfaces) = (Vec::new(), Vec::new(), Vec::new(), Vec::new());
    for pod in &measured.pods {
        for it in &pod.containers {
            let (labels, at) = (labels(pod, [&it.name, &it.cgroup, &it.image, &it.id]), it.usage.at_unix_ns);
            if let Some(statistics) = &it.statistics {
                disks.extend(statistics.disks.iter().map(|(name, io)| (with(&labels, "device", name), io, at)));
                cgroups.push((labels.clone(), statistics, at));
            }
            containers.push((labels, it, at));
        }
        if let Some(it) = &pod.sandbox {
            let (labels, at) = (labels(pod, ["", &it.cgroup, "", &it.id]), pod.usage.at_unix_ns);
            interfaces.extend(it.interfaces.iter().map(|(name, it)| (with(&labels, "interface", name), it, at)));
        }
    }
    let mut text = Text::default();
    let cpus: Vec<_> = containers.iter().map(|(labels, it, at)| (with(labels, "cpu", "total"), *it, *at)).collect();
    write(&mut text, "cpu_usage_seconds_total", Counter, "CPU time used.", &cpus, |it| Some(seconds(it.usage.cpu_ns)));
    FROM_RUNTIME.iter().for_each(|&(name, kind, help, value)| write(&mut text, name, kind, help, &containers, value));
    FROM_CGROUP.iter().for_each(|&(name, kind, help, value)| write(&mut text, name, kind, help, &cgroups, value));
    for (name, help, value) in DISKS {
        write(&mut text, name, Counter, help, &disks, |it| Some(value(it) as f64));
    }
    for (name, help, value) in NETWORK {
        write(&mut text, name, Counter, help, &interfaces, |it| Some(value(it) as f64));
    }
    text.gauge("machine_cpu_cores", "Logical processors of the node.", capacity.cpu_milli as f64 / 1e3);
    text.gauge("machine_memory_bytes", "Memory of the node.", capacity.memory_bytes);
    text.finish()
}

fn write<T>(
    text: &mut Text,
    name: &str,
    kind: Kind,
    help: &str,
    series: &[(Labels<'_>, &T, u64)],
    value: impl Fn(&T) -> Option<f64>,
) {
    let name = format!("container_{name}");
    let mut family = text.family(&name, kind, help);
    for (labels, source, at_unix_ns) in series {
        if let Some(value) = value(source) {
            family.sample_at(labels, value, *at_unix_ns);
        }
    }
}

fn labels<'a>(pod: &'a PodUsage, values: [&'a str; 4]) -> Labels<'a> {
    let own = ["container", "id", "image", "name"].into_iter().zip(values);
    own.chain([("namespace", pod.known.pod.namespace()), ("pod", pod.known.pod.name())]).collect()
}

fn with<'a>(labels: &[(&'a str, &'a str)], name: &'a str, value: &'a str) -> Labels<'a> {
    [labels, &[(name, value)]].concat()
}
