//! Faults of nodes, their containers and the control plane. They need at least one node.

use crate::draw::{Draw, EARLIEST_FAULT_NS, MS, SECOND};
use crate::{Actor, ContainerFault, Cut, DiskFault, FaultAction, FloodRequests, Kind, Ns, Target, Trigger};

/// Share of node partitions that cut off all nodes, in thousandths.
const CUT_OFF_PERMILLE: u32 = 150;

impl Draw {
    pub(crate) fn node_partition(&mut self) {
        if self.chance(CUT_OFF_PERMILLE) {
            return self.control_plane_cut_off();
        }
        let side = self.nodes();
        let cut = if self.chance(600) { Cut::ControlPlane } else { Cut::Symmetric };
        self.node_outage(FaultAction::Partition { side, cut });
    }

    pub(crate) fn node_link(&mut self) {
        let target = self.nodes();
        let what = match self.between(0, 9) {
            0..=3 => FaultAction::Loss { target, permille: self.between(20, 300) as u32 },
            4..=7 => {
                let delay_ns = self.between(5 * MS, 800 * MS);
                FaultAction::Delay { target, delay_ns, jitter_ns: self.between(0, delay_ns) }
            }
            _ => self.rate(target),
        };
        let for_ns = self.between(2 * SECOND, 40 * SECOND);
        self.at_any_time(for_ns, what);
    }

    pub(crate) fn node_kill(&mut self) {
        let target = self.nodes();
        if self.chance(250) {
            return self.restart_loop(&target, 12);
        }
        let for_ns = self.between(50 * MS, 20 * SECOND);
        self.at_any_time(for_ns, FaultAction::Kill { target });
    }

    pub(crate) fn node_power_loss(&mut self) {
        let target = self.nodes();
        if self.chance(750) {
            return self.node_outage(FaultAction::PowerLoss { target });
        }
        self.reboot(target);
    }

    pub(crate) fn node_pause(&mut self) {
        let target = self.nodes();
        self.node_outage(FaultAction::Pause { target });
    }

    pub(crate) fn node_disk(&mut self) {
        let target = self.one_node();
        let fault = match self.between(0, 3) {
            0 => DiskFault::Stall,
            1 => DiskFault::Slow(self.between(5, 100) as u32),
            2 => DiskFault::Full,
            _ => DiskFault::WriteErrors(self.between(50, 1000) as u32),
        };
        let for_ns = self.between(SECOND, 30 * SECOND);
        self.at_any_time(for_ns, FaultAction::Disk { target, fault });
    }

    pub(crate) fn node_lost(&mut self) {
        let target = self.one_node();
        // The node either stays away beyond detection and eviction, or returns before it is considered lost.
        if self.chance(800) {
            self.long_fault(FaultAction::Lost { target });
        } else {
            let for_ns = self.between(5 * SECOND, 40 * SECOND);
            self.at_any_time(for_ns, FaultAction::Lost { target });
        }
    }

    /// Boots a node without the disk of its volumes. A disk that was only not mounted is usually back after a reboot.
    pub(crate) fn node_volumes(&mut self) {
        let (target, for_good) = (self.one_node(), self.chance(400));
        let (off_ns, without_ns) = (self.between(500 * MS, 15 * SECOND), self.between(5 * SECOND, 25 * SECOND));
        let at = self.time_for(off_ns + without_ns + SECOND);
        self.push(Trigger::At(at), off_ns, FaultAction::LoseVolumes { target: target.clone(), for_good });
        if !for_good && self.chance(800) {
            let when = Trigger::At(at + off_ns + without_ns);
            self.push_as_kind(Kind::NodePowerLoss, when, SECOND, FaultAction::PowerLoss { target });
        }
    }

    pub(crate) fn zone_lost(&mut self) {
        let zones = self.hosts.zones.max(1);
        let zone = self.between(0, u64::from(zones) - 1) as u32;
        let target = Target::Nodes((0..self.hosts.nodes).filter(|node| node % zones == zone).collect());
        self.node_outage(FaultAction::PowerLoss { target });
    }

    pub(crate) fn container_crash(&mut self) {
        self.containers(&[ContainerFault::Crash, ContainerFault::OutOfMemory, ContainerFault::SandboxCrash]);
    }

    pub(crate) fn container_sick(&mut self) {
        self.containers(&[ContainerFault::Hang, ContainerFault::Unready, ContainerFault::Flap]);
    }

    pub(crate) fn container_slow(&mut self) {
        let slow = ContainerFault::Slow(self.between(500, 20_000));
        self.containers(&[ContainerFault::IgnoreTerm, slow]);
    }

    pub(crate) fn reset(&mut self) {
        let target = if self.chance(500) { self.nodes() } else { self.one_member() };
        self.at_any_time(MS, FaultAction::Reset { target });
    }

    pub(crate) fn api_lag(&mut self) {
        let target = self.one_member();
        let for_ns = self.lag();
        self.at_any_time(for_ns, FaultAction::Lag { target });
    }

