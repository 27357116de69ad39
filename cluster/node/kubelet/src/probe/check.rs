//! A single check of a container by HTTP, TCP, gRPC or a command, and the actions of hooks.

use super::http::Get;
use crate::runtime::{ContainerRuntime, RuntimeError};
use crate::translate::expand;
use api::IntOrString;
use api::core::v1::{Container, HTTPGetAction, LifecycleHandler, Probe};
use grpc::health::{self, ServingStatus};
use grpc::{CallError, code};
use rt::net::TcpStream;
use rt::time::{Instant, sleep, timeout};
use std::io;
use std::net::IpAddr;
use std::time::Duration;

/// Timeout of a hook's action. In Kubernetes, only the grace period limits it.
const HOOK_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// Delay before a hook's command is sent again to a runtime that did not respond.
const HOOK_RETRY_DELAY: Duration = Duration::from_secs(2);

/// The reason why a check did not succeed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Problem {
    /// The container is unhealthy.
    #[error("failed: {0}")]
    Failed(String),
    /// The check could not be made, which says nothing about the container.
    #[error("errored and resulted in unknown state: {0}")]
    Errored(String),
    /// The runtime did not respond, which says nothing about the container or the check.
    #[error("errored and resulted in unknown state: {0}")]
    Unanswered(String),
}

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
    /// Always fails with this problem, because the probe or hook is invalid.
    Impossible(Problem),
}

impl Check {
    /// Returns the check of a probe of `container`, in a pod at `ip`.
    pub fn of(probe: &Probe, container: &Container, ip: IpAddr) -> Check {
        if let Some(exec) = &probe.exec {
            // As in Kubernetes, only literal values are known here; a variable with `valueFrom` is empty.
            let value = |name: &str| {
                let variable = container.env.iter().flatten().rfind(|variable| variable.name == name)?;
                Some(variable.value.as_deref().unwrap_or_default())
            };
            Check::Exec(exec.command.iter().flatten().map(|word| expand(word, value)).collect())
        } else if let Some(get) = &probe.http_get {
            http(get, container, ip, &user_agent("probe"))
        } else if let Some(tcp) = &probe.tcp_socket {
            tcp_to(tcp.host.as_deref(), &tcp.port, container, ip)
        } else if let Some(grpc) = &probe.grpc {
            let service = grpc.service.clone().unwrap_or_default();
            match u16::try_from(grpc.port) {
                Ok(port) => Check::Grpc { address: join(&ip.to_string(), port), service },
                Err(_) => invalid(format!("couldn't find port: {}", grpc.port)),
            }
        } else {
            invalid("missing probe handler".to_owned())
        }
    }

    /// Returns the action of a hook of `container`, in a pod at `ip`.
    pub fn of_hook(hook: &LifecycleHandler, container: &Container, ip: IpAddr) -> Check {
        if let Some(exec) = &hook.exec {
            Check::Exec(exec.command.clone().unwrap_or_default())
        } else if let Some(get) = &hook.http_get {
            http(get, container, ip, &user_agent("lifecycle"))
        } else if let Some(sleep) = &hook.sleep {
            Check::Sleep(Duration::from_secs(u64::try_from(sleep.seconds).unwrap_or(0)))
        } else {
            invalid("invalid handler".to_owned())
        }
    }

    /// Runs the check, for at most `limit`. If the container is healthy, may return a warning for users.
    ///
    /// # Errors
    /// The problem with the container or with the check.
    pub async fn run(
        &self,
        runtime: &dyn ContainerRuntime,
        id: &str,
        limit: Duration,
    ) -> Result<Option<String>, Problem> {
        let found = match self {
            Check::Http(get) => get.send(limit).await.and_then(|response| match response {
                (200..300, _) => Ok(None),
                (300..400, body) => {
                    Ok(Some(format!("Probe terminated redirects, Response body: {}", String::from_utf8_lossy(&body))))
                }
                (code, _) => Err(format!("HTTP probe failed with statuscode: {code}")),
            }),
            Check::Tcp(address) => match timeout(limit, TcpStream::connect(address)).await {
                Ok(Ok(_)) => Ok(None),
                Ok(Err(error)) => Err(dial_error(address, &error)),
                Err(_) => Err(format!("dial tcp {address}: i/o timeout")),
            },
            Check::Grpc { address, service } => grpc(address, service, limit).await.map(|()| None),
            Check::Exec(command) => match runtime.exec(id, command, limit).await {
                Ok(output) if output.code == 0 => Ok(None),
                Ok(output) if output.output.is_empty() => Err(format!("command exited with {}", output.code)),
                Ok(output) => Err(output.output),
                Err(RuntimeError::TimedOut) => Err(format!("command {:?} timed out", command.join(" "))),
                Err(RuntimeError::Unanswered(why)) => return Err(Problem::Unanswered(why)),
                Err(error) => return Err(Problem::Errored(error.to_string())),
            },
            Check::Sleep(time) => {
                sleep(limit.min(*time)).await;
                Ok(None)
            }
            Check::Impossible(problem) => return Err(problem.clone()),
        };
        found.map_err(Problem::Failed)
    }
}

/// Runs the action of a hook. Any response to an HTTP request counts as success.
///
/// A command is retried until the runtime responds: hooks are delivered at least once, and a failure can kill the
/// container.
///
/// # Errors
/// The problem with the container or with the hook.
pub async fn perform(check: &Check, runtime: &dyn ContainerRuntime, id: &str) -> Result<(), Problem> {
    if let Check::Http(get) = check {
        let sent = match (get.send(HOOK_TIMEOUT).await, get.without_tls()) {
            // Kubernetes falls back too, because it used to send such requests without TLS.
            (Err(_), Some(plain)) => plain.send(HOOK_TIMEOUT).await,
            (outcome, _) => outcome,
        };
        return sent.map(drop).map_err(Problem::Failed);
    }
    let began = Instant::now();
    loop {
        match check.run(runtime, id, HOOK_TIMEOUT).await {
            Err(Problem::Unanswered(_)) if began.elapsed() < HOOK_TIMEOUT => sleep(HOOK_RETRY_DELAY).await,
            outcome => return outcome.map(drop),
        }
    }
}

fn invalid(why: String) -> Check {
    Check::Impossible(Problem::Errored(why))
}

pub(super) fn dial_error(address: &str, error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::ConnectionRefused => format!("dial tcp {address}: connect: connection refused"),
        io::ErrorKind::TimedOut => format!("dial tcp {address}: i/o timeout"),
        io::ErrorKind::UnexpectedEof => "EOF".to_owned(),
        _ => format!("{address}: {error}"),
    }
}

fn user_agent(purpose: &str) -> String {
    format!("kube-{purpose}/{}", api::release::name())
}

fn http(get: &HTTPGetAction, container: &Container, ip: IpAddr, agent: &str) -> Check {
    match Get::new(get, container, ip, agent) {
        Ok(get) => Check::Http(get),
        // Kubernetes notices an invalid header only when it sends the request, and counts that as a failure.
        Err(why) if port(&get.port, container).is_ok() => Check::Impossible(Problem::Failed(why)),
        Err(why) => invalid(why),
    }
}

fn tcp_to(host: Option<&str>, to: &IntOrString, container: &Container, ip: IpAddr) -> Check {
    let host = host.filter(|host| !host.is_empty()).map_or_else(|| ip.to_string(), str::to_owned);
    port(to, container).map_or_else(invalid, |port| Check::Tcp(join(&host, port)))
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
    match timeout(left, health::check(Box::new(stream), address, &user_agent("probe"), service)).await {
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
