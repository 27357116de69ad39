//! Decides whether a node reserves memory for the system by default, and limits the disk space of each pod.
//!
//! Nodes started by earlier releases reserved none, and their pods may need all of it. So only a node created by this
//! release or a later one does, as recorded by a file in its directory.
//!
//! **Invariant:** an upgrade leaves a node's allocatable memory alone
//! (`only_a_new_node_reserves_memory_and_keeps_doing_so`).

use super::claim;
use crate::files;
use rt::disk::Dir;
use std::io;

/// File in the agent's directory.
const FILE: &str = "reserves-memory";

/// Returns whether the agent with this directory reserves memory by default. Call it before the agent's first claim.
///
/// # Errors
/// Returns I/O errors.
pub(crate) async fn by_default(dir: &str) -> io::Result<bool> {
    let own = Dir::open(dir).await?;
    if !claim::exists(dir).await {
        files::replace(&own, FILE, "").await?;
    }
    Ok(files::read(&own, FILE).await?.is_some())
}

/// Warns if the reserved memory looks like a mistyped unit. The agent still starts, as it did in earlier releases.
pub(crate) fn warn_of_mistake(reserved_bytes: Option<i64>, machine_bytes: i64) {
    if let Some(reserved_bytes) =
        reserved_bytes.filter(|bytes| *bytes != 0 && !(1 << 20..machine_bytes).contains(bytes))
    {
        let advice = "the reserved memory is under 1Mi or leaves none for pods; check its unit, such as 500Mi";
        tracing::warn!(reserved_bytes, machine_bytes, "{advice}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_node_reserves_memory_and_keeps_doing_so() {
        rt::task::block_on(async {
            let top = tempfile::tempdir().unwrap();
            let at = |name: &str| top.path().join(name).to_string_lossy().into_owned();
            claim::claim(Some(&at("old-root")), &at("old")).await.unwrap();
            for _ in 0..2 {
                for (name, reserves) in [("old", false), ("new", true)] {
                    assert_eq!(by_default(&at(name)).await.unwrap(), reserves, "{name}");
                    claim::claim(Some(&at(&format!("{name}-root"))), &at(name)).await.unwrap();
                }
            }
        });
    }
}
