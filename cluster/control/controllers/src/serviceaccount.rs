//! The ServiceAccount `default` in every active namespace. Upstream's `serviceaccounts_controller`.
//!
//! The API server creates it together with the namespace. This controller replaces deleted ones, and adds those that an
//! older server has not created.

use crate::rootca::is_active;
use api::core::v1::{Namespace, ServiceAccount};
use api::{ObjectExt, ObjectMeta};
use client::{Caches, Key, Now, Plan, Row, Watch, Write};
use std::time::Duration;

/// Name of the account that every namespace has.
const DEFAULT: &str = "default";

/// Requeue delay for a namespace whose account may exist but is not in the cache yet.
const STALE_CACHE_DELAY: Duration = Duration::from_secs(1);

/// Creates the controller. Its keys are namespaces.
pub fn row() -> Row {
    Row { name: "serviceaccount-controller", watches, reconcile }
}

fn watches() -> Vec<Watch> {
    let namespace = |_: &Caches, account: &ServiceAccount| match account.name() {
        DEFAULT => vec![Key::new("", account.namespace())],
        _ => Vec::new(),
    };
    vec![Watch::own::<Namespace>(), Watch::map::<ServiceAccount>(namespace)]
}

fn reconcile(caches: &Caches, key: &Key, _now: Now) -> Plan {
    let Some(namespace) = caches.get::<Namespace>("", &key.name) else { return Plan::nothing() };
    let account = caches.get::<ServiceAccount>(&key.name, DEFAULT);
    let mut plan = plan(namespace, account.map(|account| &**account));
    let version = namespace.resource_version().parse().unwrap_or(0);
    if !plan.is_empty() && caches.revision(ServiceAccount::resource()) < version {
        plan = Plan::nothing();
        plan.requeue(STALE_CACHE_DELAY);
    }
    plan
}

/// Plans the account of a namespace. Does nothing while the namespace is being deleted.
pub fn plan(namespace: &Namespace, account: Option<&ServiceAccount>) -> Plan {
    if account.is_some() || !is_active(namespace) {
        return Plan::nothing();
    }
    let metadata = ObjectMeta {
        name: Some(DEFAULT.to_owned()),
        namespace: Some(namespace.name().to_owned()),
        ..ObjectMeta::default()
    };
    Plan::write(Write::create(&ServiceAccount { metadata, ..ServiceAccount::default() }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::core::v1::NamespaceStatus;

    fn namespace(phase: &str) -> Namespace {
        Namespace {
            metadata: ObjectMeta { name: Some("blue".to_owned()), ..ObjectMeta::default() },
            status: Some(NamespaceStatus { phase: Some(phase.to_owned()), ..NamespaceStatus::default() }),
            ..Namespace::default()
        }
    }

    #[test]
    fn an_active_namespace_gets_its_account_once() {
        let plan = plan(&namespace("Active"), None);
        assert_eq!(plan.writes[0].to_string(), "create serviceaccounts blue/default");
        assert!(super::plan(&namespace("Active"), Some(&ServiceAccount::default())).is_empty());
    }

    #[test]
    fn waits_for_an_account_that_may_not_be_cached_yet() {
        let mut namespace = namespace("Active");
        namespace.metadata.resource_version = Some("7".to_owned());
        let mut caches = Caches::new().with(namespace);
        let now = Now { wall: api::Timestamp::UNIX_EPOCH, monotonic: Duration::ZERO };
        let plan = |caches: &Caches| reconcile(caches, &Key::new("", "blue"), now);
        caches.store_mut::<ServiceAccount>().seen(6);
        assert!(plan(&caches).is_empty());
        caches.store_mut::<ServiceAccount>().seen(7);
        assert_eq!(plan(&caches).writes.len(), 1);
    }

    #[test]
    fn a_terminating_namespace_gets_no_account() {
        assert!(plan(&namespace("Terminating"), None).is_empty());
    }
}
