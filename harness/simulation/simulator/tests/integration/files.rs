//! Files with owners, modes and links. One script must give the same results on the real and the simulated backend.
//! Tests that only the simulated backend supports are in `simulated`.

use std::fmt::{Debug, Write};
use std::io;
use std::os::unix::fs::PermissionsExt;

use rt::fs::{self, Entry, Kind, Metadata};
use rt::task::block_on;

/// Results of the calls, one per line.
#[derive(Default)]
struct Results(String);

impl Results {
    fn note<T: Debug>(&mut self, call: &str, result: io::Result<T>) {
        match result {
            Ok(value) => writeln!(self.0, "{call}: {value:?}").unwrap(),
            Err(error) => writeln!(self.0, "{call}: {:?}", error.kind()).unwrap(),
        }
    }
}

fn describe(found: Metadata) -> String {
    let length = if found.kind == Kind::Dir { 0 } else { found.length };
    format!("{:?} {:o} {length}", found.kind, found.mode)
}

fn names(entries: Vec<Entry>) -> String {
    entries.iter().map(|entry| format!("{} {:?}; ", entry.name, entry.kind)).collect()
}

/// Calls functions of `rt::fs` in the empty directory `base` and returns their results.
async fn script(base: String) -> String {
    let mut results = Results::default();
    let at = |name: &str| format!("{base}/{name}");
    macro_rules! call {
        ($function:ident($name:expr $(, $argument:expr)*)) => {
            let call = format!("{} {}", stringify!($function), $name);
            results.note(&call, fs::$function(&at($name) $(, $argument)*).await)
        };
    }
    macro_rules! content {
        ($function:ident($name:expr $(, $argument:expr)*)) => {
            let call = format!("{} {}", stringify!($function), $name);
            let content = fs::$function(&at($name) $(, $argument)*).await;
            results.note(&call, content.map(|bytes| String::from_utf8(bytes).unwrap()))
        };
    }
    macro_rules! stat {
        ($name:expr) => {
            results.note(&format!("metadata {}", $name), fs::metadata(&at($name)).await.map(describe))
        };
    }
    call!(create_dir("d", 0o2777));
    stat!("d");
    call!(create_dir("d", 0o700));
    call!(create_dir("no/d", 0o700));
    call!(create_dir_all("x/y/z", 0o750));
    stat!("x/y");
    call!(create_dir_all("x/y", 0o700));
    call!(write("f", "secret", 0o640));
    stat!("f");
    call!(create_dir_all("f", 0o700));
    call!(create_dir_all("f/g", 0o700));
    content!(read("f", 6));
    content!(read("f", 5));
    content!(read("d", 5));
    content!(read("no", 5));
    content!(read_at("f", 2, 3));
    content!(read_at("f", 5, 3));
    content!(read_at("f", 9, 3));
    call!(write("f", "new", 0o664));
    call!(append("f", "er", 0o600));
    stat!("f");
    content!(read("f", 9));
    call!(append("log", "line", 0o606));
    stat!("log");
    results.note("symlink", fs::symlink("f", &at("l")).await);
    results.note("symlink", fs::symlink("../d", &at("x/up")).await);
    results.note("symlink", fs::symlink("loop", &at("loop")).await);
    call!(read_link("l"));
    call!(read_link("f"));
    content!(read("l", 9));
    content!(read("loop", 9));
    call!(write("l", "planted", 0o600));
    call!(append("l", "planted", 0o600));
    call!(write("x/up/inside", "1", 0o600));
    content!(read("d/inside", 9));
    results.note("rename", fs::rename(&at("f"), &at("d")).await);
    results.note("rename", fs::rename(&at("x"), &at("d")).await);
    results.note("rename", fs::rename(&at("x"), &at("f")).await);
    results.note("rename", fs::rename(&at("x"), &at("x/y/w")).await);
    results.note("rename", fs::rename(&at("no"), &at("d")).await);
    results.note("rename", fs::rename(&at("log"), &at("f")).await);
    content!(read("f", 9));
    results.note("rename", fs::rename(&at("x/y"), &at("moved")).await);
    results.note("read_dir", fs::read_dir(&base).await.map(names));
    call!(read_dir("f"));
    call!(remove_file("d"));
    call!(remove_file("no"));
    call!(remove_dir("d"));
    call!(remove_dir("f"));
    call!(remove_dir("moved/z"));
    results.note("remove_tree f", crate::common::remove_tree(&at("f")).await);
    results.note("remove_tree no", crate::common::remove_tree(&at("no")).await);
    // The link leads to `d`, which must stay.
    results.note("remove_tree x", crate::common::remove_tree(&at("x")).await);
    results.note("remove_tree l", crate::common::remove_tree(&at("l")).await);
    content!(read("d/inside", 9));
    call!(remove_file("l"));
    results.note("read_dir", fs::read_dir(&base).await.map(names));
    results.note("relative", fs::read("f", 9).await);
    let space = fs::space(&base).await.unwrap();
    assert!(space.bytes.available <= space.bytes.free && space.bytes.free <= space.bytes.total, "{space:?}");
    results.0
}

