//! Compiles one Ingress into its rules for each host, and its problems.

use super::certificates::{Certificate, Certificates};
use super::endpoints::find_port;
use super::path::PathMatch;
use super::restrictions::restricts_service;
use super::settings::Settings;
use super::{Backend, Problem, Route};
use api::core::v1::Service;
use api::networking::v1::{HTTPIngressPath, Ingress, IngressBackend, IngressTLS};
use api::{ObjectExt, Timestamp};
use client::Caches;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Regular expression suffixes that match all subpaths, each with the capture group that `rewrite-target` uses for the
/// rest. The documentation of ingress-nginx uses them, and so do many charts.
const SUBPATH_PATTERNS: [(&str, &str); 4] = [("(/|$)(.*)", "$2"), ("/?(.*)", "$1"), ("/(.*)", "$1"), ("(.*)", "$1")];

/// Annotation of an Ingress that is a variant of another.
const CANARY: &str = "nginx.ingress.kubernetes.io/canary";

/// A compiled Ingress.
#[derive(Debug, PartialEq)]
pub(super) struct Compiled {
    pub(super) created: Timestamp,
    /// Its settings for each host, by lower-case name; the empty name matches every host.
    pub(super) hosts: BTreeMap<String, Part>,
    pub(super) problems: Vec<Problem>,
}

/// The rules and settings of one Ingress for one host.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Part {
    pub(super) rules: Vec<Rule>,
    pub(super) default: Option<Arc<Route>>,
    /// Whether the host has TLS.
    pub(super) tls: bool,
    pub(super) certificate: Option<Certificate>,
    /// True if the Ingress has a restriction for the whole host that cannot be enforced.
    pub(super) closes_host: bool,
}

/// A path of a host.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Rule {
    pub(super) condition: PathMatch,
    /// The path as written in the Ingress.
    pub(super) path: String,
    pub(super) route: Arc<Route>,
}

/// The context for compiling an Ingress.
struct Reader<'a> {
    ingress: &'a Ingress,
    caches: &'a Caches,
    settings: Arc<Settings>,
    problems: Vec<Problem>,
}

/// Compiles an Ingress with the Services and Secrets that it refers to.
pub(super) fn compile(ingress: &Ingress, caches: &Caches, certificates: &mut Certificates) -> Compiled {
    let mut problems = Vec::new();
    let settings = Arc::new(Settings::parse(ingress.annotations(), &mut problems));
    let mut reader = Reader { ingress, caches, settings, problems };
    if ingress.annotations().get(CANARY).is_some_and(|canary| canary == "true") {
        // A canary repeats the rules of another Ingress for a share of the requests, but here would get them all.
        let why = "is not supported, so that the Ingress is not served; remove it";
        reader.warn("InvalidAnnotation", format!("the annotation {CANARY} {why}"));
        return Compiled { created: ingress.created(), hosts: BTreeMap::new(), problems: reader.problems };
    }
    let mut hosts = reader.rules();
    reader.default(&mut hosts);
    for tls in ingress.spec.iter().flat_map(|spec| spec.tls.iter().flatten()) {
        reader.tls(tls, &mut hosts, certificates);
    }
    Compiled { created: ingress.created(), hosts, problems: reader.problems }
}

