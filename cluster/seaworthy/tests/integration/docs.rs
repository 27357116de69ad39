//! Checks that the commands in the documentation parse.

#[path = "../../../../harness/xtask/src/commands.rs"]
mod commands;

use std::process::Command;

#[test]
fn documented_commands_are_understood() {
    let all = commands::of("seaworthy");
    assert!(all.len() > 20, "{all:?}");
    let mut wrong = Vec::new();
    for words in all {
        // With `--help`, a command parses its arguments and then exits without doing anything.
        let output = Command::new(env!("CARGO_BIN_EXE_seaworthy")).args(&words).arg("--help").output().unwrap();
        if !output.status.success() {
            wrong.push(format!("seaworthy {}: {}", words.join(" "), String::from_utf8_lossy(&output.stderr)));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
