//! The typed API client, which sends each request to one of several API servers that works.
//!
//! ```text
//! get, list, create, perform ──▶ attempt at the current endpoint ──▶ answer
//!                                   ▲                     │ refused connection, silence, 503
//!                                   └── wait, next one ◀──┘ (a write: only if it certainly had no effect)
//! ```

use crate::backoff::Backoff;
use crate::codec::{self, Codec, malformed};
use crate::endpoints::Endpoints;
use crate::error::{Error, is_refusal, status_of};
use crate::fence::{Belief, Fence};
use crate::held::{Erased, take};
use crate::metrics;
use crate::options::{DeleteOptions, ListOptions, WatchOptions};
use crate::refusals::Refusals;
use crate::request::{ApiRequest, JSON, MERGE_PATCH, call_of, delete_body};
use crate::servers::{GENERATION_HEADER, Servers};
use crate::transport::{Answer, Failed, Pool, number, whole};
use crate::watch::{Events, Lines, WatchStream};
use crate::wire::{List, revision_of};
use crate::write::Write;
use api::authentication::v1::TokenRequest;
use api::codec::{Decode, Encode};
use api::core::v1::ServiceAccount;
use api::resource::Subresource;
use api::{Object, ObjectExt, PartialObjectMetadata, Resource};
use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST, HeaderMap, HeaderValue, USER_AGENT};
use http::{Method, Request};
use http_body_util::Full;
use mark::sometimes;
use rt::lock;
use rt::random::Random;
use rt::task::BoxFuture;
use rt::time::Instant;
use rt::tls::ClientTls;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use telemetry::Registry;

/// Header with which a leader sends the epoch of its writes.
pub const FENCE_HEADER: &str = "Seaworthy-Fence";
/// Header with the round of a controller's write.
const ROUND_HEADER: &str = "seaworthy-round";

/// Time limit of an attempt. Kubernetes' clients allow more, but ours must notice a dead API server before leases
/// expire.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Enough to try each of three API servers, and the first one again.
const MAX_ATTEMPTS: u32 = 4;
/// First wait between attempts. Short, because another API server is probably healthy.
const RETRY_BASE: Duration = Duration::from_millis(50);
/// Longest wait between attempts.
const RETRY_LIMIT: Duration = Duration::from_secs(2);
/// Longest `Retry-After` that the client waits for. If it is longer, the caller gets the answer instead.
const RETRY_AFTER_LIMIT: Duration = Duration::from_secs(10);

/// Managed fields are half of an object, and no component reads them. An update without them keeps the stored ones.
const WITHOUT_MANAGED_FIELDS: &str = "application/json;drop=metadata.managedFields";

/// An API server that does not know the parameter `view` sends whole pods.
const NETWORK_VIEW: &str = "application/json;drop=metadata.managedFields;view=network";

/// Addresses and settings for reaching the API servers.
#[derive(Clone, Debug)]
pub struct ClientConfig {
    /// `host:port` of each API server. The first is used until it fails.
    pub endpoints: Vec<String>,
    /// Name of this client in the API server's logs.
    pub user_agent: String,
    /// TLS settings. The default is plain connections.
    pub tls: ClientTls,
    /// Bearer token sent with each request, if any. Secret.
    pub token: Option<Token>,
    /// User in whose name requests are made, as by `kubectl --as`. The client itself needs the right to do so.
    pub impersonate: Option<String>,
    /// Time limit of one attempt.
    pub request_timeout: Duration,
    /// Limit of attempts per request.
    pub max_attempts: u32,
}

/// A bearer token, which never appears in logs.
#[derive(Clone)]
pub struct Token(pub String);

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token")
    }
}

impl ClientConfig {
    /// Creates a configuration with the default limits.
    pub fn new(endpoints: Vec<String>, user_agent: &str) -> Self {
        let user_agent = user_agent.to_owned();
        let (request_timeout, max_attempts) = (REQUEST_TIMEOUT, rt::knob("request attempts", MAX_ATTEMPTS, 2));
        Self {
            endpoints,
            user_agent,
            tls: ClientTls::default(),
            token: None,
            impersonate: None,
            request_timeout,
            max_attempts,
        }
    }
}

