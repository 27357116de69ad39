//! Discovery of the API groups and resources that this server serves, in the legacy and in the aggregated form.

use crate::answer::foreign_discovery as foreign;
use crate::catalog::Catalog;
use crate::config::Build;
use crate::reply::{Body, Reply};
use crate::request::accept::media_types;
use crate::request::route::BINDINGS;
use crate::request::route::Target;
use crate::storage::stored::write;
use api::Status;
use api::resource::{Connect, Kinds, Resource, Source, Subresource};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::header;
use rt::hash::fnv64;
use serde_json::{Value, json};
use std::sync::Arc;

/// Returns the version that the server reports, such as `v1.37.0+seaworthy`.
pub fn git_version() -> String {
    format!("{}+seaworthy", api::release::version())
}

/// The form of discovery that a client requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Form {
    Legacy,
    /// The aggregated form, in this version of `apidiscovery.k8s.io`.
    Aggregated(&'static str),
}

fn form(accept: &str) -> Form {
    let aggregated = |media: &crate::request::accept::MediaType<'_>| {
        let ours = media.parameter("g") == "apidiscovery.k8s.io" && media.parameter("as") == "APIGroupDiscoveryList";
        ["v2", "v2beta1"].into_iter().find(|version| ours && *version == media.parameter("v"))
    };
    let known = media_types(accept).into_iter().filter(|media| matches!(media.name, "application/json" | "*/*"));
    // Use the first accepted media type that this server supports.
    known
        .map(|media| match aggregated(&media) {
            Some(version) => Some(Form::Aggregated(version)),
            None if media.parameter("as").is_empty() => Some(Form::Legacy),
            None => None,
        })
        .find_map(|form| form)
        .unwrap_or(Form::Legacy)
}

/// Returns the list of paths at `/`.
pub fn paths(catalog: &Catalog) -> Reply {
    let mut paths = vec![
        "/.well-known/openid-configuration".to_owned(),
        "/api".to_owned(),
        "/api/v1".to_owned(),
        "/apis".to_owned(),
    ];
    for (group, versions) in groups_with_aggregated(catalog).into_iter().filter(|(group, _)| !group.is_empty()) {
        paths.push(format!("/apis/{group}"));
        paths.extend(versions.into_iter().map(|version| format!("/apis/{group}/{version}")));
    }
    paths.extend(
        ["/healthz", "/livez", "/openapi/v2", "/openapi/v3", "/openid/v1/jwks", "/readyz", "/version"]
            .map(str::to_owned),
    );
    Reply::value(200, &json!({"paths": paths}))
}

/// Returns the document at `/version`. `gitTreeState` is `archive` if no commit is known. Otherwise it is empty,
/// because nothing checks whether files were changed since the commit.
pub fn version(build: &Build) -> Reply {
    let minor = api::release::MINOR;
    let Build { commit, date } = build;
    let architecture = match std::env::consts::ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    let body = json!({
        "major": "1",
        "minor": minor.to_string(),
        "emulationMajor": "1",
        "emulationMinor": minor.to_string(),
        "minCompatibilityMajor": "1",
        "minCompatibilityMinor": (minor - 1).to_string(),
        "gitVersion": git_version(),
        "gitCommit": commit,
        "gitTreeState": if commit.is_empty() { "archive" } else { "" },
        "buildDate": if date.is_empty() { "1970-01-01T00:00:00Z" } else { date },
        "goVersion": "go0",
        "compiler": "rustc",
        "platform": format!("linux/{architecture}"),
    });
    Reply::value(200, &body)
}

/// Returns the versions of the core group at `/api`.
///
/// # Errors
/// None at present.
pub fn core_versions(catalog: &Catalog, accept: &str, none_match: &str) -> Result<Reply, Status> {
    match form(accept) {
        Form::Aggregated(version) => Ok(aggregated(catalog, version, |group| group.is_empty(), none_match)),
        Form::Legacy => Ok(tagged(
            &json!({
                "kind": "APIVersions",
                "versions": ["v1"],
                "serverAddressByClientCIDRs": [],
            }),
            "application/json",
            none_match,
        )),
    }
}

/// Returns the list of groups at `/apis`.
///
/// # Errors
/// None at present.
pub fn groups(catalog: &Catalog, accept: &str, none_match: &str) -> Result<Reply, Status> {
    match form(accept) {
        Form::Aggregated(version) => Ok(aggregated(catalog, version, |group| !group.is_empty(), none_match)),
        Form::Legacy => {
            let others = groups_with_aggregated(catalog).into_iter().filter(|(group, _)| !group.is_empty());
            let groups: Vec<Value> = others.map(|(group, versions)| legacy_group(group, &versions)).collect();
            let body = json!({"kind": "APIGroupList", "apiVersion": "v1", "groups": groups});
            Ok(tagged(&body, "application/json", none_match))
        }
    }
}

