//! A client that takes a Lease again and again, and goes on writing in the epoch that has just ended.
//!
//! A real leader that is deposed mostly repeats what its successor has done, so its writes seldom reach the fence.

use crate::cluster::actor::Actor;
use crate::cluster::requests::ApiWrite;
use crate::cluster::tasks::Tasks;
use crate::cluster::user::perform;
use client::Fence;
use serde_json::json;

const NAMESPACE: &str = "deposed";
const NAME: &str = "leader";

pub(crate) fn start(tasks: &mut Tasks) {
    tasks.actor(lead);
}

async fn lead(mut actor: Actor) {
    let create =
        |resource, name| ApiWrite::create_object(resource, NAMESPACE, name, json!({"metadata": {"name": name}}));
    actor.retry_write(&ApiWrite::namespace(NAMESPACE)).await;
    actor.retry_write(&create("leases", NAME)).await;
    let mut epoch = 0;
    while actor.pause_during_faults(2_000..8_000).await {
        epoch += 1;
        let taken = json!({"spec": {"leaseTransitions": epoch}});
        write(&mut actor, epoch, &ApiWrite::patch_object("change", "leases", NAME, NAMESPACE, taken)).await;
        write(&mut actor, epoch, &create("configmaps", NAME)).await;
        let late = match actor.random.below(3) {
            0 => create("configmaps", "late"),
            1 => ApiWrite::patch_object(
                "change",
                "configmaps",
                NAME,
                NAMESPACE,
                json!({"data": {"at": epoch.to_string()}}),
            ),
            _ => ApiWrite::delete_object("configmaps", NAMESPACE, NAME, json!({})),
        };
        write(&mut actor, epoch - 1, &late).await;
    }
}

async fn write(actor: &mut Actor, epoch: i32, write: &ApiWrite) {
    let fence = Fence { namespace: NAMESPACE.to_owned(), name: NAME.to_owned(), transitions: epoch };
    let api = actor.server().with_fence(fence);
    perform(&actor.setting, &api, write).await;
}
