//! The ports, directories and command lines of an orchestrator's processes on this machine, and the administrator's
//! credentials.

use crate::kubeconfig::client_config;
use crate::logs;
use crate::network::Network;
use crate::ports;
use crate::process::{Error, Process, Program, name};
use crate::runtime::Runtime;
use client::ClientConfig;
use faults::aim::Host;
use std::ffi::OsString;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

#[derive(Debug)]
pub(crate) struct Place {
    folder: PathBuf,
    /// `host:port` addresses at which the store members reach each other, one per server.
    peers: Vec<String>,
    apis: Vec<String>,
    /// Address range of the pods. Each cluster has its own, so that pods of two clusters do not listen on the same
    /// addresses.
    pods: String,
    runtime: Runtime,
}

/// Upstream's ports, for servers that have their own address.
const PEER_PORT: u16 = 2380;
const API_PORT: u16 = 6443;

/// Settings that turn off eviction and image collection. All nodes share this machine's resources, so if these ran
/// short, all nodes would evict their pods at once.
pub(crate) const NODE_SETTINGS: [&str; 5] = [
    "evictionHard.memory.available=0%",
    "evictionHard.nodefs.available=0%",
    "evictionHard.nodefs.inodesFree=0%",
    "evictionHard.imagefs.available=0%",
    "imageGCHighThresholdPercent=100",
];

/// Proxy through which containerd reaches registries. Nothing listens there, so no trial or test asks a registry for
/// missing images.
pub(crate) const NO_REGISTRY: &str = "HTTPS_PROXY=http://127.0.0.1:9";

impl Place {
    /// Plans a cluster of `servers` servers, on loopback if there is no network. Creates `folder`, which must be new or
    /// empty.
    ///
    /// # Errors
    /// Fails if the folder cannot be created or there are not enough free ports.
    pub(crate) fn new(folder: &Path, servers: u32, runtime: Runtime, network: Option<&Network>) -> Result<Self, Error> {
        fs::create_dir_all(folder).map_err(Error::machine(format!("{} cannot be made", folder.display())))?;
        let addresses: Vec<String> = match network {
            Some(network) => {
                let at = |port| move |server| format!("{}:{port}", network.address(Host::Member(server)));
                (0..servers).map(at(PEER_PORT)).chain((0..servers).map(at(API_PORT))).collect()
            }
            None => {
                let ports = ports::for_a_cluster(2 * servers as usize);
                let ports = ports.map_err(Error::machine("no ports on 127.0.0.1"))?;
                ports.iter().map(|port| format!("127.0.0.1:{port}")).collect()
            }
        };
        let (peers, apis) = addresses.split_at(servers as usize);
        let number = std::process::id();
        let pods = match runtime {
            // Linux accepts packets for all of 127.0.0.0/8 on loopback.
            Runtime::Hollow => format!("127.{}.0.0/16", 1 + number % 250),
            // Outside the ranges that machines and their containers usually use.
            Runtime::Containerd => format!("10.{}.0.0/16", 100 + number % 100),
        };
        let folder = std::path::absolute(folder).map_err(Error::machine("the working folder is gone"))?;
        Ok(Self { folder, peers: peers.to_vec(), apis: apis.to_vec(), pods, runtime })
    }

    /// Returns the `host:port` address of each API server.
    pub(crate) fn apis(&self) -> Vec<String> {
        self.apis.clone()
    }

    /// Returns the path of a file in a server's directory.
    fn of_server(&self, server: u32, file: &str) -> PathBuf {
        self.folder.join(name("s", server)).join(file)
    }

    /// Returns the path of the token with which agents join. The first server writes it when it starts.
    pub(crate) fn agent_token(&self) -> PathBuf {
        self.of_server(0, "agent-token")
    }

