//! A cursor over compact JSON that this program has written. Unlike `serde_json` it returns the text of any value, and
//! validates only as much as it needs to find the value's end.

use memchr::memchr2;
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
        let end = memchr2(b'"', b'\\', text).ok_or(Malformed)?;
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

    fn closing_quote(&self, mut at: usize) -> Option<usize> {
        loop {
            at += memchr2(b'"', b'\\', self.0.get(at..)?)?;
            if self.0[at] == b'"' {
                return Some(at);
            }
            at += 2;
        }
    }
}
