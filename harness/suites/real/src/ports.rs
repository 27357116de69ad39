//! Free ports on loopback.

use std::io;
use std::net::{Ipv4Addr, TcpListener};
use std::sync::atomic::{AtomicU32, Ordering};

/// Ports to choose from: above those that services usually take, and below those that Linux gives to outgoing
/// connections (32768 and up). While a member is down, a client's connection could take a port of the latter range; a
/// client that dials that port from itself would even connect to itself.
const RANGE: std::ops::Range<u16> = 20_000..32_000;

/// Returns `count` free ports. Concurrent callers, in one process or several, search from different ports.
///
/// # Errors
/// Fails if there are not enough free ports.
pub fn for_a_cluster(count: usize) -> io::Result<Vec<u16>> {
    static CLUSTERS: AtomicU32 = AtomicU32::new(0);
    let cluster = CLUSTERS.fetch_add(1, Ordering::Relaxed);
    free(count, std::process::id().wrapping_mul(101).wrapping_add(cluster.wrapping_mul(1_009)))
}

/// Returns `count` distinct ports that nobody listens on. The search begins at `start`, modulo the size of the range,
/// so that concurrent searches do not find the same ports.
///
/// # Errors
/// Fails if there are not enough free ports.
fn free(count: usize, start: u32) -> io::Result<Vec<u16>> {
    let length = u32::from(RANGE.end - RANGE.start);
    let candidates = (0..length).filter_map(|step| u16::try_from((start.wrapping_add(step)) % length).ok());
    // Held until all are found, so that they are distinct.
    let held: Vec<TcpListener> = candidates
        .filter_map(|offset| TcpListener::bind((Ipv4Addr::LOCALHOST, RANGE.start + offset)).ok())
        .take(count)
        .collect();
    if held.len() < count {
        return Err(io::Error::new(io::ErrorKind::AddrInUse, "no free ports between 20000 and 32000"));
    }
    held.iter().map(|listener| listener.local_addr().map(|address| address.port())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ports_are_distinct_and_none_is_taken() {
        // Retries, because another process may take the port before it is bound.
        let listener = (0..100).find_map(|_| {
            let taken = free(1, 77).expect("a port")[0];
            TcpListener::bind((Ipv4Addr::LOCALHOST, taken)).ok()
        });
        let taken = listener.as_ref().expect("a port that is free").local_addr().expect("it is bound").port();
        let found = free(4, 77).expect("ports");
        assert_eq!(found.iter().collect::<std::collections::BTreeSet<_>>().len(), 4);
        assert!(!found.contains(&taken) && found.iter().all(|port| RANGE.contains(port)));
    }
}
