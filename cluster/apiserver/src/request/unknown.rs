//! Requests for resources that the API does not have. They are authorized as if it had them, so that only authorized
//! users learn that a resource does not exist.

use crate::identity::auth::Attributes;

/// Subresources of namespaces, as opposed to resources in a namespace.
const NAMESPACE_SUBRESOURCES: [&str; 2] = ["status", "finalize"];

/// Returns the attributes of a request whose path has the form of a resource's: `/api/VERSION/..` or
/// `/apis/GROUP/VERSION/..`. If `watches` is true, a GET of a collection is a watch.
pub(crate) fn attributes<'a>(method: &str, path: &'a str, watches: bool) -> Option<Attributes<'a>> {
    let parts: Vec<&str> = path.split('/').filter(|part| !part.is_empty()).collect();
    let (group, parts) = match parts.as_slice() {
        ["api", _, parts @ ..] => ("", parts),
        ["apis", group, _, parts @ ..] => (*group, parts),
        _ => return None,
    };
    let (namespace, parts) = match parts {
        ["namespaces", namespace, inner, ..] if !NAMESPACE_SUBRESOURCES.contains(inner) => (*namespace, &parts[2..]),
        ["namespaces", namespace, ..] => (*namespace, parts),
        _ => ("", parts),
    };
    let part = |index: usize| parts.get(index).copied().unwrap_or_default();
    let [resource, name, subresource] = [part(0), part(1), part(2)];
    let verb = match (method, name) {
        _ if resource.is_empty() => return None,
        ("GET" | "HEAD", "") if watches => "watch",
        ("GET" | "HEAD", "") => "list",
        ("GET" | "HEAD", _) => "get",
        ("POST", _) => "create",
        ("PUT", _) => "update",
        ("PATCH", _) => "patch",
        ("DELETE", "") => "deletecollection",
        ("DELETE", _) => "delete",
        _ => "",
    };
    Some(Attributes { verb, group, resource, subresource, namespace, name, path, ..Attributes::default() })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(method: &str, path: &str, expected: &str) {
        let found = attributes(method, path, false).map_or("no resource".to_owned(), |it| {
            format!("{} {}/{}.{} {}/{}", it.verb, it.resource, it.subresource, it.group, it.namespace, it.name)
        });
        assert_eq!(found, expected, "{method} {path}");
    }

    #[test]
    fn attributes_are_derived_from_the_path_of_an_unknown_resource() {
        check("GET", "/api/v1/gadgets", "list gadgets/. /");
        check("GET", "/api/v1/namespaces/a/gadgets/b/log", "get gadgets/log. a/b");
        check("POST", "/apis/x.example/v1/namespaces/a/gadgets", "create gadgets/.x.example a/");
        check("DELETE", "/apis/x.example/v1/gadgets", "deletecollection gadgets/.x.example /");
        check("PATCH", "/api/v1/namespaces/a/status", "patch namespaces/status. a/a");
        check("GET", "/apis/x.example/v1", "no resource");
        check("GET", "/logs/a/b/c", "no resource");
    }
}
