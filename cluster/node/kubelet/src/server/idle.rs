//! A connection that tracks when it was last used.

use rt::time::{Instant, sleep};
use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The time when a connection was last used.
#[derive(Clone)]
pub(super) struct Activity(Arc<Mutex<Instant>>);

impl Activity {
    fn touch(&self) {
        *rt::lock(&self.0) = Instant::now();
    }

    /// Waits until the connection has been idle for this long.
    pub(super) async fn idle_for(&self, limit: Duration) {
        loop {
            let idle = rt::lock(&self.0).elapsed();
            if idle >= limit {
                return;
            }
            sleep(limit - idle).await;
        }
    }
}

/// A connection that updates its [`Activity`].
pub(super) struct Watched<T> {
    io: T,
    activity: Activity,
}

impl<T> Watched<T> {
    pub(super) fn new(io: T) -> (Self, Activity) {
        let activity = Activity(Arc::new(Mutex::new(Instant::now())));
        (Self { io, activity: activity.clone() }, activity)
    }
}

impl<T: AsyncRead + Unpin> AsyncRead for Watched<T> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let done = Pin::new(&mut this.io).poll_read(cx, buffer);
        if done.is_ready() {
            this.activity.touch();
        }
        done
    }
}

impl<T: AsyncWrite + Unpin> AsyncWrite for Watched<T> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let done = Pin::new(&mut this.io).poll_write(cx, bytes);
        if done.is_ready() {
            this.activity.touch();
        }
        done
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().io).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().io).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    #[test]
    fn reads_and_writes_count_as_activity() {
        simulator::block_on(async {
            let (near, mut far) = tokio::io::duplex(8);
            let (mut io, activity) = Watched::new(near);
            let last = || *activity.0.lock().unwrap();
            let opened = last();
            rt::time::sleep(Duration::from_secs(1)).await;
            far.write_u8(1).await.unwrap();
            assert_eq!(last(), opened);
            io.read_u8().await.unwrap();
            let read = last();
            rt::time::sleep(Duration::from_secs(1)).await;
            io.write_u8(2).await.unwrap();
            assert!(opened < read && read < last());
            activity.idle_for(Duration::ZERO).await;
        });
    }
}
