//! `seaworthy completion` and `seaworthy man`, which describe the command line.

use crate::cli::console::say;
use clap::Command;
use clap_complete::Shell;
use clap_mangen::Man;
use roles::files;
use std::io;

/// Prints a shell's completion script.
pub fn completion(shell: Shell, mut command: Command) -> anyhow::Result<()> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command, "seaworthy", &mut script);
    say(String::from_utf8_lossy(&script).trim_end())
}

/// Writes a manual page for each command that is not hidden. Replaces only earlier pages.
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
        let name = page.get_filename();
        let path = format!("{dir}/{name}");
        let existing = files::peek(&path).await?.unwrap_or_default();
        if !existing.is_empty() && !String::from_utf8_lossy(&existing).contains("\n.TH seaworthy") {
            return Err(io::Error::other(format!("{name} is not a page of this program; move it away")));
        }
        rt::fs::write(&path, text, 0o644).await?;
    }
    Ok(())
}
