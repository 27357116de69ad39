//! Secrets with tokens of service accounts. Upstream's `tokens_controller`.
//!
//! | Secret of type `kubernetes.io/service-account-token` | action |
//! |---|---|
//! | its account exists | token, certificate of the authority and namespace are filled in |
//! | its account is gone | deleted |
//! | it is gone, and its account refers to it | the reference is removed |

use crate::Config;
use crate::issuer::SignToken;
use crate::lag;
use api::core::v1::{Secret, ServiceAccount};
use api::{ByteString, ObjectExt};
use client::{By, Caches, Controller, Key, Now, Plan, Premise, Watch, Write};
use std::sync::Arc;

const TYPE: &str = "kubernetes.io/service-account-token";
/// Annotations with the name and the UID of the account.
const ACCOUNT: &str = "kubernetes.io/service-account.name";
const ACCOUNT_UID: &str = "kubernetes.io/service-account.uid";

/// The controller. Its keys are Secrets.
pub struct Tokens {
    /// Certificate of the authority in PEM; empty if connections are not encrypted.
    root_ca: rt::Live<String>,
    sign: Option<Arc<SignToken>>,
}

impl Tokens {
    /// Creates the controller, which signs with the issuer in `config`.
    pub fn new(config: &Config) -> Self {
        Self { root_ca: config.root_ca.clone(), sign: config.issuer.sign_token.clone() }
    }
}

impl Controller for Tokens {
    fn name(&self) -> &'static str {
        "serviceaccount-token-controller"
    }

    fn watches(&self) -> Vec<Watch> {
        let own = |_: &Caches, secret: &Secret| if is_token(secret) { vec![Key::of(secret)] } else { Vec::new() };
        let of_account = |caches: &Caches, account: &ServiceAccount| {
            let secrets = caches.related::<Secret>(By::Account(account.namespace(), account.name()));
            secrets.filter(|secret| is_token(secret)).map(|secret| Key::of(&**secret)).collect()
        };
        vec![Watch::map::<Secret>(own), Watch::map::<ServiceAccount>(of_account)]
    }

    fn reconcile(&mut self, caches: &Caches, key: &Key, _: Now) -> Plan {
        let Some(sign) = &self.sign else { return Plan::nothing() };
        let Some(secret) = caches.get::<Secret>(&key.namespace, &key.name) else {
            let accounts = caches.related::<ServiceAccount>(By::Secret(&key.namespace, &key.name));
            return Plan { writes: accounts.filter_map(|it| without(it, &key.name)).collect(), ..Plan::nothing() };
        };
        let account = caches.get::<ServiceAccount>(&key.namespace, account_of(secret));
        let plan = plan(secret, account.map(|account| &**account), &self.root_ca.get(), &**sign);
        // Both may have been created together, so an older cache lacks the account or has its predecessor.
        lag::catch_up::<ServiceAccount>(caches, &secret.metadata).filter(|_| !plan.writes.is_empty()).unwrap_or(plan)
    }
}

fn is_token(secret: &Secret) -> bool {
    secret.type_.as_deref() == Some(TYPE)
}

/// Returns the name of the account that a Secret is for.
fn account_of(secret: &Secret) -> &str {
    secret.annotations().get(ACCOUNT).map(String::as_str).unwrap_or_default()
}

/// Plans the content of a Secret, or its deletion if the account no longer exists.
fn plan(secret: &Secret, account: Option<&ServiceAccount>, root_ca: &str, sign: &SignToken) -> Plan {
    if !is_token(secret) || account_of(secret).is_empty() || secret.is_terminating() {
        return Plan::nothing();
    }
    let uid = secret.annotations().get(ACCOUNT_UID).map(String::as_str).unwrap_or_default();
    let Some(account) = account.filter(|account| uid.is_empty() || uid == account.uid()) else {
        mark::sometimes!("token of a deleted service account removed");
        let (accounts, namespace, name) = (ServiceAccount::resource(), secret.namespace(), account_of(secret));
        let cause = match uid {
            "" => Premise::absent(accounts, namespace, name),
            uid => Premise::gone(accounts, namespace, name, uid),
        };
        return Plan::write(Write::delete(secret).only_if([cause]));
    };
    let has =
        |key: &str| secret.data.as_ref().and_then(|data| data.get(key)).map(|value| &*value.0).unwrap_or_default();
    let needs_authority = !root_ca.is_empty() && has("ca.crt") != root_ca.as_bytes();
    let (needs_namespace, needs_token) = (has("namespace").is_empty(), has("token").is_empty());
    if !needs_authority && !needs_namespace && !needs_token {
        return Plan::nothing();
    }
    let mut filled = secret.clone();
    let data = filled.data.get_or_insert_default();
    let mut set = |key: &str, value: &str| data.insert(key.to_owned(), ByteString(value.as_bytes().to_vec()));
    if needs_authority {
        set("ca.crt", root_ca);
    }
    if needs_namespace {
        set("namespace", secret.namespace());
    }
    if needs_token {
        match sign(account, secret.name()) {
            Ok(token) => set("token", &token),
            Err(why) => {
                let mut plan = Plan::nothing();
                plan.wait(why);
                return plan;
            }
        };
    }
    let annotations = filled.metadata.annotations.get_or_insert_default();
    annotations.insert(ACCOUNT.to_owned(), account.name().to_owned());
    annotations.insert(ACCOUNT_UID.to_owned(), account.uid().to_owned());
    Plan::write(Write::update(&filled))
}

