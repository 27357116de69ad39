//! Authentication and authorization of requests to the node agent.
//!
//! ```text
//! certificate of the cluster's authority ─┐
//! bearer token ─────────── TokenReview ───┴▶ user ── SubjectAccessReview: nodes/NAME/SUBRESOURCE ──▶ yes or no
//! ```
//!
//! As in Kubernetes, review results are cached: a revoked permission stays effective for up to five minutes.

use crate::runtime::BoxFuture;
use api::authentication::v1::{TokenReview, TokenReviewSpec, UserInfo};
use api::authorization::v1::{ResourceAttributes, SubjectAccessReview, SubjectAccessReviewSpec};
use api::codec::{Decode, Encode};
use bytes::Bytes;
use client::{Client, JSON};
use http::{HeaderMap, Method, header};
use rt::lock;
use rt::time::Instant;
use rt::tls::Subject;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Time for which a token's user is cached, as in Kubernetes.
const AUTHENTICATED_TTL: Duration = Duration::from_secs(120);
/// Time for which a permission is cached, as in Kubernetes.
const ALLOWED_TTL: Duration = Duration::from_secs(300);
/// Time for which a denial is cached, as in Kubernetes.
const DENIED_TTL: Duration = Duration::from_secs(30);
/// Maximum number of cached results of each kind. A node's agent has fewer users, and with their keys the results take
/// some megabytes at most.
const MAX_CACHE_ENTRIES: usize = 1024;
/// The group that may do anything, so that the API server need not be asked.
const MASTERS: &str = "system:masters";
const AUTHENTICATED_GROUP: &str = "system:authenticated";

/// Authenticates and authorizes users: the API server, except in tests.
pub trait Reviews: Send + Sync + 'static {
    /// Returns the user of a token; `None` if the token is invalid.
    fn user<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Result<Option<UserInfo>, String>>;

    /// Returns whether a user may do something.
    fn may<'a>(&'a self, user: &'a UserInfo, what: ResourceAttributes) -> BoxFuture<'a, Result<bool, String>>;
}

/// The response to a refused request: status code and text.
pub(super) type Refusal = (u16, String);

/// The rules for access to the server.
pub(super) struct Access {
    node: String,
    reviews: Arc<dyn Reviews>,
    users: Mutex<TtlCache<Option<UserInfo>>>,
    verdicts: Mutex<TtlCache<bool>>,
}

impl Access {
    pub(super) fn new(node: &str, reviews: Arc<dyn Reviews>) -> Self {
        Self { node: node.to_owned(), reviews, users: Mutex::default(), verdicts: Mutex::default() }
    }

    /// Checks that a request is allowed. `subject` is that of the client's certificate, if it presented one.
    ///
    /// # Errors
    /// Status 401 or 403, or 500 if the API server does not decide; with Kubernetes' texts.
    pub(super) async fn check(
        &self,
        subject: Option<&Subject>,
        headers: &HeaderMap,
        method: &Method,
        path: &str,
    ) -> Result<(), Refusal> {
        let user = match subject {
            Some(subject) => Some(user_of(subject)),
            None => self.user_of_token(headers).await,
        };
        let user = user.ok_or_else(|| (401, "Unauthorized".to_owned()))?;
        if user.groups.iter().flatten().any(|group| group == MASTERS) {
            return Ok(());
        }
        let verb = match method.as_str() {
            "POST" => "create",
            "GET" => "get",
            "PUT" => "update",
            "PATCH" => "patch",
            "DELETE" => "delete",
            _ => "",
        };
        let name = user.username.as_deref().unwrap_or_default();
        let subresources = subresources(path);
        for subresource in &subresources {
            match self.may(&user, verb, subresource).await {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                Err(error) => {
                    tracing::warn!(name, verb, subresource, error, "cannot authorize a request to this node");
                    let what = format!("user={name}, verb={verb}, resource=nodes, subresource={subresource}");
                    return Err((500, format!("Authorization error ({what})")));
                }
            }
        }
        let what = format!("resource=nodes, subresource(s)=[{}]", subresources.join(" "));
        Err((403, format!("Forbidden (user={name}, verb={verb}, {what})\n")))
    }

