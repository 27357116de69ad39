//! Tests of CEL through its public interface.

mod bindings;
mod hostile;
mod upstream;
