//! Passes on the operator's watches, and holds them back or ends them.

use super::Proxy;
use super::target::Target;
use super::transport::{Body, full};
use api::Status;
use api::protobuf::{self, MessageKind};
use bytes::Bytes;
use futures::{Stream, StreamExt, stream};
use http::{Response, header};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use operator_checks::fault::Kind;
use rt::Live;
use serde_json::json;
use std::future::ready;
use std::io;
use std::sync::Arc;

/// The watches whose events are held back.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Held {
    #[default]
    None,
    Kind(String),
    All,
}

/// The way in which a fault ends the open watches.
#[derive(Clone, Copy)]
pub enum End {
    Broken,
    Closed,
    /// With status 410, which later watches from before this revision get too.
    Compacted(i64),
}

impl Proxy {
    /// Holds back watches until the next call.
    pub fn hold(&self, held: Held) {
        self.held.set(held);
    }

    /// Returns whether the operator has a watch open.
    pub fn is_watched(&self) -> bool {
        Arc::strong_count(&self.open_watches) > 1
    }

    /// Injects one of [`Kind::OF_WATCHES`]. The events that were held back are lost.
    pub fn end_watches(&self, kind: Kind) {
        self.inject();
        let revision = self.mirror().update();
        let end = if kind == Kind::Closed {
            self.throttle();
            End::Closed
        } else if kind == Kind::Gone {
            End::Compacted(revision)
        } else {
            End::Broken
        };
        self.end.set(Some(end));
        self.hold(Held::None);
    }

    /// Returns the response to a watch that the API server has accepted.
    pub(super) fn watch(&self, response: Response<Incoming>, target: &Target, kind: String) -> Response<Body> {
        let is_protobuf =
            response.headers().get(header::CONTENT_TYPE).is_some_and(|it| it == protobuf::WATCH_CONTENT_TYPE);
        response.map(|body| match self.end.get() {
            Some(End::Compacted(revision)) if target.resumed_version().is_some_and(|it| it < revision) => {
                full(expired_event(revision, is_protobuf))
            }
            Some(End::Broken | End::Closed | End::Compacted(_)) => {
                StreamBody::new(self.holdable(body, kind)).boxed_unsync()
            }
            None => {
                let end = self.end.clone();
                let last = stream::once(async move {
                    match end.get()? {
                        End::Broken => Some(Err(io::ErrorKind::ConnectionReset.into())),
                        End::Closed => None,
                        End::Compacted(revision) => Some(Ok(Frame::data(expired_event(revision, is_protobuf)))),
                    }
                });
                let frames = self.holdable(body, kind).take_until(until(self.end.clone(), Option::is_some));
                StreamBody::new(frames.chain(last.filter_map(ready))).boxed_unsync()
            }
        })
    }

    /// Returns the frames of a watch, which pause while its kind is held.
    fn holdable(&self, body: Incoming, kind: String) -> impl Stream<Item = io::Result<Frame<Bytes>>> + use<> {
        let state = (body, self.held.clone(), Held::Kind(kind), Arc::clone(&self.open_watches));
        stream::unfold(state, async |(mut body, held, own, open)| {
            let frame = body.frame().await?;
            until(held.clone(), |now| *now != Held::All && *now != own).await;
            Some((frame.map_err(io::Error::other), (body, held, own, open)))
        })
    }
}

async fn until<T: Clone>(value: Live<T>, condition: impl Fn(&T) -> bool) {
    loop {
        let changed = value.changed();
        if condition(&value.get()) {
            return;
        }
        changed.await;
    }
}

/// Returns the event with which an API server ends a watch whose history is compacted.
fn expired_event(revision: i64, is_protobuf: bool) -> Bytes {
    let status = json!(Status::expired(format!("too old resource version ({revision}); injected by seatrial")).body());
    if !is_protobuf {
        return format!("{}\n", json!({"type": "ERROR", "object": status})).into();
    }
    let kind = MessageKind::find("v1", "Status").expect("a Status has a message");
    let mut event = Vec::new();
    kind.put_event("ERROR", &protobuf::encode(kind.ty, &status), &mut event);
    event.into()
}
