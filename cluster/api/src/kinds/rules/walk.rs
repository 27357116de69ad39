//! Traversal from an object to the values that a rule applies to, and the conditions under which it applies.

use crate::field::Path;
use serde_json::Value;
use std::borrow::Cow;

/// The value of fields that are absent.
pub(super) static NULL: Value = Value::Null;

/// A path step from a value to its children.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// A field of an object.
    Field(String),
    /// All items of a list.
    Items,
    /// All values of a map.
    Entries,
}

/// Parses a path such as `spec.rules[].host`. The path `.` is that of the object itself.
pub(super) fn steps(path: &str) -> Vec<Step> {
    let mut steps = Vec::new();
    for part in path.split('.').filter(|part| !part.is_empty()) {
        let name = part.trim_end_matches(['[', ']', '{', '}']);
        if !name.is_empty() {
            steps.push(Step::Field(name.to_owned()));
        }
        let marks = &part[name.len()..];
        steps.extend((0..marks.matches("[]").count()).map(|_| Step::Items));
        steps.extend((0..marks.matches("{}").count()).map(|_| Step::Entries));
    }
    steps
}

/// A location in an object: a value with its ancestors.
pub(super) struct Place<'a> {
    /// The value, which is null if the field is absent.
    pub value: &'a Value,
    path: Option<Path<'a>>,
    parent: Option<&'a Place<'a>>,
}

impl<'a> Place<'a> {
    /// Returns the place of a whole object.
    pub fn root(object: &'a Value) -> Self {
        Self { value: object, path: None, parent: None }
    }

    /// Returns the place of a value whose ancestors are unknown.
    pub fn at(value: &'a Value, path: Path<'a>) -> Self {
        Self { value, path: Some(path), parent: None }
    }

    /// Returns the path for messages. Only the object itself has none.
    pub fn path(&self) -> Path<'_> {
        self.path.unwrap_or(Path::Root(""))
    }

    /// Returns the place of a field.
    pub fn field<'b>(&'b self, name: &'b str) -> Place<'b> {
        let path = self.path.as_ref().map_or(Path::Root(name), |path| path.child(name));
        Place { value: get(self.value, name), path: Some(path), parent: Some(self) }
    }

    /// Returns the ancestor that is `levels` levels up.
    fn above(&self, levels: usize) -> &Value {
        let mut place = self;
        for _ in 0..levels {
            place = place.parent.unwrap_or(place);
        }
        place.value
    }

    /// Returns a field of the closest ancestor that has it, or null.
    pub fn around(&self, name: &str) -> &Value {
        let mut parents = std::iter::successors(self.parent, |place| place.parent);
        parents.find_map(|place| place.value.get(name)).unwrap_or(&NULL)
    }

    /// Returns the root object.
    pub fn object(&self) -> &Value {
        self.parent.map_or(self.value, Place::object)
    }

    /// Calls the function for each place that a step leads to.
    fn each(&self, step: &Step, visit: &mut dyn FnMut(&Place<'_>)) {
        match (step, self.value) {
            (Step::Field(name), Value::Object(_)) => visit(&self.field(name)),
            (Step::Items, Value::Array(items)) => {
                let path = self.path();
                for (i, value) in items.iter().enumerate() {
                    visit(&Place { value, path: Some(path.index(i)), parent: Some(self) });
                }
            }
            (Step::Entries, Value::Object(entries)) => {
                let path = self.path();
                for (key, value) in entries {
                    visit(&Place { value, path: Some(path.key(key)), parent: Some(self) });
                }
            }
            (Step::Field(_) | Step::Items | Step::Entries, _) => {}
        }
    }

    /// Calls the function for each place that steps lead to. The last one can be that of an absent field.
    pub fn all(&self, steps: &[Step], visit: &mut dyn FnMut(&Place<'_>)) {
        match steps.split_first() {
            None => visit(self),
            Some((step, rest)) => self.each(step, &mut |place| place.all(rest, visit)),
        }
    }

    /// Returns the place as a JSON pointer.
    pub fn pointer(&self) -> String {
        let mut pointer = String::new();
        if let Some(path) = &self.path {
            write_pointer(path, &mut pointer);
        }
        pointer
    }
}

fn write_pointer(path: &Path<'_>, pointer: &mut String) {
    let part = match path {
        Path::Root(name) => (*name).to_owned(),
        Path::Child(parent, name) | Path::Dotted(parent, name) | Path::Key(parent, name) => {
            write_pointer(parent, pointer);
            name.replace('~', "~0").replace('/', "~1")
        }
        Path::Index(parent, index) => {
            write_pointer(parent, pointer);
            index.to_string()
        }
    };
    pointer.push('/');
    pointer.push_str(&part);
}

/// Returns a field of a value, or null.
pub(super) fn get<'a>(value: &'a Value, name: &str) -> &'a Value {
    value.get(name).unwrap_or(&NULL)
}

