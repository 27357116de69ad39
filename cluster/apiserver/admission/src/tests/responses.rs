//! Tests of the handling of webhook responses.

use super::*;

const FAILED: &str = "500 InternalError: Internal error occurred: failed calling webhook \"w\": ";
const INTERNAL: &str = "500 InternalError: Internal error occurred: ";

fn mutator(changes: Value) -> Value {
    mutating("m", &[webhook(changes)])
}

/// Returns a response that allows the request, with changes.
fn review(changes: Value) -> String {
    let response = merged(json!({"uid": "u1", "allowed": true}), changes);
    json!({"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview", "response": response}).to_string()
}

fn patching(patch: &Value) -> String {
    review(json!({"patchType": "JSONPatch", "patch": base64(&patch.to_string())}))
}

fn ok(body: &str) -> Outcome<'_> {
    Outcome::Response { code: 200, body: body.as_bytes() }
}

fn judge(object: &Value, request: &'static str, outcome: Outcome<'_>) -> (Result<Option<Value>, Status>, Warnings) {
    let (case, configuration, mut remarks) =
        (case(request), Configuration::default().rebuilt([object]), Remarks::default());
    let verdict = case.call(&configuration).unwrap().unwrap().judge(outcome, case.object.as_ref(), &mut remarks);
    (verdict, remarks.warnings)
}

/// Returns `allowed`, the patched spec, or the status.
fn verdict(object: &Value, outcome: Outcome<'_>) -> String {
    match judge(object, "CREATE v1 pods", outcome).0 {
        Ok(None) => "allowed".to_owned(),
        Ok(Some(patched)) => patched["spec"].to_string(),
        Err(status) => show(&status),
    }
}

/// Checks that the outcome is a failed call, which only the failure policy `Ignore` lets through.
fn check_fails(kind: fn(Value) -> Value, outcome: Outcome<'_>, why: &str) {
    assert_eq!(verdict(&kind(json!({})), outcome), format!("{FAILED}{why}"));
    assert_eq!(verdict(&kind(json!({"failurePolicy": "Ignore"})), outcome), "allowed", "{why}");
}

