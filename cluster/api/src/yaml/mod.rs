//! YAML as the API reads and writes it: another form of JSON, with the YAML 1.1 rules of upstream's library.
//!
//! ```text
//! body ──saphyr-parser: events──▶ read: scalars, aliases, duplicates ──▶ Value        Value ──write──▶ text
//! ```
//!
//! So `yes`, `on` and `y` are true, `0777` is octal and a timestamp is text, unlike in later versions of YAML. If there
//! are several documents, only the first one counts.
//!
//! A request body is converted to JSON first and a response to YAML last, so no code in between handles YAML.
//!
//! **Invariant:** a document that was written is read as the same value (`written_documents_round_trip`), and no
//! document takes more memory than JSON with the same limits (`alias_expansion_is_bounded`).
//!
//! **Difference:** a merge (`<<`) never replaces the mapping's own keys, wherever they are, as YAML specifies. In
//! upstream's library, the last one wins.

mod quoted;
mod read;
mod scalar;
mod write;

pub use read::{DuplicateKey, YamlError, parse, parse_within, text};
pub use write::write;

#[cfg(test)]
mod tests;
