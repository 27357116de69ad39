//! Tests of the real and the simulated kernel.

mod kernel;
mod links;
mod namespaces;
mod simulated;
