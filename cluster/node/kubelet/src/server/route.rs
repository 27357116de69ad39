//! The routes of the node agent's server, with Kubernetes' paths.

use http::Method;

/// The purpose of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Route<'a> {
    /// `/healthz`: the agent's health.
    Health,
    /// `/pods`: the pods that are bound here.
    Pods,
    /// `/runningpods/`: the pods that run in the container runtime.
    RunningPods,
    /// `/configz`: the agent's settings.
    Config,
    /// `/stats/summary`: the resource usage of the node and its pods.
    Summary,
    /// `/metrics`, `/metrics/...`: metrics for Prometheus.
    Metrics(Metrics),
    /// `/containerLogs/...`: a container's log.
    Log(Target<'a>),
    /// `/run/...`: runs a command to completion.
    Run(Target<'a>),
    /// `/exec/...`: a terminal with a command.
    Exec(Target<'a>),
    /// `/attach/...`: a terminal with the container's own process.
    Attach(Target<'a>),
    /// `/portForward/...`: connections to a pod's ports.
    PortForward(Target<'a>),
    /// `/connect/...`: a connection to a port of a pod's address, for API servers that have no route to pods. The
    /// kubelet has no such path.
    Connect(Target<'a>, u16),
}

/// A group of metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Metrics {
    /// Metrics of the agent itself.
    Agent,
    /// CPU and memory of the node, pods and containers.
    Resource,
    /// cAdvisor's metrics of containers.
    Cadvisor,
    /// Results of probes.
    Probes,
    /// Results of health checks.
    Slis,
}

/// A container, or a pod if `container` is empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Target<'a> {
    pub(super) namespace: &'a str,
    /// The pod's name.
    pub(super) pod: &'a str,
    /// The pod's UID; empty for any pod of this name.
    pub(super) uid: &'a str,
    /// The container's name.
    pub(super) container: &'a str,
}

impl<'a> Route<'a> {
    /// Parses the method and the path of a request.
    ///
    /// # Errors
    /// Status 404 or 405 for the client.
    pub(super) fn parse(method: &Method, path: &'a str) -> Result<Self, u16> {
        let parts: Vec<&str> = path.trim_matches('/').split('/').collect();
        let container = |rest: &[&'a str]| match *rest {
            [namespace, pod, container] => Ok(Target { namespace, pod, uid: "", container }),
            [namespace, pod, uid, container] => Ok(Target { namespace, pod, uid, container }),
            _ => Err(404_u16),
        };
        let route = match parts[..] {
            ["healthz"] | ["healthz", "ping" | "log" | "syncloop"] => Route::Health,
            ["pods"] => Route::Pods,
            ["runningpods"] => Route::RunningPods,
            ["configz"] => Route::Config,
            ["stats", "summary"] => Route::Summary,
            ["metrics"] => Route::Metrics(Metrics::Agent),
            ["metrics", "resource"] => Route::Metrics(Metrics::Resource),
            ["metrics", "cadvisor"] => Route::Metrics(Metrics::Cadvisor),
            ["metrics", "slis"] => Route::Metrics(Metrics::Slis),
            ["metrics", "probes"] => Route::Metrics(Metrics::Probes),
            ["containerLogs", namespace, pod, container] => Route::Log(Target { namespace, pod, uid: "", container }),
            ["run", ref rest @ ..] => Route::Run(container(rest)?),
            ["exec", ref rest @ ..] => Route::Exec(container(rest)?),
            ["attach", ref rest @ ..] => Route::Attach(container(rest)?),
            ["portForward", namespace, pod] => Route::PortForward(Target { namespace, pod, ..Target::default() }),
            ["portForward", namespace, pod, uid] => Route::PortForward(Target { namespace, pod, uid, container: "" }),
            ["connect", namespace, pod, port] => {
                Route::Connect(Target { namespace, pod, ..Target::default() }, port.parse().map_err(|_| 404_u16)?)
            }
            _ => return Err(404),
        };
        let is_allowed = match route {
            Route::Run(_) | Route::Connect(..) => *method == Method::POST,
            Route::Exec(_) | Route::Attach(_) | Route::PortForward(_) => matches!(*method, Method::GET | Method::POST),
            Route::Health
            | Route::Pods
            | Route::RunningPods
            | Route::Config
            | Route::Summary
            | Route::Metrics(_)
            | Route::Log(_) => *method == Method::GET,
        };
        if is_allowed { Ok(route) } else { Err(405) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paths_are_upstreams() {
        let get = |path| Route::parse(&Method::GET, path);
        let target = Target { namespace: "a", pod: "b", uid: "", container: "c" };
        assert_eq!(get("/containerLogs/a/b/c"), Ok(Route::Log(target)));
        assert_eq!(get("/exec/a/b/u/c"), Ok(Route::Exec(Target { uid: "u", ..target })));
        assert_eq!(get("/portForward/a/b"), Ok(Route::PortForward(Target { container: "", ..target })));
        assert_eq!(get("/metrics/resource"), Ok(Route::Metrics(Metrics::Resource)));
        assert_eq!(get("/runningpods/"), Ok(Route::RunningPods));
        assert_eq!(
            [get("/run/a/b/c"), get("/exec/a"), get("/"), get("/logs/x")],
            [Err(405), Err(404), Err(404), Err(404)]
        );
        assert_eq!(Route::parse(&Method::POST, "/run/a/b/c"), Ok(Route::Run(target)));
        let pod = Target { container: "", ..target };
        assert_eq!(Route::parse(&Method::POST, "/connect/a/b/80"), Ok(Route::Connect(pod, 80)));
        assert_eq!([get("/connect/a/b/80"), get("/connect/a/b/x")], [Err(405), Err(404)]);
    }
}
