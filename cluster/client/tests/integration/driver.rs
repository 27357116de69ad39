//! The driver over HTTP: elections, the barrier, and writes whose responses are lost.

use api::apps::v1::{ReplicaSet, ReplicaSetSpec};
use api::coordination::v1::Lease;
use api::core::v1::{Event, Pod};
use api::{ObjectExt, ObjectMeta, Status};
use client::leader::LeaderHandle;
use client::leader::LeaseTiming;
use client::{
    Caches, Controller, DriverConfig, DriverHandle, Key, LeaseConfig, ListOptions, Now, Plan, Premise, Row, Term,
    Watch, Write, run_controllers,
};
use mockapi::{Api, Fault, until};
use rt::task::AbortOnDrop;
use rt::time::Instant;
use serde_json::json;
use simulator::block_on;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

const SETS: &str = "/apis/apps/v1/namespaces/default/replicasets";
const PODS: &str = "/api/v1/namespaces/default/pods";
const LEASE: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/controllers";

fn watches() -> Vec<Watch> {
    vec![Watch::own::<ReplicaSet>(), Watch::controlled_by::<Pod, ReplicaSet>()]
}

/// Plans as many pods as the set wants, numbered from 0.
fn reconcile(caches: &Caches, key: &Key, _now: Now) -> Plan {
    let mut plan = Plan::nothing();
    let Some(set) = caches.get::<ReplicaSet>(&key.namespace, &key.name) else { return plan };
    let wanted = set.spec.replicas.unwrap_or(1);
    let there: Vec<&Arc<Pod>> = caches.controlled::<Pod>(set.uid()).collect();
    for n in 0..wanted {
        let metadata = ObjectMeta {
            name: Some(format!("{}-{n}", set.name())),
            namespace: Some(set.namespace().to_owned()),
            owner_references: Some(vec![set.controller_ref()]),
            ..ObjectMeta::default()
        };
        if !there.iter().any(|pod| Some(pod.name()) == metadata.name.as_deref()) {
            plan.writes.push(Write::create(&Pod { metadata, ..Pod::default() }));
        }
    }
    for pod in there.iter().skip(usize::try_from(wanted).unwrap_or_default()) {
        plan.writes.push(Write::delete_replica(pod));
    }
    if !plan.is_empty() {
        plan.note(&**set, "SuccessfulScale", "it has what it wants");
    }
    plan
}

fn row() -> Box<dyn Controller> {
    Box::new(Row { name: "set-controller", watches, reconcile })
}

fn set(replicas: i32) -> serde_json::Value {
    let metadata = ObjectMeta { name: Some("web".into()), namespace: Some("default".into()), ..ObjectMeta::default() };
    let spec = ReplicaSetSpec { replicas: Some(replicas), ..ReplicaSetSpec::default() };
    serde_json::to_value(ReplicaSet { metadata, spec, ..ReplicaSet::default() }).expect("it has a form in JSON")
}

fn scale(api: &Api, replicas: i32) {
    api.write("PATCH", &format!("{SETS}/web"), &json!({"spec": {"replicas": replicas}}));
}

fn lease(host: &str) -> LeaseConfig {
    let [duration, renew_deadline, retry_period] = [2000, 1300, 100].map(Duration::from_millis);
    let timing = LeaseTiming { duration, renew_deadline, retry_period };
    LeaseConfig { timing, ..LeaseConfig::new("kube-system", "controllers", host) }
}

fn start(api: &Api, host: &str, controllers: Vec<Box<dyn Controller>>) -> (Arc<DriverHandle>, AbortOnDrop<()>) {
    let config = DriverConfig::new(lease(host), host);
    let handle = config.view.clone();
    let run = run_controllers(config, api.client(), controllers);
    (handle, rt::task::spawn("test-driver", run).abort_on_drop())
}

fn pods(api: &Api) -> usize {
    api.state().objects.keys().filter(|key| key.0 == "pods").count()
}

fn is_idle(handle: &DriverHandle) -> bool {
    let view = handle.view();
    view.leading.is_some() && view.controllers.iter().all(|queue| queue.running + queue.ready + queue.delayed == 0)
}

