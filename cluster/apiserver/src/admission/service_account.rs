//! The service account of a pod, and the volume that gives its containers a token, as in upstream's admission plugin
//! `ServiceAccount`.
//!
//! Upstream's controller creates the account `default` some time after its namespace, so the first pods may have to
//! wait for it. Here the account is created with the namespace, in one transaction.

use super::mountable_secrets::MountableSecrets;
use super::{AdmissionRequest, Change};
use crate::identity::references::names_secret;
use crate::identity::token::MOUNTED_SECONDS;
use crate::model;
use crate::storage::stored::{PLAIN, map_at, meta, meta_text, seconds};
use crate::storage::{keys, lookup};
use crate::txn::pending::PendingTxn;
use api::codec::Decode;
use api::core::v1::{LocalObjectReference, ObjectReference, Pod, PodSpec};
use api::pod::MIRROR;
use api::resource::Subresource;
use api::{Resource, Status, Timestamp, resource};
use rt::hash::fnv64;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use store::mvcc::Tree;

/// The account that every namespace has. Pods that name no account get it.
const DEFAULT: &str = "default";

/// Annotation of accounts whose pods may only use the Secrets that the account lists.
const LIMITS_SECRETS: &str = "kubernetes.io/enforce-mountable-secrets";

/// Prefix of the name of the token's volume.
const VOLUME: &str = "kube-api-access-";

/// Directory in which clients in containers look for the token.
const MOUNT_PATH: &str = "/var/run/secrets/kubernetes.io/serviceaccount";

/// The fields of a service account that matter to its pods.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Account {
    metadata: AccountMeta,
    automount_service_account_token: Option<bool>,
    image_pull_secrets: Option<Vec<LocalObjectReference>>,
    secrets: Option<Vec<ObjectReference>>,
}

#[derive(Deserialize)]
struct AccountMeta {
    name: String,
    uid: String,
    annotations: Option<BTreeMap<String, String>>,
}

impl Account {
    /// Reads an account for a pod.
    fn find(tree: &Tree, namespace: &str, name: &str) -> Result<Self, String> {
        let found = lookup::object(tree, accounts(), namespace, name).ok_or_else(|| {
            mark::sometimes!("pod refused: its service account is not there");
            // Upstream uses the singular here.
            format!("serviceaccount {name:?} not found")
        });
        let account = found.and_then(|account| account.read().map_err(|status| status.message));
        account.map_err(|why| format!("error looking up service account {namespace}/{name}: {why}"))
    }

    /// Returns the Secrets that its pods may use, if it limits them.
    fn mountable(&self) -> Option<MountableSecrets<'_>> {
        let limits = self.metadata.annotations.as_ref()?.get(LIMITS_SECRETS)?;
        matches!(&**limits, "1" | "t" | "T" | "true" | "True" | "TRUE").then(|| MountableSecrets {
            account: &self.metadata.name,
            secrets: self.secrets.iter().flatten().filter_map(|secret| secret.name.as_deref()).collect(),
            pull_secrets: self.image_pull_secrets.iter().flatten().map(|secret| &*secret.name).collect(),
        })
    }
}

/// Adds the account `default` to the transaction that creates a namespace.
///
/// # Errors
/// 500 if the account is not valid.
pub fn with_namespace(
    tree: &Tree,
    namespace: &str,
    uid: &str,
    now: Timestamp,
    change: &mut PendingTxn,
) -> Result<(), Status> {
    let key = keys::object(accounts(), namespace, DEFAULT);
    // An account that is left over from an earlier namespace of the same name is kept.
    if tree.get(&key).is_some() {
        return Ok(());
    }
    let metadata = json!({"name": DEFAULT, "namespace": namespace, "uid": uid, "creationTimestamp": seconds(now)});
    let mut document = vec![PLAIN];
    model::create_document(accounts(), &json!({"metadata": metadata}), &mut document)?;
    change.expect(key.clone(), 0);
    change.put(key, document.into());
    Ok(())
}

