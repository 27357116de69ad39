//! Tests of the matching of webhooks, and of the reviews that they are sent.

use super::*;
use expect_test::expect;
use std::time::Duration;

/// Returns `skip`, `call`, `call in <apiVersion>`, or the status.
fn outcome(changes: Value, case: &Case) -> String {
    let configuration = configuration(&[validating(changes)]);
    let call = match case.call(&configuration) {
        Ok(call) => call,
        Err(status) => return show(&status),
    };
    let Some(matched) = call.and(configuration.validating_webhooks(&case.request(), case.objects()).unwrap().pop())
    else {
        return "skip".to_owned();
    };
    let Case { resource, subresource, operation, .. } = case;
    assert!(configuration.could_match(&resource.group, &resource.plural, subresource, *operation));
    matched.convert_to.map_or("call".to_owned(), |version| format!("call in {version}"))
}

fn body(changes: Value, case: &Case) -> Value {
    serde_json::from_slice(&case.call(&configuration(&[validating(changes)])).unwrap().unwrap().body).unwrap()
}

#[test]
fn rules_match_by_operation_version_resource_and_scope() {
    for (text, request, expected) in [
        ("CREATE,UPDATE v1 pods", "UPDATE v1 pods", "call"),
        ("CREATE,UPDATE v1 pods", "DELETE v1 pods", "skip"),
        ("* apps/v1 *", "CREATE v1 pods", "skip"),
        ("* v2 pods", "CREATE v1 pods", "skip"),
        ("* v1 *", "UPDATE v1 pods/status", "skip"),
        ("* v1 pods/*", "UPDATE v1 pods", "call"),
        ("* v1 pods/*", "CONNECT v1 pods/exec", "call"),
        ("* */* */scale", "UPDATE apps/v1 deployments/scale", "call"),
        ("* */* */scale", "UPDATE apps/v1 deployments", "skip"),
        ("* v1 * Cluster", "CREATE v1 namespaces", "call"),
        ("* v1 * Cluster", "CREATE v1 pods", "skip"),
        ("* v1 * Namespaced", "CREATE v1 namespaces", "skip"),
        ("* v1 * Namespaced", "CREATE v1 pods", "call"),
        ("* x.io/v2 widgets", "CREATE x.io/v1 widgets", "call in x.io/v2"),
        ("* x.io/v2,v3 widgets", "CREATE x.io/v3 widgets", "call"),
        ("* x.io/v4 widgets", "CREATE x.io/v1 widgets", "skip"),
        ("* x.io/v2 widgets/scale", "UPDATE x.io/v1 widgets/scale", "call"),
    ] {
        assert_eq!(outcome(json!({"rules": [rule(text)]}), &case(request)), expected, "{text} for {request}");
    }
}

#[test]
fn the_requested_version_is_preferred_and_exact_matches_no_other() {
    let rules = [rule("* x.io/v3 widgets"), rule("* x.io/v2 widgets")];
    assert_eq!(outcome(json!({"rules": rules}), &case("CREATE x.io/v1 widgets")), "call in x.io/v3");
    assert_eq!(outcome(json!({"rules": rules}), &case("CREATE x.io/v2 widgets")), "call");
    assert_eq!(outcome(json!({"rules": rules, "matchPolicy": "Exact"}), &case("CREATE x.io/v1 widgets")), "skip");
    let events = Case { equivalents: vec!["events.k8s.io/v1".to_owned()], ..case("CREATE v1 events") };
    assert_eq!(outcome(json!({"rules": [rule("* events.k8s.io/v1 events")]}), &events), "call in events.k8s.io/v1");
}

#[test]
fn namespace_selectors_read_the_namespace_or_the_object_that_is_one() {
    let selecting = |env: &str| json!({"namespaceSelector": {"matchLabels": {"env": env}}});
    assert_eq!(outcome(selecting("prod"), &case("CREATE v1 pods")), "call");
    assert_eq!(outcome(selecting("test"), &case("CREATE v1 pods")), "skip");
    assert_eq!(outcome(selecting("test"), &case("CREATE v1 nodes")), "call");
    let object = Some(json!({"metadata": {"labels": {"env": "test"}}}));
    assert_eq!(outcome(selecting("test"), &case("UPDATE v1 namespaces")), "skip");
    assert_eq!(outcome(selecting("test"), &Case { object: object.clone(), ..case("UPDATE v1 namespaces") }), "call");
    assert_eq!(outcome(selecting("test"), &Case { old: object.clone(), ..case("DELETE v1 namespaces") }), "call");
    assert_eq!(outcome(selecting("test"), &Case { object, ..case("UPDATE v1 namespaces/status") }), "skip");
}

