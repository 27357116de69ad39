//! A log sent through a WebSocket, as browsers and the conformance tests read it.

use crate::session::LINGER;
use crate::{Error, websocket};
use std::future::{Future, pending};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, duplex};

/// Buffer between the log and the client.
const PIPE_BYTES: usize = 32 * 1024;

/// Sends a log to its end. The client is at the other end of `io`, which was upgraded for
/// [`StreamPurpose::Log`](crate::StreamPurpose::Log).
///
/// `sleep` waits for the duration that it is given.
///
/// # Errors
/// The client is gone or violates the protocol. The error cannot be sent to it, so the caller should log it.
pub async fn serve_log<T, F>(io: T, mut log: impl AsyncRead + Unpin, sleep: impl Fn(Duration) -> F) -> Result<(), Error>
where
    T: AsyncRead + AsyncWrite,
    F: Future<Output = ()>,
{
    let (inner, mut outer) = duplex(PIPE_BYTES);
    let feed = async move {
        // If the client is gone, the tunnel ends, too.
        let _ = tokio::io::copy(&mut log, &mut outer).await;
        drop(outer);
        pending::<()>().await;
    };
    tokio::select! {
        biased;
        done = websocket::tunnel(io, inner, async { sleep(LINGER).await }) => done,
        () = feed => Ok(()),
    }
}
