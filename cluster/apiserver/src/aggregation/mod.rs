//! Aggregated APIs: groups that another server answers, as an APIService says.
//!
//! ```text
//! client ─▶ authenticate, authorize ─▶ forward ══ X-Remote-User, certificate of the front proxy ══▶ the other server
//! availability ─▶ its discovery document ─▶ condition Available, and this server's discovery
//! ```

pub mod availability;
pub mod front_proxy;

use crate::connect::{self, Backend, Connected, ForwardedRequest, Security, service, webhook};
use crate::core::Core;
use crate::identity::auth::User;
use api::resource::{self, Kinds, Source};
use api::{Resource, Status};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{HeaderMap, HeaderName, HeaderValue};
use rt::lock;
use rt::time::{Instant, timeout};
use rt::tls::ClientTls;
use serde_json::Value;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Time limit for the head of a response, the same as upstream's for any request.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);

/// An APIService.
#[derive(Debug)]
pub struct ApiService {
    pub name: String,
    pub group: String,
    pub version: String,
    /// Higher ones come first in discovery.
    pub group_priority: i64,
    uid: String,
    spec: Value,
    /// The resources that its server has listed at the last check, if that succeeded.
    resources: Mutex<Option<Arc<Vec<Value>>>>,
    /// The settings of its connections, and the time at which their certificate was issued.
    tls: Mutex<Option<(ClientTls, Instant)>>,
}

impl PartialEq for ApiService {
    /// Compares what was stored, except for the status.
    fn eq(&self, other: &Self) -> bool {
        self.uid == other.uid && self.spec == other.spec
    }
}

impl Eq for ApiService {}

impl ApiService {
    /// Returns the resource of APIServices.
    pub fn resource() -> &'static Arc<Resource> {
        resource::find("apiregistration.k8s.io", "APIService").expect("APIServices are in the table of resources")
    }

    /// Parses a stored APIService.
    pub fn parse(object: &Value) -> Self {
        let (text, spec) = (|value: &Value| value.as_str().unwrap_or_default().to_owned(), &object["spec"]);
        Self {
            name: text(&object["metadata"]["name"]),
            group: text(&spec["group"]),
            version: text(&spec["version"]),
            group_priority: spec["groupPriorityMinimum"].as_i64().unwrap_or_default(),
            uid: text(&object["metadata"]["uid"]),
            spec: spec.clone(),
            resources: Mutex::default(),
            tls: Mutex::default(),
        }
    }

    /// Returns whether another server answers for its group and version. Of the built-in ones, only the metrics can be
    /// taken over: a mistake in an APIService must not make the cluster's own objects unreachable.
    pub fn is_remote(&self) -> bool {
        let is_own = |it: &Arc<Resource>| {
            it.group == self.group && it.version == self.version && it.source != Source::Measurement
        };
        self.spec["service"].is_object() && !Kinds::built_in().served().any(is_own)
    }

    /// Returns the entries of its server's `APIResourceList`, or `None` while it is not available.
    pub fn resources(&self) -> Option<Arc<Vec<Value>>> {
        lock(&self.resources).clone()
    }

    /// Returns the namespace, name and port of its Service.
    fn service(&self) -> (&str, &str, u16) {
        let service = &self.spec["service"];
        let port = service["port"].as_u64().and_then(|port| u16::try_from(port).ok());
        (
            service["namespace"].as_str().unwrap_or_default(),
            service["name"].as_str().unwrap_or_default(),
            port.unwrap_or(443),
        )
    }

    /// Returns an endpoint of its Service.
    async fn backend(&self, core: &Core) -> Result<Backend, Status> {
        let (namespace, name, port) = self.service();
        let backend = service::endpoint_of(core, namespace, name, port)?;
        let security = Security::Named { tls: self.tls(core).await?, host: format!("{name}.{namespace}.svc:{port}") };
        Ok(Backend { security, ..backend })
    }

    async fn tls(&self, core: &Core) -> Result<ClientTls, Status> {
        if core.config.tls.is_plain() {
            return Ok(ClientTls::default());
        }
        if let Some((tls, _)) = lock(&self.tls).as_ref().filter(|(_, at)| at.elapsed() < front_proxy::RENEW_AFTER) {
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

    /// Lets its server answer a request that this one has authorized.
    ///
    /// # Errors
    /// 503 if the server cannot be reached.
    pub async fn forward(&self, core: &Core, user: &User, asked: ForwardedRequest<'_>) -> Result<Connected, Status> {
        let unavailable = |why: String| {
            mark::sometimes!("aggregated API server not reached");
            Status::unavailable(format!("the server of the APIService {} is unavailable: {why}", self.name))
        };
        let backend = self.backend(core).await.map_err(|status| unavailable(status.message))?;
        let ForwardedRequest { head, body, client, .. } = asked;
        let target = head.uri.path_and_query().map_or("/", |target| target.as_str());
        let mut request =
            backend.request(head.method.clone(), target, &head.headers, body).map_err(Status::internal)?;
        name_user(user, request.headers_mut()).map_err(Status::internal)?;
        let answer = timeout(RESPONSE_TIMEOUT, backend.send(core, request)).await;
        let answer = answer
            .map_err(|_| Status::timeout(format!("the server of the APIService {} did not answer", self.name)))?;
        connect::relay(core, answer.map_err(unavailable)?, client)
    }
}

/// Sets the headers that tell an aggregated server who asks, and removes those that the client has set itself.
fn name_user(user: &User, headers: &mut HeaderMap) -> Result<(), http::Error> {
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
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._".contains(&byte);
        let escaped =
            key.bytes().map(|it| if is_plain(it) { char::from(it).to_string() } else { format!("%{it:02X}") });
        let name = format!("{}{}", front_proxy::EXTRA, escaped.collect::<String>());
        values.iter().try_for_each(|value| add(&name, value))?;
    }
    Ok(())
}
