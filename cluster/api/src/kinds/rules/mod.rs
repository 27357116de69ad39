//! Rules of the kinds that have no module in [`kinds`](super), as a table. They apply to plain JSON.
//!
//! ```text
//! facts/rules.tsv ──▶ Rules ──▶ defaults, strategy, validation, table columns, selectable fields
//!                       ▲
//!            schemas, at run time
//! ```
//!
//! Most rules are general: a default, a limit, a list of values. Anything else is a function that the table names; see
//! [`functions`].
//!
//! **Invariant:** every path in the table exists in the type table (`paths_of_rules_exist`), and defaulting is
//! idempotent (`defaults_are_idempotent`).

mod cells;
mod changes;
mod checks;
mod functions;
pub(super) mod gates;
pub(super) mod parts;
mod shows;
mod table;
#[cfg(test)]
pub(super) mod tests;
mod walk;

pub use functions::stamp_phase;
pub(super) use walk::{at, items, plain};

use super::fields::{self, check_label};
use super::meta::{self, NameCheck};
use super::{Update, ratchet, template_path};
use crate::codec::Decode;
use crate::field::{Errors, IMMUTABLE};
use crate::meta::v1::ObjectMeta;
use crate::resource::{Resource, Subresource};
use crate::status::Status;
use crate::table::Column;
use crate::{Timestamp, document, names, schema};
use cells::Cell;
use changes::{Change, ChangeRule};
use serde_json::{Map, Value};
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::OnceLock;
use table::Table;
use walk::{Condition, NULL, Place, Step, Tree, get, is_empty, same};

const TABLE: &str = include_str!("../../../facts/rules.tsv");

/// The rules of a kind.
#[derive(Clone, Debug)]
pub struct Rules {
    /// True if Kubernetes itself only stores objects of this kind.
    pub(super) is_data: bool,
    name: NameCheck,
    /// The fields whose changes increase the generation. Without any, the kind has no generation.
    generation: Vec<Vec<Step>>,
    /// The generation of a new object.
    first_generation: Option<i64>,
    /// True if an update of `status` cannot change metadata, either.
    status_keeps_metadata: bool,
    defaults: Vec<FieldDefault>,
    prepare: Vec<functions::Prepare>,
    /// Checks of new objects only.
    create_checks: Tree<checks::Rule>,
    checks: Tree<checks::Rule>,
    changes: Vec<Change>,
    status_checks: Tree<checks::Rule>,
    status_changes: Vec<Change>,
    columns: Vec<Column>,
    cells: Vec<Cell>,
    fields: Vec<Label>,
    warnings: Tree<(Vec<Condition>, Warning)>,
}

impl Default for Rules {
    /// Returns the rules of a kind that has none besides those for metadata.
    fn default() -> Self {
        Self {
            is_data: false,
            name: names::dns1123_subdomain,
            generation: Vec::new(),
            first_generation: None,
            status_keeps_metadata: false,
            defaults: Vec::new(),
            prepare: Vec::new(),
            create_checks: Tree::default(),
            checks: Tree::default(),
            changes: Vec::new(),
            status_checks: Tree::default(),
            status_changes: Vec::new(),
            columns: vec![Column::names()],
            cells: vec![Cell::name()],
            fields: Vec::new(),
            warnings: Tree::default(),
        }
    }
}

/// A default for the fields at a path.
#[derive(Clone, Debug)]
struct FieldDefault {
    path: Vec<Step>,
    when: Vec<Condition>,
    with: With,
}

#[derive(Clone, Debug)]
enum With {
    /// The value for fields that are absent.
    Value(Value),
    /// The value for fields that are absent, empty or zero.
    Nonzero(Value),
    /// A function that completes the value of a field.
    Function(functions::Fill),
}

/// A warning about a field that is present.
#[derive(Clone, Debug)]
enum Warning {
    Message(&'static str),
    Function(functions::Warn),
}

/// A field that selectors can use, besides those of metadata.
#[derive(Clone, Debug)]
struct Label {
    name: String,
    path: String,
    absent: &'static str,
}

impl Label {
    /// Parses `text`, `number` or `flag`, and the name of the field if it differs from its path.
    fn parse(value: &str, path: &[Step]) -> Self {
        let (kind, name) = value.split_once(':').unwrap_or((value, ""));
        let names =
            path.iter().filter_map(|step| if let Step::Field(name) = step { Some(name.as_str()) } else { None });
        let path = names.collect::<Vec<_>>().join(".");
        let absent = match kind {
            "number" => "0",
            "flag" => "false",
            _ => "",
        };
        Self { name: if name.is_empty() { path.clone() } else { name.to_owned() }, path, absent }
    }
}

/// Fields of every kind that selectors can use.
const METADATA_LABELS: [&str; 2] = ["metadata.name", "metadata.namespace"];

/// Returns the rules of a kind. A kind that is not in the table has only the rules for metadata.
pub(super) fn of(resource: &Resource) -> &'static Rules {
    static OTHERS: OnceLock<Rules> = OnceLock::new();
    find(&resource.group, &resource.kind).unwrap_or_else(|| OTHERS.get_or_init(Rules::default))
}

