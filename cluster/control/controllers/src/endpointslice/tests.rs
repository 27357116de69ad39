//! Golden tests: a line describes the pods, and the expected output shows slices or subsets.

use super::*;
use crate::fake::Fake;
use api::core::v1::{
    Container, ContainerPort, Endpoints, NodeSpec, PodCondition, PodIP, PodSpec, PodStatus, ServicePort, ServiceSpec,
};
use api::{IntOrString, ObjectMeta, Time, Timestamp};
use expect_test::{Expect, expect};
use std::collections::BTreeMap;
use std::time::Duration;

fn now() -> Now {
    Now { wall: Timestamp::from_second(1_000_000).unwrap(), monotonic: Duration::ZERO }
}

fn metadata(namespace: &str, name: &str) -> ObjectMeta {
    let namespace = (!namespace.is_empty()).then(|| namespace.to_owned());
    ObjectMeta { name: Some(name.to_owned()), namespace, ..ObjectMeta::default() }
}

fn map(key: &str, value: &str) -> BTreeMap<String, String> {
    BTreeMap::from([(key.to_owned(), value.to_owned())])
}

fn service(change: impl FnOnce(&mut ServiceSpec)) -> Service {
    let port = ServicePort {
        name: Some("http".to_owned()),
        port: 80,
        target_port: Some(IntOrString::String("web".to_owned())),
        protocol: Some("TCP".to_owned()),
        ..ServicePort::default()
    };
    let mut spec = ServiceSpec {
        cluster_ip: Some("10.96.0.10".to_owned()),
        ports: Some(vec![port]),
        selector: Some(map("app", "web")),
        ..ServiceSpec::default()
    };
    change(&mut spec);
    Service { metadata: metadata("default", "web"), spec: Some(spec), status: None }
}

/// Creates a pod on node `n`. The letter is its state: `r` ready, `u` unready, `t` terminating and ready, `T`
/// terminating and unready, `f` failed, `p` pending without an address. Its port `web` is 8080, or 9090 if `other`.
fn a_pod(index: usize, letter: char, other: bool) -> Pod {
    let mut metadata = metadata("default", &format!("p{index:03}"));
    metadata.labels = Some(map("app", "web"));
    if matches!(letter, 't' | 'T') {
        metadata.deletion_timestamp = Some(Time(now().wall));
    }
    let status = if matches!(letter, 'r' | 't') { "True" } else { "False" };
    let ready = PodCondition {
        type_: "Ready".to_owned(),
        status: status.to_owned(),
        last_transition_time: Some(Time(Timestamp::from_second(999_000).unwrap())),
        ..PodCondition::default()
    };
    let ip = format!("10.0.{}.{}", index / 250, index % 250 + 1);
    let has_ip = letter != 'p';
    let port = ContainerPort {
        name: Some("web".to_owned()),
        container_port: if other { 9090 } else { 8080 },
        protocol: Some("TCP".to_owned()),
        ..ContainerPort::default()
    };
    let container = Container { name: "c".to_owned(), ports: Some(vec![port]), ..Container::default() };
    Pod {
        metadata,
        spec: Some(PodSpec { node_name: Some("n".to_owned()), containers: vec![container], ..PodSpec::default() }),
        status: Some(PodStatus {
            phase: Some(if letter == 'f' { "Failed" } else { "Running" }.to_owned()),
            conditions: Some(vec![ready]),
            pod_ip: has_ip.then(|| ip.clone()),
            pod_ips: has_ip.then(|| vec![PodIP { ip }]),
            ..PodStatus::default()
        }),
    }
}

fn world(service: Service, letters: &str) -> Fake {
    let mut fake = Fake::new();
    let mut node = Node { metadata: metadata("", "n"), spec: Some(NodeSpec::default()), status: None };
    node.metadata.labels = Some(map("topology.kubernetes.io/zone", "z1"));
    fake.put(node);
    fake.put(service);
    for (index, letter) in letters.chars().enumerate() {
        fake.put(a_pod(index, letter, false));
    }
    fake
}

fn settle(fake: &mut Fake) -> String {
    let key = Key::new("default", "web");
    fake.settle(|caches, _| reconcile_slices(caches, &key, now()))
}

