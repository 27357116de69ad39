//! Impersonation: `kubectl --as` and the headers `Impersonate-*`.
//!
//! ```text
//! Impersonate-User: ann          may the sender impersonate users/ann, groups/dev, ... ?  ─▶ the request is ann's
//! Impersonate-Group: dev                                                                  ─▶ 403
//! ```

use crate::core::Core;
use crate::identity::auth::{Attributes, User};
use crate::identity::credentials::AUTHENTICATED;
use api::Status;
use api::go::url;
use http::{HeaderMap, HeaderName, HeaderValue};
use rbac::{SERVICE_ACCOUNTS, service_account};
use std::collections::BTreeMap;

/// The verb that the sender needs.
const IMPERSONATE: &str = "impersonate";

/// Prefix of all impersonation headers.
const PREFIX: &str = "impersonate-";
const USER: &str = "impersonate-user";
const UID: &str = "impersonate-uid";
const GROUPS: &str = "impersonate-group";
const EXTRA_PREFIX: &str = "impersonate-extra-";
const ANONYMOUS: &str = "system:anonymous";
const UNAUTHENTICATED: &str = "system:unauthenticated";

/// Prefixes of the paths that return keys, which would outlive the permission to impersonate.
const KEY_PATHS: [&str; 2] = ["/seaworthy/join/", "/seaworthy/keys/keyring"];

/// Returns the user whom the sender of a request impersonates, if there is one.
///
/// # Errors
/// 400 for invalid headers, 403 if the sender may not impersonate that user.
pub async fn impersonated(core: &Core, sender: &User, headers: &HeaderMap) -> Result<Option<User>, Status> {
    let Some(wanted) = wanted(headers)? else { return Ok(None) };
    for asked in attributes(&wanted) {
        if let Err(refusal) = core.authorize(sender, &asked).await {
            mark::sometimes!("impersonation forbidden");
            return Err(refusal.into_status(sender, &asked));
        }
    }
    Ok(Some(with_implied_groups(wanted)))
}

/// Checks that a path may be requested with impersonation.
///
/// # Errors
/// 403 if the path returns keys.
pub fn check_path(path: &str) -> Result<(), Status> {
    if KEY_PATHS.iter().any(|prefix| path.starts_with(prefix)) {
        return Err(Status::new(403, "Forbidden", format!("{path} hands out keys, and allows no impersonation")));
    }
    Ok(())
}

/// Removes the impersonation headers, which are only for this server.
pub fn remove(headers: &mut HeaderMap) {
    let ours: Vec<HeaderName> = headers.keys().filter(|name| name.as_str().starts_with(PREFIX)).cloned().collect();
    for name in ours {
        headers.remove(name);
    }
}

/// Returns the user named in the impersonation headers, if any.
fn wanted(headers: &HeaderMap) -> Result<Option<User>, Status> {
    if !headers.keys().any(|name| name.as_str().starts_with("impersonate-")) {
        return Ok(None);
    }
    let all = |name: &str| -> Result<Vec<String>, Status> {
        let text = |value: &HeaderValue| {
            let text = String::from_utf8(value.as_bytes().to_vec());
            text.map_err(|_| Status::bad_request(format!("the header {name} is not UTF-8")))
        };
        headers.get_all(name).iter().map(text).collect()
    };
    let first = |name: &str| Ok::<_, Status>(all(name)?.into_iter().next().unwrap_or_default());
    let mut extra = BTreeMap::new();
    for name in headers.keys().map(HeaderName::as_str) {
        if let Some(key) = name.strip_prefix(EXTRA_PREFIX) {
            extra.insert(url::unescape_text(key).unwrap_or_else(|| key.to_owned()), all(name)?);
        }
    }
    let user = User { name: first(USER)?, uid: first(UID)?, groups: all(GROUPS)?, extra };
    match user.name.is_empty() {
        true if user == User::default() => Ok(None),
        true => Err(Status::bad_request(
            "cannot impersonate groups, a UID or extra fields without a user: set Impersonate-User",
        )),
        false => Ok(Some(user)),
    }
}

