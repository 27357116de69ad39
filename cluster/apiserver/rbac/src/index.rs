//! Roles and their bindings, by subject and namespace.

use crate::attributes::{Attributes, User};
use crate::rule::{PolicyRule, Rules};
use crate::{MASTERS, SERVICE_ACCOUNT_PREFIX};
use serde::{Deserialize, Deserializer};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A ClusterRoleBinding, or a RoleBinding of a namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Binding {
    /// Namespace; empty for a ClusterRoleBinding.
    pub namespace: String,
    pub name: String,
    pub role: RoleRef,
    pub subjects: Vec<SubjectRef>,
}

/// The role that a binding grants.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct RoleRef {
    /// `ClusterRole` or `Role`.
    pub kind: String,
    pub name: String,
}

/// A subject of a binding.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
pub struct SubjectRef {
    /// `User`, `Group` or `ServiceAccount`.
    pub kind: String,
    pub name: String,
    /// Namespace of a service account; the binding's own if it is empty.
    #[serde(default, deserialize_with = "text")]
    pub namespace: String,
}

fn text<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    Option::deserialize(deserializer).map(Option::unwrap_or_default)
}

/// The reason why a request is allowed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Grant {
    /// The user is an administrator, or the authorizer allows everything.
    Always,
    /// The user is a node, and the requested object belongs to it.
    Node,
    /// The binding grants a role that allows it.
    Binding(Arc<Binding>),
}

impl Grant {
    /// Returns the reason in upstream's words, or an empty string if upstream gives none.
    pub fn reason(&self, user: &User) -> String {
        let Grant::Binding(binding) = self else { return String::new() };
        let Binding { namespace, name, role, subjects } = &**binding;
        let (kind, name) = if namespace.is_empty() {
            ("ClusterRoleBinding", name.clone())
        } else {
            ("RoleBinding", format!("{name}/{namespace}"))
        };
        let subject = subjects.iter().find(|subject| subject.is(user, namespace)).map(|subject| {
            let of = if subject.namespace.is_empty() { namespace } else { &subject.namespace };
            let name =
                if subject.kind == SERVICE_ACCOUNT { format!("{}/{of}", subject.name) } else { subject.name.clone() };
            format!("{} {name:?}", subject.kind)
        });
        let subject = subject.unwrap_or_default();
        format!("RBAC: allowed by {kind} {name:?} of {} {:?} to {subject}", role.kind, role.name)
    }
}

const SERVICE_ACCOUNT: &str = "ServiceAccount";

impl SubjectRef {
    /// Returns the subject's user name; `None` for a group or an invalid subject.
    fn user(&self, binding_namespace: &str) -> Option<String> {
        match &*self.kind {
            "User" => Some(self.name.clone()),
            SERVICE_ACCOUNT => {
                let namespace = if self.namespace.is_empty() { binding_namespace } else { &self.namespace };
                (!namespace.is_empty()).then(|| format!("{SERVICE_ACCOUNT_PREFIX}{namespace}:{}", self.name))
            }
            _ => None,
        }
    }

    /// Returns whether the subject matches a user, in a binding of this namespace, which is empty for
    /// ClusterRoleBindings.
    pub fn is(&self, user: &User, binding_namespace: &str) -> bool {
        if self.kind == "Group" {
            return user.is_in(&self.name);
        }
        self.user(binding_namespace).is_some_and(|name| name == user.name)
    }
}

/// The bindings of one subject: by namespace, which is empty for those of the cluster, and by name.
type Bound = BTreeMap<String, BTreeMap<String, Arc<Binding>>>;

/// All roles and bindings.
#[derive(Debug, Default)]
pub struct RoleIndex {
    /// Rules by namespace, which is empty for ClusterRoles, and by name.
    roles: BTreeMap<String, BTreeMap<String, Rules>>,
    bindings: BTreeMap<(String, String), Arc<Binding>>,
    users: BTreeMap<String, Bound>,
    groups: BTreeMap<String, Bound>,
}

