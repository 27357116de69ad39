//! A small state that outlives the process: one file that is replaced as a whole, and is on disk when
//! [`StateFile::write`] returns.
//!
//! ```text
//! write: NAME.tmp ──write, sync──▶ rename to NAME ──sync of the directory──▶ durable
//! first line: "seaworthy-state 1 <crc32c>", then the content
//! ```
//!
//! **Invariant:** after a power loss, the content is that of the last write that returned, or of the one in progress
//! (`an_intent_is_durable_before_a_container_starts`).

use mark::sometimes;
use rt::disk::Dir;
use rt::task::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::io::{self, ErrorKind};
use std::sync::Mutex;

/// Beginning of the first line, which identifies the owner of the file and its format.
const HEADER: &str = "seaworthy-state 1 ";
/// Read limit. A node has 110 pods with a few kilobytes of records each, so a larger file is something else.
const MAX_BYTES: usize = 64 * 1024 * 1024;

/// A file that holds a state. One task at a time writes it.
pub struct StateFile {
    dir: Dir,
    name: String,
}

/// The result of opening a state file.
#[derive(Debug, PartialEq, Eq)]
pub enum Found {
    /// There was no file: a new machine, or a new disk.
    Nothing,
    /// The content of the last write.
    Content(Vec<u8>),
    /// The content of the file is not what was written.
    Damaged,
}

impl StateFile {
    /// Opens the file `name` in the directory at `path`, and reads its content.
    ///
    /// # Errors
    /// Any error of the disk. A damaged file is no error here: the caller knows what its loss means.
    pub fn open<'a>(path: &'a str, name: &'a str) -> BoxFuture<'a, io::Result<(StateFile, Found)>> {
        Box::pin(async move {
            let dir = Dir::open(path).await?;
            let found = match dir.open_file(name).await {
                Ok(file) => {
                    let bytes = file.read_at(0, MAX_BYTES).await?;
                    match content(&bytes) {
                        Some(content) => Found::Content(content.to_vec()),
                        None => {
                            sometimes!("state file of the node agent damaged");
                            Found::Damaged
                        }
                    }
                }
                Err(error) if error.kind() == ErrorKind::NotFound => Found::Nothing,
                Err(error) => return Err(error),
            };
            Ok((StateFile { dir, name: name.to_owned() }, found))
        })
    }

    /// Replaces the content. Returns once the new content is on disk.
    ///
    /// # Errors
    /// Any error of the disk. The file then holds the old content or the new one, and the write may be tried again.
    pub fn write<'a>(&'a self, content: &'a [u8]) -> BoxFuture<'a, io::Result<()>> {
        Box::pin(async move {
            let mut bytes = format!("{HEADER}{:08x}\n", crc32c::crc32c(content)).into_bytes();
            bytes.extend_from_slice(content);
            self.dir.replace(&self.name, &format!("{}.tmp", self.name), bytes).await
        })
    }
}

/// A state file that many tasks save. Saves that arrive during a write are batched into the next write.
pub struct Saver {
    /// The file, and the version of the state in it.
    file: tokio::sync::Mutex<(StateFile, u64)>,
}

impl Saver {
    /// Returns a saver for a file that holds version 0 of the state.
    pub fn new(file: StateFile) -> Saver {
        Saver { file: tokio::sync::Mutex::new((file, 0)) }
    }

    /// Waits until version `wanted` of the state, or a later one, is on disk. `encode` returns the current version and
    /// its content.
    ///
    /// # Errors
    /// Any error of the disk. The state may be on disk or not.
    pub async fn save(&self, wanted: u64, encode: impl FnOnce() -> (u64, Vec<u8>)) -> io::Result<()> {
        let mut file = self.file.lock().await;
        if file.1 >= wanted {
            return Ok(());
        }
        let (version, content) = encode();
        file.0.write(&content).await?;
        file.1 = version;
        Ok(())
    }
}

/// A value in memory that is saved to a state file as JSON.
pub(crate) struct Persisted<T> {
    saver: Saver,
    /// The value, and a counter that increases with each change.
    value: Mutex<(T, u64)>,
}

impl<T: Default + Serialize + DeserializeOwned> Persisted<T> {
    /// Reads the value. Ignores a damaged one, as if the disk were new.
    ///
    /// # Errors
    /// Any error of the disk.
    pub async fn open(path: &str, name: &str) -> io::Result<Self> {
        let (file, found) = StateFile::open(path, name).await?;
        let value = match found {
            Found::Content(content) => serde_json::from_slice(&content).unwrap_or_default(),
            Found::Nothing | Found::Damaged => T::default(),
        };
        Ok(Persisted { saver: Saver::new(file), value: Mutex::new((value, 0)) })
    }

    /// Reads the value in memory.
    pub fn read<R>(&self, read: impl FnOnce(&T) -> R) -> R {
        read(&rt::lock(&self.value).0)
    }

    /// Changes the value in memory.
    pub fn change<R>(&self, change: impl FnOnce(&mut T) -> R) -> R {
        let mut value = rt::lock(&self.value);
        value.1 += 1;
        change(&mut value.0)
    }

    /// Waits until the value is on disk as it is now.
    ///
    /// # Errors
    /// Any error of the disk. The value may be on disk or not.
    pub async fn save(&self) -> io::Result<()> {
        let wanted = rt::lock(&self.value).1;
        let encode = || {
            let value = rt::lock(&self.value);
            (value.1, serde_json::to_vec(&value.0).expect("text keys and plain values have a form in JSON"))
        };
        self.saver.save(wanted, encode).await
    }
}

/// Returns the content after the first line, if the checksum in that line matches it.
fn content(bytes: &[u8]) -> Option<&[u8]> {
    let end = bytes.iter().position(|byte| *byte == b'\n')?;
    let line = std::str::from_utf8(&bytes[..end]).ok()?;
    let sum = u32::from_str_radix(line.strip_prefix(HEADER)?, 16).ok()?;
    let content = &bytes[end + 1..];
    (crc32c::crc32c(content) == sum).then_some(content)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_must_match_its_checksum() {
        let good = format!("{HEADER}{:08x}\nabc", crc32c::crc32c(b"abc"));
        assert_eq!(content(good.as_bytes()), Some(b"abc".as_slice()));
        assert_eq!(content(good.replace("abc", "abd").as_bytes()), None);
        assert_eq!(content(b""), None);
        assert_eq!(content(b"something else\n"), None);
    }
}