/// Returns the description of a group at `/apis/GROUP`.
///
/// # Errors
/// 404 if there is no such group.
pub fn group(catalog: &Catalog, name: &str) -> Result<Reply, Status> {
    let (group, versions) =
        groups_with_aggregated(catalog).into_iter().find(|(group, _)| *group == name).ok_or_else(path_not_found)?;
    let mut body = legacy_group(group, &versions);
    body["kind"] = "APIGroup".into();
    body["apiVersion"] = "v1".into();
    Ok(Reply::value(200, &body))
}

/// Returns the list of resources at `/api/v1` or `/apis/GROUP/VERSION`.
///
/// # Errors
/// 404 if there is no such group or version.
pub fn resources(catalog: &Catalog, group: &str, version: &str) -> Result<Reply, Status> {
    let of: Vec<&Arc<Resource>> = of(&catalog.kinds, group, version).collect();
    if of.is_empty() {
        return Err(path_not_found());
    }
    let mut resources = Vec::new();
    for resource in of {
        let mut row = json!({
            "name": resource.plural,
            "singularName": resource.singular,
            "namespaced": resource.namespaced,
            "kind": resource.kind,
            "verbs": verbs(resource),
        });
        if matches!(resource.source, Source::Store | Source::OtherVersion) {
            row["storageVersionHash"] = storage_version_hash(&Target::of(catalog, resource, "")).into();
        }
        if !resource.short_names.is_empty() {
            row["shortNames"] = json!(resource.short_names);
        }
        if !resource.categories.is_empty() {
            row["categories"] = json!(resource.categories);
        }
        resources.push(row);
        for below in &resource.subresources {
            let (group, version, kind) = kind_of(resource, *below);
            let mut row = json!({
                "name": format!("{}/{}", resource.plural, below.name()),
                "singularName": "",
                "namespaced": resource.namespaced,
                "kind": kind,
                "verbs": subresource_verbs(*below),
            });
            if group != resource.group || version != resource.version {
                row["group"] = group.into();
                row["version"] = version.into();
            }
            resources.push(row);
        }
    }
    resources.sort_by_key(|row| row["name"].as_str().unwrap_or_default().to_owned());
    let group_version = if group.is_empty() { version.to_owned() } else { format!("{group}/{version}") };
    let mut body = json!({"kind": "APIResourceList", "groupVersion": group_version, "resources": resources});
    if !group.is_empty() {
        body["apiVersion"] = "v1".into();
    }
    Ok(Reply::value(200, &body))
}

fn aggregated(catalog: &Catalog, version: &'static str, wanted: impl Fn(&str) -> bool, none_match: &str) -> Reply {
    let describe = |group: &str, served: &str| {
        let resources: Option<Vec<Value>> = match catalog.aggregated(group, served) {
            Some(service) => service.resources().map(|listed| foreign::aggregated(group, served, &listed)),
            None => Some(of(&catalog.kinds, group, served).map(|resource| aggregated_resource(resource)).collect()),
        };
        match resources {
            Some(resources) => json!({"version": served, "freshness": "Current", "resources": resources}),
            None => json!({"version": served, "freshness": "Stale"}),
        }
    };
    let items: Vec<Value> = groups_with_aggregated(catalog)
        .into_iter()
        .filter(|(group, _)| wanted(group))
        .map(|(group, versions)| {
            let versions: Vec<Value> = versions.into_iter().map(|served| describe(group, served)).collect();
            json!({"metadata": {"name": group, "creationTimestamp": null}, "versions": versions})
        })
        .collect();
    let body = json!({
        "kind": "APIGroupDiscoveryList",
        "apiVersion": format!("apidiscovery.k8s.io/{version}"),
        "metadata": {},
        "items": items,
    });
    let content_type = match version {
        "v2" => "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList",
        _ => "application/json;g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList",
    };
    tagged(&body, content_type, none_match)
}

