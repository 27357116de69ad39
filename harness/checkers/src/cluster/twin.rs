//! Compares a trial with its twin: finds the user writes that took effect, and compares the final states of both
//! trials.
//!
//! ```text
//! commits of the struck trial -> effective_writes -> (twin) -> arrival  \
//!                             -> arrival -------------------------------+-> compared, by C19 and by C32
//! ```

use super::facts::{PODS, Timeline, is_active, is_cordoned, is_ready};
use super::network::c32_endpoints_converge::{SERVICE_NAME, is_ready_endpoint};
use super::objects::{Parted, Parts, REGISTRY};
use super::workload_facts::{
    Bounds, FOREGROUND, NAMESPACES, SERVICES, can_run, controller_of, has_finalizer, is_going, namespace_of, owners_of,
    users_name,
};
use super::{Commit, Object, Pod, World};
use crate::findings::Findings;
use api::ObjectMeta;
use api::codec::Encode;
use api::k8s_openapi::Resource;
use record::{Answer, CONVERGE_NS, EffectiveWrite, FinalObjects, Record, Twin};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Label that distinguishes the pods of a Deployment's ReplicaSets.
const TEMPLATE_HASH: &str = "pod-template-hash";

/// The API server's own Service, which no user created.
const OWN_SERVICE: &str = "/registry/core/services/default/kubernetes";

/// Returns the user writes that took effect, in order of revision: creations, changes of Deployment specs and of
/// cordons, and deletions. Deletions of pods are left out if controllers replace these pods. NetworkPolicies are left
/// out, because no controller reads them, and so are pods and namespaces that do not exist at the end, with all that is in
/// them.
fn effective_writes(world: &World<'_>) -> Vec<EffectiveWrite> {
    let deleted = world.commits.iter().filter(|commit| commit.removes()).map(|commit| &*commit.key);
    let deleted: BTreeSet<&str> = deleted.filter_map(|key| key.strip_prefix(NAMESPACES)).collect();
    let timeline = &world.timeline;
    let lasts = |commit: &&Commit| {
        let namespace = commit.key.strip_prefix(NAMESPACES).or_else(|| namespace_of(&commit.key));
        let (old, new) = commit.pods();
        let last = || timeline.at_end(&commit.key).map(Object::uid);
        namespace.is_none_or(|namespace| !deleted.contains(namespace))
            && new.or(old).is_none_or(|pod| last() == Some(pod.uid()))
    };
    let commits = world.commits.iter().filter(|commit| &*commit.key != OWN_SERVICE).filter(lasts);
    commits.filter_map(effective_write).collect()
}

fn effective_write(commit: &Commit) -> Option<EffectiveWrite> {
    let write = |what, method, path, body: Value| {
        let content_type = if method == "PATCH" { "application/json-patch+json" } else { "application/json" };
        let (object, body) = (users_name(&commit.key), body.to_string());
        Some(EffectiveWrite { at_ns: commit.at_ns, what, object, method, path, content_type, body })
    };
    let (old, new) = (commit.old.as_deref(), commit.new.as_deref());
    if commit.creates() {
        return write("create", "POST", path_of(&commit.key, false)?, as_created(new?)?);
    }
    let path = path_of(&commit.key, true)?;
    let is_user_owned = |object: &Object| match object {
        Object::Deployment(_) | Object::Service(_) | Object::Budget(_) => true,
        Object::Pod(pod) => controller_of(&pod.metadata).is_none(),
        _ => false,
    };
    let was_going = old.is_some_and(|old| is_going(old.metadata()));
    match (old, new) {
        (Some(old), new) if is_user_owned(old) && !was_going && new.is_none_or(|new| is_going(new.metadata())) => {
            let foreground = new.is_some_and(|new| has_finalizer(new.metadata(), FOREGROUND));
            let policy = if foreground { "Foreground" } else { "Background" };
            let options = json!({"kind": "DeleteOptions", "apiVersion": "v1", "propagationPolicy": policy});
            write("delete", "DELETE", path, options)
        }
        (Some(Object::Deployment(old)), Some(Object::Deployment(new))) if old.spec != new.spec => {
            let spec = new.spec.as_deref().map(Encode::to_value);
            write("change", "PATCH", path, json!([{"op": "replace", "path": "/spec", "value": spec}]))
        }
        (Some(Object::Node(old)), Some(Object::Node(new))) => {
            let body = json!([{"op": "add", "path": "/spec/unschedulable", "value": is_cordoned(new)}]);
            if is_cordoned(old) == is_cordoned(new) { None } else { write("change", "PATCH", path, body) }
        }
        _ => None,
    }
}