#[test]
fn converges_and_records_events() {
    block_on(async {
        let api = Api::start().await;
        api.write("POST", SETS, &set(3));
        let (handle, _driver) = start(&api, "host-1", vec![row()]);
        until("three pods", || pods(&api) == 3).await;
        scale(&api, 1);
        until("one pod", || pods(&api) == 1).await;
        until("nothing to do", || is_idle(&handle)).await;
        until("an event counted twice", || {
            let events = |key: &&(String, String, String)| key.0 == "events";
            api.state().objects.iter().any(|(key, event)| events(&key) && event["count"] == 2)
        })
        .await;
        let events = api.client().list::<Event>("default", &ListOptions::default()).await.unwrap();
        assert_eq!(events.items.len(), 1);
        assert_eq!(events.items[0].reason.as_deref(), Some("SuccessfulScale"));
    });
}

#[test]
fn a_delayed_watch_holds_its_keys_until_another_watch_wants_them() {
    fn watches() -> Vec<Watch> {
        let scaled = Watch::own::<ReplicaSet>().if_changed::<ReplicaSet>(|old, new| old.spec != new.spec);
        vec![scaled, Watch::own::<ReplicaSet>().after(Duration::from_secs(3600))]
    }
    block_on(async {
        let api = Api::start().await;
        api.write("POST", SETS, &set(0));
        let (handle, _driver) =
            start(&api, "host-1", vec![Box::new(Row { name: "set-controller", watches, reconcile })]);
        scale(&api, 1);
        until("one pod", || pods(&api) == 1).await;
        until("nothing to do", || is_idle(&handle)).await;
        api.write("PATCH", &format!("{SETS}/web"), &json!({"metadata": {"labels": {"a": "b"}}}));
        until("a delayed key", || handle.view().controllers[0].delayed == 1).await;
        scale(&api, 2);
        until("two pods", || pods(&api) == 2).await;
    });
}

#[test]
fn a_create_whose_response_is_lost_makes_one_object() {
    block_on(async {
        let api = Api::start().await;
        for fault in [Fault::CutAfter, Fault::CutBefore, Fault::Hang, Fault::Answer(504, -1)] {
            api.fault(&format!("POST {PODS}"), fault);
        }
        api.write("POST", SETS, &set(3));
        let refusals = Arc::default();
        let (handle, _driver) = start(&api, "host-1", vec![Box::new(RefusalRecorder(Arc::clone(&refusals)))]);
        until("three pods", || pods(&api) == 3).await;
        until("nothing to do", || is_idle(&handle)).await;
        assert!(refusals.lock().unwrap().is_empty(), "an own object is no refusal");
        // The response to the first create was lost. Its retries hit the other faults, and finally found the existing
        // object.
        assert_eq!(api.count(&format!("POST {PODS}")), 7);
        assert_eq!(api.state().rounds, [0, 1, 2, 3, 4, 4, 4]);
    });
}

#[test]
fn a_key_is_held_until_all_overlapping_writes_are_definite() {
    static SEEN: Mutex<Vec<usize>> = Mutex::new(Vec::new());
    fn overlapping(caches: &Caches, key: &Key, now: Now) -> Plan {
        rt::lock(&SEEN).push(caches.all::<Pod>().count());
        Plan::writes(reconcile(caches, key, now).writes.into_iter().map(Write::independent).collect())
    }
    block_on(async {
        let api = Api::start().await;
        api.write("POST", SETS, &set(3));
        let row = Row { name: "set-controller", watches, reconcile: overlapping };
        let (handle, _driver) = start(&api, "host-1", vec![Box::new(row)]);
        until("three pods", || rt::lock(&SEEN).last() == Some(&3) && is_idle(&handle)).await;
        api.fault(&format!("DELETE {PODS}/web-1"), Fault::Hang);
        api.fault(&format!("DELETE {PODS}/web-2"), Fault::Answer(403, -1));
        scale(&api, 0);
        until("no pods", || rt::lock(&SEEN).last() == Some(&0)).await;
        rt::lock(&SEEN).dedup();
        assert_eq!(*rt::lock(&SEEN), [0, 3, 1, 0], "no plan sees web-1 while its delete is in flight");
    });
}

