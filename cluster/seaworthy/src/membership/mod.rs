//! A server's place in its cluster.

mod known;

pub(crate) use known::KnownCluster;
