//! Binds the claims of a pod for its node before the pod itself is bound. Its resources stay reserved meanwhile.

use api::ObjectExt;
use api::core::v1::{Node, PersistentVolume, PersistentVolumeClaim as Claim, Pod};
use api::volume::{self, SELECTED_NODE};
use client::{Client, Error};
use std::time::Duration;

/// Pauses between the checks of a claim, in milliseconds. They outlast a change of the controllers' leader. Afterwards
/// the pod waits in the queue, because it occupies one of the scheduler's jobs.
const PAUSES_MS: [u64; 11] = [50, 100, 250, 500, 1000, 2000, 4000, 4000, 6000, 6000, 6000];

/// Returns whether all claims of a pod have volumes that `node` can reach.
pub(crate) async fn bind(client: &Client, pod: &Pod, node: &str) -> Result<bool, Error> {
    let mut claims = Vec::new();
    for (_, name) in volume::claims_of(pod) {
        let mut claim: Claim = client.get(pod.namespace(), &name).await?;
        if volume::named_volume(&claim).is_none() && !claim.annotations().contains_key(SELECTED_NODE) {
            mark::sometimes!("the scheduler selects the node of a claim");
            claim.metadata.annotations.get_or_insert_default().insert(SELECTED_NODE.to_owned(), node.to_owned());
            claim = client.update(&claim).await?;
        }
        claims.push(claim);
    }
    for claim in claims {
        let Some(name) = volume_of(client, claim).await? else { return Ok(false) };
        // Another pod of the same claim may have chosen another node.
        let nodes = volume::nodes_of(&client.get::<PersistentVolume>("", &name).await?);
        if !nodes.matches(node, client.get::<Node>("", node).await?.labels()) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Waits for a claim to be bound. Returns `None` if that takes too long, or will not happen on the selected node.
async fn volume_of(client: &Client, mut claim: Claim) -> Result<Option<String>, Error> {
    for pause_ms in PAUSES_MS {
        if volume::bound_volume(&claim).is_some() || !claim.annotations().contains_key(SELECTED_NODE) {
            break;
        }
        rt::time::sleep(Duration::from_millis(pause_ms)).await;
        claim = client.get(claim.namespace(), claim.name()).await?;
    }
    Ok(volume::bound_volume(&claim).filter(|_| !claim.is_terminating()).map(str::to_owned))
}
