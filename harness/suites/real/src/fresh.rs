//! A cluster of one process for a single use: `seaworthy up` in a directory of its own.

use crate::containerd;
use crate::ports;
use crate::process::{Error, POLL_INTERVAL, Process, Program};
use crate::runtime::Runtime;
use crate::seaworthy::{NO_REGISTRY, NODE_SETTINGS};
use std::ffi::OsString;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// A running cluster. Dropping it stops the cluster and its containers, and removes its directory.
#[derive(Debug)]
pub struct FreshCluster {
    program: PathBuf,
    directory: PathBuf,
    runtime: Runtime,
    process: Process,
}

/// The nodes of a fresh cluster.
#[derive(Clone, Copy, Debug)]
pub enum Nodes<'a> {
    /// This many hollow nodes.
    Hollow(u32),
    /// This machine as a node with real containers, whose images are the archives of a directory.
    Containerd(&'a Path),
}

/// Timeout for the start, on a machine that may be compiling.
const READY_TIMEOUT: Duration = Duration::from_secs(120);

/// The text that `seaworthy up` prints when all nodes are ready.
const READY: &str = "again to resume it.";

impl FreshCluster {
    /// Starts a cluster in `directory`, which must not exist.
    ///
    /// # Errors
    /// Fails if the cluster does not become ready. Its directory is then kept for its logs.
    pub fn start(program: &Program, directory: &Path, nodes: Nodes<'_>) -> Result<Self, Error> {
        fs::create_dir_all(directory).map_err(Error::machine(format!("cannot create {}", directory.display())))?;
        let directory =
            std::path::absolute(directory).map_err(Error::machine("the working directory does not exist"))?;
        let port = ports::for_a_cluster(1).map_err(Error::machine("no port on 127.0.0.1"))?[0];
        let mut words: Vec<OsString> = vec!["up".into(), "--data-dir".into(), directory.join("data").into()];
        let (number, mut program) = (std::process::id(), program.clone());
        let (runtime, own) = match nodes {
            Nodes::Hollow(nodes) => {
                // Linux accepts packets for all of 127.0.0.0/8 on loopback.
                let pods = format!("127.{}.0.0/16", 1 + number % 250);
                let listen = format!("127.0.0.1:{port}");
                let own = [("--listen", listen), ("--hollow-nodes", nodes.to_string()), ("--pod-cidr", pods)];
                (Runtime::Hollow, own.to_vec())
            }
            Nodes::Containerd(images) => {
                program.before.extend(["env", &format!("HTTPS_PROXY={NO_REGISTRY}")].map(OsString::from));
                words.extend(["--image-archive".into(), images.into()]);
                words.extend(["--root-dir".into(), directory.join("kubelet").into()]);
                words.extend(NODE_SETTINGS.iter().flat_map(|setting| ["--node-setting".into(), setting.into()]));
                // These ranges differ from those of trials and tests.
                let [pods, services] = [204, 230].map(|first| format!("10.{}.0.0/16", first + number % 26));
                let own = [
                    ("--runtime", Runtime::Containerd.name().to_owned()),
                    ("--listen", format!("0.0.0.0:{port}")),
                    ("--pod-cidr", pods),
                    ("--service-cidr", services),
                ];
                (Runtime::Containerd, own.to_vec())
            }
        };
        words.extend(own.into_iter().flat_map(|(flag, value)| [flag.into(), value.into()]));
        let process = Process::new(&program, "up", &words, &directory);
        let mut cluster = Self { program: program.path, directory, runtime, process };
        if let Err(error) = cluster.wait_ready() {
            cluster.end();
            // Its directory is kept for its logs.
            cluster.directory = PathBuf::new();
            return Err(error);
        }
        Ok(cluster)
    }

    fn wait_ready(&mut self) -> Result<(), Error> {
        let process = &mut self.process;
        process.start()?;
        let begun = Instant::now();
        while !fs::read_to_string(process.log()).is_ok_and(|text| text.contains(READY)) {
            process.check()?;
            if begun.elapsed() > READY_TIMEOUT {
                return Err(process.not_ready(READY_TIMEOUT));
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Ok(())
    }

    /// Returns the path of its administrator's kubeconfig.
    pub fn kubeconfig(&self) -> PathBuf {
        self.directory.join("data/kubeconfig")
    }
}

impl FreshCluster {
    /// Stops the cluster and everything that its node has started.
    fn end(&mut self) {
        self.process.kill();
        if self.runtime == Runtime::Containerd {
            let data = self.directory.join("data");
            let nodes = fs::read_dir(data.join("nodes")).into_iter().flatten().flatten();
            let nodes = nodes.map(|node| (node.file_name().to_string_lossy().into_owned(), data.clone()));
            if let Err(error) = containerd::clean_up(&self.program, &nodes.collect::<Vec<_>>()) {
                eprintln!("error: {error}");
            }
        }
    }
}

impl Drop for FreshCluster {
    fn drop(&mut self) {
        if !self.directory.as_os_str().is_empty() {
            self.end();
            // Errors are ignored: any leftovers are inside the target directory.
            let _ = fs::remove_dir_all(&self.directory);
        }
    }
}
