//! Parses the table of rules. `facts/README.md` describes its columns.

use super::cells::Cell;
use super::checks::{self, Bound, Check, Rule};
use super::walk::{Condition, Reference, Step, Test, steps};
use super::{Change, ChangeRule, FieldDefault, Label, Rules, Warning, With, functions};
use crate::table::Column;
use serde_json::Value;
use std::collections::BTreeMap;

/// The names of the table's columns in order.
const COLUMNS: [&str; 5] = ["path", "rule", "value", "when", "message"];

/// A row of the table, with paths from the object itself.
#[derive(Clone, Debug)]
pub(super) struct Row {
    pub path: Vec<Step>,
    pub rule: &'static str,
    pub value: &'static str,
    /// The conditions, each with the path of a field and the test for it.
    pub when: Vec<(Vec<Step>, Test)>,
    /// The text of the conditions, which columns use for another purpose.
    pub absent: &'static str,
    pub message: &'static str,
    /// The path of the part that the row is from.
    pub base: Vec<Step>,
}

type Cells = [&'static str; 5];

/// The rows of the table by the kinds and parts that they belong to.
pub(super) struct Table {
    sections: BTreeMap<&'static str, Vec<Cells>>,
    kinds: Vec<&'static str>,
    typed_parts: Vec<(&'static str, &'static str)>,
}

impl Table {
    /// Parses the table. Panics if it is malformed, which is a mistake in the table.
    pub fn parse(text: &'static str) -> Self {
        let mut lines = text.lines();
        assert_eq!(cells(lines.next().unwrap_or_default()), COLUMNS, "columns of rules.tsv");
        let (mut sections, mut kinds) = (BTreeMap::<_, Vec<Cells>>::new(), Vec::new());
        let (mut name, mut typed_parts) = ("", Vec::new());
        for line in lines {
            let row = cells(line);
            match row[1] {
                "kind" | "part" => {
                    name = row[0];
                    assert!(sections.insert(name, Vec::new()).is_none(), "{name} is in rules.tsv twice");
                    if row[1] == "kind" {
                        kinds.push(name);
                    } else if !row[2].is_empty() {
                        typed_parts.push((name, row[2]));
                    }
                }
                _ => sections.entry(name).or_default().push(row),
            }
        }
        Self { sections, kinds, typed_parts }
    }

    /// Returns the names of all kinds, such as `apps/StatefulSet`. Those of the core group begin with the slash.
    pub fn kinds(&self) -> &[&'static str] {
        &self.kinds
    }

    /// Returns the names of the parts that code uses, each with its type.
    pub fn typed_parts(&self) -> &[(&'static str, &'static str)] {
        &self.typed_parts
    }

    /// Returns the rows of a kind, with those of the parts that it includes.
    pub fn rows(&self, name: &str) -> Vec<Row> {
        let mut rows = Vec::new();
        self.expand(name, &[], &[], &mut rows);
        rows
    }

    /// Adds the rows of a section, whose paths begin at `base` and which need the conditions in `given`.
    fn expand(&self, name: &str, base: &[Step], given: &[(Vec<Step>, Test)], rows: &mut Vec<Row>) {
        let section = self.sections.get(name).unwrap_or_else(|| panic!("{name} is not in rules.tsv"));
        for &[path, rule, value, absent, message] in section {
            let path = [base, &steps(path)].concat();
            let own = if is_cell(rule) { "" } else { absent };
            let own = own.split(' ').filter_map(test).map(|(field, test)| ([base, &steps(field)].concat(), test));
            let when: Vec<_> = given.iter().cloned().chain(own).collect();
            if rule == "include" {
                self.expand(value, &path, &when, rows);
                continue;
            }
            rows.push(Row { path, rule, value, when, absent, message, base: base.to_vec() });
        }
    }
}

fn cells(line: &'static str) -> Cells {
    let cells: Vec<&str> = line.split('\t').map(|cell| if cell == "-" { "" } else { cell }).collect();
    cells.try_into().unwrap_or_else(|_| panic!("a row of rules.tsv has 5 cells: {line}"))
}

fn is_cell(rule: &str) -> bool {
    matches!(rule, "column" | "wide")
}

/// Parses a condition: `a`, `!a`, `a=b|c`, `a!=b|c` or `a>1`.
fn test(text: &'static str) -> Option<(&'static str, Test)> {
    let values = |text: &str| text.split('|').map(str::to_owned).collect();
    let absent = vec![String::new()];
    Some(if text.is_empty() {
        return None;
    } else if let Some((field, text)) = text.split_once("!=") {
        (field, Test::None(values(text)))
    } else if let Some((field, text)) = text.split_once('=') {
        (field, Test::Any(values(text)))
    } else if let Some((field, limit)) = text.split_once('>') {
        (field, Test::Above(limit.parse().unwrap_or_else(|_| panic!("{text} has no number"))))
    } else if let Some(field) = text.strip_prefix('!') {
        (field, Test::Any(absent))
    } else {
        (text, Test::None(absent))
    })
}

impl Rules {
    /// Creates the rules of a kind from its rows. Panics if one is malformed, which is a mistake in the table.
    pub(super) fn from_rows(rows: &[Row]) -> Self {
        let mut rules = Self::default();
        for row in rows {
            rules.add(row).unwrap_or_else(|why| panic!("{why} in rules.tsv: {row:?}"));
        }
        rules
    }

    fn add(&mut self, row: &Row) -> Result<(), String> {
        let unknown = || unknown(row);
        let when = conditions(row)?;
        let is_status = row.path.first() == Some(&Step::Field("status".to_owned()));
        match row.rule {
            "data" => self.is_data = true,
            "name" => self.name = checks::format(row.value).ok_or_else(unknown)?,
            "generation" => {
                self.generation.push(row.path.clone());
                self.first_generation = (row.value != "updates").then_some(1);
            }
            "keeps-metadata" => self.status_keeps_metadata = true,
            "default" | "nonzero" => {
                let value = serde_json::from_str(row.value).map_err(|error| error.to_string())?;
                let with = if row.rule == "default" { With::Value(value) } else { With::Nonzero(value) };
                self.defaults.push(FieldDefault { path: row.path.clone(), when, with });
            }
            "fill" => {
                let with = With::Function(functions::fill(row.value).ok_or_else(unknown)?);
                self.defaults.push(FieldDefault { path: row.path.clone(), when, with });
            }
            "prepare" => self.prepare.push(functions::prepare(row.value).ok_or_else(unknown)?),
            "warn" if row.value.is_empty() => self.warnings.add(&row.path, (when, Warning::Message(row.message))),
            "warn" => {
                let function = functions::warn(row.value).ok_or_else(unknown)?;
                self.warnings.add(&row.path, (when, Warning::Function(function)));
            }
            "immutable" | "fixed" | "compare" => {
                let change = Change { path: row.path.clone(), how: change_rule(row)?, message: row.message.to_owned() };
                if is_status { &mut self.status_changes } else { &mut self.changes }.push(change);
            }
            "field" => self.fields.push(Label::parse(row.value, &row.path)),
            "age" => self.add_column(super::super::AGE, Cell::parse(&row.path, "age", Value::Null)?),
            "column" | "wide" => {
                let (column, cell) = column(row)?;
                self.add_column(column, cell);
            }
            _ => {
                let check = check(row)?;
                let rule = Rule { check, when, message: row.message.to_owned() };
                let checks = match (row.rule, is_status) {
                    ("check-new", _) => &mut self.create_checks,
                    (_, true) => &mut self.status_checks,
                    (_, false) => &mut self.checks,
                };
                checks.add(&row.path, rule);
            }
        }
        Ok(())
    }
}

/// Returns the change rule of a row.
fn change_rule(row: &Row) -> Result<ChangeRule, String> {
    Ok(match row.rule {
        "immutable" => ChangeRule::Immutable,
        "fixed" => ChangeRule::Fixed(row.value.split('|').map(str::to_owned).collect()),
        _ => ChangeRule::Function(functions::compare(row.value).ok_or_else(|| unknown(row))?),
    })
}

/// Returns the column of a row with the source of its cells.
fn column(row: &Row) -> Result<(Column, Cell), String> {
    let mut parts = row.value.split(':');
    let (name, kind) = (parts.next().unwrap_or_default(), parts.next().unwrap_or("string"));
    let create = if row.rule == "wide" { Column::wide } else { Column::new };
    let absent = match kind {
        "integer" => 0.into(),
        "boolean" => (row.absent == "true").into(),
        _ => row.absent.into(),
    };
    Ok((create(name, kind, row.message), Cell::parse(&row.path, parts.next().unwrap_or_default(), absent)?))
}

fn unknown(row: &Row) -> String {
    format!("{:?} is unknown", row.value)
}

fn conditions(row: &Row) -> Result<Vec<Condition>, String> {
    let condition = |(field, test): &(Vec<Step>, Test)| {
        Ok(Condition { field: Reference::new(&row.path, field)?, test: test.clone() })
    };
    row.when.iter().map(condition).collect()
}

fn check(row: &Row) -> Result<Check, String> {
    let number = || row.value.parse().map_err(|_| format!("{:?} is no number", row.value));
    let field = || Reference::new(&row.path, &[&row.base[..], &steps(row.value)].concat());
    let bound = || match row.value.parse() {
        Ok(number) => Ok(Bound::Number(number)),
        Err(_) => field().map(Bound::Field),
    };
    Ok(match row.rule {
        "required" => Check::Required,
        "missing" => Check::Missing,
        "forbidden" => Check::Forbidden,
        "invalid" => Check::Invalid(row.value.to_owned()),
        "min" => Check::AtLeast(bound()?),
        "max-count" => Check::AtMost(Bound::Count(field()?)),
        "max" => Check::AtMost(bound()?),
        "range" => {
            let limits =
                row.value.split_once("..").and_then(|(low, high)| Some((low.parse().ok()?, high.parse().ok()?)));
            let (low, high) = limits.ok_or_else(|| format!("{:?} is no range", row.value))?;
            Check::Between(low, high)
        }
        "one-of" => Check::OneOf(row.value.split('|').map(str::to_owned).collect()),
        "format" => Check::Format(checks::format(row.value).ok_or_else(|| unknown(row))?),
        "bytes" => Check::Bytes(number()?),
        "items" => Check::Items(number()?),
        "exactly-one" => Check::ExactlyOne(row.value.split('|').collect()),
        "alone" => Check::Alone(row.value.to_owned()),
        "unique" => Check::Unique(row.value.to_owned()),
        "check" | "check-new" => Check::Function(functions::check(row.value).ok_or_else(|| unknown(row))?),
        other => return Err(format!("rule {other:?} is unknown")),
    })
}
