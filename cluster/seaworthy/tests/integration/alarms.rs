//! The problems that `status`, the metrics and the log report.

use crate::fixture::Cluster;
use crate::host::{simulated, until};
use serde_json::json;
use simulator::{CallEffect, CallFault};

const THREE: [&str; 3] = ["s1", "s2", "s3"];
const WEBHOOKS: &str = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";

fn status(cluster: &Cluster) -> String {
    cluster.run("status --data-dir s1").stdout
}

fn metrics(cluster: &Cluster) -> String {
    cluster.request("s1", "GET", "/metrics", "").1
}

#[test]
fn status_the_metric_and_one_warning_name_a_dead_webhook_until_it_is_removed() {
    let mut c = Cluster::new("dead-webhook");
    c.found(&["s1"], "");
    let webhook = json!({
        "name": "dead.example.com", "clientConfig": {"url": format!("https://{}/", c.api("s2"))},
        "rules": [{"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["nodes"]}],
        "sideEffects": "None", "admissionReviewVersions": ["v1"],
    });
    let configuration = json!({"metadata": {"name": "dead"}, "webhooks": [webhook]});
    assert_eq!(c.request("s1", "POST", WEBHOOKS, &configuration.to_string()).0, 201);
    c.agent("n1", "s1", "");
    c.logged("n1", "cannot register or update the Node: Internal error occurred: failed calling webhook");
    let problem = "cannot call the webhook dead.example.com";
    until("status names it", || status(&c).contains(&format!("- s1: {problem}")));
    assert!(metrics(&c).contains("\nseaworthy_server_problems 1\n"));

    c.request("s1", "DELETE", &format!("{WEBHOOKS}/dead"), "");
    c.node_ready("s1", "n1");
    until("the alarm ends", || metrics(&c).contains("\nseaworthy_server_problems 0\n"));
    assert!(c.ok("status --data-dir s1").contains("Controllers:    s1\nScheduler:      s1\n"));
    assert_eq!(c.log("s1").matches(problem).count(), 1);

    c.request("s1", "DELETE", "/api/v1/nodes/n1", "");
    c.logged("n1", "restart this agent");
}

#[test]
fn a_server_whose_log_is_closed_or_stalled_serves_and_says_so() {
    let mut c = Cluster::new("closed-log");
    c.found(&["s1"], "");
    let operation = simulator::operations().find(|it| it.name == "storage.write_log").unwrap();
    let closed = CallEffect::Fail(operation.error("EPIPE").unwrap());
    for (effect, prefix, cause) in [(closed, "a", "Broken pipe"), (CallEffect::Hang, "b", "nothing reads it")] {
        let fault = CallFault { operation: operation.name.to_owned(), caller: "*".to_owned(), effect, once: false };
        simulated(|host| host.set_call_fault(Some(fault)));
        // A start logs several lines.
        c.restart("s1");
        c.create("s1", prefix, 3);
        let problem = format!("cannot write to standard error: {cause}");
        until("status names the cause", || status(&c).contains(&format!("- s1: {problem}")));
        simulated(|host| host.set_call_fault(None));
        c.logged("s1", &problem);
        until("the alarm ends", || c.run("status --data-dir s1").code == 0);
    }
    assert!(metrics(&c).contains("\nseaworthy_log_lines_dropped_total 0\n"));
}

#[test]
fn servers_that_differ_in_their_quota_or_a_shared_name_are_reported() {
    let mut c = Cluster::new("differing");
    c.found(&THREE, "--tls-name api.example.com");
    c.server("s3", &THREE, "--tls-name s3.example.com --quota-bytes 16Gi");
    until("the name is missed", || status(&c).contains("s3: it lacks the --tls-name api.example.com"));
    assert!(status(&c).contains("s3: --quota-bytes is 17179869184, but 8589934592 on s1, s2"));
    c.server("s3", &THREE, "--tls-name s3.example.com --tls-name api.example.com --forget quota-bytes");
    until("a name of its own is no problem", || c.run("status --data-dir s1").code == 0);
    assert_eq!(c.run("server --data-dir s4 --quota-bytes 16").code, 2);
}

#[test]
fn every_alert_reads_series_that_exist_and_names_a_section_of_the_runbook() {
    let mut c = Cluster::new("alerts");
    c.found(&["s1"], "");
    c.agent("n1", "s1", "");
    c.node_ready("s1", "n1");
    let served = metrics(&c) + &c.request("s1", "GET", "/api/v1/nodes/n1/proxy/metrics", "").1;
    let runbook = include_str!("../../../../docs/cluster/runbook.md").to_lowercase();
    let file = api::yaml::parse(include_bytes!("../../packaging/alerts.yaml"), 1 << 20).unwrap().0;
    for rule in file["groups"][0]["rules"].as_array().unwrap() {
        let words = rule["expr"].as_str().unwrap().split(|it: char| !it.is_alphanumeric() && it != '_');
        for series in words.filter(|word| word.contains('_')) {
            assert!(served.contains(&format!("\n{series}")), "{series}");
        }
        let (_, section) = rule["annotations"]["runbook"].as_str().unwrap().split_once('#').unwrap();
        assert!(runbook.contains(&format!("\n## {}\n", section.replace('-', " "))), "{section}");
    }
}