/// Returns the permissions that the sender needs.
fn attributes(wanted: &User) -> Vec<Attributes<'_>> {
    let of = |group, resource, subresource, name| Attributes {
        verb: IMPERSONATE,
        group,
        resource,
        subresource,
        name,
        ..Attributes::default()
    };
    let mut asked = vec![match service_account(&wanted.name) {
        Some((namespace, name)) => Attributes { namespace, ..of("", "serviceaccounts", "", name) },
        None => of("", "users", "", wanted.name.as_str()),
    }];
    asked.extend(wanted.groups.iter().map(|group| of("", "groups", "", group.as_str())));
    if !wanted.uid.is_empty() {
        asked.push(of("authentication.k8s.io", "uids", "", &wanted.uid));
    }
    for (key, values) in &wanted.extra {
        asked.extend(values.iter().map(|value| of("authentication.k8s.io", "userextras", key, value.as_str())));
    }
    asked
}

/// Adds the groups that a user's name implies.
fn with_implied_groups(mut user: User) -> User {
    if user.groups.is_empty()
        && let Some((namespace, _)) = service_account(&user.name)
    {
        user.groups = vec![SERVICE_ACCOUNTS.to_owned(), format!("{SERVICE_ACCOUNTS}:{namespace}")];
    }
    let is_of = |group: &str| user.groups.iter().any(|its| its == group);
    let implied = if user.name == ANONYMOUS { UNAUTHENTICATED } else { AUTHENTICATED };
    if !is_of(UNAUTHENTICATED) && !is_of(implied) {
        user.groups.push(implied.to_owned());
    }
    user
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::authorizer::ClusterAuthorizer;
    use crate::{AllowAll, Config, MemoryStore};
    use expect_test::{Expect, expect};
    use std::sync::Arc;

    /// Checks the effective user of a request with these headers, each `name: value`, that a member of `group` sends.
    fn check(group: &str, lines: &[&str], expected: Expect) {
        let mut headers = HeaderMap::new();
        for line in lines {
            let (name, value) = line.split_once(": ").unwrap();
            headers.append(name.parse::<HeaderName>().unwrap(), HeaderValue::from_str(value).unwrap());
        }
        let store = Arc::new(MemoryStore::new());
        let authorizer = Arc::new(ClusterAuthorizer::new(store.clone()));
        let core = Core::new(Config::new(""), store, Arc::new(AllowAll), authorizer);
        let sender = User::new("eve", &[group]);
        let acting = rt::task::block_on(impersonated(&core, &sender, &headers)).map(|user| user.unwrap_or(sender));
        let shown = match acting {
            Ok(User { name, uid, groups, extra }) => format!("{name} {uid} {groups:?} {extra:?}"),
            Err(status) => format!("{} {}", status.code, status.message),
        };
        expected.assert_eq(&shown);
    }

    #[test]
    fn administrators_can_impersonate_any_user() {
        let masters = "system:masters";
        check(masters, &[], expect![[r#"eve  ["system:masters"] {}"#]]);
        check(masters, &["Impersonate-User: ann"], expect![[r#"ann  ["system:authenticated"] {}"#]]);
        check(
            masters,
            &[
                "Impersonate-User: ann",
                "Impersonate-Group: a",
                "Impersonate-Group: b",
                "Impersonate-Uid: 7",
                "Impersonate-Extra-Acme.com%2Fproject: x",
            ],
            expect![[r#"ann 7 ["a", "b", "system:authenticated"] {"acme.com/project": ["x"]}"#]],
        );
        check(
            masters,
            &["Impersonate-User: system:serviceaccount:shop:robot"],
            expect![[
                r#"system:serviceaccount:shop:robot  ["system:serviceaccounts", "system:serviceaccounts:shop", "system:authenticated"] {}"#
            ]],
        );
        check(
            masters,
            &["Impersonate-User: system:anonymous"],
            expect![[r#"system:anonymous  ["system:unauthenticated"] {}"#]],
        );
        check(
            masters,
            &["Impersonate-Group: system:nodes"],
            expect!["400 cannot impersonate groups, a UID or extra fields without a user: set Impersonate-User"],
        );
    }

    #[test]
    fn other_users_cannot_impersonate() {
        check(
            "developers",
            &["Impersonate-User: ann"],
            expect![[
                r#"403 users "ann" is forbidden: User "eve" cannot impersonate resource "users" in API group "" at the cluster scope"#
            ]],
        );
        check(
            "system:serviceaccounts",
            &["Impersonate-User: system:serviceaccount:a:b"],
            expect![[
                r#"403 serviceaccounts "b" is forbidden: User "eve" cannot impersonate resource "serviceaccounts" in API group "" in the namespace "a""#
            ]],
        );
    }
}
