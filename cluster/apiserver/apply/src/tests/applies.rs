use super::*;
use expect_test::expect;

#[test]
fn a_shared_field_stays_until_its_last_owner_drops_it() {
    Server::new(built_in("core.v1.ConfigMap"), "v1", "ConfigMap")
        .apply("one", "{metadata: {labels: {tide: high}}, data: {a: p, b: q}}")
        .apply("two", "data: {a: p}")
        .apply("one", "data: {b: q}")
        .show()
        .apply("two", "{}")
        .check(expect![[r#"
            {"data":{"a":"p","b":"q"}}
            - two Apply: .data.a
            - one Apply at 3: .data.b
            {"data":{"b":"q"}}
            - one Apply at 3: .data.b
        "#]]);
}

#[test]
fn a_conflict_names_managers_and_fields_and_force_takes_them() {
    Server::widget()
        .apply("one", "spec: {size: 1, steps: [cut], limits: {cpu: 1, disk: 2}}")
        .apply("two", "spec: {size: 2}")
        .update("editor", "spec: {size: 3, steps: [cut], limits: {cpu: 1, disk: 2}, ports: [{port: 80, name: a}]}")
        .apply("two", "spec: {size: 2, steps: [glue], limits: {cpu: 1}, ports: [{port: 80, name: b}]}")
        .force("two", "spec: {size: 2, limits: {cpu: 1}}")
        .check(expect![[r#"
            409 Apply failed with 1 conflict: conflict with "one": .spec.size
            409 Apply failed with 4 conflicts: conflicts with "editor" using example.com/v1:
            - .spec.size
            - .spec.ports[port=80,protocol="TCP"].name
            conflicts with "one":
            - .spec.limits
            - .spec.steps
            {"spec":{"limits":{"cpu":1},"ports":[{"name":"a","port":80}],"size":2,"steps":["cut"]}}
            - one Apply at 1: .spec.steps
            - two Apply at 5: .spec.limits .spec.size
            - editor Update at 3: .spec.ports .spec.ports[port=80,protocol="TCP"] .spec.ports[port=80,protocol="TCP"].name .spec.ports[port=80,protocol="TCP"].port
        "#]]);
}

#[test]
fn a_conflict_has_a_cause_for_each_field() {
    let mut server = Server { subresource: "status", ..Server::widget() };
    server.update("operator", "status: {ready: true}");
    let configuration = &server.complete(yaml("status: {ready: false}"));
    let request =
        Apply { kind: "Widget", live: server.object.as_ref(), stored: &server.stored, configuration, force: false };
    let status = apply(&server.schema, &server.writer("one"), &request).unwrap_err();
    let message = r#"conflict with "operator" with subresource "status" using example.com/v1"#;
    let expected = api::Status::new(409, "Conflict", format!("Apply failed with 1 conflict: {message}: .status.ready"));
    assert_eq!(status.body(), expected.cause("FieldManagerConflict", message, ".status.ready").body());
}

#[test]
fn items_are_identified_by_their_keys_with_defaults() {
    Server::widget()
        .apply("one", "spec: {ports: [{port: 443, name: web}]}")
        .apply("two", "spec: {ports: [{port: 53, protocol: UDP}, {port: 443, protocol: UDP}]}")
        .apply("two", "spec: {ports: [{port: 443, protocol: TCP, name: site}]}")
        .apply("one", "spec: {}")
        .check(expect![[r#"
            409 Apply failed with 1 conflict: conflict with "one": .spec.ports[port=443,protocol="TCP"].name
            {"spec":{"ports":[{"port":53,"protocol":"UDP"},{"port":443,"protocol":"UDP"}]}}
            - two Apply at 2: .spec.ports[port=53,protocol="UDP"] .spec.ports[port=443,protocol="UDP"] .spec.ports[port=53,protocol="UDP"].port .spec.ports[port=53,protocol="UDP"].protocol .spec.ports[port=443,protocol="UDP"].port .spec.ports[port=443,protocol="UDP"].protocol
            - one Apply at 4: .spec
        "#]]);
}

#[test]
fn merged_items_come_in_the_order_of_the_configuration() {
    let cases = [
        ("abc", "cba", "cba"),
        ("abc", "de", "abcde"),
        ("abcd", "xcy", "abxcdy"),
        ("abcde", "db", "acdeb"),
        ("abc", "xa", "xabc"),
        ("aabb", "a", "abb"),
        ("abab", "ba", "ba"),
    ];
    let colours = |letters: &str| json!({"spec": {"colours": letters.chars().collect::<Vec<_>>()}});
    for (live, configured, merged) in cases {
        let mut server = Server::widget();
        server.update_value("editor", colours(live)).apply_value("one", colours(configured), true);
        assert_eq!(server.object.unwrap()["spec"], colours(merged)["spec"], "{live} + {configured}");
    }
}

#[test]
fn an_item_is_removed_with_the_fields_that_others_added() {
    Server::new(built_in("core.v1.Pod"), "v1", "Pod")
        .apply("one", "spec: {containers: [{name: a}, {name: b}]}")
        .update("editor", "spec: {containers: [{name: a, image: i}, {name: b, image: j}]}")
        .apply("one", "spec: {containers: [{name: a}]}")
        .check(expect![[r#"
            {"spec":{"containers":[{"image":"i","name":"a"}]}}
            - one Apply at 3: .spec.containers[name="a"] .spec.containers[name="a"].name
            - editor Update at 2: .spec.containers[name="a"].image
        "#]]);
}

#[test]
fn a_null_clears_only_the_appliers_fields() {
    Server::widget()
        .apply("one", "spec: {size: 1, colours: [red], free: {a: 1}}")
        .apply("two", "spec: {colours: [blue]}")
        .apply("one", "spec: {size: null, colours: null, free: null}")
        .check(expect![[r#"
            {"spec":{"colours":["blue"],"free":null,"size":null}}
            - two Apply at 2: .spec.colours[="blue"]
            - one Apply at 3: .spec.colours .spec.free .spec.size
        "#]]);
}

#[test]
fn duplicates_are_owned_together_and_replaced_together() {
    Server::widget()
        .update("editor", "spec: {ports: [{port: 1, name: a}, {port: 1, name: b}]}")
        .apply("one", "spec: {size: 1}")
        .show()
        .apply("one", "spec: {ports: [{port: 1}]}")
        .force("one", "spec: {ports: [{port: 1}]}")
        .check(expect![[r#"
            {"spec":{"ports":[{"name":"a","port":1},{"name":"b","port":1}],"size":1}}
            - one Apply at 2: .spec.size
            - editor Update at 1: .spec .spec.ports .spec.ports[port=1,protocol="TCP"]
            409 Apply failed with 1 conflict: conflict with "editor" using example.com/v1: .spec.ports[port=1,protocol="TCP"]
            {"spec":{"ports":[{"port":1}]}}
            - one Apply at 4: .spec.ports[port=1,protocol="TCP"] .spec.ports[port=1,protocol="TCP"].port
            - editor Update at 1: .spec .spec.ports
        "#]]);
}

#[test]
fn embedded_objects_have_the_metadata_of_all_objects() {
    Server::widget()
        .apply("one", "spec: {inner: {kind: K, metadata: {finalizers: [a]}, other: {list: [1]}}}")
        .check(expect![[r#"
            {"spec":{"inner":{"kind":"K","metadata":{"finalizers":["a"]},"other":{"list":[1]}}}}
            - one Apply at 1: .spec.inner.kind .spec.inner.other .spec.inner.metadata.finalizers[="a"] .spec.inner.other.list
        "#]]);
}

#[test]
fn a_claim_reference_is_granular_although_its_type_is_atomic() {
    Server::new(built_in("core.v1.PersistentVolume"), "v1", "PersistentVolume")
        .apply("one", "{metadata: {ownerReferences: [{uid: u, name: o}]}, spec: {claimRef: {name: c}}}")
        .check(expect![[r#"
            {"metadata":{"ownerReferences":[{"name":"o","uid":"u"}]},"spec":{"claimRef":{"name":"c"}}}
            - one Apply at 1: .metadata.ownerReferences[uid="u"] .spec.claimRef.name
        "#]]);
}

#[test]
fn fields_from_before_the_first_apply_get_an_owner() {
    let mut server = Server::widget();
    server.update("editor", "spec: {size: 1}").stored.clear();
    server.apply("one", "spec: {size: 2}").apply("one", "spec: {steps: [cut]}").check(expect![[r#"
        409 Apply failed with 1 conflict: conflict with "before-first-apply" using example.com/v1: .spec.size
        {"spec":{"size":1,"steps":["cut"]}}
        - one Apply at 3: .spec.steps
        - before-first-apply Update at 3: .spec .spec.size
    "#]]);
}

#[test]
fn kubectl_takes_over_the_fields_of_its_client_side_apply() {
    let last = r#"{"apiVersion":"example.com/v1","kind":"Widget","spec":{"size":1,"steps":["cut"]}}"#;
    let metadata = json!({"annotations": {"kubectl.kubernetes.io/last-applied-configuration": last}});
    Server::widget()
        .update_value("client-side", json!({"metadata": metadata, "spec": {"size": 1, "steps": ["edited"]}}))
        .apply("helm", "spec: {size: 2}")
        .apply("kubectl", "spec: {size: 2, steps: [glue]}")
        .apply("kubectl", "spec: {size: 2, colours: [a&b]}")
        .check(expect![[r#"
            409 Apply failed with 1 conflict: conflict with "client-side" using example.com/v1: .spec.size
            409 Apply failed with 1 conflict: conflict with "client-side" using example.com/v1: .spec.steps
            {"metadata":{"annotations":{"kubectl.kubernetes.io/last-applied-configuration":"{\"apiVersion\":\"example.com/v1\",\"kind\":\"Widget\",\"metadata\":{\"name\":\"x\"},\"spec\":{\"colours\":[\"a\\u0026b\"],\"size\":2}}\n"}},"spec":{"colours":["a&b"],"size":2,"steps":["edited"]}}
            - kubectl Apply at 4: .spec.size .spec.colours[="a&b"]
            - client-side Update at 1: .spec .metadata.annotations .metadata.annotations.kubectl.kubernetes.io/last-applied-configuration .spec.steps
        "#]]);
}

#[test]
fn reset_fields_are_neither_owned_nor_contested() {
    let mut server = Server { subresource: "status", reset: &["spec"], ..Server::widget() };
    server.apply("operator", "{spec: {size: 1}, status: {ready: true}}");
    (server.subresource, server.reset) = ("", &["status"]);
    server.apply("one", "{spec: {size: 2}, status: {ready: false}}").check(expect![[r#"
        {"spec":{"size":2},"status":{"ready":false}}
        - operator/status Apply at 1: .status.ready
        - one Apply at 2: .spec.size
    "#]]);
}

#[test]
fn owning_a_part_of_a_map_that_becomes_atomic_is_owning_the_map() {
    let mut server = Server { schema: Schema::custom(&Value::Null), ..Server::widget() };
    server.apply("one", "spec: {limits: {cpu: 1}}").show().schema = widget_schema();
    server.apply("two", "spec: {limits: {disk: 1}}").update("editor", "spec: {limits: {disk: 1}}").check(expect![[
        r#"
        {"spec":{"limits":{"cpu":1}}}
        - one Apply at 1: .spec .spec.limits .spec.limits.cpu
        409 Apply failed with 1 conflict: conflict with "one": .spec.limits
        {"spec":{"limits":{"disk":1}}}
        - one Apply at 1: .spec
        - editor Update at 3: .spec.limits
    "#
    ]]);
}

#[test]
fn a_configuration_that_does_not_fit_is_refused() {
    Server::widget()
        .apply("one", "spec: {}")
        .apply("one", "apiVersion: v1")
        .apply("one", "metadata: {managedFields: []}")
        .apply("one", "spec: {weight: 2}")
        .apply("one", "spec: {colours: [red, red]}")
        .apply("one", "spec: {colours: [{}], limits: [a], ports: [1], size: large, steps: [1, {a: b}]}")
        .apply("one", "{metadata: {ownerReferences: {}}, status: {ready: sure}}")
        .check(expect![[r#"
            400 invalid object type: /v1, Kind=Widget
            400 metadata.managedFields must be nil
            500 failed to create typed patch object (/x; example.com/v1, Kind=Widget): .spec.weight: field not declared in schema
            500 failed to create typed patch object (/x; example.com/v1, Kind=Widget): .spec.colours: duplicate entries for key [="red"]
            500 failed to create typed patch object (/x; example.com/v1, Kind=Widget): errors:
              .spec.colours: element 0: associative list without keys has an element that's a map type
              .spec.limits: expected map, got &{[a]}
              .spec.ports: element 0: associative list with keys may not have non-map elements
              .spec.size: expected numeric (int or float), got string
              .spec.steps[0]: expected string, got &value.valueUnstructured{Value:1}
              .spec.steps[1]: expected string, got &value.valueUnstructured{Value:map[string]interface {}{"a":"b"}}
            500 failed to create typed patch object (/x; example.com/v1, Kind=Widget): errors:
              .metadata.ownerReferences: expected list, got &{map[]}
              .status.ready: expected boolean, got &{sure}
            {}
            - one Apply at 1: .spec
        "#]]);
}

#[test]
fn applying_a_value_that_the_server_normalizes_changes_only_a_time() {
    let mut server = Server::widget();
    let first = server.apply("one", "spec: {free: 1000m}").stored.clone();
    server.object.as_mut().unwrap()["spec"]["free"] = "1".into();
    let second = server.apply("one", "spec: {free: 1000m}").stored.clone();
    assert!(first != second && same_but_for_times(&first, &second));
    assert!(!same_but_for_times(&first, &server.apply("one", "spec: {size: 1}").stored));
}

#[test]
fn many_conflicts_below_a_long_key_are_counted_but_not_all_listed() {
    let body = |value: i32| {
        let fields: Value = (0..1000).map(|index| (index.to_string(), value)).collect();
        json!({"spec": {"free": {"k".repeat(100_000): fields}}})
    };
    let mut server = Server::widget();
    server.apply_value("one", body(1), false).apply_value("two", body(2), false);
    assert!(server.log.starts_with("409 Apply failed with 1000 conflicts: "));
    assert_eq!(server.log.matches("\n- ").count(), 3);
}
