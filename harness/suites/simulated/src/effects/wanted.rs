//! The state of the simulation that results from all active faults together.

use std::collections::{BTreeMap, BTreeSet};

use faults::{Component, ContainerFault, DiskFault, FailingWrites, FloodRequests, Ns};

use super::{Active, Host, Topology};

/// The desired state of the simulation. Hosts and links that it does not contain are unaffected.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Wanted {
    pub(super) cut: BTreeSet<(Host, Host)>,
    pub(super) held: BTreeSet<(Host, Host)>,
    pub(super) links: BTreeMap<(Host, Host), LinkTrouble>,
    pub(super) hosts: BTreeMap<Host, HostTrouble>,
    /// Bytes that still pass on each connection, by host and fault.
    pub(super) fuses: BTreeMap<(Host, u32), u64>,
    /// Number of the connection on which data is withheld, by host and fault.
    pub(super) withheld: BTreeMap<(Host, u32), u32>,
    /// Number of clients that flood a host's API server and their requests, by host and fault.
    pub(super) floods: BTreeMap<(Host, u32), (u32, FloodRequests)>,
    /// Components that have a fault of their own.
    pub(super) components: BTreeMap<(Host, Component), ComponentTrouble>,
    /// Hosts whose API servers see an old state of the store.
    pub(super) still: BTreeSet<Host>,
    /// Writes that fail in the API server of a host.
    pub(super) failing: BTreeSet<(Host, FailingWrites)>,
    /// The faults that are only switched on and off, by host and id.
    pub(super) switched: BTreeSet<(Host, u32)>,
}

/// The fault of a single component, from the least to the most severe.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ComponentTrouble {
    /// Each of its steps begins this much later.
    Slow(Ns),
    Hung,
    /// It crashes as soon as it runs.
    Crashed,
}

/// The faults of a directed link.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct LinkTrouble {
    pub(crate) loss_permille: u32,
    pub(crate) delay_ns: Ns,
    pub(crate) jitter_ns: Ns,
    /// 0 for no limit.
    pub(crate) bytes_per_second: u64,
}

/// The faults of a host.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct HostTrouble {
    pub(super) power: Power,
    pub(super) paused: bool,
    pub(super) cpu_slowdown: u32,
    pub(super) rate_permille: u32,
    pub(super) wall_offset_ns: i64,
    pub(super) disk: DiskTrouble,
    pub(super) containers: ContainerTrouble,
    /// Number of faults that destroyed its disk.
    pub(super) lost: u32,
    /// Number of faults that keep the disk of its local volumes from being mounted.
    pub(super) unmounted_volumes: u32,
    /// Number of faults that replaced that disk.
    pub(super) replaced_volumes: u32,
    /// Number of faults that made its containers crash.
    pub(super) crashes: u32,
    /// Number of faults that made its containers run out of memory.
    pub(super) starved: u32,
    /// Number of faults that made its sandboxes crash.
    pub(super) sandbox_crashes: u32,
    /// Number of faults that announced a shutdown.
    pub(super) shutdowns: u32,
    /// Number of times that the active faults have reset its connections to the store members.
    pub(super) resets: u32,
    /// Time at which its credentials expired.
    pub(super) expired_ns: Option<Ns>,
    /// The program that replaces the host's: true for the newer one.
    pub(super) newer: Option<bool>,
    /// Sum of its clocks' jumps.
    pub(super) jumped_ns: Ns,
    /// Number of the configuration with which its process starts again.
    pub(super) setting: Option<u32>,
}

/// The faults of a node's containers.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct ContainerTrouble {
    /// Number of faults that affect only some pods. Each changes the state, even if another has the same effect.
    pub(crate) selective: u32,
    pub(crate) hang: bool,
    pub(crate) unready: bool,
    pub(crate) flap: bool,
    pub(crate) ignore_term: bool,
    pub(crate) slow_ms: u64,
    pub(crate) no_pulls: bool,
    pub(crate) runtime_down: bool,
    pub(crate) runtime_mute: bool,
    pub(crate) runtime_flaky: bool,
    pub(crate) runtime_late_ms: u64,
}

/// The state of a host's power and process, from best to worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Power {
    Running,
    /// The process is dead, but the host is running.
    Killed,
    /// The host has no power. Power returns only together with the process: while another fault keeps the process dead,
    /// the only difference would be that the host resets old connections.
    Off,
}

/// The faults of a disk.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct DiskTrouble {
    pub(crate) write_error_permille: u32,
    pub(crate) sync_error_permille: u32,
    pub(crate) read_error_permille: u32,
    pub(crate) stalled: bool,
    pub(crate) slow: u32,
    pub(crate) full: bool,
}

