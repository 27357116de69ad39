//! The log of a hollow container: a few lines about itself, in memory.
//!
//! **Limit:** a log is lost with its container, and with the process that runs the container.

use api::Timestamp;
use bytes::Bytes;
use kubelet::runtime::LogPart;

/// Size limit. A hollow container logs one line when it starts and one when it exits, so only one that is adopted
/// repeatedly reaches it.
const MAX_BYTES: usize = 16 * 1024;

/// Log lines in the CRI's format.
#[derive(Default)]
pub(crate) struct Log {
    bytes: Vec<u8>,
    generation: u64,
}

impl Log {
    pub(crate) fn write_log(&mut self, at: Timestamp, text: &str) {
        if self.bytes.len() > MAX_BYTES {
            self.bytes.clear();
            self.generation += 1;
        }
        self.bytes.extend_from_slice(format!("{at:.9} stdout F {text}\n").as_bytes());
    }

    pub(crate) fn read(&self, from: u64, limit: usize) -> LogPart {
        let size = self.bytes.len();
        let from = usize::try_from(from).unwrap_or(size).min(size);
        let to = size.min(from.saturating_add(limit));
        let bytes = Bytes::copy_from_slice(&self.bytes[from..to]);
        LogPart { bytes, size: size as u64, generation: self.generation }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_is_read_in_parts_and_restarts_when_it_is_full() {
        let mut log = Log::default();
        log.write_log(Timestamp::UNIX_EPOCH, "a");
        let line = b"1970-01-01T00:00:00.000000000Z stdout F a\n";
        assert_eq!(log.read(0, 99).bytes, line.as_slice());
        assert_eq!(log.read(41, 99).bytes, b"\n".as_slice());
        assert_eq!(log.read(99, 99), LogPart { bytes: Bytes::new(), size: 42, generation: 0 });
        log.write_log(Timestamp::UNIX_EPOCH, &"x".repeat(MAX_BYTES));
        log.write_log(Timestamp::UNIX_EPOCH, "a");
        assert_eq!(log.read(0, 99), LogPart { bytes: Bytes::from_static(line), size: 42, generation: 1 });
    }
}
