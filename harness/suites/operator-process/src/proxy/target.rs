//! Reads what a request is about from its method, path and query, and decodes bodies.

use api::go::url::{unescape_query, unescape_text};
use api::protobuf::{self, MessageKind};
use http::{Method, Uri};
use operator_checks::fault::EXEC;
use serde_json::Value;

/// Maximum size of a body. The API server accepts 3 MiB.
pub const MAX_BODY_BYTES: usize = 16 << 20;

/// The subject of a request for a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// The verb as in RBAC, except that a command in a pod is `exec`.
    pub verb: &'static str,
    pub group: String,
    pub plural: String,
    pub namespace: String,
    pub name: String,
    pub subresource: String,
    parameters: Vec<(String, String)>,
}

impl Target {
    /// Returns `None` for discovery and other paths that name no resource.
    pub fn parse(method: &Method, uri: &Uri) -> Option<Self> {
        let segments: Vec<String> = uri.path().split('/').skip(1).map(unescape_text).collect::<Option<_>>()?;
        let segments: Vec<&str> = segments.iter().map(String::as_str).collect();
        let (group, rest) = match &segments[..] {
            ["api", _, rest @ ..] => ("", rest),
            ["apis", group, _, rest @ ..] => (*group, rest),
            _ => return None,
        };
        let (is_old_watch, rest) = rest.strip_prefix(&["watch"]).map_or((false, rest), |rest| (true, rest));
        let (namespace, rest) = match rest {
            ["namespaces", _, "status" | "finalize"] => ("", rest),
            ["namespaces", namespace, rest @ ..] if !rest.is_empty() => (*namespace, rest),
            _ => ("", rest),
        };
        let part = |index: usize| rest.get(index).copied().unwrap_or_default().to_owned();
        let pairs = uri.query().unwrap_or_default().split('&').filter_map(|pair| pair.split_once('='));
        let mut target = Self {
            verb: "",
            group: group.to_owned(),
            plural: Some(part(0)).filter(|plural| !plural.is_empty())?,
            namespace: namespace.to_owned(),
            name: part(1),
            subresource: part(2),
            parameters: pairs.filter_map(|(name, value)| Some((name.to_owned(), unescape_query(value)?))).collect(),
        };
        let is_watch = is_old_watch || target.values("watch").any(|it| it != "0" && !it.eq_ignore_ascii_case("false"));
        target.verb = match *method {
            _ if target.plural == "pods" && target.subresource == "exec" => EXEC,
            Method::POST => "create",
            Method::PUT => "update",
            Method::PATCH => "patch",
            Method::DELETE if target.name.is_empty() => "deletecollection",
            Method::DELETE => "delete",
            _ if is_watch => "watch",
            _ if target.name.is_empty() => "list",
            _ => "get",
        };
        Some(target)
    }

    /// Returns the values of a query parameter.
    pub fn values(&self, wanted: &str) -> impl Iterator<Item = &str> {
        self.parameters.iter().filter(move |(name, _)| name == wanted).map(|(_, value)| value.as_str())
    }

    /// Returns whether the request may change an object or run a command.
    pub fn is_write(&self) -> bool {
        !["get", "list", "watch"].contains(&self.verb)
            && !["attach", "portforward", "proxy", "token"].contains(&self.subresource.as_str())
            && self.values("dryRun").next().is_none()
    }

    /// Returns the resource version after which a watch continues, unless it begins with the present state.
    pub fn resumed_version(&self) -> Option<i64> {
        let version = self.values("resourceVersion").next()?.parse().ok()?;
        (version > 0 && !self.values("sendInitialEvents").any(|it| it.eq_ignore_ascii_case("true"))).then_some(version)
    }

    /// Returns whether the request is a list that any API server may serve from a cache that lags behind.
    pub fn allows_old_list(&self) -> bool {
        self.verb == "list" && self.values("resourceVersion").eq(["0"])
    }
}

