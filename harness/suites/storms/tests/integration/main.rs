//! Tests of whole trials in both simulators.

mod aims;
mod membership;
mod operations;
mod trial;
mod turmoil;
