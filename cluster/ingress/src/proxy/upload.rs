//! The body of a request on its way to a pod.

use bytes::Bytes;
use hyper::body::{Body, Frame, Incoming, SizeHint};
use rt::time::{Instant, Sleep, sleep};
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;

/// Time for which a client may send nothing in the middle of a body, as in nginx.
const SILENCE_LIMIT: Duration = Duration::from_secs(60);
/// Size up to which a body is kept until the pod answers, so that the request can be sent again.
const REPEAT_BYTES: usize = 64 << 10;

/// The client's body, for one attempt to send the request.
pub(crate) struct Upload {
    shared: Arc<Mutex<State>>,
    attempt: u32,
}

/// What all attempts share.
struct State {
    body: Incoming,
    /// The present attempt; an earlier one may still ask for more.
    attempt: u32,
    /// Number of kept frames that the present attempt has sent.
    sent: usize,
    /// What was read so far; `None` if that was too much, or is not needed any more.
    kept: Option<Vec<Bytes>>,
    kept_bytes: usize,
    /// Bytes that may still come.
    left: u64,
    failed: Option<UploadError>,
    /// True for a gRPC stream, in which the client may be silent for any time.
    is_stream: bool,
    silence: Option<Sleep>,
    /// Time of the last frame.
    read_at: Instant,
}

/// Reason why a body did not arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum UploadError {
    #[error("the request's body is too large")]
    TooLarge,
    #[error("the client stopped sending")]
    Silent,
    #[error("the client's connection was cut")]
    Cut,
    #[error("the request is sent to another pod")]
    Moved,
}

impl Upload {
    /// Creates the body of the first attempt, of at most `limit` bytes.
    pub(crate) fn new(body: Incoming, limit: Option<u64>, is_stream: bool) -> Self {
        let state = State {
            body,
            attempt: 0,
            sent: 0,
            kept: Some(Vec::new()),
            kept_bytes: 0,
            left: limit.unwrap_or(u64::MAX),
            failed: None,
            is_stream,
            silence: None,
            read_at: Instant::now(),
        };
        Self { shared: Arc::new(Mutex::new(state)), attempt: 0 }
    }

    /// Returns another handle on the body, to watch over the attempts.
    pub(crate) fn watch(&self) -> Uploading {
        Uploading(self.shared.clone())
    }
}

/// The client's body, whichever attempt is sending it.
pub(crate) struct Uploading(Arc<Mutex<State>>);

impl Uploading {
    /// Ends the present attempt and returns the body of the next one; `None` if the beginning is not kept any more.
    pub(crate) fn again(&self) -> Option<Upload> {
        let mut state = rt::lock(&self.0);
        state.kept.as_ref()?;
        (state.attempt, state.sent) = (state.attempt + 1, 0);
        Some(Upload { shared: self.0.clone(), attempt: state.attempt })
    }

    /// Returns the client's fault for which the body ended early.
    pub(crate) fn failed(&self) -> Option<UploadError> {
        rt::lock(&self.0).failed
    }

    /// Returns the time since a part of the body was sent.
    pub(crate) fn idle_for(&self) -> Duration {
        rt::lock(&self.0).read_at.elapsed()
    }

    /// Drops what was kept for another attempt, unless the present one is still sending it.
    pub(crate) fn forget(&self) {
        let mut state = rt::lock(&self.0);
        if state.is_repeated() {
            state.kept = None;
        }
    }
}

impl State {
    /// Returns whether the present attempt has sent everything that was kept.
    fn is_repeated(&self) -> bool {
        self.kept.as_ref().is_none_or(|kept| kept.len() <= self.sent)
    }

    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, UploadError>>> {
        let Poll::Ready(frame) = Pin::new(&mut self.body).poll_frame(cx) else {
            if self.is_stream {
                return Poll::Pending;
            }
            let silence = self.silence.get_or_insert_with(|| sleep(SILENCE_LIMIT));
            ready!(Pin::new(silence).poll(cx));
            return Poll::Ready(Some(Err(UploadError::Silent)));
        };
        (self.silence, self.read_at) = (None, Instant::now());
        let Some(frame) = frame else { return Poll::Ready(None) };
        let Ok(frame) = frame else { return Poll::Ready(Some(Err(UploadError::Cut))) };
        let length = frame.data_ref().map_or(0, Bytes::len);
        let Some(left) = self.left.checked_sub(length as u64) else {
            return Poll::Ready(Some(Err(UploadError::TooLarge)));
        };
        self.left = left;
        self.kept_bytes = self.kept_bytes.saturating_add(length);
        match (frame.data_ref(), &mut self.kept) {
            (Some(data), Some(kept)) if self.kept_bytes <= REPEAT_BYTES => kept.push(data.clone()),
            // Trailers are too rare to be kept.
            _ => self.kept = None,
        }
        Poll::Ready(Some(Ok(frame)))
    }
}

impl Body for Upload {
    type Data = Bytes;
    type Error = UploadError;

    fn poll_frame(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, UploadError>>> {
        let mut state = rt::lock(&self.shared);
        if self.attempt != state.attempt {
            return Poll::Ready(Some(Err(UploadError::Moved)));
        }
        if let Some(data) = state.kept.as_ref().and_then(|kept| kept.get(state.sent)).cloned() {
            state.sent += 1;
            return Poll::Ready(Some(Ok(Frame::data(data))));
        }
        let frame = ready!(state.poll(cx));
        state.sent += 1;
        if let Some(Err(error)) = &frame {
            state.failed = Some(*error);
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        let state = rt::lock(&self.shared);
        state.is_repeated() && state.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let state = rt::lock(&self.shared);
        // The length of a body that was begun is in the header already.
        if state.kept_bytes == 0 { state.body.size_hint() } else { SizeHint::default() }
    }
}
