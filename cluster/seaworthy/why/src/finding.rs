//! The tree of an answer, in which equal objects are grouped.

use crate::view::or_empty;
use api::{Object, ObjectExt, ObjectMeta, Resource};
use serde::Serialize;
use std::collections::BTreeMap;

/// Findings directly below another. More would push the first cause off the screen.
const MAX_CHILDREN: usize = 5;
/// Findings in a tree: with their next steps, about two screens.
const MAX_FINDINGS: usize = 30;

/// A statement, and those that explain it.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Finding {
    #[serde(rename = "type")]
    pub role: Role,
    /// The subject of `text`. Without one, `text` is a whole clause about the object above.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub object: Option<Subject>,
    /// Number of further objects with the same findings.
    pub similar: usize,
    pub text: String,
    /// The last lines of a container's log.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub log: Vec<String>,
    /// The path of that log. It is read only if this finding is shown.
    #[serde(skip)]
    pub log_path: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub next: Option<String>,
    pub children: Vec<Finding>,
    /// Number of children that were left out.
    pub omitted: usize,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Role {
    Healthy,
    /// A state that is not the wanted one. Its children may explain it.
    #[default]
    Waiting,
    Cause,
    /// A fact that may matter, but that the objects do not prove to be a cause.
    Note,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub(crate) struct Subject {
    pub kind: String,
    /// The plural with the group, as kubectl takes it.
    pub resource: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    pub name: String,
}

impl Subject {
    pub(crate) fn named(resource: &Resource, namespace: &str, name: &str) -> Self {
        let kind = resource.kind.to_string();
        Self { kind, resource: resource.qualified(), namespace: namespace.to_owned(), name: name.to_owned() }
    }

    pub(crate) fn new(resource: &Resource, metadata: &ObjectMeta) -> Self {
        Self::named(resource, or_empty(&metadata.namespace), or_empty(&metadata.name))
    }

    pub(crate) fn of<T: Object>(object: &T) -> Self {
        Self::new(T::resource(), object.metadata())
    }

    /// Returns a command line for the object, in backticks. The names of some kinds may have a shell's operators.
    pub(crate) fn command(&self, start: &str) -> String {
        let is_plain = self.name.chars().all(|it| it.is_ascii_alphanumeric() || ".-:_".contains(it));
        let name = if is_plain { self.name.clone() } else { format!("'{}'", self.name.replace('\'', r"'\''")) };
        let flag = if self.namespace.is_empty() { "" } else { " -n " };
        format!("`{start} {}/{name}{flag}{}`", self.resource, self.namespace)
    }

    pub(crate) fn why(&self) -> String {
        format!("run {}", self.command("seaworthy why"))
    }
}

impl Finding {
    pub(crate) fn healthy(text: impl Into<String>) -> Self {
        Self { role: Role::Healthy, ..Self::waiting(text) }
    }

    pub(crate) fn waiting(text: impl Into<String>) -> Self {
        Self { text: text.into().trim_end_matches(['.', ':', ' ', '\n']).to_owned(), ..Self::default() }
    }

    pub(crate) fn cause(text: impl Into<String>, next: impl Into<String>) -> Self {
        Self { role: Role::Cause, ..Self::waiting(text).next(next) }
    }

    pub(crate) fn note(text: impl Into<String>) -> Self {
        Self { role: Role::Note, ..Self::waiting(text) }
    }

    /// Returns one of two states, depending on whether any of the children is a problem.
    pub(crate) fn judged(children: Vec<Self>, healthy: impl Into<String>, waiting: impl Into<String>) -> Self {
        let has_problem = children.iter().any(Self::is_problem);
        if has_problem { Self::waiting(waiting) } else { Self::healthy(healthy) }.with(children)
    }

    pub(crate) fn next(self, next: impl Into<String>) -> Self {
        Self { next: Some(next.into()), ..self }
    }

    pub(crate) fn about(self, subject: Subject) -> Self {
        Self { object: Some(subject), ..self }
    }

    /// Adds children, except healthy ones with nothing to note.
    pub(crate) fn with(mut self, children: impl IntoIterator<Item = Self>) -> Self {
        self.children.extend(children.into_iter().filter(|it| it.role != Role::Healthy || !it.children.is_empty()));
        self
    }

    pub(crate) fn is_problem(&self) -> bool {
        matches!(self.role, Role::Waiting | Role::Cause)
    }

    /// Returns whether it leads to a cause. What lies below a note or a healthy object explains nothing above it.
    pub(crate) fn has_cause(&self) -> bool {
        self.role == Role::Cause || (self.role == Role::Waiting && self.children.iter().any(Self::has_cause))
    }

    /// Groups equal objects and cuts the tree to size. Paths to causes come first, so that one always remains.
    pub(crate) fn bounded(mut self) -> Self {
        self.group();
        self.cut(&mut 1);
        self
    }

    fn group(&mut self) {
        let mut groups = BTreeMap::<String, usize>::new();
        for mut child in std::mem::take(&mut self.children) {
            child.group();
            let pattern = child.pattern(child.object.as_ref().map_or("", |it| &it.name));
            let index = *groups.entry(pattern).or_insert(self.children.len());
            match self.children.get_mut(index) {
                Some(first) if first.object == child.object => {}
                Some(first) => first.similar += 1 + child.similar,
                None => self.children.push(child),
            }
        }
        self.children.sort_by_key(|it| (!it.has_cause(), !it.is_problem()));
    }

    /// Returns all statements of the tree, without the name of the object that they are about.
    fn pattern(&self, name: &str) -> String {
        let object = self.object.as_ref().map(|it| format!("{} {}", it.resource, it.name.trim_end_matches(name)));
        let words = self.text.split(|it: char| !it.is_alphanumeric() && !"-.".contains(it));
        let words: Vec<&str> = words.filter(|word| *word != name).collect();
        let below: String = self.children.iter().map(|it| it.pattern(name)).collect();
        format!("{} {}({below})", object.unwrap_or_default(), words.join(" "))
    }

    fn cut(&mut self, shown: &mut usize) {
        for (index, mut child) in std::mem::take(&mut self.children).into_iter().enumerate() {
            if index == 0 || (index < MAX_CHILDREN && *shown < MAX_FINDINGS) {
                *shown += 1;
                child.cut(shown);
                self.children.push(child);
            } else {
                self.omitted += 1 + child.similar;
            }
        }
    }
}
