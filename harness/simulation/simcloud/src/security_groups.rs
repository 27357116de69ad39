//! The rules of security groups.

use crate::{Event, Kind, Model, Refusal, find, require, update};
use cloud::{Rule, SecurityGroup, Tags};
use std::collections::BTreeSet;

const NOT_FOUND: &str = "InvalidGroup.NotFound";

/// The default quota of inbound rules in a group.
const MAX_RULES: usize = 60;

impl Model {
    pub(crate) fn create_security_group(&mut self, name: &str, tags: &Tags) -> Result<String, Refusal> {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || " ._-:/()#,@[]+=&;{}!$*".contains(c);
        let is_valid = (1..=255).contains(&name.len()) && name.chars().all(is_allowed) && !name.starts_with("sg-");
        require(is_valid, "InvalidParameterValue", "invalid name of a security group")?;
        let is_free = self.resources.security_groups.values().all(|group| !group.name.eq_ignore_ascii_case(name));
        require(is_free, "InvalidGroup.Duplicate", "the VPC has a security group of this name")?;
        let (tags, id) = (self.tagged(tags)?, self.new_id("sg"));
        let group = SecurityGroup { id: id.clone(), name: name.to_owned(), rules: BTreeSet::new(), tags: tags.clone() };
        self.edit().security_groups.insert(id.clone(), group);
        self.record(Event::Created { kind: Kind::SecurityGroup, id: id.clone(), tags });
        Ok(id)
    }

    pub(crate) fn authorize(&mut self, id: &str, rules: &[Rule]) -> Result<(), Refusal> {
        let (group, rules) = (find(&self.resources.security_groups, id, NOT_FOUND)?, canonical(rules)?);
        require(group.rules.is_disjoint(&rules), "InvalidPermission.Duplicate", "a rule exists already")?;
        require(group.rules.len() + rules.len() <= MAX_RULES, "RulesPerSecurityGroupLimitExceeded", "too many rules")?;
        update(&mut self.edit().security_groups, id, |group| group.rules.extend(rules));
        Ok(())
    }

    pub(crate) fn revoke(&mut self, id: &str, rules: &[Rule]) -> Result<(), Refusal> {
        let (group, rules) = (find(&self.resources.security_groups, id, NOT_FOUND)?, canonical(rules)?);
        require(rules.is_subset(&group.rules), "InvalidPermission.NotFound", "a rule does not exist")?;
        update(&mut self.edit().security_groups, id, |group| group.rules.retain(|rule| !rules.contains(rule)));
        Ok(())
    }

    pub(crate) fn delete_security_group(&mut self, id: &str) -> Result<(), Refusal> {
        find(&self.resources.security_groups, id, NOT_FOUND)?;
        let is_unused = self.hidden.interfaces.values().all(|balancer| balancer.security_group != id);
        require(is_unused, "DependencyViolation", "a network interface uses the security group")?;
        self.edit().security_groups.remove(id);
        self.record(Event::Deleted { kind: Kind::SecurityGroup, id: id.to_owned() });
        Ok(())
    }
}

fn canonical(rules: &[Rule]) -> Result<BTreeSet<Rule>, Refusal> {
    require(!rules.is_empty(), "MissingParameter", "the request has no rules")?;
    let set: BTreeSet<_> = rules.iter().map(|rule| Rule { source: rule.source.canonical(), ..*rule }).collect();
    require(set.len() == rules.len(), "InvalidParameterValue", "the request has a rule twice")?;
    Ok(set)
}
