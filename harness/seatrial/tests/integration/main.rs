//! Tests that run the testbed as a program.

#![expect(clippy::unwrap_used, reason = "a test says what went wrong by failing where it stands")]

mod baseline;
mod campaigns;
mod commands;
mod docs;
mod drill;
mod operator;
mod operator_input;
mod real;
mod seeds;
mod shards;