#[test]
fn a_patch_changes_the_object() {
    for (patch, expected) in [
        (json!([{"op": "add", "path": "/spec/x", "value": [1]}]), r#"{"replicas":3,"x":[1]}"#),
        (json!([{"op": "remove", "path": "/spec/replicas"}]), "{}"),
        (json!([{"op": "replace", "path": "/spec/x", "value": 1}]), r#"{"replicas":3,"x":1}"#),
        (json!([{"op": "add", "path": "/spec", "value": [1]}, {"op": "replace", "path": "/spec/0"}]), "[null]"),
        (json!([]), "allowed"),
        (json!(null), "allowed"),
    ] {
        assert_eq!(verdict(&mutator(json!({})), ok(&patching(&patch))), expected, "{patch}");
    }
}

#[test]
fn a_denial_has_the_status_of_the_webhook_within_bounds() {
    let denied = "admission webhook \"w\" denied the request";
    for (status, code_and_reason, rest) in [
        (json!(null), "400 ", " without explanation"),
        (json!({"code": 200, "message": "no"}), "400 ", ": no"),
        (json!({"code": 403, "reason": "Forbidden", "message": "no"}), "403 Forbidden", ": no"),
        (json!({"code": 70000, "reason": "not today"}), "400 ", ": not today"),
    ] {
        let answer = review(json!({"allowed": false, "status": status}));
        let ignoring = validating(json!({"failurePolicy": "Ignore"}));
        assert_eq!(verdict(&ignoring, ok(&answer)), format!("{code_and_reason}: {denied}{rest}"));
    }
    let denial = |text: &str| {
        let answer = review(json!({"allowed": false, "status": {"message": text, "details": {"name": text}}}));
        judge(&validating(json!({})), "CREATE v1 pods", ok(&answer)).0.unwrap_err()
    };
    assert_eq!(denial("x").details.name.as_deref(), Some("x"));
    let huge = denial(&"€".repeat(30_000));
    assert_eq!((huge.message.len(), huge.details.name), (denied.len() + 2 + 65_535, None));
}

#[test]
fn a_call_without_a_review_fails() {
    let response = |code, body: &'static str| Outcome::Response { code, body: body.as_bytes() };
    let huge = " ".repeat(MAX_RESPONSE_BYTES + 1);
    for (outcome, why) in [
        (Outcome::Failed("context deadline exceeded"), "context deadline exceeded"),
        (response(404, "gone"), "the server could not find the requested resource"),
        (response(500, "oops\n"), "an error on the server (\"oops\") has prevented the request from succeeding"),
        (response(302, ""), "the server responded with the status code 302 but did not return more information"),
        (response(400, r#"{"kind":"Status","status":"Failure","message":"why"}"#), "why"),
        (ok(""), "0-length response with status code: 200 and content type: application/json"),
        (ok(&"[".repeat(1000)), "couldn't get version/kind; json parse error: exceeded max depth"),
        (ok(&huge), "the response is larger than 12582912 bytes"),
        (ok(&review(json!({"allowed": "yes"}))), "invalid type: string \"yes\", expected a boolean"),
        (ok(&review(json!({"patch": "W1$d"}))), "illegal base64 data at input byte 2"),
    ] {
        check_fails(mutator, outcome, &format!("failed to call webhook: {why}"));
    }
}

#[test]
fn a_review_that_does_not_match_the_call_fails() {
    let check = |kind: fn(Value) -> Value, body: &str, why: &str| {
        check_fails(kind, ok(body), &format!("received invalid webhook response: {why}"));
    };
    check(mutator, r#"{"response":null}"#, "webhook response was absent");
    check(mutator, &review(json!({"uid": "u2"})), "expected response.uid=\"u1\", got \"u2\"");
    let untyped = r#"{"response":{"uid":"u1","allowed":true}}"#;
    check(mutator, untyped, "expected webhook response of admission.k8s.io/v1, Kind=AdmissionReview, got /, Kind=");
    let (patch, patch_type) = (review(json!({"patch": base64("[]")})), review(json!({"patchType": "JSONPatch"})));
    check(mutator, &patch, "webhook returned response.patch but not response.patchType");
    check(mutator, &patch_type, "webhook returned response.patchType but not response.patch");
    check(validating, &patch, "validating webhook may not return response.patch");
    check(validating, &patch_type, "validating webhook may not return response.patchType");
}

#[test]
fn a_patch_that_cannot_be_read_fails_the_call() {
    let why = "received undecodable patch in webhook response: a JSON patch must be a list of objects";
    check_fails(mutator, ok(&patching(&json!({"a": 1}))), why);
    let merge = review(json!({"patch": base64("[{}]"), "patchType": "Merge"}));
    check_fails(mutator, ok(&merge), "unsupported patch type \"Merge\"");
}

#[test]
fn v1beta1_needs_no_uid_or_patch_type_and_ignores_patches_of_validating_webhooks() {
    let patch = base64(r#"[{"op":"remove","path":"/spec/replicas"}]"#);
    let answer = json!({"response": {"allowed": true, "patch": patch}}).to_string();
    let beta = || json!({"admissionReviewVersions": ["v1beta1"]});
    assert_eq!(verdict(&mutator(beta()), ok(&answer)), "{}");
    assert_eq!(verdict(&validating(beta()), ok(&answer)), "allowed");
}

#[test]
fn a_patch_may_be_an_array_of_bytes() {
    let patch = br#"[{"op":"remove","path":"/spec/replicas"}]"#.to_vec();
    let answer = review(json!({"patchType": "JSONPatch", "patch": patch}));
    assert_eq!(verdict(&mutator(json!({})), ok(&answer)), "{}");
}

#[test]
fn a_patch_that_does_not_apply_is_never_ignored() {
    let ignoring = mutator(json!({"failurePolicy": "Ignore"}));
    let add = |path: &str, value: &str| json!([{"op": "add", "path": path, "value": value}]);
    let doubling = (0..40).map(|it| json!({"op": "copy", "from": "/spec", "path": format!("/spec/c{it}")})).collect();
    for (patch, why) in [
        (add("/a/b", ""), "add operation does not apply: doc is missing path: \"/a/b\": missing value"),
        (add("/kind", "Node"), "the patch changes the kind of the object"),
        (add("/x", &"x".repeat(3 << 20)), "the patched object is larger than 3145728 bytes"),
        (json!([{"op": "frobnicate"}]), "unknown variant `frobnicate`"),
        (doubling, "Unable to copy, the accumulated size increase of copy is "),
    ] {
        let verdict = verdict(&ignoring, ok(&patching(&patch)));
        assert!(verdict.starts_with(&format!("{INTERNAL}{why}")), "{verdict}");
    }
    let status = judge(&ignoring, "DELETE v1 pods", ok(&patching(&add("/a", "")))).0.unwrap_err();
    let why = "admission webhook \"w\" attempted to modify the object, which is not supported for this operation";
    assert_eq!(show(&status), format!("{INTERNAL}{why}"));
}

#[test]
fn warnings_are_distinct_printable_and_bounded() {
    let warnings = |texts: Value| {
        let answer = review(json!({"allowed": false, "warnings": texts}));
        judge(&validating(json!({})), "CREATE v1 pods", ok(&answer)).1.texts().to_vec()
    };
    assert_eq!(warnings(json!(["a", "", "b\r\nSet-Cookie: x", "a", "ü"])), ["a", "ü"]);
    let lengths = |count: usize| {
        let texts = warnings((0..count).map(|it| format!("{it:ü<1000}")).collect());
        texts.iter().map(|text| text.chars().count()).collect::<Vec<_>>()
    };
    assert_eq!(lengths(4), [1000; 4]);
    assert_eq!(lengths(5), [256; 5]);
    assert_eq!(lengths(100), [256; 16]);
}
