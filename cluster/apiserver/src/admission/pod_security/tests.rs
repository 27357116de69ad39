//! Upstream's test data: `facts/pod_security.tsv` has a line for each pod, with the levels and versions at which it was
//! tested, its definition, and the message, if it is refused. Pods are written as edits of the line `base` there.

use super::policy::Version;
use super::*;
use expect_test::{Expect, expect};
use serde_json::{Value, json};

const FACTS: &str = include_str!("../../../facts/pod_security.tsv");

struct Fact {
    name: &'static str,
    rules: Vec<LevelVersion>,
    object: Value,
    message: &'static str,
}

fn facts() -> Vec<Fact> {
    let rules = |text: &str| {
        let (level, minors) = text.split_once(':').unwrap();
        let level = if level == "baseline" { Level::Baseline } else { Level::Restricted };
        let (first, last) = minors.split_once('-').unwrap();
        let minors = first.parse::<i64>().unwrap()..=last.parse().unwrap();
        minors.map(|minor| LevelVersion { level, version: Version::Minor(minor) }).collect::<Vec<_>>()
    };
    let fact = |line: &'static str| {
        let [name, at, object, message] = line.split('\t').collect::<Vec<_>>()[..] else { panic!("{line}") };
        let object = serde_json::from_str(object).unwrap();
        Fact { name, rules: at.split(' ').flat_map(rules).collect(), object, message }
    };
    FACTS.lines().map(fact).collect()
}

/// Changes the values at some paths.
fn edit(object: &mut Value, edits: &Value) {
    for (path, value) in edits.as_object().unwrap() {
        let (parent, field) = path.rsplit_once('/').unwrap();
        object.pointer_mut(parent).unwrap()[field.replace("~1", "/")] = value.clone();
    }
}

fn evaluate(rule: LevelVersion, pod: &Value) -> String {
    let pod: Pod = serde_json::from_value(pod.clone()).unwrap();
    let spec = pod.spec.unwrap();
    details(&violations(rule, &PodView::new(pod.metadata.annotations.as_ref(), &spec)))
}

#[test]
fn results_match_upstreams_test_data() {
    let facts = facts();
    let bases = facts.iter().filter(|fact| fact.name == "base");
    let bases: BTreeMap<LevelVersion, &Value> =
        bases.flat_map(|fact| fact.rules.iter().map(|rule| (*rule, &fact.object))).collect();
    let mut tried = 0;
    for Fact { name, rules, object, message } in &facts {
        for rule in rules {
            let mut pod = bases[rule].clone();
            if *name != "base" {
                edit(&mut pod, object);
            }
            assert_eq!(evaluate(*rule, &pod), *message, "{rule} {pod}");
            tried += 1;
        }
    }
    assert_eq!(tried, 4241);
}

/// Checks the result of a level's newest version for a pod with one container.
fn check(level: Level, edits: Value, expected: Expect) {
    let mut pod = json!({"metadata": {}, "spec": {"containers": [{"name": "c"}]}});
    edit(&mut pod, &edits);
    expected.assert_eq(&evaluate(LevelVersion { level, version: Version::Latest }, &pod).replace("), ", "),\n"));
}

