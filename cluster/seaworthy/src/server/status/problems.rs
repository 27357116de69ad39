//! Decides what needs an operator's attention. Pure.

use super::{Answer, ServerStatus};
use crate::server::membership::{MemberInfo, MemberRole, settings};
use remedy::Remedy;
use rt::time::Timestamp;

/// Number of entries by which a member may be behind: several seconds of writes on a busy cluster.
const MAX_LAG: u64 = 5_000;

/// Share of the quota from which space needs attention, the same at which the log warns.
const QUOTA_PERCENT: u64 = 80;

/// Time before its end from which a certificate needs attention. Automatic renewal is due a month earlier.
const CERTIFICATE_DAYS: i64 = 90;

/// Accepts the answer from a member's address only if it comes from that member.
pub(super) fn identify(cluster_id: &str, member: &MemberInfo, status: ServerStatus) -> Answer {
    if member.role == MemberRole::Listed || (status.id == member.id && status.cluster_id == cluster_id) {
        return Ok(status);
    }
    let state = status.unready.map_or("check the addresses".to_owned(), |why| format!("it is not ready: {why}"));
    Err(format!("another server than member {} answers at {}; {state}", member.id, member.server.api))
}

/// Returns the problems of a cluster in which `newest` is the highest applied index. A problem that several servers have
/// is listed once, after their names.
pub(super) fn of_cluster(answers: &[(MemberInfo, Answer)], newest: u64, now: Timestamp) -> Vec<String> {
    let mut grouped: Vec<(String, Vec<&str>)> = Vec::new();
    for (member, answer) in answers {
        let mut problems = answer.as_ref().map_or_else(|why| vec![why.clone()], |server| of_server(server, now));
        if let Some(lag) = answer.as_ref().ok().map(|server| newest - server.applied).filter(|lag| *lag > MAX_LAG) {
            problems.push(format!("{lag} entries behind; check its disk and network"));
        }
        for problem in problems {
            match grouped.iter_mut().find(|(known, _)| *known == problem) {
                Some((_, names)) => names.push(&member.server.name),
                None => grouped.push((problem, vec![&member.server.name])),
            }
        }
    }
    let named = grouped.into_iter().map(|(problem, names)| format!("{}: {problem}", names.join(", ")));
    let running = answers.iter().filter_map(|(member, answer)| Some((&*member.server.name, answer.as_ref().ok()?)));
    let settings: Vec<_> = running.map(|(name, server)| (name, &server.report.settings)).collect();
    majority(answers).into_iter().chain(named).chain(settings::differences(&settings)).collect()
}

fn majority(answers: &[(MemberInfo, Answer)]) -> Option<String> {
    let voters = || answers.iter().filter(|(member, _)| member.role == MemberRole::Voter);
    let (all, answering) = (voters().count(), voters().filter(|(_, answer)| answer.is_ok()).count());
    let has_leader = answers.iter().any(|(member, _)| member.role == MemberRole::Leader);
    (!has_leader && all > 0 && 2 * answering <= all)
        .then(|| format!("no majority: {answering} of {all} voters answered; {}", Remedy::StartOrRecover))
}

/// Returns the problems that a server can see by itself.
pub(super) fn of_server(server: &ServerStatus, now: Timestamp) -> Vec<String> {
    let mut problems: Vec<String> = server.unready.iter().map(|why| format!("not ready: {why}")).collect();
    problems.extend(server.diverged.iter().map(|id| {
        format!("alarm: its data differs from that of member {id}; save a snapshot of each, then replace the wrong one")
    }));
    let percent = server.bytes.saturating_mul(100).checked_div(server.quota_bytes).unwrap_or(0);
    if percent >= QUOTA_PERCENT && server.etcd.is_some() {
        problems.push(format!("etcd uses {percent}% of its quota; compact and defragment it, or raise the quota"));
    } else if percent >= QUOTA_PERCENT {
        problems.push(format!("the store uses {percent}% of its quota; delete objects, or raise --quota-bytes"));
    }
    for (name, end) in &server.report.certificates {
        let when = match end.saturating_sub(now.unix_ns / 1_000_000_000).div_euclid(24 * 3600) {
            ..0 => "has expired".to_owned(),
            days @ 0..CERTIFICATE_DAYS => format!("expires in {days} days"),
            _ => continue,
        };
        let remedy = if name == "authority" { Remedy::RotateAuthority.text() } else { "see the server's log" };
        problems.push(format!("the {name} certificate {when}; {remedy}"));
    }
    let rotations = server.report.rotations.iter();
    problems.extend(
        rotations
            .map(|(key, state)| format!("the rotation of {key} is unfinished: {state}; {}", Remedy::ContinueRotation)),
    );
    problems.extend(server.report.problems.iter().cloned());
    problems
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::server::membership::{MemberList, Named};
    use crate::server::status::ClusterStatus;
    use expect_test::{Expect, expect};

    /// Judges three healthy servers after a change; `None` is a server that does not answer.
    fn check(leader: u64, change: impl Fn(ServerStatus) -> Option<ServerStatus>, expected: Expect) {
        let member = |id| MemberInfo {
            id,
            server: Named { name: format!("s{id}"), peer: String::new(), api: format!("s{id}:6443") },
            role: if id == leader { MemberRole::Leader } else { MemberRole::Voter },
        };
        let healthy = |id| ServerStatus { id, applied: 9_000, bytes: 79, quota_bytes: 100, ..ServerStatus::default() };
        let answers = (1..=3).map(|id| change(healthy(id)).ok_or("silent".to_owned())).collect();
        let list = MemberList { cluster_id: String::new(), members: (1..=3).map(member).collect() };
        expected.assert_eq(&ClusterStatus::new(list, answers, Timestamp { unix_ns: 0 }).problems.join("\n"));
    }

    #[test]
    fn a_lost_majority_comes_first() {
        check(1, Some, expect![""]);
        check(1, |server| (server.id < 3).then_some(server), expect!["s3: silent"]);
        check(
            0,
            |server| (server.id == 1).then_some(server),
            expect![[r#"
            no majority: 1 of 3 voters answered; start the other servers, or run `seaworthy recover` if they are lost for good
            s2, s3: silent"#]],
        );
    }

    #[test]
    fn space_lag_alarms_and_strangers_need_attention() {
        let change = |server: ServerStatus| {
            Some(match server.id {
                1 => ServerStatus { bytes: 80, diverged: vec![2], ..server },
                2 => ServerStatus { bytes: 80, applied: 3_999, ..server },
                _ => ServerStatus { cluster_id: "other".to_owned(), applied: 99_000, ..server },
            })
        };
        check(
            1,
            change,
            expect![[r#"
            s1: alarm: its data differs from that of member 2; save a snapshot of each, then replace the wrong one
            s1, s2: the store uses 80% of its quota; delete objects, or raise --quota-bytes
            s2: 5001 entries behind; check its disk and network
            s3: another server than member 3 answers at s3:6443; check the addresses"#]],
        );
    }

    #[test]
    fn certificates_need_attention_in_their_last_90_days() {
        let change = |mut server: ServerStatus| {
            let end = [90 * 86_400, 90 * 86_400 - 1, -1][server.id as usize - 1];
            server.report.certificates.insert("authority".to_owned(), end);
            Some(server)
        };
        check(
            1,
            change,
            expect![[r#"
            s2: the authority certificate expires in 89 days; run `seaworthy rotate authority trust`
            s3: the authority certificate has expired; run `seaworthy rotate authority trust`"#]],
        );
    }
}
