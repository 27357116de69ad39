//! The effect of each [`FaultAction`] on the simulation.

use std::collections::BTreeMap;

use faults::{Component, ContainerFault, FaultAction, Ns, SHUTDOWN_NS, Target};

use super::wanted::{ComponentTrouble, HostTrouble, LinkTrouble, Power, TRUE_RATE, Wanted};
use super::{Active, Host, Topology};
use faults::aim::{clogged_links, cut_links, lagging_links, links_from, links_of};

impl Wanted {
    /// Adds the effect of an active fault.
    pub(super) fn add(&mut self, active: &Active, topology: Topology, now_ns: Ns) {
        let hosts = active.hosts.iter().copied();
        match &active.fault.what {
            FaultAction::Partition { cut, .. } => self.cut.extend(cut_links(&active.hosts, cut, topology)),
            FaultAction::Loss { permille, .. } => {
                self.trouble_links(&active.hosts, topology, LinkTrouble { loss_permille: *permille, ..<_>::default() });
            }
            FaultAction::Delay { delay_ns, jitter_ns, .. } => {
                let trouble = LinkTrouble { delay_ns: *delay_ns, jitter_ns: *jitter_ns, ..<_>::default() };
                self.trouble_links(&active.hosts, topology, trouble);
            }
            FaultAction::Rate { bytes_per_second, .. } => {
                let trouble = LinkTrouble { bytes_per_second: *bytes_per_second, ..<_>::default() };
                self.trouble_links(&active.hosts, topology, trouble);
            }
            FaultAction::Hold { .. } => self.held.extend(links_from(&active.hosts, topology)),
            FaultAction::Kill { .. } | FaultAction::Restart { .. } => {
                hosts.for_each(|host| self.power(host, Power::Killed))
            }
            FaultAction::PowerLoss { .. } => hosts.for_each(|host| self.power(host, Power::Off)),
            FaultAction::Replace { newer, .. } => hosts.for_each(|host| {
                self.power(host, Power::Killed);
                self.host(host).newer = Some(*newer);
            }),
            FaultAction::Pause { .. } => hosts.for_each(|host| self.host(host).paused = true),
            FaultAction::ClockOffset { offset_ns, .. } => hosts.for_each(|host| self.offset(host, *offset_ns)),
            FaultAction::ClockDrift { permille, .. } => hosts.for_each(|host| self.rate(host, *permille)),
            FaultAction::ClockSteps { step_ns, every_ns, .. } => {
                let steps = (now_ns - active.from_ns) / (*every_ns).max(1);
                if steps.is_multiple_of(2) {
                    hosts.for_each(|host| self.offset(host, *step_ns));
                }
            }
            FaultAction::ClockFreeze { .. } => hosts.for_each(|host| self.rate(host, 0)),
            FaultAction::Containers { fault: ContainerFault::Crash, .. } => {
                hosts.for_each(|host| self.host(host).crashes += 1);
            }
            FaultAction::Containers { fault: ContainerFault::OutOfMemory, .. } => {
                hosts.for_each(|host| self.host(host).starved += 1);
            }
            FaultAction::Containers { fault: ContainerFault::SandboxCrash, .. } => {
                hosts.for_each(|host| self.host(host).sandbox_crashes += 1);
            }
            FaultAction::Containers { target, fault } => hosts.for_each(|host| {
                self.host(host).containers.add(*fault);
                self.host(host).containers.selective += u32::from(matches!(target, Target::Pods(_)));
            }),
            FaultAction::Lost { .. } => hosts.for_each(|host| {
                self.power(host, Power::Off);
                self.host(host).lost += 1;
            }),
            FaultAction::LoseVolumes { for_good, .. } => hosts.for_each(|host| {
                self.power(host, Power::Off);
                let trouble = self.host(host);
                *if *for_good { &mut trouble.replaced_volumes } else { &mut trouble.unmounted_volumes } += 1;
            }),
            FaultAction::Shutdown { .. } => hosts.for_each(|host| {
                self.host(host).shutdowns += 1;
                if now_ns >= active.from_ns + SHUTDOWN_NS {
                    self.power(host, Power::Off);
                }
            }),
            FaultAction::Reset { .. } => hosts.for_each(|host| self.host(host).resets += 1),
            FaultAction::Lag { .. } => self.held.extend(lagging_links(&active.hosts, topology)),
            FaultAction::Clog { to, .. } => self.held.extend(clogged_links(&active.hosts, *to, topology)),
            FaultAction::Withhold { nth, .. } => {
                self.withheld.extend(hosts.map(|host| ((host, active.fault.id), *nth)));
            }
            FaultAction::Fuse { bytes, .. } => {
                self.fuses.extend(hosts.map(|host| ((host, active.fault.id), *bytes)));
            }
            FaultAction::ClockJump { ahead_ns, .. } => hosts.for_each(|host| {
                let jumped_ns = &mut self.host(host).jumped_ns;
                *jumped_ns = jumped_ns.saturating_add(*ahead_ns);
            }),
            FaultAction::Hang { component, .. } => self.trouble_component(hosts, *component, ComponentTrouble::Hung),
            FaultAction::Slow { component, delay_ns, .. } => {
                self.trouble_component(hosts, *component, ComponentTrouble::Slow(*delay_ns));
            }
            FaultAction::Crash { component, .. } => {
                self.trouble_component(hosts, *component, ComponentTrouble::Crashed);
            }
            FaultAction::StandStill { .. } => self.still.extend(hosts),
            FaultAction::FailWrites { writes, .. } => self.failing.extend(hosts.map(|host| (host, *writes))),
            FaultAction::Reconfigure { setting, .. } => hosts.for_each(|host| {
                self.power(host, Power::Killed);
                self.host(host).setting = Some(*setting);
            }),
            // `Stage::turn_cloud` and `Stage::start_tenants` apply these.
            FaultAction::Cloud(_) | FaultAction::Webhook { .. } | FaultAction::Neighbour(_) => {}
            // The administrator does the rest.
            FaultAction::Membership { fault, .. } => {
                hosts.filter(|_| fault.keeps_down()).for_each(|host| self.power(host, Power::Killed));
            }
            FaultAction::SlowCpu { times, .. } => hosts.for_each(|host| {
                let slowdown = &mut self.host(host).cpu_slowdown;
                *slowdown = (*times).max(*slowdown);
            }),
            FaultAction::Reconnect { every_ns, .. } => {
                let repeats = (now_ns - active.from_ns) / (*every_ns).max(1);
                hosts.for_each(|host| self.host(host).resets += 1 + repeats as u32);
            }
            FaultAction::Flood { callers, requests, .. } => {
                self.floods.extend(hosts.map(|host| ((host, active.fault.id), (*callers, *requests))));
            }
            FaultAction::Disk { fault, .. } => hosts.for_each(|host| self.host(host).disk.add(fault)),
            FaultAction::Expire { .. } => hosts.for_each(|host| {
                let expired_ns = &mut self.host(host).expired_ns;
                *expired_ns = Some(expired_ns.map_or(active.from_ns, |already| already.min(active.from_ns)));
            }),
            // The others do not combine with any fault, so `Stage::switch` gets each by itself.
            _ => self.switched.extend(hosts.map(|host| (host, active.fault.id))),
        }
    }

