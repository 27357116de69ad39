//! Fallback ports for privileged ports that this user may not bind.
//!
//! On most machines only privileged processes may listen below port 1024, but programs in pods expect to. If binding
//! such a port is not permitted, the listener gets another port, and connections from within this process are
//! redirected to it. Clients elsewhere have to know the other port. Nothing changes for users who may bind the port,
//! nor in the simulator.

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard};
use tokio::net::TcpListener;

/// Offset of the port that is tried first: 80 becomes 8080, and 443 becomes 8443.
const PORT_OFFSET: u16 = 8000;

/// Addresses actually bound, by requested address.
static FALLBACKS: Mutex<BTreeMap<SocketAddr, SocketAddr>> = Mutex::new(BTreeMap::new());

/// Guard of a redirect: while it exists, connections from this process go to the fallback port.
pub(super) struct FallbackGuard(SocketAddr);

impl Drop for FallbackGuard {
    fn drop(&mut self) {
        lock().remove(&self.0);
    }
}

/// Listens at another port of the same address.
pub(super) async fn bind(wanted: SocketAddr) -> io::Result<(TcpListener, FallbackGuard)> {
    let mut instead = wanted;
    instead.set_port(wanted.port().saturating_add(PORT_OFFSET));
    let listener = match TcpListener::bind(instead).await {
        Ok(listener) => listener,
        Err(_) => {
            instead.set_port(0);
            TcpListener::bind(instead).await?
        }
    };
    let found = listener.local_addr()?;
    lock().insert(wanted, found);
    tracing::info!(%wanted, %found, "this user cannot listen on a privileged port; using another port instead");
    Ok((listener, FallbackGuard(wanted)))
}

/// Returns the fallback address for `address`, if there is one.
pub(super) fn of(address: SocketAddr) -> Option<SocketAddr> {
    lock().get(&address).copied()
}

fn lock() -> MutexGuard<'static, BTreeMap<SocketAddr, SocketAddr>> {
    crate::lock(&FALLBACKS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_connections_are_redirected_to_the_fallback_port() {
        crate::task::block_on(async {
            let wanted = SocketAddr::from(([127, 93, 0, 1], 81));
            let (listener, stand_in) = bind(wanted).await.unwrap();
            assert_eq!(listener.local_addr().unwrap().port(), 8081);
            let connected = crate::net::TcpStream::connect("127.93.0.1:81").await.unwrap();
            assert_eq!(connected.peer_addr().unwrap().port(), 8081);
            drop(stand_in);
            assert!(crate::net::TcpStream::connect("127.93.0.1:81").await.is_err());
            // If that port is taken too, any free port is used.
            let (other, _stand_in) = bind(wanted).await.unwrap();
            assert_ne!(other.local_addr().unwrap().port(), 8081);
        });
    }
}
