//! Explains why requests to a Service fail.

use super::missing_probe;
use crate::course::{Cause, Defect};
use crate::hooks;
use crate::outcome::{Violation, Weakness};
use crate::state::{Disruption, State};
use crate::traffic::{ANY_PORT, Backend, Reply, Route};
use crate::workload::containers::Version;
use crate::workload::{Model, Service, Workload, ports};
use api::ObjectExt;
use serde_json::Value;

/// Returns the defects of Services that show while all pods are ready.
pub(crate) fn broken_services(state: &State) -> Vec<Defect> {
    let model = &state.model;
    let mut defects = Vec::new();
    for (index, service) in model.services.iter().enumerate().filter(|(_, it)| hooks::is_lasting(&it.manifest)) {
        let routes = &state.traffic.routings[index].current;
        let mut pods = state.replicas().filter(|it| it.counts && model.is_judged(it.workload));
        let selected = pods.find(|it| {
            it.pod.namespace() == service.subject.namespace
                && api::selector::matches_map(&service.selector, it.pod.labels())
        });
        let found = match selected {
            Some(replica) => [
                unreachable(state, service, routes, replica.workload).or_else(|| {
                    let index = replica.workload;
                    let protocol = wrong_protocol(model, service, index).map(|it| (Violation::Suspect, it));
                    protocol.or_else(|| doubted_port(model, service, routes, index))
                }),
                misrouted(state, routes).map(|it| (Violation::Misrouted, it)),
            ],
            None => [wrong_selector(model, service), None],
        };
        let subject = model.workloads.len() + index;
        defects.extend(found.into_iter().flatten().map(|(violation, cause)| {
            let field = match cause.weakness {
                Weakness::WrongPort => "spec ports targetPort",
                Weakness::LocalTraffic => "spec internalTrafficPolicy",
                _ => "spec selector",
            };
            Defect::new(subject, violation, cause).of(service.subject.clone(), "", service.manifest.site(field))
        }));
    }
    defects
}

fn unreachable(state: &State, service: &Service, routes: &[Route], index: usize) -> Option<(Violation, Cause)> {
    let workload = &state.model.workloads[index];
    let is_broken = |route: &&Route| state.traffic.serving(route).next().is_none();
    let port = routes.iter().find(is_broken)?.port;
    let of_port = || routes.iter().filter(|it| it.port == port);
    let broken = of_port().filter(is_broken).count();
    let all = of_port().count();
    if broken < all {
        let text = format!(
            "it has internalTrafficPolicy Local, and {} has no pod on {broken} of {all} nodes",
            workload.subject
        );
        return Some((Violation::Unreachable, Cause { workload: index, weakness: Weakness::LocalTraffic, text }));
    }
    let target = ports::target_of(ports::service_ports(service).find(|it| it["port"] == port)?);
    if !target.is_string() {
        return Some(undeclared_port(workload, index, port, target));
    }
    // Kubernetes itself resolves a name, so the port has no endpoints whatever the program does.
    let text =
        format!("its port {port} has the targetPort {target}, which no container of {} declares", workload.subject);
    Some((Violation::Unreachable, Cause { workload: index, weakness: Weakness::WrongPort, text }))
}

fn doubted_port(model: &Model, service: &Service, routes: &[Route], index: usize) -> Option<(Violation, Cause)> {
    let workload = &model.workloads[index];
    let is_doubted = |route: &&Route| route.backends.iter().any(|it| workload.doubted_ports.contains(&it.port));
    let port = routes.iter().find(is_doubted)?.port;
    let target = ports::target_of(ports::service_ports(service).find(|it| it["port"] == port)?);
    Some(undeclared_port(workload, index, port, target))
}

/// Explains a target port that no container declares. That is only a guess, unless the old rendering declares it.
fn undeclared_port(workload: &Workload, index: usize, port: u16, target: &Value) -> (Violation, Cause) {
    let has_moved = workload.previous.iter().flat_map(|it| ports::declared(it)).any(|it| *target == it);
    let declared: Vec<_> = ports::declared(workload).map(|it| it.to_string()).collect();
    let text = format!(
        "its port {port} leads to port {target}, but {} declares only {} (declare {target} if it listens there)",
        workload.subject,
        declared.join(", ")
    );
    let violation = if has_moved { Violation::Unreachable } else { Violation::Suspect };
    (violation, Cause { workload: index, weakness: Weakness::WrongPort, text })
}

