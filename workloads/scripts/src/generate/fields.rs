//! Changes single fields of any object, guided by its schema and the value pools in `pools.yml`.

use super::{Target, pick, table};
use api::schema::{Field, Kind, Since, Type};
use rt::random::Random;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

static POOLS: LazyLock<Pools> = LazyLock::new(|| table(include_str!("pools.yml")));

#[derive(Deserialize)]
struct Pools {
    both: Section,
    kubernetes: Section,
    simulator: Section,
}

#[derive(Deserialize)]
struct Section {
    /// Fields that are never set, grouped by reason.
    skip: BTreeMap<String, BTreeSet<String>>,
    values: BTreeMap<String, Vec<Value>>,
}

/// A field of an object, present or absent.
pub struct Site {
    /// JSON pointer to the value that has the field.
    pub parent: String,
    pub ty: &'static Type,
    pub field: &'static Field,
}

/// Returns the names by which the YAML tables can refer to a field, most specific first.
pub fn names(ty: &Type, field: &Field) -> Vec<String> {
    let mut names = vec![format!("{}.{}", ty.short_name(), field.name), field.name.to_owned()];
    names.extend(field.name.ends_with("Seconds").then(|| "Seconds".to_owned()));
    names
}

fn sections(target: Target) -> [&'static Section; 2] {
    match target {
        Target::Kubernetes => [&POOLS.kubernetes, &POOLS.both],
        Target::Simulator => [&POOLS.simulator, &POOLS.both],
    }
}

fn pool(target: Target, ty: &Type, field: &Field) -> Option<&'static Vec<Value>> {
    names(ty, field).iter().find_map(|name| sections(target).iter().find_map(|it| it.values.get(name)))
}

fn is_skipped(target: Target, ty: &Type, field: &Field) -> bool {
    let names = names(ty, field);
    let mut listed = sections(target).into_iter().flat_map(|it| it.skip.values());
    field.since == Since::Off || listed.any(|fields| names.iter().any(|it| fields.contains(it)))
}

/// Returns whether a field is always present, so that only its content changes.
fn is_always_present(field: &Field) -> bool {
    matches!(field.name, "metadata" | "spec" | "template" | "jobTemplate")
}

/// Returns whether values can be generated for a field.
fn is_settable(target: Target, ty: &Type, field: &Field) -> bool {
    let kind = if let Kind::List(item) = &field.kind { item } else { &field.kind };
    let has_values = || match kind {
        Kind::Object(id) => {
            let (fields, is_settable) = (&id.get().fields, |it| is_settable(target, id.get(), it));
            fields.iter().filter(|it| it.required).all(is_settable) && fields.iter().any(is_settable)
        }
        Kind::String => !field.enums.is_empty(),
        _ => matches!(kind, Kind::Bool | Kind::Int32 | Kind::Int64 | Kind::IntOrString),
    };
    !is_skipped(target, ty, field) && (pool(target, ty, field).is_some() || has_values())
}

/// Lists the fields that can change in a value and in the objects inside it.
pub fn sites(target: Target, ty: &'static Type, value: &Value, parent: &str) -> Vec<Site> {
    let mut found = Vec::new();
    for field in ty.fields.iter().filter(|field| !is_skipped(target, ty, field)) {
        if !is_always_present(field) && is_settable(target, ty, field) {
            found.push(Site { parent: parent.to_owned(), ty, field });
        }
        let Some(inner) = value.get(field.name).filter(|_| pool(target, ty, field).is_none()) else { continue };
        let path = format!("{parent}/{}", field.name);
        match (object_type(field), inner) {
            (Some(ty), Value::Array(items)) => {
                let each = |(index, item)| sites(target, ty, item, &format!("{path}/{index}"));
                found.extend(items.iter().enumerate().flat_map(each));
            }
            (Some(ty), Value::Object(_)) => found.extend(sites(target, ty, inner, &path)),
            _ => {}
        }
    }
    found
}

/// Returns the type of a field's object, or of the objects in its list.
fn object_type(field: &Field) -> Option<&'static Type> {
    let kind = if let Kind::List(item) = &field.kind { item } else { &field.kind };
    if let Kind::Object(id) = kind { Some(id.get()) } else { None }
}

/// Returns the object with the field set or removed, or with one item more or fewer in its list. It may be invalid.
pub fn changed(random: &mut Random, target: Target, object: &Value, site: &Site) -> Value {
    let Site { parent, ty, field } = site;
    let mut object = object.clone();
    if let Some(Value::Object(parent)) = object.pointer_mut(parent) {
        let removes = random.chance(300);
        let new = match (parent.remove(field.name), drawn(random, target, ty, field)) {
            (Some(Value::Array(mut items)), Value::Array(more)) if pool(target, ty, field).is_none() => {
                if removes {
                    items.pop();
                } else {
                    items.extend(more);
                }
                (!items.is_empty()).then_some(Value::Array(items))
            }
            (Some(_), _) if removes => None,
            (_, new) => Some(new),
        };
        parent.extend(new.map(|new| (field.name.to_owned(), new)));
    }
    object
}

