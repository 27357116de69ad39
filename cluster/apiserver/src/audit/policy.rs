//! The `Policy` of `audit.k8s.io/v1`: its parsing, and the rule for a request.

use super::event::{Level, Stage};
use api::{Status, names, yaml};
use rbac::{Attributes, User};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value};
use std::str::FromStr;

/// Maximum size of a policy with its aliases expanded. Large policies have a few kilobytes.
const MAX_BYTES: usize = 1 << 20;

/// A valid audit policy, parsed from YAML or JSON.
#[derive(Clone, Debug)]
pub struct AuditPolicy {
    rules: Vec<Rule>,
    /// Unknown and duplicate fields. As in upstream, they are not errors.
    pub(super) warnings: Vec<String>,
}

/// The parts of a request that are recorded.
#[derive(Clone, Debug)]
pub struct Detail {
    pub level: Level,
    pub omit_stages: Vec<Stage>,
    pub omit_managed_fields: bool,
}

/// A rule. An empty list matches everything.
#[derive(Clone, Debug)]
struct Rule {
    detail: Detail,
    users: Vec<String>,
    user_groups: Vec<String>,
    verbs: Vec<String>,
    namespaces: Vec<String>,
    resources: Vec<GroupResources>,
    urls: Vec<String>,
}

#[derive(Clone, Debug)]
struct GroupResources {
    group: String,
    resources: Vec<String>,
    names: Vec<String>,
}

impl AuditPolicy {
    /// Returns the detail of the first rule that matches. `user` is `None` if authentication has failed.
    pub(super) fn detail(&self, user: Option<&User>, asked: &Attributes<'_>) -> Option<&Detail> {
        self.rules.iter().find(|rule| rule.matches_user(user) && rule.matches(asked)).map(|rule| &rule.detail)
    }
}

impl FromStr for AuditPolicy {
    type Err = String;

    /// Parses a policy. An error names the field.
    fn from_str(text: &str) -> Result<Self, String> {
        let (value, repeated) = yaml::parse(text.as_bytes(), MAX_BYTES).map_err(|error| Status::from(error).message)?;
        let Value::Object(map) = value else { return Err("not a Policy of audit.k8s.io/v1".to_owned()) };
        let (mut fields, mut warnings) = (Fields { prefix: String::new(), map }, Vec::from_iter(repeated));
        for (field, expected) in [("apiVersion", "audit.k8s.io/v1"), ("kind", "Policy")] {
            let found: String = fields.take(field)?;
            if found != expected {
                return Err(fields.error(field, &format!("must be {expected}, but is {found:?}")));
            }
        }
        fields.map.remove("metadata");
        let defaults = Detail {
            level: Level::None,
            omit_stages: fields.take("omitStages")?,
            omit_managed_fields: fields.take("omitManagedFields")?,
        };
        let rules = fields.take_each("rules", |rule| Rule::parse(rule, &defaults, &mut warnings))?;
        if rules.is_empty() {
            return Err(fields.error("rules", "at least one is required, such as `- level: Metadata`"));
        }
        fields.finish(&mut warnings);
        Ok(Self { rules, warnings })
    }
}

