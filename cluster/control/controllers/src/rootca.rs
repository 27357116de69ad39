//! The ConfigMap `kube-root-ca.crt` in every active namespace. It has the certificate with which pods verify the API
//! servers. Upstream's `root-ca-certificate-publisher-controller`.

use crate::Config;
use api::ObjectExt;
use api::ObjectMeta;
use api::core::v1::{ConfigMap, Namespace};
use client::{Caches, Controller, Key, Now, Plan, Watch, Write};
use std::collections::BTreeMap;

/// Name of the ConfigMap. Admission mounts it into pods.
const NAME: &str = "kube-root-ca.crt";

/// The only key in the ConfigMap.
const KEY: &str = "ca.crt";

/// The controller. Its keys are namespaces.
#[derive(Debug)]
pub struct RootCa {
    /// Certificate in PEM; empty if connections are not encrypted.
    certificate: rt::Live<String>,
}

impl RootCa {
    /// Creates the controller for the certificate authority in `config`.
    pub fn new(config: &Config) -> Self {
        Self { certificate: config.root_ca.clone() }
    }

    /// Plans the ConfigMap of a namespace. Does nothing while the namespace is being deleted.
    fn plan(&self, namespace: &Namespace, published: Option<&ConfigMap>) -> Plan {
        if !is_active(namespace) {
            return Plan::nothing();
        }
        let data = BTreeMap::from([(KEY.to_owned(), self.certificate.get())]);
        match published {
            Some(map) if map.data.as_ref() == Some(&data) => Plan::nothing(),
            Some(map) => Plan::write(Write::update(&ConfigMap { data: Some(data), ..map.clone() })),
            None => {
                let metadata = ObjectMeta {
                    name: Some(NAME.to_owned()),
                    namespace: Some(namespace.name().to_owned()),
                    ..ObjectMeta::default()
                };
                Plan::write(Write::create(&ConfigMap { metadata, data: Some(data), ..ConfigMap::default() }))
            }
        }
    }
}

impl Controller for RootCa {
    fn name(&self) -> &'static str {
        "root-ca-certificate-publisher-controller"
    }

    fn watches(&self) -> Vec<Watch> {
        let namespace = |_: &Caches, map: &ConfigMap| match map.name() {
            NAME => vec![Key::new("", map.namespace())],
            _ => Vec::new(),
        };
        vec![Watch::own::<Namespace>(), Watch::map::<ConfigMap>(namespace)]
    }

    fn reconcile(&mut self, caches: &Caches, key: &Key, _: Now) -> Plan {
        let Some(namespace) = caches.get::<Namespace>("", &key.name) else { return Plan::nothing() };
        self.plan(namespace, caches.get::<ConfigMap>(&key.name, NAME).map(|map| &**map))
    }
}

/// Returns whether objects can still be created in a namespace.
pub(crate) fn is_active(namespace: &Namespace) -> bool {
    let phase = namespace.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or("Active");
    !namespace.is_terminating() && phase == "Active"
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::core::v1::NamespaceStatus;

    fn check(phase: &str, published: Option<&str>, expected: &str) {
        let controller = RootCa { certificate: rt::Live::new("new".to_owned()) };
        let namespace = Namespace {
            metadata: ObjectMeta { name: Some("blue".to_owned()), ..ObjectMeta::default() },
            status: Some(NamespaceStatus { phase: Some(phase.to_owned()), ..NamespaceStatus::default() }),
            ..Namespace::default()
        };
        let published = published.map(|text| ConfigMap {
            metadata: ObjectMeta {
                name: Some(NAME.to_owned()),
                namespace: Some("blue".to_owned()),
                ..ObjectMeta::default()
            },
            data: Some(BTreeMap::from([(KEY.to_owned(), text.to_owned())])),
            ..ConfigMap::default()
        });
        let plan = controller.plan(&namespace, published.as_ref());
        let writes: Vec<String> = plan.writes.iter().map(ToString::to_string).collect();
        assert_eq!(writes.join(", "), expected);
    }

    #[test]
    fn every_active_namespace_has_the_current_authority() {
        check("Active", None, "create configmaps blue/kube-root-ca.crt");
        check("Active", Some("old"), "update configmaps blue/kube-root-ca.crt");
        check("Active", Some("new"), "");
        check("Terminating", None, "");
    }
}
