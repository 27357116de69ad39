//! Past vulnerabilities of Kubernetes' API server. docs/cluster/advisories.md maps each advisory to its test.

use crate::common::{Answer, Api, brief};
use crate::custom::{BOATS, DEFINITIONS, boat, definition, establish};
use crate::outside::Outside;
use crate::webhooks::{answer, register};
use apiserver::{AllowAll, ApiServer, Config, Core, PeerAuthenticator, User};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use rt::lock;
use rt::net::{TcpListener, TcpStream};
use rt::task::{AbortOnDrop, spawn};
use rt::time::timeout;
use serde_json::{Value, json};
use simulator::block_on;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const PODS: &str = "/api/v1/namespaces/a/pods";
const SLICES: &str = "/apis/discovery.k8s.io/v1/namespaces/a/endpointslices";
const REDIRECT: &str = "307 Temporary Redirect\r\nLocation: /marker";

/// A backend that gives every request the same response, and keeps its connections open.
struct Backend {
    address: SocketAddr,
    /// The first line of each request.
    requests: Arc<Mutex<Vec<String>>>,
    _task: AbortOnDrop<()>,
}

impl Backend {
    async fn start(status: &'static str) -> Self {
        let listener = TcpListener::bind("127.1.0.1:0").await.expect("a port");
        let (address, requests) = (listener.local_addr().expect("an address"), Arc::<Mutex<Vec<String>>>::default());
        let seen = Arc::clone(&requests);
        let accept = async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let seen = Arc::clone(&seen);
                spawn("backend", async move {
                    while let Some(head) = read_head(&mut stream).await {
                        lock(&seen).extend(head.lines().next().map(str::to_owned));
                        let _ = stream
                            .write_all(format!("HTTP/1.1 {status}\r\nContent-Length: 0\r\n\r\n").as_bytes())
                            .await;
                    }
                });
            }
        };
        Self { address, requests, _task: spawn("backend", accept).abort_on_drop() }
    }
}

async fn read_head(stream: &mut TcpStream) -> Option<String> {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(stream.read_u8().await.ok()?);
    }
    String::from_utf8(head).ok()
}

/// Starts a server on a socket, with the pod `p` on a node whose agent is `backend`. Returns it with a client's
/// connection.
async fn start_with_agent(backend: &Backend) -> (ApiServer, TcpStream) {
    let api = Api::new().await;
    let status = json!({
        "addresses": [{"type": "InternalIP", "address": backend.address.ip()}],
        "daemonEndpoints": {"kubeletEndpoint": {"Port": backend.address.port()}},
    });
    api.create("/api/v1/nodes", &json!({"metadata": {"name": "n1"}, "status": status})).await;
    api.run_pod("p").await;
    let config = Config { bootstrap: false, ..Config::new("127.0.0.1:0") };
    let server = ApiServer::start(config, api.store, Arc::new(AllowAll), Arc::new(AllowAll)).await.expect("a port");
    let client = TcpStream::connect(&server.address().to_string()).await.expect("it listens");
    (server, client)
}

/// Requests an upgrade, and returns the head of the response.
async fn upgrade(client: &mut TcpStream, path: &str) -> String {
    let request = format!("GET {path} HTTP/1.1\r\nHost: api\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n");
    client.write_all(request.as_bytes()).await.expect("it reads");
    timeout(Duration::from_secs(30), read_head(client)).await.expect("in time").expect("a response")
}

#[test]
fn a_refused_upgrade_leaves_no_tunnel_to_the_backend() {
    block_on(async {
        let backend = Backend::start("400 Bad Request").await;
        let (_server, mut client) = start_with_agent(&backend).await;
        assert!(upgrade(&mut client, &format!("{PODS}/p/attach")).await.starts_with("HTTP/1.1 400 "));
        assert!(upgrade(&mut client, "/marker").await.starts_with("HTTP/1.1 404 "));
        assert_eq!(*lock(&backend.requests), ["GET /attach/a/p/c HTTP/1.1"]);
    });
}

