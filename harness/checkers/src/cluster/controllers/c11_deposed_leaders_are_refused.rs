//! C11: the API server refuses a write with an older epoch than the newest one granted, so a group of controllers has
//! only one effective leader.

use crate::cluster::{Commit, Lease, Object, World};
use crate::findings::Findings;
use record::{Audit, ClusterEvent, Guarantee, Verdict};
use std::collections::BTreeMap;

/// Registry prefix of the control plane's Leases.
const LEASES: &str = "/registry/coordination.k8s.io/leases/kube-system/";

/// Checks that epochs order all writes by the leaders of a Lease:
/// - the Lease's `leaseTransitions` never decreases, and an epoch has only one holder;
/// - no two members are elected in the same epoch;
/// - the fence, the highest epoch that has written, is a number that only increases;
/// - a leader's caches are not older than its epoch, so they hold all writes of earlier leaders;
/// - no write of an epoch commits after a later epoch has taken the Lease.
///
/// Only an epoch with a successor counts as a test.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C11);
    leases(world, &mut findings);
    elections(world, &mut findings);
    fences(world, &mut findings);
    caches(world, &mut findings);
    writes(world, &mut findings);
    findings.verdict()
}

fn writes(world: &World<'_>, findings: &mut Findings) {
    for (sent, revision) in &world.record.cluster.last_writes {
        let Some((lease, Ok(epoch))) = sent.split_once('=').map(|(lease, it)| (lease, it.parse::<i32>())) else {
            continue;
        };
        let history = world.timeline.history(&format!("/registry/coordination.k8s.io/leases/{lease}"));
        let is_later =
            |it: &&&Commit| matches!(it.new.as_deref(), Some(Object::Lease(it)) if holder_and_epoch(it).1 > epoch);
        let Some(election) = history.iter().find(is_later) else { continue };
        findings.tested(1);
        if *revision > election.revision {
            let at_ns = world.commits.iter().rfind(|it| it.revision <= *revision).map_or(0, |it| it.at_ns);
            let deposed = election.revision;
            let text = format!("epoch {epoch} of {lease} ended at revision {deposed}, but wrote revision {revision}");
            findings.violated(at_ns, text);
        }
    }
}

fn leases(world: &World<'_>, findings: &mut Findings) {
    // Holder of each epoch, by the UID of the Lease. A released Lease has no holder, and a reserved one names no
    // process.
    let mut holders: BTreeMap<(&str, i32), &str> = BTreeMap::new();
    for commit in world.commits.iter().filter(|commit| commit.key.starts_with(LEASES)) {
        let Some(Object::Lease(new)) = commit.new.as_deref() else { continue };
        let (uid, now) = (new.metadata.uid.as_deref().unwrap_or_default(), holder_and_epoch(new));
        if let Some(Object::Lease(old)) = commit.old.as_deref().filter(|old| old.uid() == uid) {
            let before = holder_and_epoch(old);
            if now.1 < before.1 {
                let text = format!(
                    "{} went back from epoch {} to {} at revision {}",
                    commit.key, before.1, now.1, commit.revision
                );
                findings.violated(commit.at_ns, text);
            }
        }
        let (holder, epoch) = now;
        if holder.is_empty() || holder.ends_with('_') {
            continue;
        }
        let first = *holders.entry((uid, epoch)).or_insert(holder);
        if first != holder {
            let text = format!(
                "{} was acquired by {holder:?} at revision {} in epoch {epoch}, which belongs to {first:?}",
                commit.key, commit.revision
            );
            findings.violated(commit.at_ns, text);
        }
    }
}

/// Returns the holder and epoch of a Lease.
fn holder_and_epoch(lease: &Lease) -> (&str, i32) {
    let Some(spec) = &lease.spec else { return ("", 0) };
    (spec.holder_identity.as_deref().unwrap_or_default(), spec.lease_transitions.unwrap_or_default())
}

fn elections(world: &World<'_>, findings: &mut Findings) {
    let mut elected: BTreeMap<(&str, i64), u32> = BTreeMap::new();
    for cluster_event in &world.record.cluster.cluster_events {
        let ClusterEvent::Elected { at_ns, member, lease, epoch, leads: true } = cluster_event else { continue };
        let has_predecessor = elected.keys().any(|it| it.0 == lease.as_str() && it.1 < *epoch);
        findings.tested(u64::from(has_predecessor));
        let first = *elected.entry((lease, *epoch)).or_insert(*member);
        if first != *member {
            let text =
                format!("member {member} was elected for {lease} in epoch {epoch}, which belongs to member {first}");
            findings.violated(*at_ns, text);
        }
    }
}

fn fences(world: &World<'_>, findings: &mut Findings) {
    let mut highest: BTreeMap<&str, u64> = BTreeMap::new();
    for fence in &world.fences {
        let with =
            if fence.with.is_empty() { String::new() } else { format!(" together with {}", fence.with.join(", ")) };
        let said =
            format!("the fence of {} was set to {:?} at revision {}{with}", fence.lease, fence.value, fence.revision);
        let Some(epoch) = fence.value.and_then(|value| value.parse::<u64>().ok()) else {
            findings.violated(fence.at_ns, format!("{said}, which is not an epoch"));
            continue;
        };
        let before = highest.get(fence.lease).copied();
        if before.is_some_and(|before| epoch <= before) {
            let text = format!("{said}, after it had been {}", before.unwrap_or_default());
            findings.violated(fence.at_ns, text);
        }
        highest.insert(fence.lease, before.unwrap_or(0).max(epoch));
    }
}

