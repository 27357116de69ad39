//! Compresses a file or a response, chunk by chunk, into the format that `gunzip` reads.

use zlib_rs::{Deflate, DeflateFlush, Status};

/// The largest window, plus 16 to have a gzip header and checksum around the data.
const WINDOW_BITS: u8 = 15 + 16;
/// Compressed bytes to produce at once.
const CHUNK_BYTES: usize = 64 * 1024;

/// A compressor for one gzip file.
pub struct Gzip(Deflate);

impl Gzip {
    /// Creates a compressor. `level` is from 1, the fastest, to 9, the smallest.
    pub fn new(level: i32) -> Self {
        Gzip(Deflate::new(level, true, WINDOW_BITS))
    }

    /// Compresses the next chunk and returns the output that is finished. With `last`, the file is complete.
    ///
    /// # Errors
    /// The compressor's message, if a chunk follows the last one.
    pub fn push(&mut self, mut chunk: &[u8], last: bool) -> Result<Vec<u8>, String> {
        let flush = if last { DeflateFlush::Finish } else { DeflateFlush::NoFlush };
        let mut finished = Vec::new();
        loop {
            let mut output = vec![0; CHUNK_BYTES];
            let before = (self.0.total_in(), self.0.total_out());
            let status = self.0.compress(chunk, &mut output, flush).map_err(|error| error.as_str().to_owned())?;
            let taken = usize::try_from(self.0.total_in() - before.0).unwrap_or(usize::MAX);
            let made = usize::try_from(self.0.total_out() - before.1).unwrap_or(usize::MAX);
            chunk = chunk.get(taken..).unwrap_or_default();
            output.truncate(made);
            finished.append(&mut output);
            let is_done = if last { status == Status::StreamEnd } else { chunk.is_empty() && made < CHUNK_BYTES };
            if is_done {
                return Ok(finished);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use zlib_rs::{Inflate, InflateFlush};

    #[test]
    fn a_file_compressed_in_chunks_round_trips() {
        let text: Vec<u8> = (0..300_000_u32).flat_map(|n| n.wrapping_mul(2_654_435_761).to_le_bytes()).collect();
        let mut gzip = Gzip::new(6);
        let pieces = text.chunks(100_000);
        let last = pieces.len() - 1;
        let file: Vec<u8> = pieces.enumerate().flat_map(|(at, it)| gzip.push(it, at == last).unwrap()).collect();
        assert_eq!(file[..2], [0x1f, 0x8b]);
        let mut read = vec![0; text.len() + 1];
        let mut inflate = Inflate::new(true, WINDOW_BITS);
        let status = inflate.decompress(&file, &mut read, InflateFlush::Finish).unwrap();
        assert_eq!((status, inflate.total_out()), (Status::StreamEnd, text.len() as u64));
        read.truncate(text.len());
        assert!(read == text);
        assert_eq!(Gzip::new(1).push(&[], true).unwrap().len(), 20);
    }
}
