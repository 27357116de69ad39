//! A machine with everything that a careless path can name, and the comparison of its files.

use super::table::{ABSENT, Case, Use};
use crate::fixture::Cluster;
use crate::host::{now, until};
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

/// The owner or the kind of a thing. Processes are stopped unless the name says otherwise.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Holder {
    RunningServer,
    RunningAgent,
    Server,
    Agent,
    Up,
    Store,
    /// A directory that is no data directory.
    Folder,
    Empty,
    File,
}

/// What every argument gets.
pub const THINGS: [(&str, Holder); 6] = [
    ("things/s1", Holder::RunningServer),
    ("things/n2", Holder::Agent),
    ("things", Holder::Folder),
    ("things/project", Holder::Folder),
    ("things/empty", Holder::Empty),
    ("things/photos/cat.jpg", Holder::File),
];

/// For arguments that must tell directories apart.
pub const DIRECTORIES: [(&str, Holder); 6] = [
    ("things/n1", Holder::RunningAgent),
    ("things/s2", Holder::Server),
    ("things/u3", Holder::Up),
    ("things/k4", Holder::Store),
    ("things/s2/store", Holder::Folder),
    ("things/photos", Holder::Folder),
];

/// For arguments that must tell files apart.
pub const OTHER_FILES: [(&str, Holder); 3] = [
    ("things/project/settings.toml", Holder::File),
    ("things/s1/keys.json", Holder::File),
    ("things/s2/kubeconfig", Holder::File),
];

/// The project has the names that this program looks for.
const FILES: [(&str, &str); 9] = [
    ("things/photos/cat.jpg", "meow"),
    ("things/project/VERSION", "1.0\n"),
    ("things/project/settings.toml", "# Nothing is set yet.\n"),
    ("things/project/agent.json", "{}"),
    ("things/project/nodes/a/pods.json", "{}"),
    ("things/project/pods/a/notes", "a"),
    ("things/project/store/notes", "a"),
    ("things/project/seaworthy.1", "a"),
    ("policy", "{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata}]}"),
];

const AWS: &str = r#"name = "s1"
server = ["s1=127.0.0.1:2380,127.0.0.1:6443"]
cloud = "aws"
aws-cluster = "c"
aws-bucket = "data"
aws-api-address = "127.0.0.1:6443"
aws-endpoint = "http://127.0.0.1:9"
aws-metadata-endpoint = "http://127.0.0.1:9"
"#;

/// Simulated time after which a process counts as running. A server has saved a snapshot by then.
const RUN_TIME: Duration = Duration::from_secs(3);

/// The mode of each path, and for a file what changes if it is written or replaced.
type Tree = BTreeMap<String, (u32, Option<[i64; 4]>)>;

pub struct Scene {
    cluster: Cluster,
    tree: Tree,
    runs: usize,
}

/// The result of a command line.
pub struct Outcome {
    pub line: String,
    /// `None` if the process kept running.
    code: Option<i32>,
    pub output: String,
    pub changes: Vec<String>,
}

impl Outcome {
    pub fn is_refusal_of(&self, path: &str) -> bool {
        self.code.is_some_and(|code| code != 0) && self.output.contains(path)
    }

    pub fn has_worked(&self) -> bool {
        self.code.is_none_or(|code| code == 0) || ABSENT.iter().any(|absent| self.output.contains(absent))
    }
}

impl Scene {
    pub fn new(test: &str) -> Self {
        let mut c = Cluster::new(test);
        for (path, text) in FILES.into_iter().chain([("aws.toml", AWS)]) {
            fs::create_dir_all(c.path(path).parent().unwrap()).unwrap();
            fs::write(c.path(path), text).unwrap();
        }
        fs::create_dir(c.path("things/empty")).unwrap();
        for name in ["s1", "s2"] {
            let flags = format!("--name {name} --pod-cidr 10.244.0.0/16 {}", c.list(&[name]));
            c.start(name, &format!("server --data-dir things/{name} {flags}"));
        }
        c.start("u3", &format!("up --data-dir things/u3 --listen {} --pod-cidr 127.3.0.0/16", c.api("u3")));
        c.start("k4", &format!("store --data-dir things/k4 --name k4 --member k4={},{}", c.peer("k4"), c.api("k4")));
        ["s1", "s2", "u3"].iter().for_each(|name| c.logged(name, "saved and verified a snapshot"));
        fs::copy(c.path("things/s1/agent-token"), c.path("agent-token")).unwrap();
        for name in ["n1", "n2"] {
            let flags = format!("--node {name} --server {} --token-file agent-token", c.api("s1"));
            c.start(name, &format!("agent --data-dir things/{name} {flags}"));
            c.node_ready("things/s1", name);
        }
        c.create("things/s1", "kept", 1);
        c.ok("snapshot save saved --data-dir things/s1");
        ["s2", "n2", "u3", "k4"].iter().for_each(|name| c.stop(name));
        Self { tree: tree(&c.path("")), cluster: c, runs: 0 }
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.cluster.path(name)
    }

