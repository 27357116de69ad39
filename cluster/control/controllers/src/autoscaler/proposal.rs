//! Turns the values of one metric into a number of replicas, by the algorithm in Kubernetes' documentation. Values are
//! in thousandths.

use crate::pod;
use api::autoscaling::v2::{MetricTarget, MetricValueStatus};
use api::core::v1::Pod;
use api::{ObjectExt, Quantity, QuantityText, SignedDuration, Timestamp};
use std::collections::BTreeMap;
use std::ops::RangeInclusive;

/// Period after a pod's start in which its CPU usage may be due to initialization, as upstream.
const CPU_INITIALIZATION: SignedDuration = SignedDuration::from_secs(300);
/// A pod whose readiness last changed this soon after its start has never been ready, as upstream.
const INITIAL_READINESS: SignedDuration = SignedDuration::from_secs(30);

/// A number of replicas, with the metric value that it is based on.
pub(super) type Proposal = (i32, MetricValueStatus);

/// The target of an autoscaler.
pub(super) struct Workload<'a> {
    pub pods: Vec<&'a Pod>,
    pub current: i32,
    pub tolerated: RangeInclusive<f64>,
    pub now: Timestamp,
}

/// The value of a pod.
pub(super) struct Sample {
    pub value: f64,
    /// Beginning of the measurement, if the value is CPU usage.
    pub cpu_since: Option<Timestamp>,
}

pub(super) fn milli(text: &QuantityText) -> f64 {
    Quantity::parse(&text.0).map_or(0.0, |quantity| quantity.milli_value() as f64)
}

fn text(milli: f64) -> Option<QuantityText> {
    Some(Quantity::of_milli(milli as i64).to_text())
}

/// Sums over pods. A pod's weight is its request if the target is a utilization, and otherwise 1.
#[derive(Clone, Copy, Default)]
struct Sum {
    pods: f64,
    value: f64,
    weight: f64,
}

impl Sum {
    fn add(&mut self, other: Self) {
        *self =
            Self { pods: self.pods + other.pods, value: self.value + other.value, weight: self.weight + other.weight };
    }
}

impl Workload<'_> {
    /// Proposes a size from a per-pod metric. Pods without a usable value are counted so as to minimize the change.
    ///
    /// # Errors
    /// No pod has a usable value, or `request` fails.
    pub(super) fn by_pods(
        &self,
        samples: &BTreeMap<String, Sample>,
        target: &MetricTarget,
        request: &dyn Fn(&Pod) -> Result<f64, String>,
    ) -> Result<Proposal, String> {
        let percent = target.average_utilization.filter(|_| target.average_value.is_none()).map(f64::from);
        let wanted = percent.or(target.average_value.as_ref().map(milli)).ok_or("the metric has no average target")?;
        let [mut measured, mut missing, mut starting] = [Sum::default(); 3];
        for pod in self.pods.iter().filter(|pod| pod::is_active(pod)) {
            let idle = Sum { pods: 1.0, value: 0.0, weight: if percent.is_some() { request(pod)? } else { 1.0 } };
            match samples.get(pod.name()) {
                _ if pod::phase(pod) == "Pending" => starting.add(idle),
                None => missing.add(idle),
                Some(sample) if sample.cpu_since.is_some_and(|since| self.is_starting(pod, since)) => {
                    starting.add(idle)
                }
                Some(sample) => measured.add(Sum { value: sample.value, ..idle }),
            }
        }
        if measured.weight <= 0.0 {
            return Err("did not receive metrics for targeted pods (pods might be unready)".to_owned());
        }
        let unit = if percent.is_some() { 100.0 } else { 1.0 };
        let level = |sum: Sum| (sum.value * unit / sum.weight).floor();
        let rises = level(measured) > wanted;
        let mut assumed = measured;
        if rises {
            assumed.add(missing);
            assumed.add(starting);
        } else {
            assumed.add(Sum { value: missing.weight * wanted.max(unit) / unit, ..missing });
        }
        let replicas = match self.scaled(level(assumed), wanted, assumed.pods) {
            _ if rises != (level(assumed) > wanted) => self.current,
            replicas if rises => replicas.max(self.current),
            replicas => replicas.min(self.current),
        };
        let average_utilization = percent.map(|_| level(measured) as i32);
        Ok((
            replicas,
            MetricValueStatus { average_utilization, average_value: text(measured.value / measured.pods), value: None },
        ))
    }

    /// Proposes a size from a single value for the whole workload.
    ///
    /// # Errors
    /// The target is a utilization.
    pub(super) fn by_total(&self, total: f64, target: &MetricTarget) -> Result<Proposal, String> {
        let mut status = MetricValueStatus::default();
        if let Some(each) = target.average_value.as_ref().filter(|_| target.type_ != "Value" || target.value.is_none())
        {
            let pods = f64::from(self.current);
            status.average_value = text((total / pods.max(1.0)).ceil());
            return Ok((self.scaled(total, milli(each) * pods.max(1.0), pods), status));
        }
        let wanted = target.value.as_ref().ok_or("neither a value target nor an average value target was set")?;
        let ready = self.pods.iter().filter(|pod| pod::is_ready(pod)).count();
        status.value = text(total);
        // Pods that are still starting must not take a target with work to do back to zero.
        Ok((self.scaled(total, milli(wanted), ready as f64).max((total > 0.0).into()), status))
    }

    fn scaled(&self, level: f64, wanted: f64, pods: f64) -> i32 {
        match self.current {
            0 => (level / wanted).ceil() as i32,
            _ if self.tolerated.contains(&(level / wanted)) => self.current,
            _ => (level * pods / wanted).ceil() as i32,
        }
    }

    /// Returns whether CPU usage measured from `since` on may include the pod's initialization.
    fn is_starting(&self, pod: &Pod, since: Timestamp) -> bool {
        let started = pod.status.as_ref().and_then(|status| status.start_time.as_ref());
        let changed = pod::condition(pod, "Ready").and_then(|ready| ready.last_transition_time.as_ref());
        let (Some(started), Some(changed)) = (started, changed) else { return true };
        if self.now.duration_since(started.0) < CPU_INITIALIZATION {
            !pod::is_ready(pod) || since < changed.0
        } else {
            !pod::is_ready(pod) && changed.0.duration_since(started.0) < INITIAL_READINESS
        }
    }
}