fn aggregated_resource(resource: &Resource) -> Value {
    let kind = |(group, version, kind): (&str, &str, &str)| json!({"group": group, "version": version, "kind": kind});
    let mut below: Vec<Subresource> = resource.subresources.clone();
    below.sort_by_key(|below| below.name());
    let subresources: Vec<Value> = below
        .into_iter()
        .map(|below| {
            json!({
                "subresource": below.name(),
                "responseKind": kind(kind_of(resource, below)),
                "verbs": subresource_verbs(below),
            })
        })
        .collect();
    let mut row = json!({
        "resource": resource.plural,
        "responseKind": kind((&resource.group, &resource.version, &resource.kind)),
        "scope": if resource.namespaced { "Namespaced" } else { "Cluster" },
        "singularResource": resource.singular,
        "verbs": verbs(resource),
    });
    if !resource.short_names.is_empty() {
        row["shortNames"] = json!(resource.short_names);
    }
    if !resource.categories.is_empty() {
        row["categories"] = json!(resource.categories);
    }
    if !subresources.is_empty() {
        row["subresources"] = subresources.into();
    }
    row
}

/// Returns a document with an ETag, or 304 if the client already has it.
pub fn tagged(body: &Value, content_type: &'static str, none_match: &str) -> Reply {
    let mut bytes = Vec::new();
    write(body, &mut bytes);
    tagged_bytes(bytes, content_type, none_match)
}

/// Like [`tagged`], but for a document that is already serialized.
pub fn tagged_bytes(bytes: Vec<u8>, content_type: &'static str, none_match: &str) -> Reply {
    let tag = format!("\"{:016x}\"", fnv64(&bytes));
    if none_match.split(',').any(|known| known.trim() == tag) {
        let reply = Reply { code: 304, headers: http::HeaderMap::new(), body: Body::Whole(None) };
        return reply.with_header(header::ETAG, &tag);
    }
    Reply::document(200, content_type, bytes).with_header(header::ETAG, &tag).with_header(header::VARY, "Accept")
}

/// Returns the groups of this server and those of aggregated ones, each with its versions.
fn groups_with_aggregated(catalog: &Catalog) -> Vec<(&str, Vec<&str>)> {
    let mut remote: Vec<_> = catalog.services.values().filter(|service| service.is_remote()).collect();
    remote.sort_by_key(|service| std::cmp::Reverse(service.group_priority));
    grouped(versions_of(&catalog.kinds).chain(remote.into_iter().map(|it| (&*it.group, &*it.version))))
}

fn versions_of(kinds: &Kinds) -> impl Iterator<Item = (&str, &str)> {
    // Built-in groups come first: clients resolve a short name to the first group that has it.
    Kinds::built_in().served().chain(kinds.served()).map(|resource| (&*resource.group, &*resource.version))
}

/// Returns every group once, in the given order, with its versions in order of preference.
fn grouped<'a>(versions: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<(&'a str, Vec<&'a str>)> {
    let mut groups: Vec<(&str, Vec<&str>)> = Vec::new();
    for (group, version) in versions {
        match groups.iter_mut().find(|(known, _)| *known == group) {
            Some((_, versions)) if versions.contains(&version) => {}
            Some((_, versions)) => versions.push(version),
            None => groups.push((group, vec![version])),
        }
    }
    groups.iter_mut().for_each(|(_, versions)| versions.sort_by(|a, b| crd::conversion::by_priority(a, b)));
    groups
}

/// Returns every version of every group.
pub fn groups_and_versions(kinds: &Kinds) -> impl Iterator<Item = (&str, &str)> {
    grouped(versions_of(kinds))
        .into_iter()
        .flat_map(|(group, versions)| versions.into_iter().map(move |version| (group, version)))
}

/// Returns the resources of a group.
pub fn of<'a>(kinds: &'a Kinds, group: &'a str, version: &'a str) -> impl Iterator<Item = &'a Arc<Resource>> {
    kinds.served().chain([&*BINDINGS]).filter(move |resource| resource.group == group && resource.version == version)
}

/// Returns the group, version and kind of a subresource.
pub fn kind_of(resource: &Resource, below: Subresource) -> (&str, &str, &str) {
    match below {
        Subresource::Status
        | Subresource::Finalize
        | Subresource::EphemeralContainers
        | Subresource::Resize
        | Subresource::Approval => (&resource.group, &resource.version, &resource.kind),
        Subresource::Scale => ("autoscaling", "v1", "Scale"),
        Subresource::Binding => ("", "v1", "Binding"),
        Subresource::Eviction => ("policy", "v1", "Eviction"),
        Subresource::Token => ("authentication.k8s.io", "v1", "TokenRequest"),
        Subresource::Connect(connect) => ("", "v1", options_of(resource, connect)),
    }
}