    /// Returns a server's process, not started.
    pub(crate) fn server(&self, program: &Program, server: u32) -> Process {
        let own = name("s", server);
        let mut words = self.words("server", &own, "--name");
        words.extend(["--pod-cidr".into(), self.pods.clone().into()]);
        for (number, (peer, api)) in (0..).zip(self.peers.iter().zip(&self.apis)) {
            words.push("--server".into());
            words.push(format!("{}={peer},{api}", name("s", number)).into());
        }
        if server > 0 {
            words.extend(["--token-file".into(), self.of_server(0, "server-token").into()]);
        }
        Process::new(program, &own, &words, &self.folder)
    }

    /// Returns an agent's process, not started, at `ip` or on loopback. Each agent prefers another server, as far as
    /// possible.
    pub(crate) fn agent(&self, program: &Program, node: u32, ip: Option<Ipv4Addr>) -> Process {
        let own = name("n", node);
        let mut words = self.words("agent", &own, "--node");
        let mut apis = self.apis();
        let first = node as usize % apis.len().max(1);
        apis.rotate_left(first);
        for api in apis {
            words.extend(["--server".into(), api.into()]);
        }
        words.extend(["--token-file".into(), self.agent_token().into()]);
        match self.runtime {
            Runtime::Hollow => {
                words.extend(ip.into_iter().flat_map(|ip| ["--ip".to_owned(), ip.to_string()]).map(OsString::from));
                Process::new(program, &own, &words, &self.folder)
            }
            Runtime::Containerd => {
                words.extend(self.real_node(node));
                let mut program = program.clone();
                program.before.extend(["env", NO_REGISTRY].map(OsString::from));
                Process::new(&program, &own, &words, &self.folder)
            }
        }
    }

    /// Returns the additional arguments of an agent with real containers. All agents run on one machine, so each needs
    /// its own address and a folder for its pods' files.
    fn real_node(&self, node: u32) -> Vec<OsString> {
        let block = std::process::id() % 250;
        let root = self.folder.join(format!("{}-pods", name("n", node)));
        let mut words: Vec<OsString> =
            ["--runtime", self.runtime.name(), "--pod-cidr", &self.pods].map(Into::into).into();
        words.extend(["--ip".into(), format!("127.128.{block}.{}", node + 1).into()]);
        words.extend(["--root-dir".into(), root.into(), "--image-archive".into(), self.images().into()]);
        words.extend(NODE_SETTINGS.iter().flat_map(|setting| ["--node-setting".into(), setting.into()]));
        words
    }

    /// Returns the path of the archive with the images that pods use.
    pub(crate) fn images(&self) -> PathBuf {
        self.folder.join("images.tar")
    }

    /// Returns the data directory of the agent with this name.
    pub(crate) fn data_dir(&self, node: &str) -> PathBuf {
        self.folder.join(node)
    }

    fn words(&self, role: &str, own: &str, named_by: &str) -> Vec<OsString> {
        let mut words: Vec<OsString> = logs::ARGUMENTS.map(OsString::from).to_vec();
        words.extend([role, named_by, own, "--data-dir"].map(OsString::from));
        words.push(self.folder.join(own).into());
        words
    }

    /// Returns the client configuration of an administrator for all API servers. It has a certificate, because a server
    /// that is cut off accepts no token, and its history has to be sampled all the same.
    ///
    /// # Errors
    /// Fails if `program` issues no valid kubeconfig.
    pub(crate) fn admin(&self, program: &Path) -> Result<ClientConfig, Error> {
        let issue = || {
            let mut command = Command::new(program);
            command.args(["kubeconfig", "--user", "admin", "--group", "system:masters", "--server", &self.apis[0]]);
            let output = command.arg("--data-dir").arg(self.folder.join(name("s", 0))).output()?;
            if !output.status.success() {
                return Err(io::Error::other(String::from_utf8_lossy(&output.stderr).into_owned()));
            }
            // Only its owner can enter a data directory.
            let path = self.of_server(0, "trial-kubeconfig");
            fs::write(&path, output.stdout)?;
            client_config(&path).map_err(io::Error::other)
        };
        let config = issue().map_err(Error::machine("the administrator's credentials cannot be issued"))?;
        Ok(ClientConfig { endpoints: self.apis(), ..config })
    }
}
