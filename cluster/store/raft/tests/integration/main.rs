//! Tests of the Raft core through its public interface.

mod adversary;
mod golden;
mod restart;
