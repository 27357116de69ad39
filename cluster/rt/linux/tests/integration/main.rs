//! Tests of the real kernel.

mod children;
mod kernel;
mod links;
mod namespaces;
