//! The evaluation of policies.

use super::*;

/// The only kinds of parameters: ConfigMaps `<namespace>/<name>` with a limit, and Nodes, of which there are none.
struct Stored;

impl Params for Stored {
    fn is_namespaced(&self, kind: &ParamKind) -> Option<bool> {
        ["Node", "ConfigMap"].contains(&&*kind.kind).then_some(kind.kind == "ConfigMap")
    }

    fn list(&self, _: &ParamKind, namespace: &str, name: Option<&str>) -> Result<Vec<Value>, Status> {
        let all = [("ns", "high", "5"), ("ns", "low", "2"), ("other", "high", "1")];
        let found = all.into_iter().filter(|it| it.0 == namespace && name.is_none_or(|name| name == it.1));
        Ok(found.map(|(_, name, max)| json!({"metadata": {"labels": {"is": name}}, "data": {"max": max}})).collect())
    }
}

const DENIED: &str = "deployments.apps \"a\" is forbidden: ValidatingAdmissionPolicy 'p'";

fn evaluate(objects: &[Value], case: &Case) -> (Result<(), Status>, Warnings) {
    let (configuration, mut remarks) = (configuration(objects), Remarks::default());
    let (request, objects) = (case.request(), case.objects());
    let verdicts = configuration.policies(&request, objects).into_iter();
    let verdict =
        verdicts.map(|it| it.evaluate(&request, objects, &Stored, &authorize, &mut remarks)).fold(Ok(()), Result::and);
    (verdict, remarks.warnings)
}

/// Returns `allowed` or the status for creating a Deployment with three replicas, without its constant parts.
fn verdict(spec: Value, binding_spec: Value) -> String {
    let (verdict, _) = evaluate(&[policy(spec), binding("b", binding_spec)], &case("CREATE apps/v1 deployments"));
    let constant = format!("{DENIED} with binding 'b' denied request: ");
    verdict.map_or_else(|status| show(&status).replace(&constant, ""), |()| "allowed".to_owned())
}

fn validating(sources: &[&str]) -> Value {
    json!({"validations": expressions(sources)})
}

/// Checks that a policy has an error, which only the failure policy `Ignore` lets through.
fn check_fails(spec: Value, binding: Value, why: &str) {
    assert_eq!(verdict(spec.clone(), binding.clone()), format!("422 Invalid: {why}"));
    assert_eq!(verdict(merged(spec, json!({"failurePolicy": "Ignore"})), binding), "allowed", "{why}");
}

#[test]
fn the_first_false_validation_denies() {
    let objects = [policy(validating(&["true", " object.spec.replicas < 3 ", "false"])), binding("b", json!({}))];
    let status = evaluate(&objects, &case("CREATE apps/v1 deployments")).0.unwrap_err();
    let why = " with binding 'b' denied request: failed expression: object.spec.replicas < 3";
    assert_eq!(show(&status), format!("422 Invalid: {DENIED}{why}"));
    assert_eq!(status.details.causes.unwrap()[0].message, Some(format!("ValidatingAdmissionPolicy 'p'{why}")));
    let ignoring = merged(validating(&["object.x == 1", "false"]), json!({"failurePolicy": "Ignore"}));
    assert_eq!(verdict(ignoring, json!({})), "422 Invalid: failed expression: false");
}

#[test]
fn expressions_see_the_request() {
    let sources = [
        "oldObject == null && object.metadata.name == request.name && request.namespace == 'ns'",
        "request.operation == 'CREATE' && request.resource.resource == 'deployments' && !request.dryRun",
        "namespaceObject.metadata.labels.env == 'prod' && 'dev' in request.userInfo.groups",
        "authorizer.group('').resource('pods').check('get').allowed()",
    ];
    assert_eq!(verdict(validating(&sources), json!({})), "allowed");
}

