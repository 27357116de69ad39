//! Faults of the links between members and of their programs, and the minority that is never healed.

use crate::draw::{Draw, MS, SECOND};
use crate::{Cut, Fault, FaultAction, Hosts, Kind, Ns, Target, Trigger};

impl Draw {
    /// Adds a ring partition, in which each member reaches a different majority. The members are in random order.
    pub(crate) fn partition_ring(&mut self) {
        let side = self.shuffled_members();
        let for_ns = if self.chance(350) { self.between(22 * SECOND, 32 * SECOND) } else { self.duration() };
        self.at_any_time(for_ns, FaultAction::Partition { side, cut: Cut::Ring });
    }

    /// Isolates every member that considers itself leader. Usually creates two such members first: it isolates the
    /// leader until a successor is elected, and then isolates both.
    pub(crate) fn partition_primaries(&mut self) {
        let for_ns = self.outage();
        let cut = if self.chance(500) { Cut::Peers } else { Cut::Symmetric };
        let both = FaultAction::Partition { side: Target::Leaders, cut };
        if self.chance(300) {
            return self.at_any_time(for_ns, both);
        }
        // An election takes one to three seconds.
        let apart_ns = self.between(800 * MS, 4 * SECOND);
        let at = self.time_for(apart_ns + for_ns);
        let first = FaultAction::Partition { side: Target::Leader, cut: Cut::Peers };
        self.push(Trigger::At(at), apart_ns + for_ns, first);
        self.push(Trigger::At(at + apart_ns), for_ns, both);
    }

    /// Blocks some links between members one after the other, and unblocks them in another order.
    pub(crate) fn link_unclog(&mut self) {
        let members = self.hosts.members;
        let mut links: Vec<(u32, u32)> = (0..members).flat_map(|from| (0..members).map(move |to| (from, to))).collect();
        links.retain(|(from, to)| from != to);
        let count = self.between(2, 5).min(links.len() as u64);
        let chosen: Vec<(u32, u32)> = (0..count).map(|_| self.take(&mut links)).collect();
        // With a random release order, the message that was sent first may arrive last, or anywhere in between.
        let mut order: Vec<u64> = (0..count).collect();
        let ends: Vec<u64> = (0..count).map(|_| self.take(&mut order)).collect();
        let clog_ns = self.between(10 * MS, 600 * MS);
        let unclog_ns = self.between(10 * MS, 600 * MS);
        let all_ns = self.duration();
        let at = self.time_for(count * (clog_ns + unclog_ns) + all_ns);
        for ((place, end), (from, to)) in (0..).zip(ends).zip(chosen) {
            let (begins, ends) = (at + place * clog_ns, at + count * clog_ns + all_ns + end * unclog_ns);
            self.push(Trigger::At(begins), ends - begins, FaultAction::Clog { target: Target::Member(from), to });
        }
    }

    /// Kills a process repeatedly before it can make progress, as in a crash loop.
    pub(crate) fn restart_loop(&mut self, target: &Target, most: u64) {
        let rounds = self.between(2, most);
        let period = if rounds > 5 { self.between(200 * MS, 600 * MS) } else { self.between(300 * MS, 2 * SECOND) };
        let at = self.time_for(rounds * period);
        for round in 0..rounds {
            let for_ns = self.between(2 * MS, period / 2);
            self.push(Trigger::At(at + round * period), for_ns, FaultAction::Kill { target: target.clone() });
        }
    }

    /// Upgrades the members one after the other. Sometimes one is downgraded and upgraded again, which is allowed until
    /// the last one is upgraded. Only once in a trial, because there is only one newer version.
    pub(crate) fn rolling_upgrade(&mut self) {
        if !self.faults.is_empty() {
            return;
        }
        let members = self.shuffled();
        let mut steps: Vec<(u32, bool)> = members.iter().map(|member| (*member, true)).collect();
        if let Some(last) = members.len().checked_sub(1).filter(|last| *last > 0)
            && self.chance(400)
        {
            let back = members[self.between(0, last as u64 - 1) as usize];
            steps.splice(last..last, [(back, false), (back, true)]);
        }
        let count = steps.len() as u64;
        // Some rollouts wait until each member is healthy again, and some do not.
        let step_ns = self.between(SECOND, (self.faults_ns / 2 / count).clamp(SECOND, 40 * SECOND));
        let at = self.time_for(count * step_ns);
        for (place, (member, newer)) in (0..).zip(steps) {
            let for_ns = self.restart_time().min(step_ns * 9 / 10);
            let what = FaultAction::Replace { target: Target::Member(member), newer };
            self.push(Trigger::At(at + place * step_ns), for_ns, what);
        }
    }

    /// Restarts members with another configuration: one of them, or all one after the other, as an operator rolls it
    /// out.
    pub(crate) fn config_change(&mut self) {
        let setting = self.between(0, u64::from(u32::MAX)) as u32;
        if self.chance(500) {
            let target = self.one_member();
            let for_ns = self.restart_time();
            return self.at_any_time(for_ns, FaultAction::Reconfigure { target, setting });
        }
        let members = self.shuffled();
        let step_ns = self.between(SECOND, 15 * SECOND).min(self.faults_ns / 2 / (members.len() as u64).max(1));
        let at = self.time_for(members.len() as u64 * step_ns);
        for (place, member) in (0..).zip(members) {
            let for_ns = self.restart_time().min(step_ns * 9 / 10);
            let what = FaultAction::Reconfigure { target: Target::Member(member), setting };
            self.push(Trigger::At(at + place * step_ns), for_ns, what);
        }
    }

    fn shuffled_members(&mut self) -> Target {
        Target::Members(self.shuffled())
    }

    pub(crate) fn shuffled(&mut self) -> Vec<u32> {
        let mut left: Vec<u32> = (0..self.hosts.members).collect();
        (0..self.hosts.members).map(|_| self.take(&mut left)).collect()
    }
}

/// With this probability in thousandths, returns a fault that leaves a minority cut off, killed, without power or
/// stopped until the trial ends, `calm_ns` after `faults_ns`. The fault begins near `faults_ns`. Returns `None` if a
/// single member is not a minority.
///
/// This is a pure function with its own random stream, so it does not change the result of [`draw`](crate::draw).
pub fn freeze(permille: u32, seed: u64, hosts: Hosts, faults_ns: Ns, calm_ns: Ns) -> Option<Fault> {
    let mut draw = Draw::new(Kind::Frozen, seed, hosts, faults_ns);
    let most = u64::from(hosts.members.saturating_sub(1) / 2);
    if !draw.chance(permille) || most == 0 {
        return None;
    }
    let size = draw.between(1, most) as u32;
    let target = if size == 1 { draw.one_member() } else { draw.some_members(size) };
    let what = match draw.between(0, 9) {
        0..=3 => FaultAction::Partition { side: target, cut: Cut::Symmetric },
        4..=5 => FaultAction::Pause { target },
        6..=7 => FaultAction::PowerLoss { target },
        _ => FaultAction::Kill { target },
    };
    // The fault starts either during other faults, or as the last one.
    let before_ns = if draw.chance(500) { draw.between(0, faults_ns / 3) } else { draw.between(0, SECOND) };
    let at = faults_ns.saturating_sub(before_ns.max(MS));
    draw.push(Trigger::At(at), before_ns, what);
    let mut fault = draw.faults.pop()?;
    // Add a second, so that the fault does not end at the trial's last instant.
    fault.for_ns = (faults_ns - at) + calm_ns + SECOND;
    Some(fault)
}
