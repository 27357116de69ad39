//! Calls of admission and conversion webhooks, over connections that are kept for the next call.
//!
//! A server that serves its own clients without TLS, as in tests and trials, calls webhooks without it too.

use super::{Backend, Security, service};
use crate::core::Core;
use crate::core::connections::Conversation;
use admission::{Client, Endpoint, MAX_RESPONSE_BYTES};
use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Uri, header};
use http_body_util::{BodyExt, Full, Limited};
use rt::time::timeout;
use rt::tls::{ClientTls, SYSTEM_AUTHORITIES};
use std::time::Duration;

/// Maximum size of the machine's list of authorities, which usually has 200 KiB.
const MAX_AUTHORITIES_BYTES: usize = 4 << 20;

/// Posts JSON to a webhook, and returns the status code and the body of its response.
///
/// # Errors
/// The reason why no complete response arrived within `limit`, in the form that Go gives it.
pub async fn post(core: &Core, client: &Client, body: Bytes, limit: Duration) -> Result<(u16, Bytes), String> {
    let url = match &client.endpoint {
        Endpoint::Url(url) => url.clone(),
        Endpoint::Service { namespace, name, port, path } => format!("https://{name}.{namespace}.svc:{port}{path}"),
    };
    let url = format!("{url}?timeout={}s", limit.as_secs());
    let outcome = timeout(limit, exchange(core, client, &url, body)).await;
    outcome
        .unwrap_or_else(|_| Err("context deadline exceeded".to_owned()))
        .map_err(|why| format!("Post {url:?}: {why}"))
}

async fn exchange(core: &Core, client: &Client, url: &str, body: Bytes) -> Result<(u16, Bytes), String> {
    let url: Uri = url.parse().map_err(|error| format!("invalid URL: {error}"))?;
    let host = format!("{}:{}", url.host().unwrap_or_default(), url.port_u16().unwrap_or(443));
    let mut backend = match &client.endpoint {
        Endpoint::Url(_) => Backend::new(&host),
        Endpoint::Service { namespace, name, port, .. } => {
            service::endpoint_of(core, namespace, name, *port).map_err(|status| status.message)?
        }
    };
    let target = format!("{}?{}", url.path(), url.query().unwrap_or_default());
    backend.security = Security::Named { tls: ClientTls::default(), host: host.clone() };
    // The webhook may have closed an idle connection just now. Calls have no effects that a second one would repeat.
    if let Some(conversation) = core.connections.take(client, &backend.address)
        && let Ok(response) = send(core, client, &backend, conversation, &target, body.clone()).await
    {
        return Ok(response);
    }
    if !core.config.tls.is_plain() {
        let tls = ClientTls::for_others(&authorities(&client.ca_bundle).await?);
        let tls = tls.map_err(|error| format!("unable to load root certificates: {error}"))?;
        backend.security = Security::Named { tls, host };
    }
    send(core, client, &backend, backend.open(core).await?, &target, body).await
}

async fn send(
    core: &Core,
    client: &Client,
    backend: &Backend,
    mut conversation: Conversation,
    target: &str,
    body: Bytes,
) -> Result<(u16, Bytes), String> {
    let json = HeaderValue::from_static("application/json");
    let agent = HeaderValue::from_static("kube-apiserver-admission");
    let headers = HeaderMap::from_iter([
        (header::CONTENT_TYPE, json.clone()),
        (header::ACCEPT, json),
        (header::USER_AGENT, agent),
    ]);
    let body = Full::new(body).map_err(|never| match never {}).boxed_unsync();
    let request = backend.request(Method::POST, target, &headers, body).map_err(|error| error.to_string())?;
    conversation.0.ready().await.map_err(|error| error.to_string())?;
    let response = conversation.0.send_request(request).await.map_err(|error| error.to_string())?;
    let code = response.status().as_u16();
    let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await;
    let body = body.map_err(|error| error.to_string())?.to_bytes();
    core.connections.keep(client, backend.address.clone(), conversation);
    Ok((code, body))
}

/// Returns the authorities in a `caBundle`, or those of this machine if it is empty.
///
/// # Errors
/// The bundle is empty and the machine has no list.
pub async fn authorities(ca_bundle: &[u8]) -> Result<String, String> {
    if !ca_bundle.is_empty() {
        return Ok(String::from_utf8_lossy(ca_bundle).into_owned());
    }
    for path in SYSTEM_AUTHORITIES {
        if let Ok(list) = rt::fs::read(path, MAX_AUTHORITIES_BYTES).await {
            return Ok(String::from_utf8_lossy(&list).into_owned());
        }
    }
    Err("there is no caBundle, and this machine has no list of trusted authorities".to_owned())
}
