//! ClusterRoles that aggregate the rules of others, such as `admin`, `edit` and `view`. Upstream's
//! `clusterrole-aggregation-controller`.

use api::ObjectExt;
use api::rbac::v1::{ClusterRole, PolicyRule};
use api::selector;
use client::{Caches, Key, Now, Plan, Row, Watch, Write};

/// The controller. Its keys are ClusterRoles.
pub const ROW: Row = Row { name: "clusterrole-aggregation-controller", watches, reconcile };

fn watches() -> Vec<Watch> {
    // The rules of a role that no longer matches must be removed too, so every aggregating role is requeued.
    let aggregating_keys = |caches: &Caches| {
        let roles = caches.all::<ClusterRole>().filter(|role| role.aggregation_rule.is_some());
        roles.map(|role| Key::of(&**role)).collect()
    };
    vec![Watch::any::<ClusterRole>(|_| true, aggregating_keys)]
}

fn reconcile(caches: &Caches, key: &Key, _: Now) -> Plan {
    let Some(role) = caches.get::<ClusterRole>("", &key.name) else { return Plan::nothing() };
    let all = caches.all::<ClusterRole>().map(|role| &**role);
    plan(role, all)
}

/// Plans the rules of an aggregating role. `all` yields all ClusterRoles, sorted by name.
fn plan<'a>(role: &ClusterRole, all: impl Iterator<Item = &'a ClusterRole>) -> Plan {
    let Some(aggregation) = role.aggregation_rule.as_ref().filter(|_| !role.is_terminating()) else {
        return Plan::nothing();
    };
    let selectors = aggregation.cluster_role_selectors.as_deref().unwrap_or_default();
    let is_part = |other: &&ClusterRole| {
        other.name() != role.name() && selectors.iter().any(|selector| selector::matches(selector, other.labels()))
    };
    let mut rules: Vec<PolicyRule> = Vec::new();
    for rule in all.filter(is_part).flat_map(|part| part.rules.iter().flatten()) {
        if !rules.contains(rule) {
            rules.push(rule.clone());
        }
    }
    if role.rules.as_deref().unwrap_or_default() == rules {
        return Plan::nothing();
    }
    Plan::write(Write::update(&ClusterRole { rules: Some(rules), ..role.clone() }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::ObjectMeta;
    use api::meta::v1::LabelSelector;
    use api::rbac::v1::AggregationRule;
    use std::collections::BTreeMap;

    fn rule(verb: &str) -> PolicyRule {
        PolicyRule { verbs: vec![verb.to_owned()], ..PolicyRule::default() }
    }

    fn role(name: &str, label: &str, verbs: &str) -> ClusterRole {
        let labels = BTreeMap::from([(format!("to-{label}"), "true".to_owned())]);
        ClusterRole {
            metadata: ObjectMeta { name: Some(name.to_owned()), labels: Some(labels), ..ObjectMeta::default() },
            rules: Some(verbs.split(' ').filter(|verb| !verb.is_empty()).map(rule).collect()),
            ..ClusterRole::default()
        }
    }

    fn aggregating(label: &str, role: ClusterRole) -> ClusterRole {
        let labels = BTreeMap::from([(format!("to-{label}"), "true".to_owned())]);
        let selector = LabelSelector { match_labels: Some(labels), ..LabelSelector::default() };
        let aggregation_rule = Some(AggregationRule { cluster_role_selectors: Some(vec![selector]) });
        ClusterRole { aggregation_rule, ..role }
    }

    #[test]
    fn aggregated_rules_are_deduplicated() {
        let parts = [role("a", "edit", "get list"), role("b", "edit", "list watch"), role("c", "view", "delete")];
        let rules = |present: &str| {
            let edit = aggregating("edit", role("edit", "edit", present));
            let all: Vec<&ClusterRole> = parts.iter().chain([&edit]).collect();
            let plan = plan(&edit, all.into_iter());
            plan.writes.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
        };
        assert_eq!(rules(""), "update clusterroles edit");
        assert_eq!(rules("get list watch"), "");
        assert_eq!(rules("get list watch delete"), "update clusterroles edit", "what nobody contributes is taken out");
        assert!(plan(&parts[0], parts.iter()).is_empty());
    }
}