#[test]
fn a_leader_skips_the_rounds_of_an_earlier_one_with_the_same_epoch() {
    block_on(async {
        let api = Api::start().await;
        api.state().least_round = 6;
        api.write("POST", SETS, &set(1));
        let _driver = start(&api, "host-1", vec![row()]);
        until("one pod", || pods(&api) == 1).await;
        assert_eq!(api.state().rounds, [0, 1, 3, 7]);
    });
}

#[test]
fn a_delete_whose_response_is_lost_is_done_once() {
    block_on(async {
        let api = Api::start().await;
        api.write("POST", SETS, &set(3));
        let (handle, _driver) = start(&api, "host-1", vec![row()]);
        until("three pods", || pods(&api) == 3).await;
        api.fault("DELETE", Fault::CutAfter);
        scale(&api, 1);
        until("one pod", || pods(&api) == 1).await;
        until("nothing to do", || is_idle(&handle)).await;
        assert!(api.state().objects.contains_key(&("pods".into(), "default".into(), "web-0".into())));
    });
}

static RECONCILED: AtomicUsize = AtomicUsize::new(0);

#[test]
fn a_key_waits_until_its_writes_are_in_the_cache() {
    fn counted(caches: &Caches, key: &Key, now: Now) -> Plan {
        RECONCILED.fetch_add(1, Ordering::SeqCst);
        reconcile(caches, key, now)
    }
    block_on(async {
        let api = Api::start().await;
        let (handle, _driver) =
            start(&api, "host-1", vec![Box::new(Row { name: "set-controller", watches, reconcile: counted })]);
        until("informers", || handle.following().is_some()).await;
        let following = handle.following().unwrap();
        following.synced().await;
        api.state().held_back = Some("pods".to_owned());
        api.write("POST", SETS, &set(2));
        until("two pods", || pods(&api) == 2).await;
        // The set changes, and the controller's cache receives that, but not the pods.
        scale(&api, 3);
        let revision = api.state().revision;
        following.seen(api::resource::of::<ReplicaSet>(), revision).await;
        // The driver's view may be slightly outdated.
        until("the key waits", || handle.view().controllers[0].running == 1).await;
        assert_eq!((RECONCILED.load(Ordering::SeqCst), pods(&api)), (1, 2));
        api.release();
        until("three pods", || pods(&api) == 3).await;
        until("nothing to do", || is_idle(&handle)).await;
        assert_eq!(api.count(&format!("POST {PODS}")), 3, "no create was tried twice");
    });
}

#[test]
fn an_object_that_is_deleted_before_the_cache_sees_it_is_created_again() {
    block_on(async {
        let api = Api::start().await;
        let (handle, _driver) = start(&api, "host-1", vec![row()]);
        until("informers", || handle.following().is_some()).await;
        handle.following().unwrap().synced().await;
        api.state().held_back = Some("pods".to_owned());
        api.write("POST", SETS, &set(1));
        until("a pod", || pods(&api) == 1).await;
        api.write("DELETE", &format!("{PODS}/web-0"), &json!({}));
        api.cut_watches(true);
        api.release();
        until("the pod again", || pods(&api) == 1).await;
    });
}

/// Controller that collects the messages of its refused writes.
struct RefusalRecorder(Arc<Mutex<Vec<String>>>);

impl Controller for RefusalRecorder {
    fn name(&self) -> &'static str {
        "set-controller"
    }
    fn watches(&self) -> Vec<Watch> {
        watches()
    }
    fn reconcile(&mut self, caches: &Caches, key: &Key, now: Now) -> Plan {
        reconcile(caches, key, now)
    }
    fn refused(&mut self, key: &Key, write: &Write, status: &Status) {
        self.0.lock().expect("nobody panics with it").push(format!("{key}: {write}: {status}"));
    }
}

#[test]
fn a_refused_create_is_reported_to_its_controller_and_retried() {
    block_on(async {
        let api = Api::start().await;
        api.fault(&format!("POST {PODS}"), Fault::Answer(422, -1));
        api.write("POST", SETS, &set(2));
        let refusals = Arc::default();
        let (_handle, _driver) = start(&api, "host-1", vec![Box::new(RefusalRecorder(Arc::clone(&refusals)))]);
        until("two pods", || pods(&api) == 2).await;
        assert_eq!(*refusals.lock().unwrap(), ["default/web: create pods default/web-0: a fault"]);
        // The plan stopped at its first write.
        assert_eq!(api.count(&format!("POST {PODS}")), 3);
    });
}

