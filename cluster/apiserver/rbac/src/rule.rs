//! Policy rules: matching them against requests, and checking whether some rules cover others.

use crate::attributes::Attributes;
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Wildcard for every verb, group, resource or path.
const ALL: &str = "*";

/// Verbs, and the objects or the paths that they are allowed for: `PolicyRule` in `rbac.authorization.k8s.io/v1`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PolicyRule {
    #[serde(deserialize_with = "list", skip_serializing_if = "Vec::is_empty")]
    pub api_groups: Vec<String>,
    /// Resources, such as `pods`, `pods/log` or `*/scale`.
    #[serde(deserialize_with = "list", skip_serializing_if = "Vec::is_empty")]
    pub resources: Vec<String>,
    /// Names of objects; an empty list matches all.
    #[serde(deserialize_with = "list", skip_serializing_if = "Vec::is_empty")]
    pub resource_names: Vec<String>,
    /// Non-resource paths. A trailing `*` matches any suffix.
    #[serde(rename = "nonResourceURLs", deserialize_with = "list", skip_serializing_if = "Vec::is_empty")]
    pub non_resource_urls: Vec<String>,
    #[serde(deserialize_with = "list")]
    pub verbs: Vec<String>,
}

/// Reads a list for which Go's clients may write `null`.
fn list<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

impl PolicyRule {
    /// Returns the rules that allow everything.
    pub fn everything() -> [PolicyRule; 2] {
        let all = || vec![ALL.to_owned()];
        let objects = PolicyRule { api_groups: all(), resources: all(), verbs: all(), ..PolicyRule::default() };
        [objects, PolicyRule { non_resource_urls: all(), verbs: all(), ..PolicyRule::default() }]
    }

    /// Returns whether the rule allows a request.
    pub fn allows(&self, asked: &Attributes<'_>) -> bool {
        has(&self.verbs, asked.verb)
            && if asked.is_resource() {
                has(&self.api_groups, asked.group)
                    && self.resources.iter().any(|resource| is_resource(resource, asked))
                    && (self.resource_names.is_empty() || self.resource_names.iter().any(|name| name == asked.name))
            } else {
                self.non_resource_urls.iter().any(|pattern| covers_path(pattern, asked.path))
            }
    }

    /// Splits the rule into rules with one verb and one resource, name or path each.
    fn split(&self) -> Vec<PolicyRule> {
        let one = |text: &String| vec![text.clone()];
        let mut simple = Vec::new();
        for (group, resource) in
            self.api_groups.iter().flat_map(|group| self.resources.iter().map(move |it| (group, it)))
        {
            for verb in &self.verbs {
                let rule = PolicyRule {
                    api_groups: one(group),
                    resources: one(resource),
                    verbs: one(verb),
                    ..PolicyRule::default()
                };
                if self.resource_names.is_empty() {
                    simple.push(rule.clone());
                }
                let named = |name| PolicyRule { resource_names: one(name), ..rule.clone() };
                simple.extend(self.resource_names.iter().map(named));
            }
        }
        for path in &self.non_resource_urls {
            let on_path = |verb| PolicyRule { non_resource_urls: one(path), verbs: one(verb), ..PolicyRule::default() };
            simple.extend(self.verbs.iter().map(on_path));
        }
        simple
    }

    /// Returns whether this rule includes another one, which has one verb and one resource, name or path.
    fn covers(&self, simple: &PolicyRule) -> bool {
        let resource = |wanted: &String| {
            let any_with_it = wanted.split_once('/').map(|(_, subresource)| format!("*/{subresource}"));
            has(&self.resources, wanted) || any_with_it.is_some_and(|any| self.resources.contains(&any))
        };
        let path = |wanted: &String| self.non_resource_urls.iter().any(|pattern| covers_path(pattern, wanted));
        let is_named = self.resource_names.is_empty()
            || !simple.resource_names.is_empty()
                && simple.resource_names.iter().all(|name| self.resource_names.contains(name));
        simple.verbs.iter().all(|verb| has(&self.verbs, verb))
            && simple.api_groups.iter().all(|group| has(&self.api_groups, group))
            && simple.resources.iter().all(resource)
            && simple.non_resource_urls.iter().all(path)
            && is_named
    }
}

