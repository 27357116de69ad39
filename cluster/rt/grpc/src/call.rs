//! The client's side of one call.

use crate::wire::{self, Messages};
use crate::{CallError, code};
use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use http::request::Builder;
use http::{HeaderMap, Request, StatusCode, header};
use percent_encoding::percent_decode;
use prost::Message;
use rt::task::BoxFuture;

/// Returns the headers that every call has.
pub(crate) fn head(authority: &str, method: &str, user_agent: &str) -> Builder {
    Request::post(format!("http://{authority}/{method}"))
        .header(header::CONTENT_TYPE, wire::CONTENT_TYPE)
        .header(header::TE, "trailers")
        .header(header::USER_AGENT, user_agent)
}

/// Sends an encoded request on a connection that is ready. `max_bytes` limits each response.
pub(crate) fn start(
    sender: SendRequest<Bytes>,
    head: Builder,
    message: Bytes,
    max_bytes: usize,
) -> Result<Responses, CallError> {
    let (mut body, responses) = open(sender, head, max_bytes)?;
    body.send_data(message, true)?;
    Ok(responses)
}

/// Sends the headers of a call on a connection that is ready.
pub(crate) fn open(
    mut sender: SendRequest<Bytes>,
    head: Builder,
    max_bytes: usize,
) -> Result<(h2::SendStream<Bytes>, Responses), CallError> {
    let head = head.body(()).map_err(|error| CallError::Unanswered(error.to_string()))?;
    let (response, body) = sender.send_request(head, false)?;
    Ok((body, Responses(State::Waiting { response, max_bytes })))
}

/// The stream of a call's responses. Dropping it cancels the call.
pub struct Responses(State);

enum State {
    Waiting { response: ResponseFuture, max_bytes: usize },
    Reading(Messages),
    Ended,
}

impl Responses {
    /// Returns the next response, or `None` after the last one if the call succeeded. Cancel safe.
    pub async fn next<R: Message + Default>(&mut self) -> Result<Option<R>, CallError> {
        self.next_encoded().await?.map(wire::decode).transpose()
    }

    /// Returns the response of a unary call, once the status that follows it has arrived.
    pub(crate) async fn single(mut self) -> Result<Bytes, CallError> {
        let response = self.next_encoded().await?;
        while self.next_encoded().await?.is_some() {}
        response.ok_or_else(|| CallError::unknown("the response is empty"))
    }

    fn next_encoded(&mut self) -> BoxFuture<'_, Result<Option<Bytes>, CallError>> {
        Box::pin(async move {
            if let State::Waiting { response, max_bytes } = &mut self.0 {
                let (head, body) = response.await?.into_parts();
                if head.status != StatusCode::OK {
                    return Err(CallError::unknown(format!("unexpected HTTP status {}", head.status)));
                }
                // A call that fails immediately has its status in the headers.
                if let Some(outcome) = status(&head.headers) {
                    self.0 = State::Ended;
                    return outcome.map(|()| None);
                }
                self.0 = State::Reading(Messages::new(body, *max_bytes));
            }
            let State::Reading(messages) = &mut self.0 else { return Ok(None) };
            if let Some(message) = messages.next().await? {
                return Ok(Some(message));
            }
            let trailers = messages.body.trailers().await?;
            self.0 = State::Ended;
            let incomplete = || CallError::Unanswered("the response is incomplete".to_owned());
            trailers.as_ref().and_then(status).ok_or_else(incomplete)?.map(|()| None)
        })
    }
}

/// Returns the call's outcome, if the headers or trailers contain a status.
fn status(headers: &HeaderMap) -> Option<Result<(), CallError>> {
    let code = headers.get(wire::STATUS)?.to_str().ok().and_then(|code| code.parse().ok()).unwrap_or(code::UNKNOWN);
    if code == code::OK {
        return Some(Ok(()));
    }
    let message = headers.get(wire::MESSAGE).map(|it| percent_decode(it.as_bytes()).decode_utf8_lossy().into_owned());
    Some(Err(CallError::Status { code, message: message.unwrap_or_default() }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_of_failures_are_unescaped() {
        let mut trailers = HeaderMap::new();
        trailers.insert("grpc-status", 5.into());
        trailers.insert("grpc-message", "100%25: %22a%22%0Ab %zz %".parse().unwrap());
        let message = "100%: \"a\"\nb %zz %".to_owned();
        assert_eq!(status(&trailers), Some(Err(CallError::Status { code: code::NOT_FOUND, message })));
    }
}
