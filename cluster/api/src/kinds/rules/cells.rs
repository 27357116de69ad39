//! Cells of tables, read from plain objects.

use super::super::meta::selector_text;
use super::walk::{Place, Step, at, is_empty, items, plain};
use super::{shows, single, typed};
use crate::Timestamp;
use crate::table::{age, human_duration};
use serde_json::Value;

/// The source of a column's cells.
#[derive(Clone, Debug)]
pub(super) struct Cell {
    path: Vec<Step>,
    show: Show,
    /// The cell for absent values.
    absent: Value,
}

/// How a value is formatted as a cell.
#[derive(Clone, Copy, Debug)]
enum Show {
    /// The value itself. Several are joined with commas.
    Plain,
    /// The number of items.
    Count,
    /// The time elapsed since a timestamp.
    Age,
    /// The time that a Job took, or has taken so far.
    JobDuration,
    /// A label selector.
    Selector,
    Text(shows::Text),
}

impl Cell {
    /// Returns the source of the column of names.
    pub fn name() -> Self {
        Self { path: super::walk::steps("metadata.name"), show: Show::Plain, absent: "".into() }
    }

    /// Creates the source of cells from a path and the name of a function, which can be empty.
    ///
    /// # Errors
    /// The function is unknown.
    pub fn parse(path: &[Step], function: &str, absent: Value) -> Result<Self, String> {
        let show = match function {
            "" => Show::Plain,
            "count" => Show::Count,
            "age" => Show::Age,
            "job-duration" => Show::JobDuration,
            "selector" => Show::Selector,
            name => Show::Text(shows::text(name).ok_or_else(|| format!("{name} is unknown"))?),
        };
        Ok(Self { path: path.to_vec(), show, absent })
    }

    /// Returns the cell of an object.
    pub fn read(&self, object: &Value, now: Timestamp) -> Value {
        let mut several = Vec::new();
        if self.path.iter().any(|step| !matches!(step, Step::Field(_))) {
            Place::root(object).all(&self.path, &mut |place| several.push(plain(place.value).into_owned()));
        }
        if !several.is_empty() {
            return several.join(",").into();
        }
        let value = single(object, &self.path);
        if value.is_null() && (!is_empty(&self.absent) || matches!(self.show, Show::Plain)) {
            return self.absent.clone();
        }
        match self.show {
            Show::Plain => value.clone(),
            Show::Count => items(value).len().into(),
            Show::Age => age(time(value), now).into(),
            Show::JobDuration => job_duration(value, now).into(),
            Show::Selector => selector_text(typed(value).as_ref()).into(),
            Show::Text(text) => text(value).into(),
        }
    }
}

fn time(value: &Value) -> Option<Timestamp> {
    value.as_str()?.parse().ok()
}

/// Returns a number, or 0 if the value is not a number.
pub(super) fn number(value: &Value) -> i64 {
    value.as_i64().unwrap_or_default()
}

fn job_duration(job: &Value, now: Timestamp) -> String {
    let Some(start) = time(at(job, "status.startTime")) else { return String::new() };
    human_duration(time(at(job, "status.completionTime")).unwrap_or(now).duration_since(start))
}
