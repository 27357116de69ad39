//! Hosts on this machine: each has its own network, processes and mounts, but shares the kernel and the file system.
//!
//! ```text
//! test ──stdin──▶ sh: waits, then removes files and cgroups
//!                  └─ unshare ──▶ sh: process 1 of the host ◀── nsenter: commands, servers, agents
//! ```
//!
//! A host stops when its stdin closes, however the test ends: process 1 exits, and the kernel kills all processes of
//! the host and removes its mounts and its network.

use needs::processes::run;
use std::fs::{self, OpenOptions};
use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

/// Process 1 of a host. It prints its PID as seen from outside, and waits until stdin closes.
///
/// Nodes have their sockets in `/run`. `/sys` shows the interfaces of the network in which it was mounted, and contains
/// the cgroups. While the shell waits, it also reaps orphaned processes.
const INIT_SCRIPT: &str = r#"
read pid rest </proc/self/stat
mount -t proc proc /proc && mount -t tmpfs tmpfs /run || exit
mkdir /run/cgroup && mount --rbind /sys/fs/cgroup /run/cgroup || exit
mount -t sysfs sysfs /sys && mount --move /run/cgroup /sys/fs/cgroup || exit
resolver=$(readlink -m /etc/resolv.conf)
mkdir -p "${resolver%/*}" && touch "$resolver" && mount --bind switch/resolv.conf "$resolver" || exit
ip link set lo up
echo "$pid"
cat >/dev/null
"#;

/// Keeps a host's files until the test ends, even if the host was switched off earlier, and its logs if a test failed.
/// The last host removes the directory.
const WRAPPER_SCRIPT: &str = r#"
unshare --mount --net --pid --fork sh -c "$0"
cat >/dev/null
for pod in "$1"/pods/pods/*; do
  # Without pods, the pattern stands for itself, and would match the cgroups of others.
  [ -d "$pod" ] || continue
  find /sys/fs/cgroup -depth -type d -path "*pod$(basename "$pod" | tr - '?')*" -exec rmdir {} + 2>/dev/null
done
rm -rf "$1"
[ -e failed ] || rm -rf "$1".*
rmdir "$PWD" 2>/dev/null
"#;

/// A host. Dropping it kills all of its processes.
pub struct Host {
    pub name: String,
    /// Directory of the files that the hosts share.
    dir: PathBuf,
    holder: Child,
    /// Process 1, as this process sees it.
    first: u32,
}

impl Host {
    /// Starts a host without any connection. `dir` has `switch/resolv.conf`.
    pub fn start(dir: &Path, name: &str) -> Self {
        let log = OpenOptions::new().create(true).append(true).open(dir.join(format!("{name}.host"))).unwrap();
        let mut command = Command::new("sh");
        command
            .args(["-c", WRAPPER_SCRIPT, INIT_SCRIPT, name])
            .current_dir(dir)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped());
        // Ctrl-C must stop the test, but not its cleanup.
        let mut holder = command.stderr(log).process_group(0).spawn().unwrap();
        let mut first = String::new();
        BufReader::new(holder.stdout.take().unwrap()).read_line(&mut first).unwrap();
        let first = first.trim().parse().unwrap_or_else(|_| {
            panic!("{name} does not start: {}", fs::read_to_string(dir.join(format!("{name}.host"))).unwrap())
        });
        Self { name: name.to_owned(), dir: dir.to_owned(), holder, first }
    }

    /// Returns the path of its network namespace.
    pub fn network(&self) -> String {
        format!("/proc/{}/ns/net", self.first)
    }

    /// Returns the id of its first process.
    pub fn process(&self) -> u32 {
        self.first
    }

    /// Returns the start of a command line that runs a program on this host.
    pub fn enter(&self) -> String {
        format!("nsenter --target {} --net --mount --pid --wd={} --", self.first, self.dir.display())
    }

    /// Returns a shell command that runs on this host, in the hosts' shared directory.
    pub fn command(&self, line: &str) -> Command {
        let mut command = Command::new("sh");
        command.args(["-c", &format!("exec {} sh -c \"$0\"", self.enter()), line]).stdin(Stdio::null());
        command.process_group(0);
        command
    }

    /// Runs a command, which must succeed, and returns its output.
    pub fn check(&self, line: &str) -> String {
        run(&mut self.command(line)).unwrap_or_else(|why| panic!("{}: {line}: {why}", self.name))
    }

    /// Starts a program that runs until it or the host is stopped. Its output is appended to `HOST.NAME`.
    pub fn spawn(&self, name: &str, program: &str) {
        let file = format!("{}.{name}", self.name);
        self.check(&format!("{program} </dev/null >>{file} 2>&1 & echo $! >{file}-pid"));
    }

    /// Sends a signal to a program that [`Host::spawn`] has started, and waits until it has exited.
    pub fn stop(&self, name: &str, signal: &str) {
        let file = format!("{}.{name}-pid", self.name);
        self.check(&format!(
            "pid=$(cat {file}); kill -{signal} $pid; while kill -0 $pid 2>/dev/null; do sleep 0.02; done"
        ));
    }

    /// Returns the output of a program that [`Host::spawn`] has started.
    pub fn output(&self, name: &str) -> String {
        fs::read_to_string(self.dir.join(format!("{}.{name}", self.name))).unwrap_or_default()
    }

    /// Kills everything on the host at once, like a power failure.
    pub fn switch_off(&self) {
        let killed = Command::new("kill").args(["-KILL", &self.first.to_string()]).status().unwrap();
        assert!(killed.success());
    }
}

impl Drop for Host {
    fn drop(&mut self) {
        drop(self.holder.stdin.take());
        let _ = self.holder.wait();
    }
}
