//! Parses the type table, once.

use super::{Emit, Field, Kind, ListType, SchemaOr, Since, Type, TypeId};
use std::collections::BTreeMap;
use std::sync::OnceLock;

static TABLE: &str = include_str!("../../facts/types.tsv");

/// The names of the table's columns in order. Any other table is refused.
const COLUMNS: [&str; 15] = [
    "type",
    "field",
    "kind",
    "req",
    "listType",
    "listMapKeys",
    "structType",
    "patchStrategy",
    "patchMergeKey",
    "default",
    "enum",
    "emit",
    "pnum",
    "wire",
    "since",
];

struct Facts {
    types: Vec<Type>,
    ids: BTreeMap<&'static str, TypeId>,
}

fn facts() -> &'static Facts {
    static FACTS: OnceLock<Facts> = OnceLock::new();
    FACTS.get_or_init(|| read(TABLE))
}

pub(super) fn count() -> usize {
    facts().types.len()
}

pub(super) fn get(id: TypeId) -> &'static Type {
    // Every id comes from this table.
    &facts().types[usize::from(id.0)]
}

/// Finds the type of an object. If the table lacks it, the type is that of custom objects, which keep all their fields.
pub fn find_or_custom(name: &str) -> &'static Type {
    find(name).or_else(|| facts().types.last()).expect("the table is not empty")
}

/// Finds a type by its full name.
pub fn find(name: &str) -> Option<&'static Type> {
    facts().ids.get(name).map(|id| get(*id))
}

fn read(table: &'static str) -> Facts {
    let mut lines = table.lines();
    let head: Vec<&str> = lines.next().unwrap_or_default().split('\t').collect();
    assert_eq!(head, COLUMNS, "facts/types.tsv is made by facts/read_types.py");
    let rows: Vec<Vec<&'static str>> = lines.map(|line| line.split('\t').collect()).collect();
    let mut ids = BTreeMap::new();
    for row in &rows {
        let next = TypeId(u16::try_from(ids.len()).expect("a few hundred types"));
        ids.entry(row[0]).or_insert(next);
    }
    let mut types: Vec<Type> = ids.keys().map(|name| empty(name)).collect();
    // Rows are sorted by type, so both the ids and the list of types are in the order of names.
    for row in &rows {
        let id = ids[row[0]];
        let ty = &mut types[usize::from(id.0)];
        if row[1] == "." {
            ty.kind = if row[2] == "object" { Kind::Object(id) } else { kind(row[2], &ids) };
            ty.atomic = row[6] == "atomic";
            ty.since = since(row[14]);
        } else {
            ty.fields.push(field(row, &ids));
        }
    }
    for ty in &mut types {
        ty.fields.sort_by(|a, b| a.name.cmp(b.name));
    }
    types.push(custom(&types, &ids));
    Facts { types, ids }
}

fn empty(name: &'static str) -> Type {
    Type { name, kind: Kind::Raw, atomic: false, fields: Vec::new(), keeps_unknown: false, since: Since::Always }
}

/// Returns the type of custom objects. Its type and metadata fields are copied from ConfigMap, which has no other
/// required fields.
fn custom(types: &[Type], ids: &BTreeMap<&'static str, TypeId>) -> Type {
    let next = TypeId(u16::try_from(types.len()).expect("a few hundred types"));
    let like = &types[usize::from(ids["io.k8s.api.core.v1.ConfigMap"].0)];
    let common = like.fields.iter().filter(|field| matches!(field.name, "apiVersion" | "kind" | "metadata"));
    Type { kind: Kind::Object(next), fields: common.cloned().collect(), keeps_unknown: true, ..empty("CustomObject") }
}

fn field(row: &[&'static str], ids: &BTreeMap<&'static str, TypeId>) -> Field {
    let present = |text: &'static str| (text != "-").then_some(text);
    let strategies = || row[7].split(',');
    Field {
        name: row[1],
        kind: kind(row[2], ids),
        required: row[3] == "1",
        list_type: match row[4] {
            "map" => ListType::Map,
            "set" => ListType::Set,
            _ => ListType::Atomic,
        },
        list_map_keys: present(row[5]).map(|keys| keys.split(',').collect()).unwrap_or_default(),
        atomic: row[6] == "atomic",
        merge: strategies().any(|strategy| strategy == "merge"),
        retain_keys: strategies().any(|strategy| strategy == "retainKeys"),
        replace: strategies().any(|strategy| strategy == "replace"),
        merge_key: present(row[8]),
        default: present(row[9]).map(|text| serde_json::from_str(text).expect("defaults are JSON")),
        enums: present(row[10]).map(|values| values.split('|').collect()).unwrap_or_default(),
        emit: match row[11] {
            // An absent list gets defaults and an empty one is invalid, so decoding has to keep them apart.
            "o" if row[0].ends_with(".HPAScalingRules") && row[1] == "policies" => Emit::Pointer,
            "a" => Emit::Always,
            "o" => Emit::OmitEmpty,
            "n" => Emit::Nullable,
            _ => Emit::Pointer,
        },
        number: present(row[12]).map(numbers).unwrap_or_default(),
        wrapped: row[13] == "!wrap",
        envelope: row[13] == "@",
        schema_or: match row[2].trim_start_matches("map:") {
            "schemaorbool" => Some(SchemaOr::Bool),
            "schemaorarray" => Some(SchemaOr::Schemas),
            "schemaorstrings" => Some(SchemaOr::Strings),
            _ => None,
        },
        since: since(row[14]),
    }
}

fn since(text: &str) -> Since {
    match text {
        "-" => Since::Always,
        "off" => Since::Off,
        release => Since::Minor(release.trim_start_matches("1.").parse().expect("a release is written as 1.37")),
    }
}

fn numbers(text: &str) -> Vec<u32> {
    text.split('.').map(|number| number.parse().expect("numbers of fields are numbers")).collect()
}

fn kind(text: &str, ids: &BTreeMap<&'static str, TypeId>) -> Kind {
    if let Some(element) = text.strip_prefix("list:") {
        return Kind::List(Box::new(kind(element, ids)));
    }
    if let Some(element) = text.strip_prefix("map:") {
        return Kind::Map(Box::new(kind(element, ids)));
    }
    if let Some(name) = text.strip_prefix("object:") {
        return Kind::Object(*ids.get(name).unwrap_or_else(|| panic!("{name} is not in facts/types.tsv")));
    }
    match text {
        "string" => Kind::String,
        "bytes" => Kind::Bytes,
        "int32" => Kind::Int32,
        "int64" => Kind::Int64,
        "bool" => Kind::Bool,
        "double" => Kind::Double,
        "quantity" => Kind::Quantity,
        "time" => Kind::Time,
        "microtime" => Kind::MicroTime,
        "duration" => Kind::Duration,
        "intorstring" => Kind::IntOrString,
        "fieldsv1" => Kind::FieldsV1,
        _ => Kind::Raw,
    }
}
