//! The liveness probe of a process that serves TCP, such as the gateway.
//!
//! The kernel accepts connections for a process that hangs. So the probe ends its half of a connection, and waits for
//! the process to end the other.

use rt::net::TcpStream;
use rt::time::{sleep, timeout};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const INTERVAL: Duration = Duration::from_secs(5);
const TIMEOUT: Duration = Duration::from_secs(3);
/// Number of probes in a row that must be ignored. A process that is only short of CPU time responds to one of them.
const FAILURE_THRESHOLD: u32 = 3;

/// Returns once the process that listens at `address` hangs.
pub(super) async fn until_hung(address: SocketAddr) {
    let mut failures = 0;
    while failures < FAILURE_THRESHOLD {
        sleep(INTERVAL).await;
        failures = if is_ignored(address).await { failures + 1 } else { 0 };
    }
}

/// A connection that is refused or not established shows nothing, because the process may not have its address yet.
async fn is_ignored(address: SocketAddr) -> bool {
    let Ok(Ok(mut stream)) = timeout(TIMEOUT, TcpStream::connect(&address.to_string())).await else { return false };
    let ended = async {
        stream.shutdown().await?;
        stream.read(&mut [0]).await
    };
    timeout(TIMEOUT, ended).await.is_err()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rt::net::TcpListener;

    #[test]
    fn only_a_process_that_listens_and_does_not_respond_hangs() {
        simulator::block_on(async {
            let address = SocketAddr::from(([127, 0, 0, 1], 53));
            let hangs = async || timeout(Duration::from_secs(30), until_hung(address)).await.is_ok();
            assert!(!hangs().await);
            let listener = TcpListener::bind(&address.to_string()).await.unwrap();
            assert!(hangs().await);
            let serve = async move { while listener.accept().await.is_ok() {} };
            let _serving = rt::task::spawn("serve", serve).abort_on_drop();
            assert!(!hangs().await);
        });
    }
}
