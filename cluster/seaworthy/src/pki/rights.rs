//! Looks up the roles that are bound to a user, to show them when a kubeconfig is issued.

use crate::pki::disk::TOKEN_FILE;
use crate::pki::identity::{Authority, IdentityError};
use client::{Client, ClientConfig, JSON, Method, Token};
use rbac::{RoleRef, SubjectRef, User};
use roles::files;
use rt::disk::Dir;
use rt::task::BoxFuture;
use rt::tls::ClientTls;
use serde::Deserialize;
use std::time::Duration;

/// Timeout of a request to the API server, which may not be running.
const TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Deserialize)]
struct Bindings {
    items: Vec<Binding>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Binding {
    metadata: Meta,
    role_ref: RoleRef,
    #[serde(default)]
    subjects: Option<Vec<SubjectRef>>,
}

#[derive(Deserialize)]
struct Meta {
    #[serde(default)]
    namespace: String,
}

/// Returns the roles that are bound to a user or its group, each with its scope, such as `edit in shop`. Queries the
/// API server at `server` with the administrator's token from the data directory `dir`.
///
/// # Errors
/// Fails if the API server cannot be queried.
pub fn roles_of<'a>(
    dir: &'a str,
    authority: &'a Authority,
    server: &'a str,
    user: &'a str,
    group: Option<&'a str>,
) -> BoxFuture<'a, Result<Vec<String>, String>> {
    Box::pin(async move {
        let text = |error: IdentityError| error.to_string();
        let io = |error| text(IdentityError::Io { file: format!("{dir}/{TOKEN_FILE}"), error });
        let token = files::read(&Dir::open(dir).await.map_err(io)?, TOKEN_FILE).await.map_err(io)?;
        let token = token.ok_or_else(|| format!("{dir} has no token of an administrator"))?;
        let mut config = ClientConfig::new(vec![server.to_owned()], "seaworthy-kubeconfig");
        config.tls = ClientTls::new(&authority.certificate(), None).map_err(|error| error.to_string())?;
        config.token = Some(Token(token.trim().to_owned()));
        let client = Client::new(config).with_limits(TIMEOUT, 1);
        let user = User::new(user, &group.into_iter().collect::<Vec<_>>());
        let mut roles = Vec::new();
        for kind in ["clusterrolebindings", "rolebindings"] {
            let path = format!("/apis/rbac.authorization.k8s.io/v1/{kind}");
            let answer = client.request(Method::GET, &path, JSON, Vec::new().into()).await;
            let answer = answer.map_err(|error| error.to_string())?;
            if answer.code != 200 {
                return Err(format!("the API server answers with status {}", answer.code));
            }
            let bindings: Bindings = serde_json::from_slice(&answer.body).map_err(|error| error.to_string())?;
            roles.extend(bindings.items.iter().filter_map(|binding| granted(binding, &user)));
        }
        roles.dedup();
        Ok(roles)
    })
}

fn granted(binding: &Binding, user: &User) -> Option<String> {
    let namespace = &binding.metadata.namespace;
    binding.subjects.iter().flatten().find(|subject| subject.is(user, namespace))?;
    let role = &binding.role_ref.name;
    Some(if namespace.is_empty() { format!("{role} everywhere") } else { format!("{role} in {namespace}") })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_role_has_the_scope_of_its_binding() {
        let bindings: Bindings = serde_json::from_str(
            r#"{"items": [
                {"metadata": {"name": "a"}, "roleRef": {"kind": "ClusterRole", "name": "view"}, "subjects": [{"kind": "Group", "name": "dev"}]},
                {"metadata": {"name": "b", "namespace": "shop"}, "roleRef": {"kind": "Role", "name": "sell"}, "subjects": [{"kind": "User", "name": "ann"}]},
                {"metadata": {"name": "c"}, "roleRef": {"kind": "ClusterRole", "name": "edit"}}
            ]}"#,
        )
        .unwrap();
        let ann = User::new("ann", &["dev"]);
        let roles: Vec<String> = bindings.items.iter().filter_map(|binding| granted(binding, &ann)).collect();
        assert_eq!(roles, ["view everywhere", "sell in shop"]);
    }
}