fn caches(world: &World<'_>, findings: &mut Findings) {
    for audit in &world.record.cluster.audits {
        for (component, (resource, cached)) in &audit.oldest_caches {
            let Some(elected) = election_revision(world, audit, component) else { continue };
            if *cached < elected {
                let leader = format!("{component} on s{}", audit.member + 1);
                let text =
                    format!("{leader} was elected at revision {elected}, but caches {resource} of revision {cached}");
                findings.violated(audit.at_ns, text);
            }
        }
    }
}

/// Returns the revision at which the epoch of an audited component began.
fn election_revision(world: &World<'_>, audit: &Audit, component: &str) -> Option<i64> {
    let epoch = world.record.cluster.cluster_events.iter().rev().find_map(|cluster_event| {
        let ClusterEvent::Elected { at_ns, member, lease, epoch, leads: true } = cluster_event else { return None };
        (*at_ns <= audit.at_ns && *member == audit.member && lease.ends_with(component)).then_some(*epoch)
    })?;
    let has_epoch = |commit: &&&Commit| {
        matches!(commit.new.as_deref(), Some(Object::Lease(it))
            if i64::from(holder_and_epoch(it).1) == epoch)
    };
    Some(world.timeline.history(&format!("{LEASES}{component}")).iter().find(has_epoch)?.revision)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;

    const LEASE: &str = "kube-system/kube-scheduler";

    fn lease(history: &mut ClusterHistoryBuilder, holder: &str, transitions: i32) {
        let json = format!(
            r#"{{"metadata":{{"uid":"u"}},"spec":{{"holderIdentity":"{holder}","leaseTransitions":{transitions}}}}}"#
        );
        history.put("coordination.k8s.io/leases/kube-system/kube-scheduler", &json);
    }

    fn fence(history: &mut ClusterHistoryBuilder, epoch: &str) {
        let pod = ("/registry/core/pods/default/a".to_owned(), "\u{1}{}".to_owned());
        history.put_raw(vec![(format!("/fence/{LEASE}"), epoch.to_owned()), pod]);
    }

    fn history() -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        lease(&mut history, "s1", 0);
        history.elected(0, LEASE, 0, true);
        fence(&mut history, "0");
        lease(&mut history, "s1", 0);
        lease(&mut history, "", 0);
        history.elected(0, LEASE, 0, false);
        lease(&mut history, "s2", 1);
        history.elected(1, LEASE, 1, true);
        fence(&mut history, "1");
        history
    }

    #[test]
    fn increasing_epochs_pass() {
        history().passes(check, Guarantee::C11, 1);
    }

    #[test]
    fn no_write_of_an_epoch_follows_the_next_election() {
        let mut history = history();
        let elected = history.read(|world| world.timeline.history(&format!("{LEASES}kube-scheduler"))[3].revision);
        history.record.cluster.last_writes.insert(format!("{LEASE}=0"), elected - 1);
        history.passes(check, Guarantee::C11, 2);
        history.record.cluster.last_writes.insert(format!("{LEASE}=0"), elected + 1);
        history.flags(check, "epoch 0 of kube-system/kube-scheduler ended");
    }

    #[test]
    fn the_caches_of_a_leader_are_not_older_than_its_epoch() {
        let audited = |revision| {
            let mut history = history();
            let oldest_caches = [("kube-scheduler".to_owned(), ("pods".to_owned(), revision))].into();
            history.record.cluster.audits.push(Audit { at_ns: u64::MAX, member: 1, oldest_caches, ..Audit::default() });
            history
        };
        audited(6).passes(check, Guarantee::C11, 1);
        audited(5).flags(check, "on s2 was elected at revision 6, but caches pods of revision 5");
    }

    #[test]
    fn node_leases_are_ignored() {
        let mut history = ClusterHistoryBuilder::new();
        for holder in ["n1", "n2"] {
            let json = format!(r#"{{"metadata":{{"uid":"u"}},"spec":{{"holderIdentity":"{holder}"}}}}"#);
            history.put("coordination.k8s.io/leases/kube-node-lease/n1", &json);
        }
        history.passes(check, Guarantee::C11, 0);
    }

    #[test]
    fn holder_change_within_an_epoch_is_flagged() {
        let mut history = history();
        lease(&mut history, "s3", 1);
        history.flags(check, "was acquired by \"s3\" at revision 8 in epoch 1, which belongs to \"s2\"");
    }

    #[test]
    fn decreasing_epoch_is_flagged() {
        let mut history = history();
        lease(&mut history, "s3", 0);
        history.flags(check, "went back from epoch 1 to 0 at revision 8");
    }

    #[test]
    fn two_members_of_one_epoch_are_flagged() {
        let mut history = history();
        history.elected(2, LEASE, 1, true);
        history
            .flags(check, "member 2 was elected for kube-system/kube-scheduler in epoch 1, which belongs to member 1");
    }

    #[test]
    fn decreasing_or_invalid_fence_is_flagged() {
        let mut fallen = history();
        fence(&mut fallen, "0");
        fallen.flags(
            check,
            "set to Some(\"0\") at revision 8 together with /registry/core/pods/default/a, after it had been 1",
        );
        let mut broken = history();
        fence(&mut broken, "x");
        broken.flags(check, "which is not an epoch");
    }

    #[test]
    fn a_leader_without_a_successor_tests_nothing() {
        let mut history = ClusterHistoryBuilder::new();
        lease(&mut history, "s1", 0);
        history.elected(0, LEASE, 0, true);
        fence(&mut history, "0");
        history.passes(check, Guarantee::C11, 0);
    }
}
