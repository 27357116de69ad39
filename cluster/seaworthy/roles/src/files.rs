//! Small persistent files, such as a token, an authority or a kubeconfig. Each is replaced atomically.
//!
//! Like all files that `rt` writes, only their owner can read them (mode 0600).

use rt::disk::Dir;
use std::io::{self, ErrorKind};

/// Maximum file size. The largest of these files is a kubeconfig, with a few kilobytes.
const MAX_BYTES: usize = 1 << 20;

/// Reads the text of a file; returns `None` if there is none.
///
/// # Errors
/// Returns I/O errors, and `InvalidData` if the file is not UTF-8.
pub async fn read(dir: &Dir, name: &str) -> io::Result<Option<String>> {
    let file = match dir.open_file(name).await {
        Ok(file) => file,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    let bytes = file.read_at(0, MAX_BYTES).await?;
    let text = String::from_utf8(bytes).map_err(|_| io::Error::new(ErrorKind::InvalidData, "it is not valid UTF-8"))?;
    Ok(Some(text))
}

/// Reads a file whose directory need not exist and is not created; returns `None` if there is none.
///
/// # Errors
/// Returns I/O errors.
pub async fn peek(path: &str) -> io::Result<Option<Vec<u8>>> {
    match rt::fs::read(&rt::process::absolute(path)?, MAX_BYTES).await {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(None),
        read => read.map(Some),
    }
}

/// Replaces or creates a file atomically. The new text is durable when this returns. An unchanged file is not written,
/// so that a process can start on a full disk.
///
/// # Errors
/// Returns I/O errors.
pub async fn replace(dir: &Dir, name: &str, text: &str) -> io::Result<()> {
    if read(dir, name).await.is_ok_and(|old| old.as_deref() == Some(text)) {
        // The process that renamed it may have exited before its sync.
        return dir.sync().await;
    }
    dir.replace(name, &format!(".{name}.tmp"), text.to_owned()).await
}

/// Returns whether `found` could be `whole` after a crash or a truncated copy: a prefix, white space or zeros.
pub fn is_remnant(found: &str, whole: &str) -> bool {
    whole.starts_with(found.trim_end_matches(|letter: char| letter == '\0' || letter.is_whitespace()))
}

/// Splits a path into its directory and its file name.
pub fn split(path: &str) -> (&str, &str) {
    match path.rsplit_once('/') {
        Some(("", name)) => ("/", name),
        Some((dir, name)) => (dir, name),
        None => (".", path),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_has_a_directory_and_a_name() {
        assert_eq!(split("/a/b/c"), ("/a/b", "c"));
        assert_eq!(split("/c"), ("/", "c"));
        assert_eq!(split("c"), (".", "c"));
    }
}