const EXPECTED: &str = include_str!("data/files.txt");

#[test]
fn the_real_backend_returns_the_expected_results() {
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let results = block_on(script(folder.path().display().to_string()));
    assert!(results == EXPECTED, "{results}");
}

#[test]
fn a_pipe_in_place_of_a_file_does_not_block() {
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let pipe = format!("{}/pipe", folder.path().display());
    assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    let kinds = block_on(async {
        [
            fs::read(&pipe, 9).await.err().map(|error| error.kind()),
            fs::metadata(&pipe).await.err().map(|error| error.kind()),
        ]
    });
    assert_eq!(kinds, [Some(io::ErrorKind::InvalidInput), None]);
    assert!(block_on(fs::write(&pipe, "x", 0o600)).is_err());
}

#[test]
fn a_secret_never_has_wider_permissions_while_it_is_replaced() {
    let folder = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let path = format!("{}/token", folder.path().display());
    std::fs::write(&path, "public").unwrap();
    std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o644)).unwrap();
    block_on(fs::write(&path, "secret", 0o400)).unwrap();
    assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o7777, 0o400);
}

mod simulated {
    use super::*;
    use crate::common::{Scene, config, kind, ms, s, with_two};
    use rt::fs::Shown;
    use rt::net::{UnixListener, UnixStream};
    use simulator::{Config, DiskConfig, DiskFaults};
    use std::io::ErrorKind;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    #[test]
    fn the_simulated_backend_matches_the_real_one() {
        let results = with_two(config(), |scene| async move {
            scene.on(scene.a, async { fs::create_dir("/var/x", 0o700).await.unwrap() }).await;
            scene.on(scene.a, script("/var/x".to_owned())).await
        });
        let results = results.unwrap();
        assert!(results == EXPECTED, "{results}");
    }

    async fn names_in(scene: &Scene, path: &'static str) -> Vec<String> {
        let entries = scene.on(scene.a, fs::read_dir(path)).await.unwrap();
        entries.into_iter().map(|entry| entry.name).collect()
    }

    #[test]
    fn a_kill_keeps_all_files_and_a_power_loss_drops_recent_changes_and_the_run_directory() {
        let seen = with_two(config(), |scene| async move {
            scene.on(scene.a, fs::write("/tmp/old", "1", 0o600)).await.unwrap();
            scene.on(scene.a, fs::write("/run/old", "1", 0o600)).await.unwrap();
            scene.sleep(s(30)).await;
            scene.on(scene.a, fs::write("/tmp/new", "1", 0o600)).await.unwrap();
            scene.world.restart(scene.a);
            let killed = names_in(&scene, "/tmp").await;
            scene.world.power_off(scene.a);
            scene.world.power_on(scene.a);
            let lost = names_in(&scene, "/tmp").await;
            scene.sleep(s(30)).await;
            scene.world.power_off(scene.a);
            scene.world.power_on(scene.a);
            assert_eq!(names_in(&scene, "/run").await, [""; 0]);
            (killed, lost, names_in(&scene, "/tmp").await)
        });
        let old = vec!["old".to_owned()];
        assert_eq!(seen.unwrap(), (vec!["new".to_owned(), "old".to_owned()], old.clone(), old));
    }