fn table() -> &'static Table {
    static PARSED: OnceLock<Table> = OnceLock::new();
    PARSED.get_or_init(|| Table::parse(TABLE))
}

/// Returns group and kind of all kinds in the table, in the order of the table.
pub(crate) fn kinds() -> Vec<(&'static str, &'static str)> {
    table().kinds().iter().map(|name| name.split_once('/').unwrap_or_default()).collect()
}

/// Returns the rules of a kind that the table has.
pub fn find(group: &str, kind: &str) -> Option<&'static Rules> {
    static KINDS: OnceLock<BTreeMap<&'static str, BTreeMap<&'static str, Rules>>> = OnceLock::new();
    let kinds = KINDS.get_or_init(|| {
        let mut kinds = BTreeMap::<_, BTreeMap<_, _>>::new();
        for name in table().kinds() {
            let (group, kind) = name.split_once('/').unwrap_or_default();
            kinds.entry(group).or_default().insert(kind, Rules::from_rows(&table().rows(name)));
        }
        kinds
    });
    kinds.get(group)?.get(kind)
}

impl Rules {
    /// Prepares a new object for the store: sets defaults, resets the status and validates. The caller has chosen its
    /// name and UID.
    ///
    /// # Errors
    /// 400 if the body is not an object of the kind, 422 with the validation errors. Both are the user's mistakes.
    pub fn prepare_create(&self, resource: &Resource, mut object: Value) -> Result<Value, Status> {
        if let Value::Object(map) = &mut object
            && has_status(resource)
        {
            map.remove("status");
        }
        let mut object = self.read(resource, object)?;
        let mut metadata = metadata_of(&object);
        meta::before_create(&mut metadata);
        metadata.generation = self.first_generation.or(metadata.generation);
        set_metadata(&mut object, &metadata)?;
        for prepare in &self.prepare {
            prepare(&mut object, None);
        }
        let mut errors = Errors::default();
        meta::validate(&metadata_of(&object), resource, self.name, &mut errors);
        for checks in [&self.checks, &self.create_checks] {
            checks.visit(&Place::root(&object), &mut |rule, place| rule.run(place, &mut errors));
        }
        checked(resource, object, errors)
    }

    /// Prepares an update for the store: copies from `stored` the fields that the caller may not change, increases the
    /// generation and validates. `subresource` is the one that the request addresses. A change of `scale` counts as one
    /// of the object itself.
    ///
    /// # Errors
    /// 400 if the body is not an object of the kind, 422 with the validation errors, 500 if `stored` cannot be read.
    pub fn prepare_update(
        &self,
        resource: &Resource,
        new: Value,
        stored: &Value,
        subresource: Option<Subresource>,
    ) -> Result<Value, Status> {
        let mut new = self.read(resource, new)?;
        let old = self.read(resource, stored.clone()).map_err(|status| Status::internal(&status.message))?;
        let before = metadata_of(&old);
        let mut metadata = metadata_of(&new);
        meta::before_update(&mut metadata, &before);
        let is_status = matches!(subresource, Some(Subresource::Status | Subresource::Approval));
        let mut errors = Errors::default();
        if is_status {
            if self.status_keeps_metadata {
                keep_metadata(&mut metadata, &before);
            }
            let mut status = get(&new, "status").clone();
            if subresource == Some(Subresource::Approval) {
                let conditions = get(&status, "conditions").clone();
                status = get(&old, "status").clone();
                status["conditions"] = conditions;
            } else if resource.subresources.contains(&Subresource::Approval) {
                functions::keep_decisions(&mut status, get(&old, "status"), &mut errors);
            }
            new = old.clone();
            new["status"] = status;
        } else if let Value::Object(map) = &mut new
            && has_status(resource)
        {
            map.remove("status");
            map.extend(old.get("status").map(|status| ("status".to_owned(), status.clone())));
        }
        set_metadata(&mut new, &metadata)?;
        if !is_status {
            for prepare in &self.prepare {
                prepare(&mut new, Some(&old));
            }
            if self.generation.iter().any(|path| !same(single(&new, path), single(&old, path))) {
                let next = before.generation.unwrap_or_default() + 1;
                new["metadata"]["generation"] = next.into();
            }
        }
        self.check_update(resource, &new, &old, is_status, &mut errors);
        if !errors.is_empty() {
            let mut inherited = Errors::default();
            self.check_update(resource, &old, &old, is_status, &mut inherited);
            errors = ratchet::new_errors(resource, (&new, errors), (&old, inherited));
        }
        if let Some(path) = template_path(resource).filter(|path| same(at(&new, path), at(&old, path))) {
            set(&mut new, &format!("/{}", path.replace('.', "/")), at(stored, path).clone());
        }
        checked(resource, new, errors)
    }

