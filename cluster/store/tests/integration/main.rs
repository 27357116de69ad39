//! Tests of the store on real and on simulated machines.

mod client;
mod client_silence;
mod common;
mod data_dir;
mod local;
mod loopback;
mod member;
mod membership;
mod purge;
mod slowness;
mod snapshot_file;
mod wal;
mod wal_crash;
