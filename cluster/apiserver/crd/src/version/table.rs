//! The table columns and the selectable fields of custom objects.

use super::Version;
use crate::json::text;
use crate::jsonpath::{JsonPath, MAX_STEPS};
use api::Timestamp;
use api::go::{Json, Plain};
use serde_json::Value;

/// Maximum size of the text of one row. Any number of columns can show the same large value.
const MAX_ROW_BYTES: usize = 3 * 1024 * 1024;

/// A column of a table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Column {
    pub name: String,
    /// `string`, `integer`, `number`, `boolean` or `date`.
    pub kind: String,
    pub format: String,
    pub description: String,
    pub priority: i32,
}

impl Column {
    fn new(name: &str, kind: &str, format: &str, description: &str) -> Self {
        Self {
            name: name.into(),
            kind: kind.into(),
            format: format.into(),
            description: description.into(),
            priority: 0,
        }
    }
}

/// Returns the columns, and the paths of all but the first. They end before a path that cannot be parsed.
pub(super) fn parse_columns(declared: &[Value]) -> (Vec<Column>, Vec<JsonPath>) {
    let (mut columns, mut paths) = (vec![Column::new("Name", "string", "name", "Name of the object.")], Vec::new());
    if declared.is_empty() {
        columns.push(Column::new("Age", "date", "", "Time since the object was created."));
        paths.extend(JsonPath::parse(".metadata.creationTimestamp"));
    }
    for column in declared {
        let source = text(&column["jsonPath"]);
        let Some(path) = JsonPath::parse(source) else { break };
        let default = format!("Custom resource definition column (in JSONPath format): {source}");
        let description = column["description"].as_str().unwrap_or(&default);
        let priority = column["priority"].as_i64().and_then(|priority| priority.try_into().ok()).unwrap_or_default();
        let column = Column::new(text(&column["name"]), text(&column["type"]), text(&column["format"]), description);
        columns.push(Column { priority, ..column });
        paths.push(path);
    }
    (columns, paths)
}

impl Version {
    /// Returns the columns of the table, beginning with Name.
    pub fn columns(&self) -> &[Column] {
        &self.columns
    }

    /// Returns the cells of an object's row, in the order of the columns.
    pub fn cells(&self, object: &Value, now: Timestamp) -> Vec<Value> {
        let (mut steps_left, mut bytes) = (MAX_STEPS, 0);
        let mut cells = vec![text(&object["metadata"]["name"]).into()];
        for (column, path) in self.columns[1..].iter().zip(&self.column_paths) {
            let value = path.first(object, &mut steps_left).filter(|_| bytes < MAX_ROW_BYTES);
            let cell = value.and_then(|value| cell(&column.kind, value, now)).unwrap_or_default();
            bytes += text(&cell).len();
            cells.push(cell);
        }
        cells
    }

    /// Returns the fields for selectors besides those of metadata, such as `spec.color`.
    pub fn selectable_fields(&self) -> &[String] {
        &self.selectable_fields
    }

    /// Returns the value of one of [`Self::selectable_fields`], which is empty if the object lacks it, or `None` if the
    /// field is not selectable.
    pub fn field(&self, object: &Value, label: &str) -> Option<String> {
        let label = self.selectable_fields.iter().find(|field| *field == label)?;
        let value = label.split('.').fold(object, |value, name| &value[name]);
        Some(if value.is_null() { String::new() } else { Plain(value).to_string() })
    }
}

fn cell(kind: &str, value: &Value, now: Timestamp) -> Option<Value> {
    Some(match (kind, value) {
        ("string", Value::Null) => "<no value>".into(),
        ("string", Value::Array(_) | Value::Object(_)) => Json(value).to_string().into(),
        ("string", _) => Plain(value).to_string().into(),
        ("integer", Value::Number(number)) => number.as_i64().or(number.as_f64().map(|float| float as i64))?.into(),
        ("number", Value::Number(_)) | ("boolean", Value::Bool(_)) => value.clone(),
        ("date", Value::String(time)) => age(time, now).into(),
        _ => return None,
    })
}

fn age(time: &str, now: Timestamp) -> String {
    match time.parse::<Timestamp>() {
        _ if matches!(time, "" | "null" | "0001-01-01T00:00:00Z") => api::table::age(None, now),
        Ok(then) if time.as_bytes().get(10) == Some(&b'T') => api::table::age(Some(then), now),
        Ok(_) | Err(_) => "<invalid>".to_owned(),
    }
}
