//! The default roles and bindings: created at the first start and reconciled at each later one, as in upstream.
//! Unlike there, they are also reconciled after one of the whole cluster was deleted.
//!
//! A role gets its missing rules and keeps those that users have added; the same goes for the subjects of a binding.
//! The annotation `rbac.authorization.kubernetes.io/autoupdate: "false"` keeps an object as it is.
//!
//! Clusters that predate RBAC keep working: a certificate from before their first start with RBAC keeps the permissions
//! that every user had then. A binding grants these, and can be deleted.
//!
//! **Invariant:** a cluster gets that binding at most once, and a new one never
//! (`only_an_older_cluster_keeps_its_rights`).

use crate::core::Core;
use crate::identity::before_roles::{BEFORE_ROLES, Introduction, NODES_BEFORE_ROLES};
use crate::ids::new_uid;
use crate::model;
use crate::storage::store::status;
use crate::storage::stored::{PLAIN, map_at, seconds};
use crate::storage::{keys, lookup};
use crate::txn::pending::PendingTxn;
use api::{Resource, Status, resource};
use rbac::policy::{self, AGGREGATE, DefaultRole, Policy};
use rbac::{Binding, PolicyRule, uncovered};
use rt::task::BoxFuture;
use serde_json::{Map, Value, json};
use std::sync::Arc;
use store::mvcc::Tree;

/// The default role for node networking, which agents of older versions run under the node's own name.
const NODE_NETWORK: &str = "seaworthy:node-network";

/// The rules that stored default roles lose, by role and resource. A write of an Ingress's status can also change its
/// annotations, and so its class, which decides whether nodes get its certificate.
const WITHDRAWN: [(&str, &str); 1] = [(NODE_NETWORK, "ingresses/status")];

const LABEL: (&str, &str) = ("kubernetes.io/bootstrapping", "rbac-defaults");
const AUTO_UPDATE: &str = "rbac.authorization.kubernetes.io/autoupdate";
const GROUP: &str = "rbac.authorization.k8s.io";

/// Creates missing default roles and bindings, and reconciles the others. Namespaced ones are created once their
/// namespace exists.
///
/// Bindings are written first, and then all ClusterRoles in one transaction: until there are any, authorizers use the
/// default ones.
///
/// # Errors
/// The store is unavailable.
pub fn reconcile(core: &Core) -> BoxFuture<'_, Result<(), Status>> {
    Box::pin(async move {
        for part in [bindings, roles] {
            let mut attempts = 0;
            loop {
                let tree = core.store.tree().await.map_err(status)?;
                let mut plan = Plan { core, tree: &tree, change: PendingTxn::new(), writes: false };
                part(&mut plan)?;
                if !plan.writes || core.store.txn_from_reserve(plan.change.into_txn()).await.map_err(status)?.succeeded
                {
                    break;
                }
                mark::sometimes!("default roles reconciled by several servers at once");
                attempts += 1;
                if attempts == MAX_ATTEMPTS {
                    return Err(Status::unavailable("others keep changing the default roles"));
                }
            }
        }
        Ok(())
    })
}

/// Returns whether a default ClusterRole or ClusterRoleBinding is missing.
pub(super) fn is_incomplete(tree: &Tree) -> bool {
    let roles = policy::defaults().roles.iter().map(|it| ("ClusterRole", &it.namespace, &it.name));
    let bindings = policy::defaults().bindings.iter().map(|it| ("ClusterRoleBinding", &it.namespace, &it.name));
    let mut all = roles.chain(bindings).filter(|(_, namespace, _)| namespace.is_empty());
    all.any(|(kind, _, name)| resource::find(GROUP, kind).and_then(|it| lookup::object(tree, it, "", name)).is_none())
}

/// Maximum number of attempts while other servers reconcile concurrently.
const MAX_ATTEMPTS: usize = 10;

fn bindings(plan: &mut Plan<'_>) -> Result<(), Status> {
    policy::defaults().bindings.iter().try_for_each(|binding| plan.binding(binding))
}

