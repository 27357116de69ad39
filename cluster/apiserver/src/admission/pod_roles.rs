//! IAM roles for pods, with the annotations, volume and variables of the EKS Pod Identity Webhook.
//!
//! A pod whose service account names a role gets a token for STS. The AWS SDKs exchange it for the role's credentials.

use super::service_account::{annotations_for, list_at};
use crate::storage::stored::{map_at, meta};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use store::mvcc::Tree;

const PREFIX: &str = "eks.amazonaws.com/";
const VOLUME: &str = "aws-iam-token";
const MOUNT_PATH: &str = "/var/run/secrets/eks.amazonaws.com/serviceaccount";

/// The webhook's default token lifetime, and the minimum that validation accepts.
const DEFAULT_SECONDS: u32 = 86_400;
const MIN_SECONDS: u32 = 600;

/// Gives a new pod the role of its service account, if that has one. Idempotent.
pub fn admit(tree: &Tree, region: &str, pod: &mut Value) {
    if let Some(annotations) = annotations_for(tree, pod) {
        inject(&annotations, region, pod);
    }
}

fn inject(account: &BTreeMap<String, String>, region: &str, pod: &mut Value) {
    let of_account = |name| account.get(&format!("{PREFIX}{name}")).map(String::as_str).filter(|it| !it.is_empty());
    let of_pod = |name| meta(pod, "annotations")?.get(format!("{PREFIX}{name}"))?.as_str();
    let Some(role) = of_account("role-arn") else { return };
    let expirations = [of_pod("token-expiration"), of_account("token-expiration")];
    let seconds = expirations.into_iter().find_map(|text| text?.parse().ok()).unwrap_or(DEFAULT_SECONDS);
    let skipped = of_pod("skip-containers").unwrap_or_default().to_owned();
    let token_file = format!("{MOUNT_PATH}/token");
    let is_regional = of_account("sts-regional-endpoints").is_none_or(|it| !it.eq_ignore_ascii_case("false"));
    let variables: [&[(&str, &str)]; 3] = [
        if is_regional { &[("AWS_STS_REGIONAL_ENDPOINTS", "regional")] } else { &[] },
        &[("AWS_DEFAULT_REGION", region), ("AWS_REGION", region)],
        &[("AWS_ROLE_ARN", role), ("AWS_WEB_IDENTITY_TOKEN_FILE", &token_file)],
    ];

    let Some(spec) = map_at(pod, "spec") else { return };
    for field in ["initContainers", "containers"] {
        for container in spec.get_mut(field).and_then(Value::as_array_mut).into_iter().flatten() {
            if !skipped.split(',').any(|name| container["name"] == name.trim()) {
                inject_into_container(container, &variables);
            }
        }
    }
    if let Some(volumes) = list_at(Some(spec), "volumes").filter(|volumes| !has(volumes, "name", VOLUME)) {
        let audience = of_account("audience").unwrap_or("sts.amazonaws.com");
        let token = json!({"audience": audience, "expirationSeconds": seconds.max(MIN_SECONDS), "path": "token"});
        let projected = json!({"defaultMode": 0o644, "sources": [{"serviceAccountToken": token}]});
        volumes.push(json!({"name": VOLUME, "projected": projected}));
    }
}

/// Mounts the token, and adds each group of variables unless the container already sets one of them.
fn inject_into_container(container: &mut Value, variables: &[&[(&str, &str)]]) {
    let Some(env) = list_at(container.as_object_mut(), "env") else { return };
    for group in variables {
        if !group.iter().any(|(name, _)| has(env, "name", name)) {
            env.extend(group.iter().map(|(name, value)| json!({"name": name, "value": value})));
        }
    }
    let Some(mounts) = list_at(container.as_object_mut(), "volumeMounts") else { return };
    if !has(mounts, "name", VOLUME) && !has(mounts, "mountPath", MOUNT_PATH) {
        mounts.push(json!({"name": VOLUME, "readOnly": true, "mountPath": MOUNT_PATH}));
    }
}

fn has(items: &[Value], field: &str, value: &str) -> bool {
    items.iter().any(|item| item[field] == value)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admitted(account: &[(&str, &str)], mut pod: Value) -> Value {
        let account = account.iter().map(|(name, value)| (format!("{PREFIX}{name}"), (*value).to_owned())).collect();
        inject(&account, "eu-west-1", &mut pod);
        let once = pod.clone();
        inject(&account, "eu-west-1", &mut pod);
        assert_eq!(pod, once);
        pod["spec"].take()
    }

    #[test]
    fn annotations_and_own_variables_override_the_defaults() {
        let account =
            [("role-arn", "arn"), ("audience", "a"), ("token-expiration", "900"), ("sts-regional-endpoints", "false")];
        let own = json!([{"name": "AWS_REGION", "value": "own"}, {"name": "AWS_ROLE_ARN", "value": "own"}]);
        let spec = json!({"initContainers": [{"name": "a", "env": own}], "containers": [{"name": "b"}]});
        for (expiration, seconds) in [("1200", 1200), ("1", 600), ("soon", 900)] {
            let annotations =
                json!({"eks.amazonaws.com/skip-containers": "c, b", "eks.amazonaws.com/token-expiration": expiration});
            let spec = admitted(&account, json!({"metadata": {"annotations": annotations}, "spec": spec}));
            let token = &spec["volumes"][0]["projected"]["sources"][0]["serviceAccountToken"];
            assert_eq!(*token, json!({"audience": "a", "expirationSeconds": seconds, "path": "token"}));
            assert_eq!(spec["initContainers"][0]["env"], own);
            assert_eq!(spec["initContainers"][0]["volumeMounts"][0]["name"], VOLUME);
            assert_eq!(spec["containers"], json!([{"name": "b"}]));
        }
    }

    #[test]
    fn pods_without_a_role_and_malformed_pods_stay_as_they_are() {
        let spec = json!({"containers": [{"name": "a"}]});
        assert_eq!(admitted(&[("role-arn", ""), ("audience", "a")], json!({"spec": spec})), spec);
        let spec = json!({"containers": [1, {"env": 2}], "volumes": 3});
        assert_eq!(admitted(&[("role-arn", "arn")], json!({"spec": spec})), spec);
    }
}