/// The rules of a role, prepared for decisions.
#[derive(Debug)]
pub(crate) struct Rules {
    rules: Vec<PolicyRule>,
    /// For each rule, a bit mask of the resources that it may match. A decision uses these to skip most rules.
    resources: Vec<u64>,
}

impl Rules {
    /// Returns the rules in their order.
    pub(crate) fn all(&self) -> &[PolicyRule] {
        &self.rules
    }

    /// Returns whether any rule allows a request.
    pub(crate) fn allow(&self, asked: &Attributes<'_>) -> bool {
        let wanted = resource_bit(without_subresource(asked.resource));
        let may_match = |bits: u64| !asked.is_resource() || bits & wanted != 0;
        self.resources.iter().zip(&self.rules).any(|(bits, rule)| may_match(*bits) && rule.allows(asked))
    }
}

impl From<Vec<PolicyRule>> for Rules {
    fn from(rules: Vec<PolicyRule>) -> Self {
        let of_pattern = |pattern: &String| match without_subresource(pattern) {
            ALL => u64::MAX,
            resource => resource_bit(resource),
        };
        let of_rule = |rule: &PolicyRule| rule.resources.iter().map(of_pattern).fold(0, |bits, more| bits | more);
        Self { resources: rules.iter().map(of_rule).collect(), rules }
    }
}

fn without_subresource(resource: &str) -> &str {
    resource.split_once('/').map_or(resource, |(resource, _)| resource)
}

/// Returns one of 64 bits, by the hash of a resource's name.
fn resource_bit(resource: &str) -> u64 {
    1 << (resource.bytes().fold(0_u64, |hash, byte| hash.wrapping_mul(31).wrapping_add(byte.into())) % 64)
}

fn has(texts: &[String], wanted: &str) -> bool {
    texts.iter().any(|text| text == ALL || text == wanted)
}

/// Compares a rule's resource with the resource and the subresource joined by `/`. A review may have the slash in its
/// resource already.
fn is_resource(rule: &str, asked: &Attributes<'_>) -> bool {
    let is_subresource_of =
        |resource: &str| rule.strip_prefix(resource).and_then(|rest| rest.strip_prefix('/')) == Some(asked.subresource);
    match asked.subresource {
        _ if rule == ALL => true,
        "" => rule == asked.resource,
        _ => is_subresource_of(asked.resource) || is_subresource_of(ALL),
    }
}

fn covers_path(pattern: &str, path: &str) -> bool {
    pattern == path || pattern.ends_with('*') && path.starts_with(pattern.trim_end_matches('*'))
}

/// Returns the parts of `wanted` that `held` does not include, each with one verb and one resource, name or path.
pub fn uncovered<'a>(held: &[&PolicyRule], wanted: impl IntoIterator<Item = &'a PolicyRule>) -> Vec<PolicyRule> {
    let parts = wanted.into_iter().flat_map(PolicyRule::split);
    parts.filter(|part| !held.iter().any(|rule| rule.covers(part))).collect()
}

/// Formats rules as upstream does in its message about missing permissions: a line for each resource.
pub fn describe(rules: &[PolicyRule]) -> String {
    let mut by_resource: BTreeMap<PolicyRule, Vec<String>> = BTreeMap::new();
    let mut lines = BTreeSet::new();
    for rule in rules {
        if rule.non_resource_urls.is_empty() {
            let about = PolicyRule { verbs: Vec::new(), ..rule.clone() };
            by_resource.entry(about).or_default().extend(rule.verbs.iter().cloned());
        } else {
            lines.insert(line(rule));
        }
    }
    lines.extend(by_resource.into_iter().map(|(about, verbs)| line(&PolicyRule { verbs, ..about })));
    lines.into_iter().collect::<Vec<_>>().join("\n")
}

