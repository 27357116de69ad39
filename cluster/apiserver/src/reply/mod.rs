//! Responses: a document, a list, a stream of watch events, or the response of a backend.

pub mod items;
pub mod list;
pub mod messages;
pub mod render;
mod views;

use crate::audit::Trail;
use crate::request::accept::Encoding;
use crate::request::extension::{ExtensionBody, ExtensionResponse};
use crate::request::shares::{Share, Shed};
use api::protobuf::MessageKind;
use api::{Status, yaml};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue, Response, StatusCode, header};
use hyper::body::{Body as HttpBody, Frame, Incoming, SizeHint};
use list::List;
use rt::task::{AbortOnDrop, BoxFuture};
use rt::time::Instant;
use serde::Serialize;
use serde_json::Value;
use std::fmt;
use std::future::{Future, poll_fn};
use std::io;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use streams::Gzip;
use tokio::sync::mpsc;

/// Minimum size of responses that are compressed, the same as upstream's.
const MIN_GZIP_BYTES: usize = 128 * 1024;
/// The fastest level, as upstream uses.
const GZIP_LEVEL: i32 = 1;

/// A response to be sent.
#[derive(Debug)]
pub struct Reply {
    /// HTTP status code.
    pub code: u16,
    /// Headers that are not derived from the body.
    pub headers: HeaderMap,
    pub body: Body,
}

/// The form in which a client wants a response.
#[derive(Clone, Copy, Debug)]
pub struct Format {
    pub encoding: Encoding,
    pub is_pretty: bool,
    /// True if the client accepts gzip.
    pub compresses: bool,
}

/// The body of a response.
pub enum Body {
    /// A complete body.
    Whole(Option<Bytes>),
    /// A list, which is encoded as it is read.
    List(Box<List>),
    /// A body that is produced incrementally.
    Stream(Stream),
    /// A body that arrives from an agent, a pod or a service.
    ForwardedBody(Box<ForwardedBody>),
}

/// A body that is produced only as it is read: reading polls `producer`, which sends its chunks one by one.
pub struct Stream {
    /// The time by which it ends, if there is one.
    ends_by: Option<Instant>,
    producer: BoxFuture<'static, ()>,
    ended: bool,
    chunks: mpsc::Receiver<Bytes>,
    share: Option<Share>,
    has_sent: bool,
    trail: Option<Box<Trail>>,
}

impl Reply {
    /// Creates a response from serialized JSON.
    pub fn json(code: u16, body: Vec<u8>) -> Self {
        Self::document(code, "application/json", body)
    }

    /// Creates a response with a value as JSON.
    pub fn value(code: u16, value: &impl Serialize) -> Self {
        let mut body = Vec::new();
        crate::storage::stored::write(value, &mut body);
        Self::json(code, body)
    }

    /// Creates a response with a list.
    pub fn list(list: List) -> Self {
        Self::new(200, "application/json", Body::List(Box::new(list)))
    }

    /// Replaces the content type.
    pub fn of_type(mut self, content_type: &'static str) -> Self {
        self.headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
        self
    }

    /// Sets the deadline at which a stream ends even if it is not read.
    pub fn ending(mut self, at: Instant) -> Self {
        if let Body::Stream(stream) = &mut self.body {
            stream.ends_by = Some(at);
        }
        self
    }

    /// Creates a response of plain text.
    pub fn text(code: u16, text: String) -> Self {
        Self::document(code, "text/plain; charset=utf-8", text.into_bytes())
    }

    /// Creates a response with a document of any type.
    pub fn document(code: u16, content_type: &'static str, body: Vec<u8>) -> Self {
        Self::new(code, content_type, Body::Whole(Some(body.into())))
    }

