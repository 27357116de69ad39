//! A cluster of store members, each a process.

use crate::ports;
use crate::process::{Error, POLL_INTERVAL, Process, Program, name};
use std::ffi::OsString;
use std::fs;
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::{Duration, Instant};

/// Members of a store, each a process with a data directory and a log file below one directory. Dropping the cluster
/// kills them all and keeps the directory for inspection.
#[derive(Debug)]
pub struct Cluster {
    clients: Vec<u16>,
    members: Vec<Process>,
}

impl Cluster {
    /// Returns a cluster of `members` members that are not started yet. Creates `directory`, which must be new or
    /// empty.
    ///
    /// # Errors
    /// Fails if the directory cannot be created or there are not enough free ports.
    pub fn new(program: &Program, directory: &Path, members: u32) -> Result<Self, Error> {
        fs::create_dir_all(directory).map_err(Error::machine(format!("cannot create {}", directory.display())))?;
        let count = members as usize;
        let ports = ports::for_a_cluster(2 * count).map_err(Error::machine("no ports on 127.0.0.1"))?;
        let (peers, clients) = ports.split_at(count);
        let members = (0..members).map(|member| {
            let arguments = arguments(directory, member, peers, clients);
            Process::new(program, &name("s", member), &arguments, directory)
        });
        Ok(Self { clients: clients.to_vec(), members: members.collect() })
    }

    /// Returns the client addresses of the members, in order.
    pub fn endpoints(&self) -> Vec<String> {
        self.clients.iter().map(|port| format!("127.0.0.1:{port}")).collect()
    }

    /// Returns the path of a member's log: its stdout and stderr since its first start.
    pub fn log(&self, member: u32) -> PathBuf {
        self.members[member as usize].log().to_owned()
    }

    /// Starts a member's process unless it is running.
    ///
    /// # Errors
    /// Fails if the program cannot be run or the log file cannot be opened.
    pub fn start(&mut self, member: u32) -> Result<(), Error> {
        self.members[member as usize].start()
    }

    /// Kills a member's process with SIGKILL and waits until it is gone. Does nothing if it is not running.
    pub fn kill(&mut self, member: u32) {
        self.members[member as usize].kill();
    }

    /// Sends SIGTERM to a member and waits up to `timeout`, then kills it. Returns its exit status if it exited in
    /// time.
    pub fn stop(&mut self, member: u32, timeout: Duration) -> Option<ExitStatus> {
        let process = &mut self.members[member as usize];
        process.terminate();
        process.wait(timeout)
    }

    /// Checks that no member has exited unexpectedly.
    ///
    /// # Errors
    /// Fails with the first member that has.
    pub fn check(&mut self) -> Result<(), Error> {
        self.members.iter_mut().try_for_each(Process::check)
    }

    /// Waits until every running member accepts client connections.
    ///
    /// # Errors
    /// Fails if a member exits, or is not ready within `timeout`.
    pub fn wait_ready(&mut self, timeout: Duration) -> Result<(), Error> {
        let begun = Instant::now();
        for member in 0..self.members.len() {
            let address = SocketAddr::from((Ipv4Addr::LOCALHOST, self.clients[member]));
            while self.members[member].is_running() && TcpStream::connect(address).is_err() {
                self.check()?;
                if begun.elapsed() > timeout {
                    return Err(self.members[member].not_ready(timeout));
                }
                std::thread::sleep(POLL_INTERVAL);
            }
        }
        Ok(())
    }
}

/// Returns a member's command line arguments.
fn arguments(directory: &Path, member: u32, peers: &[u16], clients: &[u16]) -> Vec<OsString> {
    // Only the trial's clients compact, so that its record has every compaction.
    let mut arguments: Vec<OsString> = ["store", "--compact-after=0", "--name"].map(OsString::from).to_vec();
    arguments.push(name("s", member).into());
    arguments.push("--data-dir".into());
    arguments.push(directory.join(name("s", member)).into());
    for (number, (peer, client)) in (0..).zip(peers.iter().zip(clients)) {
        arguments.push("--member".into());
        arguments.push(format!("{}=127.0.0.1:{peer},127.0.0.1:{client}", name("s", number)).into());
    }
    arguments
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_arguments_name_the_member_and_its_peers() {
        let arguments = arguments(Path::new("/run"), 1, &[1, 2], &[3, 4]);
        let expected = "store --compact-after=0 --name s2 --data-dir /run/s2 --member s1=127.0.0.1:1,127.0.0.1:3 \
                        --member s2=127.0.0.1:2,127.0.0.1:4";
        assert_eq!(arguments, expected.split(' ').collect::<Vec<_>>());
    }
}