/// A client of the API. Clones share connections and the choice of endpoint.
#[derive(Clone)]
pub struct Client {
    shared: Arc<Connections>,
    request_timeout: Duration,
    max_attempts: u32,
    fence: Option<Fenced>,
    accept: &'static str,
    metrics: Registry,
    pub(crate) records_normal_events: bool,
}

struct Connections {
    authorization: Option<HeaderValue>,
    impersonate: Option<HeaderValue>,
    user_agent: HeaderValue,
    servers: Servers,
    endpoints: Mutex<Endpoints>,
    random: Mutex<Random>,
    refusals: Refusals,
}

/// The epoch that a leader's writes carry.
#[derive(Clone)]
struct Fenced {
    header: HeaderValue,
    /// Belief to lead. Once it has expired, nothing is written any more.
    belief: Option<Arc<Belief>>,
}

/// Result of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Written {
    /// Version of the returned object; 0 if the answer is not an object.
    pub resource_version: i64,
    /// Body of the answer.
    pub body: Bytes,
}

impl Client {
    /// Creates a client, which connects at its first request.
    pub fn new(config: ClientConfig) -> Self {
        let servers = Servers::new(config.endpoints.clone());
        Self::build(config, &servers, false)
    }

    /// Creates a client that uses `servers` instead of the endpoints in its configuration. If there are several, it leaves
    /// one whose heartbeats stop within 3 s.
    pub fn with_servers(config: ClientConfig, servers: &Servers) -> Self {
        Self::build(config, servers, true)
    }

    pub(crate) fn build(config: ClientConfig, servers: &Servers, monitors: bool) -> Self {
        let ClientConfig { endpoints: _, user_agent, tls, token, impersonate, request_timeout, max_attempts } = config;
        // A token that is not valid in a header is left out, and the server then refuses the request.
        let authorization = token.and_then(|Token(token)| HeaderValue::from_str(&format!("Bearer {token}")).ok());
        let shared = Connections {
            authorization,
            impersonate: impersonate.and_then(|user| HeaderValue::from_str(&user).ok()),
            user_agent: HeaderValue::from_str(&user_agent).unwrap_or(HeaderValue::from_static("seaworthy")),
            endpoints: Mutex::new(Endpoints::new(tls, monitors)),
            servers: servers.clone(),
            random: Mutex::new(rt::random::stream("client")),
            refusals: Refusals::default(),
        };
        Self {
            shared: Arc::new(shared),
            request_timeout,
            max_attempts: max_attempts.max(1),
            fence: None,
            accept: WITHOUT_MANAGED_FIELDS,
            metrics: Registry::default(),
            records_normal_events: true,
        }
    }

    /// Returns a clone that records its requests in `metrics`.
    pub fn with_metrics(&self, metrics: &Registry) -> Self {
        Self { metrics: metrics.clone(), ..self.clone() }
    }

    /// Returns the metrics of the component that uses this client. They are disabled by default.
    pub fn metrics(&self) -> &Registry {
        &self.metrics
    }

    /// Returns a clone whose answers contain `metadata.managedFields`.
    pub fn with_managed_fields(&self) -> Self {
        Self { accept: JSON, ..self.clone() }
    }

    /// Returns a clone that asks only for those fields of pods that NetworkPolicies depend on: identity, labels, node, ports,
    /// phase and addresses.
    pub fn with_network_view(&self) -> Self {
        Self { accept: NETWORK_VIEW, ..self.clone() }
    }

    /// Returns a clone whose [`Recorder`](crate::Recorder)s send only warnings.
    pub fn without_normal_events(&self) -> Self {
        Self { records_normal_events: false, ..self.clone() }
    }

    /// Returns the name of this client in the API server's logs.
    pub(crate) fn user_agent(&self) -> &str {
        self.shared.user_agent.to_str().unwrap_or_default()
    }

    pub(crate) fn servers(&self) -> &Servers {
        &self.shared.servers
    }

    /// Returns a clone whose writes are refused once a newer epoch has written.
    pub fn with_fence(&self, fence: Fence) -> Self {
        self.fenced(&fence, None)
    }

