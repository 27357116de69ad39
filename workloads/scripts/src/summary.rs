//! The state of a run without its nondeterministic values, and the differences between two such states.

use crate::Model;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

/// A pseudo-field that every object has. Its value is the step that created the object.
pub(crate) const EXISTS: &str = "exists";

/// All objects of a run, the responses and creations in its current step, and facts about its nodes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// The number of the step.
    pub step: usize,
    /// Lines of `FIELD\tVALUE` for each object. Objects with generated names share a title, such as `Pod/web-*`.
    pub objects: BTreeMap<String, Vec<Arc<str>>>,
}

/// A field whose values differ from the expected ones.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Difference {
    /// The number of the step.
    pub step: usize,
    /// A title such as `Pod/web-*`, or `Response`, `Created` or `Event`.
    pub object: String,
    /// A path such as `status.conditions[Ready].status`.
    pub field: String,
    /// The expected values, or `nothing`.
    pub expected: String,
    /// The values in the run under test, or `nothing`.
    pub found: String,
}

impl Summary {
    /// Adds a fact.
    pub fn add(&mut self, object: &str, field: &str, value: &str) {
        self.insert(object, format!("{field}\t{value}").into());
    }

    pub(crate) fn insert(&mut self, object: &str, facts: Arc<str>) {
        let all = self.objects.entry(object.to_owned()).or_default();
        all.insert(all.partition_point(|it| *it < facts), facts);
    }

    /// Returns how `found` differs from this summary, except for the differences that are accepted for `model`.
    pub fn differences(&self, found: &Summary, model: Model<'_>) -> Vec<Difference> {
        let mut differences = Vec::new();
        let titles: BTreeSet<_> = self.objects.keys().chain(found.objects.keys()).collect();
        for title in titles.into_iter().filter(|title| self.objects.get(*title) != found.objects.get(*title)) {
            let mut fields: BTreeMap<&str, [Vec<&str>; 2]> = BTreeMap::new();
            for (side, summary) in [self, found].into_iter().enumerate() {
                let lines = summary.objects.get(title).into_iter().flatten().flat_map(|facts| facts.lines());
                for (field, value) in lines.filter_map(|line| line.split_once('\t')) {
                    fields.entry(field).or_default()[side].push(value);
                }
            }
            // A missing object counts as one difference, not as one per field.
            if fields.get(EXISTS).is_some_and(|[left, right]| left.len() != right.len()) {
                fields.retain(|field, _| *field == EXISTS);
            }
            for (field, mut values) in fields {
                values.iter_mut().for_each(|side| side.sort_unstable());
                if values[0] != values[1] {
                    let (step, object, field) = (found.step, title.clone(), field.to_owned());
                    let [expected, found] =
                        values.map(|it| if it.is_empty() { "nothing".into() } else { it.join(" + ") });
                    differences.push(Difference { step, object, field, expected, found });
                }
            }
        }
        differences.retain(|difference| !model.excuses(difference, self));
        differences
    }
}

impl Difference {
    /// Returns the kind and the field, without names.
    pub fn subject(&self) -> String {
        subject(self.object.split('/').next().unwrap_or_default(), &self.field)
    }
}

/// Returns the key by which differences are grouped: the kind and the field, without object names and list items.
pub fn subject(kind: &str, field: &str) -> String {
    // The fields of responses and creations end in the name of an object.
    let field = if matches!(kind, "Response" | "Created") { field.split('/').next().unwrap_or(field) } else { field };
    let parts = field.split('[').map(|part| part.split_once(']').map_or(part, |(_, after)| after));
    format!("{kind} {}", parts.collect::<String>().trim_start_matches('.'))
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { step, object, field, expected, found } = self;
        write!(f, "step {step}: {object} {field}: expected {expected}, found {found}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_subject_has_no_names() {
        assert_eq!(subject("Pod", "status.containerStatuses[main].ready"), "Pod status.containerStatuses.ready");
        assert_eq!(subject("Node", ".spec.taints[0]"), "Node spec.taints");
        assert_eq!(subject("Response", "patch Pod/web-*:1"), "Response patch Pod");
    }
}