    /// Creates a response with a stream. `make` gets the sender for its chunks, and must not pass it to another task.
    pub fn stream<F>(make: impl FnOnce(mpsc::Sender<Bytes>) -> F) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        // With room for a single chunk, nothing is produced that is not read.
        let (sender, chunks) = mpsc::channel(1);
        let producer = Box::pin(make(sender));
        Self::new(
            200,
            "application/json",
            Body::Stream(Stream {
                ends_by: None,
                producer,
                ended: false,
                chunks,
                share: None,
                has_sent: false,
                trail: None,
            }),
        )
    }

    fn new(code: u16, content_type: &'static str, body: Body) -> Self {
        let mut headers = HeaderMap::new();
        headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
        headers.insert(header::CACHE_CONTROL, HeaderValue::from_static("no-cache, private"));
        Self { code, headers, body }
    }

    /// Adds a header, unless its value is invalid in HTTP.
    pub fn with_header(mut self, name: HeaderName, value: &str) -> Self {
        if let Ok(value) = HeaderValue::from_str(value) {
            self.headers.append(name, value);
        }
        self
    }

    /// Adds `Warning` headers for the user.
    pub fn with_warnings(self, warnings: &[String]) -> Self {
        warnings.iter().fold(self, |reply, warning| {
            let text: String = warning.chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
            let quoted = text.replace('\\', "\\\\").replace('"', "\\\"");
            reply.with_header(header::WARNING, &format!("299 - \"{quoted}\""))
        })
    }

    /// Converts the response to a format. This and all later work on its body happens within `share`.
    pub async fn prepared(mut self, format: Format, share: Option<Share>) -> Self {
        let convert = |reply: Self| {
            let encoded = reply.encoded(format.encoding, format.is_pretty);
            if format.compresses { encoded.compressed() } else { encoded }
        };
        let Some(mut share) = share else { return convert(self) };
        if let (Body::List(list), Encoding::Protobuf) = (&mut self.body, format.encoding)
            && let Err(status) = share.run(Shed::Never, pin!(list.measure())).await.flatten()
        {
            return convert(status.into());
        }
        let mut unconverted = Some(self);
        let mut step = |_: &mut Context<'_>| {
            let reply = convert(unconverted.take().expect("a step runs once"));
            let bytes = reply.body.size_hint().lower() as usize;
            (reply, bytes)
        };
        let mut reply = poll_fn(|cx| share.poll_step(cx, &mut step)).await;
        match &mut reply.body {
            Body::List(list) => list.share = Some(share),
            Body::Stream(stream) => stream.share = Some(share),
            Body::Whole(whole) => *whole = whole.take().map(|bytes| share.until_read(bytes)),
            Body::ForwardedBody(_) => {}
        }
        reply
    }

    /// Converts a JSON document or a list to this encoding, or indents it. Other bodies are unchanged, and so are kinds
    /// that the encoding does not support.
    fn encoded(mut self, encoding: Encoding, is_pretty: bool) -> Self {
        let is_json = self.headers.get(header::CONTENT_TYPE).is_some_and(|it| it.as_bytes() == b"application/json");
        let encoded = match &mut self.body {
            Body::List(list) => {
                let chosen = list.set_encoding(encoding, is_pretty);
                list.take_if_short().map(|whole| (chosen, whole))
            }
            Body::Whole(Some(json)) if is_json => match convert(json, encoding, is_pretty) {
                Some(whole) => Ok((encoding, Some(whole))),
                None => return self,
            },
            Body::Whole(_) | Body::Stream(_) | Body::ForwardedBody(_) => return self,
        };
        match encoded {
            Ok((encoding, whole)) => {
                if let Some(whole) = whole {
                    self.body = Body::Whole(Some(whole.into()));
                }
                self.of_type(encoding.content_type())
            }
            Err(status) => Self::from(status).encoded(encoding, is_pretty),
        }
    }

    /// Compresses a large body, after [`Self::encoded`]. The client must accept gzip.
    fn compressed(mut self) -> Self {
        if self.code != 200 || self.headers.contains_key(header::CONTENT_ENCODING) {
            return self;
        }
        match &mut self.body {
            Body::List(list) => list.gzip = Some(Gzip::new(GZIP_LEVEL)),
            Body::Whole(Some(bytes)) if bytes.len() >= MIN_GZIP_BYTES => {
                rt::cpu::count(rt::cpu::Work::CompressedByte, bytes.len());
                // If compression fails, the body is sent uncompressed.
                let Ok(compressed) = Gzip::new(GZIP_LEVEL).push(bytes, true) else { return self };
                *bytes = compressed.into();
            }
            Body::Whole(_) | Body::Stream(_) | Body::ForwardedBody(_) => return self,
        }
        self.with_header(header::CONTENT_ENCODING, "gzip").with_header(header::VARY, "Accept-Encoding")
    }

    /// Converts the response to the form that hyper sends.
    pub fn into_response(self) -> Response<Body> {
        let mut response = Response::new(self.body);
        *response.status_mut() = StatusCode::from_u16(self.code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
        *response.headers_mut() = self.headers;
        response
    }
}

