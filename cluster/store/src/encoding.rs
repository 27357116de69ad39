//! The encoding of commands, frames and records: postcard, with errors that an administrator can read.

use postcard::{DecodeError, DeserializerError};
use serde::{Deserialize, Serialize};

/// Appends the encoding of a value.
pub(crate) fn append(out: &mut Vec<u8>, value: &impl Serialize) {
    *out = postcard::serialize_with_flavor(value, std::mem::take(out)).expect("plain data encodes into memory");
}

/// Decodes the value at the start of `bytes`, and returns it with the bytes after it.
pub(crate) fn take<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<(T, &'a [u8]), String> {
    postcard::take_from_bytes(bytes).map_err(|error| match error {
        DeserializerError::Decode(DecodeError::Pop(_)) => "it ends too early".to_owned(),
        other => format!("it has an invalid value: {other}"),
    })
}

/// Decodes a value that fills `bytes`.
pub(crate) fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, String> {
    match take(bytes)? {
        (value, []) => Ok(value),
        (_, rest) => Err(format!("it has {} extra bytes", rest.len())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_names_its_cause() {
        assert_eq!(decode::<u32>(&[0xac, 0x02]), Ok(300));
        assert_eq!(decode::<u32>(&[0xac]).unwrap_err(), "it ends too early");
        assert_eq!(decode::<u32>(&[1, 2, 3]).unwrap_err(), "it has 2 extra bytes");
        assert_eq!(decode::<bool>(&[2]).unwrap_err(), "it has an invalid value: BadBool");
    }
}
