//! Tests of controllers through their public interface.

mod cost;
mod kinds;
mod restarts;
mod worked_example;