fn wrong_protocol(model: &Model, service: &Service, index: usize) -> Option<Cause> {
    let workload = &model.workloads[index];
    let (port, wanted, declared) = ports::wrong_protocol(service, workload).filter(|_| !service.is_headless())?;
    let text = format!("it sends {wanted} to port {port}, which {} declares only for {declared}", workload.subject);
    Some(Cause { workload: index, weakness: Weakness::WrongPort, text })
}

fn misrouted(state: &State, routes: &[Route]) -> Option<Cause> {
    let traffic = &state.traffic;
    let working = routes.iter().filter(|it| it.port != ANY_PORT && traffic.serving(it).next().is_some());
    let backend = working.flat_map(|it| &it.backends).find(|it| traffic.reply(it) == Reply::NotListening)?;
    let (workload, _) = traffic.origin(&backend.pod_uid)?;
    let name = state.model.subject(workload);
    let text = format!("it also selects the pods of {name}, which do not declare port {}", backend.port);
    Some(Cause { workload, weakness: Weakness::SharedLabels, text })
}

/// Finds the workload that a Service without pods was meant for. A selector that only has additional keys is not taken
/// for a mistake, because programs and operators add labels such as `role: primary` at run time.
fn wrong_selector(model: &Model, service: &Service) -> Option<(Violation, Cause)> {
    let is_meant = |(index, workload): &(usize, &Workload)| {
        let values: Vec<_> =
            service.selector.iter().map(|(key, value)| Some(workload.labels.get(key)? == value)).collect();
        let count = |wanted: Option<bool>| values.iter().filter(|it| **it == wanted).count();
        let has_no_service = model.services.iter().all(|it| !it.workloads.contains(index));
        let has_same_name = workload.subject.name == service.subject.name;
        let has_one_wrong_value = count(Some(false)) == 1 && count(None) == 0;
        let is_mismatch = count(Some(false)) > 0 || count(Some(true)) == 0;
        let runs_beside =
            model.is_judged(*index) && workload.replicas > 0 && workload.subject.namespace == service.subject.namespace;
        runs_beside && ((has_same_name && is_mismatch) || (has_no_service && has_one_wrong_value))
    };
    let (index, workload) =
        model.workloads.iter().enumerate().find(is_meant).filter(|_| service.workloads.is_empty())?;
    let text = why::evidence::selector_mismatch(&service.selector, &workload.labels, &workload.subject.to_string())?;
    // In any other case the Service may be for pods that a program creates or labels.
    let is_contradicted =
        service.selector.iter().any(|(key, value)| workload.labels.get(key).is_some_and(|it| it != value));
    let is_certain = is_contradicted && workload.subject.name == service.subject.name;
    let violation = if is_certain { Violation::Unreachable } else { Violation::Suspect };
    Some((violation, Cause { workload: index, weakness: Weakness::WrongSelector, text }))
}

/// Explains an outage of a Service whose workload still has ready pods.
pub(super) fn of_routing(state: &State, index: usize, subject: usize) -> Option<Cause> {
    let service = subject.checked_sub(state.model.workloads.len())?;
    let workload = &state.model.workloads[index];
    let name = &workload.subject;
    let has_pods = state.replicas().any(|it| it.workload == index && it.counts);
    let mut backends = state.traffic.routings[service].current.iter().flat_map(|it| &it.backends);
    let is_deaf = |it: &&Backend| {
        state.traffic.reply(it) == Reply::NotListening
            && state.traffic.origin(&it.pod_uid).is_some_and(|it| it.0 == index)
    };
    let (weakness, text) = if state.gone.contains(&subject) {
        (Weakness::Other, "it is deleted; if nothing calls it any more, give it `ignore = true` in `expect`".to_owned())
    } else if let Some(port) = state.traffic.lost_port(service).filter(|_| state.model.is_scenario) {
        (Weakness::WrongPort, format!("it no longer has port {port}, which its clients still call"))
    } else if let Some(backend) = backends.find(is_deaf).filter(|_| state.model.is_scenario) {
        (Weakness::WrongPort, format!("it leads to port {}, on which {name} does not listen", backend.port))
    } else if state.traffic.routings[service].is_switched && has_pods {
        let awaited = if workload.is_removed { format!("the successor of {name}") } else { name.to_string() };
        let text = format!("its selector or target port changes at once, before {awaited} has ready pods that match");
        (Weakness::SelectorChange, text)
    } else if workload.is_removed {
        (Weakness::SelectorChange, format!("{name} is deleted before its successor has ready pods"))
    } else if state.traffic.has_local_outage(service) && !state.traffic.working_endpoints(service).is_empty() {
        let text =
            format!("it has internalTrafficPolicy Local, so a node's clients fail while its pod of {name} is away");
        (Weakness::LocalTraffic, text)
    } else {
        return None;
    };
    Some(Cause { workload: index, weakness, text })
}

