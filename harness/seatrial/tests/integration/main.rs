//! Tests that run the testbed as a program.

#![expect(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod applications;
mod baseline;
mod campaigns;
mod commands;
mod counts;
mod docs;
mod drill;
mod judge;
mod lasting;
mod operator;
mod operator_input;
mod real;
mod seeds;
mod shards;
