//! The server's side of a command or a terminal.

use crate::input::CHUNK_BYTES;
use crate::negotiate::{Negotiated, Protocol, Refusal};
use crate::wire::{self, ERROR, Event, RESIZE, Receiver, STDERR, STDIN, STDOUT, Sender};
use crate::{Error, Reader, Session, Size, Writer, status};
use rt::watch;
use serde::{Deserialize, Serialize};
use std::future::Future;
use std::pin::pin;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Mutex, mpsc};

/// Timeout for a client to open its streams over SPDY, the same as upstream's.
const OPEN_TIMEOUT: Duration = Duration::from_secs(30);

/// Timeout for a client to hang up after it has got everything. Closing first could cost it the end of the output.
pub(crate) const LINGER: Duration = Duration::from_secs(10);

/// Maximum size of an incomplete resize message.
const MAX_RESIZE_BYTES: usize = 256;

/// The streams of a session.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Streams {
    /// Standard input.
    pub stdin: bool,
    /// Standard output.
    pub stdout: bool,
    /// Standard error; never with a terminal, which has errors in its output.
    pub stderr: bool,
    /// The session has a terminal, whose size can change.
    pub tty: bool,
}

impl Streams {
    /// Reads the streams from the query of a request to a kubelet: `input=1&output=1&error=1&tty=1`.
    ///
    /// # Errors
    /// A response for the client, if the query names no stream.
    pub fn from_query(query: &str) -> Result<Self, Refusal> {
        let has = |name: &str| query.split('&').any(|pair| pair.split_once('=') == Some((name, "1")));
        let tty = has("tty");
        let streams = Self { stdin: has("input"), stdout: has("output"), stderr: has("error") && !tty, tty };
        if streams.stdin || streams.stdout || streams.stderr {
            Ok(streams)
        } else {
            Err(Refusal::new(400, "you must specify at least 1 of stdin, stdout, stderr"))
        }
    }

    /// Returns the number of streams that a client opens over SPDY, including the error stream.
    fn count(self, version: u8) -> usize {
        1 + [self.stdin, self.stdout, self.stderr, self.tty && version >= 3].into_iter().filter(|has| *has).count()
    }
}

/// A terminal's size as clients write it. Go's JSON decoder ignores the case of names.
#[derive(Deserialize, Serialize)]
struct Resize {
    #[serde(rename = "Width", alias = "width")]
    width: u16,
    #[serde(rename = "Height", alias = "height")]
    height: u16,
}

/// Writes a size as JSON.
pub(crate) fn resize_document(size: Size) -> Vec<u8> {
    // Numbers always serialize.
    serde_json::to_vec(&Resize { width: size.width, height: size.height }).unwrap_or_default()
}

/// Carries a session to the client at the other end of `io`, which was upgraded, until the client has hung up. Sends
/// all output before the exit status. If the client vanishes, the session is dropped.
///
/// `sleep` waits for the duration that it is given.
///
/// # Errors
/// The client is gone or violates the protocol. The error cannot be sent to it, so the caller should log it.
pub async fn serve_session<T, F>(
    io: T,
    negotiated: &Negotiated,
    streams: Streams,
    session: Session,
    sleep: impl Fn(Duration) -> F,
) -> Result<(), Error>
where
    T: AsyncRead + AsyncWrite,
    F: Future<Output = ()>,
{
    let (expected, version) = match negotiated.protocol {
        Protocol::WebSocket { version, .. } => (0, version),
        Protocol::Spdy { version } => (streams.count(version), version),
        Protocol::Tunnel | Protocol::Plain => {
            return Err(Error::Protocol("the negotiated protocol is not for sessions".to_owned()));
        }
    };
    let Session { stdin, stdout, stderr, resize, exit } = session;
    let (mut receiver, sender) = wire::split(io, negotiated.protocol);
    let (opened, mut all_open) = watch::channel(0);
    let mut input = pin!(receive(&mut receiver, &sender, stdin, resize, &opened));
    let mut output = pin!(async {
        tokio::select! {
            biased;
            _ = all_open.wait_for(|opened| *opened >= expected) => {}
            () = sleep(OPEN_TIMEOUT) => {
                return Err(Error::Protocol("timed out waiting for client to create streams".to_owned()));
            }
        }
        if expected == 0 && version < 5 {
            // An empty message tells older clients that the session has begun.
            sender.lock().await.data(if streams.stdout { STDOUT } else { ERROR }, &[], false).await?;
        }
        let (stdout, stderr, exit) = tokio::join!(send(&sender, STDOUT, stdout), send(&sender, STDERR, stderr), exit);
        stdout.and(stderr)?;
        let mut sender = sender.lock().await;
        sender.data(ERROR, &status::write(&exit, version >= 4), true).await?;
        sender.close().await?;
        Ok(())
    });
    tokio::select! {
        biased;
        done = output.as_mut() => done?,
        gone = input.as_mut() => return gone,
    }
    tokio::select! {
        biased;
        _ = input => {}
        () = sleep(LINGER) => {}
    }
    // The client may have hung up already.
    let _ = sender.lock().await.shutdown().await;
    Ok(())
}

