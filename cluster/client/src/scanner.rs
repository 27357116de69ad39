//! Splits a JSON document into the text of its parts, so that lists and watch events need no parser for each kind.

use serde::de::{Deserialize, Error as _, IgnoredAny};
use serde_json::{Deserializer, Error, Result};

/// The part of a document that has not been read yet.
pub(crate) struct Scanner<'a>(&'a [u8]);

impl<'a> Scanner<'a> {
    /// Calls `field` with the name of each field of a JSON object. It must read the field's value.
    pub(crate) fn fields(json: &'a [u8], mut field: impl FnMut(&str, &mut Self) -> Result<()>) -> Result<()> {
        let mut scanner = Self(json);
        scanner.separated(*b"{}", |scanner| {
            let name: String = scanner.parse()?;
            scanner.require(b':')?;
            field(&name, scanner)
        })?;
        if scanner.0.trim_ascii().is_empty() { Ok(()) } else { Err(Error::custom("trailing characters")) }
    }

    /// Reads an array and returns the text of each element.
    pub(crate) fn elements(&mut self) -> Result<Vec<&'a [u8]>> {
        let mut elements = Vec::new();
        self.separated(*b"[]", |scanner| scanner.raw().map(|element| elements.push(element)))?;
        Ok(elements)
    }

    /// Reads any value and returns its text.
    pub(crate) fn raw(&mut self) -> Result<&'a [u8]> {
        let before = self.0;
        self.parse::<IgnoredAny>()?;
        Ok(&before[..before.len() - self.0.len()])
    }

    /// Reads a value of a small type.
    pub(crate) fn parse<T: Deserialize<'a>>(&mut self) -> Result<T> {
        let mut values = Deserializer::from_slice(self.0).into_iter();
        let value = values.next().ok_or_else(|| Error::custom("expected a value"))?;
        self.0 = &self.0[values.byte_offset()..];
        value
    }

    fn separated(&mut self, [open, close]: [u8; 2], mut item: impl FnMut(&mut Self) -> Result<()>) -> Result<()> {
        self.require(open)?;
        if self.skip(close) {
            return Ok(());
        }
        loop {
            item(self)?;
            if !self.skip(b',') {
                return self.require(close);
            }
        }
    }

    fn require(&mut self, byte: u8) -> Result<()> {
        if self.skip(byte) { Ok(()) } else { Err(Error::custom(format_args!("expected `{}`", char::from(byte)))) }
    }

    fn skip(&mut self, byte: u8) -> bool {
        self.0.trim_ascii_start().strip_prefix(&[byte]).inspect(|rest| self.0 = rest).is_some()
    }
}
