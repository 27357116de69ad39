//! Managed fields and server-side apply, as pure functions.
//!
//! ```text
//! old JSON, new JSON, stored ownership ──update──▶ stored ownership ──write_json──▶ metadata.managedFields
//! live object, configuration, stored ownership ──apply──▶ merged object, stored ownership
//! ```
//!
//! "Stored ownership" is the encoding of all entries of `metadata.managedFields` that is kept beside an object. Empty
//! bytes mean no entries. The behaviour is that of Kubernetes' field manager and structured-merge-diff, with these
//! differences:
//!
//! - Entries keep their `apiVersion`, but paths are compared across versions without conversion. A field that has
//!   different paths in two versions has separate owners, and the entries of a version that is no longer served stay.
//! - If an updated object does not fit its schema, the parts that fit are tracked. Upstream drops all managed fields.
//! - After a schema makes a value atomic, an update adapts only the entries that it changes. An apply adapts all.
//! - Entries that a client sends with an invalid manager name are ignored like other invalid ones, and not refused.
//! - A status lists conflicts and errors only up to 256 KiB.
//!
//! **Invariant:** a write that changes nothing leaves the stored ownership as it is (`applying_twice_changes_nothing`,
//! `a_write_that_changes_nothing_borrows_the_stored_bytes`).
//!
//! **Invariant:** no input causes a panic (`damaged_bytes_cause_no_panic`).

mod apply;
mod diff;
mod entries;
mod json;
mod label;
mod manager;
mod packed;
mod scale;
mod schema;
mod set;
mod update;

pub use apply::{Applied, Apply, apply, mutate};
pub use entries::{from_value, same_but_for_times, to_value, write_json};
pub use manager::{Writer, manager_name, validate_manager};
pub use scale::{from_scale, to_scale};
pub use schema::Schema;
pub use update::{Update, update};

#[cfg(test)]
mod tests;
