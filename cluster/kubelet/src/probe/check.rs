//! A single check of a container by HTTP, TCP, gRPC or a command, and the actions of hooks.

use super::http::Get;
use crate::runtime::ContainerRuntime;
use api::IntOrString;
use api::core::v1::{Container, HTTPGetAction, LifecycleHandler, Probe};
use grpc::health::{self, ServingStatus};
use grpc::{CallError, code};
use rt::net::TcpStream;
use rt::time::{Instant, timeout};
use std::io;
use std::net::IpAddr;
use std::time::Duration;

/// The `User-Agent` of probes.
const PROBE_AGENT: &str = "kube-probe/1.35";
/// Time limit of a hook's action. In Kubernetes, only the grace period limits it.
const HOOK_LIMIT: Duration = Duration::from_secs(600);

/// A check that a probe makes, or the action of a hook.
#[derive(Clone, Debug)]
pub enum Check {
    /// Sends a request and checks the status of the response.
    Http(Get),
    /// Connects to `host:port`.
    Tcp(String),
    /// Asks a server for its health by gRPC's health checking protocol.
    Grpc {
        /// `host:port`.
        address: String,
        /// Name of the service; empty for the server as a whole.
        service: String,
    },
    /// Runs a command and checks its exit code.
    Exec(Vec<String>),
    /// Waits for this time; only for hooks.
    Sleep(Duration),
    /// Fails with this reason, because the probe or hook is invalid.
    Impossible(String),
}

impl Check {
    /// Returns the check of a probe of `container`, in a pod at `ip`.
    pub fn of(probe: &Probe, container: &Container, ip: IpAddr) -> Check {
        if let Some(exec) = &probe.exec {
            Check::Exec(exec.command.clone().unwrap_or_default())
        } else if let Some(get) = &probe.http_get {
            http(get, container, ip, PROBE_AGENT)
        } else if let Some(tcp) = &probe.tcp_socket {
            tcp_to(tcp.host.as_deref(), &tcp.port, container, ip)
        } else if let Some(grpc) = &probe.grpc {
            let service = grpc.service.clone().unwrap_or_default();
            match u16::try_from(grpc.port) {
                Ok(port) => Check::Grpc { address: join(&ip.to_string(), port), service },
                Err(_) => Check::Impossible(format!("couldn't find port: {}", grpc.port)),
            }
        } else {
            Check::Impossible("missing probe handler".to_owned())
        }
    }

    /// Returns the action of a hook of `container`, in a pod at `ip`.
    pub fn of_hook(hook: &LifecycleHandler, container: &Container, ip: IpAddr) -> Check {
        if let Some(exec) = &hook.exec {
            Check::Exec(exec.command.clone().unwrap_or_default())
        } else if let Some(get) = &hook.http_get {
            http(get, container, ip, "kube-lifecycle/1.35")
        } else if let Some(sleep) = &hook.sleep {
            Check::Sleep(Duration::from_secs(u64::try_from(sleep.seconds).unwrap_or(0)))
        } else {
            Check::Impossible("invalid handler".to_owned())
        }
    }

    /// Makes the check, for at most `limit`. If the container is well, may return a warning for people.
    ///
    /// # Errors
    /// The problem with the container, as text for people.
    pub async fn run(
        &self,
        runtime: &dyn ContainerRuntime,
        id: &str,
        limit: Duration,
    ) -> Result<Option<String>, String> {
        if let Check::Http(get) = self {
            return match get.send(limit).await? {
                (200..300, _) => Ok(None),
                (300..400, body) => {
                    Ok(Some(format!("Probe terminated redirects, Response body: {}", String::from_utf8_lossy(&body))))
                }
                (code, _) => Err(format!("HTTP probe failed with statuscode: {code}")),
            };
        }
        self.act(runtime, id, limit).await.map(|()| None)
    }