/// Returns whether a write is refused unless the object still has a certain resource version.
pub fn is_conditional(verb: &str, body: &[u8]) -> bool {
    let has_version = |parent: &str| decode(body)[parent]["resourceVersion"].as_str().is_some_and(|it| !it.is_empty());
    match verb {
        "update" | "patch" => match serde_json::from_slice::<Vec<Value>>(body) {
            Ok(operations) => operations.iter().any(|it| it["path"] == "/metadata/resourceVersion"),
            Err(_) => has_version("metadata"),
        },
        "delete" => has_version("preconditions"),
        _ => false,
    }
}

/// Returns the path and query of a request with these parameters, which replace those of the same names.
pub fn with_parameters(uri: &Uri, added: &[(&str, &str)]) -> String {
    let is_kept = |pair: &&str| !pair.is_empty() && added.iter().all(|(name, _)| pair.split('=').next() != Some(name));
    let kept = uri.query().unwrap_or_default().split('&').filter(is_kept).map(str::to_owned);
    let pairs: Vec<String> = kept.chain(added.iter().map(|(name, value)| format!("{name}={value}"))).collect();
    format!("{}?{}", uri.path(), pairs.join("&"))
}

/// Decodes an object in protobuf, JSON or YAML. Returns null for anything else.
pub fn decode(body: &[u8]) -> Value {
    let object = match protobuf::open(body) {
        Ok(envelope) => MessageKind::find(&envelope.api_version, &envelope.kind)
            .and_then(|kind| protobuf::decode_object(kind.ty, &envelope).ok()),
        Err(_) => serde_json::from_slice(body).ok().or_else(|| Some(api::yaml::parse(body, MAX_BODY_BYTES).ok()?.0)),
    };
    object.filter(Value::is_object).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(request: &str) -> String {
        let (method, uri) = request.split_once(' ').unwrap();
        let Some(it) = Target::parse(&method.parse().unwrap(), &uri.parse().unwrap()) else { return "none".to_owned() };
        let write = if it.is_write() { " write" } else { "" };
        format!("{} {}|{}|{}|{}|{}{write}", it.verb, it.group, it.plural, it.namespace, it.name, it.subresource)
    }

    #[test]
    fn requests_have_the_attributes_of_kubernetes() {
        for (request, expected) in [
            ("GET /apis/apps/v1", "none"),
            ("GET /api/v1/namespaces/sea", "get |namespaces||sea|"),
            ("PUT /api/v1/namespaces/sea/finalize", "update |namespaces||sea|finalize write"),
            ("GET /apis/apps/v1/deployments?watch=True", "watch apps|deployments|||"),
            ("GET /api/v1/watch/namespaces/sea/pods", "watch |pods|sea||"),
            ("GET /api/v1/namespaces/sea/pods/a/exec?command=ls", "exec |pods|sea|a|exec write"),
            ("PATCH /apis/sea.example/v1/boats/a%3Ab/status", "patch sea.example|boats||a:b|status write"),
            ("POST /api/v1/namespaces/sea/pods?dryRun=All", "create |pods|sea||"),
        ] {
            assert_eq!(check(request), expected);
        }
    }

    #[test]
    fn a_write_that_names_a_resource_version_is_conditional() {
        assert!(is_conditional("update", br#"{"metadata": {"resourceVersion": "7"}}"#));
        assert!(is_conditional("patch", br#"[{"op": "test", "path": "/metadata/resourceVersion", "value": "7"}]"#));
        assert!(is_conditional("delete", br#"{"preconditions": {"resourceVersion": "7"}}"#));
        assert!(!is_conditional("patch", br#"{"metadata": {"name": "a"}}"#) && !is_conditional("delete", b""));
    }

    #[test]
    fn added_parameters_replace_those_of_the_same_name() {
        let uri = "/api/v1/pods?limit=500&resourceVersion=0".parse().unwrap();
        assert_eq!(with_parameters(&uri, &[("resourceVersion", "7")]), "/api/v1/pods?limit=500&resourceVersion=7");
    }
}