/// Gives a new pod its service account, a volume with a token for it, and the account's image pull secrets.
///
/// # Errors
/// 403 if there is no such account, or if a mirror pod has a forbidden reference.
pub fn admit(tree: &Tree, pods: &Arc<Resource>, pod: &mut Value) -> Result<(), Status> {
    let (name, namespace) = (meta_text(pod, "name").to_owned(), meta_text(pod, "namespace").to_owned());
    let forbidden = |why: &str| Status::forbidden(pods, &name, why);
    if meta(pod, "annotations").is_some_and(|annotations| annotations.get(MIRROR).is_some()) {
        return check_mirror(pod).map_err(forbidden);
    }
    let Some(spec) = map_at(pod, "spec") else { return Ok(()) };
    let account_name = set_account_name(spec);
    let account = Account::find(tree, &namespace, &account_name).map_err(|why| forbidden(&why))?;
    let asked = spec.get("automountServiceAccountToken").and_then(Value::as_bool);
    if asked.or(account.automount_service_account_token).unwrap_or(true) {
        mount_token(spec, &account.metadata.uid);
    }
    let has_secrets = spec.get("imagePullSecrets").and_then(Value::as_array).is_some_and(|list| !list.is_empty());
    if let Some(secrets) = account.image_pull_secrets.as_ref().filter(|secrets| !has_secrets && !secrets.is_empty()) {
        let secrets = secrets.iter().map(|secret| json!({"name": secret.name}));
        spec.insert("imagePullSecrets".to_owned(), secrets.collect());
    }
    // Validation rejects an unreadable spec later, with its field path.
    if let Some(mountable) = account.mountable()
        && let Ok(spec) = PodSpec::from_value(&Value::Object(spec.clone()))
    {
        mountable.check(&spec).map_err(|why| forbidden(&why))?;
    }
    Ok(())
}

/// Returns the annotations of the account that [`admit`] has given a pod.
pub(super) fn annotations_for(tree: &Tree, pod: &Value) -> Option<BTreeMap<String, String>> {
    let name = pod["spec"]["serviceAccountName"].as_str()?;
    Account::find(tree, meta_text(pod, "namespace"), name).ok()?.metadata.annotations
}

/// Checks the Secrets of a pod's ephemeral containers.
///
/// # Errors
/// 403 if the pod's account does not list one of them, or does not exist. Upstream returns 500 for the former, which
/// makes clients retry.
pub fn check_ephemeral(request: &AdmissionRequest<'_>, change: Change<'_>) -> Result<(), Status> {
    let target = request.target;
    let applies = request.core.config.service_accounts && target.subresource == Some(Subresource::EphemeralContainers);
    let Some(new) = change.new.filter(|_| applies) else { return Ok(()) };
    let forbidden = |why: String| Status::forbidden(&target.resource, &target.name, &why);
    let Some(spec) = new.parse::<Pod>()?.spec else { return Ok(()) };
    let Some(account) = spec.service_account_name.filter(|name| !name.is_empty()) else {
        return Err(forbidden(format!("no service account specified for pod {}/{}", target.namespace, target.name)));
    };
    let account = Account::find(request.tree, &target.namespace, &account).map_err(forbidden)?;
    let containers = spec.ephemeral_containers.unwrap_or_default();
    account.mountable().map_or(Ok(()), |mountable| mountable.check_ephemeral(&containers)).map_err(forbidden)
}

/// Refuses mirror pods that refer to API objects, which would give a program on the node access to them.
fn check_mirror(pod: &Value) -> Result<(), &'static str> {
    // Validation rejects an unreadable pod later, with its field path.
    let Ok(pod) = Pod::from_value(pod) else { return Ok(()) };
    let Some(spec) = &pod.spec else { return Ok(()) };
    if [&spec.service_account_name, &spec.service_account].into_iter().flatten().any(|name| !name.is_empty()) {
        return Err("a mirror pod may not reference service accounts");
    }
    if names_secret(&pod) {
        return Err("a mirror pod may not reference secrets");
    }
    let projected = spec.volumes.iter().flatten().filter_map(|volume| volume.projected.as_ref()?.sources.as_ref());
    if projected.flatten().any(|source| source.service_account_token.is_some()) {
        return Err("a mirror pod may not use ServiceAccountToken volume projections");
    }
    Ok(())
}

fn set_account_name(spec: &mut Map<String, Value>) -> String {
    let named = account_of(spec);
    let name = if named.is_empty() { DEFAULT.to_owned() } else { named.to_owned() };
    spec.insert("serviceAccountName".to_owned(), name.clone().into());
    name
}

/// Returns the account that a pod names, in the current field or the deprecated one.
fn account_of(spec: &Map<String, Value>) -> &str {
    let text = |field: &str| spec.get(field).and_then(Value::as_str).filter(|name| !name.is_empty());
    text("serviceAccountName").or_else(|| text("serviceAccount")).unwrap_or_default()
}

/// Mounts a volume with a token, the CA certificate and the namespace into every container that has nothing mounted at
/// that path.
fn mount_token(spec: &mut Map<String, Value>, account_uid: &str) {
    let names = items(spec, "volumes").filter_map(|volume| volume.get("name")?.as_str());
    let present = names.into_iter().find(|name| name.starts_with(VOLUME)).map(str::to_owned);
    let is_present = present.is_some();
    let volume = present.unwrap_or_else(|| volume_name(account_uid));
    let mut is_mounted = false;
    for field in ["initContainers", "containers"] {
        for container in spec.get_mut(field).and_then(Value::as_array_mut).into_iter().flatten() {
            let Some(mounts) = list_at(container.as_object_mut(), "volumeMounts") else { continue };
            if !mounts.iter().any(|mount| mount.get("mountPath").and_then(Value::as_str) == Some(MOUNT_PATH)) {
                mounts.push(json!({"name": volume, "readOnly": true, "mountPath": MOUNT_PATH}));
                is_mounted = true;
            }
        }
    }
    if is_mounted
        && !is_present
        && let Some(volumes) = list_at(Some(spec), "volumes")
    {
        volumes.push(token_volume(&volume));
    }
}

