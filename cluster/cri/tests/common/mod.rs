//! A containerd for tests, and images for it that need no network.

use cri::Cri;
use cri::archive::{Content, ImageArchive, ImageFile};
use cri::containerd::{self, ContainerdConfig};
use kubelet::ContainerRuntime;
use kubelet::runtime::{ContainerConfig, Image, PodId, SandboxConfig};
use linux::Linux;
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

/// The image that every test node has: Debian's static busybox.
pub const BUSYBOX: &str = "example.com/busybox:1";

/// Base address of the nodes' pod ranges. Each node has a /24 in it, chosen by process id and node number.
const PODS: u32 = 0x0a63_0000;

/// A node's containerd with its own folders.
pub struct TestNode {
    pub cri: Cri,
    pub config: ContainerdConfig,
    pub linux: Linux,
    /// Pod range of the node.
    pub pods: String,
}

/// Returns whether tests can run real containers here, and prints the reason if not.
///
/// Panics in CI, where they must run.
pub fn is_possible(further_programs: &[&str]) -> bool {
    let uid = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let is_root = uid.lines().any(|line| line.starts_with("Uid:") && line.split_whitespace().nth(2) == Some("0"));
    let programs = ["/usr/bin/containerd", "/usr/sbin/runc", "/usr/lib/cni/ptp", "/bin/busybox"];
    let programs = programs.iter().chain(further_programs);
    let missing: Vec<&&str> = programs.filter(|path| !Path::new(path).exists()).collect();
    if is_root && missing.is_empty() {
        return true;
    }
    let why = format!("skipped: tests of real containers need root, and of programs {missing:?}");
    assert!(std::env::var_os("CI").is_none(), "{why}");
    eprintln!("{why}");
    false
}

impl TestNode {
    /// Starts a containerd with the image [`BUSYBOX`].
    pub async fn start(name: &str) -> TestNode {
        Self::with(name, |_| {}).await
    }

    /// Starts a containerd with further settings.
    pub async fn with(name: &str, change: impl FnOnce(&mut ContainerdConfig)) -> TestNode {
        static NODES: AtomicU32 = AtomicU32::new(0);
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
        rt::fs::remove_dir_all(&config.dir).await.unwrap();
    }

    /// Returns the image [`BUSYBOX`].
    pub async fn busybox(&self) -> Image {
        self.cri.image(BUSYBOX).await.unwrap().expect("it was imported")
    }

    /// Returns the configuration of a pod's sandbox, with logs in the node's folder.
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

/// Returns an image with busybox as its shell. The variable `IMAGE` holds the image's name.
pub fn busybox(name: &str) -> ImageArchive {
    let file = |path: &str, mode, content| ImageFile { path: path.to_owned(), mode, content };
    let program = fs::read("/bin/busybox").unwrap();
    let mut files = vec![
        file("bin/", 0o755, Content::Folder),
        file("bin/busybox", 0o755, Content::Bytes(program)),
        file("etc/", 0o755, Content::Folder),
        file("etc/passwd", 0o644, Content::Bytes(b"root:x:0:0:root:/:/bin/sh\nweb:x:33:33:web:/:/bin/sh\n".to_vec())),
        file("etc/group", 0o644, Content::Bytes(b"root:x:0:\nweb:x:33:\n".to_vec())),
        file("tmp/", 0o1777, Content::Folder),
    ];
    for applet in
        ["sh", "cat", "echo", "sleep", "id", "ls", "httpd", "wget", "nc", "ip", "env", "hostname", "dd", "tail"]
    {
        files.push(file(&format!("bin/{applet}"), 0o777, Content::Link("busybox".to_owned())));
    }
    ImageArchive {
        name: name.to_owned(),
        architecture: if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" }.to_owned(),
        entrypoint: vec!["/bin/sh".to_owned()],
        // The name makes images differ that have the same files.
        environment: vec!["PATH=/bin".to_owned(), format!("IMAGE={name}")],
        files,
        ..ImageArchive::default()
    }
}

/// A registry on loopback: Debian's `docker-registry`. Dropping it stops it.
pub struct Registry {
    /// Address as `127.0.0.1:PORT`.
    pub address: String,
    dir: PathBuf,
    process: Child,
}

impl Registry {
    /// Programs that it needs in addition to those of [`is_possible`].
    pub const PROGRAMS: [&str; 2] = ["/usr/bin/docker-registry", "/usr/bin/skopeo"];
    /// User name and password of a private registry.
    pub const USER: [&str; 2] = ["ann", "secret"];

    /// Starts a registry, which serves everybody or, if `private`, only [`USER`](Self::USER).
    pub async fn start(name: &str, private: bool) -> Registry {
        let dir = std::env::temp_dir().join(format!("seaworthy-registry-{name}-{}", std::process::id()));
        fs::create_dir_all(&dir).unwrap();
        let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
        let path = dir.display();
        // The second part is the password's bcrypt hash.
        let user = "ann:$2b$05$abcdefghijklmnopqrstuuOQiyCxlgf/oeuTqixKmWdcYUh4Hjl0a\n";
        fs::write(dir.join("users"), user).unwrap();
        let auth = format!("auth: {{htpasswd: {{realm: test, path: {path}/users}}}}\n");
        let config = format!(
            "version: 0.1\nlog: {{level: error}}\nstorage: {{filesystem: {{rootdirectory: {path}/data}}}}\n\
             http: {{addr: \"{address}\"}}\n{}",
            if private { &auth } else { "" }
        );
        fs::write(dir.join("config.yml"), config).unwrap();
        let mut command = Command::new("/usr/bin/docker-registry");
        command.arg("serve").arg(dir.join("config.yml")).stdout(Stdio::null()).stderr(Stdio::null());
        let process = command.spawn().unwrap();
        while rt::net::TcpStream::connect(&address).await.is_err() {
            rt::time::sleep(Duration::from_millis(10)).await;
        }
        Registry { address, dir, process }
    }

    /// Pushes an image and returns its name.
    pub fn push(&self, name: &str) -> String {
        let archive = self.dir.join("image.tar");
        fs::write(&archive, busybox(&format!("{name}:1")).to_bytes()).unwrap();
        let target = format!("{}/{name}:1", self.address);
        let output = Command::new("/usr/bin/skopeo")
            .args(["copy", "--insecure-policy", "--dest-tls-verify=false", "--dest-creds", &Self::USER.join(":")])
            .args([format!("docker-archive:{}", archive.display()), format!("docker://{target}")])
            .output()
            .unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        target
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        // It may have ended by itself, which the test has already reported.
        let _ = self.process.kill();
        let _ = self.process.wait();
        let _ = fs::remove_dir_all(&self.dir);
    }
}