impl RoleIndex {
    /// Sets the rules of a role, or removes it. The namespace of a ClusterRole is empty.
    pub fn set_role(&mut self, namespace: &str, name: &str, rules: Option<Vec<PolicyRule>>) {
        let roles = self.roles.entry(namespace.to_owned()).or_default();
        match rules {
            Some(rules) => drop(roles.insert(name.to_owned(), rules.into())),
            None => drop(roles.remove(name)),
        }
        if roles.is_empty() {
            self.roles.remove(namespace);
        }
    }

    /// Adds a binding, or replaces the one with its name.
    pub fn set_binding(&mut self, binding: Binding) {
        self.remove_binding(&binding.namespace, &binding.name);
        let binding = Arc::new(binding);
        let (namespace, name) = (&binding.namespace, &binding.name);
        for subject in &binding.subjects {
            let bound = match subject.user(namespace) {
                Some(user) => self.users.entry(user).or_default(),
                None if subject.kind == "Group" => self.groups.entry(subject.name.clone()).or_default(),
                None => continue,
            };
            bound.entry(namespace.clone()).or_default().insert(name.clone(), Arc::clone(&binding));
        }
        self.bindings.insert((namespace.clone(), name.clone()), Arc::clone(&binding));
    }

    /// Removes a binding, if there is one. The namespace of a ClusterRoleBinding is empty.
    pub fn remove_binding(&mut self, namespace: &str, name: &str) {
        let Some(binding) = self.bindings.remove(&(namespace.to_owned(), name.to_owned())) else { return };
        for subject in &binding.subjects {
            match subject.user(namespace) {
                Some(user) => unbind(&mut self.users, &user, &binding),
                None => unbind(&mut self.groups, &subject.name, &binding),
            }
        }
    }

    /// Decides a request.
    ///
    /// # Errors
    /// The reason for the denial, which lists the missing roles that the user's bindings refer to. Usually empty.
    pub fn authorize(&self, user: &User, asked: &Attributes<'_>) -> Result<Grant, String> {
        if user.is_in(MASTERS) {
            return Ok(Grant::Always);
        }
        let allowed = self.scopes(user, asked.namespace).find_map(|bindings| {
            let allows = |binding: &&Arc<Binding>| self.rules_of(binding).is_some_and(|rules| rules.allow(asked));
            bindings.values().find(allows)
        });
        match allowed {
            Some(binding) => Ok(Grant::Binding(Arc::clone(binding))),
            None => Err(self.missing_roles(user, asked.namespace)),
        }
    }

    /// Returns the rules that a user has in a namespace, or only the cluster-wide ones if it is empty. There may be
    /// duplicates.
    pub fn rules(&self, user: &User, namespace: &str) -> Vec<PolicyRule> {
        let bindings = self.bindings_of(user, namespace);
        let mut rules: Vec<PolicyRule> = Vec::new();
        if user.is_in(MASTERS) {
            rules.extend(PolicyRule::everything());
        }
        rules.extend(
            bindings
                .values()
                .filter_map(|binding| self.rules_of(binding))
                .flat_map(|rules| rules.all().iter().cloned()),
        );
        rules
    }

    /// Returns whether there are any ClusterRoles.
    pub fn has_roles(&self) -> bool {
        self.roles.contains_key("")
    }

    /// Returns the rules of the role that a binding names; `None` if it does not exist.
    fn rules_of(&self, binding: &Binding) -> Option<&Rules> {
        let namespace = match &*binding.role.kind {
            "Role" if !binding.namespace.is_empty() => &binding.namespace,
            "ClusterRole" => "",
            _ => return None,
        };
        self.roles.get(namespace)?.get(&binding.role.name)
    }

