//! Ingresses whose annotations and backends keep changing, and clients that upload through each node's controller.

use super::service_calls::{CALL_TIMEOUT, exchange};
use crate::cluster::Setting;
use crate::cluster::actor::{Actor, text};
use crate::cluster::outcomes::{Look, compare, read, ready_addresses};
use crate::cluster::requests::ApiWrite;
use crate::cluster::routine::{IMAGES, NAMESPACE, Routine, change, create, delete, with_image};
use crate::cluster::tasks::Tasks;
use crate::random::one_of;
use client::Client;
use http_body_util::Full;
use record::POD_PORT;
use rt::random::Random;
use serde_json::json;

/// The names of the Ingresses, which are also their paths.
const INGRESSES: [&str; 3] = ["cart", "search", "upload"];
/// Name of the Deployment behind them, and of its Service.
const BACKEND: &str = "routed";
const HOST: &str = "shop.example.com";

const BODY_BYTES: usize = 4 << 10;

/// Label with the index of an Ingress' row in [`RULES`].
const RULE: &str = "rule";

/// An annotation of ingress-nginx with its value, and the status with which it refuses an upload, if it does. Where
/// ingress-nginx would ask another server, Seaworthy refuses.
const RULES: [(&str, &str, Option<u16>); 7] = [
    ("proxy-body-size", "1m", None),
    ("proxy-body-size", "1k", Some(413)),
    ("proxy-read-timeout", "1", None),
    ("rewrite-target", "/elsewhere", None),
    ("force-ssl-redirect", "true", Some(308)),
    ("whitelist-source-range", "192.0.2.0/24", Some(403)),
    ("auth-url", "http://auth.example.com", Some(403)),
];

pub(crate) fn start(tasks: &mut Tasks) {
    tasks.routine(|random| {
        let mut spec = with_image(BACKEND, IMAGES[0]);
        spec["replicas"] = 2.into();
        spec["template"]["spec"]["containers"][0]["ports"] = json!([{"containerPort": POD_PORT}]);
        let backend = [create("deployments", BACKEND, &spec), service()];
        let first = backend.into_iter().chain(INGRESSES.map(|name| ingress(name, random))).collect();
        Routine { first, action, pause_ms: 1_000..6_000, last: vec![service()] }
    });
    tasks.actor(keep_uploading);
    tasks.look_at_nodes("the Ingress controller", look);
}

fn action(random: &mut Random) -> Vec<ApiWrite> {
    let name = one_of(random, &INGRESSES);
    match random.below(8) {
        0 => vec![delete("ingresses", name, "Background")],
        1..=4 => vec![delete("ingresses", name, "Background"), ingress(name, random)],
        5 => vec![delete("services", BACKEND, "Background"), service()],
        _ => vec![change("deployments", BACKEND, &json!({"replicas": random.below(3)}))],
    }
}

fn service() -> ApiWrite {
    create("services", BACKEND, &json!({"selector": {"set": BACKEND}, "ports": [{"port": 80, "targetPort": POD_PORT}]}))
}

fn ingress(name: &str, random: &mut Random) -> ApiWrite {
    let rule = random.below(RULES.len() as u64) as usize;
    let (annotation, value, _) = RULES[rule];
    let annotations = json!({format!("nginx.ingress.kubernetes.io/{annotation}"): value});
    let backend = json!({"service": {"name": BACKEND, "port": {"number": 80}}});
    let paths = json!([{"path": format!("/{name}"), "pathType": "Prefix", "backend": backend}]);
    let object = json!({
        "metadata": {"name": name, "labels": {RULE: rule.to_string()}, "annotations": annotations},
        "spec": {"ingressClassName": "seaworthy", "rules": [{"host": HOST, "http": {"paths": paths}}]},
    });
    ApiWrite::create_object("ingresses", NAMESPACE, name, object)
}

/// Keeps requests with bodies under way during the faults. Only the final responses are judged.
async fn keep_uploading(mut actor: Actor) {
    while actor.pause_during_faults(50..600).await {
        let node = &actor.node();
        let _ = upload(node, one_of(&mut actor.random, &INGRESSES)).await;
    }
}

/// Returns the status of the response.
async fn upload(node: &str, path: &str) -> Result<u16, String> {
    let request = hyper::Request::post(format!("/{path}")).header("host", HOST).body(Full::from(vec![0; BODY_BYTES]));
    Ok(exchange(&format!("{node}:80"), request.expect("the request is valid"), CALL_TIMEOUT).await?.0)
}

async fn look(_: Setting, api: Client, node: String) -> Look {
    let served = if ready_addresses(&api, BACKEND).await?.is_empty() { 503 } else { 200 };
    let (mut found, mut expected) = (Vec::new(), Vec::new());
    for name in INGRESSES {
        let rule = text(&read(&api, "ingresses", NAMESPACE, name).await?["metadata"]["labels"][RULE]).parse::<usize>();
        expected.push((name, Ok(rule.map_or(404, |rule| RULES[rule].2.unwrap_or(served)))));
        found.push((name, upload(&node, name).await));
    }
    compare(found, expected)
}
