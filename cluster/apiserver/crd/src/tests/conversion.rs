use super::*;
use crate::conversion::{Review, by_priority};
use expect_test::expect;

#[test]
fn versions_sort_by_maturity_and_then_by_number() {
    let sorted = ["v10", "v2", "v1", "v11beta2", "v10beta3", "v3beta1", "v12alpha1", "v11alpha2", "foo1", "foo10"];
    let mut names = sorted;
    names.sort_unstable();
    names.sort_by(|a, b| by_priority(a, b));
    assert_eq!(names, sorted);
}

/// Converts a list of two widgets, one of which has the target version, with a webhook whose response is patched.
fn convert(review_version: &str, object_patch: &str, response_patch: &str) -> Result<Vec<Value>, String> {
    let metadata = yaml("{metadata: {uid: u, labels: {a: b}, generation: 1}}");
    let objects = [merged(widget(1.into()), yaml("{apiVersion: example.com/v2}")), merged(widget(2.into()), metadata)];
    let review_versions = &["v9".to_owned(), review_version.to_owned()];
    let review = Review {
        review_versions,
        uid: "r",
        api_version: "example.com/v2",
        objects: &objects,
        list_kind: Some("WidgetList"),
    };
    let mut answer = review.request()?.unwrap();
    assert_eq!(answer["request"]["objects"], Value::from(&objects[1..]));
    let mut object = answer["request"]["objects"][0].take();
    object["apiVersion"] = answer["request"]["desiredAPIVersion"].take();
    answer["response"] = yaml("{uid: r, result: {status: Success}}");
    answer["response"]["convertedObjects"] = [merged(object, yaml(object_patch))].into();
    review.converted(merged(answer, yaml(response_patch)))
}

#[test]
fn a_webhook_changes_no_metadata_but_labels_and_annotations() {
    let objects =
        convert("v1", "{spec: 3, metadata: {generation: 9, labels: null, annotations: {c: d}}}", "{}").unwrap();
    assert_eq!(objects[0]["spec"], 1);
    expect![[r#"{"apiVersion":"example.com/v2","kind":"Widget","metadata":{"annotations":{"c":"d"},"generation":1,"name":"w","namespace":"default","uid":"u"},"spec":3}"#]]
        .assert_eq(&objects[1].to_string());
}

#[test]
fn only_v1_requires_the_type_and_uid_of_the_response() {
    assert!(convert("v1beta1", "{}", "{kind: null, response: {uid: null}}").is_ok());
    assert_eq!(convert("v2", "{}", "{}").unwrap_err(), "no supported conversion review versions");
}

#[test]
fn invalid_webhook_responses_are_refused() {
    let cases = [
        ("{}", "{apiVersion: null, kind: null}"),
        ("{}", "{response: 1}"),
        ("{}", "{response: {uid: x}}"),
        ("{}", "{response: {result: {status: Failure}}}"),
        ("{}", "{response: {result: {status: Failure, message: sorry}}}"),
        ("{}", "{response: {convertedObjects: []}}"),
        ("{apiVersion: example.com/v1}", "{}"),
        ("{kind: Gadget}", "{}"),
        ("{metadata: {uid: x}}", "{}"),
        ("{metadata: {labels: {a: 1}}}", "{}"),
        ("{metadata: {annotations: []}}", "{}"),
        ("{metadata: {labels: {/a: b}}}", "{}"),
    ];
    let errors = cases.map(|(object, answer)| convert("v1", object, answer).unwrap_err() + "\n").concat();
    expect![[r#"
        failed: expected webhook response of apiextensions.k8s.io/v1, Kind=ConversionReview, got /, Kind=
        failed: no response provided
        failed: expected response.uid="r", got "x"
        failed: response.result.status was 'Failure', not 'Success'
        failed: sorry
        returned 0 objects, expected 1
        returned invalid converted object at index 0: invalid groupVersion (expected example.com/v2, received example.com/v1)
        returned invalid converted object at index 0: invalid kind (expected Widget, received Gadget)
        returned invalid converted object at index 0: must have the same UID: u != x
        returned invalid metadata in object at index 0: metadata.labels[a] must be a string, but is int64 in converted object
        returned invalid metadata in object at index 0: invalid metadata.annotations of type []interface {} in converted object
        returned invalid metadata in object at index 0: metadata.labels: Invalid value: "/a": prefix part must be non-empty
    "#]]
    .assert_eq(&errors.replace("conversion webhook for example.com/v1, Kind=WidgetList ", ""));
}
