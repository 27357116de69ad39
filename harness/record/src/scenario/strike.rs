//! The faults that a scenario lists explicitly, and their validation.

use super::{InvalidSetting, PERMILLE, SECOND_NS, check_kind_applies, invalid_setting};
use crate::Config;
use faults::{Component, Cut, DiskFault, Fault, FaultAction, Kind, MembershipFault, Ns, Target, Trigger};
use serde::Deserialize;
use std::ops::RangeInclusive;
use toml::Spanned;

/// Number of callers that may flood an API server at once.
const CALLERS: RangeInclusive<u32> = 1..=1_000;

/// A fault that is injected in every trial.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Strike {
    pub(super) kind: Spanned<Kind>,
    at_seconds: Option<Spanned<f64>>,
    when: Option<Spanned<Trigger>>,
    for_seconds: Spanned<f64>,
    what: Spanned<FaultAction>,
}

impl Strike {
    pub(super) fn fault(&self, id: u32, config: &Config) -> Result<Fault, InvalidSetting> {
        check_kind_applies(&self.kind, config)?;
        let (kind, what) = (*self.kind.get_ref(), self.what.get_ref().clone());
        if !kind.fits(&what) {
            let text = format!(
                "`what` is not an action of {}; faults/src/kind.rs lists the actions of each kind",
                kind.name()
            );
            return Err(invalid_setting(&self.what, text));
        }
        check(&what, config).map_err(|text| invalid_setting(&self.what, text))?;
        if kind.outlasts() && !is_minority(what.target(), config) {
            let text =
                format!("{} must target a minority of the members, so that the others keep a quorum", kind.name());
            return Err(invalid_setting(&self.what, text));
        }
        let when = match (&self.at_seconds, &self.when) {
            (Some(at), None) => Trigger::At(nanoseconds("at_seconds", at, config.faults_ns)?),
            (None, Some(when)) => when.get_ref().clone(),
            (Some(_), Some(_)) | (None, None) => {
                let text = "a fault in `[[strikes]]` needs `at_seconds` or `when`, but not both".to_owned();
                return Err(invalid_setting(&self.kind, text));
            }
        };
        let (earliest_ns, faults_ns) = (when.earliest(), config.faults_ns);
        if kind.outlasts() {
            let max_ns = config.faults_ns + config.calm_ns;
            let for_ns = nanoseconds("for_seconds", &self.for_seconds, max_ns)?;
            return Ok(Fault { id, kind, when, for_ns, what });
        }
        let for_ns = nanoseconds("for_seconds", &self.for_seconds, faults_ns)?;
        if earliest_ns.saturating_add(for_ns) > faults_ns {
            let text = format!(
                "this fault would end after {} s, when the fault phase is over; end it earlier, or set a larger \
                 `faults_seconds`",
                seconds(faults_ns)
            );
            return Err(invalid_setting(&self.for_seconds, text));
        }
        Ok(Fault { id, kind, when, for_ns, what })
    }
}

/// Converts seconds to nanoseconds. Rejects values above `max_ns`.
fn nanoseconds(field: &str, given: &Spanned<f64>, max_ns: Ns) -> Result<Ns, InvalidSetting> {
    let (value, most) = (*given.get_ref(), seconds(max_ns));
    if !(0.0..=most).contains(&value) {
        return Err(invalid_setting(given, format!("`{field}` is {value}; allowed: 0 to {most}")));
    }
    // The value is not negative and at most 100000 seconds.
    Ok((value * SECOND_NS as f64).round() as Ns)
}

fn seconds(ns: Ns) -> f64 {
    ns as f64 / SECOND_NS as f64
}

/// Returns whether the other members still form a majority without these.
fn is_minority(target: &Target, config: &Config) -> bool {
    let members = match target {
        Target::Member(_)
        | Target::Leader
        | Target::Follower
        | Target::Controllers
        | Target::Scheduler
        | Target::Marked => 1,
        Target::Members(members) => members.len(),
        Target::Leaders | Target::Client(_) | Target::Node(_) | Target::Nodes(_) => return false,
    };
    members <= config.members.saturating_sub(1) as usize / 2
}

fn targets_members(target: &Target) -> bool {
    match target {
        Target::Member(_)
        | Target::Members(_)
        | Target::Leader
        | Target::Leaders
        | Target::Follower
        | Target::Controllers
        | Target::Scheduler
        | Target::Marked => true,
        Target::Client(_) | Target::Node(_) | Target::Nodes(_) => false,
    }
}