fn roles(plan: &mut Plan<'_>) -> Result<(), Status> {
    if plan.tree.get(keys::INTRODUCTION.as_bytes()).is_none() {
        plan.record_first_start()?;
    }
    let policy = policy::defaults();
    policy.roles.iter().try_for_each(|role| plan.role(policy, role))
}

struct Plan<'a> {
    core: &'a Core,
    tree: &'a Tree,
    change: PendingTxn,
    writes: bool,
}

impl Plan<'_> {
    /// Records whether the cluster predates RBAC. If so, its users keep their permissions.
    fn record_first_start(&mut self) -> Result<(), Status> {
        let existed = self.tree.get(&keys::namespace("kube-system")).is_some();
        if existed {
            self.keep_older_rights()?;
            tracing::warn!(
                binding = BEFORE_ROLES,
                "this cluster has roles from now on. Certificates that were issued before, except those of nodes, \
                 keep their rights through a ClusterRoleBinding; delete it when everybody has a role"
            );
        }
        let introduction = Introduction { upgraded: existed.then(|| self.core.now().as_second()) };
        let text = serde_json::to_vec(&introduction).map_err(Status::internal)?;
        self.change.expect(keys::INTRODUCTION.into(), 0);
        self.change.put(keys::INTRODUCTION.into(), text.into());
        self.writes = true;
        Ok(())
    }

    fn role(&mut self, policy: &Policy, role: &DefaultRole) -> Result<(), Status> {
        let kind = if role.namespace.is_empty() { "ClusterRole" } else { "Role" };
        let expected = role_object(role);
        self.ensure(kind, (&role.namespace, &role.name), expected, |object| {
            // The aggregation controller may be slower than the first user.
            let rules = policy.gathered(role);
            set(object, "rules", json!(rules));
        })
    }

    fn binding(&mut self, binding: &Binding) -> Result<(), Status> {
        let kind = if binding.namespace.is_empty() { "ClusterRoleBinding" } else { "RoleBinding" };
        self.ensure(kind, (&binding.namespace, &binding.name), binding_object(binding), |_| {})
    }

    /// Creates an object, which `complete` may change first, or completes the existing one.
    fn ensure(
        &mut self,
        kind: &str,
        (namespace, name): (&str, &str),
        expected: Value,
        complete: impl Fn(&mut Value),
    ) -> Result<(), Status> {
        let resource = resource::find(GROUP, kind).expect("roles and bindings are in the table of resources");
        if !namespace.is_empty() && self.tree.get(&keys::namespace(namespace)).is_none() {
            return Ok(());
        }
        let key = keys::object(resource, namespace, name);
        let Some(stored) = lookup::object(self.tree, resource, namespace, name) else {
            let mut object = expected;
            complete(&mut object);
            return self.create(resource, (namespace, name), object);
        };
        let existing: Value = stored.parse()?;
        if let Some(completed) = completed(&existing, &expected) {
            tracing::info!(kind, name, "completed a default role or binding");
            self.change.expect(key.clone(), stored.revision);
            self.change.put(key, stored.replaced(&completed));
            self.writes = true;
        }
        Ok(())
    }

    fn create(
        &mut self,
        resource: &Arc<Resource>,
        (namespace, name): (&str, &str),
        mut object: Value,
    ) -> Result<(), Status> {
        let metadata = map_at(&mut object, "metadata").expect("objects here have metadata");
        metadata.insert("name".to_owned(), name.into());
        if !namespace.is_empty() {
            metadata.insert("namespace".to_owned(), namespace.into());
        }
        metadata.insert("uid".to_owned(), new_uid(&mut self.core.random()).into());
        metadata.insert("creationTimestamp".to_owned(), seconds(self.core.now()));
        let mut document = vec![PLAIN];
        model::create_document(resource, &object, &mut document)?;
        let key = keys::object(resource, namespace, name);
        self.change.expect(key.clone(), 0);
        self.change.put(key, document.into());
        self.writes = true;
        Ok(())
    }

    /// Adds the roles and bindings for certificates that predate RBAC.
    fn keep_older_rights(&mut self) -> Result<(), Status> {
        let verbs = ["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"];
        let rules = json!([{"verbs": verbs, "apiGroups": ["*"], "resources": ["*"]}]);
        let all = [(BEFORE_ROLES, Some(rules), BEFORE_ROLES), (NODES_BEFORE_ROLES, None, NODE_NETWORK)];
        for (name, rules, role) in all {
            if let Some(rules) = rules {
                self.create_missing("ClusterRole", name, json!({"metadata": {}, "rules": rules}))?;
            }
            let role = json!({"apiGroup": GROUP, "kind": "ClusterRole", "name": role});
            let subjects = json!([{"apiGroup": GROUP, "kind": "Group", "name": name}]);
            let binding = json!({"metadata": {}, "roleRef": role, "subjects": subjects});
            self.create_missing("ClusterRoleBinding", name, binding)?;
        }
        Ok(())
    }

    fn create_missing(&mut self, kind: &str, name: &str, object: Value) -> Result<(), Status> {
        let resource = resource::find(GROUP, kind).expect("roles and bindings are in the table of resources");
        match lookup::object(self.tree, resource, "", name) {
            Some(_) => Ok(()),
            None => self.create(resource, ("", name), object),
        }
    }
}