#[test]
fn a_redirect_of_a_node_is_neither_followed_nor_passed_on() {
    block_on(async {
        let backend = Backend::start(REDIRECT).await;
        for path in ["exec?command=id", "attach", "portforward", "log"].map(|below| format!("{PODS}/p/{below}")) {
            let (_server, mut client) = start_with_agent(&backend).await;
            let head = upgrade(&mut client, &path).await;
            assert!(head.starts_with("HTTP/1.1 500 ") && !head.contains("/marker"), "{path}: {head}");
        }
        assert_eq!(lock(&backend.requests).len(), 4);
    });
}

#[test]
fn a_redirect_of_an_aggregated_server_is_a_bad_gateway() {
    block_on(async {
        let (api, backend) = (Api::new().await, Backend::start(REDIRECT).await);
        let api = api.guarded_with(Config { loopback_pods: true, ..api.core.config.clone() }).await;
        let service = json!({"metadata": {"name": "s"}, "spec": {"ports": [{"port": 443}]}});
        let slice = json!({"metadata": {"name": "s", "labels": {"kubernetes.io/service-name": "s"}},
            "addressType": "IPv4",
            "endpoints": [{"addresses": [backend.address.ip()]}], "ports": [{"port": backend.address.port()}]});
        let group = json!({"metadata": {"name": "v1.load.example"}, "spec": {"group": "load.example", "version": "v1",
            "groupPriorityMinimum": 100, "versionPriority": 10, "service": {"namespace": "a", "name": "s"}}});
        for (path, object) in [
            ("/api/v1/namespaces/a/services", service),
            (SLICES, slice),
            ("/apis/apiregistration.k8s.io/v1/apiservices", group),
        ] {
            assert_eq!(brief(&send_as(&api, "", "POST", path, &object).await), "201");
        }
        let answer = send_as(&api, "", "GET", "/apis/load.example/v1/loads", &Value::Null).await;
        assert_eq!((answer.code, answer.headers.get("location")), (502, None), "{}", answer.text);
        assert!(!lock(&backend.requests).iter().any(|line| line.contains("/marker")));
    });
}

/// Sends a request to a guarded server as `user`, or as its administrator if that is empty.
async fn send_as(api: &Api, user: &str, method: &str, path: &str, body: &Value) -> Answer {
    let mut headers = vec![("authorization", "Bearer secret-of-ann"), ("content-type", "application/json")];
    headers.extend((!user.is_empty()).then_some(("impersonate-user", user)));
    let body = if body.is_null() { String::new() } else { body.to_string() };
    api.send(method, path, &headers, body.as_bytes()).await
}

/// Gives `eve` a ClusterRole in the namespace `a`.
async fn grant_to_eve(api: &Api, role: &str) {
    let group = "rbac.authorization.k8s.io";
    let binding = json!({
        "metadata": {"name": role},
        "roleRef": {"apiGroup": group, "kind": "ClusterRole", "name": role},
        "subjects": [{"apiGroup": group, "kind": "User", "name": "eve"}],
    });
    api.create(&format!("/apis/{group}/v1/namespaces/a/rolebindings"), &binding).await;
}

#[test]
fn a_role_in_a_namespace_reaches_no_custom_resource_of_the_cluster() {
    block_on(async {
        let (api, all) = (Api::new().await, "/apis/sea.example/v1/boats");
        let mut definition = definition();
        definition["spec"]["scope"] = "Cluster".into();
        api.create(DEFINITIONS, &definition).await;
        api.until(all, |answer| answer.code == 200).await;
        api.create(all, &boat("marker", json!({}))).await;
        let guarded = api.guarded().await;
        grant_to_eve(&api, "cluster-admin").await;
        let (one, new) = (format!("{BOATS}/marker"), boat("new", json!({})));
        for (method, path, body) in
            [("GET", BOATS, &Value::Null), ("POST", BOATS, &new), ("DELETE", &one, &Value::Null)]
        {
            assert_eq!(send_as(&guarded, "eve", method, path, body).await.code, 404, "{method} {path}");
        }
        assert_eq!(send_as(&guarded, "eve", "GET", all, &Value::Null).await.code, 403);
    });
}

