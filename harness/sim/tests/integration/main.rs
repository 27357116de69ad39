//! Tests of whole trials in both simulators.

mod aims;
mod membership;
mod trial;
mod turmoil;