#[test]
fn one_time_events_are_sent_even_if_a_write_conflicts() {
    /// Reports only the first time that it saw a set, like a controller that keeps state.
    struct ReportOnce(bool);
    impl Controller for ReportOnce {
        fn name(&self) -> &'static str {
            "set-controller"
        }
        fn watches(&self) -> Vec<Watch> {
            watches()
        }
        fn reconcile(&mut self, caches: &Caches, key: &Key, now: Now) -> Plan {
            let mut plan = reconcile(caches, key, now);
            if let Some(set) = caches.get::<ReplicaSet>(&key.namespace, &key.name)
                && !std::mem::replace(&mut self.0, true)
            {
                plan.saw(&**set, "SetSeen", "a set is here");
            }
            plan
        }
    }
    block_on(async {
        let api = Api::start().await;
        api.fault(&format!("POST {PODS}"), Fault::Answer(409, -1));
        api.write("POST", SETS, &set(1));
        let (_handle, _driver) = start(&api, "host-1", vec![Box::new(ReportOnce(false))]);
        until("one pod", || pods(&api) == 1).await;
        assert_eq!(api.count(&format!("POST {PODS}")), 2, "the first write met the conflict");
        let told = |reason: &str| {
            let state = api.state();
            state.objects.iter().filter(|(key, event)| key.0 == "events" && event["reason"] == reason).count()
        };
        until("both events", || told("SetSeen") == 1 && told("SuccessfulScale") == 1).await;
    });
}

#[test]
fn the_next_leader_takes_over_at_once_when_the_last_one_stops() {
    block_on(async {
        let api = Api::start().await;
        api.write("POST", SETS, &set(1));
        let (first, driver) = start(&api, "host-1", vec![row()]);
        until("the first leads", || first.view().leading.is_some()).await;
        let (second, _second) = start(&api, "host-2", vec![row()]);
        until("one pod", || pods(&api) == 1).await;
        assert_eq!(second.view().leading, None);
        first.stop();
        driver.await.unwrap();
        assert_eq!(first.view().leading, None);
        until("the second leads", || second.view().leading.is_some()).await;
        let fence = second.view().leading.unwrap();
        let lease = api.client().get::<Lease>("kube-system", "controllers").await.unwrap();
        let spec = lease.spec.unwrap();
        assert_eq!(spec.lease_transitions, Some(fence.transitions));
        assert!(fence.transitions > 0 && spec.holder_identity.unwrap().starts_with("host-2_"));
        scale(&api, 2);
        until("two pods", || pods(&api) == 2).await;
    });
}

#[test]
fn a_leader_that_finds_its_lease_taken_drops_everything_and_comes_back() {
    block_on(async {
        let api = Api::start().await;
        let (handle, _driver) = start(&api, "host-1", vec![row()]);
        until("it leads", || handle.view().leading.is_some()).await;
        let first = handle.view().leading.unwrap();
        api.write("PATCH", LEASE, &json!({"spec": {"holderIdentity": "somebody", "leaseTransitions": 7}}));
        until("it leads no more", || handle.view().leading.is_none()).await;
        // The new holder never renews the lease, so it expires.
        until("it leads again", || handle.view().leading.is_some()).await;
        let second = handle.view().leading.unwrap();
        assert_eq!((first.transitions, second.transitions), (0, 8));
        api.write("POST", SETS, &set(1));
        until("one pod", || pods(&api) == 1).await;
    });
}

