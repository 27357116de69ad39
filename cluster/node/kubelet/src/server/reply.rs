//! HTTP responses: text, a document, or a body that is produced while it is read.

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use rt::task::BoxFuture;
use serde::Serialize;
use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::sync::mpsc;

/// An HTTP response.
pub(super) struct Reply {
    pub(super) code: u16,
    pub(super) headers: HeaderMap,
    pub(super) body: Body,
}

/// The body of a response.
pub(super) enum Body {
    /// A body that is complete.
    Whole(Option<Bytes>),
    /// A body in parts. Reading it drives `producer`, which sends the parts one by one.
    Stream { producer: Option<BoxFuture<'static, ()>>, parts: mpsc::Receiver<Bytes> },
}

impl Reply {
    /// Returns a plain text, the form that Kubernetes uses for errors.
    pub(super) fn text(code: u16, text: impl Into<String>) -> Self {
        Self::document(code, "text/plain; charset=utf-8", text.into())
    }

    /// Returns a JSON document.
    pub(super) fn json(value: &impl Serialize) -> Self {
        match serde_json::to_vec(value) {
            Ok(body) => Self::document(200, "application/json", body),
            Err(error) => Self::text(500, error.to_string()),
        }
    }

    /// Returns a document.
    pub(super) fn document(code: u16, content_type: &'static str, body: impl Into<Bytes>) -> Self {
        Self::new(code, content_type, Body::Whole(Some(body.into())))
    }

    /// Returns a body that comes in parts. `make` gets the channel for the parts.
    pub(super) fn stream<F>(content_type: &'static str, make: impl FnOnce(mpsc::Sender<Bytes>) -> F) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        // One part at a time, so that nothing is produced before it is read.
        let (sender, parts) = mpsc::channel(1);
        Self::new(200, content_type, Body::Stream { producer: Some(Box::pin(make(sender))), parts })
    }

    fn new(code: u16, content_type: &'static str, body: Body) -> Self {
        let headers = HeaderMap::from_iter([(header::CONTENT_TYPE, HeaderValue::from_static(content_type))]);
        Self { code, headers, body }
    }

    /// Converts the response to the type that hyper sends.
    pub(super) fn into_response(self) -> Response<Body> {
        let mut response = Response::new(self.body);
        *response.status_mut() = StatusCode::from_u16(self.code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        *response.headers_mut() = self.headers;
        response
    }
}

impl From<streams::Refusal> for Box<Reply> {
    fn from(refusal: streams::Refusal) -> Self {
        let mut reply = Reply::text(refusal.code, refusal.message);
        reply.headers.extend(refusal.headers);
        Box::new(reply)
    }
}

impl HttpBody for Body {
    type Data = Bytes;
    type Error = Infallible;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, Infallible>>> {
        let (producer, parts) = match self.get_mut() {
            Body::Whole(bytes) => return Poll::Ready(bytes.take().map(|bytes| Ok(Frame::data(bytes)))),
            Body::Stream { producer, parts } => (producer, parts),
        };
        if let Some(running) = producer
            && running.as_mut().poll(cx).is_ready()
        {
            *producer = None;
        }
        parts.poll_recv(cx).map(|part| part.map(|bytes| Ok(Frame::data(bytes))))
    }

    fn is_end_stream(&self) -> bool {
        matches!(self, Body::Whole(None))
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Body::Whole(bytes) => SizeHint::with_exact(bytes.as_ref().map_or(0, |bytes| bytes.len() as u64)),
            Body::Stream { .. } => SizeHint::default(),
        }
    }
}