/// Returns the kind of the options for a connection. A log has none of its own.
pub fn options_of(resource: &Resource, connect: Connect) -> &'static str {
    match (connect, &*resource.kind) {
        (Connect::Attach, _) => "PodAttachOptions",
        (Connect::Exec, _) => "PodExecOptions",
        (Connect::Log, _) => "Pod",
        (Connect::PortForward, _) => "PodPortForwardOptions",
        (Connect::Proxy, "Node") => "NodeProxyOptions",
        (Connect::Proxy, "Service") => "ServiceProxyOptions",
        (Connect::Proxy, _) => "PodProxyOptions",
    }
}

/// Returns whether a resource supports `deletecollection`. All do except namespaces.
pub fn has_deletecollection(resource: &Resource) -> bool {
    resource.names() != ("", "Namespace")
}

/// Returns the hash that tells clients when the stored version of objects changes, computed as upstream does.
fn storage_version_hash(target: &Target) -> String {
    let Resource { group, version, kind, .. } = &*target.resource;
    let version = target.custom.as_ref().map_or(&**version, |custom| &custom.kind.definition.storage_version);
    let hash = hmac_sha256::Hash::hash(format!("{group}/{version}/{kind}").as_bytes());
    STANDARD.encode(&hash[..8])
}

fn verbs(resource: &Resource) -> &'static [&'static str] {
    match resource.source {
        Source::Review => &["create"],
        Source::Measurement => &["get", "list"],
        Source::Store | Source::OtherVersion if has_deletecollection(resource) => {
            &["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"]
        }
        Source::Store | Source::OtherVersion => &["create", "delete", "get", "list", "patch", "update", "watch"],
    }
}

fn subresource_verbs(below: Subresource) -> &'static [&'static str] {
    match below {
        Subresource::Status
        | Subresource::Scale
        | Subresource::EphemeralContainers
        | Subresource::Resize
        | Subresource::Approval => &["get", "patch", "update"],
        Subresource::Binding | Subresource::Eviction | Subresource::Token => &["create"],
        Subresource::Finalize => &["update"],
        Subresource::Connect(Connect::Log) => &["get"],
        Subresource::Connect(Connect::Attach | Connect::Exec | Connect::PortForward) => &["create", "get"],
        Subresource::Connect(Connect::Proxy) => &["create", "delete", "get", "patch", "update"],
    }
}

fn legacy_group(group: &str, versions: &[&str]) -> Value {
    let version = |version: &&str| json!({"groupVersion": format!("{group}/{version}"), "version": version});
    let versions: Vec<Value> = versions.iter().map(version).collect();
    json!({"name": group, "preferredVersion": versions.first(), "versions": versions})
}

fn path_not_found() -> Status {
    Status::new(404, "NotFound", "the server could not find the requested resource")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn body(reply: Reply) -> Value {
        let Body::Whole(Some(bytes)) = reply.body else { panic!("it has a body") };
        serde_json::from_slice(&bytes).unwrap()
    }

    #[test]
    fn kubectl_finds_the_aggregated_form_and_older_clients_the_legacy_one() {
        let kubectl = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList,application/json;\
                       g=apidiscovery.k8s.io;v=v2beta1;as=APIGroupDiscoveryList,application/json";
        let reply = groups(&Catalog::default(), kubectl, "").unwrap();
        assert_eq!(
            reply.headers[header::CONTENT_TYPE],
            "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"
        );
        let tag = reply.headers[header::ETAG].to_str().unwrap().to_owned();
        assert_eq!(body(reply)["items"][0]["metadata"]["name"], "apps");
        assert_eq!(groups(&Catalog::default(), kubectl, &tag).unwrap().code, 304);
        assert_eq!(body(groups(&Catalog::default(), "application/json", "").unwrap())["kind"], "APIGroupList");
    }

    #[test]
    fn each_path_is_listed_once() {
        let list = body(paths(&Catalog::default()));
        let count = |path: &str| list["paths"].as_array().unwrap().iter().filter(|listed| *listed == path).count();
        for path in ["/apis/autoscaling", "/apis/autoscaling/v1", "/apis/autoscaling/v2", "/apis/apps"] {
            assert_eq!(count(path), 1, "{path}");
        }
    }

    #[test]
    fn drain_finds_eviction_with_its_own_group() {
        let list = body(resources(&Catalog::default(), "", "v1").unwrap());
        let rows = list["resources"].as_array().unwrap();
        let pods = rows.iter().find(|row| row["name"] == "pods").unwrap();
        assert_eq!(pods["storageVersionHash"], "xPOwRZ+Yhw8=", "upstream's");
        let eviction = rows.iter().find(|row| row["name"] == "pods/eviction").unwrap();
        assert_eq!((&eviction["group"], &eviction["version"]), (&json!("policy"), &json!("v1")));
        assert!(resources(&Catalog::default(), "", "v2").is_err());
    }
}
