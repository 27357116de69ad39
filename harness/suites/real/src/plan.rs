//! Checks the hosts of an [`Order`], and selects the faults that the hosts and the system support. Changes nothing.
//!
//! **Invariant:** Seaworthy and Kubernetes get the same faults, except those listed as left out
//! (`kubernetes_gets_the_same_faults_except_those_listed`).

use crate::order::Order;
use crate::placement::Placement;
use crate::process::{Error, name};
use crate::runtime::Runtime;
use faults::{Fault, FaultAction, Kind, Needs, Real, Schedule, Scope, Trigger};
use hosts::{Capability, Checked, Inventory};
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

/// Maximum number of servers that Seaworthy supports.
const MAX_SERVERS: usize = 7;

/// With fewer servers, the remaining ones have no majority that a wiped server could rejoin.
const MIN_SERVERS_TO_WIPE: usize = 3;

/// A trial whose hosts have passed their checks. Displays as the list of its hosts and faults.
pub struct Plan {
    /// The order's schedule without the faults that are left out.
    pub schedule: Schedule,
    /// The reason for each kind of fault that is left out, by name.
    pub left_out: BTreeMap<String, String>,
    pub(crate) placement: Placement,
    pub(crate) checked: Checked,
}

/// Returns the reason why a machine lacks a capability.
type Lacks<'a> = &'a dyn Fn(usize, Capability) -> Option<String>;

impl Plan {
    /// Checks the hosts and plans the trial.
    ///
    /// # Errors
    /// Fails with every problem of the hosts and its remedy.
    pub fn new(order: &Order) -> Result<Self, Error> {
        let placement = Placement::of(&order.inventory);
        let (servers, nodes) = (placement.servers.len(), placement.nodes.len());
        if !(1..=MAX_SERVERS).contains(&servers) || nodes == 0 {
            return Err(Error::Needs(format!(
                "a trial needs 1 to {MAX_SERVERS} servers and a node, but there are {servers} servers and {nodes} \
                 nodes; change `roles` in the hosts file"
            )));
        }
        let mut needs = crate::install::needs(&order.system)?;
        if order.kinds.contains(&Kind::DiskStall) {
            needs.programs.push(("strace".to_owned(), "strace".to_owned()));
        }
        match order.inventory {
            Inventory::Loopback(_) | Inventory::Local(_) => order.runtime.check()?,
            Inventory::Remote(_) => needs.programs.extend(order.runtime.remote_programs()?),
        }
        let checked = hosts::check(&order.inventory, &needs)?;
        let lacks = |machine: usize, capability| checked.capabilities()[machine].lacks(capability).map(str::to_owned);
        let (schedule, left_out) = match order.refusal {
            None => select(order, &placement, &lacks),
            Some(_) if matches!(order.inventory, Inventory::Local(_)) => (order.schedule.clone(), BTreeMap::new()),
            Some(_) => {
                return Err(Error::Needs("--refusal needs namespaces; run it as root, with nftables".to_owned()));
            }
        };
        Ok(Self { schedule, left_out, placement, checked })
    }
}

/// Returns the faults that can be injected, and the reasons why the others cannot.
fn select(order: &Order, placement: &Placement, lacks: Lacks<'_>) -> (Schedule, BTreeMap<String, String>) {
    let of_kind = |kind: Kind| Some((kind.name().to_owned(), obstacle(order, placement, lacks, kind)?));
    let of_fault = |fault: &Fault| {
        let is_delay = matches!(fault.what, FaultAction::Delay { .. });
        let lacks_mark = matches!(fault.when, Trigger::Marked { .. }) && !order.system.has_marks();
        let of_mark = || (format!("{} at a mark", fault.kind.name()), "etcd logs no marks".to_owned());
        of_kind(fault.kind)
            .or_else(|| of_kind(Kind::LinkDelay).filter(|_| is_delay))
            .or_else(|| lacks_mark.then(of_mark))
    };
    let mut left_out: BTreeMap<String, String> = order.kinds.iter().copied().filter_map(of_kind).collect();
    left_out.extend(order.schedule.faults.iter().filter_map(of_fault));
    let faults = order.schedule.faults.iter().filter(|fault| of_fault(fault).is_none()).cloned().collect();
    (Schedule { faults }, left_out)
}

