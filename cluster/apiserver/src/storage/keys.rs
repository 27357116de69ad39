//! Layout of the keys in the store.
//!
//! ```text
//! /registry/<group, or core>/<resource>/<namespace>/<name>   an object; without namespace if cluster-scoped
//! /nodeports/<TCP|UDP|SCTP>/<port>                           the Service that has this node port, namespace/name
//! /fence/<namespace>/<lease>                                 the highest epoch in which a leader has written
//! /round/<namespace>/<lease>                                 a leader's epoch, and its highest round with a write
//! /apiservers/<address>                                      a running API server
//! /encryption-key                                            the ID of the key with which Secrets must be written
//! /front-proxy                                               the authority that aggregated API servers trust
//! /roles-introduced                                          the record of the first start with RBAC
//! ```

use api::resource::{Kinds, Resource};
use bytes::Bytes;
use std::net::Ipv4Addr;
use std::sync::Arc;

/// Prefix of objects' keys.
pub const REGISTRY: &str = "/registry/";

/// Key of the record of a cluster's first start with RBAC.
pub const INTRODUCTION: &str = "/roles-introduced";

/// Key of the authority that signs the certificates with which servers forward requests to aggregated API servers.
pub const FRONT_PROXY: &str = "/front-proxy";

/// Key of the ID of the encryption key with which Secrets must be written. It changes once in each rotation.
pub const ENCRYPTION_KEY: &str = "/encryption-key";

/// The key range of all webhook configurations, admission policies and their bindings.
pub const ADMISSION: (Bytes, Bytes) = (
    Bytes::from_static(b"/registry/admissionregistration.k8s.io/"),
    Bytes::from_static(b"/registry/admissionregistration.k8s.io0"),
);

/// Name of the core group in keys.
const CORE: &str = "core";

/// Returns the key of an object. `namespace` is ignored for cluster-scoped resources.
pub fn object(resource: &Resource, namespace: &str, name: &str) -> Bytes {
    text(resource, namespace, name).into()
}

/// Returns the key range of a collection. An empty namespace means all namespaces.
pub fn collection(resource: &Resource, namespace: &str) -> (Bytes, Bytes) {
    let first = text(resource, namespace, "");
    let end = after_prefix(&first);
    (first.into(), end)
}

/// Returns the key of a namespace.
pub fn namespace(name: &str) -> Bytes {
    format!("{REGISTRY}{CORE}/namespaces/{name}").into()
}

/// Returns the key by which a Service claims a node port.
pub fn node_port(protocol: &str, port: u16) -> Bytes {
    format!("/nodeports/{protocol}/{port}").into()
}

/// Returns the key of a fence.
pub fn fence(namespace: &str, lease: &str) -> Bytes {
    format!("/fence/{namespace}/{lease}").into()
}

/// Returns the key of the rounds of a fence.
pub fn round(namespace: &str, lease: &str) -> Bytes {
    format!("/round/{namespace}/{lease}").into()
}

/// Prefix of the keys of API servers.
const API_SERVERS: &str = "/apiservers/";

/// Returns the key of a running API server.
pub fn api_server(ip: Ipv4Addr) -> Bytes {
    format!("{API_SERVERS}{ip}").into()
}

/// Returns the key range of all API servers.
pub fn api_servers() -> (Bytes, Bytes) {
    (API_SERVERS.into(), after_prefix(API_SERVERS))
}

/// Returns the address in an API server's key.
pub fn parse_api_server(key: &[u8]) -> Option<Ipv4Addr> {
    std::str::from_utf8(key).ok()?.strip_prefix(API_SERVERS)?.parse().ok()
}

/// The parts of an object's key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ObjectKey<'a> {
    pub resource: &'a Arc<Resource>,
    /// Namespace; empty for cluster-scoped resources.
    pub namespace: &'a str,
    pub name: &'a str,
}

/// Parses an object's key. Returns `None` for any other key, and for a resource that is not served.
pub fn parse<'a>(kinds: &'a Kinds, key: &'a [u8]) -> Option<ObjectKey<'a>> {
    let rest = std::str::from_utf8(key).ok()?.strip_prefix(REGISTRY)?;
    let mut parts = rest.splitn(3, '/');
    let (group, plural) = (parts.next()?, parts.next()?);
    let resource = kinds.find_plural(if group == CORE { "" } else { group }, plural)?;
    let (namespace, name) = place(resource, parts.next()?)?;
    Some(ObjectKey { resource, namespace, name })
}

/// Returns namespace and name in the key of an object of this resource.
pub fn place_of<'a>(resource: &Resource, key: &'a [u8]) -> Option<(&'a str, &'a str)> {
    place(resource, std::str::from_utf8(key).ok()?.strip_prefix(&*text(resource, "", ""))?)
}

/// Splits the end of a key into namespace and name.
fn place<'a>(resource: &Resource, rest: &'a str) -> Option<(&'a str, &'a str)> {
    let (namespace, name) = if resource.namespaced { rest.split_once('/')? } else { ("", rest) };
    (!name.contains('/')).then_some((namespace, name))
}

/// Returns the key of an object, or with an empty name the prefix of a collection. It has no spare capacity, so it
/// becomes `Bytes` without another allocation.
fn text(resource: &Resource, namespace: &str, name: &str) -> String {
    let group = if resource.group.is_empty() { CORE } else { &resource.group };
    let (namespace, slash) = if resource.namespaced && !namespace.is_empty() { (namespace, "/") } else { ("", "") };
    [REGISTRY, group, "/", &resource.plural, "/", namespace, slash, name].concat()
}

/// Returns the first key after all that begin with `prefix`, which ends in a slash.
fn after_prefix(prefix: &str) -> Bytes {
    let mut end = prefix.as_bytes().to_vec();
    if let Some(last) = end.last_mut() {
        *last += 1;
    }
    end.into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_read_back() {
        for resource in api::resource::Kinds::built_in().stored() {
            let key = object(resource, "ns", "name");
            let namespace = if resource.namespaced { "ns" } else { "" };
            assert_eq!(parse(Kinds::built_in(), &key), Some(ObjectKey { resource, namespace, name: "name" }));
            let (first, end) = collection(resource, "ns");
            assert!(first <= key && key < end);
        }
        for other in ["/fence/a/b", "/registry/core/pods/x", "/registry/core/pods/a/b/c", "/registry/x/y/z", "\u{0}"] {
            assert_eq!(parse(Kinds::built_in(), other.as_bytes()), None, "{other}");
        }
    }
}