    /// Returns a clone that can write only while this process believes that it leads.
    pub(crate) fn with_belief(&self, fence: &Fence, belief: Arc<Belief>) -> Self {
        self.fenced(fence, Some(belief))
    }

    fn fenced(&self, fence: &Fence, belief: Option<Arc<Belief>>) -> Self {
        // Names of objects have no characters that are invalid in a header.
        let fence = HeaderValue::from_str(&fence.to_string()).ok().map(|header| Fenced { header, belief });
        Self { fence, ..self.clone() }
    }

    /// Returns a clone with other limits.
    pub fn with_limits(&self, request_timeout: Duration, max_attempts: u32) -> Self {
        Self { request_timeout, max_attempts: max_attempts.max(1), ..self.clone() }
    }

    /// Reads the present version of an object.
    ///
    /// # Errors
    /// `Status` of code 404 if there is none.
    pub async fn get<T: Object>(&self, namespace: &str, name: &str) -> Result<T, Error> {
        object(&self.read(T::resource().path(namespace, name)).await?)
    }

    /// Reads the present metadata of an object of any kind.
    ///
    /// # Errors
    /// `Status` of code 404 if there is none.
    pub async fn get_metadata(
        &self,
        resource: &Resource,
        namespace: &str,
        name: &str,
    ) -> Result<api::ObjectMeta, Error> {
        metadata(&self.read(resource.path(namespace, name)).await?)
    }

    /// Lists the objects of a namespace, or of all namespaces if it is empty.
    ///
    /// # Errors
    /// `Status` of code 410 if the requested version or page has expired.
    pub async fn list<T: Object>(&self, namespace: &str, options: &ListOptions) -> Result<List<T>, Error> {
        self.list_held(codec::of::<T>(), namespace, options).await.map(|list| list.map(take))
    }

    /// Watches the objects of a namespace, or of all namespaces if it is empty.
    ///
    /// # Errors
    /// `Status` of code 410 if the requested version has expired: list again.
    pub async fn watch<T: Object>(&self, namespace: &str, options: &WatchOptions) -> Result<WatchStream<T>, Error> {
        self.watch_held(codec::of::<T>(), namespace, options).await.map(WatchStream::new)
    }

    /// Creates an object.
    ///
    /// # Errors
    /// `Status` of code 409 and reason `AlreadyExists` if its name is taken.
    pub async fn create<T: Object>(&self, new: &T) -> Result<T, Error> {
        let path = T::resource().path(new.namespace(), "");
        object(&self.change(ApiRequest::new(Method::POST, path, JSON, codec::json(new).into())).await?)
    }

    /// Replaces an object if it still has the version of `changed`.
    ///
    /// # Errors
    /// `Status` of code 409 if it has changed.
    pub async fn update<T: Object>(&self, changed: &T) -> Result<T, Error> {
        let path = T::resource().path(changed.namespace(), changed.name());
        object(&self.change(ApiRequest::new(Method::PUT, path, JSON, codec::json(changed).into())).await?)
    }

    /// Replaces an object's status if the object still has the version of `changed`.
    ///
    /// # Errors
    /// `Status` of code 409 if it has changed.
    pub async fn update_status<T: Object>(&self, changed: &T) -> Result<T, Error> {
        let path = T::resource().path(changed.namespace(), changed.name()) + "/" + Subresource::Status.name();
        object(&self.change(ApiRequest::new(Method::PUT, path, JSON, codec::status_json(changed).into())).await?)
    }

    /// Requests a token for the ServiceAccount `name`.
    ///
    /// # Errors
    /// `Status` of code 404 if the account, or the object to which the token is to be bound, does not exist.
    pub async fn create_token(
        &self,
        namespace: &str,
        name: &str,
        request: &TokenRequest,
    ) -> Result<TokenRequest, Error> {
        let path = ServiceAccount::resource().path(namespace, name) + "/" + Subresource::Token.name();
        let call = ApiRequest::new(Method::POST, path, JSON, request.to_json().into());
        // A surplus token does no harm.
        TokenRequest::from_json(&self.change(ApiRequest { repeatable: true, ..call }).await?).map_err(malformed)
    }