/// Returns the object in the form in which a user created it, or `None` for an object that users do not create.
fn as_created(object: &Object) -> Option<Value> {
    match object {
        Object::Deployment(object) => Some(bare(object)),
        Object::Budget(object) => Some(bare(object)),
        Object::Namespace(object) => Some(bare(object)),
        Object::Service(object) => {
            let mut service = bare(object);
            // Each trial has its own free addresses and ports.
            for taken in ["clusterIP", "clusterIPs", "healthCheckNodePort"] {
                service["spec"].as_object_mut()?.remove(taken);
            }
            for port in service["spec"]["ports"].as_array_mut().into_iter().flatten() {
                port.as_object_mut()?.remove("nodePort");
            }
            Some(service)
        }
        Object::Pod(pod) if controller_of(&pod.metadata).is_none() => {
            let mut pod = bare(pod);
            // Their classes are not created.
            for ranked in ["priority", "priorityClassName", "preemptionPolicy"] {
                pod["spec"].as_object_mut()?.remove(ranked);
            }
            Some(pod)
        }
        _ => None,
    }
}

/// Returns an object without the fields that the API server and controllers add.
fn bare<K: Parted<Spec: Encode> + Resource>(object: &Parts<K>) -> Value {
    let ObjectMeta { name, namespace, labels, .. } = &*object.metadata;
    let metadata = json!({"name": name, "namespace": namespace, "labels": labels});
    let mut value = json!({"apiVersion": K::API_VERSION, "kind": K::KIND, "metadata": metadata});
    if let Some(spec) = &object.spec {
        value["spec"] = spec.to_value();
    }
    value
}

/// Returns the API path of the object at a registry key, or of its collection. `None` for kinds that users do not
/// write.
fn path_of(key: &str, own: bool) -> Option<String> {
    let parts: Vec<&str> = key.strip_prefix(REGISTRY)?.split('/').collect();
    let (group, resource) = (*parts.first()?, *parts.get(1)?);
    let version = match (group, resource) {
        ("apps", "deployments") => "/apis/apps/v1",
        ("policy", "poddisruptionbudgets") => "/apis/policy/v1",
        ("core", "services" | "namespaces" | "nodes" | "pods") => "/api/v1",
        _ => return None,
    };
    let name = parts.last()?;
    let namespace = namespace_of(key).map(|namespace| format!("/namespaces/{namespace}")).unwrap_or_default();
    let own = if own { format!("/{name}") } else { String::new() };
    Some(format!("{version}{namespace}/{resource}{own}"))
}

/// Returns the result of a twin, from its record.
fn twin(world: &World<'_>) -> Twin {
    let took_effect = |answer: &Answer| matches!(answer, Answer::Ok { .. });
    Twin {
        requests: world.record.cluster.requests.clone(),
        complete: world.record.cluster.writes.iter().all(|write| took_effect(&write.outcome)),
        end: arrival(&world.timeline),
    }
}

/// Returns the final state of a trial's objects.
fn arrival(timeline: &Timeline<'_>) -> FinalObjects {
    let mut arrival = FinalObjects::default();
    for (key, _) in timeline.below("/registry/apps/deployments/") {
        let Some(Object::Deployment(deployment)) = timeline.at_end(key) else { continue };
        let Some(spec) = &deployment.spec else { continue };
        if can_run(Some(&spec.template)) && !Bounds::of(spec).paused && !is_going(&deployment.metadata) {
            arrival.deployments.insert(name_of(&deployment.metadata), BTreeMap::new());
        }
        occupies(&mut arrival, &deployment.metadata);
    }
    for (key, _) in timeline.below(PODS) {
        let Some(Object::Pod(pod)) = timeline.at_end(key) else { continue };
        let Some(owner) = deployment_of(pod) else { continue };
        occupies(&mut arrival, &pod.metadata);
        let hash = pod.metadata.labels.as_ref().and_then(|labels| labels.get(TEMPLATE_HASH)).cloned();
        if let (Some(pods), true) = (arrival.deployments.get_mut(&owner), is_active(pod)) {
            let (all, ready) = pods.entry(hash.unwrap_or_default()).or_default();
            *all += 1;
            *ready += u64::from(is_ready(pod));
        }
    }
    for (key, _) in timeline.below(SERVICES).filter(|(key, _)| **key != *OWN_SERVICE) {
        let Some(Object::Service(service)) = timeline.at_end(key) else { continue };
        if !is_going(&service.metadata) {
            arrival.services.insert(name_of(&service.metadata), 0);
        }
        occupies(&mut arrival, &service.metadata);
    }
    count_endpoints(timeline, &mut arrival);
    for (key, _) in timeline.below(NAMESPACES) {
        let Some(namespace) = timeline.at_end(key) else { continue };
        let name = namespace.metadata().name.clone().unwrap_or_default();
        arrival.empty_namespaces.entry(name).or_insert(true);
    }
    arrival
}