#[test]
fn a_message_expression_falls_back_to_the_message() {
    let long = format!("'{}'", "x".repeat(5121));
    for (source, expected) in [
        ("' has ' + string(object.spec.replicas)", "has 3"),
        ("string(object.x)", "static"),
        ("' '", "static"),
        ("'a\\nb'", "static"),
        ("1 +", "static"),
        (&long, "static"),
    ] {
        let it =
            json!({"expression": "false", "messageExpression": source, "message": "static", "reason": "Forbidden"});
        assert_eq!(verdict(json!({"validations": [it]}), json!({})), format!("403 Forbidden: {expected}"));
    }
}

#[test]
fn variables_build_on_each_other_and_run_only_if_used() {
    let variables = [("n", "object.spec.replicas"), ("odd", "variables.n % 2 == 1"), ("broken", "object.x")];
    let variables = variables.map(|(name, expression)| json!({"name": name, "expression": expression}));
    let spec = |source| {
        json!({"variables": variables,
        "validations": [{"expression": source, "messageExpression": "string(variables.n)"}]})
    };
    assert_eq!(verdict(spec("variables.odd"), json!({})), "allowed");
    assert_eq!(verdict(spec("!variables.odd"), json!({})), "422 Invalid: 3");
    let why = "resulted in error: composited variable \"broken\" fails to evaluate: no such key: x";
    check_fails(spec("variables.broken == 1"), json!({}), &format!("expression 'variables.broken == 1' {why}"));
}

#[test]
fn errors_follow_the_failure_policy() {
    let missing = "expression 'object.x == 1' resulted in error: no such key: x";
    check_fails(validating(&["object.x == 1"]), json!({}), missing);
    check_fails(validating(&["object.x"]), json!({}), "compilation error: must evaluate to bool but got dyn");
    check_fails(
        merged(validating(&["false"]), json!({"matchConditions": expressions(&["object.x == 1"])})),
        json!({}),
        missing,
    );
    let annotated = json!({"auditAnnotations": [{"key": "k", "valueExpression": "string(object.x)"}]});
    let audit = json!({"validationActions": ["Audit"]});
    check_fails(annotated, audit, "expression 'string(object.x)' resulted in error: no such key: x");
}

#[test]
fn cost_is_limited_for_each_expression_and_for_all_together() {
    // Searching a text for itself costs a hundredth of the square of its length.
    let check = |length: usize, field: &str, count: usize| {
        let case = Case { object: Some(json!({"s": "x".repeat(length)})), ..case("CREATE v1 pods") };
        let spec = json!({field: expressions(&vec!["string(object.s).contains(string(object.s))"; count])});
        evaluate(&[policy(spec), binding("b", json!({}))], &case).0.err().map(|status| status.message)
    };
    let exhausted = "validation failed due to running out of cost budget, no further validation rules will be run";
    assert!(check(11_000, "validations", 1).unwrap().ends_with("operation cancelled: actual cost limit exceeded"));
    assert_eq!(check(9_000, "validations", 12), None);
    assert!(check(9_000, "validations", 13).unwrap().ends_with(exhausted));
    assert_eq!(check(9_000, "matchConditions", 3), None);
    assert!(check(9_000, "matchConditions", 4).unwrap().ends_with(exhausted));
}

#[test]
fn each_binding_takes_its_own_actions() {
    let with = |name, action| binding(name, json!({"validationActions": [action]}));
    let objects =
        [policy(validating(&["false", "1 > 2"])), with("audit", "Audit"), with("warn", "Warn"), with("deny", "Deny")];
    let (verdict, warnings) = evaluate(&objects, &case("CREATE v1 pods"));
    assert!(verdict.unwrap_err().message.contains("with binding 'deny'"));
    let warning = "Validation failed for ValidatingAdmissionPolicy 'p' with binding 'warn': failed expression:";
    assert_eq!(warnings.texts(), [format!("{warning} false"), format!("{warning} 1 > 2")]);
    assert_eq!(evaluate(&objects[..3], &case("CREATE v1 pods")).0, Ok(()));
}

