//! A watch: a stream of events from one API server.

use crate::codec::Codec;
use crate::error::{Error, from_wire};
use crate::event_cache;
use crate::held::{Erased, take};
use crate::scanner::Scanner;
use crate::servers::UPTIME_HEADER;
use crate::transport::{Connection, Silence, number};
use crate::wire::{WatchEvent, revision_of};
use api::codec::{Decode, Encode};
use api::meta::v1;
use api::{Object, ObjectExt, PartialObjectMetadata};
use bytes::{Bytes, BytesMut};
use http::Response;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use mark::sometimes;
use rt::task::BoxFuture;
use rt::time::{Instant, timeout};
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

/// Maximum size of an event: an object of the largest size, with some margin.
const MAX_EVENT_BYTES: usize = 16 << 20;

/// Header of a watch with the digest that it has asked for.
const DIGEST_HEADER: &str = "seaworthy-digest";

/// The events of a watch, in order of version. Dropping it ends the watch.
pub struct WatchStream<T> {
    events: Events,
    kind: PhantomData<fn() -> T>,
}

impl<T: Object> WatchStream<T> {
    pub(crate) fn new(events: Events) -> Self {
        Self { events, kind: PhantomData }
    }

    /// Returns the next event, or `None` at the end, after which a new watch can continue from the last version. Cancel
    /// safe: no event is lost if the future is dropped.
    ///
    /// # Errors
    /// `Status` if the server reports an error, with code 410 if the version has expired; `Unreachable` if the
    /// connection broke, or if no data came within the idle timeout. No event follows an error.
    pub async fn next(&mut self) -> Option<Result<WatchEvent<T>, Error>> {
        let line = self.events.lines.next_line().await?;
        let event = line.and_then(|line| decode(&self.events.codec, &line));
        self.events.lines.over |= event.is_err();
        Some(event.map(|event| event.map(take)))
    }

    /// Returns whether the watch has ended or its connection is closed, for tests.
    pub fn is_over(&self) -> bool {
        self.events.lines.over || self.events.lines.connection.is_closed()
    }
}

/// The next event, or the error that ends the watch.
type EventResult = Result<WatchEvent<Erased>, Error>;

/// The next line, or the error that ends the watch.
type Line = Result<Bytes, Error>;

/// Type-erased [`WatchStream`].
pub(crate) struct Events {
    lines: Lines,
    codec: Arc<Codec>,
}

impl Events {
    pub(crate) fn new(lines: Lines, codec: Arc<Codec>) -> Self {
        Self { lines, codec }
    }

    /// Returns the number of the client's endpoint that serves this watch.
    pub(crate) fn endpoint(&self) -> usize {
        self.lines.endpoint
    }

    /// Returns the time at which data last arrived.
    pub(crate) fn last_received(&self) -> Instant {
        self.lines.last_received
    }

    /// Returns whether the server of a watch that has just begun was started after `then`.
    pub(crate) fn server_started_after(&self, then: Instant) -> bool {
        self.lines.uptime.is_some_and(|uptime| uptime < then.elapsed())
    }

    /// Returns the digest of the collection, if it was asked for and the server has that revision.
    pub(crate) fn digest(&self) -> Option<u64> {
        self.lines.digest
    }

    /// Returns the next event, as [`WatchStream::next`] does. Its object is shared with other watches that receive the
    /// same one.
    pub(crate) async fn next(&mut self) -> Option<EventResult> {
        let line = self.lines.next_unboxed().await?;
        let event = line.and_then(|line| event_cache::decode(&self.codec, &line));
        // A line that cannot be decoded ends the watch.
        self.lines.over |= event.is_err();
        Some(event)
    }
}

/// The lines of a streaming response, such as a watch. Dropping it ends the response.
pub struct Lines {
    connection: Connection,
    body: Incoming,
    buffer: BytesMut,
    /// Length of the buffer prefix that is known to contain no newline.
    scanned: usize,
    idle_timeout: Duration,
    endpoint: usize,
    silence: Silence,
    /// Time at which data last arrived.
    last_received: Instant,
    /// Age of the server's process when the response began.
    uptime: Option<Duration>,
    digest: Option<u64>,
    over: bool,
}

impl Lines {
    pub(crate) fn new(
        connection: Connection,
        response: Response<Incoming>,
        idle_timeout: Duration,
        endpoint: usize,
        silence: Silence,
    ) -> Self {
        let uptime = number(response.headers(), UPTIME_HEADER).map(Duration::from_millis);
        let digest = number(response.headers(), DIGEST_HEADER);
        let (body, buffer, last_received) = (response.into_body(), BytesMut::new(), Instant::now());
        Self {
            connection,
            body,
            buffer,
            scanned: 0,
            idle_timeout,
            endpoint,
            silence,
            last_received,
            uptime,
            digest,
            over: false,
        }
    }