    fn host(&mut self, host: Host) -> &mut HostTrouble {
        self.hosts.entry(host).or_default()
    }

    fn power(&mut self, host: Host, power: Power) {
        let trouble = self.host(host);
        trouble.power = trouble.power.max(power);
    }

    fn offset(&mut self, host: Host, offset_ns: i64) {
        let trouble = self.host(host);
        trouble.wall_offset_ns = trouble.wall_offset_ns.saturating_add(offset_ns);
    }

    /// Changes the rate of a host's clocks. Drifts multiply, and a frozen clock stays frozen despite any drift.
    fn rate(&mut self, host: Host, permille: u32) {
        let trouble = self.host(host);
        let rate = u64::from(trouble.rate_permille) * u64::from(permille) / u64::from(TRUE_RATE);
        trouble.rate_permille = u32::try_from(rate).unwrap_or(u32::MAX);
    }

    fn trouble_component(
        &mut self,
        hosts: impl Iterator<Item = Host>,
        component: Component,
        trouble: ComponentTrouble,
    ) {
        for host in hosts {
            let gravest = self.components.entry((host, component)).or_insert(trouble);
            *gravest = trouble.max(*gravest);
        }
    }

    fn trouble_links(&mut self, hosts: &[Host], topology: Topology, trouble: LinkTrouble) {
        for link in links_of(hosts, topology) {
            self.links.entry(link).or_default().add(trouble);
        }
    }
}

/// Returns the time of the next clock step, reset or end of a shutdown. It changes the simulation although no fault
/// begins or ends.
pub(crate) fn next_step(active: &BTreeMap<u32, Active>, now_ns: Ns) -> Option<Ns> {
    let next_ns = |active: &Active| match active.fault.what {
        FaultAction::ClockSteps { every_ns, .. } | FaultAction::Reconnect { every_ns, .. } => {
            let every_ns = every_ns.max(1);
            Some(active.from_ns + (now_ns.saturating_sub(active.from_ns) / every_ns + 1) * every_ns)
        }
        FaultAction::Shutdown { .. } => Some(active.from_ns + SHUTDOWN_NS).filter(|off_ns| *off_ns > now_ns),
        // All other effects stay the same until the fault ends.
        _ => None,
    };
    active.values().filter_map(next_ns).min()
}
