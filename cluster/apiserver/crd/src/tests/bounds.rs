//! Schemas and objects that are built to take unbounded time, memory or stack.

use super::*;
use crate::Definition;
use crate::json::object;
use api::Timestamp;
use api::status::MAX_ERROR_BYTES;
use expect_test::expect;

fn create(schema: Value, spec: Value) -> Result<Value, Vec<String>> {
    let definition = Definition::parse(&created(with_spec(schema)));
    let mut object = widget(spec);
    definition.versions[0].decode(&mut object).map_err(|why| vec![why])?;
    definition.versions[0].prepare_create(&mut object).map_err(|errors| lines(&errors))?;
    Ok(object)
}

#[test]
fn branches_that_multiply_the_work_are_refused() {
    let mut schema = yaml("{type: array, items: {type: string}}");
    schema["allOf"] = vec![yaml("{items: {minLength: 1}}"); 100].into();
    let strings = |count| vec!["a".repeat(100_000); count].into();
    assert!(create(schema.clone(), strings(4)).is_ok());
    expect![[r#"["Forbidden <nil>: Forbidden: validation takes more than 50000000 steps; simplify the schema"]"#]]
        .assert_eq(&format!("{:?}", create(schema, strings(6)).unwrap_err()));
}

#[test]
fn patterns_that_expand_are_refused() {
    let errors = |count: usize| {
        let mut schema = yaml("{type: string}");
        schema["anyOf"] = vec![object([("pattern", "a{1000}".repeat(50).into())]); count].into();
        strategy::prepare_create(&mut widgets(with_spec(schema))).err().map(|errors| lines(&errors).concat())
    };
    assert_eq!(errors(2), None);
    assert!(errors(5000).unwrap().ends_with("steps; simplify the schema"));
}

#[test]
fn defaults_that_expand_are_refused() {
    let mut schema = yaml("{type: array, items: {type: object, properties: {a: {type: string}}}}");
    schema["items"]["properties"]["a"]["default"] = "a".repeat(100_000).into();
    assert!(create(schema.clone(), vec![object([]); 30].into()).is_ok());
    assert_eq!(create(schema, vec![object([]); 40].into()).unwrap_err(), ["defaults add more than 3145728 bytes"]);
}

#[test]
fn errors_are_bounded() {
    let schema = yaml("{type: object, additionalProperties: {type: array, items: {type: string}}}");
    let errors = create(schema, object([(&"k".repeat(100_000), vec![1; 20_000].into())])).unwrap_err();
    assert_eq!(errors.len(), MAX_ERROR_BYTES.div_ceil(200_000));
}

#[test]
fn the_deepest_schema_fits_on_the_stack() {
    let (mut schema, mut value) = (yaml("{type: integer, minimum: 1, default: 1}"), Value::from(0));
    for _ in 0..api::schema::MAX_DEPTH - 10 {
        (schema, value) = (object([("type", "array".into()), ("items", schema)]), [value].into());
    }
    schema["x-kubernetes-validations"] = yaml("[{rule: 'self.size() > 0'}]");
    let errors = create(schema, value).unwrap_err();
    assert!(matches!(&errors[..], [only] if only.ends_with("should be greater than or equal to 1")), "{errors:?}");
}

#[test]
fn a_column_that_multiplies_values_is_empty() {
    let cell = |unions: usize| {
        let mut version = yaml("{additionalPrinterColumns: [{name: A, type: string}]}");
        version["additionalPrinterColumns"][0]["jsonPath"] = format!(".spec{}", "[0,0]".repeat(unions)).into();
        let nested = (0..unions).fold(Value::from("deep"), |value, _| [value].into());
        Definition::parse(&created(with_version(version))).versions[0].cells(&widget(nested), Timestamp::UNIX_EPOCH)
    };
    assert_eq!(cell(5)[1], "deep");
    assert_eq!(cell(60)[1], Value::Null);
}

#[test]
fn a_scale_is_set_only_on_a_valid_path() {
    let set = |path: &str, spec: &str, scale: Option<&str>| {
        let mut version = yaml(
            "{subresources: {scale: {statusReplicasPath: .status.count}},
              schema: {openAPIV3Schema: {x-kubernetes-preserve-unknown-fields: true}}}",
        );
        version["subresources"]["scale"]["specReplicasPath"] = path.into();
        let definition = Definition::parse(&created(with_version(version)));
        let (version, mut object) = (&definition.versions[0], widget(yaml(spec)));
        let scale = scale.map_or_else(|| version.scale_to_update(&object).unwrap(), yaml);
        version.set_scale(&mut object, &scale).map_or_else(|status| status.message, |()| object["spec"].to_string())
    };
    assert_eq!(set(".spec.a.b", "{}", Some("{spec: {replicas: 3}}")), r#"{"a":{"b":3}}"#);
    assert_eq!(set(".spec.a", "{a: 1}", Some("{spec: {}}")), r#"{"a":0}"#);
    assert_eq!(set(".spec.a", "{}", None), "the spec replicas field \".spec.a\" cannot be empty");
    assert_eq!(
        set(".spec.a.b", "{a: 1}", Some("{}")),
        "value cannot be set because .spec.a is not a map[string]interface{}"
    );
    assert!(set(&".spec".repeat(100_000), "{}", Some("{}")).ends_with("more than 120 levels deep"));
}
