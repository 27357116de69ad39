//! Admission rules that are added and removed through one server, and tested immediately through another.

use crate::cluster::actor::Actor;
use crate::cluster::requests::ApiWrite;
use crate::cluster::tasks::Tasks;
use record::{AdmissionRule, Answer, ENFORCE_LABEL, GUARDED};
use rt::random::Random;
use serde_json::{Value, json};
use std::ops::Range;

/// Time between two changes of a rule.
const CHANGE_MS: Range<u64> = 100..3_000;

pub(crate) fn start(tasks: &mut Tasks) {
    for rule in AdmissionRule::ALL {
        tasks.actor(|actor| exercise(actor, rule));
    }
}

/// Changes a rule until the faults end. After each change, tries to create a pod that violates it.
async fn exercise(mut actor: Actor, rule: AdmissionRule) {
    actor.retry_write(&ApiWrite::namespace(GUARDED)).await;
    let create = ApiWrite::create_object("pods", GUARDED, rule.offender(), violating_pod(rule));
    while actor.pause_during_faults(CHANGE_MS).await {
        let change = change(rule, &mut actor.random);
        actor.perform(&change).await;
        if let Answer::Ok { .. } | Answer::Refused { code: 409, .. } = actor.perform(&create).await {
            actor.perform(&ApiWrite::delete_pod(GUARDED, rule.offender())).await;
        }
    }
}

/// Generates a request that adds or removes a rule, or a part of it.
fn change(rule: AdmissionRule, random: &mut Random) -> ApiWrite {
    let sets = random.chance(600);
    let (resource, namespace, spec) = match rule {
        AdmissionRule::PodSecurity => {
            let patch = json!({"metadata": {"labels": {ENFORCE_LABEL: sets.then_some("baseline")}}});
            return ApiWrite::patch_object("relabel", "namespaces", GUARDED, "", patch);
        }
        AdmissionRule::LimitRange => {
            ("limitranges", GUARDED, json!({"limits": [{"type": "Container", "max": {"cpu": "100m"}}]}))
        }
        AdmissionRule::Policy if random.chance(500) => ("validatingadmissionpolicies", "", policy()),
        AdmissionRule::Policy => {
            ("validatingadmissionpolicybindings", "", json!({"policyName": GUARDED, "validationActions": ["Deny"]}))
        }
        AdmissionRule::Mutation if random.chance(500) => ("mutatingadmissionpolicies", "", mutating_policy(random)),
        AdmissionRule::Mutation => ("mutatingadmissionpolicybindings", "", json!({"policyName": GUARDED})),
    };
    if sets {
        ApiWrite::create_object(resource, namespace, GUARDED, json!({"metadata": {"name": GUARDED}, "spec": spec}))
    } else {
        ApiWrite::delete_object(resource, namespace, GUARDED, json!({}))
    }
}

fn policy() -> Value {
    json!({
        "matchConstraints": new_guarded_pods(),
        "validations": [{"expression": "object.metadata.labels.signed == 'yes'", "reason": "Forbidden"}],
    })
}

fn mutating_policy(random: &mut Random) -> Value {
    let mutation = if random.chance(500) {
        let expression = format!("Object{{metadata: Object.metadata{{labels: {{'{GUARDED}': 'yes'}}}}}}");
        json!({"patchType": "ApplyConfiguration", "applyConfiguration": {"expression": expression}})
    } else {
        let expression = format!("[JSONPatch{{op: 'add', path: '/metadata/labels/{GUARDED}', value: 'yes'}}]");
        json!({"patchType": "JSONPatch", "jsonPatch": {"expression": expression}})
    };
    json!({"matchConstraints": new_guarded_pods(), "mutations": [mutation], "reinvocationPolicy": "IfNeeded"})
}

fn new_guarded_pods() -> Value {
    let pods = json!({"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]});
    json!({"resourceRules": [pods], "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": GUARDED}}})
}

/// Returns a pod that violates a rule. Its scheduling gate keeps it from using node capacity.
fn violating_pod(rule: AdmissionRule) -> Value {
    let container = json!({
        "name": "main",
        "image": "hollow/sleep:1",
        "securityContext": {"privileged": rule == AdmissionRule::PodSecurity},
        "resources": {"limits": {"cpu": if rule == AdmissionRule::LimitRange { "101m" } else { "100m" }}},
    });
    let signed = if rule == AdmissionRule::Policy { "no" } else { "yes" };
    json!({
        "metadata": {"name": rule.offender(), "labels": {"signed": signed}},
        "spec": {"schedulingGates": [{"name": "example.com/never"}], "containers": [container]},
    })
}
