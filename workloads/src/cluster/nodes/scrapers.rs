//! A monitoring system that scrapes each node's agent with a service account's token, and a user who asks for logs.

use crate::cluster::Setting;
use crate::cluster::actor::Actor;
use crate::cluster::network::service_calls::{CALL_TIMEOUT, exchange};
use crate::cluster::outcomes::{Look, compare, read};
use crate::cluster::requests::{ApiWrite, collection};
use crate::cluster::routine::{IMAGES, NAMESPACE, Routine, create, with_image};
use crate::cluster::tasks::Tasks;
use crate::random::one_of;
use api::service::AGENT_PORT;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use client::Client;
use http_body_util::Full;
use serde_json::{Value, json};

/// Name of the account, of its role, binding and Secret, and of the StatefulSet whose pod is scraped.
const SCRAPER: &str = "scraper";

/// The paths of an agent, and their statuses for a role that has only `nodes/metrics` and `nodes/stats`.
const PATHS: [(&str, u16); 7] = [
    ("/metrics", 200),
    ("/metrics/resource", 200),
    ("/metrics/cadvisor", 200),
    ("/metrics/probes", 200),
    ("/stats/summary", 200),
    ("/pods", 403),
    ("/configz", 403),
];

pub(crate) fn start(tasks: &mut Tasks) {
    tasks.routine(|_| Routine {
        first: objects(),
        action: |_| vec![ApiWrite::delete_pod(NAMESPACE, &format!("{SCRAPER}-0"))],
        pause_ms: 4_000..15_000,
        last: Vec::new(),
    });
    tasks.actor(keep_scraping);
    tasks.look_at_nodes("the agent's server", look);
}

fn objects() -> Vec<ApiWrite> {
    let named = |resource, namespace, mut object: Value| {
        object["metadata"]["name"] = SCRAPER.into();
        ApiWrite::create_object(resource, namespace, SCRAPER, object)
    };
    let rules = json!([{"apiGroups": [""], "resources": ["nodes/metrics", "nodes/stats"], "verbs": ["get"]}]);
    let binding = json!({
        "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": SCRAPER},
        "subjects": [{"kind": "ServiceAccount", "namespace": NAMESPACE, "name": SCRAPER}],
    });
    let annotations = json!({"kubernetes.io/service-account.name": SCRAPER});
    let secret = json!({"metadata": {"annotations": annotations}, "type": "kubernetes.io/service-account-token"});
    // The token comes last, because an agent remembers for a while that it has refused a user.
    vec![
        named("clusterroles", "", json!({"rules": rules})),
        named("clusterrolebindings", "", binding),
        create("statefulsets", SCRAPER, &with_image(SCRAPER, IMAGES[0])),
        named("serviceaccounts", NAMESPACE, json!({})),
        named("secrets", NAMESPACE, secret),
    ]
}

/// Keeps reviews and requests under way during the faults. Only the final responses are judged.
async fn keep_scraping(mut actor: Actor) {
    while actor.pause_during_faults(200..1_500).await {
        let Some(token) = token(&actor.server()).await else { continue };
        let node = &actor.node();
        let _ = scrape(node, one_of(&mut actor.random, &PATHS).0, &token).await;
        // The agent refuses these, because simulated servers have no certificate.
        let subresource = one_of(&mut actor.random, &["log", "proxy/healthz", "exec?command=true&stdout=true"]);
        actor.get(&format!("{}/{SCRAPER}-0/{subresource}", collection("pods", NAMESPACE))).await;
    }
}

/// Returns the token of the Secret. One with a lifetime would not be valid yet at a server whose clock is behind.
async fn token(api: &Client) -> Option<String> {
    let secret = read(api, "secrets", NAMESPACE, SCRAPER).await?;
    String::from_utf8(STANDARD.decode(secret["data"]["token"].as_str()?).ok()?).ok()
}

/// Returns the status of the response.
async fn scrape(node: &str, path: &str, token: &str) -> Result<u16, String> {
    let request = hyper::Request::get(path).header("host", node).header("authorization", format!("Bearer {token}"));
    let request = request.body(Full::default()).expect("the request is valid");
    Ok(exchange(&format!("{node}:{AGENT_PORT}"), request, CALL_TIMEOUT).await?.0)
}

async fn look(_: Setting, api: Client, node: String) -> Look {
    let token = token(&api).await?;
    let mut found = vec![("without a valid token", scrape(&node, PATHS[0].0, "forged").await)];
    for (path, _) in PATHS {
        found.push((path, scrape(&node, path, &token).await));
    }
    let expected = [("without a valid token", 401)].into_iter().chain(PATHS);
    compare(found, expected.map(|(path, status)| (path, Ok(status))).collect())
}
