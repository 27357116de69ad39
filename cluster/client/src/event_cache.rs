//! Cache of recent watch events, which are decoded once for all informers of the process.
//!
//! Many informers receive exactly the same line: those of several roles in one process, and those of many nodes in a
//! trial or under `seaworthy up`. Equal lines give equal events, so an informer that reads a recently decoded line
//! shares the same object. The number and size of cached lines are bounded.
//!
//! **Invariant:** the returned event always matches its line, regardless of earlier lines
//! (`only_equal_lines_share_an_object`).

use crate::codec::Codec;
use crate::error::Error;
use crate::held::Erased;
use crate::watch;
use crate::wire::WatchEvent;
use bytes::Bytes;
use rt::lock;
use std::sync::{Arc, Mutex, MutexGuard};

/// Maximum number of cached lines: enough, in a large cluster, for the second or so in which all informers read the
/// same events.
const SLOTS: usize = 512;

/// Longest line that is cached. An EndpointSlice with a hundred endpoints, which every node reads, takes half of it.
/// Longer lines are rare, and not worth the memory.
const MAX_LINE_BYTES: usize = 64 << 10;

/// A line and its decoded event.
struct Entry {
    codec: Arc<Codec>,
    line: Bytes,
    event: WatchEvent<Erased>,
}

/// Cached lines. The hash of a line determines its slot, and a new line replaces the previous one.
static RECENT: Mutex<Vec<Option<Entry>>> = Mutex::new(Vec::new());

/// Decodes a line of a watch, or returns the cached event.
///
/// # Errors
/// Those of [`watch::decode`].
pub(crate) fn decode(codec: &Arc<Codec>, line: &Bytes) -> Result<WatchEvent<Erased>, Error> {
    if line.len() > MAX_LINE_BYTES {
        return watch::decode(codec, line);
    }
    let place = usize::try_from(crc32c::crc32c(line)).unwrap_or(0) % SLOTS;
    if let Some(Some(entry)) = recent().get(place)
        && Arc::ptr_eq(&entry.codec, codec)
        && entry.line == line
    {
        return Ok(entry.event.clone());
    }
    let event = watch::decode(codec, line)?;
    // An object that cannot be parsed counts as deleted, which has to be logged each time.
    if matches!(event, WatchEvent::Added(_) | WatchEvent::Modified(_)) {
        let mut recent = recent();
        recent.resize_with(SLOTS, || None);
        // Copied, because the line may be part of a much larger buffer.
        let line = Bytes::copy_from_slice(line);
        let replaced = recent[place].replace(Entry { codec: Arc::clone(codec), line, event: event.clone() });
        drop(recent);
        drop(replaced);
    }
    Ok(event)
}

fn recent() -> MutexGuard<'static, Vec<Option<Entry>>> {
    lock(&RECENT)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec;
    use crate::held::typed;
    use api::core::v1::{ConfigMap, Secret};

    fn line(kind: &str, name: &str, version: u32) -> Bytes {
        format!(r#"{{"type":"{kind}","object":{{"metadata":{{"name":"{name}","resourceVersion":"{version}"}}}}}}"#)
            .into()
    }

    fn object(event: Result<WatchEvent<Erased>, Error>) -> Erased {
        match event.unwrap() {
            WatchEvent::Added(object) | WatchEvent::Modified(object) | WatchEvent::Deleted(object) => object,
            WatchEvent::Bookmark(_) => panic!("no object"),
        }
    }

    #[test]
    fn only_equal_lines_share_an_object() {
        let codec = codec::of::<ConfigMap>();
        let first = object(decode(codec, &line("ADDED", "a", 1)));
        assert!(Arc::ptr_eq(&first, &object(decode(codec, &line("ADDED", "a", 1)))));
        assert!(matches!(decode(codec, &line("MODIFIED", "a", 1)).unwrap(), WatchEvent::Modified(_)));
        // Many more lines than slots, so that some share a slot.
        for version in 1..4 * u32::try_from(SLOTS).unwrap() {
            for _ in 0..2 {
                let object = object(decode(codec, &line("MODIFIED", "b", version)));
                assert_eq!(object.version(), version.to_string());
            }
        }
        let secret = object(decode(codec::of::<Secret>(), &line("ADDED", "a", 1)));
        assert!(typed::<Secret>(&*secret).is_some(), "the same line of another kind is another object");
    }

    #[test]
    fn only_added_and_modified_events_are_cached() {
        let codec = codec::of::<ConfigMap>();
        let gone = || object(decode(codec, &line("DELETED", "gone", 1)));
        assert!(!Arc::ptr_eq(&gone(), &gone()));
        assert!(decode(codec, &Bytes::from_static(b"{")).is_err());
        assert!(decode(codec, &Bytes::from_static(b"{")).is_err());
    }
}
