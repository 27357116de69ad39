//! A containerd for tests, and images for it that need no network.

mod registry;

pub use registry::{Registry, busybox};

use cri::Cri;
use cri::containerd::{self, ContainerdConfig};
use kubelet::ContainerRuntime;
use kubelet::runtime::{ContainerConfig, Image, PodId, SandboxConfig};
use linux::Linux;
use std::fs;
use std::sync::atomic::{AtomicU32, Ordering};

/// The image that every test node has: Debian's static busybox.
pub const BUSYBOX: &str = "example.com/busybox:1";

/// Base address of the nodes' pod ranges. Each node has a /24 in it, chosen by process id and node number.
const PODS: u32 = 0x0a63_0000;

/// A node's containerd with its own directories.
pub struct TestNode {
    pub cri: Cri,
    pub config: ContainerdConfig,
    pub linux: Linux,
    /// Pod range of the node.
    pub pods: String,
}

impl TestNode {
    /// Starts a containerd with the image [`BUSYBOX`].
    pub async fn start(name: &str) -> TestNode {
        Self::with(name, |_| {}).await
    }

    /// Starts a containerd with further settings.
    pub async fn with(name: &str, change: impl FnOnce(&mut ContainerdConfig)) -> TestNode {
        static NODES: AtomicU32 = AtomicU32::new(0);
        needs::root();
        needs::programs(&["/usr/bin/containerd", "/usr/sbin/runc", "/usr/lib/cni/ptp", "/bin/busybox"]);
        let process = std::process::id();
        let place = (process + (NODES.fetch_add(1, Ordering::Relaxed) << 3)) & 0xff;
        let dir = std::env::temp_dir().join(format!("seaworthy-{name}-{process}"));
        fs::create_dir_all(&dir).unwrap();
        let archive = dir.join("busybox.tar");
        fs::write(&archive, busybox(BUSYBOX).to_bytes()).unwrap();
        let dir = dir.to_str().unwrap();
        let mut config = ContainerdConfig { run_dir: format!("{dir}/run"), ..ContainerdConfig::new(dir) };
        config.image_archives.push(archive.to_str().unwrap().to_owned());
        change(&mut config);
        let linux = Linux::real();
        let cri = containerd::start(&config, &linux).await.unwrap_or_else(|error| panic!("{error}"));
        let base = std::net::Ipv4Addr::from(PODS + (place << 8));
        let node = TestNode { cri, config, linux, pods: format!("{base}/24") };
        node.cri.set_pod_cidr(&node.pods).await.unwrap();
        node
    }

    /// Stops everything that was started, and removes it.
    pub async fn end(self) {
        let TestNode { cri, config, linux, .. } = self;
        containerd::end(cri, &config, &linux).await.unwrap();
        std::fs::remove_dir_all(&config.dir).unwrap();
    }

    /// Returns the image [`BUSYBOX`].
    pub async fn busybox(&self) -> Image {
        self.cri.image(BUSYBOX).await.unwrap().expect("it was imported")
    }

    /// Returns the configuration of a pod's sandbox, with logs in the node's directory.
    pub fn sandbox(&self, pod: &str) -> SandboxConfig {
        SandboxConfig {
            pod: PodId { uid: format!("uid-{pod}"), namespace: "default".to_owned(), name: pod.to_owned() },
            hostname: pod.to_owned(),
            log_directory: format!("{}/logs/{pod}", self.config.dir),
            ..SandboxConfig::default()
        }
    }

    /// Returns the configuration of a container that runs a shell script.
    pub async fn shell(&self, sandbox: &SandboxConfig, sandbox_id: &str, name: &str, script: &str) -> ContainerConfig {
        ContainerConfig {
            sandbox_id: sandbox_id.to_owned(),
            pod: sandbox.pod.clone(),
            name: name.to_owned(),
            image: BUSYBOX.to_owned(),
            image_id: self.busybox().await.id,
            command: ["/bin/sh", "-c", script].map(str::to_owned).to_vec(),
            log_path: format!("{name}/0.log"),
            ..ContainerConfig::default()
        }
    }
}
