//! Cleans up the nodes of a stopped process on this machine.

use super::AgentProcessError;
use crate::data_dir::DataDir;
use rt::task::BoxFuture;

/// Stops the real containers of all nodes in a data directory; see [`roles::end_nodes`]. Returns the number of pods.
///
/// # Errors
/// Fails if the directory is in use, or if a container or process cannot be stopped.
pub fn end_containers(data_dir: &str) -> BoxFuture<'_, Result<usize, AgentProcessError>> {
    Box::pin(async move {
        let io = |error| AgentProcessError::Io { file: data_dir.to_owned(), error };
        let data_dir = rt::process::absolute(data_dir).map_err(io)?;
        rt::fs::metadata(&data_dir).await.map_err(io)?;
        let _lock = DataDir::lock(&data_dir).await?;
        Ok(roles::end_nodes(&data_dir).await?)
    })
}

/// Removes the nodes in a data directory with their containers, images, rules and routes, and then the directory
/// itself. Returns the number of pods.
///
/// # Errors
/// Same as [`end_containers`].
pub fn uninstall_node(data_dir: &str) -> BoxFuture<'_, Result<usize, AgentProcessError>> {
    Box::pin(async move {
        let ended = end_containers(data_dir).await?;
        let io = |error| AgentProcessError::Io { file: data_dir.to_owned(), error };
        let data_dir = rt::process::absolute(data_dir).map_err(io)?;
        rt::fs::remove_dir_all(&data_dir).await.map_err(io)?;
        Ok(ended)
    })
}
