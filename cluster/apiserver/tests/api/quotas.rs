//! Tests of ResourceQuotas and LimitRanges at admission. The tests compute the usage in place of the controller.

use crate::common::{Answer, Api, block_on, brief};
use apiserver::{BoxFuture, Store};
use expect_test::expect;
use rt::task::yield_now;
use serde_json::{Value, json};
use std::sync::Arc;
use store::mvcc::Tree;
use store::{ClientError, TxnRequest, TxnResponse};

const QUOTAS: &str = "/api/v1/namespaces/a/resourcequotas";
const PODS: &str = "/api/v1/namespaces/a/pods";

/// Creates a quota whose usage has been computed.
async fn limit(api: &Api, name: &str, hard: Value, used: Value) {
    let quota = json!({"metadata": {"name": name}, "spec": {"hard": hard}});
    assert_eq!(api.call("POST", QUOTAS, &quota.to_string()).await.code, 201);
    let status = json!({"status": {"hard": hard, "used": used}});
    assert_eq!(api.call("PATCH", &format!("{QUOTAS}/{name}/status"), &status.to_string()).await.code, 200);
}

async fn used(api: &Api, name: &str) -> String {
    api.call("GET", &format!("{QUOTAS}/{name}"), "").await.body["status"]["used"].to_string()
}

fn pod(name: &str, resources: Value) -> String {
    json!({"metadata": {"name": name}, "spec": {"containers": [{"name": "c", "image": "i", "resources": resources}]}})
        .to_string()
}

async fn create(api: &Api, name: &str) -> Answer {
    api.call("POST", PODS, &pod(name, json!({}))).await
}

