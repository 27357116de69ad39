//! A cursor over compact JSON that this program has written. Unlike `serde_json` it returns the text of any value, and
//! validates only as much as it needs to find the value's end.

use memchr::memchr2;
use serde_json::{Map, Value};
use std::borrow::Cow;

/// The JSON is truncated or damaged.
#[derive(Debug)]
pub struct Malformed;

/// The text that is not read yet.
pub struct Scanner<'a>(pub &'a [u8]);

impl<'a> Scanner<'a> {
    pub(crate) fn is_at(&self, byte: u8) -> bool {
        self.0.first() == Some(&byte)
    }

    fn take(&mut self, byte: u8) -> bool {
        self.is_at(byte) && self.0.split_off_first().is_some()
    }

    /// Enters an object or array that begins with `bracket`. Skips any other value, and returns false.
    pub(crate) fn enter(&mut self, bracket: u8) -> Result<bool, Malformed> {
        if self.take(bracket) { Ok(true) } else { self.value().map(|_| false) }
    }

    /// Moves to the next element of an array, or leaves the array.
    pub(crate) fn next_element(&mut self) -> bool {
        self.take(b',') || !self.take(b']')
    }

    /// Moves to the next value of an object and returns its key, or leaves the object.
    pub(crate) fn next_key(&mut self) -> Result<Option<Cow<'a, [u8]>>, Malformed> {
        if !self.take(b',') && self.take(b'}') {
            return Ok(None);
        }
        self.string()?.filter(|_| self.take(b':')).map(Some).ok_or(Malformed)
    }

    /// Reads a string without its quotes and escapes. Skips any other value.
    pub(crate) fn string(&mut self) -> Result<Option<Cow<'a, [u8]>>, Malformed> {
        let Some((b'"', text)) = self.0.split_first() else { return self.value().map(|_| None) };
        let end = quote_or_backslash(text).ok_or(Malformed)?;
        if text[end] == b'"' {
            self.0 = &text[end + 1..];
            return Ok(Some(Cow::Borrowed(&text[..end])));
        }
        let text: String = serde_json::from_slice(self.value()?).map_err(|_| Malformed)?;
        Ok(Some(Cow::Owned(text.into_bytes())))
    }

    /// Reads the text of any value, or of a key.
    ///
    /// # Errors
    /// No complete value begins here.
    pub fn value(&mut self) -> Result<&'a [u8], Malformed> {
        let (mut end, mut depth) = (0, 0_usize);
        while let Some(byte) = self.0.get(end) {
            match byte {
                b',' | b':' | b'}' | b']' if depth == 0 => break,
                b'{' | b'[' => depth += 1,
                b'}' | b']' => depth -= 1,
                b'"' => end = self.closing_quote(end + 1).ok_or(Malformed)?,
                _ => {}
            }
            end += 1;
        }
        self.0.split_off(..end).filter(|_| end > 0 && depth == 0).ok_or(Malformed)
    }

    /// Parses only the fields at these paths, whose names are separated by dots. A value that is not an object has no
    /// fields, and becomes null.
    ///
    /// # Errors
    /// No complete value begins here.
    pub fn pick(&mut self, paths: &[&str]) -> Result<Value, Malformed> {
        if !self.enter(b'{')? {
            return Ok(Value::Null);
        }
        let mut picked = Map::new();
        let mut below = Vec::new();
        while let Some(key) = self.next_key()? {
            let mut is_whole = false;
            below.clear();
            for path in paths {
                match path.as_bytes().strip_prefix(&*key) {
                    Some([]) => is_whole = true,
                    Some([b'.', ..]) => below.push(&path[key.len() + 1..]),
                    Some(_) | None => {}
                }
            }
            let value = if is_whole {
                serde_json::from_slice(self.value()?).map_err(|_| Malformed)?
            } else if below.is_empty() {
                self.value()?;
                continue;
            } else {
                self.pick(&below)?
            };
            picked.insert(String::from_utf8_lossy(&key).into_owned(), value);
        }
        Ok(Value::Object(picked))
    }

    fn closing_quote(&self, mut at: usize) -> Option<usize> {
        loop {
            at += quote_or_backslash(self.0.get(at..)?)?;
            if self.0[at] == b'"' {
                return Some(at);
            }
            at += 2;
        }
    }
}

/// Returns the position of the first quote or backslash. Most strings end within a few words, and for those a call of
/// `memchr2` costs more than its search.
fn quote_or_backslash(text: &[u8]) -> Option<usize> {
    const SHORT_WORDS: usize = 6;
    let repeated = |byte| u64::from_le_bytes([byte; 8]);
    let mut at = 0;
    for word in text.as_chunks::<8>().0.iter().take(SHORT_WORDS) {
        // The lowest bit that is set in the result is in the first byte that equals `byte`.
        let matches = |byte| {
            let difference = u64::from_le_bytes(*word) ^ repeated(byte);
            difference.wrapping_sub(repeated(1)) & !difference & repeated(0x80)
        };
        let found = matches(b'"') | matches(b'\\');
        if found != 0 {
            return Some(at + found.trailing_zeros() as usize / 8);
        }
        at += 8;
    }
    memchr2(b'"', b'\\', &text[at..]).map(|found| at + found)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_search_in_words_agrees_with_memchr() {
        for filler in 0..=u8::MAX {
            for (at, wanted) in (0..70).flat_map(|at| [(at, b'"'), (at, b'\\')]) {
                let mut text = [filler; 69];
                text.get_mut(at).into_iter().for_each(|byte| *byte = wanted);
                assert_eq!(quote_or_backslash(&text), memchr2(b'"', b'\\', &text), "{text:?}");
            }
        }
    }

    #[test]
    fn picks_only_the_named_paths_of_a_complete_document() {
        let object = json!({"a": {"b": [1, {"c": "}"}], "bc": 2, "d": "\"\\"}, "ab": 3, "e": 4, "f\"": {"g": null}});
        let text = object.to_string();
        let picked = Scanner(text.as_bytes()).pick(&["a.b", "a.d", "e.x", "f\".g", "missing"]).unwrap();
        assert_eq!(picked, json!({"a": {"b": [1, {"c": "}"}], "d": "\"\\"}, "e": null, "f\"": {"g": null}}));
        for length in 0..text.len() {
            assert!(Scanner(&text.as_bytes()[..length]).pick(&["a.b"]).is_err(), "{}", &text[..length]);
        }
    }
}
