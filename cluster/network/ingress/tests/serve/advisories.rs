//! Past vulnerabilities of ingress-nginx. docs/cluster/advisories.md lists the advisories.

use crate::world::{LOOPBACK, Pod, Wire, World, create_ingress, create_service};
use ingress::IngressConfig;
use mockapi::Api;
use serde_json::{Value, json};
use simulator::block_on;

/// Serves these rules and annotations. Returns the response to a request for `path`, which echoes what the pod
/// received.
fn get(rules: &str, annotations: Value, path: &str) -> (u16, String) {
    block_on(async {
        let (api, pod) = (Api::start().await, Pod::answering(|head, _| head.to_owned()).await);
        create_service(&api, "web", &[&pod]);
        create_ingress(&api, rules, json!([]), annotations);
        let world = World::with(api, IngressConfig::new(LOOPBACK, LOOPBACK)).await;
        Wire::connect(world.http).await.get("a", path).await.unwrap()
    })
}

#[test]
fn no_annotation_adds_to_a_request_or_a_response() {
    for name in [
        "auth-method",
        "auth-proxy-set-headers",
        "auth-tls-match-cn",
        "auth-url",
        "configuration-snippet",
        "mirror-host",
        "mirror-target",
        "permanent-redirect",
        "rewrite-target",
        "server-snippet",
    ] {
        let annotations = json!({format!("nginx.ingress.kubernetes.io/{name}"): "/x HTTP/1.1\r\nmarker: \";}\n#"});
        let (code, received) = get("a/>web", annotations, "/");
        assert!(code >= 400 || (code == 200 && received.starts_with("GET / ")), "{name}: {code} {received}");
        assert!(code >= 400 || !received.contains("marker"), "{name}: {received}");
    }
}

#[test]
fn the_path_of_a_rule_is_only_text() {
    let rules = "a/x\";}alias/etc/;#>web a/plain>web";
    assert_eq!(get(rules, json!({}), "/plain").0, 200);
    assert_eq!(get(rules, json!({}), "/x").0, 404);
    let (code, received) = get(rules, json!({}), "/x%22;%7Dalias/etc/;%23/hosts");
    assert_eq!((code, received.lines().next()), (200, Some("GET /x%22;%7Dalias/etc/;%23/hosts HTTP/1.1")));
}
