//! Measures the requests of all clients, and compares them with the expectations. Pure.

use super::REST_MS;
use super::clients::Caller;
use crate::course::Run;
use crate::outcome::Drill;
use crate::settings::Limits;
use crate::workload::Model;
use record::{ApplicationHistory, Broken, FailedRequests, Measure, Requests, Unproven, UnprovenCause};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

const MS_NS: u64 = 1_000_000;

/// Failures that are this close count as one period, since only some requests meet a broken endpoint.
const SAME_PERIOD_MS: u64 = 2_000;

/// Time after the last step in which requests count even if nothing happens.
const AFTERMATH_MS: u64 = 90_000;

/// Maximum number of periods of failures that a record has for one route, and of clients that one of them names.
const MAX_PERIODS: usize = 200;
const MAX_NAMED: usize = 4;

pub(super) fn limits(model: &Model, service: usize) -> Limits {
    model.settings.limits(Drill::Storm.name(), &model.services[service].subject)
}

/// Adds the results of the requests. They replace or raise the measures that were computed from endpoints. The last
/// step has ended at `healed_ms`.
pub(super) fn judge(
    model: &Model,
    run: &Run,
    callers: &[Caller],
    (healed_ms, cause): (u64, UnprovenCause),
    history: &mut ApplicationHistory,
) {
    let mut routes: BTreeMap<(&str, usize), Vec<&Caller>> = BTreeMap::new();
    callers.iter().for_each(|it| routes.entry((&it.client.route.name, it.client.route.service)).or_default().push(it));
    let changed_ms =
        run.courses.iter().filter_map(|it| Some(it.ready.last()?.0)).fold(healed_ms + AFTERMATH_MS, u64::max);
    let at_rest = run.duration_ms.saturating_sub(REST_MS)..u64::MAX;
    for ((name, service), callers) in routes {
        let limits = limits(model, service);
        if limits.ignore {
            continue;
        }
        // Idle time must not water a share down, so requests count only until the last change or failure.
        let last_ms = callers.iter().filter_map(|it| Some(it.tally.streaks.last()?.ms.end)).fold(changed_ms, u64::max);
        let requests = Requests { failures: periods(model, &callers), ..total(name, &callers, 0..last_ms + 1) };
        let worst = callers.iter().rev().max_by_key(|it| it.tally.outage_ms()).expect("a route has a client");
        let is_out = callers.iter().flat_map(|it| it.tally.outages()).any(|it| it.is_open);
        let failing = callers.iter().find_map(|caller| {
            let last = caller.tally.failing_since(at_rest.start)?;
            let (from, suspect) = (caller.client.describe(model), caller.client.suspect(model));
            Some(format!("requests to {name} {from} still fail: {}{suspect}", last.error))
        });
        let mut broken = Vec::from_iter(outage(model, name, worst, limits));
        broken.extend(beyond_limits(&requests, limits, "", last_ms.min(run.duration_ms)));
        broken.extend(beyond_limits(&total(name, &callers, at_rest.clone()), limits, " at rest", run.duration_ms));
        for new in broken {
            if history.broken.iter().all(|it| it.expectation != new.expectation) {
                history.broken.push(new);
            }
        }
        raise(history, format!("{name}: outage"), requests.outage_ns, is_out);
        let degraded_ns = requests.failures.iter().filter(|it| !it.is_outage).map(|it| it.until_ns - it.from_ns).sum();
        raise(history, format!("{name}: some requests fail"), degraded_ns, failing.is_some() && !is_out);
        // A bound on the share accepts some failures, but an open outage would exceed it in a longer trial.
        let obstacle = failing.filter(|_| is_out || limits.max_failed_per_million.is_none());
        history.unproven.extend(obstacle.map(|obstacle| Unproven { subject: name.to_owned(), obstacle, cause }));
        history.requests.push(requests);
        history.requests.iter_mut().for_each(|it| it.failures.truncate(MAX_PERIODS));
    }
}