#[test]
fn dots_in_a_path_or_a_continue_token_lead_to_no_other_collection() {
    block_on(async {
        let api = Api::new().await;
        establish(&api, &definition()).await;
        let mut rafts = definition();
        rafts["metadata"]["name"] = "rafts.sea.example".into();
        rafts["spec"]["names"] = json!({"plural": "rafts", "kind": "Raft"});
        api.create(DEFINITIONS, &rafts).await;
        api.until("/apis/sea.example/v1/rafts", |answer| answer.code == 200).await;
        api.create(BOATS, &boat("marker", json!({}))).await;
        let token = json!({"v": "meta.k8s.io/v1", "rv": -1, "start": "../boats/a/"}).to_string();
        for rest in [
            "namespaces/../rafts".to_owned(),
            "namespaces/..%2Fboats%2Fa/rafts".to_owned(),
            "namespaces/a/rafts/..%2F..%2Fboats%2Fa%2Fmarker".to_owned(),
            format!("rafts?limit=9&continue={}", URL_SAFE_NO_PAD.encode(token)),
        ] {
            let answer = api.call("GET", &format!("/apis/sea.example/v1/{rest}"), "").await;
            assert!(matches!(answer.code, 400 | 404) || answer.body["items"] == json!([]), "{rest}: {}", answer.text);
        }
    });
}

#[test]
fn concurrent_readers_get_the_first_value_of_a_column_with_a_range() {
    block_on(async {
        let (api, mut definition) = (Api::new().await, definition());
        let column = json!({"name": "Sails", "type": "integer", "jsonPath": ".spec.sails}{range .spec}{.sails}{end"});
        definition["spec"]["versions"][0]["additionalPrinterColumns"] = json!([column]);
        establish(&api, &definition).await;
        api.create(BOATS, &boat("b", json!({"sails": 2}))).await;
        let read = |api: Api| async move {
            let table = [("accept", "application/json;as=Table;v=v1;g=meta.k8s.io")];
            api.send("GET", BOATS, &table, b"").await.body["rows"][0]["cells"].clone()
        };
        for reader in [(); 16].map(|()| spawn("reader", read(api.clone()))) {
            let cells = reader.await.expect("no panic");
            assert_eq!(cells, json!(["b", 2]));
        }
    });
}

#[test]
fn a_webhook_sees_the_former_state_of_a_node() {
    block_on(async {
        let api = Api::new().await;
        let node = |text: &str| {
            json!({"metadata": {"name": "n1", "labels": {"a": text}},
            "spec": {"taints": [{"key": text, "effect": "NoSchedule"}]}})
        };
        let before = api.create("/api/v1/nodes", &node("old")).await;
        let webhook = Outside::start(|asked| answer(&asked, json!({"allowed": true}))).await;
        register(&api, "validating", &webhook, "nodes", json!({})).await;
        assert_eq!(api.call("PATCH", "/api/v1/nodes/n1", &node("new").to_string()).await.code, 200);
        let asked = webhook.take().pop().expect("a review");
        let old = &asked.body["request"]["oldObject"];
        assert_eq!((&old["spec"], &old["metadata"]["labels"]), (&before["spec"], &before["metadata"]["labels"]));
    });
}

#[test]
fn no_form_of_an_endpoint_leads_to_loopback_or_link_local_addresses() {
    block_on(async {
        let api = Api::new().await;
        for (kind, address, code) in [
            ("IPv4", "10.0.0.1", 201),
            ("FQDN", "db.example", 201),
            ("IPv4", "127.0.0.1", 422),
            ("IPv4", "169.254.0.1", 422),
            ("IPv4", "0.0.0.0", 422),
            ("IPv6", "::1", 422),
            ("IPv6", "fe80::1", 422),
            ("IPv6", "::ffff:127.0.0.1", 422),
            ("IPv6", "::ffff:169.254.0.1", 422),
            ("FQDN", "127.0.0.1", 422),
            ("FQDN", "169.254.0.1", 422),
        ] {
            let slice =
                json!({"metadata": {"name": "s"}, "addressType": kind, "endpoints": [{"addresses": [address]}]});
            let answer = api.call("POST", &format!("{SLICES}?dryRun=All"), &slice.to_string()).await;
            assert_eq!(answer.code, code, "{kind} {address}: {}", answer.text);
        }
    });
}

