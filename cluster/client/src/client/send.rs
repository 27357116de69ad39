//! Sends a request to the endpoint in use, and to the next one if that fails.

use super::Client;
use super::retry::{Retry, RetryDecision, retry_decision};
use crate::error::{Error, status_of};
use crate::metrics;
use crate::request::{ApiRequest, JSON};
use crate::servers::GENERATION_HEADER;
use crate::transport::{Answer, Failed, Pool, number, whole};
use crate::watch::Lines;
use bytes::Bytes;
use http::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, HOST, HeaderMap, USER_AGENT};
use http::{Method, Request};
use http_body_util::Full;
use mark::sometimes;
use rt::lock;
use rt::task::BoxFuture;
use rt::time::Instant;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::time::Duration;

/// Header with which a leader sends the epoch of its writes.
pub const FENCE_HEADER: &str = "Seaworthy-Fence";

impl Client {
    /// Sends an arbitrary request and returns the response, regardless of its status code.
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

    /// Sends an arbitrary request with headers that override the client's own. Returns the response, regardless of its
    /// status code.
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

    /// Opens a streaming response, such as a watch or a followed log, and returns its lines as they arrive.
    ///
    /// # Errors
    /// `Status` if it was refused.
    pub fn lines<'a>(&'a self, path_and_query: &'a str, idle_timeout: Duration) -> BoxFuture<'a, Result<Lines, Error>> {
        Box::pin(self.open(path_and_query, idle_timeout))
    }

    /// Switches to the next endpoint, because `endpoint` responds but is unusable. Existing connections to it stay
    /// open.
    pub(crate) fn fail_over(&self, endpoint: usize) {
        lock(&self.endpoints).failed(endpoint);
    }

