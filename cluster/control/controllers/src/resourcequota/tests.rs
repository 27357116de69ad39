use super::*;
use crate::fake::Fake;
use api::Time;
use api::core::v1::{ConfigMap, PodStatus};
use expect_test::{Expect, expect};
use serde_json::{Value, json};

fn object<T: Object>(name: &str, fields: Value) -> T {
    let mut object = fields;
    object["metadata"]["name"] = name.into();
    object["metadata"]["namespace"] = "a".into();
    serde_json::from_value(object).unwrap()
}

fn quota(hard: &[(&str, &str)]) -> ResourceQuota {
    let hard: Value = hard.iter().map(|(name, amount)| ((*name).to_owned(), Value::from(*amount))).collect();
    object("q", json!({"spec": {"hard": hard}}))
}

fn pod(name: &str) -> Pod {
    let container = json!({"name": "c", "resources": {"requests": {"cpu": "500m"}}});
    object(name, json!({"spec": {"containers": [container]}}))
}

fn plan_at(caches: &Caches, wall: Timestamp) -> Plan {
    reconcile(caches, &Key::new("a", "q"), Now { wall, monotonic: Duration::ZERO })
}

/// Applies plans until one is empty, and checks the usage that the quota shows then.
fn check(fake: &mut Fake, expected: Expect) {
    fake.settle(plan_at);
    let quota = fake.caches.get::<ResourceQuota>("a", "q").unwrap();
    let used = amounts::parse(quota.status.as_ref().and_then(|status| status.used.as_ref()));
    let used: Vec<String> = used.iter().map(|(name, amount)| format!("{name}={amount}")).collect();
    expected.assert_eq(&used.join(" "));
    assert!(is_enforced(quota));
}

#[test]
fn a_quota_shows_the_actual_usage() {
    let mut fake = Fake::new();
    fake.put(quota(&[("pods", "9"), ("requests.cpu", "2"), ("configmaps", "3"), ("count/widgets.example.com", "1")]));
    check(&mut fake, expect!["configmaps=0 pods=0 requests.cpu=0"]);
    fake.put(pod("x"));
    fake.put(pod("y"));
    fake.put(object::<ConfigMap>("z", json!({})));
    check(&mut fake, expect!["configmaps=1 pods=2 requests.cpu=1"]);
    fake.remove::<Pod>("a", "x");
    fake.change::<Pod>("a", "y", |pod| {
        pod.status = Some(PodStatus { phase: Some("Succeeded".to_owned()), ..PodStatus::default() });
    });
    check(&mut fake, expect!["configmaps=1 pods=0 requests.cpu=0"]);
    fake.put(ResourceQuota {
        status: fake.caches.get::<ResourceQuota>("a", "q").unwrap().status.clone(),
        ..quota(&[("count/pods", "1")])
    });
    check(&mut fake, expect!["count/pods=1"]);
}

#[test]
fn a_new_resource_is_limited_before_it_is_counted() {
    let mut fake = Fake::new();
    let next_status = |fake: &mut Fake| {
        fake.perform(&plan_at(&fake.caches, fake.now)).unwrap();
        fake.caches.get::<ResourceQuota>("a", "q").unwrap().status.clone()
    };
    fake.put(quota(&[("pods", "2")]));
    fake.put(pod("x"));
    assert_eq!(json!(next_status(&mut fake)), json!({"hard": {"pods": "2"}, "used": {}}));
    let status = next_status(&mut fake);
    assert_eq!(json!(status), json!({"hard": {"pods": "2"}, "used": {"pods": "1"}}));
    fake.put(ResourceQuota { status, ..quota(&[("pods", "3"), ("cpu", "1")]) });
    assert_eq!(plan_at(&fake.caches, fake.now).requeue_after, Some(Duration::ZERO), "writes wait for the count");
    assert_eq!(json!(next_status(&mut fake)), json!({"hard": {"cpu": "1", "pods": "3"}, "used": {"pods": "1"}}));
    check(&mut fake, expect!["cpu=500m pods=1"]);
}

#[test]
fn a_recount_waits_for_charged_objects() {
    let mut fake = Fake::new();
    fake.put(quota(&[("pods", "9")]));
    fake.settle(plan_at);
    // The quota is charged for a pod that the cache of pods lacks.
    fake.revision += 1;
    let revision = fake.revision;
    let mut charged = ResourceQuota::clone(fake.caches.get::<ResourceQuota>("a", "q").unwrap());
    charged.metadata.resource_version = Some(revision.to_string());
    charged.status.get_or_insert_default().used =
        Some(amounts::texts(&[("pods".to_owned(), api::Quantity::of(1))].into()));
    fake.caches.store_mut::<ResourceQuota>().put(Arc::new(charged));
    let plan = plan_at(&fake.caches, fake.now);
    assert!(plan.is_empty());
    assert_eq!(plan.needs, [(Arc::clone(Pod::resource()), revision)]);
}

#[test]
fn a_pod_on_a_lost_node_counts_until_its_grace_period_ends() {
    let mut fake = Fake::new();
    fake.put(quota(&[("pods", "9")]));
    fake.put(pod("x"));
    let now = fake.now;
    fake.change::<Pod>("a", "x", |pod| {
        pod.metadata.deletion_timestamp = Some(Time(now));
        pod.metadata.deletion_grace_period_seconds = Some(30);
    });
    check(&mut fake, expect!["pods=1"]);
    let wait = plan_at(&fake.caches, fake.now).requeue_after.unwrap();
    assert_eq!(wait, Duration::from_secs(31));
    fake.now = now.checked_add(wait).unwrap();
    check(&mut fake, expect!["pods=0"]);
    assert_eq!(plan_at(&fake.caches, fake.now).requeue_after, Some(RECOUNT_INTERVAL));
}

#[test]
fn only_changes_that_can_reduce_usage_cause_a_recount() {
    let mut fake = Fake::new();
    fake.put(quota(&[("pods", "9"), ("configmaps", "9")]));
    let (running, map) = (fake.put(pod("x")), fake.put(object::<ConfigMap>("m", json!({}))));
    let keys = |fake: &Fake, pod: &Pod| freed_by_pod(&fake.caches, pod).len();
    let of_map = |fake: &Fake| freed_by_deletion(&fake.caches, ConfigMap::resource(), &map.metadata).len();
    assert_eq!((keys(&fake, &running), of_map(&fake)), (0, 0));
    let ended = PodStatus { phase: Some("Failed".to_owned()), ..PodStatus::default() };
    assert_eq!(keys(&fake, &Pod { status: Some(ended), ..Pod::clone(&running) }), 1);
    fake.remove::<Pod>("a", "x");
    fake.remove::<ConfigMap>("a", "m");
    assert_eq!((keys(&fake, &running), of_map(&fake)), (1, 1));
    // Another object of the same name does not hide that the first one is gone.
    fake.put(pod("x"));
    assert_eq!(keys(&fake, &running), 1);
}

#[test]
fn a_quota_with_nothing_to_count_is_not_written_again() {
    let unknown = json!({"hard": {"count/widgets.example.com": "1"}});
    for fields in [json!({}), json!({"spec": unknown, "status": unknown})] {
        let mut fake = Fake::new();
        fake.put(object::<ResourceQuota>("q", fields));
        assert!(plan_at(&fake.caches, fake.now).writes.is_empty());
    }
}