#[test]
fn a_candidate_takes_an_expired_lease_without_waiting_for_its_next_poll() {
    block_on(async {
        let api = Api::start().await;
        let spec = json!({"holderIdentity": "somebody", "leaseDurationSeconds": 1});
        let held = json!({"metadata": {"namespace": "kube-system", "name": "controllers"}, "spec": spec});
        api.write("POST", LEASE.trim_end_matches("/controllers"), &held);
        let mut config = DriverConfig::new(lease("a"), "a");
        config.lease.timing.retry_period = Duration::from_secs(3600);
        let (handle, begun) = (config.view.clone(), Instant::now());
        let run = run_controllers(config, api.client(), vec![row()]);
        let _driver = rt::task::spawn("test-driver", run).abort_on_drop();
        until("it leads", || handle.view().leading.is_some()).await;
        assert!(begun.elapsed() >= Duration::from_secs(1));
    });
}

#[test]
fn a_leader_that_cannot_renew_writes_no_more() {
    block_on(async {
        let api = Api::start().await;
        let (handle, _driver) = start(&api, "host-1", vec![row()]);
        until("it leads", || handle.view().leading.is_some()).await;
        for _ in 0..100 {
            api.fault("/leases/", Fault::Hang);
        }
        let cut = Instant::now();
        until("it leads no more", || handle.view().leading.is_none()).await;
        // Sooner than any other process could take the lease.
        assert!(cut.elapsed() < Duration::from_secs(2), "{:?}", cut.elapsed());
        api.write("POST", SETS, &set(1));
        assert_eq!(pods(&api), 0);
        api.state().faults.clear();
        until("it leads again and goes on", || pods(&api) == 1).await;
        assert_eq!(handle.view().leading.map(|fence| fence.transitions), Some(1));
    });
}

#[test]
fn a_lease_that_was_deleted_gets_an_epoch_above_the_last() {
    block_on(async {
        let api = Api::start().await;
        let (first, driver) = start(&api, "host-1", vec![row()]);
        until("it leads", || first.view().leading.is_some()).await;
        first.stop();
        driver.await.unwrap();
        let fenced = api.client().with_fence(client::Fence {
            namespace: "kube-system".into(),
            name: "controllers".into(),
            transitions: 5,
        });
        fenced.patch_merge::<Lease, _>("kube-system", "controllers", &json!({})).await.unwrap();
        api.write("DELETE", LEASE, &json!({}));
        let (second, _second) = start(&api, "host-2", vec![row()]);
        until("the second leads", || second.view().leading.is_some()).await;
        assert!(second.view().leading.unwrap().transitions > 5);
    });
}

/// Stops a leader whose Lease was patched by another client, and returns the holder of the Lease afterwards.
fn holder_after_stop(spec: serde_json::Value) -> String {
    block_on(async {
        let api = Api::start().await;
        // With these periods no renewal notices the patch first.
        let (duration, renew_deadline, retry_period) = [600, 400, 200].map(Duration::from_secs).into();
        let timing = LeaseTiming { duration, renew_deadline, retry_period };
        let config = DriverConfig::new(LeaseConfig { timing, ..lease("host-1") }, "h");
        let handle = config.view.clone();
        let driver = rt::task::spawn("test-driver", run_controllers(config, api.client(), vec![row()]));
        until("it leads", || handle.view().leading.is_some()).await;
        api.write("PATCH", LEASE, &json!({"spec": spec}));
        handle.stop();
        driver.await.expect("the driver stops");
        let lease = api.client().get::<Lease>("kube-system", "controllers").await.expect("the Lease exists");
        lease.spec.and_then(|spec| spec.holder_identity).expect("the Lease has a holder field")
    })
}

#[test]
fn a_leader_that_stops_during_a_renewal_releases_its_lease() {
    assert_eq!(holder_after_stop(json!({"renewTime": "2030-01-01T00:00:00.000000Z"})), "");
}

#[test]
fn a_leader_that_stops_leaves_a_taken_lease_alone() {
    assert_eq!(holder_after_stop(json!({"holderIdentity": "somebody", "leaseTransitions": 7})), "somebody");
}

