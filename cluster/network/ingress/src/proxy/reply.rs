//! Responses to clients: streamed from a pod, or a short text from this proxy.

use super::Proxy;
use super::pool::{Connection, Lease};
use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderValue, LOCATION};
use http::{Response, StatusCode};
use hyper::body::{Body, Frame, Incoming, SizeHint};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

/// A response that this proxy generates itself instead of forwarding the request.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Refusal {
    pub(crate) status: StatusCode,
    pub(crate) text: &'static str,
    /// The target of a redirect.
    pub(crate) location: Option<String>,
}

impl Refusal {
    pub(crate) fn new(status: StatusCode, text: &'static str) -> Self {
        Self { status, text, location: None }
    }

    pub(crate) fn into_response(self) -> Response<Reply> {
        let mut response = Response::new(Reply::Text(Some(Bytes::from(format!("{}\n", self.text)))));
        *response.status_mut() = self.status;
        response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/plain; charset=utf-8"));
        if let Some(location) = self.location.and_then(|location| HeaderValue::try_from(location).ok()) {
            response.headers_mut().insert(LOCATION, location);
        }
        response
    }
}

/// The body of a response.
pub(crate) enum Reply {
    /// A fixed text; `None` once it is sent.
    Text(Option<Bytes>),
    Pod(Download),
}

/// The body of a pod's response. At its end, the connection is kept for another request.
pub(crate) struct Download {
    body: Incoming,
    used: Option<(Arc<Proxy>, Lease, Connection)>,
}

impl Download {
    pub(crate) fn new(body: Incoming, proxy: Arc<Proxy>, lease: Lease, connection: Connection) -> Self {
        let mut download = Self { body, used: Some((proxy, lease, connection)) };
        download.finish_at_end();
        download
    }

    fn finish_at_end(&mut self) {
        if self.body.is_end_stream() {
            self.finish();
        }
    }

    fn finish(&mut self) {
        if let Some((proxy, lease, connection)) = self.used.take() {
            lease.finish(connection, &proxy.routes());
        }
    }
}

impl Body for Reply {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let download = match self.get_mut() {
            Reply::Text(text) => return Poll::Ready(text.take().map(|text| Ok(Frame::data(text)))),
            Reply::Pod(download) => download,
        };
        let frame = ready!(Pin::new(&mut download.body).poll_frame(cx));
        match &frame {
            Some(Ok(_)) => download.finish_at_end(),
            None => download.finish(),
            // The client must not mistake a partial body for a whole one: the error aborts its connection or stream.
            Some(Err(error)) => {
                mark::sometimes!("a pod's response broke off");
                tracing::debug!(%error, "a pod's response broke off");
                download.used = None;
            }
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Reply::Text(text) => text.is_none(),
            Reply::Pod(download) => download.body.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Reply::Text(text) => SizeHint::with_exact(text.as_ref().map_or(0, |text| text.len() as u64)),
            Reply::Pod(download) => download.body.size_hint(),
        }
    }
}