    /// Merges `patch` into an object (RFC 7386). `metadata.uid` and `metadata.resourceVersion` in it are preconditions.
    ///
    /// # Errors
    /// `Status` of code 404 if there is none, 409 if a precondition does not hold.
    pub async fn patch_merge<T: Object, P: Serialize>(
        &self,
        namespace: &str,
        name: &str,
        patch: &P,
    ) -> Result<T, Error> {
        let path = T::resource().path(namespace, name);
        object(&self.change(ApiRequest::new(Method::PATCH, path, MERGE_PATCH, patch_json(patch)?)).await?)
    }

    /// Merges `patch` into an object's status.
    ///
    /// # Errors
    /// The same as those of [`Client::patch_merge`].
    pub async fn patch_status<T: Object, P: Serialize>(
        &self,
        namespace: &str,
        name: &str,
        patch: &P,
    ) -> Result<T, Error> {
        let path = T::resource().path(namespace, name) + "/" + Subresource::Status.name();
        object(&self.change(ApiRequest::new(Method::PATCH, path, MERGE_PATCH, patch_json(patch)?)).await?)
    }

    /// Deletes an object, or marks it for deletion if it has finalizers or a grace period.
    ///
    /// # Errors
    /// `Status` of code 404 if there is none, 409 if a precondition does not hold.
    pub async fn delete<T: Object>(&self, namespace: &str, name: &str, options: &DeleteOptions) -> Result<(), Error> {
        let path = T::resource().path(namespace, name);
        let repeatable = options.uid.is_some();
        let call = ApiRequest { repeatable, ..ApiRequest::new(Method::DELETE, path, JSON, delete_body(options)) };
        self.change(call).await.map(|_| ())
    }

    /// Performs a write.
    ///
    /// # Errors
    /// `Status` if it was refused, `Unreachable` if it had no effect; after any other error it may have taken effect.
    pub async fn perform(&self, write: &Write) -> Result<Written, Error> {
        written(self.change(call_of(write)).await?)
    }

    /// Does the same as [`perform`](Self::perform), in one of the leader's [`Rounds`](crate::fence::Rounds).
    pub(crate) async fn perform_in(&self, round: u64, write: &Write) -> Result<Written, Error> {
        let mut call = call_of(write);
        call.headers.insert(ROUND_HEADER, round.into());
        written(self.change(call).await?)
    }

    /// Sends any request and returns the answer, whatever its status code.
    ///
    /// # Errors
    /// Never returns `Status`.
    pub async fn request(
        &self,
        method: Method,
        path_and_query: &str,
        content_type: &'static str,
        body: Bytes,
    ) -> Result<Answer, Error> {
        self.exchange(ApiRequest::new(method, path_and_query.to_owned(), content_type, body)).await
    }

    /// Sends any request with headers of the caller's choice, which replace the client's own. Returns the answer, whatever
    /// its status code.
    ///
    /// # Errors
    /// Never returns `Status`.
    pub async fn request_with(
        &self,
        method: Method,
        path_and_query: &str,
        headers: HeaderMap,
        body: Bytes,
    ) -> Result<Answer, Error> {
        let request = ApiRequest::new(method, path_and_query.to_owned(), JSON, body);
        self.exchange(ApiRequest { headers, ..request }).await
    }

    /// Opens a long answer, such as a watch or a log that is followed, and returns its lines as they arrive.
    ///
    /// # Errors
    /// `Status` if it was refused.
    pub fn lines<'a>(&'a self, path_and_query: &'a str, idle_timeout: Duration) -> BoxFuture<'a, Result<Lines, Error>> {
        Box::pin(self.open(path_and_query, idle_timeout))
    }

    /// Switches to the next endpoint, because `endpoint` answers but is of no use. Existing connections to it stay
    /// open.
    pub(crate) fn distrust(&self, endpoint: usize) {
        lock(&self.shared.endpoints).failed(endpoint);
    }

