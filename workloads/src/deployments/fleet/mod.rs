//! The owners of workloads other than Deployments. Each is a [`Routine`], and one loop follows them all.

mod absent_nodes;
mod affinities;
mod assorted;
mod batch;
mod cloud;
mod configuration;
mod edits;
mod fronts;
mod scarcity;
mod sets;
mod slices;
mod volumes;

use super::Setting;
use super::ask::ApiWrite;
use super::user::{insist, pauses, perform};
use crate::random::stream;
use record::Habit;
use rt::random::Random;
use rt::task::JoinHandle;
use serde_json::{Value, json};
use std::ops::Range;

const NAMESPACE: &str = record::READERS_NAMESPACE;

/// Value of the external metric that the autoscaler follows. Its owner changes the target instead.
pub const QUEUE_LENGTH: u32 = 12;

/// Name of the CSI driver that simulated clusters have for [`Habit::Disks`].
pub const DISK_DRIVER: &str = "disks.example.com";

/// Share of owners who stop before the faults do, in thousandths. No later change of theirs repairs what a fault has left.
const STOPS_EARLY_PERMILLE: u32 = 300;

/// The ways to delete an owner.
const POLICIES: [&str; 3] = ["Background", "Foreground", "Orphan"];

/// The requests of an owner.
struct Routine {
    first: Vec<ApiWrite>,
    /// Draws the requests of an action. They are sent once, whatever the answer.
    action: fn(&mut Random) -> Vec<ApiWrite>,
    /// Time between two actions.
    pause_ms: Range<u64>,
    /// Requests that let the workload come to rest when its owner stops.
    last: Vec<ApiWrite>,
}

/// Starts the owners whose habits this trial has.
pub(super) fn owners(setting: &Setting) -> Vec<JoinHandle<()>> {
    let random = &mut stream(setting.seed, "fleet", 0);
    let routines = [
        (Habit::StatefulSets, sets::stateful(random)),
        (Habit::StatefulSets, volumes::routine()),
        (Habit::DaemonSets, sets::daemons(random)),
        (Habit::Autoscaling, sets::autoscaled(random)),
        (Habit::BatchJobs, batch::routine(random)),
        (Habit::Disks, sets::on_disks()),
        (Habit::Orphans, sets::orphaning()),
        (Habit::Configuration, configuration::routine(random)),
        (Habit::Affinities, affinities::routine(random)),
        (Habit::EditedPods, edits::routine(random)),
        (Habit::StatefulSets, sets::before_its_class()),
        (Habit::ChangingServices, fronts::routine(random)),
        (Habit::ChangingServices, slices::routine()),
        (Habit::LateNodes, absent_nodes::routine(random)),
        (Habit::AssortedObjects, assorted::routine()),
        (Habit::ScarceResources, scarcity::resizes(random)),
        (Habit::ScarceResources, scarcity::rivals()),
        (Habit::MemoryPressure, scarcity::hogs()),
        (Habit::Cloud, cloud::scaling()),
        (Habit::Cloud, cloud::database()),
        (Habit::Cloud, cloud::claims()),
        (Habit::Cloud, cloud::balancers()),
    ];
    let is_on = |habit: Habit| setting.has(habit) && (habit != Habit::Disks || setting.has_disks);
    let chosen = (1..).zip(routines).filter(|(_, (habit, _))| is_on(*habit));
    let owners =
        chosen.map(|(number, (_, routine))| rt::task::spawn("fleet", follow(setting.clone(), number, routine)));
    let owners = owners.chain(is_on(Habit::Cloud).then(|| rt::task::spawn("fleet", cloud::grow(setting.clone()))));
    owners.chain(is_on(Habit::Disks).then(|| rt::task::spawn("fleet", volumes::restore(setting.clone())))).collect()
}

async fn follow(setting: Setting, number: u32, routine: Routine) {
    let (api, mut random) = (setting.client(number), stream(setting.seed, "fleet", number));
    for write in [ApiWrite::namespace(NAMESPACE)].iter().chain(&routine.first) {
        insist(&setting, &api, write).await;
    }
    let stops_early = random.chance(STOPS_EARLY_PERMILLE);
    let until_ns = if stops_early { random.below(setting.config.faults_ns.max(1)) } else { u64::MAX };
    while pauses(&setting, random.range(routine.pause_ms.clone())).await && setting.recorder.now_ns() < until_ns {
        for write in (routine.action)(&mut random) {
            perform(&setting, &api, &write).await;
        }
    }
    for write in &routine.last {
        insist(&setting, &api, write).await;
    }
}

/// Returns a container that takes a while to end, so that a hasty replacement overlaps it.
fn draining(image: &str) -> Value {
    json!({"name": "main", "image": image, "env": [{"name": "HOLLOW_DRAIN_MS", "value": "1500"}]})
}

fn create(resource: &str, name: &str, spec: &Value) -> ApiWrite {
    ApiWrite::create_object(resource, NAMESPACE, name, json!({"metadata": {"name": name}, "spec": spec}))
}

fn create_pod(name: &str, labels: &Value, spec: &Value) -> ApiWrite {
    ApiWrite::create_object(
        "pods",
        NAMESPACE,
        name,
        json!({"metadata": {"name": name, "labels": labels}, "spec": spec}),
    )
}

fn relabel_pod(name: &str, labels: &Value) -> ApiWrite {
    ApiWrite::patch_object("relabel", "pods", name, NAMESPACE, json!({"metadata": {"labels": labels}}))
}

fn change(resource: &str, name: &str, spec: &Value) -> ApiWrite {
    ApiWrite::patch_object("change", resource, name, NAMESPACE, json!({"spec": spec}))
}

fn delete(resource: &str, name: &str, policy: &str) -> ApiWrite {
    ApiWrite::delete_object(resource, NAMESPACE, name, json!({"propagationPolicy": policy}))
}

fn one_of<T: Copy>(random: &mut Random, all: &[T]) -> T {
    all[random.below(all.len() as u64) as usize]
}
