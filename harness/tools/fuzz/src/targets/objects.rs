//! API objects in protobuf and YAML: a value that was read can be written and read again.

use super::Outcome;
use api::resource::Kinds;
use api::schema::{self, Kind};
use api::{protobuf, yaml};
use rt::random::Random;
use serde_json::{Value, json};

/// The API server's maximum body size.
const MAX_BYTES: usize = 3 << 20;

const YAML: [&str; 6] = [
    include_str!("../../../../../workloads/examples/scraper.yaml"),
    "a: &a {b: [1, 0x1F, 0o7, 0777, 0b1, 1_000, -1.5e3, 1:30, ~, yes]}\nc: &c [*a, *a]\nd: {<<: *c, e: *a}\n",
    "%YAML 1.1\n---\n? a\n: !!str 1\nb: !!binary aGk=\nc: !!float 2\n3: !!int '4'\ntrue: 2001-12-14\n...\n",
    "a: |+2\n   b\n\nc: >-\n  d\n\n  e # f\ng: |\n  h\n  \ti\n",
    "- \"a\\n\\x41\\u00e9\\U0001F600\\N\\0 \\\n  b\"\n- 'c''d\n\n  e'\n- - {}\n  - []\n",
    r#"{"a": [1.0, null, "\ud83d\ude00\/"], "a": {"": -0}}"#,
];

/// Returns documents that use all of YAML's syntax.
pub fn yaml_samples() -> Vec<Vec<u8>> {
    YAML.map(Vec::from).into()
}

/// Checks a document.
pub fn check_yaml(input: &[u8]) -> Outcome {
    let (value, duplicates) = yaml::parse(input, MAX_BYTES).map_err(|error| format!("{error:?}"))?;
    let written = yaml::write(&value);
    let again = yaml::parse(written.as_bytes(), 100 * MAX_BYTES).expect("a written document is valid");
    assert_eq!(again.0, value);
    Ok(duplicates.unwrap_or_default())
}

/// Returns objects of every kind, each with a random subset of its fields.
pub fn protobuf_samples() -> Vec<Vec<u8>> {
    let (mut samples, mut random) = (Vec::new(), Random::from_seed(0));
    for resource in Kinds::built_in().served() {
        let Some(ty) = schema::find(&resource.type_name) else { continue };
        for _ in 0..10 {
            let mut object = example(&ty.kind, 6, &mut random);
            (object["apiVersion"], object["kind"]) = (json!(resource.api_version()), json!(&*resource.kind));
            samples.push(protobuf::encode_object(ty, &object));
        }
    }
    samples
}

fn example(kind: &Kind, depth: usize, random: &mut Random) -> Value {
    match kind {
        Kind::String | Kind::Bytes => json!("text"),
        // A negative varint takes the maximum of ten bytes, so a mutation can overwrite it with any other number.
        Kind::Int32 | Kind::Int64 | Kind::IntOrString => json!(-1),
        Kind::Bool => json!(true),
        Kind::Double => json!(1.5),
        Kind::Quantity => json!("1500Mi"),
        Kind::Time => json!("1969-01-01T00:00:00Z"),
        Kind::MicroTime => json!("1969-01-01T00:00:00.999999Z"),
        Kind::Duration => json!("-1h"),
        Kind::Raw | Kind::FieldsV1 => json!({"f:a": {}}),
        Kind::List(element) => json!([example(element, depth, random)]),
        Kind::Map(element) => json!({"key": example(element, depth, random)}),
        Kind::Object(id) => {
            let (fields, mut object) = (&id.get().fields, json!({}));
            for field in fields.iter().filter(|field| depth > 0 && !field.number.is_empty()) {
                if random.below(fields.len() as u64) < 4 {
                    object[field.name] = example(&field.kind, depth - 1, random);
                }
            }
            object
        }
    }
}

/// Checks a body as the kind that its envelope names.
pub fn check_protobuf(input: &[u8]) -> Outcome {
    let envelope = protobuf::open(input)?;
    let mut served = Kinds::built_in().served();
    let resource = served.find(|it| *it.kind == *envelope.kind && it.api_version() == envelope.api_version);
    let ty = resource.and_then(|it| schema::find(&it.type_name)).ok_or("unknown kind")?;
    let value = protobuf::decode(ty, envelope.raw)?;
    // The first round trip adds the fields that protobuf always has.
    let again = |value: &Value| protobuf::decode(ty, &protobuf::encode(ty, value)).expect("an encoded object is valid");
    let value = again(&value);
    assert_eq!(again(&value), value);
    Ok(envelope.kind)
}