/// Sends a command's output to its end.
async fn send<T: AsyncWrite>(sender: &Mutex<Sender<T>>, channel: u8, output: Option<Reader>) -> Result<(), Error> {
    if let Some(mut output) = output {
        let mut buffer = vec![0; CHUNK_BYTES];
        // A read error means that the command has exited, and its exit status has the reason.
        while let Ok(count @ 1..) = output.read(&mut buffer).await {
            sender.lock().await.data(channel, &buffer[..count], false).await?;
        }
    }
    Ok(sender.lock().await.data(channel, &[], true).await?)
}

/// Hands the client's data to the command, until the client is gone.
async fn receive<T: AsyncRead + AsyncWrite>(
    receiver: &mut Receiver<T>,
    sender: &Mutex<Sender<T>>,
    mut stdin: Option<Writer>,
    mut resize: Option<mpsc::Sender<Size>>,
    opened: &watch::Sender<usize>,
) -> Result<(), Error> {
    let mut sizes = Vec::new();
    while let Some(event) = receiver.next(sender).await? {
        match event {
            Event::Opened(_) => opened.send_modify(|opened| *opened += 1),
            Event::Data(STDIN, bytes, fin) => {
                if let Some(writer) = &mut stdin {
                    let written = async {
                        writer.write_all(&bytes).await?;
                        writer.flush().await
                    };
                    // A command need not read its input to the end.
                    if written.await.is_err() || fin {
                        let _ = writer.shutdown().await;
                        stdin = None;
                    }
                }
            }
            Event::Data(RESIZE, bytes, _) => {
                sizes.extend_from_slice(&bytes);
                for size in take_sizes(&mut sizes) {
                    if let Some(sender) = &resize
                        && sender.send(size).await.is_err()
                    {
                        resize = None;
                    }
                }
            }
            Event::Data(..) => {}
        }
    }
    Ok(())
}

/// Removes and returns the complete sizes in `text`, and discards invalid data.
fn take_sizes(text: &mut Vec<u8>) -> Vec<Size> {
    let mut stream = serde_json::Deserializer::from_slice(text).into_iter::<Resize>();
    let mut sizes = Vec::new();
    let unfinished = loop {
        match stream.next() {
            Some(Ok(Resize { width, height })) => sizes.push(Size { width, height }),
            Some(Err(error)) => break error.is_eof(),
            None => break false,
        }
    };
    let read = stream.byte_offset();
    text.drain(..read);
    if !unfinished || text.len() > MAX_RESIZE_BYTES {
        text.clear();
    }
    sizes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_come_whole_or_in_parts() {
        let mut text = Vec::new();
        let mut read = |part: &str| {
            text.extend_from_slice(part.as_bytes());
            take_sizes(&mut text).iter().map(|size| (size.width, size.height)).collect::<Vec<_>>()
        };
        assert_eq!(read("{\"Width\":80,\"Height\":24}\n{\"width\":100,"), [(80, 24)]);
        assert_eq!(read("\"height\":50}"), [(100, 50)]);
        assert_eq!(read("nonsense"), []);
        assert_eq!(read("{\"Width\":1,\"Height\":2}"), [(1, 2)]);
    }

    #[test]
    fn streams_are_read_as_the_kubelet_reads_them() {
        let read = |query: &str| Streams::from_query(query).map_err(|refusal| refusal.code);
        let terminal = Streams { stdin: true, stdout: true, stderr: false, tty: true };
        assert_eq!(read("command=sh&input=1&output=1&error=1&tty=1"), Ok(terminal));
        assert_eq!(read("command=sh&tty=1"), Err(400));
    }
}
