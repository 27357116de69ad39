//! `seaworthy completion` and `seaworthy man`, which describe the command line.

use crate::cli::console::say;
use clap::Command;
use clap_complete::Shell;
use clap_mangen::Man;
use std::io;

/// Prints a shell's completion script.
pub fn completion(shell: Shell, mut command: Command) -> anyhow::Result<()> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command, "seaworthy", &mut script);
    say(String::from_utf8_lossy(&script).trim_end())
}

/// Writes a manual page for each command that is not hidden.
pub async fn write_pages(command: Command, dir: &str) -> io::Result<()> {
    let dir = rt::process::absolute(dir)?;
    let mut command = command.disable_help_subcommand(true);
    command.build();
    let mut pending = vec![command];
    while let Some(command) = pending.pop() {
        pending.extend(command.get_subcommands().filter(|command| !command.is_hide_set()).cloned());
        let page = Man::new(command);
        let mut text = Vec::new();
        page.render(&mut text)?;
        rt::fs::write(&format!("{dir}/{}", page.get_filename()), text, 0o644).await?;
    }
    Ok(())
}
