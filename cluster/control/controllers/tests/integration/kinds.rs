//! Custom kinds that are added and removed while API server and controllers run.

use apiserver::{AllowAll, ApiServer, MemoryStore};
use client::{Client, ClientConfig, DriverConfig, JSON, LeaseConfig, Method, Response, run_controllers};
use rt::time::{sleep, timeout};
use serde_json::{Value, json};
use simulator::block_on;
use std::sync::Arc;
use std::time::Duration;

const GADGETS: &str = "/apis/example.org/v1/namespaces/default/gadgets";

const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";

fn gadgets() -> Value {
    let schema = json!({"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": true}});
    json!({"metadata": {"name": "gadgets.example.org"}, "spec": {
        "group": "example.org",
        "scope": "Namespaced",
        "names": {"plural": "gadgets", "kind": "Gadget", "shortNames": ["gad"]},
        "versions": [{"name": "v1", "served": true, "storage": true, "schema": schema}],
    }})
}

fn gadget(name: &str) -> Value {
    json!({"apiVersion": "example.org/v1", "kind": "Gadget", "metadata": {"name": name}, "spec": {"size": 3}})
}

async fn send(client: &Client, method: Method, path: &str, body: &Value) -> Response {
    let body = if body.is_null() { Vec::new() } else { body.to_string().into_bytes() };
    client.request(method, path, JSON, body.into()).await.expect("an answer")
}

async fn get(client: &Client, path: &str) -> (u16, Value) {
    let answer = send(client, Method::GET, path, &Value::Null).await;
    (answer.code, serde_json::from_slice(&answer.body).unwrap_or_default())
}

async fn until(client: &Client, path: &str, code: u16) {
    let answered = async {
        while get(client, path).await.0 != code {
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(Duration::from_secs(60), answered).await.unwrap_or_else(|_| panic!("{path} does not answer {code}"));
}

fn owned_by(name: &str, owner: &Value) -> Value {
    let reference = json!({"apiVersion": owner["apiVersion"], "kind": owner["kind"],
        "name": owner["metadata"]["name"], "uid": owner["metadata"]["uid"]});
    let mut owned = gadget(name);
    owned["metadata"]["ownerReferences"] = json!([reference]);
    owned
}

#[test]
fn a_kind_is_served_watched_collected_and_removed_while_everything_runs() {
    block_on(async {
        let (config, store) = (apiserver::Config::new("127.0.0.1:0"), Arc::new(MemoryStore::new()));
        let server = ApiServer::start(config, store, Arc::new(AllowAll), Arc::new(AllowAll)).await.expect("it starts");
        server.bootstrapped().await;
        let client = Client::new(ClientConfig::new(vec![server.address().to_string()], "test"));
        let driver = DriverConfig::new(LeaseConfig::new("kube-system", "controllers", "host"), "host");
        let controllers = controllers::all(&controllers::Config::default());
        let _driver = rt::task::spawn("driver", run_controllers(driver, client.clone(), controllers)).abort_on_drop();
        assert_eq!(get(&client, GADGETS).await.0, 404);

        assert_eq!(send(&client, Method::POST, DEFINITIONS, &gadgets()).await.code, 201);
        until(&client, GADGETS, 200).await;

        // Served: discovered by clients, stored whole, listed as a table, and its dependents are deleted with it.
        let (_, found) = get(&client, "/apis/example.org/v1").await;
        assert_eq!(found["resources"][0]["shortNames"], json!(["gad"]));
        let map = json!({"metadata": {"name": "owner"}});
        let map = send(&client, Method::POST, "/api/v1/namespaces/default/configmaps", &map).await;
        let map: Value = serde_json::from_slice(&map.body).expect("it was created");
        assert_eq!(send(&client, Method::POST, GADGETS, &owned_by("a", &map)).await.code, 201);
        let (_, a) = get(&client, &format!("{GADGETS}/a")).await;
        assert_eq!((&a["kind"], &a["spec"]), (&json!("Gadget"), &json!({"size": 3})));
        assert_eq!(send(&client, Method::POST, GADGETS, &owned_by("b", &a)).await.code, 201);
        let watched = get(&client, "/apis/example.org/v1/gadgets?watch=true&resourceVersion=1&timeoutSeconds=1").await;
        assert_eq!(watched.0, 200);

        // Collected: by a chain of owners of which only the first has a type, and with their namespace.
        send(&client, Method::DELETE, "/api/v1/namespaces/default/configmaps/owner", &Value::Null).await;
        until(&client, &format!("{GADGETS}/a"), 404).await;
        until(&client, &format!("{GADGETS}/b"), 404).await;
        send(&client, Method::POST, "/api/v1/namespaces", &json!({"metadata": {"name": "short"}})).await;
        let short = GADGETS.replace("default", "short");
        assert_eq!(send(&client, Method::POST, &short, &gadget("c")).await.code, 201);
        send(&client, Method::DELETE, "/api/v1/namespaces/short", &Value::Null).await;
        until(&client, "/api/v1/namespaces/short", 404).await;
        assert_eq!(get(&client, &format!("{short}/c")).await.0, 404);

        // Removed: its objects are deleted first, its watches close, and a new definition starts empty.
        assert_eq!(send(&client, Method::POST, GADGETS, &gadget("d")).await.code, 201);
        let watch = "/apis/example.org/v1/gadgets?watch=true&timeoutSeconds=600";
        let definition = format!("{DEFINITIONS}/gadgets.example.org");
        let (ended, _) = tokio::join!(get(&client, watch), async {
            sleep(Duration::from_millis(200)).await;
            send(&client, Method::DELETE, &definition, &Value::Null).await
        });
        assert_eq!((ended.0, get(&client, GADGETS).await.0), (200, 404));
        assert_eq!(send(&client, Method::POST, DEFINITIONS, &gadgets()).await.code, 201);
        until(&client, GADGETS, 200).await;
        assert_eq!(get(&client, GADGETS).await.1["items"], json!([]));
    });
}
