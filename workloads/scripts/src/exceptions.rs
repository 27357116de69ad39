//! The accepted differences, from the rules in `workloads/differences.txt`.

use crate::{Difference, Summary};
use regex_automata::nfa::thompson::pikevm::PikeVM;
use std::sync::LazyLock;

/// Where the expected summary comes from. This determines which exceptions apply.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Model<'a> {
    /// Real Kubernetes, running the script with this name.
    Kubernetes(&'a str),
    /// Another run of Seaworthy, or an earlier state of the same run.
    Seaworthy,
}

struct Exception {
    scope: &'static str,
    pattern: PikeVM,
    conditions: Vec<PikeVM>,
}

const LIST: &str = include_str!("../../differences.txt");

/// Prefixes of the rules that belong to other comparisons.
const OTHER_SCOPES: [&str; 2] = ["pods | ", "cel | "];

static TABLE: LazyLock<Vec<Exception>> = LazyLock::new(|| {
    let marked = |mark: &'static str| LIST.lines().filter_map(move |line| line.trim_start().strip_prefix(mark));
    let rules = marked(">> ").chain(marked("> "));
    let own = rules.filter(|rule| !OTHER_SCOPES.iter().any(|scope| rule.starts_with(scope)));
    own.map(|rule| Exception::parse(rule).unwrap_or_else(|| panic!("invalid exception: {rule}"))).collect()
});

impl Exception {
    fn parse(line: &'static str) -> Option<Self> {
        let [scope, pattern, _reason] = line.split(" | ").collect::<Vec<_>>()[..] else { return None };
        let mut patterns = pattern.split(" && ").map(|it| PikeVM::new(it).ok());
        Some(Self { scope, pattern: patterns.next()??, conditions: patterns.collect::<Option<_>>()? })
    }
}

impl Model<'_> {
    pub(crate) fn excuses(self, difference: &Difference, expected: &Summary) -> bool {
        match self {
            Model::Kubernetes(script) => is_listed(&["all", "kubernetes", script], difference, expected),
            Model::Seaworthy => is_listed(&["all", "seaworthy"], difference, expected),
        }
    }
}

/// Returns true if a known difference from Kubernetes must end the replay, because it affects other objects and later
/// steps.
pub(crate) fn ends_replay(difference: &Difference, expected: &Summary) -> bool {
    is_listed(&["ends"], difference, expected)
}

fn is_listed(scopes: &[&str], difference: &Difference, expected: &Summary) -> bool {
    let text = difference.to_string();
    let holds = |condition: &PikeVM| {
        let mut cache = condition.create_cache();
        let mut objects = expected.objects.iter().flat_map(|(title, all)| all.iter().map(move |facts| (title, facts)));
        objects.any(|(title, facts)| {
            condition.is_match(&mut cache, format!("{title} {facts}").replace(['\t', '\n'], " ").as_str())
        })
    };
    let mut listed = TABLE.iter().filter(|it| scopes.contains(&it.scope));
    listed
        .any(|it| it.pattern.is_match(&mut it.pattern.create_cache(), text.as_str()) && it.conditions.iter().all(holds))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exception_needs_its_model_and_its_condition() {
        let (mut expected, mut found) = (Summary::default(), Summary::default());
        expected.add("DaemonSet/a", "status.numberReady", "1");
        assert_eq!(expected.differences(&found, Model::Kubernetes("")).len(), 1);
        for summary in [&mut expected, &mut found] {
            summary.add("DaemonSet/a", "metadata.deletionTimestamp", "TIME");
        }
        assert_eq!(expected.differences(&found, Model::Kubernetes("")), []);
        assert_eq!(expected.differences(&found, Model::Seaworthy).len(), 1);
    }

    #[test]
    fn every_scope_is_a_model_or_a_story() {
        let stories = crate::stories();
        for scope in super::TABLE.iter().map(|it| it.scope) {
            let is_model = ["all", "kubernetes", "seaworthy", "ends"].contains(&scope);
            assert!(is_model || stories.iter().any(|it| it.name == scope), "{scope}");
        }
    }
}
