//! Counts of the JSON that a thread has parsed and encoded. Unlike times, they are the same on every machine.

use std::cell::Cell;

/// Numbers of documents, and their sizes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Tally {
    pub parses: u64,
    pub parsed_bytes: u64,
    pub encodings: u64,
    pub encoded_bytes: u64,
}

thread_local! {
    static TALLY: Cell<Tally> = const {
        Cell::new(Tally { parses: 0, parsed_bytes: 0, encodings: 0, encoded_bytes: 0 })
    };
}

/// Returns the counts since this thread began.
pub fn of_this_thread() -> Tally {
    TALLY.get()
}

/// Counts a pass of a parser over a document.
pub fn parsed(json: &[u8]) {
    TALLY.with(|tally| {
        tally.update(|it| Tally { parses: it.parses + 1, parsed_bytes: it.parsed_bytes + json.len() as u64, ..it });
    });
}

/// Counts a document that was encoded.
pub(crate) fn encoded(json: &[u8]) {
    let bytes = json.len() as u64;
    TALLY.with(|tally| {
        tally.update(|it| Tally { encodings: it.encodings + 1, encoded_bytes: it.encoded_bytes + bytes, ..it })
    });
}