#[test]
fn a_missing_namespace_is_an_error_only_if_it_affects_the_match() {
    let case = Case { namespace: None, ..case("CREATE v1 pods") };
    let selector = json!({"matchLabels": {"a": "b"}});
    assert_eq!(outcome(json!({}), &case), "call");
    assert_eq!(outcome(json!({"namespaceSelector": selector}), &case), "404 NotFound: namespaces \"ns\" not found");
    assert_eq!(outcome(json!({"namespaceSelector": selector, "objectSelector": selector}), &case), "skip");
}

#[test]
fn object_selectors_match_either_object_but_never_options() {
    let selecting = |operator| json!({"objectSelector": {"matchExpressions": [{"key": "a", "operator": operator}]}});
    let labelled = || Some(json!({"metadata": {"labels": {"a": "b"}}}));
    assert_eq!(outcome(selecting("Exists"), &case("UPDATE v1 pods")), "skip");
    assert_eq!(outcome(selecting("Exists"), &Case { old: labelled(), ..case("UPDATE v1 pods") }), "call");
    assert_eq!(outcome(selecting("Exists"), &Case { object: labelled(), ..case("UPDATE v1 pods") }), "call");
    assert_eq!(outcome(selecting("DoesNotExist"), &case("DELETE v1 pods")), "call");
    assert_eq!(outcome(selecting("DoesNotExist"), &case("CONNECT v1 pods/exec")), "skip");
    assert!(outcome(selecting("Resembles"), &case("CREATE v1 pods")).starts_with("500 InternalError"));
}

#[test]
fn configurations_are_exempt() {
    let denying = policy(json!({"validations": expressions(&["false"])}));
    let all =
        configuration(&[mutating("m", &[webhook(json!({}))]), validating(json!({})), denying, binding("b", json!({}))]);
    for (request, by_webhooks, by_policies) in [
        ("DELETE admissionregistration.k8s.io/v1 validatingwebhookconfigurations", false, true),
        ("DELETE admissionregistration.k8s.io/v1 validatingadmissionpolicybindings", false, false),
        ("UPDATE admissionregistration.k8s.io/v1 validatingadmissionpolicies/status", false, false),
        ("CREATE authentication.k8s.io/v1 tokenreviews", true, false),
    ] {
        let case = case(request);
        let could = all.could_match(&case.resource.group, &case.resource.plural, &case.subresource, case.operation);
        assert_eq!(could, by_webhooks || by_policies, "{request}");
        assert_eq!(case.call(&all).unwrap().is_some(), by_webhooks, "{request}");
        assert_eq!(all.policies(&case.request(), case.objects()).len(), usize::from(by_policies), "{request}");
    }
}

#[test]
fn nothing_could_match_without_a_rule_or_a_binding() {
    let could = |objects: &[Value], resource| configuration(objects).could_match("", resource, "", Operation::Create);
    assert!(!could(&[], "pods"));
    assert!(!could(&[validating(json!({"rules": [rule("CREATE v1 pods")]}))], "nodes"));
    assert!(!could(&[policy(json!({}))], "pods"));
    assert!(!could(&[binding("b", json!({}))], "pods"));
    assert!(could(&[binding("b", json!({})), policy(json!({}))], "pods"));
}

#[test]
fn rebuilding_parses_only_changed_objects() {
    fn shared<T: Send + Sync>(value: T) -> T {
        value
    }
    let case = case("CREATE v1 pods");
    let first = shared(configuration(&[validating(json!({}))]));
    let is_reused = |object: Value| {
        let second = first.rebuilt([&object]);
        std::ptr::eq(case.call(&first).unwrap().unwrap().client, case.call(&second).unwrap().unwrap().client)
    };
    assert!(is_reused(merged(validating(json!({})), json!({"metadata": {"resourceVersion": "7"}}))));
    assert!(!is_reused(validating(json!({"timeoutSeconds": 1}))));
    assert!(case.call(&first.rebuilt([])).unwrap().is_none());
}