/// Shows a line per slice: its ports, then each endpoint's last byte with its true conditions.
fn show(fake: &Fake) -> String {
    let mut lines = Vec::new();
    for slice in fake.caches.all::<EndpointSlice>() {
        let port = |port: &api::discovery::v1::EndpointPort| {
            format!("{}:{}", port.name.as_deref().unwrap_or("-"), port.port.unwrap_or_default())
        };
        let ports: Vec<String> = slice.ports.iter().flatten().map(port).collect();
        let endpoint = |endpoint: &api::discovery::v1::Endpoint| {
            let conditions = endpoint.conditions.clone().unwrap_or_default();
            let flag = |flag: Option<bool>, letter: &str| if flag == Some(true) { letter } else { "" }.to_owned();
            let address = endpoint.addresses[0].rsplit('.').next().unwrap().to_owned();
            let flags =
                flag(conditions.ready, "r") + &flag(conditions.serving, "s") + &flag(conditions.terminating, "t");
            format!("{address}={flags}")
        };
        let endpoints: Vec<String> = slice.endpoints.iter().flatten().map(endpoint).collect();
        let endpoints = if endpoints.len() > 12 { format!("({})", endpoints.len()) } else { endpoints.join(" ") };
        lines.push(format!("[{}] {endpoints}", ports.join(" ")));
    }
    lines.sort();
    lines.join("\n")
}

fn check(service: Service, letters: &str, expect: Expect) {
    let mut fake = world(service, letters);
    settle(&mut fake);
    expect.assert_eq(&show(&fake));
}

#[test]
fn endpoints_say_whether_pods_are_ready_serving_and_terminating() {
    check(service(|_| ()), "rutTfp", expect!["[http:8080] 1=rs 2= 3=st 4=t"]);
}

#[test]
fn unready_pods_are_ready_endpoints_where_the_service_publishes_them() {
    let publishes = service(|spec| spec.publish_not_ready_addresses = Some(true));
    check(publishes, "rut", expect!["[http:8080] 1=rs 2=r 3=rst"]);
}

#[test]
fn a_service_without_pods_has_an_empty_slice() {
    check(service(|_| ()), "", expect!["[] "]);
}

#[test]
fn a_headless_service_without_ports_has_endpoints_without_ports() {
    let headless = service(|spec| {
        spec.cluster_ip = Some("None".to_owned());
        spec.ports = None;
    });
    check(headless, "rr", expect!["[] 1=rs 2=rs"]);
}

#[test]
fn services_without_a_selector_are_left_alone() {
    check(service(|spec| spec.selector = None), "r", expect![""]);
    check(service(|spec| spec.type_ = Some("ExternalName".to_owned())), "r", expect![""]);
}

