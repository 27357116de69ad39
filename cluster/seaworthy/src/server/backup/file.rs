//! Snapshot files. A file gets its final name only after it was synced and read back.

use super::error::{BackupError, at};
use super::format::{CHUNK_BYTES, Decoder, FormatError, Header};
use crate::pki::join::JoinToken;
use crate::server::admin::LastSnapshot;
use bytes::Bytes;
use rt::disk::{Dir, DirLock, File};
use rt::fs::Kind;
use rt::task::BoxFuture;
use serde::Serialize;
use std::io::ErrorKind;
use store::Format;

/// Number of bytes between syncs. A larger backlog would delay the syncs of a store's log on the same disk.
const SYNC_BYTES: u64 = 4 << 20;

/// A snapshot that was read to its end without finding damage.
#[derive(Clone, Debug, Serialize)]
pub struct Verified {
    /// Absolute path of the file.
    pub file: String,
    /// Size of the file.
    pub bytes: u64,
    /// True if it was decrypted with its token, false if only its checksums were compared.
    pub authenticated: bool,
    #[serde(flatten)]
    pub header: Header,
}

impl From<&Verified> for LastSnapshot {
    fn from(Verified { file, bytes, header, .. }: &Verified) -> Self {
        Self { unix_seconds: header.unix_seconds, revision: header.revision, bytes: *bytes, file: file.clone() }
    }
}

/// Checks a whole file in constant memory: its checksums, and if tokens are given, also that one decrypts it.
///
/// # Errors
/// Fails if the file is not an intact snapshot that this version can restore, or none of the tokens decrypts it.
pub fn verify<'a>(path: &'a str, tokens: &'a [JoinToken]) -> BoxFuture<'a, Result<Verified, BackupError>> {
    Box::pin(read(path, tokens, drop))
}

/// Reads a file, which may be read-only, and passes each chunk of its payload to `take`.
pub(super) async fn read(
    path: &str,
    tokens: &[JoinToken],
    mut take: impl FnMut(Vec<u8>),
) -> Result<Verified, BackupError> {
    let invalid = |error| BackupError::Format { file: path.to_owned(), error };
    let (file, mut decoder, mut bytes) = (absolute(path)?, Decoder::new(tokens), 0);
    loop {
        let part = rt::fs::read_at(&file, bytes, CHUNK_BYTES).await.map_err(at(path))?;
        if part.is_empty() {
            let header = decoder.finish().map_err(invalid)?;
            Format::new(header.store_format).map_err(|_| invalid(FormatError::Unsupported))?;
            return Ok(Verified { file, bytes, authenticated: !tokens.is_empty(), header });
        }
        bytes += part.len() as u64;
        rt::task::compute(|| decoder.push(&part)).map_err(invalid)?.into_iter().for_each(&mut take);
    }
}

/// A snapshot file that is being written under a temporary name.
pub(super) struct NewFile {
    dir: Dir,
    name: String,
    temporary: String,
    file: File,
    written: u64,
    _lock: DirLock,
}

impl NewFile {
    /// Starts writing the file `name`. `stem` selects the temporary file, which an interrupted attempt may have left.
    pub(super) async fn create(dir: &str, name: &str, stem: &str) -> Result<Self, BackupError> {
        let io = at(dir);
        let dir = Dir::open(&absolute(dir)?).await.map_err(io)?;
        require_absent(&dir, name).await?;
        let temporary = format!(".{stem}.partial");
        let path = path_in(&dir, &temporary);
        if rt::fs::metadata(&path).await.is_ok_and(|found| found.kind != Kind::File) {
            return Err(BackupError::Refused(format!("{path} is not a regular file; remove it")));
        }
        let lock = dir.lock(&temporary).await.map_err(|error| match error.kind() {
            ErrorKind::WouldBlock => BackupError::Refused(format!("another process is writing {path}; wait for it")),
            _ => io(error),
        })?;
        let file = dir.open_file(&temporary).await.map_err(io)?;
        file.set_len(0).await.map_err(io)?;
        Ok(Self { dir, name: name.to_owned(), temporary, file, written: 0, _lock: lock })
    }

    pub(super) async fn append(&mut self, bytes: Bytes) -> Result<(), BackupError> {
        let (io, offset) = (at(self.dir.path()), self.written);
        self.written += bytes.len() as u64;
        self.file.write_at(offset, bytes).await.map_err(io)?;
        if offset / SYNC_BYTES != self.written / SYNC_BYTES {
            self.file.sync_data().await.map_err(io)?;
        }
        Ok(())
    }

    /// Verifies the file and renames it to its final name. Removes it if that fails, or if `writing` is an error.
    pub(super) async fn finish(
        self,
        writing: Result<(), BackupError>,
        tokens: &[JoinToken],
    ) -> Result<Verified, BackupError> {
        let result = match writing {
            Ok(()) => self.publish(tokens).await,
            Err(error) => Err(error),
        };
        if result.is_err() {
            // If this fails too, the next attempt reuses the file.
            let _ = self.dir.remove(&self.temporary).await;
        }
        result
    }

    async fn publish(&self, tokens: &[JoinToken]) -> Result<Verified, BackupError> {
        let (io, file) = (at(self.dir.path()), path_in(&self.dir, &self.name));
        self.file.sync_data().await.map_err(io)?;
        let verified = match verify(&path_in(&self.dir, &self.temporary), tokens).await {
            Err(BackupError::Format { error, .. }) if error != FormatError::Unsupported => {
                return Err(BackupError::Unverified(file));
            }
            verified => verified?,
        };
        require_absent(&self.dir, &self.name).await?;
        self.dir.rename(&self.temporary, &self.name).await.map_err(io)?;
        self.dir.sync().await.map_err(io)?;
        Ok(Verified { file, ..verified })
    }
}

async fn require_absent(dir: &Dir, name: &str) -> Result<(), BackupError> {
    let path = path_in(dir, name);
    match rt::fs::metadata(&path).await {
        Ok(_) => Err(BackupError::Refused(format!("{path} already exists; name a new file"))),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        Err(error) => Err(at(&path)(error)),
    }
}

/// Returns the sorted names in a directory, or none if it does not exist. Unlike [`Dir::open`], this creates nothing.
pub(super) async fn names_in(dir: &str) -> Result<Vec<String>, BackupError> {
    match rt::fs::read_dir(&absolute(dir)?).await {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        entries => Ok(entries.map_err(at(dir))?.into_iter().map(|entry| entry.name).collect()),
    }
}

pub(super) fn path_in(dir: &Dir, name: &str) -> String {
    format!("{}/{name}", dir.path().trim_end_matches('/'))
}

/// Makes a path absolute, as [`rt::fs`] requires.
pub(super) fn absolute(path: &str) -> Result<String, BackupError> {
    rt::process::absolute(path).map_err(at(path))
}
