//! Compares authorization decisions with upstream's, which are in `table.txt`.
//!
//! ```text
//! table.txt ─┬▶ SubjectAccessReviews of the administrator ──▶ server ──▶ the same decision
//!            └▶ some requests themselves, by impersonation ─▶        ──▶ 403, or anything else
//! ```

use crate::up::{Place, value, with};
use api::Resource;
use api::authorization::v1::{
    FieldSelectorAttributes, NonResourceAttributes, ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec,
};
use api::resource::Kinds;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use client::Client;
use futures::{StreamExt, stream};
use http::Method;
use rt::net::TcpStream;
use rt::tls::ClientTls;
use seaworthy::Up;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fmt;
use std::fs;
use std::sync::Arc;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const TABLE: &str = include_str!("table.txt");
const OBJECTS: &str = include_str!("objects.json");

const REVIEWS: &str = "/apis/authorization.k8s.io/v1/subjectaccessreviews";

/// Number of concurrent reviews and requests.
const CONCURRENCY: usize = 32;

/// One case of the table, with upstream's decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Row {
    /// The users of the section, and the requesting user.
    section: &'static str,
    user: &'static str,
    verb: &'static str,
    /// A path, or a resource as `RESOURCE[/SUBRESOURCE][.GROUP]`.
    object: &'static str,
    namespace: &'static str,
    name: &'static str,
    fields: &'static str,
    is_allowed: bool,
}

impl fmt::Display for Row {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { user, verb, object, namespace, name, fields, .. } = self;
        write!(f, "{user}: {verb} {object} {namespace}/{name} {fields}")
    }
}

/// Returns the rows of the table, one for each combination of verb, object and user in a line.
fn rows() -> Vec<Row> {
    let (mut rows, mut section) = (Vec::new(), "");
    for line in TABLE.lines().filter(|line| !line.starts_with('#') && !line.is_empty()) {
        if let Some(users) = line.strip_prefix('[').and_then(|line| line.strip_suffix(']')) {
            section = users;
            continue;
        }
        let words: Vec<&str> = line.split(' ').collect();
        let [answers, verbs, objects, rest @ ..] = words.as_slice() else { panic!("{line}") };
        let (namespace, name) = rest.first().and_then(|place| place.split_once('/')).unwrap_or_default();
        let fields = rest.get(1).copied().unwrap_or_default();
        assert_eq!(answers.len(), section.split(' ').count(), "{line}");
        for verb in verbs.split(',') {
            for object in objects.split(',') {
                for (user, answer) in section.split(' ').zip(answers.chars()) {
                    let is_allowed = answer == 'y';
                    rows.push(Row { section, user, verb, object, namespace, name, fields, is_allowed });
                }
            }
        }
    }
    rows.retain(|row: &Row| !row.is_exempt());
    rows
}

impl Row {
    /// Returns the user's name and groups.
    fn subject(&self) -> (String, Vec<String>) {
        let mut parts = self.user.split('+').map(str::to_owned);
        let name = parts.next().unwrap_or_default();
        let mut groups: Vec<String> = parts.collect();
        if let Some((namespace, _)) = name.strip_prefix("system:serviceaccount:").and_then(|it| it.split_once(':')) {
            groups.extend(["system:serviceaccounts".to_owned(), format!("system:serviceaccounts:{namespace}")]);
        }
        let kind = if name == "system:anonymous" { "system:unauthenticated" } else { "system:authenticated" };
        groups.push(kind.to_owned());
        (name, groups)
    }

    /// Returns group, resource and subresource; `None` for a path.
    fn resource(&self) -> Option<[&'static str; 3]> {
        if self.object.starts_with('/') {
            return None;
        }
        let (resource, group) = self.object.split_once('.').unwrap_or((self.object, ""));
        let (resource, subresource) = resource.split_once('/').unwrap_or((resource, ""));
        Some([group, resource, subresource])
    }

    fn review(&self) -> SubjectAccessReview {
        let (user, groups) = self.subject();
        let text = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        let raw = |fields| FieldSelectorAttributes { raw_selector: Some(fields), requirements: None };
        let mut spec = SubjectAccessReviewSpec { user: Some(user), groups: Some(groups), ..Default::default() };
        match self.resource() {
            Some([group, resource, subresource]) => {
                spec.resource_attributes = Some(ResourceAttributes {
                    verb: text(self.verb),
                    group: text(group),
                    resource: text(resource),
                    subresource: text(subresource),
                    namespace: text(self.namespace),
                    name: text(self.name),
                    field_selector: text(self.fields).map(raw),
                    ..ResourceAttributes::default()
                });
            }
            None => {
                let (path, verb) = (text(self.object), text(self.verb));
                spec.non_resource_attributes = Some(NonResourceAttributes { path, verb });
            }
        }
        SubjectAccessReview { spec, ..SubjectAccessReview::default() }
    }

    /// Returns the request for this row, or `None` if there is no single one. Allowed requests change nothing, because
    /// they have an empty body or are dry runs.
    fn request(&self) -> Option<(Method, String)> {
        let Some([group, plural, subresource]) = self.resource() else {
            return (self.verb == "get").then(|| (Method::GET, self.object.to_owned()));
        };
        let resource: &Arc<Resource> = Kinds::built_in().find_plural(group, plural)?;
        let is_created = self.verb == "create" && subresource.is_empty();
        let is_about_many = self.verb == "list" || is_created;
        // The path of a collection has no name.
        if is_about_many && !self.name.is_empty() {
            return None;
        }
        let method = match self.verb {
            "get" | "list" if self.fields.is_empty() => Method::GET,
            "create" => Method::POST,
            "update" => Method::PUT,
            "patch" => Method::PATCH,
            "delete" => Method::DELETE,
            _ => return None,
        };
        let name = if self.name.is_empty() && !is_about_many { "nobody" } else { self.name };
        let path = resource.path(self.namespace, name);
        let path = if subresource.is_empty() { path } else { format!("{path}/{subresource}") };
        Some((method, format!("{path}?dryRun=All")))
    }