impl From<ExtensionResponse> for Reply {
    fn from(ExtensionResponse { content_type, body }: ExtensionResponse) -> Self {
        match body {
            ExtensionBody::Whole(body) => Self::document(200, content_type, body),
            ExtensionBody::Chunks(mut chunks) => {
                let stream = Self::stream(|sender| async move {
                    while let Some(chunk) = chunks.recv().await
                        && sender.send(chunk).await.is_ok()
                    {}
                });
                Self::new(200, content_type, stream.body)
            }
        }
    }
}

impl From<Status> for Reply {
    fn from(status: Status) -> Self {
        let reply = Self::value(status.code, &status.body());
        match status.details.retry_after_seconds {
            Some(seconds) if seconds > 0 => reply.with_header(header::RETRY_AFTER, &seconds.to_string()),
            Some(_) | None => reply,
        }
    }
}

impl Body {
    /// Keeps the audit trail of a stream until the stream is dropped.
    pub(crate) fn keep_until_end(&mut self, trail: Trail) {
        match self {
            Body::Stream(stream) => stream.trail = Some(Box::new(trail)),
            Body::ForwardedBody(passed) => passed.trail = Some(Box::new(trail)),
            Body::Whole(_) | Body::List(_) => {}
        }
    }

    /// Returns the time by which the body ends, if there is one.
    pub fn ends_by(&self) -> Option<Instant> {
        match self {
            Body::Stream(stream) => stream.ends_by,
            Body::List(list) => Some(list.ends_by),
            Body::Whole(_) | Body::ForwardedBody(_) => None,
        }
    }
}

impl HttpBody for Body {
    type Data = Bytes;
    /// The connection to a backend has broken, or an object of a list cannot be read. The response is aborted.
    type Error = io::Error;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<io::Result<Frame<Bytes>>>> {
        match self.get_mut() {
            Body::Whole(bytes) => Poll::Ready(bytes.take().map(|bytes| Ok(Frame::data(bytes)))),
            Body::Stream(stream) => stream.poll_chunk(cx).map(|chunk| chunk.map(|bytes| Ok(Frame::data(bytes)))),
            Body::ForwardedBody(passed) => Pin::new(passed).poll_frame(cx).map_err(io::Error::other),
            Body::List(list) => list.poll_chunk(cx).map_ok(Frame::data).map_err(|status| {
                tracing::error!("a list is aborted: {}", status.message);
                io::Error::other(status.message)
            }),
        }
    }

    fn is_end_stream(&self) -> bool {
        match self {
            Body::Whole(bytes) => bytes.is_none(),
            Body::List(list) => list.is_sent(),
            Body::Stream(_) => false,
            Body::ForwardedBody(passed) => passed.is_end_stream(),
        }
    }

