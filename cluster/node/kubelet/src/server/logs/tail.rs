//! Finds the beginning of a log's last lines, starting from its end.

use super::select::{Head, MAX_HEAD_BYTES};

/// The search for the beginning of a log's last lines. It takes the log in parts, from its end to its beginning. The
/// halves of a split line count as one, so heads have to be parsed; Kubernetes counts each half.
#[derive(Debug)]
pub(super) struct Tail {
    wanted: u64,
    found: u64,
    /// The first known bytes of the line whose beginning is not known yet.
    head: Vec<u8>,
    /// Position of the earliest line that was scanned.
    start: u64,
    /// True until a line was scanned.
    is_last: bool,
}

impl Tail {
    /// Returns the search in a log that is `size` bytes long now.
    pub(super) fn new(wanted: u64, size: u64) -> Self {
        Self { wanted, found: 0, head: Vec::new(), start: size, is_last: true }
    }

    /// Takes the part before the previous one; it begins at `from`. Returns the position of the last lines, once known.
    pub(super) fn take(&mut self, from: u64, part: &[u8]) -> Option<u64> {
        if self.wanted == 0 {
            return Some(self.start);
        }
        let mut end = part.len();
        while let Some(newline) = part[..end].iter().rposition(|byte| *byte == b'\n') {
            self.prepend(&part[newline + 1..end]);
            if self.line(from + newline as u64 + 1) {
                return Some(self.start);
            }
            // The line before begins somewhere before its own end.
            end = newline;
        }
        self.prepend(&part[..end]);
        if from > 0 {
            return None;
        }
        Some(if self.line(0) { self.start } else { 0 })
    }

    fn prepend(&mut self, bytes: &[u8]) {
        let mut head = bytes[..bytes.len().min(MAX_HEAD_BYTES)].to_vec();
        head.extend_from_slice(&self.head[..self.head.len().min(MAX_HEAD_BYTES - head.len())]);
        self.head = head;
    }

    /// Scans the line that begins at `start`. Returns whether there are enough lines after it.
    fn line(&mut self, start: u64) -> bool {
        let line = std::mem::take(&mut self.head);
        if let Some((head, _)) = Head::parse(&line) {
            // The log's last line counts even if it is partial, because its last half may not be written yet.
            if !head.is_partial || self.is_last {
                if self.found == self.wanted {
                    return true;
                }
                self.found += 1;
            }
            self.is_last = false;
        }
        self.start = start;
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOG: &str = "1970-01-01T00:00:00Z stdout F one\n1970-01-01T00:00:00Z stdout P two \nnonsense\n\
        1970-01-01T00:00:00Z stdout F halves\n1970-01-01T00:00:00Z stdout F three\n";

    /// Checks the last lines for every way of splitting the log into chunks.
    fn check(log: &str, wanted: u64, expected: &str) {
        for length in [1, 5, 40, 1000] {
            let mut tail = Tail::new(wanted, log.len() as u64);
            let mut end = log.len();
            let start = loop {
                let from = end.saturating_sub(length);
                if let Some(start) = tail.take(from as u64, &log.as_bytes()[from..end]) {
                    break start;
                }
                end = from;
            };
            let texts: Vec<&str> = log[usize::try_from(start).unwrap()..]
                .lines()
                .map(|line| line.rsplit("Z stdout ").next().unwrap())
                .collect();
            assert_eq!(texts.join("|"), expected, "{wanted} lines, {length} bytes at once");
        }
    }

    #[test]
    fn halves_of_a_line_count_as_one() {
        check(LOG, 0, "");
        check(LOG, 1, "F three");
        check(LOG, 2, "P two |nonsense|F halves|F three");
        check(LOG, 3, "F one|P two |nonsense|F halves|F three");
        check(LOG, 9, "F one|P two |nonsense|F halves|F three");
    }

    #[test]
    fn an_incomplete_last_line_counts() {
        check(&LOG[..LOG.len() - 1], 1, "F three");
        check(&LOG[..LOG.find("nonsense").unwrap()], 1, "P two ");
        check("", 1, "");
    }
}
