//! The actions that bring the simulation from one state into another.

use std::collections::BTreeSet;

use faults::{Component, FailingWrites, FloodRequests, Ns};

use super::Host;
use super::wanted::{ComponentTrouble, ContainerTrouble, DiskTrouble, HostTrouble, LinkTrouble, Power, Wanted};

/// A change to the simulation.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Action {
    Cut(Host, Host),
    Heal(Host, Host),
    Hold(Host, Host),
    Release(Host, Host),
    Link(Host, Host, LinkTrouble),
    Disk(Host, DiskTrouble),
    Rate(Host, u32),
    WallOffset(Host, i64),
    /// Moves both clocks ahead.
    Jump(Host, Ns),
    Kill(Host),
    PowerOff(Host),
    /// Replaces the disk of a host without power by an empty one.
    ReplaceDisk(Host),
    /// Keeps a node without power from mounting the disk of its local volumes in its next boot.
    UnmountVolumes(Host),
    /// Replaces that disk by an empty one.
    ReplaceVolumes(Host),
    /// Sets the faults of a node's containers.
    Containers(Host, ContainerTrouble),
    /// Makes a node's containers crash.
    Crash(Host),
    /// Makes a node's containers run out of memory.
    OutOfMemory(Host),
    /// Makes a node's sandboxes crash.
    CrashSandboxes(Host),
    /// Announces a shutdown to a node's agent.
    Shutdown(Host),
    /// Resets a host's connections to the store members.
    Reset(Host),
    /// Makes connections to a host's API server break after this many more bytes.
    Fuse(Host, u64),
    /// Removes all byte limits that `Fuse` has set on a host.
    Defuse(Host),
    /// Withholds data that a host's API server sends on a connection: the host, the fault's id and the number of the
    /// connection.
    Withhold(Host, u32, u32),
    /// Delivers the data that is withheld for a fault.
    Deliver(Host, u32),
    /// Sets the time at which a host's credentials expire, or issues new ones that do not.
    Expire(Host, Option<Ns>),
    /// Makes a host run the newer program (true) or the older one from its next start on.
    Program(Host, bool),
    /// Sets the configuration of a host's process from its next start on.
    Configure(Host, u32),
    /// Sets or removes the fault of a component of a host's process.
    Component(Host, Component, Option<ComponentTrouble>),
    /// Freezes the view of a host's API server (true), or lets it follow the store again.
    StandStill(Host, bool),
    /// Makes these writes of a host's API server fail (true) or succeed again.
    FailWrites(Host, FailingWrites, bool),
    /// Starts (true) or ends the fault with this id on a host.
    Switch(Host, u32, bool),
    /// Floods a host's API server: the host, the fault's id, and the number of clients with their requests.
    Flood(Host, u32, (u32, FloodRequests)),
    /// Makes a host's work take this many times as long.
    Cpu(Host, u32),
    /// Ends the flood of a fault.
    EndFlood(Host, u32),
    /// Starts a process that was killed, on a host with power.
    Start(Host),
    /// Restores a host's power, which also starts its process.
    PowerOn(Host),
    Pause(Host),
    Resume(Host),
}

/// Returns the actions that lead from one state of the simulation to another. Processes are started last, so that they
/// see the new state.
pub(crate) fn actions(before: &Wanted, after: &Wanted) -> Vec<Action> {
    let mut actions = Vec::new();
    actions.extend(before.cut.difference(&after.cut).map(|(from, to)| Action::Heal(*from, *to)));
    actions.extend(after.cut.difference(&before.cut).map(|(from, to)| Action::Cut(*from, *to)));
    actions.extend(before.held.difference(&after.held).map(|(from, to)| Action::Release(*from, *to)));
    actions.extend(after.held.difference(&before.held).map(|(from, to)| Action::Hold(*from, *to)));
    let links: BTreeSet<(Host, Host)> = before.links.keys().chain(after.links.keys()).copied().collect();
    for link in links {
        let trouble = |wanted: &Wanted| wanted.links.get(&link).copied().unwrap_or_default();
        if trouble(before) != trouble(after) {
            actions.push(Action::Link(link.0, link.1, trouble(after)));
        }
    }
    fuse_actions(before, after, &mut actions);
    withheld_actions(before, after, &mut actions);
    flood_actions(before, after, &mut actions);
    let changed = before.failing.symmetric_difference(&after.failing);
    actions.extend(changed.map(|at| Action::FailWrites(at.0, at.1, after.failing.contains(at))));
    let changed = before.switched.symmetric_difference(&after.switched);
    actions.extend(changed.map(|at| Action::Switch(at.0, at.1, after.switched.contains(at))));
    let healed = before.components.keys().filter(|at| !after.components.contains_key(at));
    actions.extend(healed.map(|(host, component)| Action::Component(*host, *component, None)));
    actions.extend(before.still.difference(&after.still).map(|host| Action::StandStill(*host, false)));
    let hosts: BTreeSet<Host> = before.hosts.keys().chain(after.hosts.keys()).copied().collect();
    for host in hosts {
        let trouble = |wanted: &Wanted| wanted.hosts.get(&host).copied().unwrap_or_default();
        host_actions(host, trouble(before), trouble(after), &mut actions);
    }
    // Component faults come after the starts, because they need a running process.
    let affected = after.components.iter().filter(|(at, trouble)| before.components.get(at) != Some(trouble));
    actions.extend(affected.map(|((host, component), trouble)| Action::Component(*host, *component, Some(*trouble))));
    actions.extend(after.still.difference(&before.still).map(|host| Action::StandStill(*host, true)));
    actions
}

