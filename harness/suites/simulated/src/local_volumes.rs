//! Follows the data in the volumes of the provisioner `local-path`, which agents create and erase on their own disks.
//!
//! ```text
//! agent ─creates, erases─▶ ROOT/VOLUME/journal ◀─reads, appends and syncs─ each container, when it starts
//!                                              ◀─reads─ the harness, every second
//! ```
//!
//! [`ROOT`] is the mount point of a disk of its own, which faults take away.

use hollow::{ContainerSpec, Program, Programs};
use record::{DataChange, DataEvent};
use roles::AgentConfig;
use rt::lock;
use simulator::{HostId, World};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

/// The directory with a subdirectory for each volume.
const ROOT: &str = "/var/lib/kubelet/local-path";

/// The place of the files that are not at [`ROOT`] now: those of the disk, or those that its mount hides.
const HIDDEN: &str = "/hidden";

/// The local volumes of all nodes.
pub(crate) struct LocalVolumes {
    world: World,
    hosts: Vec<HostId>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    events: Vec<DataEvent>,
    /// The number that was last seen in each volume whose data should be on its node, by node and volume.
    seen: BTreeMap<(u32, String), u64>,
    /// The nodes that lack their disk until their next boot.
    unmounted: BTreeSet<u32>,
    /// The sandbox, name and attempt of each container that has started. A new agent asks for its program again.
    started: BTreeSet<(String, String, u32)>,
}

/// A wrapper of a node's programs that lets each container write to its local volumes.
struct Writers {
    volumes: Arc<LocalVolumes>,
    node: u32,
    programs: Arc<dyn Programs>,
}

impl LocalVolumes {
    pub(crate) fn new(world: &World, hosts: &[HostId]) -> Arc<Self> {
        Arc::new(Self { world: world.clone(), hosts: hosts.to_vec(), state: Mutex::default() })
    }

    /// Changes the configuration of an agent that starts on `node`.
    pub(crate) fn equip(self: &Arc<Self>, node: u32, config: &mut AgentConfig) {
        config.programs = Arc::new(Writers { volumes: self.clone(), node, programs: config.programs.clone() });
    }

    /// Records each volume whose data has changed without a container.
    pub(crate) fn probe(&self) {
        let State { events, seen, .. } = &mut *lock(&self.state);
        seen.retain(|(node, volume), last| {
            let found = self.read(*node, volume);
            if std::mem::replace(last, found) != found {
                events.push(self.event(*node, volume, DataChange::Probed { found }));
            }
            found > 0
        });
    }

    /// Returns all events, with a last look at each volume that should have data.
    pub(crate) fn finish(&self) -> Vec<DataEvent> {
        let State { events, seen, .. } = &mut *lock(&self.state);
        let last = |(node, volume): &(u32, String)| {
            self.event(*node, volume, DataChange::Probed { found: self.read(*node, volume) })
        };
        std::mem::take(events).into_iter().chain(seen.keys().map(last)).collect()
    }

    /// Gives a node without power its disk back, or takes the disk away.
    pub(crate) fn set_mounted(&self, node: u32, is_mounted: bool) {
        let is_changed = {
            let unmounted = &mut lock(&self.state).unmounted;
            if is_mounted { unmounted.remove(&node) } else { unmounted.insert(node) }
        };
        if is_changed {
            self.exchange(node, HIDDEN);
        }
    }

    /// Replaces the disk of a node without power by an empty one.
    pub(crate) fn replace_disk(&self, node: u32) {
        self.set_mounted(node, true);
        let discarded = format!("/discarded-{}", lock(&self.state).events.len());
        self.exchange(node, &discarded);
    }

    /// Lets the files at [`ROOT`] change places with those at `other`.
    fn exchange(&self, node: u32, other: &str) {
        self.probe();
        let (host, State { events, seen, .. }) = (self.hosts[node as usize], &mut *lock(&self.state));
        let names = || self.world.file_names(host, ROOT);
        events.extend(names().iter().map(|volume| self.event(node, volume, DataChange::Missing)));
        seen.retain(|(of, _), _| *of != node);
        self.world.exchange_files(host, ROOT, other);
        for volume in names() {
            events.push(self.event(node, &volume, DataChange::Returned));
            let found = self.read(node, &volume);
            seen.extend((found > 0).then_some(((node, volume), found)));
        }
    }

    /// Does the work of a container that starts. It cannot write to a faulty disk, or without its directory.
    fn write(&self, node: u32, volume: &str, pod_uid: &str) {
        self.probe();
        let State { events, seen, .. } = &mut *lock(&self.state);
        let found = self.read(node, volume);
        events.push(self.event(node, volume, DataChange::Read { pod_uid: pod_uid.to_owned(), found }));
        let number = events.len() as u64;
        if self.world.append_and_sync(self.hosts[node as usize], &journal(volume), &number.to_le_bytes()) {
            events.push(self.event(node, volume, DataChange::Synced { number }));
            seen.insert((node, volume.to_owned()), number);
        }
    }

    fn read(&self, node: u32, volume: &str) -> u64 {
        let bytes = self.world.file(self.hosts[node as usize], &journal(volume)).unwrap_or_default();
        bytes.last_chunk().map_or(0, |last| u64::from_le_bytes(*last))
    }

    fn event(&self, node: u32, volume: &str, change: DataChange) -> DataEvent {
        DataEvent { at_ns: self.world.now_ns(), node, volume: volume.to_owned(), change }
    }
}

fn journal(volume: &str) -> String {
    format!("{ROOT}/{volume}/journal")
}

impl Programs for Writers {
    fn program(&self, container: &ContainerSpec) -> Program {
        let mut local = container.volumes.iter().filter_map(|it| it.strip_prefix(ROOT)?.strip_prefix('/')).peekable();
        let id = || (container.sandbox_id.clone(), container.name.clone(), container.attempt);
        if local.peek().is_some() && lock(&self.volumes.state).started.insert(id()) {
            local.for_each(|volume| self.volumes.write(self.node, volume, &container.pod_uid));
        }
        self.programs.program(container)
    }

    fn exists(&self, image: &str) -> bool {
        self.programs.exists(image)
    }
}
