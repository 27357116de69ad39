//! Aggregated APIs: groups that an APIService delegates to another server.
//!
//! ```text
//! client ─▶ authenticate, authorize ─▶ forward ══ X-Remote-User, certificate of the front proxy ══▶ the other server
//! availability ─▶ its discovery document ─▶ condition Available, and this server's discovery
//! ```

pub mod availability;
pub mod front_proxy;

use crate::backend::service::EndpointError;
use crate::backend::{Backend, Security, service, webhook};
use crate::catalog::api_service::ApiService;
use crate::connect::{self, Connected, ForwardedRequest};
use crate::core::Core;
use crate::identity::auth::User;
use api::Status;
use api::go::url;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, HeaderName, HeaderValue, header};
use rt::lock;
use rt::time::{Instant, timeout};
use rt::tls::ClientTls;
use std::time::Duration;

/// Timeout for the response headers, the same as upstream's for any request.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

impl ApiService {
    /// Returns an endpoint of its Service.
    async fn backend(&self, core: &Core) -> Result<Backend, EndpointError> {
        let (namespace, name, port) = self.service();
        let backend = service::endpoint_of(core, namespace, name, port)?;
        let security = Security::Named { tls: self.tls(core).await?, host: format!("{name}.{namespace}.svc:{port}") };
        Ok(Backend { security, ..backend })
    }

    async fn tls(&self, core: &Core) -> Result<ClientTls, Status> {
        if core.config.tls.is_plain() {
            return Ok(ClientTls::default());
        }
        if let Some((tls, _)) = lock(&self.tls).as_ref().filter(|(_, at)| at.elapsed() < front_proxy::renew_after()) {
            return Ok(tls.clone());
        }
        let mut authorities = None;
        if self.spec["insecureSkipTLSVerify"] != true {
            let bundle =
                STANDARD.decode(self.spec["caBundle"].as_str().unwrap_or_default()).map_err(Status::internal)?;
            authorities = Some(webhook::authorities(&bundle).await.map_err(Status::internal)?);
        }
        let tls = ClientTls::for_others_as(&front_proxy::issue(core).await?, authorities.as_deref());
        let tls = tls.map_err(Status::internal)?;
        *lock(&self.tls) = Some((tls.clone(), Instant::now()));
        Ok(tls)
    }

    /// Forwards an authorized request to the aggregated server.
    ///
    /// # Errors
    /// 503 if the server cannot be reached, 502 if it redirects.
    pub async fn forward(&self, core: &Core, user: &User, asked: ForwardedRequest<'_>) -> Result<Connected, Status> {
        let unavailable = |why: String| {
            mark::sometimes!("aggregated API server not reached");
            Status::unavailable(format!("the server of the APIService {} is unavailable: {why}", self.name))
        };
        let backend = self.backend(core).await.map_err(|error| unavailable(Status::from(error).message))?;
        let ForwardedRequest { head, body, client, .. } = asked;
        let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
        let mut request =
            backend.request(head.method.clone(), target, &head.headers, body).map_err(Status::internal)?;
        set_user_headers(user, request.headers_mut()).map_err(Status::internal)?;
        let answer = timeout(RESPONSE_TIMEOUT, backend.send(core, request)).await;
        let answer = answer
            .map_err(|_| Status::timeout(format!("the server of the APIService {} did not answer", self.name)))?;
        let answer = answer.map_err(unavailable)?;
        // A client would follow it with its credentials for this server.
        if answer.status().is_redirection() && answer.headers().contains_key(header::LOCATION) {
            let why =
                format!("the server of the APIService {} answered with a redirect, which is not allowed", self.name);
            return Err(Status::new(502, "InternalError", why));
        }
        connect::relay(core, answer, &head.headers, client)
    }
}

/// Sets the headers that identify the user to an aggregated server, and removes those that the client has set itself.
fn set_user_headers(user: &User, headers: &mut HeaderMap) -> Result<(), http::Error> {
    let claimed: Vec<HeaderName> =
        headers.keys().filter(|name| name.as_str().starts_with("x-remote-")).cloned().collect();
    for name in claimed {
        headers.remove(name);
    }
    let mut add = |name: &str, value: &str| {
        headers.append(HeaderName::try_from(name)?, HeaderValue::from_bytes(value.as_bytes())?);
        Ok::<(), http::Error>(())
    };
    add(front_proxy::USER, &user.name)?;
    if !user.uid.is_empty() {
        add(front_proxy::UID, &user.uid)?;
    }
    user.groups.iter().try_for_each(|group| add(front_proxy::GROUP, group))?;
    for (key, values) in &user.extra {
        let name = format!("{}{}", front_proxy::EXTRA, url::escape(key));
        values.iter().try_for_each(|value| add(&name, value))?;
    }
    Ok(())
}