fn count_endpoints(timeline: &Timeline<'_>, arrival: &mut FinalObjects) {
    for (key, _) in timeline.below("/registry/discovery.k8s.io/endpointslices/") {
        let Some(Object::EndpointSlice(slice)) = timeline.at_end(key) else { continue };
        let service = slice.metadata.labels.as_ref().and_then(|labels| labels.get(SERVICE_NAME));
        let Some(service) = service else { continue };
        let name = format!("{}/{service}", slice.metadata.namespace.as_deref().unwrap_or_default());
        if let Some(count) = arrival.services.get_mut(&name) {
            *count += slice.endpoints.iter().filter(|endpoint| is_ready_endpoint(endpoint)).count() as u64;
        }
    }
}

fn occupies(arrival: &mut FinalObjects, metadata: &ObjectMeta) {
    arrival.empty_namespaces.insert(metadata.namespace.clone().unwrap_or_default(), false);
}

fn name_of(metadata: &ObjectMeta) -> String {
    let (namespace, name) = (metadata.namespace.as_deref(), metadata.name.as_deref());
    format!("{}/{}", namespace.unwrap_or_default(), name.unwrap_or_default())
}

/// Returns a pod's Deployment as `namespace/name`. The name of a ReplicaSet consists of the Deployment's name and the
/// template hash.
fn deployment_of(pod: &Pod) -> Option<String> {
    let hash = pod.metadata.labels.as_ref()?.get(TEMPLATE_HASH)?;
    let set =
        owners_of(&pod.metadata).iter().find(|owner| owner.controller == Some(true) && owner.kind == "ReplicaSet")?;
    let name = set.name.strip_suffix(hash.as_str())?.strip_suffix('-')?;
    Some(format!("{}/{name}", pod.metadata.namespace.as_deref().unwrap_or_default()))
}

/// Returns the final states of the twin and of the struck trial. `None` if there is no twin in which all writes took
/// effect, or if the struck trial had too little time after the start of its quiet phase.
fn comparable<'a>(world: &'a World<'_>) -> Option<(&'a FinalObjects, FinalObjects)> {
    let twin = world.record.cluster.twin.as_ref().filter(|twin| twin.complete)?;
    let over = world.record.ended_ns.saturating_sub(world.quiet_ns) > CONVERGE_NS;
    over.then(|| (&twin.end, arrival(&world.timeline)))
}

/// Compares the Deployments and namespaces for C19. Each Deployment must have as many pods of the same template as in
/// the twin, and each namespace must be empty in both trials or in neither. Skips a Deployment if some of its pods are
/// not ready in either trial, because the other checks of C19 know what it may wait for.
pub(crate) fn compare_deployments(world: &World<'_>, findings: &mut Findings) {
    let Some((twin, here)) = comparable(world) else { return };
    let names = twin.deployments.keys().chain(here.deployments.keys());
    for name in names.collect::<BTreeSet<_>>() {
        let (there, here) = (twin.deployments.get(name), here.deployments.get(name));
        if !there.is_none_or(all_ready) || !here.is_none_or(all_ready) {
            continue;
        }
        findings.tested(1);
        if there != here {
            let text =
                format!("{name} has pods {here:?} (by template: all, ready), but {there:?} in the twin without faults");
            findings.violated(world.record.ended_ns, text);
        }
    }
    for (name, empty) in &here.empty_namespaces {
        findings.tested(1);
        if twin.empty_namespaces.get(name) != Some(empty) {
            let text = format!(
                "namespace {name} is {}empty, unlike in the twin without faults",
                if *empty { "" } else { "not " }
            );
            findings.violated(world.record.ended_ns, text);
        }
    }
}