fn token_volume(name: &str) -> Value {
    let namespace = json!({"apiVersion": "v1", "fieldPath": "metadata.namespace"});
    json!({
        "name": name,
        "projected": {
            "defaultMode": 0o644,
            "sources": [
                {"serviceAccountToken": {"expirationSeconds": MOUNTED_SECONDS, "path": "token"}},
                {"configMap": {"name": "kube-root-ca.crt", "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
                {"downwardAPI": {"items": [{"path": "namespace", "fieldRef": namespace}]}},
            ],
        },
    })
}

/// Returns the name of the token's volume. It is the same for all pods of an account, while upstream generates one for
/// each: it only has to differ from the pod's other volumes, and equal specs can be stored once.
fn volume_name(account_uid: &str) -> String {
    // The characters of generated names, which cannot spell words.
    const LETTERS: &[u8; 27] = b"bcdfghjklmnpqrstvwxz2456789";
    const LENGTH: usize = 5;
    let mut rest = fnv64(account_uid.as_bytes());
    let mut name = VOLUME.to_owned();
    for _ in 0..LENGTH {
        name.push(char::from(LETTERS[(rest % LETTERS.len() as u64) as usize]));
        rest /= LETTERS.len() as u64;
    }
    name
}

fn items<'a>(spec: &'a Map<String, Value>, field: &str) -> impl Iterator<Item = &'a Value> + Clone {
    spec.get(field).and_then(Value::as_array).into_iter().flatten()
}

/// Returns a list within an object, and creates it if it is absent or null. Returns `None` for any other value, which
/// validation refuses later.
pub(super) fn list_at<'a>(object: Option<&'a mut Map<String, Value>>, field: &str) -> Option<&'a mut Vec<Value>> {
    let slot = object?.entry(field).or_insert(Value::Null);
    if slot.is_null() {
        *slot = Value::Array(Vec::new());
    }
    slot.as_array_mut()
}

fn accounts() -> &'static Arc<Resource> {
    resource::find("", "ServiceAccount").expect("service accounts are in the table of resources")
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::{Expect, expect};

    /// Checks the volumes of a spec, and the mounts of each container, after a token was mounted.
    fn check(spec: Value, expected: Expect) {
        let mut pod = json!({ "spec": spec });
        mount_token(map_at(&mut pod, "spec").unwrap(), "u1");
        let names = |value: &Value| -> String {
            let items = value.as_array().into_iter().flatten();
            items.map(|item| item["name"].as_str().unwrap()).collect::<Vec<_>>().join(" ")
        };
        let spec = &pod["spec"];
        let containers =
            ["initContainers", "containers"].into_iter().filter_map(|field| spec[field].as_array()).flatten();
        let containers =
            containers.map(|container| format!("{}: {}", container["name"], names(&container["volumeMounts"])));
        expected.assert_eq(&format!("{} | {}", names(&spec["volumes"]), containers.collect::<Vec<_>>().join(", ")));
    }

    #[test]
    fn the_token_is_mounted_unless_its_path_is_taken() {
        check(
            json!({"containers": [{"name": "a"}], "initContainers": [{"name": "b"}]}),
            expect![[r#"kube-api-access-w5rr7 | "b": kube-api-access-w5rr7, "a": kube-api-access-w5rr7"#]],
        );
        let own = json!([{"name": "own", "mountPath": MOUNT_PATH}]);
        check(json!({"containers": [{"name": "a", "volumeMounts": own}]}), expect![[r#" | "a": own"#]]);
        check(
            json!({"containers": [{"name": "a"}], "volumes": [{"name": "v"}, {"name": "kube-api-access-copy"}]}),
            expect![[r#"v kube-api-access-copy | "a": kube-api-access-copy"#]],
        );
    }

    #[test]
    fn mirror_pods_cannot_refer_to_api_objects() {
        let check = |mut spec: Value| {
            spec["containers"] = json!([]);
            check_mirror(&json!({ "spec": spec }))
        };
        assert_eq!(check(json!({"volumes": [{"name": "v", "hostPath": {"path": "/"}}]})), Ok(()));
        for refused in [
            json!({"serviceAccountName": "default"}),
            json!({"volumes": [{"name": "v", "secret": {"secretName": "s"}}]}),
            json!({"volumes": [token_volume("v")]}),
            json!({"imagePullSecrets": [{"name": "s"}]}),
        ] {
            assert!(check(refused).is_err());
        }
    }
}