    fn size_hint(&self) -> SizeHint {
        match self {
            Body::Whole(bytes) => SizeHint::with_exact(bytes.as_ref().map_or(0, |bytes| bytes.len() as u64)),
            Body::List(_) | Body::Stream(_) => SizeHint::default(),
            Body::ForwardedBody(passed) => passed.size_hint(),
        }
    }
}

impl Stream {
    /// Never waits on the channel: only the producer sends, and each of its chunks would wake this task once more.
    fn poll_chunk(&mut self, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        if let Ok(chunk) = self.chunks.try_recv() {
            return Poll::Ready(Some(chunk));
        }
        if self.ended {
            return Poll::Ready(None);
        }
        let mut produce = |cx: &mut Context<'_>| {
            self.ended = self.producer.as_mut().poll(cx).is_ready();
            let chunk = self.chunks.try_recv().ok();
            let bytes = chunk.as_ref().map_or(0, Bytes::len);
            (chunk, bytes)
        };
        let chunk = match &mut self.share {
            Some(share) => ready!(share.poll_step(cx, produce)).map(|chunk| share.until_read(chunk)),
            None => produce(cx).0,
        };
        self.has_sent |= chunk.is_some();
        if chunk.is_some() || self.ended {
            return Poll::Ready(chunk);
        }
        self.share.iter_mut().filter(|_| self.has_sent).for_each(Share::requeue);
        Poll::Pending
    }
}

/// Returns a JSON document in an encoding, or `None` if it stays as it is.
fn convert(json: &[u8], encoding: Encoding, is_pretty: bool) -> Option<Vec<u8>> {
    let parsed = || serde_json::from_slice::<Value>(json).ok();
    match encoding {
        Encoding::Json if is_pretty => Some(format!("{:#}", parsed()?).into()),
        Encoding::Json => None,
        Encoding::Yaml => Some(yaml::write(&parsed()?).into()),
        Encoding::Protobuf => {
            let (kind, message) = MessageKind::transcode(json)?;
            let mut body = Vec::new();
            kind.put_object(&message, &mut body);
            Some(body)
        }
    }
}

impl fmt::Debug for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Body::Whole(bytes) => f.debug_tuple("Whole").field(bytes).finish(),
            Body::List(_) => f.write_str("List"),
            Body::Stream(_) => f.write_str("Stream"),
            Body::ForwardedBody(_) => f.write_str("ForwardedBody"),
        }
    }
}

/// The body of a backend's response, which is still arriving.
pub struct ForwardedBody {
    pub(crate) body: Incoming,
    /// Completes when the server stops.
    pub(crate) ending: BoxFuture<'static, ()>,
    /// The task that drives the connection.
    pub(crate) connection: Option<AbortOnDrop<()>>,
    pub(crate) trail: Option<Box<Trail>>,
}

impl HttpBody for ForwardedBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        if self.ending.as_mut().poll(cx).is_ready() {
            mark::sometimes!("API server stopped with a stream under way");
            return Poll::Ready(None);
        }
        Pin::new(&mut self.body).poll_frame(cx)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use http_body_util::BodyExt;

    #[test]
    fn a_stream_is_produced_as_it_is_read() {
        rt::task::block_on(async {
            let reply = Reply::stream(|chunks| async move {
                for n in 0..5_u8 {
                    if chunks.send(vec![n].into()).await.is_err() {
                        return;
                    }
                }
            });
            let body = reply.body.collect().await.unwrap().to_bytes();
            assert_eq!(&body[..], [0, 1, 2, 3, 4]);
        });
    }

    #[test]
    fn a_failure_has_retry_after_and_warnings_are_quoted() {
        let reply = Reply::from(Status::too_many_requests("later", 10)).with_warnings(&["unknown field \"a\"".into()]);
        assert_eq!((reply.code, &reply.headers[header::RETRY_AFTER]), (429, &HeaderValue::from_static("10")));
        assert_eq!(reply.headers[header::WARNING], "299 - \"unknown field \\\"a\\\"\"");
    }
}
