//! The file through which the agent tells its gateway, and its own next process, which nodes the service proxy avoids.

use crate::files;
use rt::Live;
use rt::disk::Dir;
use rt::time::sleep;
use std::collections::BTreeSet;
use std::time::Duration;

/// File with a name in each line, in a directory that a reboot clears.
const FILE: &str = "avoided-nodes";

/// Interval between reads, and between attempts to write.
const EVERY: Duration = Duration::from_millis(500);

/// Keeps the file in `run_dir` equal to `avoided`, for ever.
pub(crate) async fn write(run_dir: String, avoided: Live<BTreeSet<String>>) {
    loop {
        let changed = avoided.changed();
        let text = Vec::from_iter(avoided.get()).join("\n");
        match async { files::replace(&Dir::open(&run_dir).await?, FILE, &text).await }.await {
            Ok(()) => changed.await,
            Err(error) => {
                tracing::debug!(%error, "cannot tell the gateway which nodes to avoid");
                sleep(EVERY).await;
            }
        }
    }
}

/// Keeps `avoided` equal to the file in `run_dir`, for ever.
pub(crate) async fn follow(run_dir: String, avoided: Live<BTreeSet<String>>) {
    loop {
        let nodes = read(&run_dir).await;
        if nodes != avoided.get() {
            avoided.set(nodes);
        }
        sleep(EVERY).await;
    }
}

/// Returns the nodes in the file; none if it cannot be read.
pub(crate) async fn read(run_dir: &str) -> BTreeSet<String> {
    let text = files::peek(&format!("{run_dir}/{FILE}")).await.ok().flatten().unwrap_or_default();
    String::from_utf8_lossy(&text).lines().map(str::to_owned).collect()
}
