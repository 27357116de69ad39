//! Tests the flags that replace built-in components and the issuer, across restarts of one cluster.

use crate::fixture::Cluster;
use crate::host::until;
use serde_json::{Value, json};

const CORE: &str = "/api/v1/namespaces/default";
const LOCAL_PATH: &str = "/apis/storage.k8s.io/v1/storageclasses/local-path";

fn restart(cluster: &mut Cluster, flags: &str) {
    cluster.up("u", flags);
    cluster.ready("u");
}

fn get(cluster: &Cluster, path: &str) -> Value {
    serde_json::from_str(&cluster.request("u", "GET", path, "").1).unwrap()
}

fn post(cluster: &Cluster, path: &str, body: &Value) -> Value {
    let (code, answer) = cluster.request("u", "POST", path, &body.to_string());
    assert_eq!(code, 201, "{answer}");
    serde_json::from_str(&answer).unwrap()
}

#[test]
fn failover_settings_stay_until_a_server_starts_with_others() {
    let mut cluster = Cluster::new("failover");
    // The node's Lease lasts four renewal intervals, each a fifth of the grace period.
    for (flags, toleration, lease) in [("--failover fast", 4, 8), ("", 4, 8), ("--failover default", 300, 40)] {
        restart(&mut cluster, flags);
        let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "c", "image": "i"}]}});
        until(flags, || {
            let leases = get(&cluster, "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases");
            let pod = post(&cluster, &format!("{CORE}/pods?dryRun=All"), &pod);
            pod["spec"]["tolerations"][1]["tolerationSeconds"] == toleration
                && leases["items"][0]["spec"]["leaseDurationSeconds"] == lease
        });
    }
}

#[test]
fn components_can_be_disabled_and_reenabled() {
    let mut cluster = Cluster::new("disable");
    restart(&mut cluster, "");
    let api_port: u16 = cluster.api("u").rsplit(':').next().unwrap().parse().unwrap();
    for (name, port) in [("web", 80), ("api", api_port)] {
        let spec = json!({"type": "LoadBalancer", "ports": [{"port": port}]});
        post(&cluster, &format!("{CORE}/services"), &json!({"metadata": {"name": name}, "spec": spec}));
    }
    until("an event", || {
        get(&cluster, &format!("{CORE}/events")).to_string().contains("used by the cluster's servers")
    });
    let built_in = |cluster: &Cluster| {
        [
            get(cluster, &format!("{CORE}/services/web"))["status"]["loadBalancer"]["ingress"].is_array(),
            get(cluster, &format!("{CORE}/services/kubernetes"))["metadata"]["annotations"][api::ingress::DISABLED]
                .is_null(),
            get(cluster, LOCAL_PATH)["provisioner"].is_string(),
        ]
    };
    until("all components", || built_in(&cluster) == [true; 3]);

    restart(&mut cluster, "--disable traefik,servicelb,local-storage --disable scheduler,endpoints-controller");
    until("no components", || built_in(&cluster) == [false; 3]);
    let metadata = json!({"name": "p"});
    post(
        &cluster,
        &format!("{CORE}/pods"),
        &json!({"metadata": metadata, "spec": {"containers": [{"name": "c", "image": "i"}]}}),
    );
    post(
        &cluster,
        &format!("{CORE}/services"),
        &json!({"metadata": metadata, "spec": {"selector": {"a": "b"}, "clusterIP": "None"}}),
    );
    let slices = "/apis/discovery.k8s.io/v1/endpointslices?labelSelector=kubernetes.io/service-name=p";
    until("other controllers", || get(&cluster, slices)["items"][0].is_object());
    let served = |cluster: &Cluster| {
        let [pod, endpoints] = ["pods", "endpoints"].map(|kind| get(cluster, &format!("{CORE}/{kind}/p")));
        [pod["spec"]["nodeName"].is_string(), endpoints["kind"] == "Endpoints"]
    };
    assert_eq!(served(&cluster), [false; 2]);

    restart(&mut cluster, "");
    cluster.logged("u", "--disable is not set, and keeps the value traefik,");
    restart(&mut cluster, "--forget disable");
    until("all components again", || built_in(&cluster) == [true; 3] && served(&cluster) == [true; 2]);
}