    fn check_update(&self, resource: &Resource, new: &Value, old: &Value, is_status: bool, errors: &mut Errors) {
        meta::validate_update(&metadata_of(new), &metadata_of(old), resource, self.name, errors);
        let (checks, changes) =
            if is_status { (&self.status_checks, &self.status_changes) } else { (&self.checks, &self.changes) };
        checks.visit(&Place::root(new), &mut |rule, place| rule.run(place, errors));
        let is_invalid = |object: &Value, path: &str| {
            let mut found = Errors::default();
            checks.visit(&Place::root(object), &mut |rule, place| rule.run(place, &mut found));
            found.as_slice().iter().any(|error| ratchet::is_within(error, path))
        };
        for change in changes {
            change.run(new, old, &|path| is_invalid(old, path) && !is_invalid(new, path), errors);
        }
    }

    /// Like [`Rules::prepare_create`], and appends the object to `out`; see [`super::create_document`].
    ///
    /// # Errors
    /// The same as those of [`Rules::prepare_create`].
    pub fn create_document(&self, resource: &Resource, object: &Value, out: &mut Vec<u8>) -> Result<(), Status> {
        let object = self.prepare_create(resource, object.clone())?;
        document::write_value(resource, &object, out);
        Ok(())
    }

    /// Like [`Rules::prepare_update`], and appends the object to `out`; see [`super::update_document`].
    ///
    /// # Errors
    /// The same as those of [`Rules::prepare_update`], and those of the check.
    pub fn update_document(&self, resource: &Resource, update: &Update<'_>, out: &mut Vec<u8>) -> Result<bool, Status> {
        let old = Value::from_json(update.old).map_err(|error| super::unreadable(resource, &error))?;
        (update.check)(&metadata_of(&old))?;
        let mut new = update.new.clone();
        if let Some(Value::Object(metadata)) = new.get_mut("metadata") {
            metadata.remove("managedFields");
        }
        let object = self.prepare_update(resource, new, &old, update.subresource)?;
        document::write_value(resource, &object, out);
        Ok(meta::is_released(&metadata_of(&object)))
    }

    /// Returns the columns of the kind's table. Those of priority 1 are for `-o wide`.
    pub fn columns(&self) -> &[Column] {
        &self.columns
    }

    /// Returns the cells of an object's table row, in the order of [`Rules::columns`].
    pub fn cells(&self, object: &Value, now: Timestamp) -> Vec<Value> {
        self.cells.iter().map(|cell| cell.read(object, now)).collect()
    }

    /// Returns every field of an object that selectors can use, by its label.
    pub fn selectable_fields(&self, object: &Value) -> BTreeMap<&str, String> {
        let metadata = METADATA_LABELS.into_iter().map(|label| (label, fields::at(object, label, "")));
        let own = self.fields.iter().map(|label| (label.name.as_str(), fields::at(object, &label.path, label.absent)));
        metadata.chain(own).collect()
    }

    /// Returns the paths of all values that [`Rules::selectable_fields`] reads, with dots between names.
    pub fn selectable_paths(&self) -> impl Iterator<Item = &str> {
        METADATA_LABELS.into_iter().chain(self.fields.iter().map(|label| label.path.as_str()))
    }

    /// Returns a field of an object, or `None` if the kind does not support it in selectors.
    pub fn field(&self, label: &str, object: &Value) -> Option<String> {
        self.selectable_fields(object).remove(label)
    }

    /// Checks that the kind supports a field in selectors.
    ///
    /// # Errors
    /// The kind does not support it. The message is upstream's.
    pub fn check_field(&self, label: &str) -> Result<(), String> {
        let own = self.fields.iter().map(|known| known.name.as_str());
        check_label(label, METADATA_LABELS.into_iter().chain(own), self.fields.is_empty())
    }

    /// Returns the warnings for an object that a user creates.
    pub fn warnings(&self, object: &Value) -> Vec<String> {
        let mut warnings = Vec::new();
        self.warn(&Place::root(object), &mut warnings);
        warnings
    }

