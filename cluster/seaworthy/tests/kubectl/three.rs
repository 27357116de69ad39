//! Three servers and two agents, each a process, that kubectl uses.

use crate::cluster::{PROGRAM, place};
use needs::processes::{Directory, Process, free_ports, run, shell, until};
use std::path::Path;
use std::process::Command;

/// Servers `s1` to `s3` and agents `n1`, `n2`. Dropping it kills them; the directory stays if the test fails.
pub struct Three {
    servers: String,
    apis: Vec<u16>,
    pods: String,
    processes: Vec<Option<Process>>,
    dir: Directory,
}

impl Three {
    /// Starts all processes, which are ready when this returns.
    pub fn start(name: &str) -> Self {
        let (dir, number) = place(name);
        let ports = free_ports(number, 6);
        let entry = |at: usize| format!("s{}=127.0.0.1:{},127.0.0.1:{}", at + 1, ports[at], ports[3 + at]);
        let servers = (0..3).map(entry).map(|entry| format!("--server {entry}")).collect::<Vec<_>>().join(" ");
        let pods = format!("127.{}.0.0/16", 1 + number % 250);
        let mut three =
            Self { dir, servers, apis: ports[3..].to_vec(), pods, processes: (0..5).map(|_| None).collect() };
        for server in 0..3 {
            three.start_server(server);
            until("the token of s1", || three.dir.join("s1/agent-token").metadata().map_err(|it| it.to_string()));
        }
        for agent in 0..2 {
            let [first, second] = [three.apis[agent], three.apis[agent + 1]];
            let node = agent + 1;
            let arguments = format!(
                "agent --node n{node} --data-dir n{node} --server 127.0.0.1:{first} --server 127.0.0.1:{second} \
                 --token-file s1/agent-token"
            );
            three.processes[3 + agent] = Some(three.process(&format!("n{node}"), &arguments));
        }
        three.until(0, "kubectl wait --for=condition=Ready node/n1 node/n2 --timeout=10s");
        three
    }

    /// Starts a server, always with the same command.
    pub fn start_server(&mut self, server: usize) {
        let name = format!("s{}", server + 1);
        let mut arguments = format!("server --name {name} --data-dir {name} --pod-cidr {} {}", self.pods, self.servers);
        if server > 0 {
            arguments += " --token-file s1/server-token";
        }
        self.processes[server] = Some(self.process(&name, &arguments));
    }

    fn process(&self, name: &str, arguments: &str) -> Process {
        let log = self.dir.join(format!("{name}.log"));
        Process::start(Command::new(PROGRAM).args(arguments.split_whitespace()).current_dir(self.dir()), &log)
    }

    /// Kills a server as `kill -9` does.
    pub fn kill(&mut self, server: usize) {
        self.processes[server] = None;
    }

    /// Runs a command with the API server of one of the servers. Returns its output, or `None` if it fails.
    pub fn ask(&self, server: usize, line: &str) -> Option<String> {
        self.run(server, line).ok()
    }

    fn run(&self, server: usize, line: &str) -> Result<String, String> {
        run(&mut shell(line, &self.dir, &self.dir.join(format!("s{}/kubeconfig", server + 1))))
    }

    /// Repeats a command until it succeeds, and returns its output.
    pub fn until(&self, server: usize, line: &str) -> String {
        until(&format!("{line}, through s{}", server + 1), || self.run(server, line))
    }

    /// Returns the running server that leads the store.
    pub fn leader(&self) -> usize {
        let leads = |server: &usize| {
            let view = self.ask(*server, "kubectl get --raw /debug/view");
            view.is_some_and(|view| view.contains("\"role\":\"Leader\""))
        };
        let running = || (0..3).filter(|server| self.processes[*server].is_some());
        until("a leader", || running().find(leads).ok_or_else(|| "nobody leads".to_owned()))
    }

    /// Returns the directory with the files of all processes.
    pub fn dir(&self) -> &Path {
        &self.dir
    }
}