/// envtest runs kube-apiserver without controllers, nodes and the admission plugin `ServiceAccount`.
#[test]
fn the_api_server_runs_alone_as_under_envtest() {
    let mut cluster = Cluster::new("alone");
    restart(&mut cluster, "--disable *");
    post(&cluster, "/api/v1/namespaces", &json!({"metadata": {"name": "a"}}));
    let (labels, spec) = (json!({"a": "b"}), json!({"containers": [{"name": "c", "image": "i"}]}));
    let pod = post(&cluster, "/api/v1/namespaces/a/pods", &json!({"metadata": {"name": "p"}, "spec": spec}));
    assert!(pod["spec"]["serviceAccountName"].is_null() && pod["spec"]["volumes"].is_null(), "{pod}");
    let spec = json!({"selector": labels, "template": {"metadata": {"labels": labels}, "spec": spec}});
    post(&cluster, "/api/v1/namespaces/a/replicationcontrollers", &json!({"metadata": {"name": "r"}, "spec": spec}));
    let counts = |cluster: &Cluster| {
        ["nodes", "namespaces/a/serviceaccounts", "namespaces/a/configmaps", "namespaces/a/pods"]
            .map(|kind| get(cluster, &format!("/api/v1/{kind}"))["items"].as_array().map_or(0, Vec::len))
    };
    // A restart gives controllers, if there were any, time to act.
    restart(&mut cluster, "");
    assert_eq!(counts(&cluster), [0, 0, 0, 1]);

    restart(&mut cluster, "--forget disable");
    until("a node and the controllers' objects", || counts(&cluster) == [1, 1, 1, 2]);
}

#[test]
fn tokens_of_earlier_issuers_stay_valid() {
    let (mut cluster, mut tokens) = (Cluster::new("issuer"), Vec::new());
    let [a, b] = ["a", "b"].map(|host| format!("--service-account-issuer https://{host}.test"));
    let last = format!("{b} --api-audiences x --service-account-jwks-uri https://b.test/keys");
    for (flags, expected) in
        [("", &[true][..]), (&a, &[true; 2]), (&format!("{b} {a}"), &[true; 3]), (&last, &[true, false, false, true])]
    {
        restart(&mut cluster, flags);
        let account = format!("{CORE}/serviceaccounts/default");
        until("the account", || get(&cluster, &account)["kind"] == "ServiceAccount");
        tokens.push(post(&cluster, &format!("{account}/token"), &json!({"spec": {}}))["status"]["token"].take());
        let review =
            |token| post(&cluster, "/apis/authentication.k8s.io/v1/tokenreviews", &json!({"spec": {"token": token}}));
        assert_eq!(
            tokens.iter().map(|token| review(token)["status"]["authenticated"] == true).collect::<Vec<_>>(),
            expected
        );
    }
    let document = get(&cluster, "/.well-known/openid-configuration");
    assert_eq!([&document["issuer"], &document["jwks_uri"]], ["https://b.test", "https://b.test/keys"]);
}

#[test]
fn invalid_component_flags_are_reported() {
    let cluster = Cluster::new("component-flags");
    for (flags, expected) in [
        ("--disable ingress,nope", "cannot disable \"nope\"; --disable takes: ingress, servicelb,"),
        ("--service-account-issuer ://", "is not a URL"),
        ("--service-account-issuer a --service-account-issuer a", "is given twice"),
        ("--service-account-jwks-uri http://a.test", "is not an https URL"),
        ("--ingress-hostname 192.0.2.1", "is not a DNS name"),
        ("--ingress-trusted-proxy 10.0.0.0/8", "does not apply to hollow containers"),
    ] {
        let output = cluster.run(&format!("up {flags}"));
        assert!(output.code == 2 && output.stderr.contains(expected), "{flags}: {}", output.stderr);
    }
}