/// Returns whether the targeted processes have this component.
fn has_component(target: &Target, component: Component, config: &Config) -> bool {
    match target {
        Target::Client(_) => false,
        Target::Node(_) | Target::Nodes(_) => Component::OF_NODES.contains(&component),
        _ if config.cluster.is_none() => component == Component::Store,
        _ => Component::OF_MEMBERS.contains(&component),
    }
}

/// Checks that the target exists and that the numbers are valid.
fn check(what: &FaultAction, config: &Config) -> Result<(), String> {
    let nodes = config.cluster.as_ref().map_or(0, |cluster| cluster.nodes);
    let (of, numbers, count): (&str, &[u32], u32) = match what.target() {
        Target::Member(member) => ("Member", std::slice::from_ref(member), config.members),
        Target::Members(members) => ("Members", members, config.members),
        Target::Client(client) => ("Client", std::slice::from_ref(client), config.client_hosts),
        Target::Node(node) => ("Node", std::slice::from_ref(node), nodes),
        Target::Nodes(all) => ("Nodes", all, nodes),
        Target::Leader
        | Target::Leaders
        | Target::Follower
        | Target::Controllers
        | Target::Scheduler
        | Target::Marked => ("", &[], 0),
    };
    if let Some(nobody) = numbers.iter().find(|number| **number >= count) {
        return Err(match count.checked_sub(1) {
            Some(last) => format!("`{of}` has {nobody}; allowed: 0 to {last}"),
            None => format!("`{of}` has {nobody}, but this scenario has no nodes"),
        });
    }
    let permille = match what {
        FaultAction::Loss { permille, .. } => Some(permille),
        FaultAction::Disk { fault, .. } => match fault {
            DiskFault::WriteErrors(permille) | DiskFault::SyncErrors(permille) | DiskFault::ReadErrors(permille) => {
                Some(permille)
            }
            DiskFault::Stall | DiskFault::Slow(_) | DiskFault::Full => None,
        },
        FaultAction::ClockSteps { every_ns: 0, .. } => return Err("`every_ns` is 0; allowed: 1 or more".to_owned()),
        FaultAction::ClockDrift { permille: 0, .. } => {
            return Err("`permille` of a drift is 0; allowed: 1 or more (clock-freeze stops clocks)".to_owned());
        }
        FaultAction::Partition { cut: Cut::Bridge | Cut::Thread | Cut::Ring, .. } if config.members < 3 => {
            return Err("`cut` needs at least three members; allowed: Symmetric, Outbound, Inbound, Peers".to_owned());
        }
        FaultAction::Flood { callers, .. } if !CALLERS.contains(callers) => {
            let (least, most) = (CALLERS.start(), CALLERS.end());
            return Err(format!("`callers` is {callers}; allowed: {least} to {most}"));
        }
        FaultAction::Flood { target, .. }
        | FaultAction::Reconfigure { target, .. }
        | FaultAction::StandStill { target }
        | FaultAction::Membership { target, .. }
        | FaultAction::FailWrites { target, .. }
            if !targets_members(target) =>
        {
            return Err("this fault can only target members; allowed: Member, Members, Leader, Follower".to_owned());
        }
        FaultAction::Membership { target: Target::Members(_) | Target::Leaders, fault }
            if *fault != MembershipFault::Remove =>
        {
            return Err("this fault targets one member at a time; allowed: Member, Leader, Follower".to_owned());
        }
        FaultAction::FailWrites { writes, .. } => Some(&writes.permille),
        FaultAction::Crash { component, .. } if !component.crashes_alone() => {
            return Err(format!("{component:?} cannot crash without its process; use the kind kill"));
        }
        FaultAction::Hang { target, component }
        | FaultAction::Slow { target, component, .. }
        | FaultAction::Crash { target, component }
            if !has_component(target, *component, config) =>
        {
            let of_members = if config.cluster.is_some() { &Component::OF_MEMBERS[..] } else { &[Component::Store] };
            let allowed = if targets_members(target) { of_members } else { &Component::OF_NODES };
            return Err(format!("`component` is {component:?}, which the target does not run; allowed: {allowed:?}"));
        }
        FaultAction::Clog { to, .. } if *to >= config.members => {
            return Err(format!("`to` has {to}; allowed: 0 to {}", config.members.saturating_sub(1)));
        }
        // The other actions accept any value.
        _ => None,
    };
    match permille {
        Some(permille) if !PERMILLE.contains(permille) => {
            Err(format!("a probability is {permille}; allowed: 0 to 1000 thousandths"))
        }
        Some(_) | None => Ok(()),
    }
}