    /// Does the action of a hook, for at most `limit`. Any response to an HTTP request counts as success.
    async fn act(&self, runtime: &dyn ContainerRuntime, id: &str, limit: Duration) -> Result<(), String> {
        match self {
            Check::Http(get) => match (get.send(limit).await, get.without_tls()) {
                // Falls back to plain HTTP as Kubernetes does, which used to send such requests without TLS.
                (Err(_), Some(plain)) => plain.send(limit).await.map(|_| ()),
                (outcome, _) => outcome.map(|_| ()),
            },
            Check::Tcp(address) => match timeout(limit, TcpStream::connect(address)).await {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(error)) => Err(dial_error(address, &error)),
                Err(_) => Err(format!("dial tcp {address}: i/o timeout")),
            },
            Check::Grpc { address, service } => grpc(address, service, limit).await,
            Check::Exec(command) => match timeout(limit, runtime.exec(id, command, limit)).await {
                Ok(Ok(output)) if output.code == 0 => Ok(()),
                Ok(Ok(output)) if output.output.is_empty() => Err(format!("command exited with {}", output.code)),
                Ok(Ok(output)) => Err(output.output),
                Ok(Err(error)) => Err(error.to_string()),
                Err(_) => Err(format!("command {:?} timed out", command.join(" "))),
            },
            Check::Sleep(time) => match timeout(limit, rt::time::sleep(*time)).await {
                Ok(()) => Ok(()),
                Err(_) => Err("container terminated before sleep hook finished".to_owned()),
            },
            Check::Impossible(why) => Err(why.clone()),
        }
    }
}

/// Does the action of a hook, for at most 10 minutes. The caller may set a shorter limit.
///
/// # Errors
/// The problem, as text for people.
pub async fn perform(check: &Check, runtime: &dyn ContainerRuntime, id: &str) -> Result<(), String> {
    check.act(runtime, id, HOOK_LIMIT).await
}

pub(super) fn dial_error(address: &str, error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => format!("dial tcp {address}: connect: connection refused"),
        io::ErrorKind::TimedOut => format!("dial tcp {address}: i/o timeout"),
        io::ErrorKind::UnexpectedEof => "EOF".to_owned(),
        _ => format!("{address}: {error}"),
    }
}

fn http(get: &HTTPGetAction, container: &Container, ip: IpAddr, agent: &str) -> Check {
    Get::new(get, container, ip, agent).map_or_else(Check::Impossible, Check::Http)
}

fn tcp_to(host: Option<&str>, to: &IntOrString, container: &Container, ip: IpAddr) -> Check {
    let host = host.filter(|host| !host.is_empty()).map_or_else(|| ip.to_string(), str::to_owned);
    port(to, container).map_or_else(Check::Impossible, |port| Check::Tcp(join(&host, port)))
}

/// Returns the number of a port that is given by number or name.
///
/// # Errors
/// Fails if the container has no such port.
pub(super) fn port(port: &IntOrString, container: &Container) -> Result<u16, String> {
    let (number, shown) = match port {
        IntOrString::Int(number) => (Some(*number), number.to_string()),
        IntOrString::String(name) => {
            let mut named = container.ports.iter().flatten().filter(|port| port.name.as_ref() == Some(name));
            (named.next().map(|port| port.container_port).or_else(|| name.parse().ok()), name.clone())
        }
    };
    let number = number.and_then(|number| u16::try_from(number).ok()).filter(|number| *number > 0);
    number.ok_or_else(|| format!("couldn't find port: {shown}"))
}

pub(super) fn join(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Checks the health of a server by gRPC. The texts follow Kubernetes'.
async fn grpc(address: &str, service: &str, limit: Duration) -> Result<(), String> {
    let deadline = Instant::now() + limit;
    let stream = match timeout(limit, TcpStream::connect(address)).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => return Err(format!("error: failed to connect service: {}", dial_error(address, &error))),
        Err(_) => {
            return Err(format!(
                "timeout: failed to connect service {address:?} within {limit:?}: context deadline exceeded"
            ));
        }
    };
    let left = deadline - Instant::now();
    match timeout(left, health::check(Box::new(stream), address, PROBE_AGENT, service)).await {
        Ok(Ok(ServingStatus::Serving)) => Ok(()),
        Ok(Ok(status)) => Err(format!("service unhealthy (responded with {:?})", status.name())),
        Ok(Err(CallError::Status { code: code::UNIMPLEMENTED, message })) => Err(format!(
            "error: this server does not implement the grpc health protocol (grpc.health.v1.Health): {message}"
        )),
        Ok(Err(CallError::Status { code, message })) => {
            Err(format!("error: health rpc probe failed: rpc error: code = {} desc = {message}", code::name(code)))
        }
        Ok(Err(error)) => Err(format!("error: health rpc probe failed: {error}")),
        Err(_) => Err(format!("timeout: health rpc did not complete within {limit:?}")),
    }
}