impl Rule {
    fn parse(mut fields: Fields, defaults: &Detail, warnings: &mut Vec<String>) -> Result<Self, String> {
        let Some(level) = fields.take("level")? else {
            return Err(fields.error("level", "is required: None, Metadata, Request or RequestResponse"));
        };
        let omit_stages = [fields.take("omitStages")?, defaults.omit_stages.clone()].concat();
        let omit_managed_fields =
            fields.take::<Option<_>>("omitManagedFields")?.unwrap_or(defaults.omit_managed_fields);
        let rule = Self {
            detail: Detail { level, omit_stages, omit_managed_fields },
            users: fields.take("users")?,
            user_groups: fields.take("userGroups")?,
            verbs: fields.take("verbs")?,
            namespaces: fields.take("namespaces")?,
            resources: fields.take_each("resources", |group| GroupResources::parse(group, warnings))?,
            urls: fields.take("nonResourceURLs")?,
        };
        let is_url =
            |url: &str| url == "*" || (url.starts_with('/') && url.find('*').is_none_or(|at| at + 1 == url.len()));
        if let Some(url) = rule.urls.iter().find(|url| !is_url(url)) {
            let why = format!("{url:?} must begin with /, and may have * only at its end");
            return Err(fields.error("nonResourceURLs", &why));
        }
        if !rule.urls.is_empty() && rule.selects_resources() {
            return Err(
                fields.error("nonResourceURLs", "cannot be combined with resources or namespaces; use two rules")
            );
        }
        fields.finish(warnings);
        Ok(rule)
    }

    fn selects_resources(&self) -> bool {
        !self.resources.is_empty() || !self.namespaces.is_empty()
    }

    fn matches_user(&self, user: Option<&User>) -> bool {
        selects(&self.users, |name| user.is_some_and(|user| user.name == *name))
            && selects(&self.user_groups, |group| user.is_some_and(|user| user.groups.contains(group)))
    }

    fn matches(&self, asked: &Attributes<'_>) -> bool {
        let is_target = if asked.is_resource() {
            self.urls.is_empty()
                && selects(&self.namespaces, |namespace| namespace == asked.namespace)
                && selects(&self.resources, |group| group.matches(asked))
        } else {
            let covers =
                |url: &String| url.strip_suffix('*').map_or(url == asked.path, |it| asked.path.starts_with(it));
            !self.selects_resources() && selects(&self.urls, covers)
        };
        is_target && selects(&self.verbs, |verb| verb == asked.verb)
    }
}

impl GroupResources {
    fn parse(mut fields: Fields, warnings: &mut Vec<String>) -> Result<Self, String> {
        let parsed = Self {
            group: fields.take("group")?,
            resources: fields.take("resources")?,
            names: fields.take("resourceNames")?,
        };
        if !parsed.group.is_empty() && !names::dns1123_subdomain(&parsed.group).is_empty() {
            let why = format!(r#"{:?} is not an API group, such as "apps", or "" for the core group"#, parsed.group);
            return Err(fields.error("group", &why));
        }
        if !parsed.names.is_empty() && parsed.resources.is_empty() {
            return Err(fields.error("resourceNames", "requires at least one entry in resources"));
        }
        fields.finish(warnings);
        Ok(parsed)
    }

    fn matches(&self, asked: &Attributes<'_>) -> bool {
        let covers = |pattern: &String| match pattern.split_once('/') {
            None => pattern == "*" || (pattern == asked.resource && asked.subresource.is_empty()),
            Some((_, "")) => false,
            // As upstream, this includes the resource itself.
            Some((resource, "*")) => resource == asked.resource,
            Some((resource, below)) => below == asked.subresource && (resource == "*" || resource == asked.resource),
        };
        self.group == asked.group && selects(&self.resources, covers) && selects(&self.names, |name| name == asked.name)
    }
}

fn selects<T>(list: &[T], matches: impl Fn(&T) -> bool) -> bool {
    list.is_empty() || list.iter().any(matches)
}

/// The fields of an object that have not been read yet, with its path for messages.
struct Fields {
    prefix: String,
    map: Map<String, Value>,
}

impl Fields {
    fn take<T: DeserializeOwned + Default>(&mut self, name: &str) -> Result<T, String> {
        match self.map.remove(name) {
            None | Some(Value::Null) => Ok(T::default()),
            Some(value) => serde_json::from_value(value).map_err(|error| self.error(name, &error.to_string())),
        }
    }

    fn take_each<T>(&mut self, name: &str, mut parse: impl FnMut(Self) -> Result<T, String>) -> Result<Vec<T>, String> {
        let items = self.take::<Vec<_>>(name)?.into_iter().enumerate();
        items.map(|(index, map)| parse(Self { prefix: format!("{}{name}[{index}].", self.prefix), map })).collect()
    }

