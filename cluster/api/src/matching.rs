//! Matches pods with nodes and with each other: label selectors, node selectors and tolerations. Selectors are compiled
//! once, so that a pass over a thousand nodes only has to compare.

use crate::core::v1::{NodeSelector, NodeSelectorRequirement, NodeSelectorTerm, PodSpec, Taint, Toleration};
use crate::meta::v1::LabelSelector;
use std::collections::BTreeMap;

/// Labels of an object.
pub type Labels = BTreeMap<String, String>;

/// A condition on a set of labels, or on the name of a node.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Requirement {
    key: String,
    test: Test,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Test {
    In(Vec<String>),
    NotIn(Vec<String>),
    Exists,
    DoesNotExist,
    Above(i64),
    Below(i64),
}

impl Requirement {
    /// Requires that the label `key` has this value.
    pub fn equals(key: &str, value: &str) -> Self {
        Self { key: key.to_owned(), test: Test::In(vec![value.to_owned()]) }
    }

    /// Requires that the label `key` is missing or has another value.
    pub fn differs(key: &str, value: &str) -> Self {
        Self { key: key.to_owned(), test: Test::NotIn(vec![value.to_owned()]) }
    }

    /// Parses a requirement. Returns `None` for an unknown operator or a bound that is not a number. A selector with
    /// such an invalid requirement matches nothing.
    fn parse(key: &str, operator: &str, values: Option<&Vec<String>>) -> Option<Self> {
        let values = values.cloned().unwrap_or_default();
        let bound = |values: &[String]| if let [only] = values { only.parse::<i64>().ok() } else { None };
        let test = match operator {
            "In" => Test::In(values),
            "NotIn" => Test::NotIn(values),
            "Exists" => Test::Exists,
            "DoesNotExist" => Test::DoesNotExist,
            "Gt" => Test::Above(bound(&values)?),
            "Lt" => Test::Below(bound(&values)?),
            _ => return None,
        };
        Some(Self { key: key.to_owned(), test })
    }

    fn matches(&self, labels: &Labels) -> bool {
        self.accepts(labels.get(&self.key).map(String::as_str))
    }

    fn accepts(&self, value: Option<&str>) -> bool {
        let number = || value.and_then(|value| value.parse::<i64>().ok());
        match &self.test {
            Test::In(values) => value.is_some_and(|value| values.iter().any(|it| it == value)),
            Test::NotIn(values) => value.is_none_or(|value| values.iter().all(|it| it != value)),
            Test::Exists => value.is_some(),
            Test::DoesNotExist => value.is_none(),
            Test::Above(bound) => number().is_some_and(|number| number > *bound),
            Test::Below(bound) => number().is_some_and(|number| number < *bound),
        }
    }
}

/// A label selector.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Selector {
    /// Matches nothing: there is no selector, or it is malformed.
    Nothing,
    /// Matches if all requirements hold; without requirements, matches everything.
    All(Vec<Requirement>),
}

impl Selector {
    /// Compiles a selector. `None` matches nothing, an empty selector matches everything.
    pub fn new(selector: Option<&LabelSelector>) -> Self {
        let Some(selector) = selector else { return Self::Nothing };
        let equal = selector.match_labels.iter().flatten().map(|(key, value)| Some(Requirement::equals(key, value)));
        let other = selector.match_expressions.iter().flatten();
        let other = other.map(|it| match it.operator.as_str() {
            "Gt" | "Lt" => None,
            operator => Requirement::parse(&it.key, operator, it.values.as_ref()),
        });
        equal.chain(other).collect::<Option<Vec<_>>>().map_or(Self::Nothing, Self::All)
    }

    /// Adds a requirement.
    pub fn and(&mut self, requirement: Requirement) {
        match self {
            Self::Nothing => {}
            Self::All(all) if all.contains(&requirement) => {}
            Self::All(all) => all.push(requirement),
        }
    }

    /// Returns whether the selector matches everything.
    pub fn is_everything(&self) -> bool {
        matches!(self, Self::All(all) if all.is_empty())
    }

    /// Returns whether the labels match.
    pub fn matches(&self, labels: &Labels) -> bool {
        match self {
            Self::Nothing => false,
            Self::All(all) => all.iter().all(|it| it.matches(labels)),
        }
    }
}

/// A term of a node selector: all requirements must hold. A term without requirements matches no node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeTerm {
    labels: Vec<Requirement>,
    name: Vec<Requirement>,
    malformed: bool,
}

impl NodeTerm {
    /// Compiles a term.
    pub fn new(term: &NodeSelectorTerm) -> Self {
        let parse = |it: &NodeSelectorRequirement| Requirement::parse(&it.key, &it.operator, it.values.as_ref());
        let labels: Option<Vec<_>> = term.match_expressions.iter().flatten().map(parse).collect();
        let field = |it: &NodeSelectorRequirement| (it.key == "metadata.name").then(|| parse(it)).flatten();
        let name: Option<Vec<_>> = term.match_fields.iter().flatten().map(field).collect();
        let malformed = labels.is_none() || name.is_none();
        Self { labels: labels.unwrap_or_default(), name: name.unwrap_or_default(), malformed }
    }

    /// Returns whether a node matches.
    pub fn matches(&self, name: &str, labels: &Labels) -> bool {
        let empty = self.labels.is_empty() && self.name.is_empty();
        !self.malformed
            && !empty
            && self.labels.iter().all(|it| it.matches(labels))
            && self.name.iter().all(|it| it.accepts(Some(name)))
    }
}

