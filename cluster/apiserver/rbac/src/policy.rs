//! The roles and bindings that every cluster has.
//!
//! `facts/policy.tsv` holds upstream's, and `facts/seaworthy.tsv` those of components that upstream does not have.
//! Their columns, separated by tabs, are the object, the kind of the row and its values; `-` means empty and `core` the
//! core group:
//!
//! | row | values |
//! |---|---|
//! | `object` | begins an object |
//! | `rule` | verbs, API groups, resources, resource names, paths |
//! | `part-of`, `aggregates` | for ClusterRoles: the role that this one is aggregated to; the label that it selects |
//! | `role` | for bindings: kind and name |
//! | `subject` | for bindings: kind, namespace, name |

use crate::index::{Binding, RoleIndex, RoleRef, SubjectRef};
use crate::rule::PolicyRule;
use std::sync::LazyLock;

const UPSTREAM: &str = include_str!("../facts/policy.tsv");
const OWN: &str = include_str!("../facts/seaworthy.tsv");

/// Prefix of the labels by which a ClusterRole aggregates the rules of others. The aggregating role's name follows.
pub const AGGREGATE: &str = "rbac.authorization.k8s.io/aggregate-to-";

/// A role that every cluster has.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DefaultRole {
    /// Namespace; empty for a ClusterRole.
    pub namespace: String,
    pub name: String,
    /// Its own rules, without aggregated ones.
    pub rules: Vec<PolicyRule>,
    /// Suffixes of [`AGGREGATE`] for its labels.
    pub part_of: Vec<String>,
    /// Suffixes of [`AGGREGATE`] for the labels of the roles that it aggregates.
    pub aggregates: Vec<String>,
}

/// The roles and bindings that every cluster has.
#[derive(Debug, Default)]
pub struct Policy {
    pub roles: Vec<DefaultRole>,
    pub bindings: Vec<Binding>,
}

impl Policy {
    /// Returns the rules of a role, including those aggregated from other default roles.
    pub fn gathered(&self, role: &DefaultRole) -> Vec<PolicyRule> {
        let mut rules = role.rules.clone();
        for part in &self.roles {
            if part.name != role.name && part.part_of.iter().any(|label| role.aggregates.contains(label)) {
                rules.extend(self.gathered(part).into_iter().filter(|rule| !rules.contains(rule)).collect::<Vec<_>>());
            }
        }
        rules
    }
}

/// Returns the default roles and bindings.
pub fn defaults() -> &'static Policy {
    static DEFAULTS: LazyLock<Policy> = LazyLock::new(|| {
        let mut policy = Policy::default();
        let rows = UPSTREAM.lines().chain(OWN.lines()).map(|line| line.split('\t').collect::<Vec<_>>());
        for row in rows {
            read(&mut policy, &row);
        }
        policy
    });
    &DEFAULTS
}

/// Returns an index of the default roles and bindings, for clusters that have none yet.
pub fn index() -> &'static RoleIndex {
    static INDEX: LazyLock<RoleIndex> = LazyLock::new(|| {
        let (mut index, policy) = (RoleIndex::default(), defaults());
        for role in &policy.roles {
            index.set_role(&role.namespace, &role.name, Some(policy.gathered(role)));
        }
        policy.bindings.iter().for_each(|binding| index.set_binding(binding.clone()));
        index
    });
    &INDEX
}

/// Returns the rules that apply to all nodes: those of upstream's role `system:node`.
pub fn rules_of_nodes() -> &'static [PolicyRule] {
    static RULES: LazyLock<&[PolicyRule]> = LazyLock::new(|| {
        let role = defaults().roles.iter().find(|role| role.name == "system:node");
        &role.expect("the table has the role of nodes").rules
    });
    &RULES
}

/// Adds a row. Panics if it is malformed, which is a bug in the table.
fn read(policy: &mut Policy, row: &[&str]) {
    let list = |cell: &str| -> Vec<String> {
        let texts = cell.split(',').filter(|text| *text != "-");
        texts.map(|text| if text == "core" { String::new() } else { text.to_owned() }).collect()
    };
    const ROLE: &str = "a row of a role follows the role";
    match row {
        [object, "object"] => {
            let (kind, place) = object.split_once('/').expect("an object has a kind");
            let is_namespaced = matches!(kind, "Role" | "RoleBinding");
            let (namespace, name) = place.split_once('/').filter(|_| is_namespaced).unwrap_or(("", place));
            let (namespace, name) = (namespace.to_owned(), name.to_owned());
            if kind.ends_with("Binding") {
                let (role, subjects) = (RoleRef::default(), Vec::new());
                policy.bindings.push(Binding { namespace, name, role, subjects });
            } else {
                policy.roles.push(DefaultRole { namespace, name, ..DefaultRole::default() });
            }
        }
        [_, "rule", verbs, api_groups, resources, resource_names, non_resource_urls] => {
            let rule = PolicyRule {
                verbs: list(verbs),
                api_groups: list(api_groups),
                resources: list(resources),
                resource_names: list(resource_names),
                non_resource_urls: list(non_resource_urls),
            };
            policy.roles.last_mut().expect(ROLE).rules.push(rule);
        }
        [_, "part-of", label] => policy.roles.last_mut().expect(ROLE).part_of.push((*label).to_owned()),
        [_, "aggregates", label] => policy.roles.last_mut().expect(ROLE).aggregates.push((*label).to_owned()),
        [_, "role", kind, name] => {
            let binding = policy.bindings.last_mut().expect("a row of a binding follows the binding");
            binding.role = RoleRef { kind: (*kind).to_owned(), name: (*name).to_owned() };
        }
        [_, "subject", kind, namespace, name] => {
            let binding = policy.bindings.last_mut().expect("a row of a binding follows the binding");
            let namespace = list(namespace).join("");
            binding.subjects.push(SubjectRef { kind: (*kind).to_owned(), name: (*name).to_owned(), namespace });
        }
        other => panic!("a row of the default roles has another form: {other:?}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_binding_names_a_role_that_exists() {
        let Policy { roles, bindings } = defaults();
        for binding in bindings {
            let namespace = if binding.role.kind == "Role" { &*binding.namespace } else { "" };
            let is_it = |role: &DefaultRole| role.namespace == namespace && role.name == binding.role.name;
            assert!(roles.iter().any(is_it), "{binding:?}");
        }
        assert!(roles.iter().all(|role| !role.rules.is_empty() || !role.aggregates.is_empty()));
    }

    #[test]
    fn the_user_roles_include_each_other() {
        let policy = defaults();
        let rules = |name: &str| policy.gathered(policy.roles.iter().find(|role| role.name == name).unwrap());
        let (view, edit, admin) = (rules("view"), rules("edit"), rules("admin"));
        let missing = |held: &[PolicyRule], wanted: &[PolicyRule]| {
            crate::uncovered(&held.iter().collect::<Vec<_>>(), wanted).len()
        };
        assert_eq!((missing(&edit, &view), missing(&admin, &edit)), (0, 0));
        assert!(missing(&view, &edit) > 0 && missing(&edit, &admin) > 0);
    }
}