    /// Sends a GET request and returns the response body.
    pub(crate) fn read(&self, path: String) -> BoxFuture<'_, Result<Bytes, Error>> {
        self.change(ApiRequest::new(Method::GET, path, JSON, Bytes::new()))
    }

    /// Sends a request and returns the response body, if it succeeds.
    pub(super) fn change(&self, call: ApiRequest) -> BoxFuture<'_, Result<Bytes, Error>> {
        Box::pin(async move {
            self.send(&call).await?.success().inspect_err(|error| {
                if call.method != Method::GET {
                    self.shared.refusals.report(self.user_agent(), &call, error);
                }
            })
        })
    }

    /// Sends a request and returns the response, regardless of its status code.
    fn exchange(&self, call: ApiRequest) -> BoxFuture<'_, Result<Answer, Error>> {
        Box::pin(async move { self.send(&call).await })
    }

    /// Sends a request, retrying up to the maximum number of attempts.
    async fn send(&self, call: &ApiRequest) -> Result<Answer, Error> {
        let read = call.method == Method::GET;
        let mut retry = Retry::new(self);
        loop {
            let _turn = retry.turn().await;
            if !read {
                self.still_leads()?;
            }
            let Some((endpoint, pool)) = self.pool() else { return Err(no_endpoint()) };
            let request = self.http(call, pool.address())?;
            let (component, began) = (self.shared.user_agent.to_str().unwrap_or_default(), Instant::now());
            let other_returns = lock(&self.endpoints).other_returns(endpoint);
            let answer = tokio::select! {
                biased;
                answer = pool.exchange(request, self.request_timeout) => answer,
                () = other_returns => Err(Failed::MaybeEffect(format!("{}: the server is silent", pool.address()))),
            };
            let code = answer.as_ref().ok().map(|answer| answer.code);
            metrics::attempted(&self.metrics, component, pool.address(), &call.method, code, began);
            if answer.is_err() && began.elapsed() >= self.request_timeout && self.servers().is_of_node() {
                lock(&self.endpoints).reopen_heartbeats();
            }
            match answer.and_then(|it| self.check_generation(&pool, it.code, &it.headers).map(|()| it)) {
                Ok(answer) => match retry_decision(&answer, call) {
                    RetryDecision::Final => return retry.conclude(answer),
                    RetryDecision::Elsewhere => {
                        self.fail_over(endpoint);
                        retry.dirty |= !read && answer.code == 504;
                        if !retry.wait_elsewhere(answer.retry_after_s).await {
                            return retry.conclude(answer);
                        }
                    }
                    RetryDecision::Later => {
                        if !retry.wait_later(answer.retry_after_s).await {
                            return retry.conclude(answer);
                        }
                    }
                    RetryDecision::Unknown => {
                        self.fail_over(endpoint);
                        sometimes!("write was answered by a timeout");
                        return Err(Error::Unknown(status_of(answer.code, &answer.body).message));
                    }
                },
                Err(Failed::MaybeEffect(why)) if !read && !call.repeatable => {
                    self.fail_over(endpoint);
                    sometimes!("write of unknown outcome");
                    return Err(Error::Unknown(why));
                }
                Err(Failed::NoEffect(why)) => {
                    self.fail_over(endpoint);
                    if !retry.wait(None).await {
                        // An earlier attempt at a repeatable write may have taken effect.
                        return Err(if retry.dirty { Error::Unknown(why) } else { Error::Unreachable(why) });
                    }
                }
                Err(Failed::MaybeEffect(why)) => {
                    self.fail_over(endpoint);
                    retry.dirty |= !read;
                    if !retry.wait(None).await {
                        return Err(if read { Error::Unreachable(why) } else { Error::Unknown(why) });
                    }
                }
            }
        }
    }

    /// Opens a watch, and returns once the response headers have arrived.
    async fn open(&self, path: &str, idle_timeout: Duration) -> Result<Lines, Error> {
        let call = ApiRequest::new(Method::GET, path.to_owned(), JSON, Bytes::new());
        let mut retry = Retry::new(self);
        loop {
            let _turn = retry.turn().await;
            let Some((endpoint, pool)) = self.pool() else { return Err(no_endpoint()) };
            let request = self.http(&call, pool.address())?;
            let received = &AtomicUsize::new(0);
            let attempt = async {
                let mut connection = pool.open().await.map_err(Failed::NoEffect)?;
                let response = connection.send(request, &mut false).await?;
                self.check_generation(&pool, response.status().as_u16(), response.headers())?;
                if response.status().is_success() {
                    return Ok(Ok((connection, response)));
                }
                whole(response, received).await.map(Err)
            };
            let silence = pool.silence(self.servers().may_have_several());
            let why = match pool.within(self.request_timeout, attempt, received).await {
                Ok(Ok(Ok((connection, response)))) => {
                    return Ok(Lines::new(connection, response, idle_timeout, endpoint, silence));
                }
                Ok(Ok(Err(answer))) => {
                    let status = Error::Status(Box::new(status_of(answer.code, &answer.body)));
                    let repeats = match retry_decision(&answer, &call) {
                        RetryDecision::Final | RetryDecision::Unknown => false,
                        RetryDecision::Elsewhere => {
                            self.fail_over(endpoint);
                            retry.wait_elsewhere(answer.retry_after_s).await
                        }
                        RetryDecision::Later => retry.wait_later(answer.retry_after_s).await,
                    };
                    if !repeats {
                        return Err(status);
                    }
                    continue;
                }
                Ok(Err(Failed::NoEffect(why) | Failed::MaybeEffect(why))) | Err(why) => why,
            };
            self.fail_over(endpoint);
            if !retry.wait(None).await {
                return Err(Error::Unreachable(why));
            }
        }
    }

    /// Returns the endpoint in use.
    pub(crate) fn pool(&self) -> Option<(usize, Arc<Pool>)> {
        lock(&self.endpoints).current(self.servers())
    }

    /// Rejects a response from another generation of the cluster. Releases that send no generation count as the first.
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
        // This fails only if the object's name is invalid.
        request.body(body).map_err(|error| Error::Unreachable(format!("invalid request: {error}")))
    }
}

fn no_endpoint() -> Error {
    Error::Unreachable("no API server is known".to_owned())
}
