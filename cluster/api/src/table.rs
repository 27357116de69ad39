//! Tables: the output of `kubectl get`, as `meta.k8s.io/v1` Table, made here so that clients need not know the kinds.

use crate::{SignedDuration, Timestamp};
use serde_json::{Map, Value};

/// A column of a table. Those of built-in kinds are constants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Column<Text = &'static str> {
    pub name: Text,
    /// `string`, `integer`, `number`, `boolean` or `date`.
    pub kind: Text,
    /// Detail of the type: `name` for the column that identifies the object, else empty.
    pub format: Text,
    /// Description for users.
    pub description: Text,
    /// 0 if it is always shown. Higher values are only shown with `-o wide`.
    pub priority: i32,
}

impl Column {
    /// Creates a column that is always shown.
    pub const fn new(name: &'static str, kind: &'static str, description: &'static str) -> Self {
        Self { name, kind, format: "", description, priority: 0 }
    }
    /// Creates a column that only `-o wide` shows.
    pub const fn wide(name: &'static str, kind: &'static str, description: &'static str) -> Self {
        Self { name, kind, format: "", description, priority: 1 }
    }
    /// Creates the column of names.
    pub const fn names() -> Self {
        Self { name: "Name", kind: "string", format: "name", description: "Name of the object.", priority: 0 }
    }
}

impl Column<&str> {
    fn definition(&self) -> Value {
        let mut map = Map::new();
        map.insert("name".to_owned(), self.name.into());
        map.insert("type".to_owned(), self.kind.into());
        map.insert("format".to_owned(), self.format.into());
        map.insert("description".to_owned(), self.description.into());
        map.insert("priority".to_owned(), self.priority.into());
        Value::Object(map)
    }
}

/// The part of the object that a row has: the query parameter `includeObject`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum IncludeObject {
    None,
    /// Its metadata, as PartialObjectMetadata.
    #[default]
    Metadata,
    /// The whole object.
    Object,
}

impl IncludeObject {
    /// Parses the query parameter. An empty text is the default.
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "" | "Metadata" => Some(Self::Metadata),
            "None" => Some(Self::None),
            "Object" => Some(Self::Object),
            _ => None,
        }
    }
}

/// A row with its cells, and the object that it shows.
#[derive(Clone, Debug, PartialEq)]
pub struct Row<'a> {
    /// A cell for each column, in their order.
    pub cells: Vec<Value>,
    /// The object as JSON, with its `apiVersion` and `kind`.
    pub object: &'a Value,
}

