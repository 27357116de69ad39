//! Every controller reads only the kinds that it watches, and at most in proportion to the cluster.

use api::codec::Document;
use api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use api::resource::Kinds;
use api::{ObjectExt, Resource, Timestamp};
use client::{Caches, Key, Now, cost};
use expect_test::expect;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Numbers of shares. The smaller one exceeds the constant limits of plans, such as the addresses of a Service.
const SIZES: [usize; 2] = [20, 200];
const NOW: Now = Now { wall: Timestamp::UNIX_EPOCH, monotonic: Duration::ZERO };
const START: &str = "the start of a term";

type Filter<'a> = &'a dyn Fn(&Resource) -> bool;

#[test]
fn no_controller_is_quadratic() {
    let [small, large] = SIZES.map(costs);
    let growing = |factor: usize| small.keys().filter(|case| large[*case] > factor * small[*case]).collect::<Vec<_>>();
    let quadratic: Vec<_> =
        growing(12).into_iter().map(|it| format!("{it:?}: {}, then {}", small[it], large[it])).collect();
    assert!(quadratic.is_empty(), "{}", quadratic.join("\n"));

    // The changes whose cost is linear. That of all others is constant.
    let linear = growing(2).into_iter().filter(|(_, case)| case != START);
    expect![[r#"
        attachdetach-controller: CSIDriver disk
        attachdetach-controller: PersistentVolume volume-1
        attachdetach-controller: VolumeAttachment volume-1
        clusterrole-aggregation-controller: ClusterRole role-1
        clusterrole-aggregation-controller: ClusterRole view
        daemonset-controller: DaemonSet agent
        daemonset-controller: Node joining
        daemonset-controller: Node node-1
        endpoint-controller: Namespace default
        endpoint-slice-controller: Namespace default
        endpoint-slice-controller: Node joining
        endpoint-slice-controller: Node node-1
        endpoint-slice-mirroring-controller: Namespace default
        ingress-address-controller: IngressClass other
        ingress-address-controller: Node joining
        ingress-address-controller: Node node-1
        ingress-address-controller: Service balanced-1
        job-controller: Namespace default
        node-ipam-controller: Node joining
        persistentvolume-controller: StorageClass disk
        pod-garbage-collector-controller: Pod ended-1
        service-lb-controller: Ingress web-1
        service-lb-controller: IngressClass other
        service-lb-controller: Node joining
        service-lb-controller: Node node-1
        service-lb-controller: Pod bare-1
        service-lb-controller: Service balanced-1
    "#]]
    .assert_eq(&linear.map(|(controller, case)| format!("{controller}: {case}\n")).collect::<String>());
}

#[test]
fn an_unbound_claim_reads_free_volumes_only_up_to_the_first_that_fits() {
    let start = |class: &str, request: &str, mode: &str| {
        SIZES.map(|size| {
            let mut caches = Caches::new();
            for number in 0..size {
                let metadata = json!({"name": number.to_string(), "finalizers": [api::volume::CLAIM_PROTECTION]});
                let volume = json!({"kind": "PersistentVolume", "metadata": metadata, "spec": {
                    "storageClassName": class, "capacity": {"storage": "2Gi"}, "accessModes": ["ReadWriteOnce"]}});
                let claim = json!({"kind": "PersistentVolumeClaim", "metadata": metadata, "spec": {
                    "resources": {"requests": {"storage": request}}, "accessModes": [mode]}});
                add::<PersistentVolume>(&mut caches, &volume, &|_| true);
                add::<PersistentVolumeClaim>(&mut caches, &claim, &|_| true);
            }
            let mut all = controllers::all(&controllers::Config::default()).into_iter();
            let mut binder = all.find(|it| it.name() == "persistentvolume-controller").unwrap();
            cost::of_start(&mut *binder, &caches, NOW)
        })
    };
    let linear = [("", "2Gi"), ("", "3Gi"), ("other", "1Gi")].map(|(class, size)| start(class, size, "ReadWriteOnce"));
    assert!(linear.iter().all(|[small, large]| *large <= 10 * small), "{linear:?}");
    // Modes, selectors and node affinities have no order by which an index could skip volumes.
    expect!["[[120, 1200], [100, 1000], [100, 1000]] [500, 41000]"]
        .assert_eq(&format!("{linear:?} {:?}", start("", "1Gi", "ReadWriteMany")));
}

#[test]
fn the_cluster_has_every_kind_that_a_controller_names() {
    let objects = add_share(&mut Caches::new(), 1, &|_| true);
    for watch in controllers::all(&controllers::Config::default()).iter().flat_map(|controller| controller.watches()) {
        if let [kind] = Kinds::built_in().stored().filter(|kind| watch.covers(kind)).collect::<Vec<_>>()[..] {
            assert!(objects.iter().any(|(other, _)| other.names() == kind.names()), "add a {} to cost.yaml", kind.kind);
        }
    }
}

/// A controller starts before other kinds are listed, and would take their objects for deleted.
#[test]
fn no_plan_depends_on_a_kind_that_is_not_watched() {
    for mut controller in controllers::all(&controllers::Config::default()) {
        let name = controller.name();
        let watches = controller.watches();
        let mut plans = |is_listed: Filter<'_>| {
            let mut caches = Caches::new();
            let objects = add_share(&mut caches, 1, is_listed);
            let cost = cost::of_start(&mut *controller, &caches, NOW);
            (cost, objects.iter().map(|(_, key)| controller.reconcile(&caches, key, NOW)).collect::<Vec<_>>())
        };
        assert_eq!(plans(&|kind| watches.iter().any(|watch| watch.covers(kind))), plans(&|_| true), "{name}");
    }
}

/// Returns the costs of the start and of a change of each object of one share, by controller and case.
fn costs(size: usize) -> BTreeMap<(&'static str, String), usize> {
    let mut caches = Caches::new();
    let changed = add_share(&mut caches, 1, &|_| true);
    (2..=size).for_each(|number| _ = add_share(&mut caches, number, &|_| true));
    let mut costs = BTreeMap::new();
    for mut controller in controllers::all(&controllers::Config::default()) {
        costs.insert((controller.name(), START.to_owned()), cost::of_start(&mut *controller, &caches, NOW));
        for (kind, key) in &changed {
            let cost = cost::of_change(&mut *controller, &mut caches, kind, key, NOW);
            costs.insert((controller.name(), format!("{} {}", kind.kind, key.name)), cost);
        }
    }
    costs
}

fn add_share(caches: &mut Caches, number: usize, is_listed: Filter<'_>) -> Vec<(&'static Arc<Resource>, Key)> {
    macro_rules! add_any {
        ([$($kind:ty),*], $object:ident) => { None$(.or_else(|| add::<$kind>(caches, $object, is_listed)))* };
    }
    let text = include_str!("cost.yaml").replace("NUMBER", &number.to_string());
    let (objects, _) = api::yaml::parse(text.as_bytes(), 1 << 20).expect("it is YAML");
    let objects = objects.as_array().expect("it is a list").iter();
    objects.map(|object| api::with_every_kind!(add_any, object).expect("the kind has a type")).collect()
}

fn add<T: Document>(
    caches: &mut Caches,
    object: &Value,
    is_listed: Filter<'_>,
) -> Option<(&'static Arc<Resource>, Key)> {
    let mut object = (object["kind"] == T::KIND).then(|| T::from_value(object).expect("the object is valid"))?;
    let metadata = object.metadata_mut();
    metadata.uid = Some(format!("{}/{}", T::KIND, metadata.name.as_ref()?));
    if T::resource().namespaced {
        metadata.namespace.get_or_insert("default".to_owned());
    }
    let key = Key::of(&object);
    // A followed kind has an empty cache until it is listed.
    let store = caches.store_mut::<T>();
    if is_listed(T::resource()) {
        store.put(Arc::new(object));
    }
    Some((T::resource(), key))
}
