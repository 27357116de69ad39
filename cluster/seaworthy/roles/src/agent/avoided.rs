//! The file that lists the nodes which the service proxy avoids, for the gateway and for the agent's next run.

use crate::files;
use rt::Live;
use rt::disk::Dir;
use rt::time::sleep;
use std::collections::BTreeSet;
use std::time::Duration;

/// File with one name per line, in a directory that is cleared on reboot.
const FILE: &str = "avoided-nodes";

/// Interval between reads, and between attempts to write.
const SYNC_INTERVAL: Duration = Duration::from_millis(500);

/// Writes `avoided` to the file in `run_dir` whenever it changes, forever.
pub(crate) async fn write(run_dir: String, avoided: Live<BTreeSet<String>>) {
    let attempts = client::Attempts::new("tell the gateway which nodes to avoid");
    loop {
        let changed = avoided.changed();
        let text = Vec::from_iter(avoided.get()).join("\n");
        let written = async { files::replace(&Dir::open(&run_dir).await?, FILE, &text).await }.await;
        attempts.record(&written);
        match written {
            Ok(()) => changed.await,
            Err(_) => sleep(SYNC_INTERVAL).await,
        }
    }
}

/// Keeps `avoided` in sync with the file in `run_dir`, forever.
pub(crate) async fn follow(run_dir: String, avoided: Live<BTreeSet<String>>) {
    loop {
        let nodes = read(&run_dir).await;
        if nodes != avoided.get() {
            avoided.set(nodes);
        }
        sleep(SYNC_INTERVAL).await;
    }
}

/// Returns the nodes in the file; none if it cannot be read.
pub(crate) async fn read(run_dir: &str) -> BTreeSet<String> {
    let text = files::peek(&format!("{run_dir}/{FILE}")).await.ok().flatten().unwrap_or_default();
    String::from_utf8_lossy(&text).lines().map(str::to_owned).collect()
}