    async fn user_of_token(&self, headers: &HeaderMap) -> Option<UserInfo> {
        let (scheme, token) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.trim().split_once(' ')?;
        let token = token.trim();
        if !scheme.eq_ignore_ascii_case("bearer") || token.is_empty() {
            return None;
        }
        if let Some(known) = lock(&self.users).get(token, Instant::now()) {
            return known;
        }
        match self.reviews.user(token).await {
            Ok(user) => {
                lock(&self.users).put(
                    token.to_owned(),
                    user.clone(),
                    Instant::now(),
                    rt::knobs::timer("cached authentication", AUTHENTICATED_TTL),
                );
                user
            }
            Err(error) => {
                tracing::warn!(error, "cannot authenticate a token");
                None
            }
        }
    }

    async fn may(&self, user: &UserInfo, verb: &str, subresource: &str) -> Result<bool, String> {
        let who = serde_json::to_string(user).map_err(|error| error.to_string())?;
        let key = format!("{verb} {subresource} {who}");
        if let Some(known) = lock(&self.verdicts).get(&key, Instant::now()) {
            return Ok(known);
        }
        let text = |text: &str| Some(text.to_owned());
        let what = ResourceAttributes {
            verb: text(verb),
            version: text("v1"),
            resource: text("nodes"),
            subresource: text(subresource),
            name: text(&self.node),
            ..ResourceAttributes::default()
        };
        let verdict = self.reviews.may(user, what).await?;
        lock(&self.verdicts).put(
            key,
            verdict,
            Instant::now(),
            if verdict { rt::knobs::timer("cached authorization", ALLOWED_TTL) } else { DENIED_TTL },
        );
        Ok(verdict)
    }
}

fn user_of(subject: &Subject) -> UserInfo {
    let mut groups = subject.organizations.clone();
    groups.push(AUTHENTICATED_GROUP.to_owned());
    UserInfo { username: Some(subject.common_name.clone()), groups: Some(groups), ..UserInfo::default() }
}

/// Returns the subresources of a node that a path belongs to. A right to one of them is enough (KEP-2862).
fn subresources(path: &str) -> Vec<&'static str> {
    let below = |prefix: &str| path.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
    let only = [("/stats", "stats"), ("/metrics", "metrics"), ("/logs", "log"), ("/checkpoint", "checkpoint")];
    if let Some((_, subresource)) = only.into_iter().find(|(prefix, _)| below(prefix)) {
        return vec![subresource];
    }
    let fine = [("/pods", "pods"), ("/runningpods", "pods"), ("/healthz", "healthz"), ("/configz", "configz")];
    let fine = fine.into_iter().find(|(prefix, _)| below(prefix)).map(|(_, subresource)| subresource);
    fine.into_iter().chain(["proxy"]).collect()
}

/// A cache of results that expire.
struct TtlCache<T>(BTreeMap<String, (Instant, T)>);

impl<T> Default for TtlCache<T> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<T: Clone> TtlCache<T> {
    fn get(&self, key: &str, now: Instant) -> Option<T> {
        self.0.get(key).filter(|(until, _)| now < *until).map(|(_, result)| result.clone())
    }

    fn put(&mut self, key: String, result: T, now: Instant, life: Duration) {
        if self.0.len() >= MAX_CACHE_ENTRIES {
            self.0.retain(|_, (until, _)| now < *until);
        }
        if self.0.len() >= MAX_CACHE_ENTRIES {
            // This many entries mean that a client is guessing tokens. Repeating the reviews is slower, but correct.
            self.0.clear();
        }
        self.0.insert(key, (now + life, result));
    }
}

impl Reviews for Client {
    fn user<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Result<Option<UserInfo>, String>> {
        Box::pin(async move {
            let spec = TokenReviewSpec { token: token.to_owned(), ..TokenReviewSpec::default() };
            let review = TokenReview { spec, ..TokenReview::default() };
            let result: TokenReview =
                create_review(self, "/apis/authentication.k8s.io/v1/tokenreviews", &review).await?;
            let status = result.status.unwrap_or_default();
            Ok(status.user.filter(|_| status.authenticated == Some(true)))
        })
    }

    fn may<'a>(&'a self, user: &'a UserInfo, what: ResourceAttributes) -> BoxFuture<'a, Result<bool, String>> {
        Box::pin(async move {
            let UserInfo { username, uid, groups, extra } = user.clone();
            let spec = SubjectAccessReviewSpec {
                user: username,
                uid,
                groups,
                extra,
                resource_attributes: Some(what),
                ..SubjectAccessReviewSpec::default()
            };
            let review = SubjectAccessReview { spec, ..SubjectAccessReview::default() };
            let path = "/apis/authorization.k8s.io/v1/subjectaccessreviews";
            let result: SubjectAccessReview = create_review(self, path, &review).await?;
            Ok(result.status.is_some_and(|status| status.allowed))
        })
    }
}

