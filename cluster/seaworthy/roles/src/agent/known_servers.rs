//! `servers.json`: the servers' addresses and generation as an agent last saw them, for its next start and its gateway.

use crate::files;
use client::{Learned, Servers};
use rt::disk::Dir;
use rt::time::sleep;
use std::io;
use std::time::Duration;

/// File in a node's directory.
const FILE: &str = "servers.json";

/// Name of the client that fetches the addresses.
pub const COMPONENT: &str = "server-list";

/// Delay before retrying a failed write.
const SAVE_RETRY_DELAY: Duration = Duration::from_secs(5);

/// Returns the `given` servers, together with those that the node in `dir` has saved.
///
/// # Errors
/// Returns I/O errors. A corrupt file is ignored, because its contents can be fetched from the servers again.
pub async fn load(dir: &str, given: Vec<String>) -> io::Result<Servers> {
    let servers = Servers::new(given);
    let text = match files::read(&Dir::open(dir).await?, FILE).await {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => Some(String::new()),
        text => text?,
    };
    match text.as_deref().map(serde_json::from_str) {
        Some(Ok(learned)) => servers.set(learned),
        Some(Err(error)) => tracing::warn!(%error, "ignoring {dir}/{FILE}, which is damaged"),
        None => {}
    }
    Ok(servers)
}

/// Writes the file of the node in `dir`.
pub async fn save(dir: &str, learned: &Learned) -> io::Result<()> {
    files::replace(&Dir::open(dir).await?, FILE, &serde_json::to_string(learned)?).await
}

/// Keeps the file of the node in `dir` current, forever.
pub(crate) async fn remember(dir: String, servers: Servers) {
    let mut saved = Learned::default();
    loop {
        servers.differs_from(saved.clone()).await;
        let learned = servers.learned();
        match save(&dir, &learned).await {
            Ok(()) => saved = learned,
            Err(error) => {
                tracing::warn!(%error, "cannot write {dir}/{FILE}");
                sleep(SAVE_RETRY_DELAY).await;
            }
        }
    }
}