#[test]
fn objects_are_charged_when_they_are_created() {
    block_on(async {
        let api = Api::new().await;
        limit(&api, "q", json!({"pods": "1", "count/configmaps": "1"}), json!({"pods": "0", "count/configmaps": "0"}))
            .await;
        let tried = api.call("POST", &format!("{PODS}?dryRun=All"), &pod("x", json!({}))).await;
        assert_eq!((tried.code, used(&api, "q").await.as_str()), (201, r#"{"count/configmaps":"0","pods":"0"}"#));
        assert_eq!(create(&api, "x").await.code, 201);
        assert_eq!(used(&api, "q").await, r#"{"count/configmaps":"0","pods":"1"}"#);
        expect![[r#"403 Forbidden: pods "y" is forbidden: exceeded quota: q, requested: pods=1, used: pods=1, limited: pods=1"#]]
            .assert_eq(&brief(&create(&api, "y").await));
        assert_eq!(create(&api, "x").await.code, 409, "what exists is not charged again");

        let map = |name: &str| json!({"metadata": {"name": name}}).to_string();
        let maps = "/api/v1/namespaces/a/configmaps";
        assert_eq!(api.call("POST", maps, &map("x")).await.code, 201);
        expect![[r#"403 Forbidden: configmaps "y" is forbidden: exceeded quota: q, requested: count/configmaps=1, used: count/configmaps=1, limited: count/configmaps=1"#]]
            .assert_eq(&brief(&api.call("POST", maps, &map("y")).await));
        assert_eq!(api.call("PATCH", &format!("{maps}/x"), r#"{"data":{"a":"b"}}"#).await.code, 200);
        assert_eq!(api.call("POST", "/api/v1/namespaces/default/configmaps", &map("y")).await.code, 201);
    });
}

#[test]
fn a_quota_limits_once_its_usage_is_known() {
    block_on(async {
        let api = Api::new().await;
        let quota = json!({"metadata": {"name": "q"}, "spec": {"hard": {"pods": "0", "cpu": "1"}}});
        assert_eq!(api.call("POST", QUOTAS, &quota.to_string()).await.code, 201);
        assert_eq!(create(&api, "x").await.code, 201, "nothing is computed yet");
        let status = json!({"status": {"hard": {"pods": "5", "cpu": "1"}, "used": {"pods": "1"}}}).to_string();
        assert_eq!(api.call("PATCH", &format!("{QUOTAS}/q/status"), &status).await.code, 200);
        expect![[r#"403 Forbidden: pods "y" is forbidden: failed quota: q: must specify cpu for: c"#]]
            .assert_eq(&brief(&create(&api, "y").await));
        let resources = json!({"requests": {"cpu": "1"}});
        expect![[r#"403 Forbidden: pods "y" is forbidden: status unknown for quota: q, resources: cpu,pods"#]]
            .assert_eq(&brief(&api.call("POST", PODS, &pod("y", resources)).await));
    });
}

#[test]
fn a_write_waits_for_the_first_count_of_a_quota() {
    block_on(async {
        let api = Api::new().await;
        limit(&api, "q", json!({"pods": "1"}), json!({})).await;
        let count = async {
            rt::time::sleep(std::time::Duration::from_millis(20)).await;
            api.call("PATCH", &format!("{QUOTAS}/q/status"), r#"{"status":{"used":{"pods":"0"}}}"#).await
        };
        let (created, counted) = tokio::join!(create(&api, "x"), count);
        assert_eq!((created.code, counted.code), (201, 200));
        assert!(brief(&create(&api, "y").await).contains("exceeded quota"));
    });
}

#[test]
fn changes_are_charged_by_their_difference() {
    block_on(async {
        let api = Api::new().await;
        let hard = json!({"services.nodeports": "2", "services.loadbalancers": "0"});
        limit(&api, "q", hard, json!({"services.nodeports": "0", "services.loadbalancers": "0"})).await;
        let services = "/api/v1/namespaces/a/services";
        let service = json!({"metadata": {"name": "s"}, "spec": {"ports": [{"port": 1}]}});
        assert_eq!(api.call("POST", services, &service.to_string()).await.code, 201);
        let path = format!("{services}/s");
        let change = |kind: &str, ports: usize| {
            let ports: Vec<Value> = (1..=ports).map(|port| json!({"name": format!("p{port}"), "port": port})).collect();
            json!({"spec": {"type": kind, "ports": ports}}).to_string()
        };
        assert_eq!(api.call("PATCH", &path, &change("NodePort", 2)).await.code, 200);
        assert_eq!(used(&api, "q").await, r#"{"services.loadbalancers":"0","services.nodeports":"2"}"#);
        expect![[r#"403 Forbidden: services "s" is forbidden: exceeded quota: q, requested: services.nodeports=1, used: services.nodeports=2, limited: services.nodeports=2"#]]
            .assert_eq(&brief(&api.call("PATCH", &path, &change("NodePort", 3)).await));
        expect![[r#"403 Forbidden: services "s" is forbidden: exceeded quota: q, requested: services.loadbalancers=1, used: services.loadbalancers=0, limited: services.loadbalancers=0"#]]
            .assert_eq(&brief(&api.call("PATCH", &path, &change("LoadBalancer", 2)).await));
        assert_eq!(api.call("PATCH", &path, &change("ClusterIP", 1)).await.code, 200);

        limit(&api, "r", json!({"requests.cpu": "2"}), json!({"requests.cpu": "0"})).await;
        assert_eq!(api.call("POST", PODS, &pod("x", json!({"requests": {"cpu": "1"}}))).await.code, 201);
        let resize = |cpu: &str| {
            let container = json!({"name": "c", "image": "i", "resources": {"requests": {"cpu": cpu}}});
            json!({"spec": {"containers": [container]}}).to_string()
        };
        let path = format!("{PODS}/x/resize");
        expect![[r#"403 Forbidden: pods "x" is forbidden: exceeded quota: r, requested: requests.cpu=2, used: requests.cpu=1, limited: requests.cpu=2"#]]
            .assert_eq(&brief(&api.call("PATCH", &path, &resize("3")).await));
        assert_eq!(brief(&api.call("PATCH", &path, &resize("2")).await), "200");
        assert_eq!(used(&api, "r").await, r#"{"requests.cpu":"2"}"#);
    });
}

/// A store that yields to other requests before it writes.
struct YieldingStore(Arc<dyn Store>);

impl Store for YieldingStore {
    fn txn(&self, txn: TxnRequest) -> BoxFuture<'_, Result<TxnResponse, ClientError>> {
        Box::pin(async {
            yield_now().await;
            self.0.txn(txn).await
        })
    }
    fn tree(&self) -> BoxFuture<'_, Result<Tree, ClientError>> {
        self.0.tree()
    }
    fn latest(&self) -> Tree {
        self.0.latest()
    }
    fn newer(&self, seen: i64) -> BoxFuture<'_, Result<(), ClientError>> {
        self.0.newer(seen)
    }
    fn is_connected(&self) -> bool {
        true
    }
    fn format(&self) -> store::Format {
        store::Format::LATEST
    }
    fn lease(&self, ttl_seconds: i64) -> BoxFuture<'_, Result<i64, ClientError>> {
        self.0.lease(ttl_seconds)
    }
    fn compact(&self, revision: i64) -> BoxFuture<'_, Result<(), ClientError>> {
        self.0.compact(revision)
    }
}

/// Creates pods through two servers at once. Returns how many were created, and the other responses.
async fn race(api: &Api, pods: usize) -> (usize, Vec<String>) {
    let servers = [(); 2].map(|()| Api::over(Arc::new(YieldingStore(api.store.clone()))));
    let tasks: Vec<_> = (0..pods)
        .map(|number| {
            let server = servers[number % 2].clone();
            rt::task::spawn("create", async move { brief(&create(&server, &format!("x{number}")).await) })
        })
        .collect();
    let mut refused = Vec::new();
    for task in tasks {
        refused.push(task.await.expect("a create ends"));
    }
    refused.retain(|answer| answer != "201");
    (pods - refused.len(), refused)
}

#[test]
fn two_servers_do_not_exceed_a_quota_together() {
    block_on(async {
        let api = Api::new().await;
        limit(&api, "q", json!({"pods": "3"}), json!({"pods": "2"})).await;
        let (created, refused) = race(&api, 8).await;
        assert_eq!(created, 1, "{refused:?}");
        assert!(refused.iter().all(|answer| answer.contains("exceeded quota: q")), "{refused:?}");
        assert_eq!(used(&api, "q").await, r#"{"pods":"3"}"#);
    });
}

#[test]
fn a_burst_can_use_the_whole_quota() {
    block_on(async {
        let api = Api::new().await;
        limit(&api, "q", json!({"pods": "100"}), json!({"pods": "0"})).await;
        assert_eq!(race(&api, 60).await, (60, Vec::new()));
        assert_eq!(used(&api, "q").await, r#"{"pods":"60"}"#);
    });
}

#[test]
fn pods_get_the_defaults_of_their_namespace_and_keep_its_limits() {
    block_on(async {
        let api = Api::new().await;
        let container = json!({"type": "Container", "default": {"cpu": "500m"}, "max": {"cpu": "1"}});
        let claim = json!({"type": "PersistentVolumeClaim", "max": {"storage": "1Gi"}});
        let range = json!({"metadata": {"name": "r"}, "spec": {"limits": [container, claim]}}).to_string();
        assert_eq!(api.call("POST", "/api/v1/namespaces/a/limitranges", &range).await.code, 201);

        let created = create(&api, "x").await.body;
        expect![[r#"{"limits":{"cpu":"500m"},"requests":{"cpu":"500m"}}"#]]
            .assert_eq(&created["spec"]["containers"][0]["resources"].to_string());
        expect!["LimitRanger plugin set: cpu request for container c; cpu limit for container c"]
            .assert_eq(created["metadata"]["annotations"]["kubernetes.io/limit-ranger"].as_str().unwrap_or_default());

        let given = api.call("POST", PODS, &pod("y", json!({"limits": {"cpu": "1"}}))).await.body;
        expect![[r#"{"limits":{"cpu":"1"},"requests":{"cpu":"1"}}"#]]
            .assert_eq(&given["spec"]["containers"][0]["resources"].to_string());
        assert!(given["metadata"]["annotations"].is_null(), "{given}");
        let limits = json!({"limits": {"cpu": "2"}});
        expect![[r#"403 Forbidden: pods "z" is forbidden: maximum cpu usage per Container is 1, but limit is 2"#]]
            .assert_eq(&brief(&api.call("POST", PODS, &pod("z", limits)).await));

        let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "2Gi"}}});
        let claim = json!({"metadata": {"name": "c"}, "spec": spec}).to_string();
        expect![[r#"403 Forbidden: persistentvolumeclaims "c" is forbidden: maximum storage usage per PersistentVolumeClaim is 1Gi, but request is 2Gi"#]]
            .assert_eq(&brief(&api.call("POST", "/api/v1/namespaces/a/persistentvolumeclaims", &claim).await));
    });
}