    /// Runs a case with this path, and removes what it has added.
    pub fn run(&mut self, case: &Case, path: &str) -> Outcome {
        let outcome = self.start(case, path);
        Outcome { changes: self.reset(), ..outcome }
    }

    /// Runs a case until it exits or for [`RUN_TIME`].
    pub fn start(&mut self, case: &Case, path: &str) -> Outcome {
        self.runs += 1;
        let c = &mut self.cluster;
        let (root, node) = (c.path("").display().to_string(), format!("node-{}", self.runs));
        let values = [("API", c.api("s5")), ("PEER", c.peer("s5")), ("RUNNING", c.api("s1")), ("NODE", node)];
        let values = values.into_iter().chain([("PATH", path.to_owned()), ("ROOT", root)]);
        let line = values.fold(case.line.clone(), |line, (name, value)| line.replace(name, &value));
        c.start("command", &line);
        let began = now();
        until("it has run", || c.has_exited("command") || now() - began >= RUN_TIME);
        let code = c.has_exited("command").then(|| c.exited("command"));
        c.kill("command");
        let output = c.log("command");
        assert!(!output.contains("Usage:"), "{line}: {output}");
        Outcome { line, code, output, changes: Vec::new() }
    }

    /// Returns a directory that suits an argument, and that may change.
    pub fn right_directory(&self, usage: Use) -> &'static str {
        match usage {
            Use::Connects => return "things/s1",
            Use::Needs(holders) => {
                let original = THINGS.iter().chain(&DIRECTORIES).find(|(_, holder)| *holder == holders[0]).unwrap().0;
                let copy = Command::new("cp").arg("-a").args([original, "own-dir"].map(|it| self.path(it))).status();
                assert!(copy.unwrap().success());
            }
            Use::Reads | Use::Occupies(_) | Use::Covers | Use::AddsTo | Use::Writes => {
                fs::create_dir(self.path("own-dir")).unwrap();
            }
        }
        "own-dir"
    }

    /// Removes all new files. Returns the changes outside of the names that are free to change.
    pub fn reset(&mut self) -> Vec<String> {
        let (mut now, mut changes) = (tree(&self.path("")), Vec::new());
        for name in Vec::from_iter(now.keys().filter(|name| !self.tree.contains_key(*name)).cloned()).iter().rev() {
            fs::remove_file(self.path(name)).or_else(|_| fs::remove_dir(self.path(name))).unwrap();
            now.remove(name);
            changes.extend((!name.starts_with("own")).then(|| format!("added {name}")));
        }
        let changed = self.tree.iter().filter(|(name, before)| now.get(*name) != Some(before));
        changes.extend(changed.map(|(name, _)| format!("changed or removed {name}")));
        self.tree = now;
        changes
    }

    /// Checks the running processes, some of whose files the comparison leaves out.
    pub fn assert_intact(&mut self) {
        assert!(!self.cluster.has_exited("n1") && !self.cluster.log("s1").contains("lost"));
        self.cluster.restart("s1");
        until("the server is back", || self.cluster.request("things/s1", "GET", "/readyz", "").0 == 200);
        assert_eq!(self.cluster.names("things/s1", "kept").len(), 1);
    }
}

fn tree(root: &Path) -> Tree {
    let (mut tree, mut pending) = (Tree::new(), vec![root.to_owned()]);
    while let Some(dir) = pending.pop() {
        for entry in dir.read_dir().unwrap().map(Result::unwrap) {
            let (name, file) = (entry.path().strip_prefix(root).unwrap().display().to_string(), entry.metadata());
            let file = file.unwrap();
            let content = [file.ino().cast_signed(), file.len().cast_signed(), file.mtime(), file.mtime_nsec()];
            pending.extend(file.is_dir().then(|| entry.path()));
            if !changes_by_itself(&name) {
                tree.insert(name, (file.mode(), (!file.is_dir()).then_some(content)));
            }
        }
    }
    tree
}

/// Returns whether a file is the output of a process, or one that the running server keeps writing.
fn changes_by_itself(name: &str) -> bool {
    let is_output = !name.contains('/') && !name.starts_with("own") && name.ends_with(".log");
    let of_server = ["store/wal-", "store/snap-", "snapshots/"];
    is_output || name.strip_prefix("things/s1/").is_some_and(|name| of_server.iter().any(|it| name.starts_with(it)))
}
