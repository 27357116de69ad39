//! CustomResourceDefinitions and their objects, as in Kubernetes 1.35: the same errors, in the same words and order.
//!
//! ```text
//! CRD body ──strategy: defaults, checks─▶ stored CRD ──lifecycle──▶ its next status
//!                                             │ Definition::parse
//!                                             ▼
//! object body ──Version: decode, prepare, validate──▶ stored object ──▶ table, selectors, Scale, conversion
//! ```
//!
//! Everything here is pure. Objects are JSON values that are at most [`api::schema::MAX_DEPTH`] levels deep.
//!
//! The functions that prepare a write validate the metadata too, because upstream mixes its errors with the others. The
//! server sets the rest: names from `generateName`, UIDs, creation times, versions and managed fields.
//!
//! Where upstream's order of errors is that of a Go map, which is random, they are sorted by the names of fields.
//!
//! **Invariant:** the work for a request is bounded, whatever the schema. Unlike upstream, this crate refuses a value
//! that takes too many steps to validate (`branches_that_multiply_the_work_are_refused`) or that defaults make too
//! large (`defaults_that_expand_are_refused`), and reports only the first megabyte of errors (`errors_are_bounded`).

pub mod conversion;
mod definition;
mod json;
mod jsonpath;
pub mod lifecycle;
mod metadata;
mod schema;
mod steps;
pub mod strategy;
#[cfg(test)]
mod tests;
mod version;

pub use definition::{Conversion, Definition, Names, Service, Webhook};
pub use version::{Column, Decoded, OpenApi, Version};
