//! A node with real containers, a registry on loopback with the images of the examples, and kubectl on them.
//!
//! Tests share one cluster, each in a namespace of its own; the last test that drops it stops everything. A test that
//! kills processes has a cluster of its own.

use crate::machine::{FULL_MACHINE, archives, copy_kubeconfig, needs_containers};
use needs::processes::{Directory, Process, free_ports, run, shell, until};
use std::collections::BTreeSet;
use std::fs;
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Condvar, Mutex, Weak};

const PROGRAM: &str = env!("CARGO_BIN_EXE_seaworthy");

/// Images of the examples, as `images.sh` names its files, with the names that registries have for them.
const IMAGES: [(&str, &str); 4] = [
    ("busybox", "library/busybox:1"),
    ("git", "alpine/git:2"),
    ("nginx", "library/nginx:1"),
    ("socat", "alpine/socat:1"),
];

/// Programs that the registry of the tests needs.
const REGISTRY: [&str; 2] = ["docker-registry", "skopeo"];

/// The cluster and the registry that all tests share. Dropping it stops them.
pub struct Shared {
    pub registry: u16,
    arguments: String,
    server: Mutex<Option<Process>>,
    _docker_registry: Process,
    pub dir: Directory,
    /// The last field, so that it is released after everything else has stopped.
    _range: AddressRange,
}

/// An exclusive claim on a cluster's addresses and directory. The shared cluster can still be stopping when the next
/// test starts a new one.
struct AddressRange(u8);

static RANGES_IN_USE: Mutex<BTreeSet<u8>> = Mutex::new(BTreeSet::new());
static RANGE_RELEASED: Condvar = Condvar::new();

impl AddressRange {
    /// Waits until no other cluster uses the range.
    fn claim(number: u8) -> Self {
        let in_use = RANGE_RELEASED.wait_while(rt::lock(&RANGES_IN_USE), |in_use| in_use.contains(&number));
        in_use.unwrap().insert(number);
        Self(number)
    }
}

impl Drop for AddressRange {
    fn drop(&mut self) {
        rt::lock(&RANGES_IN_USE).remove(&self.0);
        RANGE_RELEASED.notify_all();
    }
}

/// A namespace for one test.
pub struct Cluster {
    pub shared: Arc<Shared>,
    namespace: String,
}

impl Cluster {
    /// Returns a namespace named after the test. The node is ready when this returns.
    pub fn start(name: &str) -> Self {
        static SHARED: Mutex<Weak<Shared>> = Mutex::new(Weak::new());
        needs_containers(&REGISTRY);
        let shared = {
            let mut known = rt::lock(&SHARED);
            known.upgrade().unwrap_or_else(|| {
                let new = Arc::new(Shared::start("shared", 202, "", |_| {}));
                *known = Arc::downgrade(&new);
                new
            })
        };
        Self::on(shared, name)
    }

    /// Like [`Self::start`], but on a cluster that no other test uses; see [`Shared::start`].
    pub fn alone(name: &str, number: u8) -> Self {
        Self::configured(name, number, "", |_| {})
    }

    /// Like [`Self::alone`], with extra flags. `prepare` writes the files that they name into the cluster's directory.
    pub fn configured(name: &str, number: u8, flags: &str, prepare: impl FnOnce(&Path)) -> Self {
        needs_containers(&REGISTRY);
        Self::on(Arc::new(Shared::start(name, number, flags, prepare)), name)
    }

    fn on(shared: Arc<Shared>, name: &str) -> Self {
        let cluster = Self { shared, namespace: name.replace('_', "-") };
        cluster.check(&format!("kubectl create namespace {}", cluster.namespace));
        cluster
    }