fn line(rule: &PolicyRule) -> String {
    let PolicyRule { api_groups, resources, resource_names, non_resource_urls, verbs } = rule;
    let fields = [
        ("APIGroups", api_groups),
        ("Resources", resources),
        ("NonResourceURLs", non_resource_urls),
        ("ResourceNames", resource_names),
        ("Verbs", verbs),
    ];
    let present = fields.into_iter().filter(|(_, texts)| !texts.is_empty());
    let shown = |(name, texts): (&str, &Vec<String>)| {
        let texts: Vec<String> = texts.iter().map(|text| format!("{text:?}")).collect();
        format!("{name}:[{}]", texts.join(" "))
    };
    format!("{{{}}}", present.map(shown).collect::<Vec<_>>().join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::{Expect, expect};

    /// Parses `verbs groups resources names` or `verbs paths`, in which commas separate texts, `-` stands for none and
    /// `core` for the core group.
    fn rule(text: &str) -> PolicyRule {
        let words: Vec<Vec<String>> = text
            .split(' ')
            .map(|word| word.split(',').filter(|it| *it != "-").map(|it| it.replace("core", "")).collect())
            .collect();
        let word = |place: usize| words.get(place).cloned().unwrap_or_default();
        if word(1).iter().any(|it| it.starts_with('/')) {
            return PolicyRule { verbs: word(0), non_resource_urls: word(1), ..PolicyRule::default() };
        }
        PolicyRule {
            verbs: word(0),
            api_groups: word(1),
            resources: word(2),
            resource_names: word(3),
            non_resource_urls: Vec::new(),
        }
    }

    /// Returns whether a rule allows `verb resource[/subresource][.group] [name]` or `verb /path`.
    fn allows(text: &str, asked: &str) -> bool {
        let words: Vec<&str> = asked.split(' ').collect();
        let (resource, group) = words[1].split_once('.').unwrap_or((words[1], ""));
        let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
        let name = words.get(2).copied().unwrap_or_default();
        let asked = if words[1].starts_with('/') {
            Attributes { verb: words[0], path: words[1], ..Attributes::default() }
        } else {
            Attributes { verb: words[0], group, resource, subresource, name, ..Attributes::default() }
        };
        Rules::from(vec![rule(text)]).allow(&asked)
    }

    #[test]
    fn a_rule_allows_only_matching_requests() {
        for (rule, allowed, refused) in [
            ("get,list core pods", "get pods", "watch pods"),
            ("get core pods", "get pods x", "get pods/log x"),
            ("get core pods/log", "get pods/log x", "get pods x"),
            ("* apps *", "delete deployments/scale.apps", "delete pods"),
            ("update * */scale", "update deployments/scale.apps x", "update deployments/status.apps x"),
            ("get core secrets a,b", "get secrets b", "get secrets c"),
            // A rule with names does not allow a list, whose name is empty.
            ("list core secrets a", "list secrets a", "list secrets"),
            ("get /healthz,/api/*", "get /api/v1", "get /healthz/ping"),
            ("get /healthz", "get /healthz", "get healthz"),
        ] {
            assert!(allows(rule, allowed), "{rule}: {allowed}");
            assert!(!allows(rule, refused), "{rule}: {refused}");
        }
    }

    fn check(held: &[&str], wanted: &str, expected: Expect) {
        let held: Vec<PolicyRule> = held.iter().map(|text| rule(text)).collect();
        let held: Vec<&PolicyRule> = held.iter().collect();
        expected.assert_eq(&describe(&uncovered(&held, [&rule(wanted)])));
    }

    #[test]
    fn missing_permissions_are_listed_by_resource() {
        check(&["* * *"], "get,list core,apps pods,deployments/scale a", expect![""]);
        check(&["get core pods"], "get core pods a", expect![""]);
        check(
            &["get core pods a"],
            "get core pods",
            expect![[r#"{APIGroups:[""], Resources:["pods"], Verbs:["get"]}"#]],
        );
        check(
            &["get core pods", "list core services"],
            "get,list,watch core pods,services",
            expect![[r#"
                {APIGroups:[""], Resources:["pods"], Verbs:["list" "watch"]}
                {APIGroups:[""], Resources:["services"], Verbs:["get" "watch"]}"#]],
        );
        check(&["get */scale", "get * */scale"], "get apps deployments/scale", expect![""]);
        check(&["get /api/*"], "get,post /api/v1", expect![[r#"{NonResourceURLs:["/api/v1"], Verbs:["post"]}"#]]);
    }

    #[test]
    fn absent_and_null_lists_are_empty() {
        let read: PolicyRule = serde_json::from_str(r#"{"verbs":["get"],"resources":null}"#).unwrap();
        assert_eq!(read, PolicyRule { verbs: vec!["get".to_owned()], ..PolicyRule::default() });
        assert_eq!(serde_json::to_string(&read).unwrap(), r#"{"verbs":["get"]}"#);
    }
}
