//! Tells a bad sector, which is damage to one file, from a disk that fails as a whole and may come back.

use crate::data_dir::VERSION;
use rt::disk::{Dir, File};
use std::io;

/// The errors of a read that the medium or a file system's checksum causes: `EIO`, `EBADMSG` and `EUCLEAN`.
const MEDIA_ERRORS: [i32; 3] = [5, 74, 117];
/// Number of times that a read must fail while another file is readable. If reads fail at random, at most a quarter of
/// the rounds look like that.
const ROUNDS: usize = 8;

/// The reason why a read has failed.
pub(crate) enum ReadError {
    /// The bytes are lost. The text continues the name of the file in a message.
    BadSector(String),
    Io(io::Error),
}

/// Reads from a file in a member's directory, and repeats a read that fails.
pub(crate) async fn read(dir: &Dir, file: &File, offset: u64, len: usize) -> Result<Vec<u8>, ReadError> {
    let mut rounds = 0;
    loop {
        let error = match file.read_at(offset, len).await {
            Ok(bytes) => return Ok(bytes),
            Err(error) => error,
        };
        let is_of_medium = error.raw_os_error().is_some_and(|number| MEDIA_ERRORS.contains(&number));
        if !is_of_medium || !reads_another_file(dir).await {
            return Err(ReadError::Io(error));
        }
        rounds += 1;
        if rounds == ROUNDS {
            return Err(ReadError::BadSector(format!("a part of it cannot be read: {error}")));
        }
    }
}

async fn reads_another_file(dir: &Dir) -> bool {
    async { dir.open_file(VERSION).await?.read_at(0, 1).await }.await.is_ok()
}