    /// Returns a shell command for this cluster and namespace.
    pub fn command(&self, line: &str) -> Command {
        let home = self.shared.dir.join(&self.namespace);
        let config = home.join("kubeconfig");
        if !config.exists() {
            fs::create_dir_all(&home).unwrap();
            copy_kubeconfig(&self.shared.dir.join("data/kubeconfig"), &config, &self.namespace);
        }
        let mut command = shell(line, &home, &config);
        command.env("NAMESPACE", &self.namespace).env("SEAWORTHY", PROGRAM);
        command.env("EXAMPLES", concat!(env!("CARGO_MANIFEST_DIR"), "/../../workloads/examples"));
        command.env("SCRIPTS", concat!(env!("CARGO_MANIFEST_DIR"), "/tests/containers"));
        command.env("REGISTRY", format!("127.0.0.1:{}", self.shared.registry));
        command
    }

    /// Runs a command, which must succeed, and returns its output.
    pub fn check(&self, line: &str) -> String {
        run(&mut self.command(line)).unwrap_or_else(|why| panic!("{line}: {why}"))
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // Frees the resources of the test's pods for the other tests.
        let _ = self.command(&format!("kubectl delete namespace {} --wait=false", self.namespace)).output();
    }
}

impl Shared {
    /// Starts a cluster whose pods and Services have addresses that begin with 10, and then `number` or ten less.
    fn start(name: &str, number: u8, flags: &str, prepare: impl FnOnce(&Path)) -> Self {
        let _range = AddressRange::claim(number);
        let dir = Directory::new(env!("CARGO_TARGET_TMPDIR"), &format!("containers-{name}"));
        prepare(&dir);
        let ports = free_ports(std::process::id().wrapping_mul(101).wrapping_add(number.into()), 2);
        let [registry, api] = ports.try_into().unwrap();
        let _docker_registry = serve_images(&dir, registry);
        // These settings keep other clusters on this machine untouched.
        let arguments = format!(
            "--runtime containerd --data-dir data --root-dir kubelet --listen 0.0.0.0:{api} \
             --pod-cidr 10.{number}.0.0/16 --service-cidr 10.{}.0.0/16 \
             --registry-mirror docker.io=http://127.0.0.1:{registry} {FULL_MACHINE} {flags}",
            number - 10
        );
        let shared = Self { dir, registry, arguments, server: Mutex::default(), _docker_registry, _range };
        shared.restart();
        shared
    }

    /// Kills the server and the agent as `kill -9` does; containers continue to run.
    pub fn kill(&self) {
        *rt::lock(&self.server) = None;
    }

    /// Starts the same command again. The node is ready when this returns.
    pub fn restart(&self) {
        *rt::lock(&self.server) = Some(Process::up(PROGRAM, &self.dir, &self.arguments));
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        self.kill();
        // Stops everything that the node has started.
        if let Err(why) = run(Command::new(PROGRAM).args(["reset", "--data-dir", "data"]).current_dir(&*self.dir)) {
            eprintln!("cannot stop the containers: {why}");
        }
    }
}

/// Serves the examples' images at a port of the loopback interface.
fn serve_images(dir: &Path, port: u16) -> Process {
    let archives = archives();
    let config = dir.join("registry.yml");
    let root = dir.join("registry");
    let text = format!(
        "version: 0.1\nstorage: {{filesystem: {{rootdirectory: {}}}}}\nhttp: {{addr: '127.0.0.1:{port}'}}\n",
        root.display()
    );
    fs::write(&config, text).unwrap();
    let registry = Process::start(Command::new("docker-registry").arg("serve").arg(&config), &dir.join("registry.log"));
    until("the registry", || TcpStream::connect(("127.0.0.1", port)).map(drop).map_err(|error| error.to_string()));
    for (file, name) in IMAGES {
        // The registry sometimes loses an upload that it has just accepted.
        until("an image in the registry", || {
            let mut copy = Command::new("skopeo");
            copy.args(["copy", "--quiet", "--insecure-policy", "--dest-tls-verify=false"]);
            copy.arg(format!("docker-archive:{}", archives.join(format!("{file}.tar")).display()));
            run(copy.arg(format!("docker://127.0.0.1:{port}/{name}")))
        });
    }
    registry
}
