//! Reads and writes the runtime's own files.

use rt::fs;
use std::io;

/// Additions to containerd's configuration may hold passwords.
const MODE: u32 = 0o600;
const DIR_MODE: u32 = 0o755;

/// Reads the end of a file.
pub(crate) async fn tail(path: &str, limit: usize) -> io::Result<Vec<u8>> {
    let length = fs::metadata(path).await?.length;
    fs::read_at(path, length.saturating_sub(limit as u64), limit).await
}

/// Replaces a file atomically. Creates the file and its directory if necessary.
pub(crate) async fn replace(dir: &str, name: &str, text: &str) -> io::Result<()> {
    fs::create_dir_all(dir, DIR_MODE).await?;
    let unfinished = format!("{dir}/.{name}.tmp");
    fs::write(&unfinished, text.to_owned(), MODE).await?;
    fs::rename(&unfinished, &format!("{dir}/{name}")).await
}