    /// Returns the bindings of the user and of each group, for the cluster and then for the namespace.
    fn scopes<'a>(
        &'a self,
        user: &'a User,
        namespace: &'a str,
    ) -> impl Iterator<Item = &'a BTreeMap<String, Arc<Binding>>> {
        let places = ["", namespace].into_iter().take(if namespace.is_empty() { 1 } else { 2 });
        places.flat_map(move |place| {
            let own = self.users.get(&user.name);
            let of_groups = user.groups.iter().filter_map(|group| self.groups.get(group));
            own.into_iter().chain(of_groups).filter_map(move |bound| bound.get(place))
        })
    }

    /// Returns the bindings of a user, each once: those of the cluster first.
    fn bindings_of<'a>(&'a self, user: &'a User, namespace: &'a str) -> BTreeMap<(&'a str, &'a str), &'a Arc<Binding>> {
        let all = self.scopes(user, namespace).flat_map(BTreeMap::values);
        all.map(|binding| ((&*binding.namespace, &*binding.name), binding)).collect()
    }

    fn missing_roles(&self, user: &User, namespace: &str) -> String {
        let bindings = self.bindings_of(user, namespace);
        let missing = bindings.values().filter(|binding| self.rules_of(binding).is_none()).map(|binding| {
            let RoleRef { kind, name } = &binding.role;
            format!("{}.rbac.authorization.k8s.io {name:?} not found", kind.to_lowercase())
        });
        let mut reasons: Vec<String> = Vec::new();
        for reason in missing {
            if !reasons.contains(&reason) {
                reasons.push(reason);
            }
        }
        match &reasons[..] {
            [] => String::new(),
            [only] => format!("RBAC: {only}"),
            several => format!("RBAC: [{}]", several.join(", ")),
        }
    }
}

