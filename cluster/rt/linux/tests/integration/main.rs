//! Tests of the real kernel.

mod kernel;
mod links;
mod namespaces;