#[test]
fn constraints_conditions_and_bindings_all_have_to_match() {
    let denies = |spec: Value, resources: Value| {
        verdict(merged(validating(&["false"]), spec), json!({"matchResources": resources})) != "allowed"
    };
    let named = |name| json!([merged(rule("* apps/v1 deployments"), json!({"resourceNames": [name]}))]);
    assert!(denies(json!({}), json!({"resourceRules": named("a")})));
    assert!(!denies(json!({}), json!({"resourceRules": named("b")})));
    assert!(!denies(json!({}), json!({"excludeResourceRules": named("a")})));
    assert!(denies(json!({}), json!({"namespaceSelector": {"matchLabels": {"env": "prod"}}})));
    assert!(!denies(json!({}), json!({"namespaceSelector": {"matchLabels": {"env": "test"}}})));
    assert!(denies(json!({"matchConstraints": {"excludeResourceRules": named("b")}}), json!({})));
    assert!(!denies(json!({"matchConstraints": {"excludeResourceRules": named("a")}}), json!({})));
    assert!(!denies(json!({"matchConditions": expressions(&["object.spec.replicas > 3"])}), json!({})));
}

#[test]
fn a_policy_asks_for_the_version_that_it_names() {
    let spec = json!({"matchConstraints": {"resourceRules": [rule("* x.io/v2 widgets")]}});
    let (configuration, case) =
        (configuration(&[policy(spec), binding("b", json!({}))]), case("CREATE x.io/v1 widgets"));
    let matched = configuration.policies(&case.request(), case.objects()).remove(0);
    assert_eq!(matched.convert_to, Some("x.io/v2"));
    let status = matched.conversion_failed(&case.request(), case.objects(), "down").unwrap_err();
    assert!(status.message.ends_with("failed to configure binding: failed to convert object version: down"));
}

fn with_params(kind: &str) -> Value {
    let it = json!({"expression": "params == null || object.spec.replicas <= int(params.data.max)",
        "messageExpression": "'max ' + string(params.data.max)"});
    json!({"paramKind": {"apiVersion": "v1", "kind": kind}, "validations": [it]})
}

#[test]
fn a_policy_runs_with_every_parameter_that_the_binding_selects() {
    for (reference, expected) in [
        (json!(null), "allowed"),
        (json!({"name": "high"}), "allowed"),
        (json!({"name": "low"}), "422 Invalid: max 2"),
        (json!({"name": "high", "namespace": "other"}), "422 Invalid: max 1"),
        (json!({"selector": {}}), "422 Invalid: max 2"),
        (json!({"selector": {"matchLabels": {"is": "high"}}}), "allowed"),
        (json!({"name": "none", "parameterNotFoundAction": "Allow"}), "allowed"),
    ] {
        assert_eq!(verdict(with_params("ConfigMap"), json!({"paramRef": reference})), expected, "{reference}");
    }
}

#[test]
fn parameters_that_cannot_be_found_follow_the_failure_policy() {
    let absent = json!({"paramRef": {"name": "none", "parameterNotFoundAction": "Deny"}});
    let why = "failed to configure binding: no params found for policy binding with `Deny` parameterNotFoundAction";
    check_fails(with_params("ConfigMap"), absent.clone(), why);
    let why = "failed to configure binding: paramRef.namespace must not be provided for a cluster-scoped `paramKind`";
    check_fails(with_params("Node"), json!({"paramRef": {"name": "n", "namespace": "ns"}}), why);
    let why = "failed to configure policy: failed to find resource referenced by paramKind: '/v1, Kind=Nothing'";
    check_fails(with_params("Nothing"), json!({}), &format!("{DENIED} denied request: {why}"));
    let (verdict, _) = evaluate(&[policy(with_params("ConfigMap")), binding("b", absent)], &case("CREATE v1 nodes"));
    assert!(verdict.unwrap_err().message.ends_with("in policy binding that matches cluster-scoped resources"));
}
