//! Visitors: clients that watch the cluster's pods and call them at their pod IPs. They call some pods as soon as those
//! get an address, and repeatedly probe some unresponsive ones, to detect a pod that is briefly reachable.

use super::policies::SINGLE;
use super::service_calls::call;
use crate::cluster::{QUIET_NS, Setting};
use crate::random::stream;
use api::ObjectExt;
use api::core::v1::Pod;
use client::{Client, Informers};
use record::{Call, Callee, POD_PORT};
use rt::task::AbortOnDrop;
use rt::time::{Instant, sleep, timeout};
use std::collections::BTreeSet;
use std::time::Duration;

/// Time between two pod calls from a client host.
const VISIT_MS: std::ops::Range<u64> = 1_000..3_000;

/// Timeout of a call. It is short, because most failing calls are blocked by a NetworkPolicy.
const VISIT_TIMEOUT: Duration = Duration::from_millis(900);

/// Probability that a new pod is called at once, in thousandths.
const NEW_PERMILLE: u32 = 300;

/// Number of attempts to reach a new pod, and the interval between them. A pod may get its address before it listens.
const ATTEMPTS: u32 = 15;
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(20);

/// Time for which a visitor probes a single pod, and the timeout of each probe.
const PROBE_DURATION: Duration = Duration::from_secs(2);
const PROBE_TIMEOUT: Duration = Duration::from_millis(150);

/// Calls pods from one host until shortly before the trial ends.
pub(crate) async fn visitor(setting: Setting, host: u32, api: Client) {
    let until_ns = (setting.config.faults_ns + setting.config.calm_ns).saturating_sub(QUIET_NS);
    let mut random = stream(setting.seed, "visitor", host);
    let mut informers = Informers::new(api);
    informers.follow::<Pod>();
    let following = informers.start();
    let mut subscription = following.subscribe();
    let mut seen: BTreeSet<String> = BTreeSet::new();
    let mut visits: Vec<AbortOnDrop<()>> = Vec::new();
    let mut due = Instant::now() + Duration::from_millis(random.range(VISIT_MS));
    while setting.recorder.now_ns() < until_ns {
        let changes = timeout(due - Instant::now(), subscription.next()).await;
        visits.retain(|visit| !visit.is_finished());
        for pod in changes.iter().flatten().filter_map(|change| change.new::<Pod>()) {
            let Some(address) = address(&pod) else { continue };
            if seen.insert(pod.uid().to_owned()) && (is_single(&pod) || random.chance(NEW_PERMILLE)) {
                let visit = visit_new(setting.clone(), host, pod.uid().to_owned(), address);
                visits.push(rt::task::spawn("visit", visit).abort_on_drop());
            }
        }
        // Probes removed pods too, because a force-deleted pod keeps running for its grace period.
        let removed = changes.iter().flatten().filter(|change| change.new::<Pod>().is_none());
        for pod in removed.filter_map(|change| change.old::<Pod>()).filter(|pod| is_single(pod)) {
            let Some(address) = address(&pod) else { continue };
            let visit = probe(setting.clone(), host, pod.uid().to_owned(), address);
            visits.push(rt::task::spawn("visit", visit).abort_on_drop());
        }
        if Instant::now() < due {
            continue;
        }
        due = Instant::now() + Duration::from_millis(random.range(VISIT_MS));
        let caches = following.caches();
        let pods: Vec<_> = caches.all::<Pod>().filter_map(|pod| Some((pod, address(pod)?))).collect();
        let singles: Vec<_> = pods.iter().filter(|(pod, _)| is_single(pod)).collect();
        if let Some((pod, at)) = singles.get(random.below(singles.len().max(1) as u64) as usize) {
            let visit = probe(setting.clone(), host, pod.uid().to_owned(), at.clone());
            visits.push(rt::task::spawn("visit", visit).abort_on_drop());
        }
        let visit = match random.below(4) {
            0 => {
                let name = format!("default/{SINGLE}");
                let at = format!("{SINGLE}.default.svc.{}:80", setting.domain);
                Some((Callee::Service { name, by_name: true }, at))
            }
            _ => {
                let chosen = random.below(pods.len().max(1) as u64) as usize;
                pods.get(chosen).map(|(pod, at)| (Callee::Pod { uid: pod.uid().to_owned() }, at.clone()))
            }
        };
        if let Some((to, at)) = visit {
            let setting = setting.clone();
            let visit = async move { visit_once(&setting, host, to, &at).await };
            visits.push(rt::task::spawn("visit", visit).abort_on_drop());
        }
    }
}

fn is_single(pod: &Pod) -> bool {
    pod.name().starts_with(SINGLE)
}

/// Returns the address at which a pod serves, once it has one.
fn address(pod: &Pod) -> Option<String> {
    let containers = pod.spec.iter().flat_map(|spec| &spec.containers);
    let serves = containers.flat_map(|it| it.ports.iter().flatten()).any(|it| it.container_port == i32::from(POD_PORT));
    let status = pod.status.as_ref().filter(|_| serves && !pod.is_terminating())?;
    let is_over = matches!(status.phase.as_deref(), Some("Succeeded" | "Failed"));
    status.pod_ip.as_ref().filter(|ip| !is_over && !ip.is_empty()).map(|ip| format!("{ip}:{POD_PORT}"))
}

/// Calls a new pod until it responds or the call times out. Records only the last attempt: earlier ones were refused,
/// because the pod was not listening yet.
async fn visit_new(setting: Setting, host: u32, uid: String, address: String) {
    for _ in 0..ATTEMPTS {
        let invoked_ns = setting.recorder.now_ns();
        let answer = call(&address, VISIT_TIMEOUT).await;
        let completed_ns = setting.recorder.now_ns();
        let is_silent = completed_ns - invoked_ns >= VISIT_TIMEOUT.as_nanos() as u64;
        if answer.is_ok() || is_silent {
            let to = Callee::Pod { uid };
            return setting.recorder.called(Call { invoked_ns, completed_ns, client: host, to, answer });
        }
        sleep(ATTEMPT_INTERVAL).await;
    }
}

/// Calls a pod repeatedly until it responds. Records only the last attempt.
async fn probe(setting: Setting, host: u32, uid: String, address: String) {
    let began = Instant::now();
    loop {
        let invoked_ns = setting.recorder.now_ns();
        let answer = call(&address, PROBE_TIMEOUT).await;
        let completed_ns = setting.recorder.now_ns();
        if answer.is_ok() || began.elapsed() >= PROBE_DURATION {
            let to = Callee::Pod { uid };
            return setting.recorder.called(Call { invoked_ns, completed_ns, client: host, to, answer });
        }
        // A refusal is immediate, so wait before retrying.
        sleep(ATTEMPT_INTERVAL).await;
    }
}

async fn visit_once(setting: &Setting, host: u32, to: Callee, address: &str) {
    let invoked_ns = setting.recorder.now_ns();
    let answer = call(address, VISIT_TIMEOUT).await;
    let completed_ns = setting.recorder.now_ns();
    setting.recorder.called(Call { invoked_ns, completed_ns, client: host, to, answer });
}
