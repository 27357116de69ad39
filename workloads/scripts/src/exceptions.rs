//! The differences that do not count, from exceptions.txt.

use crate::Difference;
use regex_automata::nfa::thompson::pikevm::PikeVM;
use std::sync::LazyLock;

/// The source of the expected summary, which selects the exceptions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Model<'a> {
    /// Real Kubernetes, playing the script of this name.
    Kubernetes(&'a str),
    /// Another run of Seaworthy, or an earlier state of the same run.
    Seaworthy,
}

struct Exception {
    scope: &'static str,
    pattern: PikeVM,
}

static TABLE: LazyLock<Vec<Exception>> = LazyLock::new(|| {
    let lines = include_str!("exceptions.txt").lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines.map(|line| Exception::parse(line).unwrap_or_else(|| panic!("invalid exception: {line}"))).collect()
});

impl Exception {
    fn parse(line: &'static str) -> Option<Self> {
        let [scope, pattern, _reason] = line.split(" | ").collect::<Vec<_>>()[..] else { return None };
        Some(Self { scope, pattern: PikeVM::new(pattern).ok()? })
    }
}

impl Model<'_> {
    pub(crate) fn excuses(self, difference: &Difference) -> bool {
        let applies = |scope: &str| match self {
            Model::Kubernetes(script) => ["all", "kubernetes", script].contains(&scope),
            Model::Seaworthy => ["all", "seaworthy"].contains(&scope),
        };
        let text = difference.to_string();
        TABLE.iter().any(|it| applies(it.scope) && it.pattern.is_match(&mut it.pattern.create_cache(), text.as_str()))
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_scope_is_a_model_or_a_story() {
        let stories = crate::stories();
        for scope in super::TABLE.iter().map(|it| it.scope) {
            let is_model = ["all", "kubernetes", "seaworthy"].contains(&scope);
            assert!(is_model || stories.iter().any(|it| it.name == scope), "{scope}");
        }
    }
}
