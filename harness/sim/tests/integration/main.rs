//! Tests of whole trials in both simulators.

mod aims;
mod trial;
mod turmoil;