#[test]
fn pods_that_name_another_port_get_a_slice_of_their_own() {
    let mut fake = world(service(|_| ()), "rr");
    fake.put(a_pod(2, 'r', true));
    settle(&mut fake);
    expect![[r#"
        [http:8080] 1=rs 2=rs
        [http:9090] 3=rs"#]]
    .assert_eq(&show(&fake));
}

#[test]
fn a_hundred_endpoints_fill_a_slice() {
    check(
        service(|_| ()),
        &"r".repeat(205),
        expect![[r#"
        [http:8080] (100)
        [http:8080] (100)
        [http:8080] 201=rs 202=rs 203=rs 204=rs 205=rs"#]],
    );
}

#[test]
fn a_change_of_one_pod_changes_one_slice() {
    let mut fake = world(service(|_| ()), &"r".repeat(205));
    settle(&mut fake);
    fake.put(a_pod(3, 'u', false));
    assert_eq!(settle(&mut fake).lines().count(), 1);
    fake.remove::<Pod>("default", "p003");
    assert_eq!(settle(&mut fake).lines().count(), 1);
    // A new pod goes to the fullest slice that has room for it.
    fake.put(a_pod(205, 'r', false));
    assert_eq!(settle(&mut fake).lines().count(), 1);
    expect![[r#"
        [http:8080] (100)
        [http:8080] (100)
        [http:8080] 201=rs 202=rs 203=rs 204=rs 205=rs"#]]
    .assert_eq(&show(&fake));
    fake.put(a_pod(206, 'r', false));
    assert_eq!(settle(&mut fake).lines().count(), 1);
    expect![[r#"
        [http:8080] (100)
        [http:8080] (100)
        [http:8080] 201=rs 202=rs 203=rs 204=rs 205=rs 207=rs"#]]
    .assert_eq(&show(&fake));
}

#[test]
fn deleting_the_last_pod_turns_its_slice_into_the_placeholder() {
    let mut fake = world(service(|_| ()), "r");
    let created = settle(&mut fake);
    fake.remove::<Pod>("default", "p000");
    let updated = settle(&mut fake);
    assert_eq!(created.replace("create", "update"), updated);
    expect!["[] "].assert_eq(&show(&fake));
    fake.put(a_pod(0, 'r', false));
    assert_eq!(settle(&mut fake), updated);
    expect!["[http:8080] 1=rs"].assert_eq(&show(&fake));
}

#[test]
fn slices_of_a_former_service_of_the_same_name_are_replaced() {
    let mut fake = world(service(|_| ()), "r");
    settle(&mut fake);
    fake.remove::<Service>("default", "web");
    fake.put(service(|_| ()));
    let log = settle(&mut fake);
    assert!(log.starts_with("create ") && log.contains("\ndelete "), "{log}");
    expect!["[http:8080] 1=rs"].assert_eq(&show(&fake));
}

#[test]
fn slices_are_deleted_with_their_service_unless_the_cache_is_stale() {
    let mut fake = world(service(|_| ()), "r");
    settle(&mut fake);
    fake.remove::<Service>("default", "web");
    settle(&mut fake);
    expect![""].assert_eq(&show(&fake));

    let slice = fake.put(EndpointSlice::default());
    let stale = slices::plan_without_service(&[slice], fake.revision - 1);
    assert!(stale.is_empty() && stale.requeue_after.is_some());
    assert_eq!(stale.needs.len(), 1);
}

#[test]
fn a_pod_on_an_unknown_node_waits() {
    let mut fake = world(service(|_| ()), "r");
    fake.remove::<Node>("", "n");
    settle(&mut fake);
    expect!["[] "].assert_eq(&show(&fake));
    let plan = reconcile_slices(&fake.caches, &Key::new("default", "web"), now());
    assert!(plan.requeue_after.is_some());
}

#[test]
fn a_slice_carries_owner_labels_zone_and_target() {
    let mut fake = world(service(|spec| spec.traffic_distribution = Some("PreferClose".to_owned())), "r");
    settle(&mut fake);
    let slice = fake.caches.all::<EndpointSlice>().next().unwrap();
    let endpoint = &slice.endpoints.as_ref().unwrap()[0];
    expect![[r#"
        owner Service web
        labels {"endpointslice.kubernetes.io/managed-by": "endpointslice-controller.k8s.io", "kubernetes.io/service-name": "web"}
        annotations {"endpoints.kubernetes.io/last-change-trigger-time": "1970-01-12T13:30:00Z"}
        type IPv4 node n zone z1 pod p000 hints z1"#]]
    .assert_eq(&format!(
        "owner {} {}\nlabels {:?}\nannotations {:?}\ntype {} node {} zone {} pod {} hints {}",
        slice.owners()[0].kind,
        slice.owners()[0].name,
        slice.labels(),
        slice.annotations(),
        slice.address_type,
        endpoint.node_name.as_deref().unwrap(),
        endpoint.zone.as_deref().unwrap(),
        endpoint.target_ref.as_ref().unwrap().name.as_deref().unwrap(),
        endpoint.hints.as_ref().unwrap().for_zones.as_ref().unwrap()[0].name,
    ));
}

fn show_subsets(fake: &Fake) -> String {
    let mut lines = Vec::new();
    for endpoints in fake.caches.all::<Endpoints>() {
        for subset in endpoints.subsets.iter().flatten() {
            let port = |port: &api::core::v1::EndpointPort| port.port.to_string();
            let ports: Vec<String> = subset.ports.iter().flatten().map(port).collect();
            let ips = |list: &Option<Vec<api::core::v1::EndpointAddress>>| {
                let ips: Vec<&str> = list.iter().flatten().map(|address| address.ip.as_str()).collect();
                if ips.len() > 12 { format!("({})", ips.len()) } else { ips.join(" ") }
            };
            let (ready, unready) = (ips(&subset.addresses), ips(&subset.not_ready_addresses));
            lines.push(format!("[{}] ready {ready} not {unready}", ports.join(" ")));
        }
        let over = endpoints.annotations().get("endpoints.kubernetes.io/over-capacity");
        lines.extend(over.map(|over| format!("over capacity: {over}")));
    }
    lines.join("\n")
}

fn check_endpoints(letters: &str, others: &str, expect: Expect) {
    let mut fake = world(service(|_| ()), letters);
    for (index, letter) in others.chars().enumerate() {
        fake.put(a_pod(letters.len() + index, letter, true));
    }
    fake.settle(|caches, _| endpoints::reconcile(caches, &Key::new("default", "web"), now()));
    expect.assert_eq(&show_subsets(&fake));
}

#[test]
fn subsets_have_ready_and_other_addresses_by_port() {
    check_endpoints("rutfp", "", expect!["[8080] ready 10.0.0.1 not 10.0.0.2"]);
    check_endpoints(
        "r",
        "ru",
        expect![[r#"
        [8080] ready 10.0.0.1 not 
        [9090] ready 10.0.0.2 not 10.0.0.3"#]],
    );
    check_endpoints("", "", expect![""]);
}

#[test]
fn endpoints_are_cut_at_a_thousand_addresses_unready_ones_first() {
    check_endpoints(
        &("r".repeat(700) + &"u".repeat(301)),
        "",
        expect![[r#"
        [8080] ready (700) not (300)
        over capacity: truncated"#]],
    );
    check_endpoints(
        &"r".repeat(900),
        &"r".repeat(300),
        expect![[r#"
        [8080] ready (750) not 
        [9090] ready (250) not 
        over capacity: truncated"#]],
    );
}

#[test]
fn only_managed_endpoints_are_deleted_with_their_service() {
    let mut fake = world(service(|_| ()), "r");
    let key = Key::new("default", "web");
    fake.settle(|caches, _| endpoints::reconcile(caches, &key, now()));
    fake.remove::<Service>("default", "web");
    let log = fake.settle(|caches, _| endpoints::reconcile(caches, &key, now()));
    expect!["delete endpoints default/web"].assert_eq(&log);
    fake.put(Endpoints { metadata: metadata("default", "web"), subsets: None });
    expect![""].assert_eq(&fake.settle(|caches, _| endpoints::reconcile(caches, &key, now())));
}

#[test]
fn endpoints_are_not_recreated_before_their_services_deletion_is_cached() {
    let (mut fake, mut controller) = (world(service(|_| ()), "r"), endpoints::EndpointsController::default());
    let mut plan =
        |caches: &Caches| client::Controller::reconcile(&mut controller, caches, &Key::new("default", "web"), now());
    expect!["create endpoints default/web"].assert_eq(&fake.settle(|caches, _| plan(caches)));
    let ahead_of_services = |fake: &mut Fake, change: fn(&mut Fake)| {
        let services = std::mem::take(fake.caches.store_mut::<Service>());
        change(fake);
        *fake.caches.store_mut::<Service>() = services;
    };
    ahead_of_services(&mut fake, |fake| fake.remove::<Endpoints>("default", "web"));
    let waiting = plan(&fake.caches);
    assert!(waiting.writes.is_empty());
    // The awaited revision is fixed, or busy Endpoints of other Services would postpone the creation forever.
    ahead_of_services(&mut fake, |fake| {
        drop(fake.put(Endpoints { metadata: metadata("default", "b"), subsets: None }))
    });
    assert_eq!(plan(&fake.caches).needs[0].1, waiting.needs[0].1);
    fake.change::<Service>("default", "web", |_| ());
    assert_eq!(plan(&fake.caches).writes.len(), 1);
}

/// Creates hand-written Endpoints of `web`. Each subset is `port address ...`; a `-` marks unready addresses.
fn by_hand(subsets: &str) -> Endpoints {
    let subset = |text: &str| {
        let mut words = text.split_whitespace();
        let port = api::core::v1::EndpointPort {
            port: words.next().unwrap().parse().unwrap(),
            ..api::core::v1::EndpointPort::default()
        };
        let (unready, ready): (Vec<&str>, Vec<&str>) = words.partition(|word| word.starts_with('-'));
        let addresses = |words: Vec<&str>| {
            let address = |word: &str| api::core::v1::EndpointAddress {
                ip: word.trim_start_matches('-').to_owned(),
                ..api::core::v1::EndpointAddress::default()
            };
            Some(words.into_iter().map(address).collect())
        };
        api::core::v1::EndpointSubset {
            addresses: addresses(ready),
            not_ready_addresses: addresses(unready),
            ports: Some(vec![port]),
        }
    };
    let subsets = subsets.split(',').filter(|text| !text.trim().is_empty()).map(subset).collect();
    Endpoints { metadata: metadata("default", "web"), subsets: Some(subsets) }
}

fn settle_mirrors(fake: &mut Fake) -> String {
    let key = Key::new("default", "web");
    fake.settle(|caches, _| mirror::reconcile(caches, &key, now()))
}

#[test]
fn endpoints_written_by_hand_are_mirrored_and_follow_them() {
    let mut fake = world(service(|spec| spec.selector = None), "r");
    fake.put(by_hand("80 10.9.0.1 10.9.0.2 -10.9.0.3, 81 10.9.0.4"));
    settle_mirrors(&mut fake);
    expect![[r#"
        [:80] 1=r 2=r 3=
        [:81] 4=r"#]]
    .assert_eq(&show(&fake));
    let slice = fake.caches.all::<EndpointSlice>().next().unwrap().clone();
    assert_eq!((slice.owners()[0].kind.as_str(), slice.labels()[slices::SERVICE_NAME].as_str()), ("Endpoints", "web"));

    fake.change::<Endpoints>("default", "web", |it| it.subsets = by_hand("80 10.9.0.2 fd00::1").subsets);
    settle_mirrors(&mut fake);
    expect![[r#"
        [:80] 2=r
        [:80] fd00::1=r"#]]
    .assert_eq(&show(&fake));
    // If the Service gets a selector, the slice controller takes over and the mirrors are deleted.
    fake.change::<Service>("default", "web", |it| it.spec.as_mut().unwrap().selector = Some(map("app", "web")));
    settle_mirrors(&mut fake);
    expect![""].assert_eq(&show(&fake));
}

#[test]
fn skip_mirror_is_respected_and_mirrors_are_deleted_with_their_endpoints() {
    let mut fake = world(service(|spec| spec.selector = None), "");
    fake.put(by_hand("80 10.9.0.1"));
    settle_mirrors(&mut fake);
    let skip = || map("endpointslice.kubernetes.io/skip-mirror", "true");
    fake.change::<Endpoints>("default", "web", |it| it.metadata.labels = Some(skip()));
    settle_mirrors(&mut fake);
    expect![""].assert_eq(&show(&fake));
    fake.change::<Endpoints>("default", "web", |it| it.metadata.labels = None);
    settle_mirrors(&mut fake);
    expect!["[:80] 1=r"].assert_eq(&show(&fake));
    fake.remove::<Endpoints>("default", "web");
    settle_mirrors(&mut fake);
    expect![""].assert_eq(&show(&fake));
}

#[test]
fn a_service_may_have_its_endpoints_divided_among_zones() {
    let mut automatic = service(|_| ());
    automatic.metadata.annotations = Some(map("service.kubernetes.io/topology-mode", "Auto"));
    let mut fake = world(automatic, "rrrr");
    let zone = |fake: &Fake| {
        let endpoints = fake.caches.all::<EndpointSlice>().flat_map(|slice| slice.endpoints.clone().unwrap());
        let zone = |it: api::discovery::v1::Endpoint| it.hints?.for_zones?.first().map(|zone| zone.name.clone());
        endpoints.filter_map(zone).collect::<Vec<_>>().join(" ")
    };
    settle(&mut fake);
    // With a single zone there are no hints.
    assert_eq!(zone(&fake), "");
    for (name, in_zone) in [("n", "z1"), ("m", "z2")] {
        let mut node = Node { metadata: metadata("", name), spec: Some(NodeSpec::default()), status: None };
        node.metadata.labels = Some(map(hints::ZONE, in_zone));
        node.status = Some(api::core::v1::NodeStatus {
            allocatable: Some([("cpu".to_owned(), api::QuantityText("2".to_owned()))].into()),
            conditions: Some(vec![api::core::v1::NodeCondition {
                type_: "Ready".to_owned(),
                status: "True".to_owned(),
                ..api::core::v1::NodeCondition::default()
            }]),
            ..api::core::v1::NodeStatus::default()
        });
        fake.put(node);
    }
    settle(&mut fake);
    assert_eq!(zone(&fake), "z2 z2 z1 z1");
}

#[test]
fn a_removed_node_requeues_services_which_drop_its_pods() {
    let mut fake = world(service(|_| ()), "r");
    settle(&mut fake);
    fake.remove::<Node>("", "n");
    let woken = |name| services_on(&fake.caches, &Node { metadata: metadata("", name), ..Node::default() });
    assert_eq!((woken("n"), woken("other")), (vec![Key::new("default", "web")], Vec::new()));
    settle(&mut fake);
    assert_eq!(show(&fake), "[] ");
}

#[test]
fn a_recreated_namespace_requeues_its_services() {
    let mut fake = world(service(|_| ()), "r");
    let namespace = || Namespace { metadata: metadata("", "default"), ..Namespace::default() };
    let mut old = namespace();
    old.metadata.deletion_timestamp = Some(Time(now().wall));
    fake.put(old);
    settle(&mut fake);
    assert_eq!(show(&fake), "");

    let new = fake.put(namespace());
    assert_eq!(services_in(&fake.caches, &new), [Key::new("default", "web")]);
    settle(&mut fake);
    assert_eq!(show(&fake), "[http:8080] 1=rs");
}