impl Default for DiskTrouble {
    fn default() -> Self {
        Self {
            write_error_permille: 0,
            sync_error_permille: 0,
            read_error_permille: 0,
            stalled: false,
            slow: 1,
            full: false,
        }
    }
}

impl Default for HostTrouble {
    fn default() -> Self {
        Self {
            power: Power::Running,
            paused: false,
            cpu_slowdown: 1,
            rate_permille: TRUE_RATE,
            wall_offset_ns: 0,
            disk: DiskTrouble::default(),
            containers: ContainerTrouble::default(),
            lost: 0,
            unmounted_volumes: 0,
            replaced_volumes: 0,
            crashes: 0,
            starved: 0,
            sandbox_crashes: 0,
            shutdowns: 0,
            resets: 0,
            expired_ns: None,
            newer: None,
            jumped_ns: 0,
            setting: None,
        }
    }
}

/// The rate of an accurate clock, in thousandths.
pub(super) const TRUE_RATE: u32 = 1000;

/// Returns the desired state of the simulation now, given its previous state.
pub(crate) fn wanted(active: &BTreeMap<u32, Active>, topology: Topology, now_ns: Ns, before: &Wanted) -> Wanted {
    let mut wanted = Wanted::default();
    for active in active.values() {
        wanted.add(active, topology, now_ns);
    }
    for (host, was) in &before.hosts {
        if was.power == Power::Off
            && let Some(trouble) = wanted.hosts.get_mut(host)
            && trouble.power == Power::Killed
        {
            trouble.power = Power::Off;
        }
    }
    wanted.hosts.retain(|_, trouble| *trouble != HostTrouble::default());
    wanted
}

impl Wanted {
    /// Returns whether a fault keeps this host's process from running.
    pub(crate) fn keeps_down(&self, host: Host) -> bool {
        self.hosts.get(&host).is_some_and(|trouble| trouble.power > Power::Running)
    }

    /// Returns whether a fault pauses this host's process. Needed when the process is started for another reason than
    /// the end of a fault.
    pub(crate) fn pauses(&self, host: Host) -> bool {
        self.hosts.get(&host).is_some_and(|trouble| trouble.paused)
    }
}

impl LinkTrouble {
    /// Combines two faults of a link. Delays add up, losses are independent, and the lowest bandwidth counts.
    pub(super) fn add(&mut self, other: LinkTrouble) {
        let passes = (1000 - self.loss_permille.min(1000)) * (1000 - other.loss_permille.min(1000)) / 1000;
        self.loss_permille = 1000 - passes;
        self.delay_ns += other.delay_ns;
        self.jitter_ns += other.jitter_ns;
        let rates = [self.bytes_per_second, other.bytes_per_second];
        self.bytes_per_second = rates.into_iter().filter(|rate| *rate > 0).min().unwrap_or(0);
    }
}

impl ContainerTrouble {
    pub(super) fn add(&mut self, fault: ContainerFault) {
        match fault {
            ContainerFault::Crash | ContainerFault::OutOfMemory | ContainerFault::SandboxCrash => {}
            ContainerFault::NoPulls => self.no_pulls = true,
            ContainerFault::RuntimeDown => self.runtime_down = true,
            ContainerFault::RuntimeMute => self.runtime_mute = true,
            ContainerFault::RuntimeFlaky => self.runtime_flaky = true,
            ContainerFault::RuntimeLate(ms) => self.runtime_late_ms = self.runtime_late_ms.max(ms),
            ContainerFault::Hang => self.hang = true,
            ContainerFault::Unready => self.unready = true,
            ContainerFault::Flap => self.flap = true,
            ContainerFault::IgnoreTerm => self.ignore_term = true,
            ContainerFault::Slow(ms) => self.slow_ms = self.slow_ms.max(ms),
        }
    }
}

impl DiskTrouble {
    pub(super) fn add(&mut self, fault: &DiskFault) {
        match fault {
            DiskFault::WriteErrors(permille) => {
                self.write_error_permille = self.write_error_permille.max(*permille);
            }
            DiskFault::SyncErrors(permille) => self.sync_error_permille = self.sync_error_permille.max(*permille),
            DiskFault::ReadErrors(permille) => self.read_error_permille = self.read_error_permille.max(*permille),
            DiskFault::Stall => self.stalled = true,
            DiskFault::Slow(times) => self.slow = self.slow.max(*times),
            DiskFault::Full => self.full = true,
        }
    }
}