/// Sets byte limits on connections. A host's limits are removed only when its last such fault is over.
fn fuse_actions(before: &Wanted, after: &Wanted, actions: &mut Vec<Action>) {
    let hosts = |wanted: &Wanted| -> BTreeSet<Host> { wanted.fuses.keys().map(|(host, _)| *host).collect() };
    actions.extend(hosts(before).difference(&hosts(after)).map(|host| Action::Defuse(*host)));
    let new = after.fuses.iter().filter(|(at, _)| !before.fuses.contains_key(at));
    actions.extend(new.map(|((host, _), bytes)| Action::Fuse(*host, *bytes)));
}

fn withheld_actions(before: &Wanted, after: &Wanted, actions: &mut Vec<Action>) {
    let over = before.withheld.keys().filter(|at| !after.withheld.contains_key(at));
    actions.extend(over.map(|(host, fault)| Action::Deliver(*host, *fault)));
    let new = after.withheld.iter().filter(|(at, _)| !before.withheld.contains_key(at));
    actions.extend(new.map(|((host, fault), nth)| Action::Withhold(*host, *fault, *nth)));
}

fn flood_actions(before: &Wanted, after: &Wanted, actions: &mut Vec<Action>) {
    let over = before.floods.keys().filter(|at| !after.floods.contains_key(at));
    actions.extend(over.map(|(host, fault)| Action::EndFlood(*host, *fault)));
    let new = after.floods.iter().filter(|(at, _)| !before.floods.contains_key(at));
    actions.extend(new.map(|((host, fault), callers)| Action::Flood(*host, *fault, *callers)));
}

fn host_actions(host: Host, was: HostTrouble, is: HostTrouble, actions: &mut Vec<Action>) {
    if was.cpu_slowdown != is.cpu_slowdown {
        actions.push(Action::Cpu(host, is.cpu_slowdown));
    }
    if was.disk != is.disk {
        actions.push(Action::Disk(host, is.disk));
    }
    if was.rate_permille != is.rate_permille {
        actions.push(Action::Rate(host, is.rate_permille));
    }
    if was.wall_offset_ns != is.wall_offset_ns {
        actions.push(Action::WallOffset(host, is.wall_offset_ns));
    }
    if is.jumped_ns > was.jumped_ns {
        actions.push(Action::Jump(host, is.jumped_ns - was.jumped_ns));
    }
    if let Some(setting) = is.setting.filter(|_| is.setting != was.setting) {
        actions.push(Action::Configure(host, setting));
    }
    if let Some(newer) = is.newer.filter(|_| is.newer != was.newer) {
        actions.push(Action::Program(host, newer));
    }
    if was.expired_ns != is.expired_ns {
        actions.push(Action::Expire(host, is.expired_ns));
    }
    // A pause ends before any change to the process, and is applied again to the next process, so that it cannot
    // outlast its fault.
    let stopped = |trouble: HostTrouble| trouble.paused && trouble.power == Power::Running;
    if stopped(was) && !stopped(is) {
        actions.push(Action::Resume(host));
    }
    match (was.power, is.power) {
        (Power::Running, Power::Killed) => actions.push(Action::Kill(host)),
        (Power::Running | Power::Killed, Power::Off) => actions.push(Action::PowerOff(host)),
        (Power::Killed, Power::Running) => actions.push(Action::Start(host)),
        (Power::Off, Power::Running) => actions.push(Action::PowerOn(host)),
        // `wanted` does not turn a host's power on to leave its process killed.
        (Power::Off, Power::Killed)
        | (Power::Running, Power::Running)
        | (Power::Killed, Power::Killed)
        | (Power::Off, Power::Off) => {}
    }
    if is.unmounted_volumes > was.unmounted_volumes {
        actions.push(Action::UnmountVolumes(host));
    }
    if is.replaced_volumes > was.replaced_volumes {
        actions.push(Action::ReplaceVolumes(host));
    }
    if is.lost > was.lost {
        actions.push(Action::ReplaceDisk(host));
    }
    if stopped(is) && !stopped(was) {
        actions.push(Action::Pause(host));
    }
    if was.containers != is.containers {
        actions.push(Action::Containers(host, is.containers));
    }
    if is.crashes > was.crashes {
        actions.push(Action::Crash(host));
    }
    if is.starved > was.starved {
        actions.push(Action::OutOfMemory(host));
    }
    if is.sandbox_crashes > was.sandbox_crashes {
        actions.push(Action::CrashSandboxes(host));
    }
    if is.shutdowns > was.shutdowns {
        actions.push(Action::Shutdown(host));
    }
    if is.resets > was.resets {
        actions.push(Action::Reset(host));
    }
}
