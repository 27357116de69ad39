//! Demands evidence that a cluster works at the end: from each probe, from the inspection (C127), and from the marks of
//! each guarantee's mechanism.

use crate::cluster::availability::has_succeeded_since_faults;
use crate::cluster::exclusions::Exclusions;
use crate::findings::Findings;
use faults::Work;
use faults::aim::Host;
use record::{
    Availability, CONVERGE_NS, Guarantee, Inspected, Inspection, Record, TrialKind, Unproven, UnprovenCause, Verdict,
};

/// Checks each inspected process that no fault touches, if a majority of the servers can work with it.
pub(crate) fn inspection(record: &Record) -> Option<Verdict> {
    record.inspections.first()?;
    let mut findings = Findings::of(Guarantee::C127);
    let exclusions = Exclusions::new(record);
    let frozen = record.frozen_members();
    for inspection in record.inspections.iter().filter(|it| !it.is_touched) {
        let periods = match inspection.role {
            Inspected::Server if frozen.contains(&inspection.number) => continue,
            Inspected::Server => exclusions.able(Work::Watching, &[Host::Member(inspection.number)]),
            Inspected::Node if exclusions.stays_cut_off(inspection.number) => continue,
            Inspected::Node => exclusions.able(Work::Reconciling, &[]),
        };
        if periods.iter().any(|it| it.period.1 >= record.ended_ns) {
            findings.tested(1);
            findings.took(inspection.took_ns);
            describe(inspection).into_iter().for_each(|text| findings.violated(record.ended_ns, text));
        }
    }
    Some(findings.verdict())
}

fn describe(Inspection { role, number, problem, .. }: &Inspection) -> Option<String> {
    Some(format!("{}{} {}", if *role == Inspected::Server { 's' } else { 'n' }, number + 1, problem.as_ref()?))
}

/// Counts a guarantee that held as not exercised, unless its mechanism ran. Only the simulator sees all marks.
pub(crate) fn require_marks(record: &Record, verdict: &mut Verdict) {
    let marks = verdict.guarantee.guaranteed().marks;
    let is_known = !marks.is_empty() && !record.marks.is_empty() && record.slack_ns == 0;
    if is_known && verdict.violations.is_empty() && !marks.iter().any(|mark| record.marks.contains_key(*mark)) {
        *verdict = Findings::of(verdict.guarantee).verdict();
    }
}

/// Returns whatever lacks evidence in a checked record.
pub(crate) fn unproven(record: &Record) -> Vec<Unproven> {
    let probes = record.cluster.availability.iter().filter_map(|it| of_probe(record, it));
    let roles = Inspected::ALL.into_iter().filter_map(|role| of_role(record, role));
    let of_application = record.cluster.application.iter().flat_map(|it| &it.unproven);
    of_application.chain(&record.cluster.differences).cloned().chain(probes).chain(roles).collect()
}

fn of_probe(record: &Record, Availability { probe, outages, excluded }: &Availability) -> Option<Unproven> {
    let is_excluded = excluded.last().is_some_and(|(_, until_ns)| *until_ns >= record.ended_ns);
    // Without a bound, a lucky last attempt proves nothing.
    let is_out = outages.iter().any(|it| it.is_open || (is_excluded && it.until_ns + CONVERGE_NS > record.ended_ns));
    if !is_out && has_succeeded_since_faults(record, *probe) {
        return None;
    }
    let mut attempts = record.cluster.probes.iter().rev().filter(|it| is_out && it.probe == *probe);
    let error = attempts.find_map(|it| it.result.clone().err());
    let obstacle = error.unwrap_or_else(|| "no attempt succeeded after the last fault began".to_owned());
    Some(Unproven { subject: probe.name().to_owned(), obstacle, cause: cause(record, probe.guarantee(), is_excluded) })
}

/// A role is proven by one process that passes. If faults leave no sound majority of servers, all must pass. If faults
/// are on all, none may report a problem either, because their inspection does not show whether each controller works.
fn of_role(record: &Record, role: Inspected) -> Option<Unproven> {
    let inspected = || record.inspections.iter().filter(|it| it.role == role);
    let first = inspected().next()?;
    let exclusions = Exclusions::new(record);
    let has_majority = exclusions.able(Work::Voting, &[]).iter().any(|it| it.period.1 >= record.ended_ns);
    let alarm = |it: &Inspection| {
        let problem = record.cluster.alarms.iter().rfind(|alarm| alarm.member == it.number)?.problems.first()?;
        inspected().all(|it| it.is_touched).then(|| format!("s{} {problem}", it.number + 1))
    };
    let obstacle = match role {
        _ if inspected().all(|it| it.problem.is_some()) => describe(first),
        Inspected::Server => inspected().find_map(|it| describe(it).filter(|_| !has_majority).or_else(|| alarm(it))),
        Inspected::Node => exclusions
            .split_nodes()
            .map(|(from, to)| format!("n{} and n{} both get pods, but cannot reach each other", from + 1, to + 1)),
    }?;
    Some(Unproven { subject: role.name().to_owned(), obstacle, cause: cause(record, Guarantee::C127, true) })
}

fn cause(record: &Record, guarantee: Guarantee, is_excluded: bool) -> UnprovenCause {
    if is_excluded && record.injections.iter().any(|it| record.never_ends(it)) {
        UnprovenCause::LastingFault
    } else if record.config.kind() == TrialKind::Application && record.broken_assumption(guarantee).is_some() {
        UnprovenCause::Application
    } else {
        UnprovenCause::ShortTrial
    }
}