/// Returns the value at a dotted path, or null.
pub(in crate::kinds) fn at<'a>(value: &'a Value, path: &str) -> &'a Value {
    path.split('.').fold(value, get)
}

/// Returns a string unchanged, and other scalars in JSON notation. Absent values and empty lists are empty.
pub(in crate::kinds) fn plain(value: &Value) -> Cow<'_, str> {
    match value {
        Value::Null => "".into(),
        Value::String(text) => text.into(),
        Value::Array(items) if items.is_empty() => "".into(),
        Value::Bool(_) | Value::Number(_) | Value::Array(_) | Value::Object(_) => value.to_string().into(),
    }
}

/// Returns whether a field counts as missing: absent, or an empty string or list.
pub(super) fn is_empty(value: &Value) -> bool {
    plain(value).is_empty()
}

/// Returns the items of a list, or none if the value is not a list.
pub(in crate::kinds) fn items(value: &Value) -> &[Value] {
    value.as_array().map(Vec::as_slice).unwrap_or_default()
}

/// Returns whether two values are equal, treating absent values and empty lists as the same.
pub(super) fn same(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::Object(a), Value::Object(b)) => {
            let all_in = |a: &serde_json::Map<String, Value>, b: &serde_json::Map<String, Value>| {
                a.iter().all(|(name, value)| same(value, b.get(name).unwrap_or(&NULL)))
            };
            all_in(a, b) && b.iter().all(|(name, value)| a.contains_key(name) || same(&NULL, value))
        }
        (Value::Array(a), Value::Array(b)) => a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same(a, b)),
        (Value::Null, Value::Array(items)) | (Value::Array(items), Value::Null) => items.is_empty(),
        (a, b) => a == b,
    }
}

/// Another field that a rule refers to. Where both paths share a list, they refer to the same item.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Reference {
    levels: usize,
    names: Vec<String>,
}

impl Reference {
    /// Creates a reference from the values at `from` to the field at `to`.
    ///
    /// # Errors
    /// The field is in a list or map that the values are not in, so there is no single one.
    pub fn new(from: &[Step], to: &[Step]) -> Result<Self, String> {
        let shared = from.iter().zip(to).take_while(|(a, b)| a == b).count();
        let names = to[shared..].iter().map(|step| match step {
            Step::Field(name) => Ok(name.clone()),
            Step::Items | Step::Entries => Err(format!("{to:?} is not a single field")),
        });
        Ok(Self { levels: from.len() - shared, names: names.collect::<Result<_, _>>()? })
    }

    /// Returns the value of the field.
    pub fn read<'a>(&self, place: &'a Place<'_>) -> &'a Value {
        self.names.iter().fold(place.above(self.levels), |value, name| get(value, name))
    }
}

/// A condition on a field.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Condition {
    pub field: Reference,
    pub test: Test,
}

/// The requirement of a condition for a field.
#[derive(Clone, Debug, PartialEq)]
pub(super) enum Test {
    /// The field has one of these values; an absent field reads as empty.
    Any(Vec<String>),
    /// The field has none of these values.
    None(Vec<String>),
    /// The field is a number greater than this one.
    Above(i64),
}

impl Condition {
    /// Returns whether the condition holds at a place.
    pub fn holds(&self, place: &Place<'_>) -> bool {
        let value = self.field.read(place);
        match &self.test {
            Test::Any(values) => values.iter().any(|known| *known == plain(value)),
            Test::None(values) => values.iter().all(|known| *known != plain(value)),
            Test::Above(limit) => value.as_i64().is_some_and(|number| number > *limit),
        }
    }
}

/// Rules, indexed by the paths that they apply to. They run in insertion order, except that all rules for one item run
/// before those for the next.
#[derive(Clone, Debug)]
pub(super) struct Tree<T> {
    branches: Vec<Branch<T>>,
}

#[derive(Clone, Debug)]
enum Branch<T> {
    Here(T),
    In(Step, Tree<T>),
}

impl<T> Default for Tree<T> {
    fn default() -> Self {
        Self { branches: Vec::new() }
    }
}

impl<T> Tree<T> {
    /// Adds a rule for the values at a path.
    pub fn add(&mut self, path: &[Step], rule: T) {
        let Some((step, rest)) = path.split_first() else {
            self.branches.push(Branch::Here(rule));
            return;
        };
        if let Some(Branch::In(last, tree)) = self.branches.last_mut()
            && last == step
        {
            return tree.add(rest, rule);
        }
        let mut tree = Tree::default();
        tree.add(rest, rule);
        self.branches.push(Branch::In(step.clone(), tree));
    }

    /// Calls the function for every rule at each of its places.
    pub fn visit(&self, place: &Place<'_>, run: &mut dyn FnMut(&T, &Place<'_>)) {
        for branch in &self.branches {
            match branch {
                Branch::Here(rule) => run(rule, place),
                Branch::In(step, tree) => place.each(step, &mut |place| tree.visit(place, run)),
            }
        }
    }
}