/// Adds up the requests that were sent in a period.
fn total(name: &str, callers: &[&Caller], within_ms: Range<u64>) -> Requests {
    let tallies = || callers.iter().map(|it| &it.tally);
    let sent = || tallies().flat_map(|it| &it.requests).filter(|(at_ms, _)| within_ms.contains(at_ms));
    let mut latencies = Vec::from_iter(sent().filter_map(|(_, latency)| *latency));
    latencies.sort_unstable();
    let percentile = latencies.get((latencies.len() * 99).div_ceil(100).saturating_sub(1));
    Requests {
        name: name.to_owned(),
        sent: sent().count() as u64,
        failed: (sent().count() - latencies.len()) as u64,
        excluded: tallies().map(|it| it.excluded).sum(),
        outage_ns: tallies().map(|it| it.outage_ms()).max().unwrap_or(0) * MS_NS,
        latency_ns: percentile.map_or(0, |ms| ms * MS_NS),
        last_ns: tallies().filter_map(|it| it.requests.last()).map(|(at_ms, _)| at_ms * MS_NS).max().unwrap_or(0),
        failures: Vec::new(),
    }
}

fn outage(model: &Model, name: &str, worst: &Caller, limits: Limits) -> Option<Broken> {
    let allowed_s = limits.max_outage_seconds.unwrap_or(0);
    let mut total_ms = 0;
    let excess = worst.tally.outages().find(|it| {
        total_ms += it.ms.end - it.ms.start;
        total_ms > u64::from(allowed_s) * 1_000
    })?;
    let (from, time) = (worst.client.describe(model), reports::seconds(worst.tally.outage_ms() * MS_NS));
    Some(Broken {
        expectation: format!("Outage of {name}"),
        at_ns: (excess.ms.end + u64::from(allowed_s) * 1_000 - total_ms) * MS_NS,
        text: format!(
            "{name} fails all requests {from} for {time} (max_outage_seconds is {allowed_s}): {}{}",
            excess.error,
            worst.client.suspect(model)
        ),
    })
}

/// Compares requests with the limits. `when` follows their description.
fn beyond_limits(requests: &Requests, limits: Limits, when: &str, at_ms: u64) -> Vec<Broken> {
    let Requests { name, sent, failed, latency_ns, .. } = requests;
    let share =
        limits.max_failed_per_million.filter(|limit| failed * 1_000_000 > sent * u64::from(*limit)).map(|limit| {
            let percent = 100.0 * *failed as f64 / *sent as f64;
            (
                "max_failed_percent",
                f64::from(limit) / 1e4,
                format!("fails {failed} of {sent} requests{when}, or {percent:.2} %"),
            )
        });
    let latency = limits.max_latency_ms.filter(|limit| *latency_ns > u64::from(*limit) * MS_NS).map(|limit| {
        ("max_latency_ms", f64::from(limit), format!("has a p99 latency of {} ms{when}", latency_ns / MS_NS))
    });
    let broken = |(key, limit, effect)| Broken {
        expectation: format!("{key} of {name}"),
        at_ns: at_ms * MS_NS,
        text: format!("{name} {effect} ({key} is {limit})"),
    };
    share.into_iter().chain(latency).map(broken).collect()
}

/// Returns the outages of all clients, and the periods in which only some of their requests failed.
fn periods(model: &Model, callers: &[&Caller]) -> Vec<FailedRequests> {
    let streaks =
        callers.iter().flat_map(|caller| caller.tally.streaks.iter().map(|it| (it, caller.client.describe(model))));
    let mut periods =
        Vec::from_iter(streaks.map(|(it, from)| (it.is_outage, it.ms.clone(), &it.error, BTreeSet::from([from]))));
    periods.sort_by_key(|(is_outage, ms, ..)| (*is_outage, ms.start));
    periods.dedup_by(|next, last| {
        let is_same = next.0 == last.0 && next.1.start <= last.1.end + if last.0 { 0 } else { SAME_PERIOD_MS };
        if is_same {
            last.1.end = last.1.end.max(next.1.end);
            last.3.append(&mut next.3);
        }
        is_same
    });
    periods.sort_by_key(|(_, ms, ..)| ms.start);
    let describe = |(is_outage, ms, error, clients): (bool, Range<u64>, &String, BTreeSet<String>)| {
        let clients = match clients.len() {
            ..=MAX_NAMED => Vec::from_iter(clients).join(", "),
            count => format!("of {count} clients"),
        };
        let text = format!("{} requests {clients} fail: {error}", if is_outage { "all" } else { "some" });
        FailedRequests { from_ns: ms.start * MS_NS, until_ns: ms.end * MS_NS, is_outage, text }
    };
    periods.into_iter().map(describe).collect()
}

fn raise(history: &mut ApplicationHistory, name: String, ns: u64, is_open: bool) {
    match history.measures.iter_mut().find(|it| it.name == name) {
        Some(known) => *known = Measure { name, ns: ns.max(known.ns), is_open: is_open || known.is_open },
        None => history.measures.push(Measure { name, ns, is_open }),
    }
}