    fn error(&self, name: &str, why: &str) -> String {
        format!("{}{name}: {why}", self.prefix)
    }

    fn finish(self, warnings: &mut Vec<String>) {
        warnings.extend(self.map.keys().map(|name| self.error(name, "unknown field, which is ignored")));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    fn policy(rest: &str) -> Result<AuditPolicy, String> {
        format!("---\napiVersion: audit.k8s.io/v1\nkind: Policy\n{rest}\n").parse()
    }

    #[test]
    fn a_mistake_is_reported_with_its_field() {
        let rules = [
            "",
            "{level: None}, {}",
            "{level: All}",
            "{level: None, verbs: get}",
            "{level: None, omitStages: [Done]}",
            "{level: None, nonResourceURLs: [healthz]}",
            "{level: None, nonResourceURLs: ['/*/a']}",
            "{level: None, nonResourceURLs: ['*'], namespaces: [a]}",
            "{level: None, resources: [{group: apps/v1}]}",
            "{level: None, resources: [{resourceNames: [a]}]}",
        ];
        expect![[r#"
            rules: at least one is required, such as `- level: Metadata`
            rules[1].level: is required: None, Metadata, Request or RequestResponse
            rules[0].level: unknown variant `All`, expected one of `None`, `Metadata`, `Request`, `RequestResponse`
            rules[0].verbs: invalid type: string "get", expected a sequence
            rules[0].omitStages: unknown variant `Done`, expected one of `RequestReceived`, `ResponseStarted`, `ResponseComplete`, `Panic`
            rules[0].nonResourceURLs: "healthz" must begin with /, and may have * only at its end
            rules[0].nonResourceURLs: "/*/a" must begin with /, and may have * only at its end
            rules[0].nonResourceURLs: cannot be combined with resources or namespaces; use two rules
            rules[0].resources[0].group: "apps/v1" is not an API group, such as "apps", or "" for the core group
            rules[0].resources[0].resourceNames: requires at least one entry in resources"#]].assert_eq(&rules.map(|rules| policy(&format!("rules: [{rules}]")).unwrap_err()).join("\n"));
        let old = "apiVersion: audit.k8s.io/v1beta1".parse::<AuditPolicy>().unwrap_err();
        assert!(old.starts_with("apiVersion: must be audit.k8s.io/v1"), "{old}");
        let lenient = policy("rules: [{level: None, users: null, verb: [get]}]").unwrap();
        assert_eq!(lenient.warnings, ["rules[0].verb: unknown field, which is ignored"]);
    }

    #[test]
    fn patterns_select_resources_and_subresources() {
        let matched = |pattern: &str| {
            let policy =
                policy(&format!("rules: [{{level: Request, resources: [{{resources: ['{pattern}']}}]}}]")).unwrap();
            [("pods", ""), ("pods", "log"), ("nodes", "log"), ("", "")].map(|(resource, subresource)| {
                u8::from(policy.detail(None, &Attributes { resource, subresource, ..Attributes::default() }).is_some())
            })
        };
        assert_eq!(matched("pods"), [1, 0, 0, 0]);
        assert_eq!(matched("pods/log"), [0, 1, 0, 0]);
        assert_eq!(matched("pods/*"), [1, 1, 0, 0]);
        assert_eq!(matched("*/log"), [0, 1, 1, 0]);
        assert_eq!(matched("*"), [1, 1, 1, 0]);
    }

    #[test]
    fn a_rule_omits_the_stages_of_its_policy_too() {
        let policy = policy("omitStages: [Panic]\nrules: [{level: Request, omitStages: [RequestReceived]}]").unwrap();
        assert_eq!(policy.rules[0].detail.omit_stages, [Stage::RequestReceived, Stage::Panic]);
    }
}