/// Removes the reference to a Secret from an account, if it has one.
fn without(account: &ServiceAccount, secret: &str) -> Option<Write> {
    let is_it = |reference: &api::core::v1::ObjectReference| reference.name.as_deref() == Some(secret);
    if !account.secrets.iter().flatten().any(is_it) {
        return None;
    }
    let mut account = account.clone();
    account.secrets.get_or_insert_default().retain(|reference| !is_it(reference));
    Some(Write::update(&account))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::Fake;
    use api::ObjectMeta;
    use api::core::v1::ObjectReference;
    use client::Now;
    use std::collections::BTreeMap;
    use std::time::Duration;

    fn named(name: &str) -> ObjectMeta {
        ObjectMeta { name: Some(name.to_owned()), namespace: Some("blue".to_owned()), ..ObjectMeta::default() }
    }

    fn secret(uid: &str) -> Secret {
        let annotations = [(ACCOUNT, "robot"), (ACCOUNT_UID, uid)];
        let annotations = annotations.into_iter().filter(|(_, value)| !value.is_empty());
        let annotations: BTreeMap<_, _> = annotations.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
        let metadata = ObjectMeta { annotations: Some(annotations), ..named("t") };
        Secret { metadata, type_: Some(TYPE.to_owned()), ..Secret::default() }
    }

    fn controller() -> Tokens {
        let sign = |account: &ServiceAccount, secret: &str| Ok(format!("{}:{secret}", account.uid()));
        Tokens { root_ca: rt::Live::new("ca".to_owned()), sign: Some(Arc::new(sign)) }
    }

    /// Applies the plans for the Secret `t` until they are empty, and returns the writes.
    fn settle(fake: &mut Fake) -> String {
        let mut controller = controller();
        let reconcile = |caches: &Caches, wall| {
            controller.reconcile(caches, &Key::new("blue", "t"), Now { wall, monotonic: Duration::ZERO })
        };
        fake.settle(reconcile)
    }

    #[test]
    fn a_secret_is_filled_and_deleted_with_its_account() {
        let mut fake = Fake::new();
        fake.put(ServiceAccount { metadata: named("robot"), ..ServiceAccount::default() });
        fake.put(secret(""));
        assert_eq!(settle(&mut fake), "update secrets blue/t");
        let filled = fake.caches.get::<Secret>("blue", "t").unwrap();
        let data: Vec<_> = filled.data.iter().flatten().collect();
        let shown = data.iter().map(|(key, value)| format!("{key}={}", String::from_utf8_lossy(&value.0)));
        assert_eq!(shown.collect::<Vec<_>>().join(" "), "ca.crt=ca namespace=blue token=robot-2:t");
        assert_eq!(filled.annotations()[ACCOUNT_UID], "robot-2");

        fake.remove::<ServiceAccount>("blue", "robot");
        fake.put(ServiceAccount { metadata: named("robot"), ..ServiceAccount::default() });
        assert_eq!(settle(&mut fake), "delete secrets blue/t", "another account of the name has other tokens");
    }

    #[test]
    fn a_deleted_secret_is_not_referred_to_any_more() {
        let mut fake = Fake::new();
        let reference = |name: &str| ObjectReference { name: Some(name.to_owned()), ..ObjectReference::default() };
        let secrets = Some(vec![reference("t"), reference("u")]);
        fake.put(ServiceAccount { metadata: named("robot"), secrets, ..ServiceAccount::default() });
        assert_eq!(settle(&mut fake), "update serviceaccounts blue/robot");
    }

    #[test]
    fn waits_for_an_account_that_may_not_be_cached_yet() {
        let mut caches = Caches::new();
        let mut secret = secret("");
        secret.metadata.resource_version = Some("7".to_owned());
        caches.store_mut::<Secret>().put(Arc::new(secret));
        caches.store_mut::<ServiceAccount>().seen(6);
        let now = Now { wall: api::Timestamp::UNIX_EPOCH, monotonic: Duration::ZERO };
        let plan = |caches: &Caches| controller().reconcile(caches, &Key::new("blue", "t"), now);
        assert!(plan(&caches).is_empty() && !plan(&caches).needs.is_empty());
        caches.store_mut::<ServiceAccount>().seen(7);
        assert_eq!(plan(&caches).writes[0].to_string(), "delete secrets blue/t");
    }

    #[test]
    fn a_former_account_of_the_same_name_is_ignored() {
        for uid in ["", "new"] {
            let (mut caches, mut secret) = (Caches::new(), secret(uid));
            secret.metadata.resource_version = Some("7".to_owned());
            caches.store_mut::<Secret>().put(Arc::new(secret));
            let metadata = ObjectMeta { uid: Some("old".to_owned()), ..named("robot") };
            caches
                .store_mut::<ServiceAccount>()
                .put(Arc::new(ServiceAccount { metadata, ..ServiceAccount::default() }));
            caches.store_mut::<ServiceAccount>().seen(4);
            let now = Now { wall: api::Timestamp::UNIX_EPOCH, monotonic: Duration::ZERO };
            let plan = controller().reconcile(&caches, &Key::new("blue", "t"), now);
            assert!(plan.writes.is_empty() && !plan.needs.is_empty());
        }
    }
}
