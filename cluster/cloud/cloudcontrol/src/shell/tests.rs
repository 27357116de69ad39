//! Runs the controller of volumes against a small API server and the simulated cloud.

use super::*;
use crate::fixtures::group;
use cloud::{Change, NewVolume, VolumeState, tags};
use mockapi::Api;
use rt::lock;
use rt::time::Timestamp;
use serde_json::{Value, json};
use simcloud::Model;
use std::sync::Mutex;

const VOLUMES: usize = 4;

/// Releases some volumes, and returns how many are left after the controller has run. `midway` is called as soon as the
/// first is deleted.
fn volumes_left(midway: impl FnOnce(&Api)) -> usize {
    simulator::block_on(async {
        let (api, mut model) = (Api::start().await, Model::new("shop", 1, Timestamp::now()));
        model.add_group(cloud::Group { max: 0, ..group("a", &[]) });
        for name in (0..VOLUMES).map(|number| number.to_string()) {
            let id = model.apply(&creation(&name)).unwrap().unwrap();
            api.write("POST", "/api/v1/persistentvolumes", &released(&name, &id));
        }
        sleep(Duration::from_secs(10)).await;
        model.advance(Timestamp::now());
        let model = Arc::new(Mutex::new(model));
        let left = || lock(&model).truth().volumes.values().filter(|it| it.state == VolumeState::Available).count();
        let config = Config::new(Arc::new(simcloud::Client::new(Arc::clone(&model), "s1")));
        let host = Host {
            enabled: vec![Volumes::NAME],
            profiles: Default::default(),
            generation: Arc::new(|| 0),
            ready_servers: Arc::new(|| Box::pin(async { None })),
        };
        let lease = LeaseConfig::new("kube-system", crate::LEASE, "s1");
        let _leader = rt::task::spawn("cloud", run(config, host, lease, api.client(), Arc::default())).abort_on_drop();
        mockapi::until("a deletion", || left() < VOLUMES).await;
        midway(&api);
        // The round is over by then, and another leader's Lease has not expired.
        sleep(2 * MAX_PLAN_AGE).await;
        left()
    })
}

fn creation(claim: &str) -> Change {
    Change::CreateVolume(NewVolume {
        token: claim.to_owned(),
        zone: "a".to_owned(),
        size_gib: 1,
        volume_type: "gp3".to_owned(),
        iops: None,
        throughput: None,
        kms_key: None,
        tags: [(tags::UID.to_owned(), claim.to_owned())].into(),
    })
}

fn released(claim: &str, id: &str) -> Value {
    let metadata = json!({"name": claim, "annotations": {api::volume::PROVISIONED_BY: crate::DRIVER}});
    let spec = json!({
        "csi": {"driver": crate::DRIVER, "volumeHandle": id},
        "claimRef": {"namespace": "shop", "name": claim, "uid": claim},
        "persistentVolumeReclaimPolicy": "Delete",
    });
    json!({"metadata": metadata, "spec": spec, "status": {"phase": "Released"}})
}

#[test]
fn released_volumes_are_deleted() {
    assert_eq!(volumes_left(|_| {}), 0);
}

#[test]
fn a_volume_that_is_retained_during_a_round_stays() {
    for held_back in [None, Some("persistentvolumes".to_owned())] {
        let left = volumes_left(|api| {
            api.state().held_back = held_back;
            let retain = json!({"spec": {"persistentVolumeReclaimPolicy": "Retain"}});
            for number in 0..VOLUMES {
                api.write("PATCH", &format!("/api/v1/persistentvolumes/{number}"), &retain);
            }
        });
        assert_eq!(left, VOLUMES - 1);
    }
}

#[test]
fn a_claim_that_only_the_cache_lacks_keeps_its_volume() {
    let left = volumes_left(|api| {
        for name in (0..VOLUMES).map(|number| number.to_string()) {
            // Informers skip an object that they cannot decode.
            let claim = json!({"metadata": {"name": name, "uid": name, "resourceVersion": "1"}, "spec": "unknown"});
            api.state().objects.insert(("persistentvolumeclaims".to_owned(), "shop".to_owned(), name), claim);
        }
    });
    assert_eq!(left, VOLUMES - 1);
}

#[test]
fn a_deposed_leader_stops_within_its_round() {
    let left = volumes_left(|api| {
        let path = format!("/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/{}", crate::LEASE);
        api.write("PATCH", &path, &json!({"spec": {"holderIdentity": "s2", "leaseTransitions": 7}}));
    });
    assert_eq!(left, VOLUMES - 1);
}
