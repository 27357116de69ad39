//! Calls containerd's own client, for what CRI does not offer.

use super::ContainerdConfig;
use linux::processes::{Processes, Program};
use std::time::Duration;

/// Time limit for listing tasks, and for deleting them.
const TASKS_LIMIT: Duration = Duration::from_secs(60);

/// Runs a command in the namespace of CRI, and returns its output.
pub(super) async fn run(
    config: &ContainerdConfig,
    processes: &dyn Processes,
    command: &[&str],
    limit: Duration,
) -> Result<String, String> {
    let socket = config.socket();
    let place = ["--address", &socket, "--namespace", "k8s.io"];
    let arguments = place.iter().chain(command).map(|argument| (*argument).to_owned()).collect();
    let program = Program { name: "ctr".to_owned(), arguments, ..Program::default() };
    let output = processes.run(&program, b"", limit).await.and_then(|output| output.success("ctr"));
    output.map(|output| String::from_utf8_lossy(&output).into_owned()).map_err(|error| error.to_string())
}

/// Kills and deletes the processes of all containers. If a client dies while it starts a container, containerd may keep
/// a task that CRI does not know, and then refuses to remove the container.
pub(super) async fn delete_tasks(config: &ContainerdConfig, processes: &dyn Processes) -> Result<(), String> {
    let tasks = run(config, processes, &["tasks", "list", "--quiet"], TASKS_LIMIT).await?;
    for task in tasks.split_whitespace() {
        // CRI may delete a task first. The next removal of the sandbox shows whether one is left.
        if let Err(error) = run(config, processes, &["tasks", "delete", "--force", task], TASKS_LIMIT).await {
            tracing::debug!(%error, task, "cannot delete a task");
        }
    }
    Ok(())
}