/// Returns the reason why a kind of fault cannot be injected. Targets such as the leader are not known beforehand, so
/// every possible target must support it.
fn obstacle(order: &Order, placement: &Placement, lacks: Lacks<'_>, kind: Kind) -> Option<String> {
    let row = kind.row();
    if let Some(reason) = order.system.lacks(kind) {
        return Some(reason.to_owned());
    }
    if kind == Kind::DiskWipe && placement.servers.len() < MIN_SERVERS_TO_WIPE {
        return Some(format!("needs {MIN_SERVERS_TO_WIPE} servers"));
    }
    let capability = match row.real {
        // No schedule is drawn with such a kind, but a fixed one may have those that hosts can stage.
        Real::Never | Real::Signals => return None,
        Real::Runtime => return (order.runtime == Runtime::Hollow).then(|| "needs --runtime containerd".to_owned()),
        Real::Network => Capability::Network,
        Real::Delay => Capability::Delay,
        Real::FullDisk => Capability::FullDisk,
        Real::Clock => Capability::Clock,
        Real::Reboot => Capability::Reboot,
    };
    if row.needs == Needs::Nodes && placement.is_shared() {
        return Some("nodes share hosts with servers, so a fault would affect both".to_owned());
    }
    let own = if row.needs == Needs::Members { &placement.servers } else { &placement.nodes };
    let mut machines = (0..placement.names.len()).filter(|machine| row.scope == Scope::Link || own.contains(machine));
    let (machine, reason) = machines.find_map(|machine| Some((machine, lacks(machine, capability)?)))?;
    let is_general = (0..placement.names.len()).all(|machine| lacks(machine, capability).is_some());
    Some(if is_general { reason } else { format!("{}: {reason}", placement.names[machine]) })
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Hosts")?;
        let Placement { names, servers, nodes } = &self.placement;
        for (role, target, machines) in [("server s", "Member", servers), ("node n", "Node", nodes)] {
            for (index, machine) in (0..).zip(machines) {
                writeln!(f, "  {}: {}, {target}({index}) in faults", names[*machine], name(role, index))?;
            }
        }
        writeln!(f, "\nFaults")?;
        let seconds = |ns| Duration::from_nanos(ns).as_secs_f64();
        for Fault { kind, when, for_ns, what, .. } in &self.schedule.faults {
            let (at, lasts) = (seconds(when.earliest()), seconds(*for_ns));
            write!(f, "  at {at:6.1} s for {lasts:6.2} s  {:<20} {what:?}", kind.name())?;
            match when {
                Trigger::Marked { mark, .. } => writeln!(f, ", at the next {mark:?}")?,
                Trigger::At(_) | Trigger::Effect { .. } => writeln!(f)?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::order::tests::order;

    /// Returns the plan's faults and the names of those left out, if one machine lacks a capability.
    fn without(machine: usize, capability: Capability, change: fn(&mut Placement)) -> (Vec<Fault>, String) {
        let order = order(Inventory::Local, 1);
        let mut placement = Placement::of(&order.inventory);
        change(&mut placement);
        let lacks = |of, asked| ((of, asked) == (machine, capability)).then(|| "cannot".to_owned());
        let (schedule, left_out) = select(&order, &placement, &lacks);
        assert!(schedule.faults.iter().all(|fault| !left_out.contains_key(fault.kind.name())));
        (schedule.faults, left_out.into_keys().collect::<Vec<_>>().join(" "))
    }

    #[test]
    fn a_kind_is_left_out_if_any_possible_target_lacks_it() {
        assert_eq!(without(1, Capability::Clock, |_| {}).1, "clock-offset clock-steps container-runtime");
        assert_eq!(without(4, Capability::Reboot, |_| {}).1, "container-runtime node-power-loss");
    }

    #[test]
    fn kubernetes_gets_the_same_faults_except_those_listed() {
        let ours = order(Inventory::Local, 1);
        let system = crate::System::Kubernetes { programs: "bin".into() };
        let theirs = Order::new(system, ours.runtime, ours.inventory.clone(), 10, 1, "out".into());
        let plan = |order: &Order| select(order, &Placement::of(&order.inventory), &|_, _| None);
        let (mut expected, (schedule, left_out)) = (plan(&ours).0, plan(&theirs));
        expected.faults.retain(|fault| fault.kind != Kind::DiskWipe && matches!(fault.when, Trigger::At(_)));
        assert_eq!(schedule, expected);
        assert!(left_out.contains_key("disk-wipe") && left_out.contains_key("kill at a mark"), "{left_out:?}");
    }

    #[test]
    fn without_netem_no_kind_delays() {
        let (faults, left_out) = without(4, Capability::Delay, |_| {});
        assert_eq!(left_out, "container-runtime link-delay");
        assert!(!faults.iter().any(|fault| matches!(fault.what, FaultAction::Delay { .. })));
    }

    #[test]
    fn a_lone_server_gets_no_wipes_or_node_faults() {
        let (_, left_out) = without(9, Capability::Delay, |placement| placement.servers = vec![3]);
        assert_eq!(left_out, "container-runtime disk-wipe node-clock node-link node-partition node-power-loss");
    }
}