    pub(crate) fn response_drop(&mut self) {
        let target = self.one_member();
        let for_ns = self.between(3 * SECOND, 12 * SECOND);
        self.at_any_time(for_ns, FaultAction::Fuse { target, bytes: 0 });
    }

    pub(crate) fn watch_cut(&mut self) {
        let target = self.one_member();
        let bytes = self.between(1, 4000);
        let for_ns = self.between(5 * SECOND, 30 * SECOND);
        self.at_any_time(for_ns, FaultAction::Fuse { target, bytes });
    }

    pub(crate) fn credentials_expired(&mut self) {
        let target = if self.chance(600) { self.nodes() } else { self.one_member() };
        self.node_outage(FaultAction::Expire { target });
    }

    pub(crate) fn api_overload(&mut self) {
        let target = self.one_member();
        let callers = self.between(10, 120) as u32;
        let for_ns = self.between(2 * SECOND, 20 * SECOND);
        let requests = self.take(&mut vec![FloodRequests::Lists, FloodRequests::Watches, FloodRequests::Writes]);
        self.at_any_time(for_ns, FaultAction::Flood { target, callers, requests });
    }

    pub(crate) fn cpu_slow(&mut self) {
        let target = if self.chance(300) { self.all_members() } else { self.one_member() };
        let times = 1 << self.between(3, 12);
        let for_ns = self.between(2 * SECOND, 30 * SECOND);
        self.at_any_time(for_ns, FaultAction::SlowCpu { target, times });
    }

    pub(crate) fn reconnect_storm(&mut self) {
        let every_ns = self.between(2 * SECOND, 8 * SECOND);
        let for_ns = self.between(2 * SECOND, 20 * SECOND);
        self.at_any_time(for_ns, FaultAction::Reconnect { target: self.all_nodes(), every_ns });
    }

    pub(crate) fn node_shutdown(&mut self) {
        let target = self.one_node();
        self.at_any_time(2 * crate::SHUTDOWN_NS, FaultAction::Shutdown { target });
    }

    pub(crate) fn node_restart(&mut self) {
        let target = self.nodes();
        let for_ns = self.restart_time();
        self.at_any_time(for_ns, FaultAction::Restart { target });
    }

    /// Reboots a host so quickly that the outage is not detected, sometimes with a wall clock that is temporarily
    /// wrong.
    fn reboot(&mut self, target: Target) {
        let off_ns = self.between(5 * MS, 500 * MS);
        let wrong_ns = self.between(SECOND, 30 * SECOND);
        let at = self.time_for(off_ns + wrong_ns);
        if self.chance(400) {
            let offset_ns = -(self.between(SECOND, 24 * 3600 * SECOND) as i64);
            let clock = FaultAction::ClockOffset { target: target.clone(), offset_ns };
            self.push_as_kind(Kind::NodeClock, Trigger::At(at), off_ns + wrong_ns, clock);
        }
        self.push(Trigger::At(at), off_ns, FaultAction::PowerLoss { target });
    }

    /// Fails image pulls for a short time. The fault ends well before the fault phase does, because the pull backoff
    /// after three failures is longer than the fault itself.
    pub(crate) fn image_pull(&mut self) {
        let target = self.nodes();
        let for_ns = self.between(2 * SECOND, 25 * SECOND).min(self.faults_ns / 4);
        let latest = (self.faults_ns * 3 / 4).saturating_sub(for_ns);
        let at = self.between(EARLIEST_FAULT_NS.min(latest), latest);
        self.push(Trigger::At(at), for_ns, FaultAction::Containers { target, fault: ContainerFault::NoPulls });
    }

    /// Picks the duration of a replica's lag: shorter than an election, or so long that clients that use only that
    /// replica fall far behind.
    pub(crate) fn lag(&mut self) -> Ns {
        match self.between(0, 9) {
            0..=3 => self.between(100 * MS, 900 * MS),
            4..=6 => self.between(SECOND, 8 * SECOND),
            _ => self.between(10 * SECOND, 40 * SECOND),
        }
    }

    /// Withholds events from one informer, for less or more than its 30 s idle timeout. Usually the informer has just
    /// received an event. Sometimes a controller of that member has just written something and then does not see its
    /// own write.
    pub(crate) fn events_withheld(&mut self) {
        let for_ns = match self.between(0, 9) {
            0..=5 => self.between(500 * MS, 10 * SECOND),
            6..=7 => self.between(10 * SECOND, 28 * SECOND),
            _ => self.between(31 * SECOND, 60 * SECOND),
        };
        let for_ns = for_ns.min(self.faults_ns / 2);
        let nth = if self.chance(750) { self.between(0, 5) } else { self.between(0, 199) } as u32;
        if self.chance(400) {
            let (from, nth_effect) = (self.time_for(for_ns), self.between(1, 20) as u32);
            let before = self.chance(500);
            let when = Trigger::Effect { from, nth: nth_effect, index: 0, before, of: Actor::ControlPlane };
            return self.push(when, for_ns, FaultAction::Withhold { target: Target::Marked, nth });
        }
        let target = self.one_member();
        self.at_any_time(for_ns, FaultAction::Withhold { target, nth });
    }