#[test]
fn ephemeral_containers_are_checked_like_others() {
    let context = json!({"privileged": true, "capabilities": {"drop": ["ALL"], "add": ["SYS_TIME", "KILL"]}});
    let container = json!([{"name": "debug", "securityContext": context}]);
    check(Level::Privileged, json!({"/spec/ephemeralContainers": container}), expect![[""]]);
    check(
        Level::Baseline,
        json!({"/spec/ephemeralContainers": container}),
        expect![[r#"
        non-default capabilities (container "debug" must not include "SYS_TIME" in securityContext.capabilities.add),
        privileged (container "debug" must not set securityContext.privileged=true)"#]],
    );
    check(
        Level::Restricted,
        json!({"/spec/ephemeralContainers": container}),
        expect![[r#"
        privileged (container "debug" must not set securityContext.privileged=true),
        allowPrivilegeEscalation != false (containers "c", "debug" must set securityContext.allowPrivilegeEscalation=false),
        unrestricted capabilities (container "c" must set securityContext.capabilities.drop=["ALL"]; container "debug" must not include "KILL", "SYS_TIME" in securityContext.capabilities.add),
        runAsNonRoot != true (pod or containers "c", "debug" must set securityContext.runAsNonRoot=true),
        seccompProfile (pod or containers "c", "debug" must set securityContext.seccompProfile.type to "RuntimeDefault" or "Localhost")"#]],
    );
}

#[test]
fn a_pod_with_a_user_namespace_may_be_root() {
    let edits = |host_users: bool| {
        let context = json!({"runAsUser": 0, "procMount": "Unmasked"});
        json!({"/spec/hostUsers": host_users, "/spec/containers/0/securityContext": context})
    };
    check(
        Level::Baseline,
        edits(true),
        expect![[r#"procMount (container "c" must not set securityContext.procMount to "Unmasked")"#]],
    );
    check(Level::Baseline, edits(false), expect![[""]]);
    check(
        Level::Restricted,
        edits(false),
        expect![[r#"
        allowPrivilegeEscalation != false (container "c" must set securityContext.allowPrivilegeEscalation=false),
        unrestricted capabilities (container "c" must set securityContext.capabilities.drop=["ALL"]),
        procMount (container "c" must not set securityContext.procMount to "Unmasked"),
        seccompProfile (pod or container "c" must set securityContext.seccompProfile.type to "RuntimeDefault" or "Localhost")"#]],
    );
}

#[test]
fn all_violations_are_listed_in_order_of_name() {
    let edits = json!({
        "/metadata/annotations": {"container.apparmor.security.beta.kubernetes.io/c": "unconfined"},
        "/spec/hostNetwork": true,
        "/spec/hostPID": true,
        "/spec/securityContext": {
            "runAsUser": 0,
            "runAsNonRoot": false,
            "appArmorProfile": {"type": "Unconfined"},
            "seLinuxOptions": {"type": "x", "user": "u", "role": "r"},
            "seccompProfile": {"type": "Unconfined"},
            "sysctls": [{"name": "a", "value": "1"}, {"name": "b", "value": "1"}],
            "windowsOptions": {"hostProcess": true},
        },
        "/spec/containers/0/ports": [{"containerPort": 1, "hostPort": 9}, {"containerPort": 2, "hostPort": 10}],
        "/spec/containers/0/lifecycle": {"preStop": {"httpGet": {"host": "h", "port": 1}}},
        "/spec/containers/0/livenessProbe": {"tcpSocket": {"host": "g", "port": 1}},
        "/spec/volumes": [{"name": "v", "hostPath": {"path": "/"}}, {"name": "w", "nfs": {"server": "s", "path": "/"}}],
    });
    check(
        Level::Baseline,
        edits.clone(),
        expect![[r#"
        forbidden AppArmor profiles (pod and annotation must not set AppArmor profile type to "Unconfined", "container.apparmor.security.beta.kubernetes.io/c="unconfined""),
        host namespaces (hostNetwork=true, hostPID=true),
        hostPath volumes (volume "v"),
        hostPort (container "c" uses hostPorts 10, 9),
        probe or lifecycle host (container "c" uses probe or lifecycle hosts "g", "h"),
        seLinuxOptions (pod set forbidden securityContext.seLinuxOptions: type "x"; user may not be set; role may not be set),
        seccompProfile (pod must not set securityContext.seccompProfile.type to "Unconfined"),
        forbidden sysctls (a, b),
        hostProcess (pod must not set securityContext.windowsOptions.hostProcess=true)"#]],
    );
    check(
        Level::Restricted,
        edits,
        expect![[r#"
        forbidden AppArmor profiles (pod and annotation must not set AppArmor profile type to "Unconfined", "container.apparmor.security.beta.kubernetes.io/c="unconfined""),
        host namespaces (hostNetwork=true, hostPID=true),
        hostPort (container "c" uses hostPorts 10, 9),
        probe or lifecycle host (container "c" uses probe or lifecycle hosts "g", "h"),
        seLinuxOptions (pod set forbidden securityContext.seLinuxOptions: type "x"; user may not be set; role may not be set),
        forbidden sysctls (a, b),
        hostProcess (pod must not set securityContext.windowsOptions.hostProcess=true),
        allowPrivilegeEscalation != false (container "c" must set securityContext.allowPrivilegeEscalation=false),
        unrestricted capabilities (container "c" must set securityContext.capabilities.drop=["ALL"]),
        restricted volume types (volumes "v", "w" use restricted volume types "hostPath", "nfs"),
        runAsNonRoot != true (pod must not set securityContext.runAsNonRoot=false),
        runAsUser=0 (pod must not set runAsUser=0),
        seccompProfile (pod must not set securityContext.seccompProfile.type to "Unconfined")"#]],
    );
}

#[test]
fn only_new_images_and_containers_are_checked_in_updates() {
    let spec = |value: Value| serde_json::from_value::<PodSpec>(value).unwrap();
    let old =
        json!({"containers": [{"name": "a", "image": "i"}], "ephemeralContainers": [{"name": "e", "image": "i"}]});
    let changed = |path: &str, value: Value| {
        let mut new = old.clone();
        *new.pointer_mut(path).unwrap() = value;
        has_new_images(&spec(old.clone()), &spec(new))
    };
    assert!(!changed("/containers/0/name", "a".into()));
    assert!(!changed("/ephemeralContainers", json!([])));
    assert!(changed("/containers/0/image", "j".into()));
    assert!(changed("/ephemeralContainers/0/image", "j".into()));
    assert!(changed("/ephemeralContainers/0/name", "f".into()));
}