    /// Type-erased [`Client::list`].
    pub(crate) fn list_held<'a>(
        &'a self,
        codec: &Arc<Codec>,
        namespace: &str,
        options: &ListOptions,
    ) -> BoxFuture<'a, Result<List<Erased>, Error>> {
        let path = codec.resource.path(namespace, "") + &options.query();
        let codec = Arc::clone(codec);
        Box::pin(async move { codec.list(&self.read(path).await?) })
    }

    /// Type-erased [`Client::watch`].
    pub(crate) fn watch_held<'a>(
        &'a self,
        codec: &Arc<Codec>,
        namespace: &str,
        options: &WatchOptions,
    ) -> BoxFuture<'a, Result<Events, Error>> {
        let path = codec.resource.path(namespace, "") + &options.query();
        let (codec, idle_timeout) = (Arc::clone(codec), options.idle_timeout);
        Box::pin(async move { Ok(Events::new(self.lines(&path, idle_timeout).await?, codec)) })
    }

    /// Sends a GET request and returns the body of the answer.
    pub(crate) fn read(&self, path: String) -> BoxFuture<'_, Result<Bytes, Error>> {
        self.change(ApiRequest::new(Method::GET, path, JSON, Bytes::new()))
    }

    /// Sends a request and returns the body of the answer, if it succeeds.
    fn change(&self, call: ApiRequest) -> BoxFuture<'_, Result<Bytes, Error>> {
        Box::pin(async move {
            self.send(&call).await?.success().inspect_err(|error| {
                if call.method != Method::GET {
                    self.shared.refusals.report(self.user_agent(), &call, error);
                }
            })
        })
    }

    /// Sends a request and returns the answer, whatever its status code.
    fn exchange(&self, call: ApiRequest) -> BoxFuture<'_, Result<Answer, Error>> {
        Box::pin(async move { self.send(&call).await })
    }

    /// Sends a request, repeating it up to the limit of attempts.
    async fn send(&self, call: &ApiRequest) -> Result<Answer, Error> {
        let read = call.method == Method::GET;
        let mut retry = Retry::new(self);
        loop {
            if !read {
                self.still_leads()?;
            }
            let Some((endpoint, pool)) = self.pool() else { return Err(no_endpoint()) };
            let request = self.http(call, pool.address())?;
            let (component, began) = (self.shared.user_agent.to_str().unwrap_or_default(), Instant::now());
            let answer = pool.exchange(request, self.request_timeout).await;
            let code = answer.as_ref().ok().map(|answer| answer.code);
            metrics::attempted(&self.metrics, component, pool.address(), &call.method, code, began);
            match answer.and_then(|it| self.check_generation(&pool, it.code, &it.headers).map(|()| it)) {
                Ok(answer) => match judge(&answer, call) {
                    Judged::Answered => return retry.conclude(answer),
                    Judged::Elsewhere => {
                        self.distrust(endpoint);
                        retry.dirty |= !read && answer.code == 504;
                        if !retry.wait_elsewhere(answer.retry_after_s).await {
                            return retry.conclude(answer);
                        }
                    }
                    Judged::Later => {
                        if !retry.wait(answer.retry_after_s).await {
                            return retry.conclude(answer);
                        }
                    }
                    Judged::Unknown => {
                        self.distrust(endpoint);
                        sometimes!("write was answered by a timeout");
                        return Err(Error::Unknown(status_of(answer.code, &answer.body).message));
                    }
                },
                Err(Failed::MaybeEffect(why)) if !read && !call.repeatable => {
                    self.distrust(endpoint);
                    sometimes!("write of unknown outcome");
                    return Err(Error::Unknown(why));
                }
                Err(Failed::NoEffect(why)) => {
                    self.distrust(endpoint);
                    if !retry.wait(None).await {
                        // An earlier attempt at a repeatable write may have taken effect.
                        return Err(if retry.dirty { Error::Unknown(why) } else { Error::Unreachable(why) });
                    }
                }
                Err(Failed::MaybeEffect(why)) => {
                    self.distrust(endpoint);
                    retry.dirty |= !read;
                    if !retry.wait(None).await {
                        return Err(if read { Error::Unreachable(why) } else { Error::Unknown(why) });
                    }
                }
            }
        }
    }

    /// Opens a watch on its own connection, and returns once the head of the answer has arrived.
    async fn open(&self, path: &str, idle_timeout: Duration) -> Result<Lines, Error> {
        let call = ApiRequest::new(Method::GET, path.to_owned(), JSON, Bytes::new());
        let mut retry = Retry::new(self);
        loop {
            let Some((endpoint, pool)) = self.pool() else { return Err(no_endpoint()) };
            let request = self.http(&call, pool.address())?;
            let attempt = async {
                let mut connection = pool.open().await.map_err(Failed::NoEffect)?;
                let response = connection.send(request, &mut false).await?;
                self.check_generation(&pool, response.status().as_u16(), response.headers())?;
                if response.status().is_success() {
                    return Ok(Ok((connection, response)));
                }
                whole(response).await.map(Err)
            };
            let silence = pool.silence();
            let why = match pool.within(self.request_timeout, attempt).await {
                Ok(Ok(Ok((connection, response)))) => {
                    return Ok(Lines::new(connection, response, idle_timeout, endpoint, silence));
                }
                Ok(Ok(Err(answer))) => {
                    let status = Error::Status(Box::new(status_of(answer.code, &answer.body)));
                    let repeats = match judge(&answer, &call) {
                        Judged::Answered | Judged::Unknown => false,
                        Judged::Elsewhere => {
                            self.distrust(endpoint);
                            retry.wait_elsewhere(answer.retry_after_s).await
                        }
                        Judged::Later => retry.wait(answer.retry_after_s).await,
                    };
                    if !repeats {
                        return Err(status);
                    }
                    continue;
                }
                Ok(Err(Failed::NoEffect(why) | Failed::MaybeEffect(why))) | Err(why) => why,
            };
            self.distrust(endpoint);
            if !retry.wait(None).await {
                return Err(Error::Unreachable(why));
            }
        }
    }

    /// Returns the endpoint in use.
    pub(crate) fn pool(&self) -> Option<(usize, Arc<Pool>)> {
        lock(&self.shared.endpoints).current(self.servers())
    }

    /// Refuses the response of a server on the other side of a restore. Releases without generations have the first.
    fn check_generation(&self, pool: &Pool, code: u16, headers: &HeaderMap) -> Result<(), Failed> {
        if self.servers().accept(number(headers, GENERATION_HEADER).unwrap_or(0)) {
            return Ok(());
        }
        sometimes!("client passes over a server of another generation");
        let why = format!("{}: not a server of the cluster as it was last restored (status {code})", pool.address());
        Err(if code == 503 { Failed::NoEffect(why) } else { Failed::MaybeEffect(why) })
    }

    fn still_leads(&self) -> Result<(), Error> {
        let belief = self.fence.as_ref().and_then(|fence| fence.belief.as_ref());
        if belief.is_none_or(|belief| belief.holds()) {
            return Ok(());
        }
        sometimes!("write held back after the end of a term");
        Err(Error::Unreachable("this process is no longer the leader".to_owned()))
    }

    fn http(&self, call: &ApiRequest, address: &str) -> Result<Request<Full<Bytes>>, Error> {
        let mut request = Request::builder()
            .method(call.method.clone())
            .uri(&call.path)
            .header(HOST, address)
            .header(USER_AGENT, &self.shared.user_agent)
            .header(ACCEPT, self.accept);
        if let Some(authorization) = &self.shared.authorization {
            request = request.header(AUTHORIZATION, authorization);
        }
        if let Some(generation) = self.servers().generation() {
            request = request.header(GENERATION_HEADER, generation);
        }
        if let Some(user) = &self.shared.impersonate {
            request = request.header("Impersonate-User", user);
        }
        if call.method != Method::GET {
            request = request.header(CONTENT_TYPE, call.content_type);
            if let Some(fence) = &self.fence {
                request = request.header(FENCE_HEADER, &fence.header);
            }
        }
        if let Some(own) = request.headers_mut() {
            own.extend(call.headers.clone());
        }
        let body = Full::new(call.body.clone());
        // This fails only for a name that no object can have.
        request.body(body).map_err(|error| Error::Unreachable(format!("invalid request: {error}")))
    }
}

