//! Tests `seaworthy store` and `seaworthy kv` as users type them.

use std::net::{TcpListener, TcpStream};
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};
use store::{Client, ClientConfig, PutRequest};

const SEAWORTHY: &str = env!("CARGO_BIN_EXE_seaworthy");

/// A single member. Dropping it kills it and removes its directory.
struct Store {
    _dir: tempfile::TempDir,
    endpoint: String,
    process: Child,
}

impl Store {
    fn start(more: &[&str]) -> Self {
        let dir = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let free = || TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
        let (peer, endpoint) = (free(), free());
        // Limits the number of open files as a small machine does for a service.
        let mut command = Command::new("sh");
        command.args(["-c", "ulimit -n 64 && exec \"$0\" \"$@\"", SEAWORTHY, "store"]);
        command
            .args(["--name", "s1", "--member", &format!("s1={peer},{endpoint}"), "--data-dir"])
            .arg(dir.path().join("data"));
        let process = command.args(more).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
        Self { _dir: dir, endpoint, process }
    }

    /// Returns the output of `seaworthy kv`, or `None` if it fails.
    fn kv(&self, arguments: &[&str]) -> Option<String> {
        let output =
            Command::new(SEAWORTHY).args(["kv", "--endpoints", &self.endpoint]).args(arguments).output().unwrap();
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Repeats a command until its output has this text.
    fn until(&self, arguments: &[&str], text: &str) {
        let began = Instant::now();
        while !self.kv(arguments).is_some_and(|printed| printed.contains(text)) {
            assert!(
                began.elapsed() < needs::TIMEOUT,
                "{arguments:?} never says {text:?}, but {:?}",
                self.kv(arguments)
            );
            sleep(Duration::from_millis(50));
        }
    }
}

impl Drop for Store {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
fn history_is_compacted_on_request_and_by_age() {
    let store = Store::start(&["--compact-after", "1"]);
    store.until(&["put", "color", "blue"], "revision 2");
    store.until(&["put", "color", "red"], "revision 3");
    assert_eq!(store.kv(&["compact", "3"]).unwrap(), "compacted; the oldest readable revision is 3\n");
    assert_eq!(store.kv(&["get", "color", "--revision", "2"]), None);
    store.until(&["put", "color", "green"], "revision 4");
    store.until(&["status"], "compacted 4");
    assert!(store.kv(&["get", "color"]).unwrap().contains("green"));
}

#[test]
fn deleting_all_keys_needs_force() {
    let store = Store::start(&[]);
    store.until(&["put", "color", "blue"], "revision 2");
    assert_eq!(store.kv(&["delete", "--prefix", ""]), None);
    assert_eq!(store.kv(&["delete", "--prefix", "", "--force"]).unwrap(), "1 deleted, revision 3\n");
}

#[test]
fn a_store_out_of_file_descriptors_keeps_running_and_recovers() {
    let store = Store::start(&["--snapshot-entries", "1"]);
    store.until(&["put", "color", "blue"], "revision 2");
    let endpoint = store.endpoint.clone();
    rt::task::block_on(async move {
        let client = Client::new(vec![endpoint.clone()], ClientConfig::default());
        let put = || client.put(PutRequest { key: "a".into(), value: "b".into(), ..PutRequest::default() });
        put().await.unwrap();
        let strangers: Vec<TcpStream> = (0..100).map(|_| TcpStream::connect(&endpoint).unwrap()).collect();
        // A snapshot is due after each write, but cannot be made.
        for _ in 0..50 {
            put().await.unwrap();
        }
        drop(strangers);
    });
    store.until(&["get", "a"], "b");
}