    /// Returns whether this cluster differs from upstream on purpose. Upstream's controllers have their own service
    /// accounts; here they are one user, to which `cluster/apiserver/rbac/facts/seaworthy.tsv` binds their roles.
    fn is_exempt(&self) -> bool {
        self.user == "system:kube-controller-manager" && !self.is_allowed
    }
}

/// Creates the objects to which nodes are related, and the bindings of the users that the table names by their roles.
async fn prepare(admin: &Client, rows: &[Row]) {
    let objects: Vec<Value> = serde_json::from_str(OBJECTS).unwrap();
    for object in objects {
        create(admin, object).await;
    }
    let users: BTreeSet<&str> = rows.iter().map(|row| row.user).filter(|user| user.contains('@')).collect();
    let bindings = users.into_iter().map(|user| {
        let (role, place) = user.rsplit_once('@').unwrap();
        let (role_kind, kind, namespace) = match place {
            "*" => ("ClusterRole", "ClusterRoleBinding", None),
            "a" => ("ClusterRole", "RoleBinding", Some("a")),
            _ => ("Role", "RoleBinding", Some(place)),
        };
        json!({
            "apiVersion": "rbac.authorization.k8s.io/v1", "kind": kind,
            "metadata": {"name": format!("test:{role}"), "namespace": namespace},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": role_kind, "name": role},
            "subjects": [{"apiGroup": "rbac.authorization.k8s.io", "kind": "User", "name": user}],
        })
    });
    stream::iter(bindings).for_each_concurrent(CONCURRENCY, |binding| create(admin, binding)).await;
}

async fn create(admin: &Client, object: Value) {
    let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
    let api_version = text(&object["apiVersion"]);
    let group = api_version.split_once('/').map_or("", |(group, _)| group);
    let resource = Kinds::built_in().find(group, &text(&object["kind"])).unwrap();
    let path = resource.path(&text(&object["metadata"]["namespace"]), "");
    let body = Bytes::from(object.to_string());
    let answer = admin.request(Method::POST, &path, "application/json", body).await.unwrap();
    assert_eq!(answer.code, 201, "{object}: {}", String::from_utf8_lossy(&answer.body));
}

/// Asks the server whether it would allow a request.
async fn review(admin: &Client, row: &Row) -> bool {
    let body = Bytes::from(serde_json::to_vec(&row.review()).unwrap());
    let answer = admin.request(Method::POST, REVIEWS, "application/json", body).await.unwrap();
    assert_eq!(answer.code, 201, "{row}: {}", String::from_utf8_lossy(&answer.body));
    serde_json::from_slice::<SubjectAccessReview>(&answer.body).unwrap().status.unwrap().allowed
}

/// Sends a request as another user, and returns the status code.
async fn impersonate(up: &Up, tls: &ClientTls, token: &str, row: &Row, (method, path): (Method, String)) -> u16 {
    let address = up.address().to_string();
    let (user, groups) = row.subject();
    let groups: String = groups.iter().map(|group| format!("Impersonate-Group: {group}\r\n")).collect();
    let kind = if method == Method::PATCH { "application/merge-patch+json" } else { "application/json" };
    let request = format!(
        "{method} {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\nAuthorization: Bearer {token}\r\n\
         Impersonate-User: {user}\r\n{groups}Content-Type: {kind}\r\nContent-Length: 2\r\n\r\n{{}}"
    );
    let mut stream = TcpStream::connect_secured(&address, tls).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();
    let mut answer = vec![0; "HTTP/1.1 200".len()];
    stream.read_exact(&mut answer).await.unwrap();
    std::str::from_utf8(&answer[9..]).unwrap().parse().unwrap()
}

#[test]
fn authorization_decisions_match_upstream() {
    let place = Place::new("access");
    let rows = rows();
    assert!(rows.len() >= 400, "{} rows", rows.len());
    let wrong: Vec<String> = with(place.config(), async |up| {
        prepare(up.admin(), &rows).await;
        let reviews = stream::iter(&rows).map(async |row| {
            let is_allowed = review(up.admin(), row).await;
            (is_allowed != row.is_allowed).then(|| format!("{row}: upstream says {}", row.is_allowed))
        });
        let reviews: Vec<Option<String>> = reviews.buffer_unordered(CONCURRENCY).collect().await;

        let kubeconfig = fs::read_to_string(up.kubeconfig()).unwrap();
        let authority = STANDARD.decode(value(&kubeconfig, "certificate-authority-data")).unwrap();
        let tls = ClientTls::new(&String::from_utf8(authority).unwrap(), None).unwrap();
        let token = value(&kubeconfig, "token");
        // One allowed and one denied request of each section.
        let mut seen = BTreeSet::new();
        let requests = rows.iter().filter_map(|row| Some((row, row.request()?)));
        let requests: Vec<_> = requests.filter(|(row, _)| seen.insert((row.section, row.is_allowed))).collect();
        let answers = stream::iter(requests).map(async |(row, request)| {
            let text = format!("{} {}", request.0, request.1);
            let code = impersonate(up, &tls, token, row, request).await;
            ((code != 403) != row.is_allowed).then(|| format!("{row}: {text} is answered with {code}"))
        });
        let answers: Vec<Option<String>> = answers.buffer_unordered(CONCURRENCY).collect().await;
        reviews.into_iter().chain(answers).flatten().collect()
    });
    assert!(wrong.is_empty(), "{} differences:\n{}", wrong.len(), wrong.join("\n"));
}