/// Consequence of an answer for the request.
enum Judged {
    /// The answer is final.
    Answered,
    /// This API server cannot handle the request now. It had no effect, or may be repeated.
    Elsewhere,
    /// No API server can handle the request for a while, and it had no effect.
    Later,
    /// The API server does not know the outcome.
    Unknown,
}

fn judge(answer: &Answer, call: &ApiRequest) -> Judged {
    match answer.code {
        503 => Judged::Elsewhere,
        // The server has asked the store's leader, so no other has this version either.
        504 if Error::Status(Box::new(status_of(504, &answer.body))).is_too_large() => Judged::Answered,
        504 if call.method == Method::GET || call.repeatable => Judged::Elsewhere,
        504 => Judged::Unknown,
        // An eviction refused by a PodDisruptionBudget is final: its caller decides when to retry.
        429 if answer.retry_after_s.is_some() && !call.path.ends_with("/eviction") => Judged::Later,
        _ => Judged::Answered,
    }
}

/// State of the attempts at one request.
struct Retry<'a> {
    client: &'a Client,
    attempts: u32,
    backoff: Backoff,
    /// True if an attempt at a write may have taken effect.
    dirty: bool,
}

impl<'a> Retry<'a> {
    fn new(client: &'a Client) -> Self {
        Self { client, attempts: 1, backoff: Backoff::new(RETRY_BASE, RETRY_LIMIT), dirty: false }
    }