fn unbind(subjects: &mut BTreeMap<String, Bound>, subject: &str, binding: &Binding) {
    let Some(bound) = subjects.get_mut(subject) else { return };
    if let Some(bindings) = bound.get_mut(&binding.namespace) {
        bindings.remove(&binding.name);
        if bindings.is_empty() {
            bound.remove(&binding.namespace);
        }
    }
    if bound.is_empty() {
        subjects.remove(subject);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::{Expect, expect};

    fn rules(verbs: &str, resource: &str) -> Option<Vec<PolicyRule>> {
        let list = |text: &str| text.split(',').map(str::to_owned).collect();
        Some(vec![PolicyRule {
            verbs: list(verbs),
            api_groups: list(""),
            resources: list(resource),
            ..PolicyRule::default()
        }])
    }

    /// Creates a binding from `namespace/name role subject...`. The role and the subjects begin with their kind, as in
    /// `Role:edit`.
    fn binding(text: &str) -> Binding {
        let mut words = text.split(' ');
        let (namespace, name) = words.next().unwrap().split_once('/').unwrap();
        let pair = |text: &str| text.split_once(':').map(|(kind, name)| (kind.to_owned(), name.to_owned())).unwrap();
        let (kind, role) = pair(words.next().unwrap());
        let subject = |text: &str| {
            let (kind, name) = pair(text);
            let (name, namespace) = name.split_once('@').unwrap_or((&name, ""));
            SubjectRef { kind, name: name.to_owned(), namespace: namespace.to_owned() }
        };
        Binding {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            role: RoleRef { kind, name: role },
            subjects: words.map(subject).collect(),
        }
    }

    fn index() -> RoleIndex {
        let mut index = RoleIndex::default();
        index.set_role("", "view", rules("get,list", "pods"));
        index.set_role("a", "keys", rules("get", "secrets"));
        for text in [
            "/all ClusterRole:view Group:dev",
            "a/view ClusterRole:view User:ann ServiceAccount:robot",
            "a/keys Role:keys User:ann ServiceAccount:robot@b",
            "a/lost ClusterRole:gone User:ann",
            "/odd Role:keys User:ann Robot:x",
        ] {
            index.set_binding(binding(text));
        }
        index
    }

    fn check(index: &RoleIndex, user: &User, asked: &str, expected: Expect) {
        let words: Vec<&str> = asked.split(' ').collect();
        let namespace = words.get(2).copied().unwrap_or_default();
        let asked = Attributes { verb: words[0], resource: words[1], namespace, ..Attributes::default() };
        let shown = match index.authorize(user, &asked) {
            Ok(grant) => format!("yes {}", grant.reason(user)),
            Err(why) => format!("no {why}"),
        };
        expected.assert_eq(shown.trim());
    }

    #[test]
    fn permissions_come_from_bindings_of_the_user_and_its_groups() {
        let index = index();
        let (ann, dev) = (User::new("ann", &[]), User::new("eve", &["x", "dev"]));
        check(
            &index,
            &dev,
            "get pods b",
            expect![[r#"yes RBAC: allowed by ClusterRoleBinding "all" of ClusterRole "view" to Group "dev""#]],
        );
        check(
            &index,
            &dev,
            "list pods",
            expect![[r#"yes RBAC: allowed by ClusterRoleBinding "all" of ClusterRole "view" to Group "dev""#]],
        );
        check(&index, &dev, "get secrets a", expect!["no"]);
        check(
            &index,
            &ann,
            "get secrets a",
            expect![[r#"yes RBAC: allowed by RoleBinding "keys/a" of Role "keys" to User "ann""#]],
        );
        check(&index, &ann, "get secrets b", expect![[r#"no RBAC: role.rbac.authorization.k8s.io "keys" not found"#]]);
        check(
            &index,
            &ann,
            "delete pods a",
            expect![[
                r#"no RBAC: [role.rbac.authorization.k8s.io "keys" not found, clusterrole.rbac.authorization.k8s.io "gone" not found]"#
            ]],
        );
        check(&index, &User::new("root", &[MASTERS]), "delete pods a", expect!["yes"]);
    }

    #[test]
    fn a_service_account_subject_is_namespaced() {
        let index = index();
        let robot = |namespace: &str| User::new(&format!("{SERVICE_ACCOUNT_PREFIX}{namespace}:robot"), &[]);
        check(
            &index,
            &robot("a"),
            "get pods a",
            expect![[r#"yes RBAC: allowed by RoleBinding "view/a" of ClusterRole "view" to ServiceAccount "robot/a""#]],
        );
        check(&index, &robot("a"), "get secrets a", expect!["no"]);
        check(
            &index,
            &robot("b"),
            "get secrets a",
            expect![[r#"yes RBAC: allowed by RoleBinding "keys/a" of Role "keys" to ServiceAccount "robot/b""#]],
        );
        check(&index, &robot("b"), "get pods a", expect!["no"]);
    }

    #[test]
    fn removed_roles_and_bindings_grant_nothing() {
        let mut index = index();
        let (ann, dev) = (User::new("ann", &[]), User::new("eve", &["dev"]));
        index.remove_binding("", "all");
        check(&index, &dev, "get pods a", expect!["no"]);
        index.set_role("a", "keys", None);
        index.remove_binding("a", "lost");
        index.remove_binding("", "odd");
        check(&index, &ann, "get secrets a", expect![[r#"no RBAC: role.rbac.authorization.k8s.io "keys" not found"#]]);
        index.set_binding(binding("a/view ClusterRole:view User:eve"));
        check(
            &index,
            &dev,
            "get pods a",
            expect![[r#"yes RBAC: allowed by RoleBinding "view/a" of ClusterRole "view" to User "eve""#]],
        );
        index.set_binding(binding("a/keys Role:keys"));
        check(&index, &ann, "get pods a", expect!["no"]);
        index.remove_binding("a", "view");
        index.remove_binding("a", "keys");
        assert!(index.users.is_empty() && index.groups.is_empty() && index.bindings.is_empty(), "{index:?}");
    }

    #[test]
    fn the_rules_of_a_user_are_those_of_all_its_bindings() {
        let index = index();
        let ann = User::new("ann", &["dev"]);
        let verbs = |namespace: &str| {
            index.rules(&ann, namespace).iter().map(|rule| rule.verbs.join("+")).collect::<Vec<_>>().join(" ")
        };
        assert_eq!((verbs(""), verbs("a")), ("get+list".to_owned(), "get+list get get+list".to_owned()));
    }
}
