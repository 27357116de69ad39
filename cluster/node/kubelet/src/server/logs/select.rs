//! Turns log lines in the CRI's format into the bytes that a client wants.
//!
//! ```text
//! 2016-10-06T00:17:09.669794202Z stdout P The first half,     ─▶ The first half, and the second.
//! 2016-10-06T00:17:09.669794203Z stdout F  and the second.
//! └─────────────── head ───────────────┘
//! ```
//!
//! Text passes through as it comes, so that no line is ever in memory as a whole. It need not be UTF-8.

use super::options::{Options, Stream};
use api::Timestamp;

/// Size limit of a head: more than the longest time, stream and tags take. Lines without a head in these bytes are not
/// in the CRI's format.
pub(super) const MAX_HEAD_BYTES: usize = 128;

/// The part of a line before its text.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Head<'a> {
    time: &'a str,
    at: Timestamp,
    stream: Stream,
    /// True if the text continues in the next line.
    pub(super) is_partial: bool,
}

impl<'a> Head<'a> {
    /// Parses the head of a line. Also returns the head's length. Returns `None` if the line has none.
    pub(super) fn parse(line: &'a [u8]) -> Option<(Self, usize)> {
        let line = &line[..line.len().min(MAX_HEAD_BYTES)];
        let end = line.iter().enumerate().filter(|(_, byte)| **byte == b' ').nth(2)?.0;
        let mut words = std::str::from_utf8(&line[..end]).ok()?.split(' ');
        let (time, stream, tags) = (words.next()?, words.next()?, words.next()?);
        let stream = match stream {
            "stdout" => Stream::Stdout,
            "stderr" => Stream::Stderr,
            _ => return None,
        };
        let is_partial = tags.split(':').next() == Some("P");
        Some((Self { time, at: time.parse().ok()?, stream, is_partial }, end + 1))
    }
}

/// The part of a line that the next bytes belong to.
#[derive(Debug)]
enum Place {
    Head(Vec<u8>),
    Text {
        is_wanted: bool,
        is_partial: bool,
    },
    /// A line that is not in the CRI's format, which is skipped.
    Unknown,
}

/// A filter for the bytes of a log that a client wants.
#[derive(Debug)]
pub(super) struct Select {
    timestamps: bool,
    since: Option<Timestamp>,
    stream: Option<Stream>,
    /// Number of bytes that may still be sent to the client.
    left: u64,
    place: Place,
    /// True if the client's text is at the beginning of a line.
    at_line_start: bool,
}

impl Select {
    pub(super) fn new(options: &Options) -> Self {
        Self {
            timestamps: options.timestamps,
            since: options.since,
            stream: options.stream,
            left: options.limit_bytes.unwrap_or(u64::MAX),
            place: Place::Head(Vec::new()),
            at_line_start: true,
        }
    }

    /// Returns whether the client has all the bytes that it wanted.
    pub(super) fn is_full(&self) -> bool {
        self.left == 0
    }

    /// Forgets the current line: the next bytes begin a new one.
    pub(super) fn restart(&mut self) {
        self.place = Place::Head(Vec::new());
    }

    /// Takes the next bytes of the log and returns those for the client.
    pub(super) fn take(&mut self, mut bytes: &[u8]) -> Vec<u8> {
        let mut out = Vec::new();
        while !bytes.is_empty() && !self.is_full() {
            let line_end = bytes.iter().position(|byte| *byte == b'\n');
            let used = match &mut self.place {
                Place::Head(head) => {
                    let before = head.len();
                    let room = (MAX_HEAD_BYTES - before).min(line_end.unwrap_or(bytes.len()));
                    head.extend_from_slice(&bytes[..room]);
                    let is_whole = line_end == Some(room) || head.len() == MAX_HEAD_BYTES;
                    let head = std::mem::take(head);
                    match Head::parse(&head) {
                        Some((parsed, length)) => {
                            self.begin(&parsed, &mut out);
                            length - before
                        }
                        None if is_whole => {
                            self.place = Place::Unknown;
                            room
                        }
                        None => {
                            self.place = Place::Head(head);
                            room
                        }
                    }
                }
                Place::Text { is_wanted, is_partial } => {
                    let (is_wanted, is_partial) = (*is_wanted, *is_partial);
                    let text = &bytes[..line_end.unwrap_or(bytes.len())];
                    if is_wanted {
                        self.put(text, &mut out);
                        if line_end.is_some() && !is_partial {
                            self.put(b"\n", &mut out);
                            self.at_line_start = true;
                        }
                    }
                    if line_end.is_some() {
                        self.restart();
                    }
                    text.len() + usize::from(line_end.is_some())
                }
                Place::Unknown => {
                    if line_end.is_some() {
                        self.restart();
                    }
                    line_end.map_or(bytes.len(), |end| end + 1)
                }
            };
            bytes = &bytes[used..];
        }
        out
    }