/// Compares the Services for C32. Each must have as many ready endpoints as in the twin, if its Deployment has all of
/// its pods in both trials.
pub(crate) fn compare_services(world: &World<'_>, findings: &mut Findings) {
    let Some((twin, here)) = comparable(world) else { return };
    for (name, endpoints) in &here.services {
        // An app's Service has the same name as its Deployment.
        let (Some(there), true) = (twin.services.get(name), same_pods(twin, &here, name)) else { continue };
        findings.tested(1);
        if there != endpoints {
            let text = format!("{name} has {endpoints} ready endpoints, but {there} in the twin without faults");
            findings.violated(world.record.ended_ns, text);
        }
    }
}

fn same_pods(twin: &FinalObjects, here: &FinalObjects, name: &str) -> bool {
    let pods = here.deployments.get(name);
    pods.is_some_and(all_ready) && pods == twin.deployments.get(name)
}

fn all_ready(pods: &BTreeMap<String, (u64, u64)>) -> bool {
    pods.values().all(|(all, ready)| all == ready)
}

/// Returns the user writes of a record that took effect, or nothing for a trial without an orchestrator.
pub fn effective_writes_of(record: &Record) -> Vec<EffectiveWrite> {
    World::with(record, &crate::log::Log::new(record), effective_writes).unwrap_or_default()
}