    fn warn(&self, place: &Place<'_>, warnings: &mut Vec<String>) {
        self.warnings.visit(place, &mut |(when, warning), place| match warning {
            _ if place.value.is_null() || !when.iter().all(|condition| condition.holds(place)) => {}
            Warning::Message(message) => warnings.push(format!("{}: {message}", place.path())),
            Warning::Function(warn) => warn(place, warnings),
        });
    }

    /// Adds a column with the source of its cells. A column called `Name` replaces the default name column.
    fn add_column(&mut self, column: Column, cell: Cell) {
        if column.name == Column::names().name {
            self.cells[0] = cell;
        } else {
            self.columns.push(column);
            self.cells.push(cell);
        }
    }

    /// Reads a body as upstream does, and sets defaults.
    pub(super) fn read(&self, resource: &Resource, object: Value) -> Result<Value, Status> {
        if !object.is_object() {
            return Err(schema::cannot_be_handled(resource, "json: the body is no object"));
        }
        let Resource { type_name, .. } = resource;
        let mut object = match schema::decode(schema::find_or_custom(type_name), object) {
            Ok(decoded) => gates::without_gated(resource, Cow::Owned(decoded.value)).into_owned(),
            Err(error) => return Err(schema::cannot_be_handled(resource, &error.to_string())),
        };
        object["apiVersion"] = resource.api_version().into();
        object["kind"] = resource.kind.to_string().into();
        for default in &self.defaults {
            default.set(&mut object);
        }
        Ok(object)
    }
}

impl FieldDefault {
    /// Sets the default wherever it is missing.
    fn set(&self, object: &mut Value) {
        let mut pointers = Vec::new();
        Place::root(object).all(&self.path, &mut |place| {
            let is_due = match &self.with {
                With::Value(_) => place.value.is_null(),
                With::Nonzero(_) => is_empty(place.value) || place.value.as_i64() == Some(0),
                With::Function(_) => !place.value.is_null(),
            };
            if is_due && self.when.iter().all(|condition| condition.holds(place)) {
                pointers.push(place.pointer());
            }
        });
        for pointer in pointers {
            match &self.with {
                With::Value(value) | With::Nonzero(value) => set(object, &pointer, value.clone()),
                With::Function(fill) => object.pointer_mut(&pointer).into_iter().for_each(fill),
            }
        }
    }
}

/// Removes a field from an object.
fn remove(object: &mut Value, name: &str) {
    if let Value::Object(map) = object {
        map.remove(name);
    }
}

/// Returns the value of a single field, or null.
fn single<'a>(object: &'a Value, path: &[Step]) -> &'a Value {
    path.iter().fold(object, |value, step| match step {
        Step::Field(name) => get(value, name),
        Step::Items | Step::Entries => &NULL,
    })
}

/// Sets the value at a JSON pointer, whose last part can be a new field of an object.
fn set(object: &mut Value, pointer: &str, value: Value) {
    let (parent, name) = pointer.rsplit_once('/').unwrap_or_default();
    if let Some(place) = object.pointer_mut(pointer) {
        *place = value;
    } else if let Some(Value::Object(map)) = object.pointer_mut(parent) {
        map.insert(name.replace("~1", "/").replace("~0", "~"), value);
    }
}

fn has_status(resource: &Resource) -> bool {
    resource.subresources.contains(&Subresource::Status)
}

fn metadata_of(object: &Value) -> ObjectMeta {
    ObjectMeta::from_value(get(object, "metadata")).unwrap_or_default()
}

fn set_metadata(object: &mut Value, metadata: &ObjectMeta) -> Result<(), Status> {
    object["metadata"] = serde_json::to_value(metadata).map_err(Status::internal)?;
    Ok(())
}

/// Copies the metadata that an update of `status` cannot change if it is guarded.
fn keep_metadata(new: &mut ObjectMeta, old: &ObjectMeta) {
    let ObjectMeta { labels, annotations, finalizers, owner_references, deletion_timestamp, .. } = old.clone();
    *new = ObjectMeta { labels, annotations, finalizers, owner_references, deletion_timestamp, ..new.clone() };
}

/// Returns the object if there are no errors.
fn checked(resource: &Resource, object: Value, errors: Errors) -> Result<Value, Status> {
    let errors = errors.into_unique();
    let name = fields::at(&object, "metadata.name", "");
    if errors.is_empty() { Ok(object) } else { Err(Status::invalid(resource, &name, &errors)) }
}

/// Parses a part of an object as a type.
fn typed<T: Decode>(value: &Value) -> Option<T> {
    T::from_value(value).ok()
}

/// Returns an object that a function can fill, creating it if it is absent.
fn object_in<'a>(value: &'a mut Value, name: &str) -> &'a mut Map<String, Value> {
    if !value[name].is_object() {
        value[name] = Value::Object(Map::new());
    }
    value[name].as_object_mut().expect("it was just made an object")
}
