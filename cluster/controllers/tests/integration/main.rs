//! Tests of controllers through their public interface.

mod kinds;
mod worked_example;
