//! Tests of the crate through its public interface.

#![cfg(test)]

mod answers;
mod common;
mod effects;
mod facts;
mod upgrades;
