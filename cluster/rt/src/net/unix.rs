//! Unix sockets: streams between the processes of one host, identified by a path.

use super::{OwnedReadHalf, OwnedWriteHalf};
use crate::backend;
use std::io;

/// Only the owner may connect: through such a socket a client can often do anything that the owner can.
const SOCKET_MODE: u32 = 0o600;

/// A Unix socket connection: an ordered stream of bytes in each direction. Dropping it closes it.
pub struct UnixStream {
    pub(super) socket: Box<dyn backend::Stream>,
}

/// A socket file that accepts connections. The file outlives the listener.
pub struct UnixListener(Box<dyn backend::UnixListener>);

impl UnixStream {
    /// Connects to the socket at `path`.
    ///
    /// # Errors
    /// `NotFound` if there is no such file, `ConnectionRefused` if there is no listener, `PermissionDenied`. Retrying
    /// later may help in the first two cases.
    pub async fn connect(path: &str) -> io::Result<UnixStream> {
        Ok(UnixStream { socket: backend::current().connect_unix(path).await? })
    }

    /// Splits the stream into its two directions. Dropping the writing half ends the stream for the peer's reader.
    pub fn into_split(self) -> (OwnedReadHalf, OwnedWriteHalf) {
        self.socket.into_split()
    }
}

impl UnixListener {
    /// Listens at `path`, whose directory must exist. Only this user may connect. Replaces a stale socket file.
    ///
    /// # Errors
    /// `AddrInUse` if the socket has a listener, or if the file is not a socket; errors of the file system.
    pub async fn bind(path: &str) -> io::Result<UnixListener> {
        backend::current().bind_unix(path, SOCKET_MODE).await.map(UnixListener)
    }

    /// Waits for the next connection.
    ///
    /// # Errors
    /// A lack of resources: accept again after a while.
    pub async fn accept(&self) -> io::Result<UnixStream> {
        Ok(UnixStream { socket: self.0.accept().await? })
    }
}