#[test]
fn a_leader_that_panics_writes_no_more() {
    block_on(async {
        let api = Api::start().await;
        let (told, mut terms) = tokio::sync::mpsc::unbounded_channel();
        let (client, lease) = (api.client(), lease("host-1"));
        let leading = async move {
            let handle = LeaderHandle::<()>::default();
            let lead = |term: Term| {
                let told = told.clone();
                async move {
                    told.send(term.client).unwrap();
                    panic!("as expected");
                }
            };
            handle.run(client, lease, lead).await;
        };
        assert!(rt::task::spawn("leader", leading).await.unwrap_err().is_panic());
        // A task that the leader had spawned may still have it.
        let client = terms.recv().await.unwrap();
        let metadata =
            ObjectMeta { name: Some("p".into()), namespace: Some("default".into()), ..ObjectMeta::default() };
        assert!(client.create(&Pod { metadata, ..Pod::default() }).await.is_err());
        assert_eq!(pods(&api), 0);
    });
}

#[test]
fn a_kind_that_cannot_be_listed_stops_only_its_own_controllers() {
    block_on(async {
        let api = Api::start().await;
        api.write("POST", SETS, &set(1));
        (0..100).for_each(|_| api.fault("GET /api/v1/secrets", Fault::Hang));
        let blocked = Row {
            name: "blocked-controller",
            watches: || vec![Watch::own::<ReplicaSet>(), Watch::lookup::<api::core::v1::Secret>()],
            reconcile: |_, _, _| panic!("it plans without its Secrets"),
        };
        let _driver = start(&api, "host-1", vec![Box::new(blocked), row()]);
        until("one pod", || pods(&api) == 1).await;
    });
}

/// Starts a driver, and keeps all further events of a resource from it once it is idle.
async fn start_stale(api: &Api, row: Box<dyn Controller>, resource: &str) -> AbortOnDrop<()> {
    let (handle, driver) = start(api, "host-1", vec![row]);
    until("informers", || handle.following().is_some()).await;
    rt::time::sleep(Duration::from_secs(1)).await;
    api.state().held_back = Some(resource.to_owned());
    driver
}

#[test]
fn a_stale_cache_deletes_nothing() {
    fn collect(caches: &Caches, key: &Key, _now: Now) -> Plan {
        let orphan = caches.get::<Pod>(&key.namespace, &key.name).filter(|_| caches.all::<ReplicaSet>().count() == 0);
        let owner = |pod: &Pod| Premise::gone(ReplicaSet::resource(), "default", "web", &pod.owners()[0].uid);
        Plan::writes(orphan.map(|pod| Write::delete(&**pod).only_if([owner(pod)])).into_iter().collect())
    }
    let watches = || vec![Watch::own::<Pod>(), Watch::lookup::<ReplicaSet>()];
    for is_collector in [false, true] {
        block_on(async {
            let api = Api::start().await;
            let collector = Box::new(Row { name: "collector", watches, reconcile: collect });
            let early = (!is_collector).then(|| api.write("POST", SETS, &set(0)));
            let _driver = start_stale(&api, if is_collector { collector } else { row() }, "replicasets").await;
            let owner = early.unwrap_or_else(|| api.write("POST", SETS, &set(0)));
            scale(&api, 1);
            let owners = [serde_json::from_value::<ReplicaSet>(owner).unwrap().controller_ref()];
            api.fault(&format!("GET {SETS}/web"), Fault::Answer(404, -1));
            let metadata = json!({"name": "web-0", "namespace": "default", "ownerReferences": owners});
            api.write("POST", PODS, &json!({"metadata": metadata}));
            until("two reads of the set", || api.count(&format!("GET {SETS}/web")) == 2).await;
            rt::time::sleep(Duration::from_secs(1)).await;
            assert_eq!(api.count("DELETE"), 0);
        });
    }
}

#[test]
fn a_replica_is_deleted_whatever_its_status_but_not_after_it_has_left_its_set() {
    let changes = [json!({"status": {"phase": "Running"}}), json!({"metadata": {"labels": {"debug": "yes"}}})];
    for (change, left) in changes.into_iter().zip([0, 1]) {
        block_on(async {
            let api = Api::start().await;
            api.write("POST", SETS, &set(1));
            let _driver = start_stale(&api, row(), "pods").await;
            api.write("PATCH", &format!("{PODS}/web-0"), &change);
            scale(&api, 0);
            until("a delete", || api.count("DELETE") > 0).await;
            rt::time::sleep(Duration::from_secs(1)).await;
            assert_eq!(pods(&api), left, "{change}");
        });
    }
}