    /// Returns the last answer, unless it leaves open whether an attempt has taken effect or still will.
    fn conclude(&self, answer: Answer) -> Result<Answer, Error> {
        if self.dirty && answer.code >= 400 && !is_refusal(answer.code) {
            return Err(Error::Unknown(status_of(answer.code, &answer.body).message));
        }
        Ok(answer)
    }

    /// Does the same as [`wait`](Self::wait), but one server's `Retry-After` does not delay the first attempt at another.
    async fn wait_elsewhere(&mut self, retry_after_s: Option<u32>) -> bool {
        let has_tried_all = self.attempts as usize >= self.client.servers().addresses().len();
        self.wait(retry_after_s.filter(|_| has_tried_all)).await
    }

    /// Waits for the next attempt. Returns false if the limit of attempts is reached.
    async fn wait(&mut self, retry_after_s: Option<u32>) -> bool {
        let asked = retry_after_s.map_or(Duration::ZERO, |seconds| Duration::from_secs(seconds.into()));
        if self.attempts >= self.client.max_attempts || asked > RETRY_AFTER_LIMIT {
            return false;
        }
        self.attempts += 1;
        let wait = self.backoff.next(&mut lock(&self.client.shared.random));
        rt::time::sleep(asked + wait).await;
        true
    }
}

fn no_endpoint() -> Error {
    Error::Unreachable("no API server is known".to_owned())
}

fn object<T: Object>(body: &[u8]) -> Result<T, Error> {
    (codec::of::<T>().object)(body).map(take).map_err(malformed)
}

fn metadata(body: &[u8]) -> Result<api::ObjectMeta, Error> {
    PartialObjectMetadata::from_json(body).map(|partial| partial.metadata).map_err(malformed)
}

fn written(body: Bytes) -> Result<Written, Error> {
    let BareVersion { metadata } = serde_json::from_slice(&body).map_err(malformed)?;
    let version = metadata.and_then(|metadata| metadata.resource_version);
    let resource_version = revision_of(version.as_deref().unwrap_or_default());
    Ok(Written { resource_version, body })
}

fn patch_json<P: Serialize>(patch: &P) -> Result<Bytes, Error> {
    let json = serde_json::to_vec(patch).map(Bytes::from);
    json.map_err(|error| Error::Unreachable(format!("cannot encode the object as JSON: {error}")))
}

/// The version in the metadata of an object or a Status.
#[derive(Deserialize)]
struct BareVersion {
    metadata: Option<VersionOf>,
}

#[derive(Deserialize)]
struct VersionOf {
    #[serde(rename = "resourceVersion")]
    resource_version: Option<String>,
}