    /// Returns the next line that is not empty, or `None` at the end. Cancel safe. Boxed, so that other crates do not
    /// compile it.
    ///
    /// # Errors
    /// `Unreachable` if the connection broke, or if no data came within the idle timeout. No line follows an error.
    pub fn next_line(&mut self) -> BoxFuture<'_, Option<Result<Bytes, Error>>> {
        Box::pin(self.next_unboxed())
    }

    /// Returns the next chunk of a binary response, or `None` at the end. Use it instead of [`Self::next_line`].
    ///
    /// # Errors
    /// `Unreachable` if the connection broke, or if no data came within the idle timeout.
    pub fn next_chunk(&mut self) -> BoxFuture<'_, Option<Result<Bytes, Error>>> {
        Box::pin(async move {
            Some(match timeout(self.idle_timeout, self.body.frame()).await.transpose()? {
                Ok(Ok(frame)) => Ok(frame.into_data().unwrap_or_default()),
                Ok(Err(error)) => Err(Error::Unreachable(error.to_string())),
                Err(elapsed) => Err(Error::Unreachable(format!("the response {elapsed}"))),
            })
        })
    }

    async fn next_unboxed(&mut self) -> Option<Line> {
        loop {
            if self.over {
                return None;
            }
            if let Some(line) = self.buffered() {
                if line.is_empty() {
                    continue;
                }
                rt::cpu::count(rt::cpu::Work::DecodedByte, line.len());
                return Some(Ok(line.freeze()));
            }
            let frame = tokio::select! {
                biased;
                frame = timeout(self.idle_timeout, self.body.frame()) => frame,
                () = self.silence.since(self.last_received) => {
                    sometimes!("watch left a server that no longer answers");
                    self.connection.retire();
                    self.over = true;
                    return Some(Err(Error::Unreachable("the server of a watch stopped responding".to_owned())));
                }
            };
            let problem = match frame {
                Ok(Some(Ok(frame))) => match frame.into_data() {
                    Ok(data) if self.buffer.len() + data.len() <= MAX_EVENT_BYTES => {
                        self.last_received = Instant::now();
                        self.buffer.extend_from_slice(&data);
                        continue;
                    }
                    Ok(_) => Error::Malformed("a watch event is too long".to_owned()),
                    Err(_) => continue,
                },
                Ok(Some(Err(error))) => Error::Unreachable(error.to_string()),
                Ok(None) => {
                    self.over = true;
                    return None;
                }
                Err(_) => {
                    sometimes!("watch was silent for too long");
                    self.connection.retire();
                    Error::Unreachable(format!("a watch received nothing for {} s", self.idle_timeout.as_secs()))
                }
            };
            self.over = true;
            return Some(Err(problem));
        }
    }

    /// Returns the next complete line in the buffer, without its line end.
    fn buffered(&mut self) -> Option<BytesMut> {
        match memchr::memchr(b'\n', &self.buffer[self.scanned..]) {
            Some(found) => {
                let mut line = self.buffer.split_to(self.scanned + found + 1);
                line.truncate(line.len() - 1);
                self.scanned = 0;
                Some(line)
            }
            None => {
                self.scanned = self.buffer.len();
                None
            }
        }
    }
}

/// Decodes an event. An invalid object does not exist for this process, so it is reported as deleted. It then neither
/// ends the watch nor leaves an outdated version in the cache.
pub(crate) fn decode(codec: &Codec, line: &[u8]) -> Result<WatchEvent<Erased>, Error> {
    if let Some(change) = decode_compact(codec, line) {
        return Ok(change);
    }
    let (mut kind, mut object) = (String::new(), &b""[..]);
    let scanned = Scanner::fields(line, |name, value| match name {
        "type" => value.parse().map(|parsed| kind = parsed),
        "object" => value.raw().map(|raw| object = raw),
        _ => value.raw().map(drop),
    });
    scanned.map_err(malformed)?;
    let metadata = || PartialObjectMetadata::from_json(object).map_err(malformed);
    let change = match &*kind {
        "BOOKMARK" => return Ok(WatchEvent::Bookmark(revision_of(metadata()?.resource_version()))),
        "ERROR" => {
            let status = v1::Status::from_json(object).map_err(malformed)?;
            return Err(Error::Status(Box::new(from_wire(200, status))));
        }
        other => change_of(other.as_bytes()),
    };
    let change = change.ok_or_else(|| Error::Malformed(format!("unknown type of watch event: {kind:?}")))?;
    (codec.object)(object).map(change).or_else(|error| {
        let partial = metadata()?;
        sometimes!("object in a watch could not be read");
        tracing::warn!(%error, name = partial.name(), "cannot decode an object; treating it as deleted");
        (codec.object)(&partial.to_json()).map(WatchEvent::Deleted).map_err(malformed)
    })
}

