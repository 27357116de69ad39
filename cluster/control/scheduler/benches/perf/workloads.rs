//! The workloads, with the opcodes, sizes and thresholds of scheduler_perf's `performance-config.yaml` files.

use crate::templates::{self, Item, NodeTemplate as N, PodTemplate as P, Rule, Scope};
use api::ObjectExt;
use api::core::v1::Pod;
use std::collections::BTreeSet;
use std::time::Duration;

/// Namespace of the measured pods.
pub const MEASURED: &str = "sched-1";
/// Namespace of the pods that exist before, unless they are in sets.
const INITIAL: &str = "sched-0";
const CHURNED: &str = "churn";
/// Number of namespaces over which `CreatePodSets` spreads its pods.
const SETS: usize = 100;

pub struct Workload {
    pub name: &'static str,
    /// Pods per second below which upstream's test fails.
    pub threshold: u32,
    ops: &'static [Op],
}

#[derive(Clone, Copy)]
enum Op {
    CreateNodes(usize, N),
    CreateService,
    /// Creates pods and waits until they are scheduled.
    CreatePods(usize, P),
    CreatePodSets(usize, P),
    /// Runs during the measurement.
    Churn(Churn),
    /// Upstream's `createPods` with `collectMetrics`.
    Measure(usize, P),
}

#[derive(Clone, Copy)]
enum Churn {
    /// Creates five pods a second.
    Create(P),
    /// Creates a node, a huge pod and a Service in one second, and deletes them in the next.
    Recreate,
    /// Deletes 50 a second of the pods that were created last.
    DeletePods,
}

use Op::{CreateNodes, CreatePodSets, CreatePods, CreateService, Measure};

const NODES: Op = CreateNodes(5000, N::Default);
const ONE_ZONE: Op = CreateNodes(5000, N::Zones(&["zone1"]));
const THREE_ZONES: Op = CreateNodes(5000, N::Zones(&["moon-1", "moon-2", "moon-3"]));
const NAMED_NODE: Op = CreateNodes(1, N::Named);

const fn listed(rule: Rule) -> P {
    P::Terms(rule, Scope::Listed)
}

const fn selected(rule: Rule) -> P {
    P::Terms(rule, Scope::Selected)
}

const fn row(name: &'static str, threshold: u32, ops: &'static [Op]) -> Workload {
    Workload { name, threshold, ops }
}

#[rustfmt::skip]
pub const WORKLOADS: &[Workload] = {
    use Rule::{Affinity, AntiAffinity, PreferredAffinity, PreferredAntiAffinity};
    &[
        row("SchedulingBasic", 270, &[NODES, CreatePods(1000, P::Default), Measure(10_000, P::Default)]),
        row("SchedulingDaemonset", 390, &[NAMED_NODE, CreateNodes(15_000, N::Default), Measure(30_000, P::Daemon)]),
        row("PreemptionAsync", 160,
            &[NODES, CreatePods(20_000, P::Low), Op::Churn(Churn::Create(P::High)), Measure(5000, P::Default)]),
        row("Unschedulable", 170,
            &[NODES, CreatePods(100, P::Default), Op::Churn(Churn::Create(P::Huge)), Measure(10_000, P::Default)]),
        row("SchedulingWithMixedChurn", 265, &[NODES, Op::Churn(Churn::Recreate), Measure(10_000, P::Default)]),
        row("SchedulingWhileGated", 130, &[
            NAMED_NODE, CreatePods(10_000, P::Gated), CreatePods(20_000, P::Light), Op::Churn(Churn::DeletePods),
            Measure(20_000, P::Light),
        ]),
        row("TopologySpreading", 85,
            &[THREE_ZONES, CreatePods(5000, P::Default), Measure(5000, P::Spread("DoNotSchedule"))]),
        row("PreferredTopologySpreading", 125,
            &[THREE_ZONES, CreatePods(5000, P::Default), Measure(5000, P::Spread("ScheduleAnyway"))]),
        row("DefaultTopologySpreading", 160,
            &[THREE_ZONES, CreateService, CreatePods(5000, P::Default), Measure(50_000, P::Labelled)]),
        row("SchedulingWithNodeInclusionPolicy", 68,
            &[CreateNodes(4000, N::Default), CreateNodes(1000, N::Tainted), Measure(4000, P::SpreadOverNodes)]),
        row("SchedulingPodAntiAffinity", 60,
            &[NODES, CreatePods(1000, listed(AntiAffinity)), Measure(2000, listed(AntiAffinity))]),
        row("SchedulingPodMatchingAntiAffinity", 543,
            &[NODES, CreatePods(1000, listed(AntiAffinity)), Measure(5000, P::Green)]),
        row("SchedulingPodAffinity", 35,
            &[ONE_ZONE, CreatePods(5000, listed(Affinity)), Measure(5000, listed(Affinity))]),
        row("SchedulingPreferredPodAffinity", 90,
            &[NODES, CreatePods(5000, listed(PreferredAffinity)), Measure(5000, listed(PreferredAffinity))]),
        row("SchedulingPreferredPodAntiAffinity", 90,
            &[NODES, CreatePods(5000, listed(PreferredAntiAffinity)), Measure(5000, listed(PreferredAntiAffinity))]),
        row("SchedulingNodeAffinity", 220,
            &[ONE_ZONE, CreatePods(5000, P::NodeAffinity), Measure(10_000, P::NodeAffinity)]),
        row("MixedSchedulingBasePod", 140, &[
            ONE_ZONE, CreatePods(2000, P::Default), CreatePods(2000, listed(Affinity)),
            CreatePods(2000, listed(AntiAffinity)),
            CreatePods(2000, listed(PreferredAffinity)), CreatePods(2000, listed(PreferredAntiAffinity)),
            Measure(5000, P::Default),
        ]),
        row("SchedulingRequiredPodAntiAffinityWithNSSelector", 24,
            &[CreateNodes(6000, N::Default), CreatePodSets(4000, selected(AntiAffinity)),
              Measure(2000, selected(AntiAffinity))]),
        row("SchedulingPreferredAntiAffinityWithNSSelector", 55,
            &[NODES, CreatePodSets(4000, selected(PreferredAntiAffinity)),
              Measure(2000, selected(PreferredAntiAffinity))]),
        row("SchedulingRequiredPodAffinityWithNSSelector", 35,
            &[ONE_ZONE, CreatePodSets(5000, selected(Affinity)), Measure(2000, selected(Affinity))]),
        row("SchedulingPreferredAffinityWithNSSelector", 90,
            &[NODES, CreatePodSets(5000, selected(PreferredAffinity)), Measure(5000, selected(PreferredAffinity))]),
        row("SchedulingGatedPodsWithPodAffinityImpactForThroughput", 110,
            &[NAMED_NODE, CreatePods(10_000, P::GatedWithAffinity), Measure(20_000, P::Labelled)]),
        row("SchedulingSecrets", 260, &[NODES, CreatePods(1000, P::WithSecret), Measure(10_000, P::WithSecret)]),
        row("SchedulingCSIPVs", 48,
            &[CreateNodes(5000, N::Csi), CreatePods(5000, P::WithVolume), Measure(5000, P::WithVolume)]),
    ]
};

