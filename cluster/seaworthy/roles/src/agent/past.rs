//! What the files of a data directory show of the nodes that have run on it.

use crate::agent::claim;
use crate::agent::runtime::{RuntimeKind, SOCKET};
use crate::files;
use rt::fs::Kind;
use std::io::{self, ErrorKind};

/// A node that has run on a data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PastNode {
    pub name: String,
    /// The real runtimes that it has used; none if it is hollow.
    pub runtimes: Vec<RuntimeKind>,
    /// True if real containers may still run.
    pub has_pods: bool,
}

/// Returns the nodes of a data directory, which need not exist. Changes nothing.
///
/// # Errors
/// Returns I/O errors.
pub async fn past_nodes(data_dir: &str) -> io::Result<Vec<PastNode>> {
    let nodes = rt::process::absolute(&format!("{data_dir}/nodes"))?;
    let entries = match rt::fs::read_dir(&format!("{nodes}/.")).await {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Vec::new(),
        entries => entries?,
    };
    let mut found = Vec::new();
    for entry in entries.into_iter().filter(|entry| entry.kind != Kind::File) {
        let dir = format!("{nodes}/{}", entry.name);
        let own = rt::fs::metadata(&format!("{dir}/containerd")).await.is_ok().then_some(RuntimeKind::Containerd);
        let socket = files::peek(&format!("{dir}/{SOCKET}")).await?;
        let socket = socket.map(|path| RuntimeKind::Socket(String::from_utf8_lossy(&path).into_owned()));
        let runtimes = own.into_iter().chain(socket).collect();
        let has_pods = !claim::pods(&claim::known_path(&dir).await?).await?.is_empty();
        found.push(PastNode { name: entry.name, runtimes, has_pods });
    }
    Ok(found)
}