/// Decodes a valid change in a single pass, if the line has the layout that API servers write.
fn decode_compact(codec: &Codec, line: &[u8]) -> Option<WatchEvent<Erased>> {
    let rest = line.strip_prefix(br#"{"type":""#)?;
    let (kind, rest) = rest.split_at(memchr::memchr(b'"', rest)?);
    let object = rest.strip_prefix(br#"","object":"#)?.strip_suffix(b"}")?;
    let change = change_of(kind)?;
    (codec.object)(object).ok().map(change)
}

/// Returns the constructor for a type of event that carries an object.
fn change_of(kind: &[u8]) -> Option<fn(Erased) -> WatchEvent<Erased>> {
    match kind {
        b"ADDED" => Some(WatchEvent::Added),
        b"MODIFIED" => Some(WatchEvent::Modified),
        b"DELETED" => Some(WatchEvent::Deleted),
        _ => None,
    }
}

fn malformed(error: serde_json::Error) -> Error {
    Error::Malformed(format!("invalid watch event: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;
    use api::core::v1::ConfigMap;
    use api::definition::CustomResourceDefinition;
    use expect_test::{Expect, expect};

    fn check(line: &str, expected: Expect) {
        let told = |kind: &str, map: &ConfigMap| format!("{kind} {} at {}", map.name(), map.resource_version());
        let event = match decode(codec::of::<ConfigMap>(), line.as_bytes()).map(|event| event.map(take)) {
            Ok(WatchEvent::Added(map)) => told("added", &map),
            Ok(WatchEvent::Modified(map)) => told("modified", &map),
            Ok(WatchEvent::Deleted(map)) => told("deleted", &map),
            Ok(WatchEvent::Bookmark(revision)) => format!("bookmark at {revision}"),
            Err(error) => format!("{} {error}", error.code()),
        };
        expected.assert_eq(&event);
    }

    #[test]
    fn reads_every_type_of_event() {
        let object = r#"{"kind":"ConfigMap","apiVersion":"v1","metadata":{"name":"a","resourceVersion":"7"}}"#;
        check(&format!(r#"{{"type":"ADDED","object":{object}}}"#), expect!["added a at 7"]);
        check(&format!(r#"{{"object":{object},"type":"MODIFIED"}}"#), expect!["modified a at 7"]);
        check(&format!(r#"{{"type":"DELETED","object":{object}}}"#), expect!["deleted a at 7"]);
        check(&format!(r#"{{"type":"ADDED","object":{object},"more":{{}}}}"#), expect!["added a at 7"]);
        let bookmark = r#"{"kind":"ConfigMap","apiVersion":"v1","metadata":{"resourceVersion":"9"}}"#;
        check(&format!(r#"{{"type":"BOOKMARK","object":{bookmark}}}"#), expect!["bookmark at 9"]);
        check(
            &format!(r#"{{"type":"SONG","object":{object}}}"#),
            expect![[r#"0 invalid response: unknown type of watch event: "SONG""#]],
        );
    }

    #[test]
    fn an_error_has_its_status() {
        let status = r#"{"kind":"Status","apiVersion":"v1","code":410,"reason":"Expired","message":"too old"}"#;
        let line = format!(r#"{{"type":"ERROR","object":{status}}}"#);
        check(&line, expect!["410 too old"]);
        // This type does not check `kind`, so it can be parsed from a Status.
        let error = decode(codec::of::<CustomResourceDefinition>(), line.as_bytes()).err().unwrap();
        assert_eq!(error.code(), 410);
    }

    #[test]
    fn an_object_that_cannot_be_read_counts_as_deleted() {
        let object = r#"{"kind":"ConfigMap","apiVersion":"v1","data":7,"metadata":{"name":"a","resourceVersion":"7"}}"#;
        check(&format!(r#"{{"type":"MODIFIED","object":{object}}}"#), expect!["deleted a at 7"]);
    }
}