/// Explains why some requests to a Service fail at this instant, if any do. Requests to a dead node do not count,
/// because no manifest can prevent them.
pub(crate) fn of_lost_requests(state: &State, service: usize) -> Option<Cause> {
    let it = Some(&state.model.services[service]).filter(|it| expects_ready_pods(it))?;
    let routes = state.traffic.in_use(service, &state.traffic.routings[service].lagged);
    routes.flat_map(|it| &it.backends).find_map(|backend| of_backend(state, it, backend))
}

fn of_backend(state: &State, service: &Service, backend: &Backend) -> Option<Cause> {
    let (index, version) = state.traffic.origin(&backend.pod_uid)?;
    let workload = state.model.workloads[index].at(version);
    let name = &workload.subject;
    let (weakness, text) = match state.traffic.reply(backend) {
        Reply::Starting | Reply::Stopped | Reply::NotListening if workload.is_passing() => {
            (Weakness::SharedLabels, format!("it also selects the pods of the hook {name} while they run"))
        }
        Reply::Starting | Reply::Stopped if service.spec()["publishNotReadyAddresses"] == true => (
            Weakness::UnreadyEndpoints,
            format!("it has publishNotReadyAddresses, so pods of {name} get requests while they do not serve"),
        ),
        Reply::Stopped if !state.is_active(&backend.pod_uid) => {
            let lag = state.model.settings.routing_lag_seconds;
            let text = match workload.pre_stop_seconds() {
                0 => format!("{name} has no preStop sleep, so its pods stop while requests arrive for another {lag} s"),
                seconds if seconds <= lag => {
                    format!("the preStop sleep of {name} ({seconds} s) is not longer than the routing lag of {lag} s")
                }
                // Another container has stopped, or the pod was the last endpoint, which has a cause of its own.
                _ if workload.listeners.get(&backend.port) == Some(&workload.main) => return None,
                _ => format!("the container with port {} of {name} has no sufficient preStop sleep", backend.port),
            };
            (Weakness::NoPreStop, text)
        }
        Reply::Starting if !workload.is_probed() => (Weakness::NoReadinessProbe, missing_probe(workload)),
        Reply::NotListening if version == Version::Previous && state.disruption == Some(Disruption::Rollout) => (
            Weakness::SelectorChange,
            format!("old pods of {name} do not listen on the new target port {}", backend.port),
        ),
        Reply::Served | Reply::NodeDown | Reply::Starting | Reply::Stopped | Reply::NotListening => return None,
    };
    Some(Cause { workload: index, weakness, text })
}

/// Explains why a terminating pod is killed while it finishes its requests, and returns the time that it lacks.
pub(crate) fn of_short_grace_period(service: &Service, index: usize, workload: &Workload) -> Option<(Cause, u64)> {
    let grace = workload.grace_seconds();
    let sleep = workload.pre_stop_seconds();
    let shutdown = workload.timing.shutdown_seconds;
    let lacking = u64::try_from(i64::from(sleep) + i64::from(shutdown) - grace).ok().filter(|it| *it > 0)?;
    let text = format!(
        "the preStop sleep ({sleep} s) and the shutdown ({shutdown} s) of {} exceed its grace period of {grace} s",
        workload.subject
    );
    expects_ready_pods(service)
        .then_some((Cause { workload: index, weakness: Weakness::GracePeriod, text }, lacking * 1_000))
}

/// Returns false for Services whose clients choose among the pods, and so must handle those that are down.
fn expects_ready_pods(service: &Service) -> bool {
    !service.is_headless()
}