#[test]
fn a_false_condition_wins_over_errors_and_errors_follow_the_failure_policy() {
    let check = |sources: &[&str], policy: &str| {
        outcome(json!({"matchConditions": expressions(sources), "failurePolicy": policy}), &case("CREATE v1 pods"))
    };
    assert_eq!(check(&["object.spec.replicas == 3", "request.userInfo.username == 'alice'"], "Fail"), "call");
    assert_eq!(check(&["oldObject == null", "namespaceObject == null"], "Fail"), "call");
    assert_eq!(check(&["object.x == 1", "false"], "Fail"), "skip");
    assert_eq!(check(&["object.x == 1"], "Ignore"), "skip");
    expect![[r#"403 Forbidden: pods "a" is forbidden: [expression 'object.x == 1' resulted in error: no such key: x, compilation error: must evaluate to bool but got int]"#]]
        .assert_eq(&check(&["object.x == 1", "object.x == 1", "1"], "Fail"));
}

#[test]
fn conditions_can_ask_the_authorizer() {
    for source in [
        "authorizer.requestResource.check('get').allowed() && !authorizer.requestResource.check('delete').allowed()",
        "authorizer.requestResource.check('get').reason() == 'alice get apps/deployments ns/a'",
        "authorizer.serviceAccount('n', 's').path('/x').check('get').reason() == 'system:serviceaccount:n:s get / //x'",
    ] {
        let changes = json!({"matchConditions": expressions(&[source])});
        assert_eq!(outcome(changes, &case("CREATE apps/v1 deployments")), "call", "{source}");
    }
}

#[test]
fn a_dry_run_needs_a_webhook_without_side_effects() {
    let case = Case { dry_run: true, ..case("CREATE v1 pods") };
    assert_eq!(body(json!({"sideEffects": "NoneOnDryRun"}), &case)["request"]["dryRun"], true);
    let refusal = outcome(json!({"sideEffects": "Some", "failurePolicy": "Ignore"}), &case);
    assert_eq!(refusal, "400 BadRequest: admission webhook \"w\" does not support dry run");
}

#[test]
fn the_review_describes_the_request_and_the_version_that_matched() {
    let case = case("UPDATE x.io/v1 widgets/status");
    let expected = json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "request": {
        "uid": "u1", "name": "a", "namespace": "ns", "operation": "UPDATE", "dryRun": false,
        "kind": {"group": "x.io", "version": "v2", "kind": "Widget"},
        "resource": {"group": "x.io", "version": "v2", "resource": "widgets"},
        "requestKind": {"group": "x.io", "version": "v1", "kind": "Widget"},
        "requestResource": {"group": "x.io", "version": "v1", "resource": "widgets"},
        "subResource": "status", "requestSubResource": "status",
        "userInfo": {"username": "alice", "groups": ["dev"]},
        "object": case.object, "oldObject": case.old, "options": case.options,
    }});
    assert_eq!(body(json!({"rules": [rule("* x.io/v2 widgets/status")]}), &case), expected);
}

#[test]
fn the_review_has_the_first_known_version() {
    let case = case("DELETE v1 namespaces");
    let review = body(json!({"admissionReviewVersions": ["v9", "v1beta1", "v1"]}), &case);
    assert_eq!(review["apiVersion"], "admission.k8s.io/v1beta1");
    assert_eq!(review["request"].get("object"), Some(&Value::Null));
    assert_eq!(review["request"]["namespace"], "a");
    expect![[r#"500 InternalError: Internal error occurred: failed calling webhook "w": could not create admission objects: webhook does not accept known AdmissionReview versions (v1, v1beta1)"#]]
        .assert_eq(&outcome(json!({"admissionReviewVersions": ["v9"]}), &case));
}

#[test]
fn a_call_has_the_address_and_the_timeout() {
    let check = |changes: Value, endpoint: Endpoint, ca_bundle: &[u8], seconds: u64| {
        let (case, configuration) = (case("CREATE v1 pods"), configuration(&[validating(changes)]));
        let call = case.call(&configuration).unwrap().unwrap();
        assert_eq!(*call.client, Client { endpoint, ca_bundle: ca_bundle.to_vec() });
        assert_eq!(call.timeout, Duration::from_secs(seconds));
    };
    check(json!({}), Endpoint::Url("https://w.test".to_owned()), b"", 10);
    let config = json!({"url": null, "service": {"namespace": "n", "name": "s"}, "caBundle": base64("pem")});
    let service = Endpoint::Service { namespace: "n".into(), name: "s".into(), port: 443, path: "/".into() };
    check(json!({"clientConfig": config, "timeoutSeconds": 3}), service, b"pem", 3);
}
