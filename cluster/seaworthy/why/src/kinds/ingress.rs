//! Ingresses: their class, address and backends.

use super::follow;
use crate::finding::{Finding, Role};
use crate::view::{Read, Seen, View, or_empty};
use api::ObjectExt;
use api::core::v1::{Secret, Service, ServicePort};
use api::networking::v1::{Ingress, IngressClass, IngressServiceBackend};

/// The warnings of the built-in controller. They outlast their problems by up to an hour, so they are only notes.
const WARNINGS: [&str; 5] = ["InvalidAnnotation", "InvalidPath", "InvalidCertificate", "HostClosed", "PathConflict"];

pub(super) fn examine(view: &View<'_>, ingress: &Ingress) -> Seen<Finding> {
    let spec = ingress.spec.clone().unwrap_or_default();
    let paths = spec.rules.iter().flatten().flat_map(|it| &it.http).flat_map(|it| &it.paths);
    let backends = paths.map(|it| &it.backend).chain(&spec.default_backend).flat_map(|it| &it.service);
    let mut findings: Vec<Finding> = backends.map(|it| backend(view, ingress.namespace(), it)).collect();
    let addresses = ingress.status.as_ref().and_then(|it| it.load_balancer.as_ref()?.ingress.as_ref());
    if addresses.is_none_or(Vec::is_empty) {
        findings.push(Finding::waiting("it has no address").with(unserved(view, ingress)));
    }
    for name in spec.tls.iter().flatten().flat_map(|it| &it.secret_name).filter(|name| !name.is_empty()) {
        let secret = view.metadata(Read::metadata(Secret::resource(), ingress.namespace(), name));
        let is_missing = secret.is_ok_and(|found| found.is_empty());
        findings.extend(is_missing.then(|| Finding::note(format!("its TLS Secret {name} does not exist"))));
    }
    let warnings = view.events(&ingress.metadata, &WARNINGS);
    findings.extend(warnings.iter().map(|it| Finding::note(format!("an Event says: {}", or_empty(&it.message)))));
    Ok(Finding::judged(findings, "has an address, and its backends are ready", "has paths that are not reachable"))
}

fn backend(view: &View<'_>, namespace: &str, backend: &IngressServiceBackend) -> Finding {
    let finding = follow::<Service>(view, namespace, &backend.name);
    let Ok(Some(service)) = view.get::<Service>(namespace, &backend.name) else { return finding };
    let wanted = backend.port.clone().unwrap_or_default();
    let is_wanted = |it: &ServicePort| Some(it.port) == wanted.number || (it.name.is_some() && it.name == wanted.name);
    let ports = service.spec.as_ref().and_then(|it| it.ports.as_ref());
    if ports.is_some_and(|ports| !ports.iter().any(is_wanted)) {
        let port = wanted.number.map(|it| it.to_string()).or(wanted.name).unwrap_or_default();
        let text = format!("it names port {port} of Service {}, which has no such port", backend.name);
        return Finding::cause(text, "name one of the Service's ports, not its targetPort");
    }
    // The problem may be that of another port or of the external address, which this Ingress does not use.
    let has_more =
        ports.is_some_and(|it| it.len() > 1) || service.spec.iter().any(|it| or_empty(&it.type_) == "LoadBalancer");
    if has_more && finding.is_problem() && super::service::ready_endpoints(view, service).is_ok_and(|it| it > 0) {
        return Finding { role: Role::Note, ..finding };
    }
    finding
}

fn unserved(view: &View<'_>, ingress: &Ingress) -> Option<Finding> {
    let classes: Vec<&IngressClass> = view.list("").ok()?.collect();
    if api::ingress::is_built_in(ingress, classes.iter().copied()) {
        let event = *view.events(&ingress.metadata, &["ControllerDisabled", "PortConflict"]).first()?;
        return Some(Finding::cause(or_empty(&event.message), "correct that, or use another Ingress controller"));
    }
    let next =
        "set spec.ingressClassName to seaworthy, or check that the controller of its class is installed and runs";
    let annotated = ingress.annotations().get("kubernetes.io/ingress.class");
    Some(match (annotated, ingress.spec.as_ref()?.ingress_class_name.as_ref()) {
        (None, Some(name)) if classes.iter().all(|it| it.name() != name) => {
            Finding::cause(format!("its IngressClass {name} does not exist"), next)
        }
        (Some(name), _) | (None, Some(name)) => {
            Finding::waiting(format!("the controller of class {name} has published none")).next(next)
        }
        (None, None) => {
            let names = Vec::from_iter(classes.iter().map(|it| it.name())).join(", ");
            let next = format!("set spec.ingressClassName to one of: {names}");
            Finding::cause("it names no class, and the built-in one is not the default", next)
        }
    })
}