#[test]
fn the_roles_of_tenants_write_no_endpoints() {
    block_on(async {
        let api = Api::new().await;
        let guarded = api.guarded().await;
        for role in ["system:aggregate-to-edit", "system:aggregate-to-admin", "edit", "admin"] {
            grant_to_eve(&api, role).await;
        }
        let object = json!({"metadata": {"name": "marker"}});
        for (path, code) in
            [("/api/v1/namespaces/a/configmaps", 201), ("/api/v1/namespaces/a/endpoints", 403), (SLICES, 403)]
        {
            assert_eq!(send_as(&guarded, "eve", "POST", path, &object).await.code, code, "{path}");
        }
    });
}

#[test]
fn client_input_adds_no_series_to_the_metrics() {
    block_on(async {
        let api = Api::new().await;
        for path in
            ["/marker", "/apis/marker/v1/marker", "/api/v1/namespaces/marker/pods/marker/marker", "/livez/marker", PODS]
        {
            for method in ["GET", "MARKER"] {
                api.send(
                    method,
                    &format!("{path}?dryRun=marker"),
                    &[("user-agent", "marker"), ("accept", "marker/marker")],
                    b"",
                )
                .await;
            }
        }
        let mut text = telemetry::Text::default();
        api.core.write_metrics(&mut text);
        let metrics = text.finish().to_lowercase();
        assert!(metrics.contains("apiserver_request_total{") && !metrics.contains("marker"), "{metrics}");
    });
}

/// Registers the node `n1`. Returns its UID, and a server that authenticates every client as that node.
async fn as_node() -> (Value, Api) {
    let api = Api::new().await;
    let uid = api.create("/api/v1/nodes", &json!({"metadata": {"name": "n1"}})).await["metadata"]["uid"].clone();
    let node = PeerAuthenticator::new(BTreeMap::new(), Some(User::new("system:node:n1", &["system:nodes"])));
    (uid, Api::start(Core::new(api.core.config.clone(), api.store, Arc::new(node), Arc::new(AllowAll))))
}

#[test]
fn a_node_cannot_give_itself_an_owner() {
    block_on(async {
        let (_, api) = as_node().await;
        let owner = json!({"apiVersion": "v1", "kind": "Namespace", "name": "gone", "uid": "1"});
        let patch = json!({"metadata": {"ownerReferences": [owner]}}).to_string();
        for path in ["/api/v1/nodes/n1", "/api/v1/nodes/n1/status"] {
            let answer = api.call("PATCH", path, &patch).await;
            let is_ignored = answer.code == 200 && answer.body["metadata"].get("ownerReferences").is_none();
            assert!(
                is_ignored || brief(&answer).ends_with("is not allowed to modify ownerReferences"),
                "{}",
                answer.text
            );
        }
    });
}

#[test]
fn a_node_creates_no_mirror_pod_that_needs_objects_of_the_api() {
    block_on(async {
        let (uid, api) = as_node().await;
        let owner = json!({"apiVersion": "v1", "kind": "Node", "name": "n1", "uid": uid, "controller": true});
        let metadata =
            json!({"name": "p", "annotations": {"kubernetes.io/config.mirror": "x"}, "ownerReferences": [owner]});
        for (field, value, code) in [
            ("volumes", json!([{"name": "v", "emptyDir": {}}]), 201),
            ("resourceClaims", json!([{"name": "c", "resourceClaimName": "marker"}]), 403),
            ("resourceClaims", json!([{"name": "c", "resourceClaimTemplateName": "marker"}]), 403),
            ("volumes", json!([{"name": "v", "glusterfs": {"endpoints": "marker", "path": "p"}}]), 403),
        ] {
            let spec = json!({"nodeName": "n1", "containers": [{"name": "c", "image": "i"}], field: value});
            let pod = json!({"metadata": metadata, "spec": spec}).to_string();
            let answer = api.call("POST", &format!("{PODS}?dryRun=All"), &pod).await;
            assert_eq!(answer.code, code, "{pod}: {}", answer.text);
        }
    });
}
