//! Tests of addresses and ports of Services, with several servers.

use crate::common::{Api, block_on, brief};
use apiserver::{AllowAll, ApiServer, Config, MemoryStore};
use expect_test::expect;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::Arc;

const SERVICES: &str = "/api/v1/namespaces/a/services";

fn service(name: &str, kind: &str) -> Value {
    let ports = json!([{"name": "http", "port": 80}, {"name": "dns", "port": 53, "protocol": "UDP"}]);
    json!({"metadata": {"name": name}, "spec": {"type": kind, "selector": {"app": "web"}, "ports": ports}})
}

async fn taken(api: &Api) -> Vec<String> {
    let list = api.call("GET", "/apis/networking.k8s.io/v1/ipaddresses", "").await;
    let items = list.body["items"].as_array().cloned().unwrap_or_default();
    items.iter().filter_map(|ip| ip["metadata"]["name"].as_str().map(str::to_owned)).collect()
}

fn node_ports(service: &Value) -> Vec<u64> {
    service["spec"]["ports"].as_array().into_iter().flatten().filter_map(|port| port["nodePort"].as_u64()).collect()
}

#[test]
fn services_of_several_servers_never_share_an_address() {
    block_on(async {
        let first = Api::new().await;
        let second = Api::over(Arc::clone(&first.store));
        let (mut ips, mut ports) = (BTreeSet::new(), BTreeSet::new());
        for n in 0..40 {
            let api = if n % 2 == 0 { &first } else { &second };
            let created = api.call("POST", SERVICES, &service(&format!("s{n}"), "NodePort").to_string()).await;
            assert_eq!(created.code, 201, "{}", created.text);
            assert!(ips.insert(created.body["spec"]["clusterIP"].as_str().unwrap().to_owned()));
            let own = node_ports(&created.body);
            assert!(own.len() == 2 && own.iter().all(|port| (30_000..=32_767).contains(port)), "{own:?}");
            assert!(ports.insert(("TCP", own[0])) && ports.insert(("UDP", own[1])));
        }
        assert_eq!(taken(&first).await.into_iter().collect::<BTreeSet<_>>(), ips);
    });
}

