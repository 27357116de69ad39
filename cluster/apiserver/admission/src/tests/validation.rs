//! The validation of configurations, and the type checking of policies.

use super::*;
use cel::{Field, Shape};
use expect_test::{Expect, expect};

fn check(object: &Value, expect: Expect) {
    expect.assert_eq(&validate(object, None).iter().map(|error| format!("{error}\n")).collect::<String>());
}

#[test]
fn the_conditions_of_webhooks_must_compile_to_bool() {
    let conditions = expressions(&["authorizer.path('/').check('get').allowed()", "params.a == 1", "'a'", " ", ""]);
    check(
        &validating(json!({"matchConditions": conditions, "admissionReviewVersions": ["v2"]})),
        expect![[r#"
        webhooks[0].admissionReviewVersions: Invalid value: ["v2"]: must include at least one of v1, v1beta1
        webhooks[0].matchConditions[1].expression: Invalid value: "params.a == 1": compilation failed: ERROR: <input>:1:1: undeclared reference to 'params' (in container '')
         | params.a == 1
         | ^
        webhooks[0].matchConditions[2].expression: Invalid value: "'a'": must evaluate to bool but got string
        webhooks[0].matchConditions[3].expression: Required value
    "#]],
    );
}

#[test]
fn every_expression_of_a_policy_is_compiled_with_its_own_variables() {
    let spec = json!({
        "paramKind": {"apiVersion": "v1", "kind": "ConfigMap"},
        "matchConditions": expressions(&["params != null", "variables.a"]),
        "variables": [{"name": "a", "expression": "variables.b"}, {"name": "b", "expression": "1"}],
        "validations": [
            {"expression": "variables.b > 0 && variables.a", "messageExpression": "string(params.a)"},
            {"expression": "variables.b", "messageExpression": "authorizer.path('/').check('get').reason()"},
        ],
        "auditAnnotations": [{"key": "a", "valueExpression": "null"}, {"key": "b", "valueExpression": "1"}],
    });
    check(
        &policy(spec),
        expect![[r#"
        spec.matchConditions[1].expression: Invalid value: "variables.a": compilation failed: ERROR: <input>:1:1: undeclared reference to 'variables' (in container '')
         | variables.a
         | ^
        spec.variables[0].expression: Invalid value: "variables.b": compilation failed: ERROR: <input>:1:1: undeclared reference to 'variables' (in container '')
         | variables.b
         | ^
        spec.validations[1].expression: Invalid value: "variables.b": must evaluate to bool but got int
        spec.validations[1].messageExpression: Invalid value: "authorizer.path('/').check('get').reason()": compilation failed: ERROR: <input>:1:1: undeclared reference to 'authorizer' (in container '')
         | authorizer.path('/').check('get').reason()
         | ^
        spec.auditAnnotations[1].valueExpression: Invalid value: "1": must evaluate to one of [string null_type] but got int
    "#]],
    );
}

#[test]
fn names_messages_and_actions_are_checked() {
    let variables = ["a__b", "4ever", "in", "a.b"].map(|name| json!({"name": name, "expression": "1"}));
    let spec = json!({
        "paramKind": {"apiVersion": "x.io/", "kind": "A"},
        "variables": variables,
        "validations": [{"expression": "true", "message": "a\nb"}, {"expression": " ", "messageExpression": " "}],
        "auditAnnotations": [{"key": "a/b", "valueExpression": "1".repeat(5121)}],
    });
    check(
        &policy(spec),
        expect![[r#"
        spec.paramKind.apiVersion: Invalid value: "x.io/": version must be specified
        spec.variables[1].name: Invalid value: "4ever": name is not a valid CEL identifier
        spec.variables[2].name: Invalid value: "in": name is not a valid CEL identifier
        spec.variables[3].name: Invalid value: "a.b": name is not a valid CEL identifier
        spec.validations[0].message: Invalid value: "a\nb": message must not contain line breaks
        spec.validations[1].expression: Required value: expression is not specified
        spec.validations[1].messageExpression: Invalid value: " ": must be non-empty if specified
        spec.auditAnnotations[0].key: Invalid value: "p/a/b": a qualified name must consist of alphanumeric characters, '-', '_' or '.', and must start and end with an alphanumeric character (e.g. 'MyName',  or 'my.name',  or '123-abc', regex used for validation is '([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9]') with an optional DNS subdomain prefix and '/' (e.g. 'example.com/MyName')
        spec.auditAnnotations[0].valueExpression: Required value: must not exceed 5120 bytes in length
    "#]],
    );
    check(
        &binding("b", json!({"validationActions": ["Warn", "Deny"]})),
        expect![[r#"
        spec.validationActions: Invalid value: ["Warn","Deny"]: must not contain both Deny and Warn (repeating the same validation failure information in the API response and headers serves no purpose)
    "#]],
    );
    check(&binding("b", json!({"validationActions": ["Audit", "Deny"]})), expect![""]);
}

#[test]
fn an_update_may_keep_broken_expressions_but_not_add_or_break_any() {
    let fields = |new: &Value, old: &Value| validate(new, Some(old)).into_iter().map(|it| it.field).collect::<Vec<_>>();
    let with = |sources: &[&str]| policy(json!({"validations": expressions(sources)}));
    assert_eq!(fields(&with(&["2 +", "1 +"]), &with(&["1 +"])), ["spec.validations[0].expression"]);
    let new = with(&["params.a == 1"]);
    let old = merged(new.clone(), json!({"spec": {"paramKind": {"apiVersion": "v1", "kind": "Node"}}}));
    assert_eq!(fields(&new, &old), ["spec.validations[0].expression"]);
}

/// Returns the status of a policy for a rule, in a cluster with the custom kind CronTab.
fn status(text: &str, spec: Value) -> Value {
    let cron_tab = Resource::of_body(["x.io", "v1", "CronTab", "crontabs"], "");
    let served: Vec<&Resource> = api::resource::Kinds::built_in().served().map(|it| &**it).chain([&cron_tab]).collect();
    let cron_spec = Shape::object("CronTab.spec", [Field::new("replicas", Shape::integer())]);
    let custom =
        |it: &Resource| (*it == cron_tab).then(|| Shape::object("CronTab", [Field::new("spec", cron_spec.clone())]));
    let spec = merged(spec, json!({"matchConstraints": {"resourceRules": [rule(text)]}}));
    policy_status(&policy(spec), &served, &custom).unwrap()
}

fn check_warnings(status: &Value, expect: Expect) {
    let warnings = status["typeChecking"]["expressionWarnings"].as_array().unwrap().iter();
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    expect.assert_eq(
        &warnings.map(|it| format!("{}\n{}", text(&it["fieldRef"]), text(&it["warning"]))).collect::<String>(),
    );
}

#[test]
fn expressions_that_fit_the_types_have_no_warnings() {
    let spec = json!({
        "paramKind": {"apiVersion": "v1", "kind": "ConfigMap"},
        "variables": [{"name": "pod", "expression": "object.spec.template.spec"}],
        "validations": expressions(&[
            "object.spec.replicas > int(params.data.min) && object.metadata.namespace != 'default'",
            "variables.pod.containers.all(c, has(c.resources.limits))",
        ]),
    });
    let clean = json!({"observedGeneration": 2, "typeChecking": {}});
    assert_eq!(status("* apps/v1 deployments", spec), clean);
    assert_eq!(status("* apps/* deployments", json!({"validations": expressions(&["object.x == 1"])})), clean);
}

#[test]
fn built_in_kinds_are_type_checked() {
    let it = json!({"expression": "object.spec.replicas > '1'", "messageExpression": "'got ' + object.spec.replicas"});
    check_warnings(
        &status("* apps/v1 deployments,daemonsets", json!({"validations": [it]})),
        expect![[r#"
        spec.validations[0].expression
        apps/v1, Kind=DaemonSet: ERROR: <input>:1:12: undefined field 'replicas'
         | object.spec.replicas > '1'
         | ...........^

        apps/v1, Kind=Deployment: ERROR: <input>:1:22: found no matching overload for '_>_' applied to '(int, string)'
         | object.spec.replicas > '1'
         | .....................^
        spec.validations[0].messageExpression
        apps/v1, Kind=DaemonSet: ERROR: <input>:1:21: undefined field 'replicas'
         | 'got ' + object.spec.replicas
         | ....................^

        apps/v1, Kind=Deployment: ERROR: <input>:1:8: found no matching overload for '_+_' applied to '(string, int)'
         | 'got ' + object.spec.replicas
         | .......^
    "#]],
    );
}

#[test]
fn custom_kinds_are_type_checked() {
    let sources = ["object.spec.replicas > 1", "object.spec.replicas > '1'", "object.spec.maxRetries < 10"];
    check_warnings(
        &status("* x.io/v1 crontabs", json!({"validations": expressions(&sources)})),
        expect![[r#"
        spec.validations[1].expression
        x.io/v1, Kind=CronTab: ERROR: <input>:1:22: found no matching overload for '_>_' applied to '(int, string)'
         | object.spec.replicas > '1'
         | .....................^
        spec.validations[2].expression
        x.io/v1, Kind=CronTab: ERROR: <input>:1:12: undefined field 'maxRetries'
         | object.spec.maxRetries < 10
         | ...........^
    "#]],
    );
}

#[test]
fn the_status_is_computed_once_for_each_generation_and_keeps_conditions() {
    let stale =
        json!({"observedGeneration": 1, "conditions": [{"type": "A"}], "typeChecking": {"expressionWarnings": [{}]}});
    let mut policy = merged(policy(json!({})), json!({"status": stale}));
    policy["status"] = policy_status(&policy, &[], &|_| None).unwrap();
    assert_eq!(policy["status"], json!({"observedGeneration": 2, "conditions": [{"type": "A"}], "typeChecking": {}}));
    assert_eq!(policy_status(&policy, &[], &|_| None), None);
}
