//! Tests on the model of etcd, or on the real one at `SEAWORTHY_TEST_ETCD` (`host:port`). They compact it, so with a
//! real one they must run one at a time.

#![expect(clippy::unwrap_used, reason = "a helper of tests fails its test")]

mod contract;
mod fixture;
mod servers;
