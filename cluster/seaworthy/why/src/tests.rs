//! Decisions on given objects. The tests of the program cover each kind on a running cluster.

use crate::view::{Facts, Unseen, View, text};
use crate::{Question, decide, kubeconfig};
use api::Timestamp;
use api::resource::Kinds;
use expect_test::expect;
use serde_json::{Value, json};

/// Returns the answer and the number of reads. Paths that contain one of `forbidden` are refused.
fn ask(question: &str, objects: &[Value], forbidden: &[&str]) -> (String, usize) {
    let question = Question::parse(question, None).unwrap();
    let mut facts = Facts::default();
    let mut reads = 0;
    loop {
        let view = View::new(&facts, Timestamp::UNIX_EPOCH);
        let answer = decide(&view, &question);
        let lacking = view.into_lacking();
        if lacking.is_empty() {
            return (answer.unwrap().to_string(), reads);
        }
        reads += lacking.len();
        for read in lacking {
            if forbidden.iter().any(|it| read.path.contains(it)) {
                facts.finish(&read, Err(Unseen { code: 403, message: String::new() }));
                continue;
            }
            for object in objects.iter().filter(|it| read.fields.ends_with(text(&it["reason"]))) {
                let resource = Kinds::built_in().stored().find(|it| it.kind == text(&object["kind"])).unwrap();
                let name = if read.is_list { "" } else { text(&object["metadata"]["name"]) };
                if resource.path(text(&object["metadata"]["namespace"]), name) == read.path {
                    facts.add(&read, object.clone()).unwrap();
                }
            }
            facts.finish(&read, Ok(()));
        }
    }
}

fn object(kind: &str, name: &str, mut body: Value) -> Value {
    let namespace = (kind != "Node").then_some("default");
    body["kind"] = kind.into();
    body["metadata"] = json!({"name": name, "uid": name, "namespace": namespace, "labels": {"app": "web"}});
    body
}

/// Returns a pod whose container waits, and its node.
fn waiting(name: &str, reason: &str, message: &str) -> [Value; 2] {
    let status = json!({"name": "app", "state": {"waiting": {"reason": reason, "message": message}}});
    let spec = json!({"nodeName": name, "containers": [{"name": "app"}]});
    [
        object("Pod", name, json!({"spec": spec, "status": {"containerStatuses": [status]}})),
        object("Node", name, json!({"status": {"conditions": [{"type": "Ready", "status": "True"}]}})),
    ]
}

fn service_of_many_pods(message: fn(usize) -> String) -> (String, usize) {
    let pods = (0..1000).flat_map(|it| waiting(&format!("web-{it}"), "RunContainerError", &message(it)));
    let service = object("Service", "web", json!({"spec": {"selector": {"app": "web"}}}));
    ask("svc/web", &Vec::from_iter(pods.chain([service])), &[])
}

#[test]
fn equal_pods_are_grouped() {
    let (answer, reads) = service_of_many_pods(|it| format!("web-{it} has no shell"));
    expect![[r#"
        Service web has no ready endpoints
        └─ Pod web-0 (and 999 like it) is not ready
           └─ cause: container app cannot start (RunContainerError): web-0 has no shell
              next: provide what the container needs, or correct it in the pod's spec"#]]
    .assert_eq(&answer);
    assert!(reads < 30, "{reads}");
}

#[test]
fn unequal_pods_are_counted() {
    let (answer, _) = service_of_many_pods(|it| format!("error {it}"));
    assert!(answer.lines().count() < 20 && answer.ends_with("and 995 more"), "{answer}");
}

#[test]
fn a_refused_read_is_no_cause() {
    let [pod, _] = waiting("web", "ContainerCreating", "");
    let objects = [pod];
    assert!(ask("pod/web", &objects, &[]).0.contains("cause: Node web does not exist"));
    expect![[r#"
        Pod web is not ready
        └─ container app is being created
        Could not see events in default: forbidden
        Could not see nodes: forbidden
        No cause found in what could be seen."#]]
    .assert_eq(&ask("pod/web", &objects, &["nodes", "events"]).0);
}

#[test]
fn text_of_users_is_escaped_and_cut() {
    let message = format!("\u{1b}[2J\u{9b}\r\u{202e}\ncause: {}", "ä".repeat(10_000));
    let (answer, _) = ask("pod/web", &waiting("web", "RunContainerError", &message), &[]);
    assert!(answer.contains(r"\u{1b}[2J\u{9b}\r\u{202e} cause: ää") && answer.len() < 1500, "{answer}");
}

#[test]
fn an_event_counts_only_while_its_state_lasts() {
    let event = json!({"involvedObject": {"uid": "web"}, "reason": "FailedMount", "message": "secret not found"});
    let mut objects = Vec::from(waiting("web", "ContainerCreating", ""));
    objects.push(object("Event", "mount", event));
    assert!(ask("pod/web", &objects, &[]).0.contains("cause: secret not found"));
    objects[0]["status"]["conditions"] = json!([{"type": "PodReadyToStartContainers", "status": "True"}]);
    assert!(ask("pod/web", &objects, &[]).0.contains("No cause found"));
}

#[test]
fn a_healthy_workload_shows_recent_restarts() {
    let check = |finished: &str| {
        let [mut pod, _] = waiting("web", "", "");
        let end = json!({"terminated": {"exitCode": 137, "reason": "OOMKilled", "finishedAt": finished}});
        let ready = json!({"type": "Ready", "status": "True"});
        pod["status"] = json!({"conditions": [ready], "containerStatuses": [{"name": "app", "lastState": end}]});
        let status = json!({"replicas": 1, "updatedReplicas": 1, "availableReplicas": 1});
        let deployment = json!({"spec": {"selector": {"matchLabels": {"app": "web"}}}, "status": status});
        ask("deploy/web", &[pod, object("Deployment", "web", deployment)], &[]).0
    };
    expect![[r#"
        Deployment web is healthy: 1 of 1 pods are available
        └─ Pod web is ready
           └─ note: it was recently restarted: container app ran out of memory (OOMKilled), with no limit"#]]
    .assert_eq(&check("1969-12-31T23:59:00Z"));
    expect!["Deployment web is healthy: 1 of 1 pods are available"].assert_eq(&check("1969-12-31T23:00:00Z"));
}

#[test]
fn kubeconfigs_are_merged_and_the_first_entry_wins() {
    let now = rt::time::Timestamp::now();
    let authority = rt::tls::authority("test", rt::tls::Validity { from: now, until: now }).unwrap().certificate;
    let context =
        |name, namespace| json!({"name": name, "context": {"cluster": "c", "user": "u", "namespace": namespace}});
    let cluster = json!({"name": "c", "cluster": {"server": "https://c.example", "certificate-authority": "ca"}});
    let contexts = [context("a", "other"), context("b", "")];
    let second = json!({"current-context": "b", "contexts": contexts, "clusters": [cluster], "users": [{"name": "u"}]});
    let read = |path: &str| match path {
        "first" => Ok(json!({"current-context": "a", "contexts": [context("a", "shop")]}).to_string()),
        "dir/second" => Ok(second.to_string()),
        "dir/ca" => Ok(authority.clone()),
        _ => Err("absent".to_owned()),
    };
    let namespace = |context| kubeconfig::load(&["absent", "first", "dir/second"], context, &read).unwrap().1;
    assert_eq!([namespace(None), namespace(Some("b"))], ["shop", "default"]);
}