/// Generates a random value for a settable field. An object gets its required fields and about two others.
fn drawn(random: &mut Random, target: Target, ty: &Type, field: &Field) -> Value {
    if let Some(values) = pool(target, ty, field) {
        return pick(random, values).clone();
    }
    let item = match (object_type(field), &field.kind) {
        (Some(ty), _) => {
            let fields: Vec<&Field> = ty.fields.iter().filter(|it| is_settable(target, ty, it)).collect();
            let chosen: Vec<&str> = (0..random.range(1..4)).map(|_| pick(random, &fields).name).collect();
            let set = fields.iter().filter(|it| it.required || chosen.contains(&it.name));
            set.map(|it| (it.name, drawn(random, target, ty, it))).collect()
        }
        (None, _) if !field.enums.is_empty() => json!(pick(random, &field.enums)),
        (None, Kind::Bool) => json!(random.chance(600)),
        (None, Kind::IntOrString) if random.chance(300) => json!(pick(random, &["34%", "50%", "100%"])),
        (None, _) => json!(random.below(4)),
    };
    if matches!(field.kind, Kind::List(_)) { json!([item]) } else { item }
}

/// Returns the strategic merge patch from `old` to `new`. Unlike a JSON merge patch, it keeps the items that admission
/// has added to lists.
pub fn strategic_diff(ty: &Type, old: &Value, new: &Value) -> Value {
    let mut patch = api::patch::diff(old, new);
    for (name, change) in patch.as_object_mut().into_iter().flat_map(Map::iter_mut) {
        let Some((field, inner)) = ty.field(name).and_then(|it| Some((it, object_type(it)?))) else { continue };
        match (&old[name], &new[name], field.merge_key) {
            (_, new, _) if field.replace => *change = new.clone(),
            (Value::Array(old), Value::Array(new), Some(key)) => {
                let gone = old.iter().filter(|it| !new.iter().any(|item| item[key] == it[key]));
                let changed = new.iter().filter(|item| !old.contains(item)).map(|item| {
                    let before = old.iter().find(|it| it[key] == item[key]).unwrap_or(&Value::Null);
                    let mut change = strategic_diff(inner, before, item);
                    change[key] = item[key].clone();
                    change
                });
                *change = changed.chain(gone.map(|it| json!({key: it[key], "$patch": "delete"}))).collect();
            }
            (old, new, _) => *change = strategic_diff(inner, old, new),
        }
    }
    patch
}

#[cfg(test)]
mod tests {
    use super::super::{Object, TABLE, kind_and_name};
    use super::*;

    const TARGET: Target = Target::Simulator;

    /// The fields that scripts can reach, as `Type.field`.
    #[derive(Default)]
    struct Fields {
        walked: BTreeSet<&'static str>,
        wanted: BTreeSet<String>,
        with_values: BTreeSet<String>,
    }

    impl Fields {
        fn of_type(&mut self, ty: &'static Type) {
            if !self.walked.insert(ty.name) {
                return;
            }
            self.want(ty);
            for field in ty.fields.iter().filter(|it| is_always_present(it) || is_settable(TARGET, ty, it)) {
                self.with_values.insert(names(ty, field).remove(0));
                match (object_type(field), pool(TARGET, ty, field)) {
                    (Some(inner), Some(values)) => values.iter().for_each(|it| self.of_value(inner, it)),
                    (Some(inner), None) => self.of_type(inner),
                    (None, _) => {}
                }
            }
        }

        /// Records the fields that a pool's value covers: only those that it sets explicitly.
        fn of_value(&mut self, ty: &'static Type, value: &Value) {
            self.want(ty);
            value.as_array().into_iter().flatten().for_each(|item| self.of_value(ty, item));
            for (name, inner) in value.as_object().into_iter().flatten() {
                let field = ty.field(name).unwrap_or_else(|| panic!("{} has no field {name}", ty.name));
                self.with_values.insert(names(ty, field).remove(0));
                object_type(field).into_iter().for_each(|ty| self.of_value(ty, inner));
            }
        }

        fn want(&mut self, ty: &Type) {
            let fields = ty.fields.iter().filter(|it| !is_skipped(TARGET, ty, it));
            self.wanted.extend(fields.map(|it| names(ty, it).remove(0)));
        }
    }

    #[test]
    fn every_field_has_values_or_a_reason() {
        let written = TABLE.subjects.iter().flat_map(|it| &it.objects).flatten().map(String::as_str).chain(["Node"]);
        let mut fields = Fields::default();
        for (kind, name) in written.map(kind_and_name).filter(|(kind, _)| kind.definition().is_none()) {
            fields.of_type(Object::new(kind, name, json!({})).ty());
        }
        let missing: Vec<_> = fields.wanted.difference(&fields.with_values).collect();
        assert!(fields.wanted.contains("NodeSelectorTerm.matchFields"));
        assert!(missing.is_empty(), "give these values, or a reason under `skip`, in pools.yml: {missing:#?}");
    }
}