    #[test]
    fn a_synced_file_survives_a_power_loss_and_moves_with_its_disk() {
        with_two(config(), |scene| async move {
            let (world, host) = (&scene.world, scene.a);
            assert!(!world.append_and_sync(host, "/tmp/data/file", b"0"), "its directory is missing");
            scene.on(host, fs::create_dir_all("/tmp/data", 0o700)).await.unwrap();
            assert!(world.append_and_sync(host, "/tmp/data/file", b"1"));
            scene.on(host, fs::append("/tmp/data/file", "2", 0o600)).await.unwrap();
            world.power_off(host);
            world.exchange_files(host, "/tmp/data", "/mnt/other");
            assert_eq!(world.file_names(host, "/tmp/data"), [""; 0]);
            assert_eq!(world.file(host, "/mnt/other/file"), Some(b"1".to_vec()));
        })
        .unwrap();
    }

    #[test]
    fn a_full_disk_refuses_new_names_and_content_and_a_failing_one_fails() {
        let disk = DiskConfig { capacity_bytes: 1000, ..DiskConfig::default() };
        let seen = with_two(Config { disk, ..config() }, |scene| async move {
            let a = scene.a;
            scene.on(a, fs::write("/tmp/f", vec![1; 600], 0o600)).await.unwrap();
            let available = scene.on(a, fs::space("/tmp")).await.unwrap().bytes.available;
            let large = kind(scene.on(a, fs::write("/tmp/g", vec![1; 600], 0o600)).await);
            scene.world.set_disk(a, DiskFaults { full: true, ..DiskFaults::default() });
            let full = kind(scene.on(a, fs::create_dir("/tmp/d", 0o700)).await);
            scene.on(a, fs::remove_file("/tmp/f")).await.unwrap();
            scene.world.set_disk(a, DiskFaults { write_error_permille: 1000, ..DiskFaults::default() });
            let failing = scene.on(a, fs::create_dir("/tmp/d", 0o700)).await.err().and_then(|it| it.raw_os_error());
            (available, large, full, failing)
        });
        let full = Some(ErrorKind::StorageFull);
        assert_eq!(seen.unwrap(), (400, full, full, Some(5)));
    }

    #[test]
    fn a_mount_is_visible_and_survives_the_removal_of_the_tree_around_it() {
        let seen = with_two(config(), |scene| async move {
            let mounts = async {
                fs::create_dir_all("/var/pod/volume", 0o700).await.unwrap();
                fs::create_dir_all("/var/data/sub", 0o700).await.unwrap();
                fs::write("/var/data/f", "1", 0o600).await.unwrap();
                fs::write("/var/pod/volume/hidden", "", 0o600).await.unwrap();
                fs::simulate_mount(Shown::Path("/var/data".into()), "/var/pod/volume").await.unwrap();
                assert_eq!(fs::read("/var/pod/volume/f", 9).await.unwrap(), b"1");
                assert_eq!(
                    kind(fs::simulate_mount(Shown::Empty { mode: 0o750, gid: 7 }, "/var/data/f").await),
                    Some(ErrorKind::NotADirectory)
                );
                let busy = Some(ErrorKind::ResourceBusy);
                assert_eq!(kind(crate::common::remove_tree("/var/pod").await), busy);
                assert_eq!(kind(crate::common::remove_tree("/var/pod/volume").await), busy);
                assert_eq!(kind(fs::rename("/var/pod/volume", "/var/x").await), busy);
                // The mount keeps its directory when the source is removed.
                crate::common::remove_tree("/var/data").await.unwrap();
                fs::write("/var/pod/volume/late", "", 0o600).await.unwrap();
                fs::simulate_unmount("/var/pod/volume").await.unwrap();
                assert_eq!(kind(fs::simulate_unmount("/var/pod/volume").await), Some(ErrorKind::InvalidInput));
                assert_eq!(super::names(fs::read_dir("/var/pod/volume").await.unwrap()), "hidden File; ");
                fs::simulate_mount(Shown::Empty { mode: 0o750, gid: 7 }, "/var/pod/volume").await.unwrap();
                fs::write("/var/pod/volume/in memory", "123", 0o600).await.unwrap();
            };
            scene.on(scene.a, mounts).await;
            scene.sleep(s(30)).await;
            scene.world.power_off(scene.a);
            scene.world.power_on(scene.a);
            let removed = async {
                crate::common::remove_tree("/var/pod").await.unwrap();
                let space = fs::space("/").await.unwrap();
                space.bytes.total - space.bytes.free
            };
            scene.on(scene.a, removed).await
        });
        assert_eq!(seen.unwrap(), 0);
    }