/// Returns the result of a twin from its record. Empty for a trial without an orchestrator.
pub fn twin_of(record: &Record) -> Twin {
    World::with(record, &crate::log::Log::new(record), twin).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use crate::cluster::network::c32_endpoints_converge;
    use crate::cluster::workloads::c19_replicas_settle;
    use record::Guarantee;

    const WEB: &str = "apps/deployments/default/web";

    fn deployment(replicas: u32, more_metadata: &str) -> String {
        format!(
            r#"{{"metadata":{{"name":"web","namespace":"default","uid":"d","labels":{{"app":"web"}}{more_metadata}}},"spec":{{"replicas":{replicas},"selector":{{}},"template":{{"spec":{{"containers":[]}}}}}},"status":{{"replicas":1}}}}"#
        )
    }

    fn pod(name: &str, hash: &str, ready: bool) -> String {
        format!(
            r#"{{"metadata":{{"name":"{name}","namespace":"default","uid":"{name}","labels":{{"pod-template-hash":"{hash}"}},"ownerReferences":[{{"apiVersion":"apps/v1","kind":"ReplicaSet","name":"web-{hash}","uid":"r","controller":true}}]}},"spec":{{"containers":[]}},"status":{{"phase":"Running","conditions":[{{"type":"Ready","status":"{}"}}]}}}}"#,
            if ready { "True" } else { "False" }
        )
    }

    /// A Deployment with two ready pods, its Service, and its twin, changed by `alter`.
    fn history(alter: fn(&mut Twin)) -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        history.put("core/namespaces/default", r#"{"metadata":{"name":"default"}}"#);
        history.put(WEB, &deployment(2, ""));
        history.put("core/pods/default/a", &pod("a", "h1", true)).put("core/pods/default/b", &pod("b", "h1", true));
        history.put("core/services/default/web", r#"{"metadata":{"name":"web","namespace":"default"},"spec":{}}"#);
        history.put(
            "discovery.k8s.io/endpointslices/default/web-1",
            r#"{"metadata":{"name":"web-1","namespace":"default","labels":{"kubernetes.io/service-name":"web"}},"addressType":"IPv4","endpoints":[{"addresses":["10.0.0.1"],"conditions":{"ready":true}},{"addresses":["10.0.0.2"],"conditions":{"ready":true}},{"addresses":["10.0.0.3"],"conditions":{"ready":false}}]}"#,
        );
        let mut twin = twin_of(&history.record);
        assert!(twin.complete, "nobody wrote in vain");
        alter(&mut twin);
        history.record.cluster.twin = Some(twin);
        history
    }

    fn tested(check: fn(&World<'_>) -> record::Verdict, history: &ClusterHistoryBuilder) -> u64 {
        let mut without = ClusterHistoryBuilder::new();
        without.record = history.record.clone();
        without.record.cluster.twin = None;
        history.read(check).tested - without.read(check).tested
    }

    #[test]
    fn a_trial_that_arrives_where_its_twin_does_passes() {
        let same = history(|_| {});
        // C19 tests the Deployment and its namespace, and C32 tests the Service.
        assert_eq!((tested(c19_replicas_settle::check, &same), tested(c32_endpoints_converge::check, &same)), (2, 1));
        assert_eq!(same.read(c32_endpoints_converge::check).guarantee, Guarantee::C32);
        assert!(same.read(c32_endpoints_converge::check).violations.is_empty());
    }

    #[test]
    fn a_trial_that_arrives_elsewhere_is_flagged() {
        let other_template = |twin: &mut Twin| {
            twin.end.deployments.insert("default/web".into(), BTreeMap::from([("h2".into(), (2, 2))]));
        };
        history(other_template).flags(c19_replicas_settle::check, "default/web has pods");
        let gone = |twin: &mut Twin| twin.end.deployments.clear();
        history(gone).flags(c19_replicas_settle::check, "default/web has pods");
        let emptied = |twin: &mut Twin| twin.end.empty_namespaces = BTreeMap::from([("default".into(), true)]);
        history(emptied).flags(c19_replicas_settle::check, "namespace default is not empty");
        let fewer = |twin: &mut Twin| twin.end.services = BTreeMap::from([("default/web".into(), 1)]);
        history(fewer).flags(c32_endpoints_converge::check, "default/web has 2 ready endpoints");
    }

    #[test]
    fn a_twin_that_was_refused_something_or_has_not_settled_says_nothing() {
        let refused = history(|twin| (twin.complete, twin.end.deployments) = (false, BTreeMap::new()));
        assert_eq!(
            (tested(c19_replicas_settle::check, &refused), tested(c32_endpoints_converge::check, &refused)),
            (0, 0)
        );
        let unsettled = history(|twin| {
            twin.end.deployments.insert("default/web".into(), BTreeMap::from([("h1".into(), (2, 1))]));
        });
        // C19 still tests the namespace.
        assert_eq!(
            (tested(c19_replicas_settle::check, &unsettled), tested(c32_endpoints_converge::check, &unsettled)),
            (1, 0)
        );
    }

    #[test]
    fn writes_that_took_effect_are_those_of_users_in_order_of_revision() {
        let mut history = ClusterHistoryBuilder::new();
        history.put("core/namespaces/team", r#"{"metadata":{"name":"team","uid":"n"},"status":{"phase":"Active"}}"#);
        history.put(WEB, &deployment(2, ""));
        // The controller adds an annotation, then a user scales the Deployment.
        history.put(WEB, &deployment(2, r#","annotations":{"deployment.kubernetes.io/revision":"1"}"#));
        history.at(5).put(WEB, &deployment(3, ""));
        history.put("core/pods/default/a", &pod("a", "h1", true));
        history.put(
            "core/pods/default/once",
            r#"{"metadata":{"name":"once","namespace":"default","uid":"o"},"spec":{"containers":[]}}"#,
        );
        history.put("core/nodes/n1", r#"{"metadata":{"name":"n1"},"spec":{}}"#);
        history.put("core/nodes/n1", r#"{"metadata":{"name":"n1"},"spec":{"unschedulable":true}}"#);
        history.at(9).put(
            WEB,
            &deployment(3, r#","deletionTimestamp":"2030-01-01T00:00:00Z","finalizers":["foregroundDeletion"]"#),
        );
        history.delete(WEB);
        let writes = effective_writes_of(&history.record);
        let seen: Vec<String> =
            writes.iter().map(|it| format!("{} {} {}", it.at_ns / 1_000_000_000, it.method, it.path)).collect();
        let expected = [
            "1 POST /api/v1/namespaces",
            "1 POST /apis/apps/v1/namespaces/default/deployments",
            "5 PATCH /apis/apps/v1/namespaces/default/deployments/web",
            "5 POST /api/v1/namespaces/default/pods",
            "5 PATCH /api/v1/nodes/n1",
            "9 DELETE /apis/apps/v1/namespaces/default/deployments/web",
        ];
        assert_eq!(seen, expected);
        assert!(!writes[1].body.contains("status") && !writes[1].body.contains("uid"), "{}", writes[1].body);
        assert!(writes[5].body.contains("Foreground"), "{}", writes[5].body);
        assert_eq!(writes[5].object, "deployments default/web");
    }
}
