//! Relieves node pressure: removes dead containers and unused images first, then evicts pods one at a time.

use super::super::health::{UpkeepPod, UpkeepRequest};
use super::files::Scope;
use super::{Memory, PERIOD, UpkeepLoop};
use crate::metrics::EVICTIONS;
use crate::pod::{EVICTED, Eviction};
use crate::upkeep::evict::{self, Candidate};
use crate::upkeep::measure::Measured;
use crate::upkeep::threshold::{Condition, Signal, Threshold, is_relieved};
use api::ObjectExt;
use api::core::v1::Pod;
use client::Note;
use client::plan::reference;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

/// Grace period of a hard eviction, as in Kubernetes.
const HARD_GRACE_S: u64 = 1;
/// Maximum wait for evicted pods to terminate before others are considered, as in Kubernetes.
const TERMINATION_TIMEOUT: Duration = Duration::from_secs(30);
/// Interval between checks whether evicted pods have terminated, as in Kubernetes.
const TERMINATION_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Time for the removal of dead containers, before its effect is measured.
const RECLAIM_DELAY: Duration = Duration::from_secs(5);

impl UpkeepLoop {
    /// Detects resource pressure and relieves it. Returns the UIDs of the evicted pods.
    pub(super) async fn relieve(&self, memory: &mut Memory) -> Vec<String> {
        let pods = self.shared.lock().kept();
        let Some(mut measured) = self.measure(memory, &pods, Scope::Usual).await else { return Vec::new() };
        let upkeep = &self.config.upkeep;
        let now = self.clock.now().monotonic;
        let observed = measured.observations();
        let thresholds = upkeep.all_thresholds();
        thresholds.iter().for_each(|threshold| self.metrics.add(EVICTIONS, [threshold.signal.name()], 0));
        let pressure = memory.watch.evaluate(&thresholds, upkeep.pressure_transition, &observed, now);
        if pressure.starved.as_ref().is_some_and(|threshold| threshold.signal == Signal::Pids) {
            self.count_processes(&pods, &mut measured).await;
        }
        let measured = Arc::new(measured);
        self.update_conditions(pressure.conditions, measured.clone());
        let active = pods.iter().filter(|kept| kept.is_active && !evict::is_critical(&kept.pod));
        let mut evicted = Vec::new();
        let default_limit = upkeep.pod_storage.map(|amount| amount.of(self.config.capacity.storage_bytes));
        for UpkeepPod { pod, .. } in active {
            let Some(usage) = measured.pods.get(pod.uid()) else { continue };
            let over_default = || evict::over_default_limit(pod, usage, default_limit?);
            if let Some(message) = evict::over_limit(pod, usage, measured.one_disk).or_else(over_default) {
                self.evict(pod, message, Eviction { grace_s: HARD_GRACE_S, disruption: false }).await;
                evicted.push(pod.uid().to_owned());
            }
        }
        let Some(threshold) = pressure.starved.filter(|_| evicted.is_empty()) else { return evicted };
        self.note(true, "EvictionThresholdMet", format!("Attempting to reclaim {}", threshold.signal.resource()));
        let is_disk = !matches!(threshold.signal, Signal::Memory | Signal::PodMemory | Signal::Pids);
        let afresh;
        let candidates = if is_disk {
            self.reclaim(memory, &threshold, measured.one_disk).await;
            afresh = self.measure(memory, &pods, Scope::BeforeEviction).await;
            let Some(afresh) = afresh.as_ref().filter(|it| !is_relieved(&thresholds, &it.observations())) else {
                return evicted;
            };
            holders_of_files(&pods, afresh)
        } else {
            candidates(&pods, &measured)
        };
        let next = evict::next(&candidates, threshold.signal, measured.one_disk);
        if let (Some(next), Some(observed)) = (next, observed.get(&threshold.signal)) {
            mark::sometimes!("pod evicted under pressure");
            self.metrics.add(EVICTIONS, [threshold.signal.name()], 1);
            let grace_s = if threshold.is_hard() { HARD_GRACE_S } else { upkeep.soft_grace_s };
            let message = evict::message(&next, &threshold, *observed);
            self.evict(next.pod, message, Eviction { grace_s, disruption: true }).await;
            evicted.push(next.pod.uid().to_owned());
        }
        evicted
    }