async fn create_review<T: Decode + Encode>(client: &Client, path: &str, review: &T) -> Result<T, String> {
    let body = Bytes::from(review.to_json());
    let result = client.request(Method::POST, path, JSON, body).await.map_err(|error| error.to_string())?;
    if !(200..300).contains(&result.code) {
        return Err(format!("the API server responded with status {} to {path}", result.code));
    }
    T::from_json(&result.body).map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU32, Ordering};

    /// Knows one token, `t` of the user `ann`, who may see metrics.
    #[derive(Default)]
    struct Fake(AtomicU32);

    impl Reviews for Fake {
        fn user<'a>(&'a self, token: &'a str) -> BoxFuture<'a, Result<Option<UserInfo>, String>> {
            self.0.fetch_add(1, Ordering::Relaxed);
            let user = UserInfo { username: Some("ann".to_owned()), ..UserInfo::default() };
            Box::pin(async move {
                if token == "broken" { Err("away".to_owned()) } else { Ok((token == "t").then_some(user)) }
            })
        }

        fn may<'a>(&'a self, _: &'a UserInfo, what: ResourceAttributes) -> BoxFuture<'a, Result<bool, String>> {
            self.0.fetch_add(1, Ordering::Relaxed);
            assert_eq!((what.resource.as_deref(), what.name.as_deref()), (Some("nodes"), Some("n1")));
            Box::pin(async move { Ok(what.subresource.as_deref() == Some("metrics")) })
        }
    }

    fn check(access: &Access, organization: Option<&str>, token: &str, path: &str) -> Result<(), Refusal> {
        let subject = organization.map(|name| Subject {
            common_name: "bob".to_owned(),
            organizations: vec![name.to_owned()],
            ..Subject::default()
        });
        let mut headers = HeaderMap::new();
        if !token.is_empty() {
            headers.insert(header::AUTHORIZATION, format!("Bearer {token}").parse().unwrap());
        }
        rt::task::block_on(access.check(subject.as_ref(), &headers, &Method::GET, path))
    }

    #[test]
    fn unauthenticated_and_unauthorized_clients_are_refused() {
        let access = Access::new("n1", Arc::new(Fake::default()));
        let nobody = Err((401, "Unauthorized".to_owned()));
        assert_eq!(check(&access, None, "", "/healthz"), nobody);
        assert_eq!(check(&access, None, "x", "/healthz"), nobody);
        assert_eq!(check(&access, None, "broken", "/healthz"), nobody);
        assert_eq!(check(&access, None, "t", "/metrics/resource"), Ok(()));
        let forbidden = "Forbidden (user=ann, verb=get, resource=nodes, subresource(s)=[pods proxy])\n";
        assert_eq!(check(&access, None, "t", "/pods"), Err((403, forbidden.to_owned())));
        let forbidden = "Forbidden (user=bob, verb=get, resource=nodes, subresource(s)=[proxy])\n";
        assert_eq!(check(&access, Some("x"), "", "/exec/a/b/c"), Err((403, forbidden.to_owned())));
        assert_eq!(check(&access, Some("system:masters"), "", "/exec/a/b/c"), Ok(()));
    }

    #[test]
    fn the_api_server_is_asked_once() {
        let fake = Arc::new(Fake::default());
        let access = Access::new("n1", fake.clone());
        for _ in 0..3 {
            assert_eq!(check(&access, None, "t", "/metrics"), Ok(()));
        }
        assert_eq!(fake.0.load(Ordering::Relaxed), 2);
    }

    #[test]
    fn paths_are_subresources_of_the_node() {
        let shown = ["/stats/summary", "/metrics", "/podsx", "/runningpods/", "/healthz/ping", "/containerLogs/a/b/c"];
        let shown = shown.map(|path| subresources(path).join(","));
        assert_eq!(shown, ["stats", "metrics", "proxy", "pods,proxy", "healthz,proxy", "proxy"]);
    }

    #[test]
    fn cached_results_expire_and_are_bounded() {
        let (mut remembered, now) = (TtlCache::default(), Instant::now());
        remembered.put("a".to_owned(), 1, now, DENIED_TTL);
        assert_eq!((remembered.get("a", now), remembered.get("a", now + DENIED_TTL)), (Some(1), None));
        for n in 0..2 * MAX_CACHE_ENTRIES {
            remembered.put(n.to_string(), n, now, DENIED_TTL);
            assert!(remembered.0.len() <= MAX_CACHE_ENTRIES);
        }
    }
}