/// Requirements of a pod on its node: `nodeSelector` and required node affinity.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeRequirement {
    labels: Labels,
    /// Terms of which at least one must match; `None` if there is no required node affinity.
    terms: Option<Vec<NodeTerm>>,
}

impl NodeRequirement {
    /// Compiles the requirements of a pod.
    pub fn of_pod(spec: &PodSpec) -> Self {
        let affinity = spec.affinity.as_ref().and_then(|affinity| affinity.node_affinity.as_ref());
        let required = affinity.and_then(|it| it.required_during_scheduling_ignored_during_execution.as_ref());
        Self::new(spec.node_selector.as_ref(), required)
    }

    /// Compiles a `nodeSelector` and a required node affinity.
    pub fn new(labels: Option<&Labels>, required: Option<&NodeSelector>) -> Self {
        let terms = required.map(|it| it.node_selector_terms.iter().map(NodeTerm::new).collect());
        Self { labels: labels.cloned().unwrap_or_default(), terms }
    }

    /// Returns whether a node matches.
    pub fn matches(&self, name: &str, labels: &Labels) -> bool {
        self.labels.iter().all(|(key, value)| labels.get(key) == Some(value))
            && self.terms.as_ref().is_none_or(|terms| terms.iter().any(|term| term.matches(name, labels)))
    }
}

/// Returns a selector of the node with this name.
pub fn only_node(name: &str) -> NodeSelector {
    let values = Some(vec![name.to_owned()]);
    let field = NodeSelectorRequirement { key: "metadata.name".to_owned(), operator: "In".to_owned(), values };
    NodeSelector {
        node_selector_terms: vec![NodeSelectorTerm { match_fields: Some(vec![field]), match_expressions: None }],
    }
}

/// Returns whether a toleration matches a taint.
pub fn tolerates(toleration: &Toleration, taint: &Taint) -> bool {
    // A pod that tolerates everything, as many daemons do, still expects its containers to run.
    if taint.key == crate::hollow::TAINT && toleration.key.as_ref() != Some(&taint.key) {
        return false;
    }
    let unset_or = |field: &Option<String>, value: &str| field.as_deref().is_none_or(|it| it.is_empty() || it == value);
    if !unset_or(&toleration.effect, &taint.effect) || !unset_or(&toleration.key, &taint.key) {
        return false;
    }
    match toleration.operator.as_deref().unwrap_or_default() {
        "" | "Equal" => toleration.value.as_deref().unwrap_or_default() == taint.value.as_deref().unwrap_or_default(),
        "Exists" => true,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meta::v1::LabelSelectorRequirement;

    fn labels(text: &str) -> Labels {
        text.split_whitespace().filter_map(|it| it.split_once('=')).map(|(k, v)| (k.into(), v.into())).collect()
    }

    fn term(key: &str, operator: &str, values: &str) -> NodeTerm {
        let values = (!values.is_empty()).then(|| values.split(',').map(str::to_owned).collect());
        let requirement = NodeSelectorRequirement { key: key.into(), operator: operator.into(), values };
        let (fields, expressions) =
            if key == "metadata.name" { (Some(vec![requirement]), None) } else { (None, Some(vec![requirement])) };
        NodeTerm::new(&NodeSelectorTerm { match_expressions: expressions, match_fields: fields })
    }

    #[test]
    fn each_operator_of_a_node_selector_decides_as_upstream() {
        let node = labels("zone=a cores=8");
        let holds = |key, operator, values| term(key, operator, values).matches("n1", &node);
        assert!(holds("zone", "In", "a,b") && !holds("zone", "In", "b") && !holds("disk", "In", "ssd"));
        assert!(holds("zone", "NotIn", "b") && !holds("zone", "NotIn", "a") && holds("disk", "NotIn", "ssd"));
        assert!(holds("zone", "Exists", "") && !holds("disk", "Exists", ""));
        assert!(!holds("zone", "DoesNotExist", "") && holds("disk", "DoesNotExist", ""));
        assert!(holds("cores", "Gt", "7") && !holds("cores", "Gt", "8") && !holds("zone", "Gt", "1"));
        assert!(holds("cores", "Lt", "9") && !holds("cores", "Lt", "8") && !holds("disk", "Lt", "8"));
        assert!(holds("metadata.name", "In", "n1") && !holds("metadata.name", "NotIn", "n1"));
        assert!(!holds("zone", "Near", "a") && !holds("cores", "Gt", "many"));
    }

    #[test]
    fn empty_term_and_empty_term_list_match_no_node() {
        assert!(!NodeTerm::new(&NodeSelectorTerm::default()).matches("n1", &Labels::new()));
        assert!(!NodeRequirement::new(None, Some(&NodeSelector::default())).matches("n1", &Labels::new()));
        assert!(NodeRequirement::new(None, None).matches("n1", &Labels::new()));
    }

    #[test]
    fn no_selector_matches_nothing_and_an_empty_one_everything() {
        assert!(!Selector::new(None).matches(&labels("a=b")));
        assert!(Selector::new(Some(&LabelSelector::default())).matches(&labels("a=b")));
        let bad = LabelSelectorRequirement { key: "a".into(), operator: "Gt".into(), values: Some(vec!["1".into()]) };
        let bad = LabelSelector { match_expressions: Some(vec![bad]), match_labels: None };
        assert!(!Selector::new(Some(&bad)).matches(&labels("a=2")));
    }
}
