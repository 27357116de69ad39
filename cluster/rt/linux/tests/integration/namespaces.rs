//! Isolation of tests that change the real kernel's mounts or network.

use std::process::Command;

const INSIDE: &str = "LINUX_TEST_INSIDE";

/// Runs `body` in a process with its own mount and network namespaces, by starting the calling test again.
pub fn isolated(body: impl FnOnce()) {
    if std::env::var_os(INSIDE).is_some() {
        return body();
    }
    needs::root();
    let thread = std::thread::current();
    let test = thread.name().expect("a test's thread has its name");
    let mut command = Command::new("unshare");
    command.args(["--mount", "--net"]).arg(std::env::current_exe().expect("this program exists"));
    let output =
        command.args([test, "--exact", "--ignored", "--nocapture"]).env(INSIDE, "1").output().expect("unshare runs");
    let printed = [output.stdout, output.stderr].concat();
    let printed = String::from_utf8_lossy(&printed);
    print!("{printed}");
    // The exit code would also be 0 if the name matched no test.
    assert!(output.status.success() && printed.contains(" 1 passed"));
}
