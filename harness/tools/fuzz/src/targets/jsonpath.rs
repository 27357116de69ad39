//! JSONPath, as a column of a CustomResourceDefinition: a path is refused, or gives every row one cell.

use super::Outcome;
use api::Timestamp;
use crd::Definition;
use serde_json::json;

const PATHS: [&str; 6] = [
    r#".status.conditions[?(@.type=="Ready")].status"#,
    ".spec.sizes[-1]",
    ".spec.sizes[0:3:2]",
    r".spec['a\.b','sizes'][0,1]",
    "..conditions[*].*",
    "$.status.conditions[?(@.count >= 1.5)][?(@.type)]",
];

/// Returns paths with every kind of step.
pub fn samples() -> Vec<Vec<u8>> {
    PATHS.map(Vec::from).into()
}

/// Shows an object in a table with this path as a column.
pub fn check(input: &[u8]) -> Outcome {
    let column = json!({"name": "a", "type": "string", "jsonPath": String::from_utf8_lossy(input)});
    let schema = json!({"openAPIV3Schema": {"type": "object"}});
    let version = json!({"name": "v1", "schema": schema, "additionalPrinterColumns": [column]});
    let definition = Definition::parse(&json!({"spec": {"versions": [version]}}));
    let version = &definition.versions[0];
    let object = json!({
        "spec": {"sizes": [1, 2.5, "c", null], "a.b": [[], {}]},
        "status": {"conditions": [{"type": "Ready", "status": "True", "count": 2}, {"count": 1.5}]},
    });
    let cells = version.cells(&object, Timestamp::UNIX_EPOCH);
    assert_eq!(cells.len(), version.columns().len());
    // The first cell is the object's name.
    Ok(cells.get(1).ok_or("invalid path")?.to_string().replace('"', ""))
}