fn metadata(labels: Map<String, Value>) -> Value {
    let mut labels = labels;
    labels.insert(LABEL.0.to_owned(), LABEL.1.into());
    json!({"labels": labels, "annotations": {AUTO_UPDATE: "true"}})
}

fn role_object(role: &DefaultRole) -> Value {
    let labels = role.part_of.iter().map(|label| (format!("{AGGREGATE}{label}"), "true".into())).collect();
    let mut object = json!({"metadata": metadata(labels), "rules": role.rules});
    if !role.aggregates.is_empty() {
        let selectors =
            role.aggregates.iter().map(|label| json!({"matchLabels": {format!("{AGGREGATE}{label}"): "true"}}));
        object["aggregationRule"] = json!({"clusterRoleSelectors": selectors.collect::<Vec<_>>()});
    }
    object
}

fn binding_object(binding: &Binding) -> Value {
    let subjects = binding.subjects.iter().map(|subject| match &*subject.kind {
        "ServiceAccount" => json!({"kind": subject.kind, "name": subject.name, "namespace": subject.namespace}),
        _ => json!({"apiGroup": GROUP, "kind": subject.kind, "name": subject.name}),
    });
    json!({
        "metadata": metadata(Map::new()),
        "roleRef": {"apiGroup": GROUP, "kind": binding.role.kind, "name": binding.role.name},
        "subjects": subjects.collect::<Vec<_>>(),
    })
}

fn set(object: &mut Value, field: &str, value: Value) {
    if let Some(object) = object.as_object_mut() {
        object.insert(field.to_owned(), value);
    }
}