/// Creates the Table. `metadata` is that of the list, or `{}` with the object's version for a single object. Without
/// `headers`, it has no column definitions, as in every event of a watch except for the first.
pub fn render(
    columns: &[Column<&str>],
    headers: bool,
    rows: &[Row<'_>],
    metadata: Value,
    include: IncludeObject,
) -> Value {
    let mut table = Map::new();
    table.insert("kind".to_owned(), "Table".into());
    table.insert("apiVersion".to_owned(), "meta.k8s.io/v1".into());
    table.insert("metadata".to_owned(), metadata);
    let definitions = if headers { columns.iter().map(|it| it.definition()).collect() } else { Value::Null };
    table.insert("columnDefinitions".to_owned(), definitions);
    table.insert("rows".to_owned(), rows.iter().map(|row| render_row(row, include)).collect());
    Value::Object(table)
}

/// Creates one element of a Table's `rows`.
pub fn render_row(row: &Row<'_>, include: IncludeObject) -> Value {
    let object = match include {
        IncludeObject::None => Value::Null,
        IncludeObject::Metadata => partial_metadata(row.object),
        IncludeObject::Object => row.object.clone(),
    };
    let mut map = Map::new();
    map.insert("cells".to_owned(), Value::Array(row.cells.clone()));
    map.insert("object".to_owned(), object);
    Value::Object(map)
}

/// Reduces an object to its metadata, as `meta.k8s.io/v1` PartialObjectMetadata.
pub fn partial_metadata(object: &Value) -> Value {
    let mut map = Map::new();
    map.insert("kind".to_owned(), "PartialObjectMetadata".into());
    map.insert("apiVersion".to_owned(), "meta.k8s.io/v1".into());
    map.insert("metadata".to_owned(), object.get("metadata").cloned().unwrap_or_else(|| Value::Object(Map::new())));
    Value::Object(map)
}

/// Formats the time since `then`, or `<unknown>` if there is none.
pub fn age(then: Option<Timestamp>, now: Timestamp) -> String {
    then.map_or_else(|| "<unknown>".to_owned(), |then| human_duration(now.duration_since(then)))
}

const MINUTE: i64 = 60;
const HOUR: i64 = 60 * MINUTE;
const DAY: i64 = 24 * HOUR;
const YEAR: i64 = 365 * DAY;

/// Formats a duration as kubectl does: with at most two units, and the second one only for short durations.
pub fn human_duration(duration: SignedDuration) -> String {
    let seconds = duration.as_secs();
    // Clocks differ, so a start that is less than two seconds ahead counts as now.
    if seconds < -1 {
        return "<invalid>".to_owned();
    }
    let seconds = seconds.max(0);
    if seconds < 2 * MINUTE {
        format!("{seconds}s")
    } else if seconds < 10 * MINUTE {
        format_two_units(seconds / MINUTE, "m", seconds % MINUTE, "s")
    } else if seconds < 3 * HOUR {
        format!("{}m", seconds / MINUTE)
    } else if seconds < 8 * HOUR {
        format_two_units(seconds / HOUR, "h", seconds % HOUR / MINUTE, "m")
    } else if seconds < 2 * DAY {
        format!("{}h", seconds / HOUR)
    } else if seconds < 8 * DAY {
        format_two_units(seconds / DAY, "d", seconds % DAY / HOUR, "h")
    } else if seconds < 2 * YEAR {
        format!("{}d", seconds / DAY)
    } else if seconds < 8 * YEAR {
        format_two_units(seconds / YEAR, "y", seconds % YEAR / DAY, "d")
    } else {
        format!("{}y", seconds / YEAR)
    }
}

fn format_two_units(large: i64, large_unit: &str, small: i64, small_unit: &str) -> String {
    if small == 0 { format!("{large}{large_unit}") } else { format!("{large}{large_unit}{small}{small_unit}") }
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;
    use serde_json::json;

    #[test]
    fn durations_read_as_kubectl_prints_them() {
        let cases = [
            (-2, "<invalid>"),
            (-1, "0s"),
            (0, "0s"),
            (119, "119s"),
            (120, "2m"),
            (121, "2m1s"),
            (10 * MINUTE - 1, "9m59s"),
            (10 * MINUTE + 1, "10m"),
            (3 * HOUR - 1, "179m"),
            (3 * HOUR, "3h"),
            (3 * HOUR + MINUTE, "3h1m"),
            (8 * HOUR + MINUTE, "8h"),
            (2 * DAY - 1, "47h"),
            (2 * DAY, "2d"),
            (2 * DAY + HOUR, "2d1h"),
            (8 * DAY + HOUR, "8d"),
            (2 * YEAR - 1, "729d"),
            (2 * YEAR, "2y"),
            (2 * YEAR + DAY, "2y1d"),
            (8 * YEAR + DAY, "8y"),
        ];
        for (seconds, text) in cases {
            assert_eq!(human_duration(SignedDuration::from_secs(seconds)), text, "{seconds}");
        }
        assert_eq!(human_duration(SignedDuration::from_millis(-1_999)), "0s");
        assert_eq!(age(None, Timestamp::UNIX_EPOCH), "<unknown>");
        assert_eq!(age(Some(Timestamp::UNIX_EPOCH), Timestamp::from_second(75).expect("in range")), "75s");
    }

    #[test]
    fn row_includes_the_requested_part_of_the_object() {
        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "a"}, "spec": {}});
        let columns = [Column::names(), Column::wide("IP", "string", "Address.")];
        let rows = [Row { cells: vec!["a".into(), "10.0.0.1".into()], object: &pod }];
        let metadata = json!({"resourceVersion": "7"});
        let shown = |include| render(&columns, true, &rows, metadata.clone(), include);
        assert_eq!(shown(IncludeObject::None)["rows"][0]["object"], Value::Null);
        assert_eq!(shown(IncludeObject::Object)["rows"][0]["object"], pod);
        let bare = render(&columns, false, &rows, metadata.clone(), IncludeObject::None);
        assert_eq!(bare["columnDefinitions"], Value::Null);
        expect![[r#"
            {
              "apiVersion": "meta.k8s.io/v1",
              "columnDefinitions": [
                {
                  "description": "Name of the object.",
                  "format": "name",
                  "name": "Name",
                  "priority": 0,
                  "type": "string"
                },
                {
                  "description": "Address.",
                  "format": "",
                  "name": "IP",
                  "priority": 1,
                  "type": "string"
                }
              ],
              "kind": "Table",
              "metadata": {
                "resourceVersion": "7"
              },
              "rows": [
                {
                  "cells": [
                    "a",
                    "10.0.0.1"
                  ],
                  "object": {
                    "apiVersion": "meta.k8s.io/v1",
                    "kind": "PartialObjectMetadata",
                    "metadata": {
                      "name": "a"
                    }
                  }
                }
              ]
            }"#]]
        .assert_eq(&serde_json::to_string_pretty(&shown(IncludeObject::Metadata)).expect("plain JSON"));
    }
}
