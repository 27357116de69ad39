use super::*;
use expect_test::expect;
use std::borrow::Cow;

fn entry(manager: &str, fields: Value) -> Value {
    json!({"manager": manager, "operation": "Update", "apiVersion": "v1", "fieldsType": "FieldsV1", "fieldsV1": fields})
}

#[test]
fn a_create_is_served_as_upstream_serves_it() {
    let mut server =
        Server { reset: &["status"], ..Server::new(built_in("apps.v1.Deployment"), "apps/v1", "Deployment") };
    server.update(
        "kubectl-create",
        "
metadata: {uid: u, generation: 1, labels: {app: web}}
spec:
  replicas: 1
  selector: {matchLabels: {app: web}}
  strategy: {type: Recreate}
  template:
    metadata: {}
    spec:
      containers: [{name: web, resources: {}, ports: [{containerPort: 443}, {containerPort: 80}]}]
status: {replicas: 1}
",
    );
    let mut out = Vec::new();
    write_json(&server.stored, &mut out);
    expect![[r#"[{"manager":"kubectl-create","operation":"Update","apiVersion":"apps/v1","time":"1970-01-01T00:00:01Z","fieldsType":"FieldsV1","fieldsV1":{"f:metadata":{"f:labels":{".":{},"f:app":{}}},"f:spec":{"f:replicas":{},"f:selector":{},"f:strategy":{"f:type":{}},"f:template":{"f:spec":{"f:containers":{"k:{\"name\":\"web\"}":{".":{},"f:name":{},"f:ports":{".":{},"k:{\"containerPort\":80,\"protocol\":\"TCP\"}":{".":{},"f:containerPort":{}},"k:{\"containerPort\":443,\"protocol\":\"TCP\"}":{".":{},"f:containerPort":{}}},"f:resources":{}}}}}}}}]"#]].assert_eq(str::from_utf8(&out).unwrap());
}

#[test]
fn an_update_owns_changed_fields_and_a_removal_leaves_no_owner() {
    Server::widget()
        .apply("one", "spec: {size: 1, steps: [cut], colours: [red]}")
        .update("editor", "spec: {size: 2, steps: [cut], colours: [red, blue]}")
        .update("", "spec: {size: 2, colours: [blue, red], free: 1}")
        .show()
        .update("editor", "spec: {size: 3, colours: [blue, red], free: 1}")
        .update("cleaner", "spec: {size: 3, colours: [blue]}")
        .check(expect![[r#"
            {"spec":{"colours":["blue","red"],"free":1,"size":2}}
            - one Apply at 1: .spec.colours[="red"]
            - editor Update at 2: .spec.size .spec.colours[="blue"]
            - unknown Update at 3: .spec.free
            {"spec":{"colours":["blue"],"size":3}}
            - editor Update at 4: .spec.size .spec.colours[="blue"]
        "#]]);
}

#[test]
fn a_write_that_changes_nothing_borrows_the_stored_bytes() {
    let mut server = Server::widget();
    server.update("one", "spec: {size: 1, limits: {a: 1, b: 2}}");
    let old = br#"{"metadata":{"generation":1},"spec":{"size":1,"limits":{"a":1,"b":2}}}"#;
    let new = br#"{"spec":{"limits":{"b":2,"a":1.0},"size":1},"metadata":{"generation":2}}"#;
    let sent = to_value(&server.stored);
    let write = Update { old: Some(old), new, stored: &server.stored, sent: sent.as_ref(), unowned: None };
    assert!(
        matches!(update(&server.schema, &server.writer("two"), &write), Cow::Borrowed(same) if same == server.stored)
    );
}

#[test]
fn a_client_can_replace_or_reset_the_entries() {
    let after = |subresource, sent: Value| {
        let mut server = Server::new(built_in("core.v1.ConfigMap"), "v1", "ConfigMap");
        server.apply("one", "data: {a: p}").subresource = subresource;
        owners(
            &server
                .update_value("two", json!({"metadata": {"managedFields": sent}, "data": {"a": "p", "b": "q"}}))
                .stored,
        )
    };
    let kept = "- one Apply at 1: .data.a\n- two Update at 2: .data.b\n";
    let replaced = "- other Update: .data.a\n- two Update at 2: .data.b\n";
    assert_eq!(after("", json!([entry("other", json!({"f:data": {"f:a": {}, "f:b": {}}}))])), replaced);
    assert_eq!(after("", json!([{}])), "");
    assert_eq!(after("", json!([])), "");
    assert_eq!(after("", Value::Null), kept);
    assert_eq!(after("", json!([{"manager": "other"}])), kept);
    assert_eq!(after("", json!([entry("other", json!({"k:[": {}}))])), kept);
    assert_eq!(after("status", json!([{}])), kept.replace("two", "two/status"));
}

#[test]
fn an_empty_list_does_not_reset_the_entries_of_a_custom_object() {
    let mut server = Server::widget();
    server.apply("one", "spec: {size: 1}").update("two", "{metadata: {managedFields: []}, spec: {size: 1}}");
    assert_eq!(owners(&server.stored), "- one Apply at 1: .spec.size\n");
}

#[test]
fn labels_from_clients_are_normalized() {
    let fields = json!({"k:{ \"b\": 1.0, \"a\": \"<\" }": {}, "v:\"\\u0061\"": {".": {}}, "x:later": {}, "i:+1": null});
    let served = to_value(&from_value(&json!([entry("m", fields)])).unwrap()).unwrap();
    assert_eq!(served, json!([entry("m", json!({"k:{\"a\":\"\\u003c\",\"b\":1}": {}, "v:\"a\"": {}, "i:1": {}}))]));
}

#[test]
fn the_oldest_of_more_than_ten_updaters_are_merged() {
    let (mut server, mut body) = (Server::widget(), json!({}));
    server.apply("applier", "spec: {free: {}}");
    for manager in "abcdefghijklm".split_inclusive(|_| true) {
        server.api_version = if manager == "a" { "example.com/v0" } else { "example.com/v1" };
        body["spec"]["free"][manager] = 1.into();
        server.update_value(manager, body.clone());
    }
    expect![[r#"
        - applier Apply at 1: .spec.free
        - a Update at 2: .spec.free.a
        - ancient-changes Update at 6: .spec.free.b .spec.free.c .spec.free.d .spec.free.e
        - f Update at 7: .spec.free.f
        - g Update at 8: .spec.free.g
        - h Update at 9: .spec.free.h
        - i Update at 10: .spec.free.i
        - j Update at 11: .spec.free.j
        - k Update at 12: .spec.free.k
        - l Update at 13: .spec.free.l
        - m Update at 14: .spec.free.m
    "#]]
    .assert_eq(&owners(&server.stored));
}

#[test]
fn the_writer_does_not_own_fields_added_by_admission() {
    let server = Server::widget();
    let before = yaml("spec: {steps: [own], colours: [own]}");
    let after = yaml("spec: {steps: [own, added], colours: [own, added], ports: [{port: 1}]}");
    let new = json::text(&yaml(
        "spec: {steps: [own, added], colours: [own, added], ports: [{port: 1, name: default}], size: 3}",
    ));
    let write = Update { old: None, new: &new, stored: &[], sent: None, unowned: Some((&before, &after)) };
    expect![[r#"
        - one Update at 1: .spec .spec.colours .spec.size .spec.steps .spec.colours[="own"]
    "#]]
    .assert_eq(&owners(&update(&server.schema, &server.writer("one"), &write)));
}

#[test]
fn scaling_moves_the_ownership_of_replicas() {
    let (mut parent, path) = (Server::widget(), ["spec", "size"]);
    parent.apply("one", "spec: {size: 1, steps: [cut]}");
    let mut scale = Server {
        subresource: "scale",
        object: Some(yaml("spec: {replicas: 1}")),
        stored: to_scale(&parent.stored, &path),
        ..Server::new(built_in("autoscaling.v1.Scale"), "autoscaling/v1", "Scale")
    };
    assert_eq!(from_scale(&parent.stored, &scale.stored, parent.api_version, &path), parent.stored);
    scale.apply("two", "spec: {replicas: 2}").update("autoscaler", "spec: {replicas: 2}");
    parent.stored = from_scale(&parent.stored, &scale.stored, parent.api_version, &path);
    parent.log = scale.log;
    parent.object.as_mut().unwrap()["spec"]["size"] = 2.into();
    parent.apply("one", "spec: {size: 1}").check(expect![[r#"
        409 Apply failed with 1 conflict: conflict with "one": .spec.replicas
        409 Apply failed with 1 conflict: conflict with "autoscaler" with subresource "scale" using example.com/v1: .spec.size
        {"spec":{"size":2,"steps":["cut"]}}
        - one Apply at 1: .spec.steps
        - autoscaler/scale Update: .spec.size
    "#]]);
}

#[test]
fn a_manager_is_named_by_its_parameter_or_its_user_agent() {
    assert_eq!(manager_name("helm", "kubectl/v1.35"), "helm");
    assert_eq!(manager_name("", "kubectl/v1.35 (linux/amd64)"), "kubectl");
    assert_eq!(manager_name("", "a\tb\u{200b}e\u{301} c/1"), "abe\u{301} c");
    assert_eq!(manager_name("", &"€".repeat(50)), "€".repeat(42));
    let messages = |name: &str| validate_manager(name).into_iter().map(|error| error.message).collect::<Vec<_>>();
    assert_eq!(messages(&"a".repeat(128)), [""; 0]);
    assert_eq!(messages(&"a".repeat(129)), ["Too long: may not be more than 128 bytes"]);
    assert_eq!(messages("a\u{7}b"), [r#"Invalid value: "a\ab": invalid character U+0007 (at position 1)"#]);
}