    pub(crate) fn node_clock(&mut self) {
        let target = self.one_node();
        let size = self.between(10 * MS, 600 * SECOND) as i64;
        let offset_ns = if self.chance(500) { size } else { -size };
        let what = match self.between(0, 3) {
            0 => FaultAction::ClockOffset { target, offset_ns },
            1 => FaultAction::ClockDrift { target, permille: self.between(900, 1100) as u32 },
            2 => FaultAction::ClockJump { target, ahead_ns: self.jump() },
            _ => FaultAction::ClockSteps { target, step_ns: offset_ns, every_ns: self.between(200 * MS, 5 * SECOND) },
        };
        let for_ns = self.between(5 * SECOND, 40 * SECOND);
        self.at_any_time(for_ns, what);
    }

    fn containers(&mut self, faults: &[ContainerFault]) {
        let target = self.nodes();
        let fault = faults[self.between(0, faults.len() as u64 - 1) as usize];
        let for_ns = self.between(2 * SECOND, 40 * SECOND);
        self.at_any_time(for_ns, FaultAction::Containers { target, fault });
    }

    /// Makes all container runtimes flaky, or breaks those of some nodes. In the second case the agents usually restart
    /// during the fault. That resembles a reboot, after which the agent may start before its runtime.
    pub(crate) fn container_runtime(&mut self) {
        if self.chance(400) {
            let what = FaultAction::Containers { target: self.all_nodes(), fault: ContainerFault::RuntimeFlaky };
            let for_ns = self.between(10 * SECOND, 40 * SECOND);
            return self.at_any_time(for_ns, what);
        }
        let target = self.nodes();
        let late = ContainerFault::RuntimeLate(self.between(50, 3_000));
        let faults = [ContainerFault::RuntimeDown, ContainerFault::RuntimeMute, late];
        let fault = faults[self.between(0, faults.len() as u64 - 1) as usize];
        let for_ns = self.between(2 * SECOND, 40 * SECOND).min(self.faults_ns / 2);
        let at = self.time_for(for_ns);
        self.push(Trigger::At(at), for_ns, FaultAction::Containers { target: target.clone(), fault });
        if self.chance(600) {
            let killed_at = at + self.between(0, for_ns / 2);
            let down_ns = self.between(50 * MS, for_ns / 2);
            self.push_as_kind(Kind::NodeKill, Trigger::At(killed_at), down_ns, FaultAction::Kill { target });
        }
    }

    /// Cuts all links between the control plane and the nodes, for longer than it takes to consider nodes lost. The
    /// nodes themselves are healthy, so a control plane that evicted the pods of unreachable nodes would needlessly
    /// evict every pod.
    fn control_plane_cut_off(&mut self) {
        let side = self.all_nodes();
        let for_ns = self.between(75 * SECOND, 150 * SECOND);
        self.at_any_time(for_ns, FaultAction::Partition { side, cut: Cut::ControlPlane });
    }

    pub(crate) fn all_nodes(&self) -> Target {
        Target::Nodes((0..self.hosts.nodes).collect())
    }

    /// Makes nodes unavailable: usually for less than the detection time, sometimes for longer than the eviction
    /// timeout.
    fn node_outage(&mut self, what: FaultAction) {
        match self.between(0, 9) {
            0..=4 => {
                let for_ns = self.between(SECOND, 30 * SECOND);
                self.at_any_time(for_ns, what);
            }
            5..=7 => {
                let for_ns = self.between(45 * SECOND, 120 * SECOND);
                self.at_any_time(for_ns, what);
            }
            _ => self.long_fault(what),
        }
    }

    /// Adds a fault that starts once pods are running and lasts for almost the whole fault phase. In an eight-minute
    /// phase, this is longer than detection and eviction together, with a margin for delays.
    fn long_fault(&mut self, what: FaultAction) {
        let at = self.between(self.faults_ns / 20, self.faults_ns / 10).max(EARLIEST_FAULT_NS);
        let for_ns = self.faults_ns - at - self.between(0, self.faults_ns / 96);
        self.push(Trigger::At(at), for_ns, what);
    }

    pub(crate) fn one_node(&mut self) -> Target {
        Target::Node(self.between(0, u64::from(self.hosts.nodes) - 1) as u32)
    }

    /// Picks one node, or up to a third of them.
    pub(crate) fn nodes(&mut self) -> Target {
        let most = u64::from(self.hosts.nodes / 3);
        if most < 2 || self.chance(600) {
            return self.one_node();
        }
        let mut left: Vec<u32> = (0..self.hosts.nodes).collect();
        let count = self.between(2, most);
        let mut chosen: Vec<u32> = (0..count).map(|_| self.take(&mut left)).collect();
        chosen.sort_unstable();
        Target::Nodes(chosen)
    }
}
