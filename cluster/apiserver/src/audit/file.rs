//! Appends to the log file. Each write reopens it, so other programs may move or truncate it.

use super::event::now;
use super::{AuditFile, backups};
use api::SignedDuration;
use rt::disk::Dir;
use rt::fs;
use std::io::{self, ErrorKind};
use tokio::sync::Notify;

/// Events can contain Secrets.
const MODE: u32 = 0o600;

impl AuditFile {
    /// Checks that the file is writable, and terminates a partial line left by a crash.
    pub(crate) async fn prepare(&self) -> io::Result<()> {
        let prepare = async {
            self.dir().await?;
            fs::append(&self.path, "", MODE).await?;
            match fs::read_at(&self.path, self.length().await?.saturating_sub(1), 1).await?[..] {
                [] | [b'\n'] => Ok(()),
                _ => fs::append(&self.path, "\n", MODE).await,
            }
        };
        // A full disk must not keep a server from starting. Its first event reports it.
        prepare.await.or_else(|error| if error.kind() == ErrorKind::StorageFull { Ok(()) } else { Err(error) })
    }

    /// Appends whole lines, or nothing. Notifies `rotated` if they begin a new file.
    pub(super) async fn append(&self, lines: Vec<u8>, rotated: &Notify) -> io::Result<()> {
        let mut length = self.length().await?;
        if length > 0 && length + lines.len() as u64 > self.max_bytes {
            self.rotate().await?;
            rotated.notify_one();
            length = 0;
        }
        let outcome = fs::append(&self.path, lines, MODE).await;
        if outcome.is_err() && self.length().await? > length {
            // A partial line would corrupt the next event too.
            self.dir().await?.open_file(self.name()).await?.set_len(length).await?;
        }
        outcome
    }

    async fn length(&self) -> io::Result<u64> {
        match fs::metadata(&self.path).await {
            Ok(metadata) => Ok(metadata.length),
            // Its directory may be gone as well.
            Err(error) if error.kind() == ErrorKind::NotFound => self.dir().await.map(|_| 0),
            Err(error) => Err(error),
        }
    }

    async fn rotate(&self) -> io::Result<()> {
        let (dir, mut time) = (self.dir().await?, now());
        let taken = dir.list().await?;
        loop {
            let backup = backups::name(self.name(), time);
            if !taken.iter().any(|name| name.starts_with(&backup)) {
                return dir.rename(self.name(), &backup).await;
            }
            time += SignedDuration::from_millis(1);
        }
    }

    pub(super) fn name(&self) -> &str {
        self.path.rsplit('/').next().unwrap_or_default()
    }

    /// Opens the file's directory, and creates it if it is missing.
    pub(super) async fn dir(&self) -> io::Result<Dir> {
        Dir::open(&self.path[..self.path.len() - self.name().len()]).await
    }
}