/// Returns an existing role or binding, extended to cover the expected one and without withdrawn rules; `None` if that
/// changes nothing.
fn completed(existing: &Value, expected: &Value) -> Option<Value> {
    let mut object = existing.clone();
    if existing.pointer("/metadata/annotations").and_then(|it| it.get(AUTO_UPDATE)) == Some(&"false".into()) {
        return None;
    }
    for field in ["labels", "annotations"] {
        let wanted = expected.pointer(&format!("/metadata/{field}")).and_then(Value::as_object)?;
        let present = map_at(map_value(&mut object, "metadata")?, field)?;
        for (key, value) in wanted {
            present.entry(key.clone()).or_insert_with(|| value.clone());
        }
    }
    if let Some(role) = expected.get("roleRef") {
        if existing.get("roleRef") != Some(role) {
            // The role of a binding is immutable, so the binding is recreated.
            set(&mut object, "roleRef", role.clone());
        }
        extend(&mut object, "subjects", expected.get("subjects"));
    } else {
        let rules = |object: &Value| -> Vec<PolicyRule> {
            object.get("rules").cloned().and_then(|rules| serde_json::from_value(rules).ok()).unwrap_or_default()
        };
        let mut held = rules(existing);
        let is_withdrawn = |rule: &mut PolicyRule| {
            WITHDRAWN
                .iter()
                .any(|(role, resource)| existing["metadata"]["name"] == *role && rule.resources == [*resource])
        };
        let withdrawn = held.extract_if(.., is_withdrawn).count();
        let missing = uncovered(&held.iter().collect::<Vec<_>>(), &rules(expected));
        if withdrawn > 0 || !missing.is_empty() {
            set(&mut object, "rules", json!(held.into_iter().chain(missing).collect::<Vec<_>>()));
        }
        match expected.get("aggregationRule") {
            None => drop(object.as_object_mut()?.remove("aggregationRule")),
            Some(wanted) => {
                let present = map_value(&mut object, "aggregationRule")?;
                extend(present, "clusterRoleSelectors", wanted.get("clusterRoleSelectors"));
            }
        }
    }
    (object != *existing).then_some(object)
}

/// Appends missing items to a list.
fn extend(object: &mut Value, field: &str, wanted: Option<&Value>) {
    let wanted = wanted.and_then(Value::as_array).into_iter().flatten();
    let mut items = object.get(field).and_then(Value::as_array).cloned().unwrap_or_default();
    let before = items.len();
    for item in wanted {
        if !items.contains(item) {
            items.push(item.clone());
        }
    }
    if items.len() > before {
        set(object, field, items.into());
    }
}

fn map_value<'a>(object: &'a mut Value, field: &str) -> Option<&'a mut Value> {
    map_at(object, field)?;
    object.get_mut(field)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn role(name: &str) -> Value {
        role_object(policy::defaults().roles.iter().find(|role| role.name == name).expect("a default role"))
    }

    #[test]
    fn a_role_keeps_added_rules_and_gets_missing_ones() {
        let expected = role("system:public-info-viewer");
        assert_eq!(completed(&expected, &expected), None);
        let mut changed = expected.clone();
        changed["rules"] = json!([{"verbs": ["get"], "nonResourceURLs": ["/healthz", "/own"]}]);
        changed["metadata"]["labels"]["own"] = "x".into();
        let again = completed(&changed, &expected).expect("it lacks paths");
        assert_eq!((&again["rules"][0], &again["metadata"]["labels"]["own"]), (&changed["rules"][0], &"x".into()));
        assert!(again["rules"].to_string().contains("/livez"));
        assert_eq!(completed(&again, &expected), None);
        changed["metadata"]["annotations"][AUTO_UPDATE] = "false".into();
        assert_eq!(completed(&changed, &expected), None);
    }

    #[test]
    fn a_stored_role_loses_a_withdrawn_rule() {
        let mut expected = role(NODE_NETWORK);
        expected["metadata"]["name"] = NODE_NETWORK.into();
        let mut stored = expected.clone();
        let rule = json!({"verbs": ["patch"], "apiGroups": ["networking.k8s.io"], "resources": ["ingresses/status"]});
        stored["rules"].as_array_mut().expect("rules").push(rule);
        assert_eq!(completed(&stored, &expected), Some(expected));
    }

    #[test]
    fn a_binding_gets_its_subjects_and_its_role_back() {
        let bindings = &policy::defaults().bindings;
        let expected = binding_object(bindings.iter().find(|it| it.name == "system:discovery").expect("a binding"));
        let mut changed = expected.clone();
        changed["subjects"] = json!([{"apiGroup": GROUP, "kind": "User", "name": "ann"}]);
        changed["roleRef"]["name"] = "view".into();
        let again = completed(&changed, &expected).expect("it differs");
        assert_eq!((&again["roleRef"], again["subjects"].as_array().map(Vec::len)), (&expected["roleRef"], Some(2)));
        assert_eq!(completed(&again, &expected), None);
    }
}