    #[test]
    fn simulator_b_has_the_same_files_and_sockets() {
        let backend = simulator::Backend::Turmoil;
        let seen = with_two(Config { backend, ..config() }, |scene| async move {
            scene.sleep(ms(2)).await;
            let all = async {
                fs::create_dir("/var/x", 0o700).await.unwrap();
                let results = script("/var/x".to_owned()).await;
                let listener = UnixListener::bind(SOCKET).await.unwrap();
                let mut client = UnixStream::connect(SOCKET).await.unwrap();
                client.write_all(b"!").await.unwrap();
                (results, listener.accept().await.unwrap().read_u8().await.unwrap())
            };
            scene.on(scene.a, all).await
        });
        let (results, byte) = seen.unwrap();
        assert!(results == EXPECTED && byte == b'!', "{results}");
    }

    const SOCKET: &str = "/run/agent.sock";

    #[test]
    fn unix_sockets_are_bidirectional_and_local_to_their_host() {
        let seen = with_two(config(), |scene| async move {
            let listener = scene.on(scene.a, UnixListener::bind(SOCKET)).await.unwrap();
            let mode = scene.on(scene.a, fs::metadata(SOCKET)).await.unwrap().mode;
            let elsewhere = kind(scene.on(scene.b, UnixStream::connect(SOCKET)).await);
            let echo = scene.world.spawn_on(scene.a, "echo", async move {
                let (mut read, mut write) = listener.accept().await.unwrap().into_split();
                tokio::io::copy(&mut read, &mut write).await.unwrap()
            });
            let result = scene.on(scene.a, async {
                let (mut read, mut write) = UnixStream::connect(SOCKET).await.unwrap().into_split();
                // More than the buffers of both directions hold, so that writing has to wait for reading.
                let sent = rt::task::spawn("send", async move { write.write_all(&vec![7; 1_000_000]).await.unwrap() });
                let mut bytes = Vec::new();
                read.read_to_end(&mut bytes).await.unwrap();
                sent.await.unwrap();
                bytes == vec![7; 1_000_000]
            });
            (mode, elsewhere, result.await, echo.await)
        });
        assert_eq!(seen.unwrap(), (0o600, Some(ErrorKind::NotFound), true, Ok(1_000_000)));
    }

    #[test]
    fn the_socket_of_a_killed_process_refuses_until_it_is_replaced() {
        let seen = with_two(config(), |scene| async move {
            let missing = kind(scene.on(scene.a, UnixStream::connect(SOCKET)).await);
            let _serving = scene.world.spawn_on(scene.a, "serve", async {
                let listener = UnixListener::bind(SOCKET).await.unwrap();
                std::future::pending::<()>().await;
                drop(listener);
            });
            scene.sleep(ms(1)).await;
            let twice = kind(scene.on(scene.a, UnixListener::bind(SOCKET)).await);
            scene.on(scene.a, UnixStream::connect(SOCKET)).await.unwrap();
            scene.world.restart(scene.a);
            let killed = kind(scene.on(scene.a, UnixStream::connect(SOCKET)).await);
            let listener = scene.on(scene.a, UnixListener::bind(SOCKET)).await.unwrap();
            scene.on(scene.a, UnixStream::connect(SOCKET)).await.unwrap();
            drop(listener);
            (missing, twice, killed, kind(scene.on(scene.a, UnixStream::connect(SOCKET)).await))
        });
        let refused = Some(ErrorKind::ConnectionRefused);
        assert_eq!(seen.unwrap(), (Some(ErrorKind::NotFound), Some(ErrorKind::AddrInUse), refused, refused));
    }
}
