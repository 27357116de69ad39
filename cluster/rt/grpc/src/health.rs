//! Client and server of `grpc.health.v1.Health/Check`.
//!
//! Source: the gRPC project's document "GRPC Health Checking Protocol".

use crate::wire::{self, Messages};
use crate::{CallError, call, code};
use bytes::Bytes;
use h2::RecvStream;
use h2::server::SendResponse;
use http::{HeaderMap, HeaderValue, Request, Response, header};
use rt::net::Duplex;
use rt::task::BoxFuture;
use rt::time::timeout;
use std::future::poll_fn;
use std::pin::pin;
use std::time::Duration;

const METHOD: &str = "grpc.health.v1.Health/Check";
/// Size limit of a message, which holds only a name or a number.
const MAX_MESSAGE_BYTES: usize = 4096;

/// The health of a service.
#[derive(Clone, Copy, Debug, PartialEq, Eq, prost::Enumeration)]
#[repr(i32)]
pub enum ServingStatus {
    Unknown = 0,
    Serving = 1,
    NotServing = 2,
    ServiceUnknown = 3,
}

impl ServingStatus {
    /// Returns the protocol's name of this status.
    pub fn name(self) -> &'static str {
        match self {
            Self::Unknown => "UNKNOWN",
            Self::Serving => "SERVING",
            Self::NotServing => "NOT_SERVING",
            Self::ServiceUnknown => "SERVICE_UNKNOWN",
        }
    }
}

#[derive(prost::Message)]
struct HealthCheckRequest {
    #[prost(string, tag = "1")]
    service: String,
}

#[derive(prost::Message)]
struct HealthCheckResponse {
    #[prost(enumeration = "ServingStatus", tag = "1")]
    status: i32,
}

/// Queries the health of a service over a new connection. An empty name means the whole server. The caller sets the
/// timeout.
///
/// # Errors
/// The reason why the server returned no status.
pub fn check(
    stream: Box<dyn Duplex>,
    authority: &str,
    user_agent: &str,
    service: &str,
) -> BoxFuture<'static, Result<ServingStatus, CallError>> {
    let head = call::head(authority, METHOD, user_agent);
    let request = wire::encode(&HealthCheckRequest { service: service.to_owned() });
    Box::pin(async move {
        let (sender, connection) = h2::client::Builder::new().enable_push(false).handshake(stream).await?;
        let mut response = pin!(call::start(sender, head, request, MAX_MESSAGE_BYTES)?.single());
        let response = tokio::select! {
            biased;
            response = &mut response => response,
            // When the connection closes, the call completes too: with the response if it has arrived, or with the
            // error.
            _ = connection => response.await,
        };
        Ok(wire::decode::<HealthCheckResponse>(response?)?.status())
    })
}

/// A function that returns the health of a service, or `None` if there is no service of that name.
pub type Lookup<'a> = Box<dyn Fn(String) -> BoxFuture<'a, Option<ServingStatus>> + Send + Sync + 'a>;

/// Serves the checks of a connection one by one, until the client closes it or sends none for the time `idle`.
///
/// # Errors
/// The connection broke.
pub fn serve(stream: Box<dyn Duplex>, idle: Duration, lookup: Lookup<'_>) -> BoxFuture<'_, Result<(), CallError>> {
    Box::pin(async move {
        let mut connection = h2::server::handshake(stream).await?;
        loop {
            let Ok(accepted) = timeout(idle, connection.accept()).await else {
                connection.graceful_shutdown();
                continue;
            };
            let Some((request, sender)) = accepted.transpose()? else { return Ok(()) };
            tokio::select! {
                biased;
                // The connection sends and receives only while it is polled.
                closed = poll_fn(|context| connection.poll_closed(context)) => return Ok(closed?),
                outcome = handle(request, &lookup) => respond(sender, outcome)?,
            }
        }
    })
}

/// Returns the health of the requested service, or a gRPC status code.
async fn handle(request: Request<RecvStream>, lookup: &Lookup<'_>) -> Result<ServingStatus, u32> {
    if request.uri().path().strip_prefix('/') != Some(METHOD) {
        return Err(code::UNIMPLEMENTED);
    }
    let mut messages = Messages::new(request.into_body(), MAX_MESSAGE_BYTES);
    let Ok(Some(message)) = messages.next().await else { return Err(code::UNKNOWN) };
    let HealthCheckRequest { service } = wire::decode(message).map_err(|_| code::UNKNOWN)?;
    lookup(service).await.ok_or(code::NOT_FOUND)
}

fn respond(mut sender: SendResponse<Bytes>, outcome: Result<ServingStatus, u32>) -> Result<(), h2::Error> {
    let mut head = Response::new(());
    head.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(wire::CONTENT_TYPE));
    let mut body = sender.send_response(head, false)?;
    if let Ok(status) = outcome {
        body.send_data(wire::encode(&HealthCheckResponse { status: status.into() }), false)?;
    }
    let mut trailers = HeaderMap::new();
    trailers.insert(wire::STATUS, outcome.err().unwrap_or(code::OK).into());
    body.send_trailers(trailers)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_have_the_fields_of_the_protocol() {
        assert_eq!(wire::encode(&HealthCheckRequest { service: "db".to_owned() })[..], *b"\0\0\0\0\x04\x0a\x02db");
        // An unknown field comes first.
        let response: HealthCheckResponse = wire::decode(Bytes::from_static(b"\x10\x07\x08\x01")).unwrap();
        assert_eq!(response.status(), ServingStatus::Serving);
    }

    #[test]
    fn a_check_returns_the_status_of_its_service() {
        let ask = |service: &str| {
            let (near, far) = tokio::io::duplex(1000);
            let lookup: Lookup<'_> =
                Box::new(|name| Box::pin(async move { (name == "db").then_some(ServingStatus::NotServing) }));
            let server = serve(Box::new(far), Duration::from_secs(60), lookup);
            let client = check(Box::new(near), "pod:1", "test", service);
            rt::task::block_on(async { tokio::join!(client, server).0 })
        };
        assert_eq!(ask("db"), Ok(ServingStatus::NotServing));
        assert!(matches!(ask("other"), Err(CallError::Status { code: code::NOT_FOUND, .. })));
        assert!(matches!(ask(&"x".repeat(MAX_MESSAGE_BYTES)), Err(CallError::Status { code: code::UNKNOWN, .. })));
    }
}