impl Reader<'_> {
    fn rules(&mut self) -> BTreeMap<String, Part> {
        let mut hosts = BTreeMap::<String, Part>::new();
        for rule in self.ingress.spec.iter().flat_map(|spec| spec.rules.iter().flatten()) {
            let host = rule.host.as_deref().unwrap_or_default().to_ascii_lowercase();
            let part = hosts.entry(host).or_default();
            part.closes_host = self.settings.closes_hosts;
            for path in rule.http.iter().flat_map(|http| &http.paths) {
                part.rules.extend(self.rule(path));
            }
        }
        hosts
    }

    fn rule(&mut self, path: &HTTPIngressPath) -> Option<Rule> {
        let written = path.path.as_deref().filter(|path| !path.is_empty()).unwrap_or("/");
        let place = format!("path {written}");
        let backend = self.backend(&path.backend, &place);
        let (mut condition, mut rewrite) = (written, self.settings.rewrite.clone());
        let is_exact = path.path_type == "Exact";
        let is_pattern = path.path_type == "ImplementationSpecific"
            || self.settings.regex
            || rewrite.as_ref().is_some_and(|target| target.contains('$'));
        if is_pattern && !is_exact {
            // Other controllers treat a trailing asterisk as "all subpaths", which a prefix matches anyway.
            condition = condition.strip_suffix("/*").unwrap_or(condition);
            let found = SUBPATH_PATTERNS.iter().find_map(|(end, rest)| Some((condition.strip_suffix(end)?, rest)));
            if let Some((before, rest)) = found {
                condition = before;
                rewrite = rewrite.map(|target| target.replace(rest, REST));
            }
            if condition.contains(['(', '[', '*', '^', '\\', '$'])
                || rewrite.as_ref().is_some_and(|it| it.contains('$'))
            {
                let why = "would be a regular expression, which is not supported; use pathType Prefix";
                self.warn("InvalidPath", format!("the {place} {why}"));
                // Without a rule, its requests would match a shorter path of an unrestricted Ingress.
                let is_guarded = self.settings.is_closed || self.settings.clients.is_some();
                let closed = || Rule {
                    condition: PathMatch::covering(written),
                    path: written.to_owned(),
                    route: Route::closed(),
                };
                return is_guarded.then(closed);
            }
        }
        // An exact path has no capture groups.
        let rewrite = rewrite.filter(|target| !target.contains('$'));
        let condition = if condition.is_empty() { "/" } else { condition };
        let condition = if is_exact { PathMatch::exact(condition) } else { PathMatch::prefix(condition) };
        let Some(condition) = condition else {
            self.warn(
                "InvalidPath",
                format!("the {place} can match no request; begin it with / and leave out . and .."),
            );
            return None;
        };
        Some(Rule { condition, path: written.to_owned(), route: self.route(backend, rewrite) })
    }

    /// Adds the default backend, for requests that match no rule: first on the hosts of the Ingress, then on all
    /// others.
    fn default(&mut self, hosts: &mut BTreeMap<String, Part>) {
        let Some(backend) = self.ingress.spec.as_ref().and_then(|spec| spec.default_backend.as_ref()) else { return };
        let backend = self.backend(backend, "default backend");
        let rewrite = self.settings.rewrite.clone().filter(|target| !target.contains('$'));
        let route = self.route(backend, rewrite);
        hosts.entry(String::new()).or_default();
        hosts.values_mut().for_each(|part| part.default = Some(route.clone()));
    }

    fn route(&self, backend: Option<Backend>, rewrite: Option<String>) -> Arc<Route> {
        Arc::new(Route { backend, rewrite, settings: self.settings.clone() })
    }

    fn backend(&mut self, backend: &IngressBackend, place: &str) -> Option<Backend> {
        let Some(wanted) = &backend.service else {
            self.warn(
                "InvalidBackend",
                format!("the {place} has a resource as its backend, which is not supported; name a Service"),
            );
            return None;
        };
        let (namespace, name) = (self.ingress.namespace(), &wanted.name);
        let Some(service) = self.caches.get::<Service>(namespace, name) else {
            self.warn(
                "ServiceNotFound",
                format!("the {place} needs the Service {name}, which does not exist; create it or name another"),
            );
            return None;
        };
        if service.spec.as_ref().is_some_and(|spec| spec.type_.as_deref() == Some("ExternalName")) {
            let why = "which stands for a name outside the cluster; name one with pods";
            self.warn("InvalidBackend", format!("the {place} needs the Service {name}, {why}"));
            return None;
        }
        if let Some((annotation, _)) = service.annotations().iter().find(|(name, value)| restricts_service(name, value))
        {
            let why = "is not supported and may restrict access, so that all clients are refused; protect the backend \
                       in another way, then remove it";
            self.warn("InvalidAnnotation", format!("the annotation {annotation} of the Service {name} {why}"));
            return None;
        }
        let (number, port) = wanted.port.as_ref().map_or((None, None), |port| (port.number, port.name.as_deref()));
        let Some(known) = find_port(service, number, port) else {
            let port = number.map_or_else(|| port.unwrap_or_default().to_owned(), |number| number.to_string());
            self.warn(
                "PortNotFound",
                format!("the {place} needs port {port} of the Service {name}, which has no such port; correct either"),
            );
            return None;
        };
        let protocol = known.app_protocol.as_deref().unwrap_or_default().to_ascii_lowercase();
        let http2 = self.settings.http2.unwrap_or(matches!(&*protocol, "kubernetes.io/h2c" | "h2c" | "http2" | "grpc"));
        Some(Backend {
            service: (namespace.into(), name.as_str().into()),
            port: known.name.as_deref().unwrap_or_default().into(),
            secured: self.settings.secured,
            http2,
        })
    }

    fn tls(&mut self, tls: &IngressTLS, hosts: &mut BTreeMap<String, Part>, certificates: &mut Certificates) {
        let mut names: Vec<String> = tls.hosts.iter().flatten().map(|host| host.to_ascii_lowercase()).collect();
        if names.is_empty() {
            names = hosts.keys().filter(|host| !host.is_empty()).cloned().collect();
        }
        // Without a Secret, the host gets the fallback certificate.
        let secret = tls.secret_name.as_deref().filter(|name| !name.is_empty());
        let certificate = secret.and_then(|name| match certificates.get(self.caches, self.ingress.namespace(), name) {
            Ok(certificate) => certificate,
            Err(problem) => {
                self.warn("InvalidCertificate", problem);
                None
            }
        });
        if let Some(certificate) = certificate.as_ref().filter(|_| names.is_empty()) {
            names.clone_from(&certificate.names);
        }
        for name in names {
            let part = hosts.entry(name.clone()).or_default();
            part.tls = true;
            let Some(certificate) = &certificate else { continue };
            if certificate.key.names(&name) {
                part.certificate = Some(certificate.clone());
                continue;
            }
            let secret = secret.unwrap_or_default();
            let why = if certificate.common_name.eq_ignore_ascii_case(&name) && certificate.names.is_empty() {
                part.certificate = Some(certificate.clone());
                "names the host {} only as its common name, which clients do not read; create one with an alternative \
                 name"
            } else {
                "is not for the host {}, which has a self-signed one instead; create one that names it"
            };
            let why = why.replace("{}", &name);
            self.warn("InvalidCertificate", format!("the certificate of the Secret {secret} {why}"));
        }
    }

    fn warn(&mut self, reason: &'static str, message: String) {
        self.problems.push(Problem::new(reason, message));
    }
}

/// Placeholder in a [`Route::rewrite`] for the rest of the path. No path has this character.
pub(super) const REST: &str = "\0";
