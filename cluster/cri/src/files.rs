//! Reads the end or a part of files that containers write, and writes files for the runtime.

use kubelet::runtime::LogPart;
use rt::fs;
use std::io;

/// Number of attempts to read a log without a rotation in between. A rotation takes a while, so more should not be
/// needed.
const ATTEMPTS: usize = 3;
/// Additions to containerd's configuration may hold passwords.
const MODE: u32 = 0o600;
const DIR_MODE: u32 = 0o755;

/// Reads the end of a file.
pub(crate) async fn tail(path: &str, limit: usize) -> io::Result<Vec<u8>> {
    let length = fs::metadata(path).await?.length;
    fs::read_at(path, length.saturating_sub(limit as u64), limit).await
}

/// Reads a part of a log. The inode number serves as the generation, because rotation creates a new file.
pub(crate) async fn log_part(path: &str, from: u64, limit: usize) -> io::Result<LogPart> {
    for _ in 0..ATTEMPTS {
        let before = fs::metadata(path).await?;
        let bytes = fs::read_at(path, from, limit).await?;
        let after = fs::metadata(path).await?;
        if before.inode == after.inode {
            let size = after.length.max(from + bytes.len() as u64);
            return Ok(LogPart { bytes: bytes.into(), size, generation: after.inode });
        }
    }
    Err(io::Error::other("the log was rotated too often while it was being read"))
}

/// Replaces a file atomically. Creates the file and its folder if necessary.
pub(crate) async fn replace(dir: &str, name: &str, text: &str) -> io::Result<()> {
    fs::create_dir_all(dir, DIR_MODE).await?;
    let unfinished = format!("{dir}/.{name}.tmp");
    fs::write(&unfinished, text.to_owned(), MODE).await?;
    fs::rename(&unfinished, &format!("{dir}/{name}")).await
}