    /// Begins a line's text.
    fn begin(&mut self, head: &Head<'_>, out: &mut Vec<u8>) {
        let is_wanted =
            self.since.is_none_or(|since| head.at >= since) && self.stream.is_none_or(|stream| stream == head.stream);
        self.place = Place::Text { is_wanted, is_partial: head.is_partial };
        if is_wanted && self.at_line_start {
            if self.timestamps {
                self.put(format!("{} ", with_nanoseconds(head.time)).as_bytes(), out);
            }
            self.at_line_start = false;
        }
    }

    fn put(&mut self, bytes: &[u8], out: &mut Vec<u8>) {
        let room = usize::try_from(self.left).unwrap_or(usize::MAX).min(bytes.len());
        out.extend_from_slice(&bytes[..room]);
        self.left -= room as u64;
    }
}

/// Returns a time with nine decimals, so that lines stay aligned: runtimes shorten them.
fn with_nanoseconds(time: &str) -> String {
    let seconds = time.find(['.', 'Z', '+']).or_else(|| time.rfind('-')).unwrap_or(time.len());
    let rest = time[seconds..].strip_prefix('.').unwrap_or(&time[seconds..]);
    let zone = rest.find(|c: char| !c.is_ascii_digit()).unwrap_or(rest.len());
    let (decimals, zone) = if time[seconds..].starts_with('.') { rest.split_at(zone) } else { ("", rest) };
    format!("{}.{decimals:0<9}{zone}", &time[..seconds])
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::{Expect, expect};

    const LOG: &str = "2016-10-06T00:17:09.1Z stdout F one\n\
        2016-10-06T00:17:10Z stderr P two \n\
        nonsense\n\
        2016-10-06T00:17:10.000000001Z stderr F halves\n\
        2016-10-06T02:17:11.123456789+02:00 stdout F:x \n\
        2016-10-06T00:17:12Z stdout F no end";

    /// Checks the selected text for every way of splitting the log into chunks.
    fn check(options: &Options, expected: Expect) {
        for length in [1, 7, 64, LOG.len()] {
            let mut select = Select::new(options);
            let selected: Vec<u8> = LOG.as_bytes().chunks(length).flat_map(|part| select.take(part)).collect();
            expected.assert_eq(&String::from_utf8(selected).unwrap());
        }
    }

    #[test]
    fn halves_of_lines_are_joined_and_unknown_lines_skipped() {
        check(
            &Options::default(),
            expect![[r"
            one
            two halves

            no end"]],
        );
    }

    #[test]
    fn lines_begin_with_a_timestamp_if_requested() {
        check(
            &Options { timestamps: true, ..Options::default() },
            expect![[r"
            2016-10-06T00:17:09.100000000Z one
            2016-10-06T00:17:10.000000000Z two halves
            2016-10-06T02:17:11.123456789+02:00 
            2016-10-06T00:17:12.000000000Z no end"]],
        );
    }

    #[test]
    fn only_the_requested_lines_are_selected() {
        let since = Some("2016-10-06T00:17:11Z".parse().unwrap());
        check(
            &Options { since, ..Options::default() },
            expect![[r"

            no end"]],
        );
        check(
            &Options { stream: Some(Stream::Stderr), ..Options::default() },
            expect![[r"
            two halves
        "]],
        );
        check(
            &Options { limit_bytes: Some(6), ..Options::default() },
            expect![[r"
            one
            tw"]],
        );
    }

    #[test]
    fn text_need_not_be_utf_8() {
        let mut select = Select::new(&Options::default());
        assert_eq!(select.take(b"2016-10-06T00:17:12Z stdout F \xff\xfe\n"), b"\xff\xfe\n");
    }
}