#[test]
fn a_requested_address_or_port_is_allocated_once() {
    block_on(async {
        let api = Api::new().await;
        let asking = |name: &str, ip: &str, port: u16| {
            let mut service = service(name, "NodePort");
            service["spec"]["clusterIP"] = ip.into();
            service["spec"]["ports"][0]["nodePort"] = port.into();
            service.to_string()
        };
        let created = api.call("POST", SERVICES, &asking("s", "10.96.0.7", 30_007)).await;
        assert_eq!((created.code, node_ports(&created.body)[0]), (201, 30_007), "{}", created.text);
        let answers = [
            api.call("POST", SERVICES, &asking("t", "10.96.0.7", 30_008)).await,
            api.call("POST", SERVICES, &asking("t", "10.96.0.8", 30_007)).await,
            api.call("POST", SERVICES, &asking("t", "10.97.0.8", 30_009)).await,
            api.call("POST", SERVICES, &asking("t", "10.96.0.9", 80)).await,
        ];
        expect![[r#"
            422 Invalid: Service "t" is invalid: spec.clusterIPs: Invalid value: ["10.96.0.7"]: failed to allocate IP 10.96.0.7: provided IP is already allocated
            422 Invalid: Service "t" is invalid: spec.ports[0].nodePort: Invalid value: 30007: provided port is already allocated
            422 Invalid: Service "t" is invalid: spec.clusterIPs: Invalid value: ["10.97.0.8"]: failed to allocate IP 10.97.0.8: the provided IP (10.97.0.8) is not in the valid range. The range of valid IPs is 10.96.0.0/16
            422 Invalid: Service "t" is invalid: spec.ports[0].nodePort: Invalid value: 80: provided port is not in the valid range. The range of valid ports is 30000-32767"#]].assert_eq(&answers.each_ref().map(brief).join("\n"));
        assert_eq!(taken(&api).await, ["10.96.0.7"], "a refused Service takes nothing");
    });
}

#[test]
fn unused_addresses_and_ports_are_released_at_once() {
    block_on(async {
        let api = Api::new().await;
        let created = api.call("POST", SERVICES, &service("s", "NodePort").to_string()).await;
        let (ip, port) = (created.body["spec"]["clusterIP"].clone(), node_ports(&created.body)[0]);
        let one = format!("{SERVICES}/s");
        let plain = api.call("PATCH", &one, r#"{"spec":{"type":"ClusterIP"}}"#).await;
        assert_eq!((plain.code, node_ports(&plain.body).len()), (200, 0), "{}", plain.text);
        assert_eq!(plain.body["spec"]["clusterIP"], ip);
        let mut other = service("t", "NodePort");
        other["spec"]["ports"][0]["nodePort"] = port.into();
        assert_eq!(api.call("POST", SERVICES, &other.to_string()).await.code, 201, "the port is free again");
        let named = api
            .call(
                "PATCH",
                &one,
                r#"{"spec":{"type":"ExternalName","externalName":"x.example","clusterIP":null,"clusterIPs":null}}"#,
            )
            .await;
        assert_eq!(named.code, 200, "{}", named.text);
        assert_eq!(taken(&api).await.len(), 1);
        for name in ["s", "t"] {
            assert_eq!(api.call("DELETE", &format!("{SERVICES}/{name}"), "").await.code, 200);
        }
        assert!(taken(&api).await.is_empty());
        assert_eq!(api.call("POST", SERVICES, &other.to_string()).await.code, 201, "everything is free again");
    });
}

#[test]
fn a_headless_service_takes_no_address() {
    block_on(async {
        let api = Api::new().await;
        let mut headless = service("s", "ClusterIP");
        headless["spec"]["clusterIP"] = "None".into();
        let created = api.call("POST", SERVICES, &headless.to_string()).await;
        assert_eq!((created.code, &created.body["spec"]["clusterIPs"]), (201, &json!(["None"])), "{}", created.text);
        assert!(taken(&api).await.is_empty());
    });
}

#[test]
fn a_new_cluster_has_the_built_in_objects() {
    block_on(async {
        let store: Arc<MemoryStore> = Arc::new(MemoryStore::new());
        let all = Arc::new(apiserver::AllowAll);
        let config = || apiserver::Config::new("127.0.0.1:0");
        let first = apiserver::ApiServer::start(config(), store.clone(), all.clone(), all.clone()).await.unwrap();
        let second = apiserver::ApiServer::start(config(), store.clone(), all.clone(), all.clone()).await.unwrap();
        let api = Api::over(store);
        for _ in 0..200 {
            if api.call("GET", "/api/v1/namespaces/default/services/kubernetes", "").await.code == 200 {
                break;
            }
            rt::time::sleep(std::time::Duration::from_millis(10)).await;
        }
        let service = api.call("GET", "/api/v1/namespaces/default/services/kubernetes", "").await;
        assert_eq!(service.body["spec"]["clusterIP"], "10.96.0.1");
        let namespaces = api.call("GET", "/api/v1/namespaces", "").await;
        assert_eq!(namespaces.body["items"].as_array().unwrap().len(), 4);
        first.shutdown().await;
        second.shutdown().await;
    });
}

#[test]
fn load_balancers_get_a_health_check_node_port() {
    block_on(async {
        let api = Api::new().await;
        let mut balanced = service("s", "LoadBalancer");
        balanced["spec"]["externalTrafficPolicy"] = "Local".into();
        let created = api.call("POST", SERVICES, &balanced.to_string()).await;
        let port = created.body["spec"]["healthCheckNodePort"].as_u64().unwrap_or_default();
        assert!((30_000..=32_767).contains(&port) && !node_ports(&created.body).contains(&port), "{}", created.text);
        let mut other = service("t", "NodePort");
        other["spec"]["ports"][0]["nodePort"] = port.into();
        assert_eq!(api.call("POST", SERVICES, &other.to_string()).await.code, 422, "it is taken");
        let local = r#"{"spec":{"externalTrafficPolicy":"Cluster"}}"#;
        let changed = api.call("PATCH", &format!("{SERVICES}/s"), local).await;
        assert_eq!(
            (changed.code, &changed.body["spec"]["healthCheckNodePort"]),
            (200, &Value::Null),
            "{}",
            changed.text
        );
        assert_eq!(api.call("POST", SERVICES, &other.to_string()).await.code, 201, "it is free again");
    });
}

#[test]
fn addresses_of_a_family_that_the_cluster_lacks_are_refused() {
    block_on(async {
        let api = Api::new().await;
        let asking = async |field: &str, value: Value| {
            let mut asked = service("s", "ClusterIP");
            asked["spec"][field] = value;
            let created = api.call("POST", SERVICES, &asked.to_string()).await;
            api.call("DELETE", &format!("{SERVICES}/s"), "").await;
            brief(&created)
        };
        expect![[r#"422 Invalid: Service "s" is invalid: spec.ipFamilies[0]: Invalid value: "IPv6": not configured on this cluster"#]]
            .assert_eq(&asking("ipFamilies", json!(["IPv6"])).await);
        expect![[r#"422 Invalid: Service "s" is invalid: spec.ipFamilyPolicy: Invalid value: "RequireDualStack": this cluster is not configured for dual-stack services"#]]
            .assert_eq(&asking("ipFamilyPolicy", json!("RequireDualStack")).await);
        assert_eq!(asking("ipFamilyPolicy", json!("PreferDualStack")).await, "201");
    });
}

#[test]
fn a_condition_needs_no_transition_time() {
    block_on(async {
        let api = Api::new().await;
        assert_eq!(api.call("POST", SERVICES, &service("s", "ClusterIP").to_string()).await.code, 201);
        for time in [json!({}), json!({"lastTransitionTime": null})] {
            let mut condition = json!({"type": "Ready", "status": "True", "reason": "R", "message": ""});
            condition.as_object_mut().unwrap().extend(time.as_object().unwrap().clone());
            let body = json!({"status": {"conditions": [condition]}}).to_string();
            let patched = api.call("PATCH", &format!("{SERVICES}/s/status"), &body).await;
            assert_eq!(patched.code, 200, "{}", patched.text);
        }
    });
}

#[test]
fn the_address_of_the_api_server_is_reserved() {
    block_on(async {
        let api = Api::new().await;
        let mut first = service("s", "ClusterIP");
        first["spec"]["clusterIP"] = "10.96.0.1".into();
        let refused = api.call("POST", SERVICES, &first.to_string()).await;
        assert!(
            refused.code == 422 && refused.text.contains("reserved for the Service default/kubernetes"),
            "{}",
            refused.text
        );
    });
}

#[test]
fn the_range_of_services_is_an_object() {
    block_on(async {
        let store = Arc::new(MemoryStore::new());
        let config = Config::new("127.0.0.1:0");
        let server =
            ApiServer::start(config, Arc::<MemoryStore>::clone(&store), Arc::new(AllowAll), Arc::new(AllowAll)).await;
        server.expect("a free port").bootstrapped().await;
        let range = Api::over(store).call("GET", "/apis/networking.k8s.io/v1/servicecidrs/kubernetes", "").await;
        assert_eq!(range.body["spec"]["cidrs"], json!(["10.96.0.0/16"]));
        assert_eq!(range.body["status"]["conditions"][0]["status"], "True");
    });
}

#[test]
fn endpoints_are_deleted_when_their_service_is_gone() {
    const ENDPOINTS: &str = "/api/v1/namespaces/a/endpoints";
    block_on(async {
        let api = Api::new().await;
        for (name, finalizers) in [("plain", json!([])), ("held", json!(["example.com/keep"]))] {
            api.call("POST", SERVICES, &service(name, "ClusterIP").to_string()).await;
            api.call("POST", ENDPOINTS, &json!({"metadata": {"name": name, "finalizers": finalizers}}).to_string())
                .await;
        }
        let endpoints = async |name: &str| api.call("GET", &format!("{ENDPOINTS}/{name}"), "").await;
        for query in ["dryRun=All", "propagationPolicy=Foreground"] {
            assert_eq!(api.call("DELETE", &format!("{SERVICES}/plain?{query}"), "").await.code, 200);
            assert_eq!(endpoints("plain").await.code, 200);
        }
        api.call("PATCH", &format!("{SERVICES}/plain"), r#"{"metadata": {"finalizers": null}}"#).await;
        assert_eq!(endpoints("plain").await.code, 404);
        api.call("DELETE", &format!("{SERVICES}/held"), "").await;
        assert!(endpoints("held").await.body["metadata"]["deletionTimestamp"].is_string());
    });
}
