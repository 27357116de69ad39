//! Tests of controllers through their public interface.

mod cost;
mod kinds;
mod worked_example;