    /// Frees disk space without evicting pods.
    async fn reclaim(&self, memory: &mut Memory, threshold: &Threshold, one_disk: bool) {
        // Containers and images may be on another disk.
        if one_disk || matches!(threshold.signal, Signal::ImageBytes | Signal::ImageInodes) {
            self.order(UpkeepRequest::Reclaim).await;
            rt::time::sleep(RECLAIM_DELAY).await;
            self.remove_unused_images(memory).await;
        }
    }

    async fn evict(&self, pod: &Pod, message: String, eviction: Eviction) {
        let note = Note { regarding: reference(pod), warning: true, reason: EVICTED, message: message.clone() };
        self.recorder.record(&note);
        self.order(UpkeepRequest::Evict { uid: pod.uid().to_owned(), reason: EVICTED, message, eviction }).await;
    }

    /// Waits until evicted pods have terminated, because their usage counts until then. Gives up after a timeout.
    pub(super) async fn await_termination(&self, evicted: &[String]) {
        let deadline = self.clock.now().monotonic + TERMINATION_TIMEOUT;
        while self.clock.now().monotonic < deadline {
            rt::time::sleep(TERMINATION_POLL_INTERVAL).await;
            let inner = self.shared.lock();
            if evicted.iter().all(|uid| inner.pods.get(uid).is_none_or(|entry| entry.ended)) {
                return;
            }
        }
        tracing::warn!(?evicted, "evicted pods are still running");
        rt::time::sleep(PERIOD).await;
    }

    /// Updates the Node's conditions, and records an event for each one that changed.
    fn update_conditions(&self, conditions: BTreeSet<Condition>, measured: Arc<Measured>) {
        let before = {
            let mut inner = self.shared.lock();
            inner.health.measured = Some(measured);
            std::mem::replace(&mut inner.health.pressure, conditions.clone())
        };
        if before == conditions {
            return;
        }
        for changed in before.symmetric_difference(&conditions) {
            let reason = match (changed, conditions.contains(changed)) {
                (Condition::Memory, true) => "NodeHasInsufficientMemory",
                (Condition::Memory, false) => "NodeHasSufficientMemory",
                (Condition::Disk, true) => "NodeHasDiskPressure",
                (Condition::Disk, false) => "NodeHasNoDiskPressure",
                (Condition::Pid, true) => "NodeHasInsufficientPID",
                (Condition::Pid, false) => "NodeHasSufficientPID",
            };
            self.note(false, reason, format!("Node {} status is now: {reason}", self.config.node));
        }
        self.shared.node_changed().notify_one();
    }
}

/// Returns the pods whose eviction would free disk space, whether or not a container runs.
fn holders_of_files<'a>(pods: &'a [UpkeepPod], measured: &'a Measured) -> Vec<Candidate<'a>> {
    let holders = pods.iter().filter(|kept| !kept.is_over);
    holders.map(|kept| Candidate { pod: &kept.pod, usage: measured.pods.get(kept.pod.uid()) }).collect()
}

/// Returns the pods whose eviction would free memory or PIDs. That includes terminating pods: shortening their grace
/// period spares others. The listing is used only if the runtime has measured nothing, because it is older than the
/// measurement.
fn candidates<'a>(pods: &'a [UpkeepPod], measured: &'a Measured) -> Vec<Candidate<'a>> {
    let has_none = measured.pods.values().all(|usage| usage.containers.is_empty());
    let candidates = pods.iter().filter_map(|kept| {
        let usage = measured.pods.get(kept.pod.uid()).filter(|usage| !usage.containers.is_empty());
        let runs = if has_none { !kept.running.is_empty() } else { usage.is_some() };
        (runs && !kept.is_over).then_some(Candidate { pod: &kept.pod, usage })
    });
    candidates.collect()
}