/// The objects of a workload, in the order in which they are created.
#[derive(Default)]
pub struct Script {
    pub namespaces: Vec<Item>,
    /// All other objects except pods.
    pub objects: Vec<Item>,
    /// Sets of pods. Each is scheduled before the next is created.
    pub initial: Vec<Vec<Pod>>,
    pub measured: Vec<Pod>,
    churn: Option<Churn>,
}

/// A change during the measurement.
pub enum Action {
    Create(Item),
    Delete(Item),
}

impl Script {
    /// Makes the objects, with all numbers divided by `divisor`.
    pub fn new(workload: &Workload, divisor: usize) -> Self {
        let mut script = Self { objects: vec![templates::priority_class()], ..Self::default() };
        for op in workload.ops {
            match *op {
                CreateNodes(count, template) => {
                    // Nodes are rounded up and pods down, so that all pods still fit.
                    let numbers = (script.nodes()..).take(count.div_ceil(divisor));
                    script.objects.extend(numbers.flat_map(|number| templates::node(template, number)));
                }
                CreateService => script.objects.push(templates::service(MEASURED)),
                CreatePods(count, template) => {
                    let pods = script.pods(count / divisor, template, |_| INITIAL.to_owned());
                    script.initial.push(pods);
                }
                CreatePodSets(count, template) => {
                    let pods = script.pods(count / divisor, template, |number| format!("init-ns-{}", number % SETS));
                    script.initial.push(pods);
                }
                Op::Churn(churn) => script.churn = Some(churn),
                Measure(count, template) => {
                    script.measured = script.pods(count / divisor, template, |_| MEASURED.to_owned())
                }
            }
        }
        let names: BTreeSet<&str> =
            script.initial.iter().flatten().map(Pod::namespace).chain([MEASURED, CHURNED]).collect();
        script.namespaces = names.into_iter().map(templates::namespace).collect();
        script
    }

    fn pods(&mut self, count: usize, template: P, namespace: impl Fn(usize) -> String) -> Vec<Pod> {
        let pod = |number| {
            let (namespace, name) = (namespace(number), format!("pod-{}-{number}", self.initial.len()));
            if matches!(template, P::WithVolume) {
                self.objects.extend(templates::storage(&namespace, &name));
            }
            *templates::pod(template, &namespace, &name)
        };
        (0..count).map(pod).collect()
    }

    pub fn nodes(&self) -> usize {
        self.objects.iter().filter(|item| matches!(item, Item::Node(_))).count()
    }

    /// Returns the changes during the measurement, each with its time from the start.
    pub fn churn(&self) -> impl Iterator<Item = (Duration, Vec<Action>)> {
        (0_u32..).map_while(|tick| {
            let (interval_ms, actions) = match self.churn? {
                Churn::Create(template) => {
                    (200, vec![Action::Create(Item::Pod(templates::pod(template, CHURNED, &format!("churn-{tick}"))))])
                }
                Churn::Recreate => {
                    let mut items = templates::node(N::Default, usize::MAX);
                    items.extend([Item::Pod(templates::pod(P::Huge, CHURNED, "churn")), templates::service(CHURNED)]);
                    (1000, items.into_iter().map(if tick % 2 == 0 { Action::Create } else { Action::Delete }).collect())
                }
                Churn::DeletePods => {
                    let pod = self.initial.last()?.get(tick as usize)?;
                    (20, vec![Action::Delete(Item::Pod(Box::new(pod.clone())))])
                }
            };
            Some((Duration::from_millis(interval_ms) * tick, actions))
        })
    }
}
