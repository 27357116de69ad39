//! Creates the claims of generic ephemeral volumes. Their pod owns them, so they are collected with it.

use api::ObjectExt;
use api::core::v1::{PersistentVolumeClaim as Claim, Pod};
use api::volume::{check_usable, claims_of};
use client::{Caches, Key, Now, Plan, Row, Watch, Write};

/// The controller. Its keys are pods.
pub const ROW: Row = Row { name: "ephemeral-volume-controller", watches, reconcile };

fn watches() -> Vec<Watch> {
    vec![
        Watch::map::<Pod>(|_, pod| {
            claims_of(pod).filter(|(it, _)| it.ephemeral.is_some()).map(|_| Key::of(pod)).collect()
        }),
        // Any part of its name before a hyphen may be that of a pod that waits for the name.
        Watch::map::<Claim>(|_, claim| {
            claim.name().match_indices('-').map(|(end, _)| Key::new(claim.namespace(), &claim.name()[..end])).collect()
        }),
    ]
}

fn reconcile(caches: &Caches, key: &Key, _: Now) -> Plan {
    let mut plan = Plan::nothing();
    let Some(pod) = caches.get::<Pod>(&key.namespace, &key.name).filter(|pod| !pod.is_terminating()) else {
        return plan;
    };
    for (volume, name) in claims_of(pod) {
        let Some(template) = volume.ephemeral.as_ref().and_then(|it| it.volume_claim_template.clone()) else {
            continue;
        };
        match caches.get::<Claim>(pod.namespace(), &name).map(|claim| check_usable(pod, volume, claim)) {
            Some(Ok(())) => {}
            Some(Err(why)) => plan.warn(&**pod, "FailedBinding", format!("ephemeral volume {}: {why}", volume.name)),
            None => {
                let metadata = crate::owner::dependent(&**pod, name, template.metadata.as_ref());
                plan.writes.push(Write::create(&Claim { metadata, spec: Some(template.spec), status: None }));
            }
        }
    }
    plan
}
