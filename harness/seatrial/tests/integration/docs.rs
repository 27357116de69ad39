//! The commands of the documentation are understood.

#[path = "../../../xtask/src/commands.rs"]
mod commands;

use std::process::Command;

#[test]
fn documented_commands_are_understood() {
    let all = commands::of("cargo trial");
    assert!(all.len() > 20, "{all:?}");
    let mut wrong = Vec::new();
    for words in all {
        // With this flag a command parses its other arguments and does nothing.
        let output = Command::new(env!("CARGO_BIN_EXE_seatrial")).args(&words).arg("--help").output();
        let output = output.expect("run the testbed");
        if !output.status.success() {
            wrong.push(format!("cargo trial {}: {}", words.join(" "), String::from_utf8_lossy(&output.stderr)));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}
