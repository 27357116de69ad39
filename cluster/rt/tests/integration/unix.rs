//! Real Unix sockets.

use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;

use rt::net::{UnixListener, UnixStream};
use rt::task::{block_on, spawn};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Temporary directory of one test, removed on drop.
struct TestDir(tempfile::TempDir);

impl TestDir {
    fn new() -> TestDir {
        TestDir(tempfile::tempdir().unwrap())
    }

    fn path(&self, name: &str) -> String {
        self.0.path().join(name).to_str().unwrap().to_owned()
    }
}

#[test]
fn streams_carry_bytes_both_ways_and_only_their_owner_may_connect() {
    let folder = TestDir::new();
    let path = folder.path("socket");
    block_on(async {
        let listener = UnixListener::bind(&path).await.unwrap();
        assert_eq!(std::fs::metadata(&path).unwrap().permissions().mode() & 0o7777, 0o600);
        let echo = spawn("echo", async move {
            let (mut read, mut write) = listener.accept().await.unwrap().into_split();
            tokio::io::copy(&mut read, &mut write).await.unwrap()
        });
        let mut stream = UnixStream::connect(&path).await.unwrap();
        stream.write_all(b"there and back").await.unwrap();
        stream.shutdown().await.unwrap();
        let mut bytes = Vec::new();
        stream.read_to_end(&mut bytes).await.unwrap();
        assert_eq!((bytes.as_slice(), echo.await), (&b"there and back"[..], Ok(14)));
    });
}

#[test]
fn a_socket_is_replaced_only_after_its_listener_is_gone() {
    let folder = TestDir::new();
    let path = folder.path("socket");
    block_on(async {
        let missing = UnixStream::connect(&path).await;
        assert_eq!(missing.err().unwrap().kind(), ErrorKind::NotFound);
        let first = UnixListener::bind(&path).await.unwrap();
        let second = UnixListener::bind(&path).await;
        assert_eq!(second.err().unwrap().kind(), ErrorKind::AddrInUse);
        drop(first);
        let refused = UnixStream::connect(&path).await;
        assert_eq!(refused.err().unwrap().kind(), ErrorKind::ConnectionRefused);
        let _third = UnixListener::bind(&path).await.unwrap();
        UnixStream::connect(&path).await.unwrap();
    });
}

#[test]
fn a_file_that_is_not_a_socket_is_left_alone() {
    let folder = TestDir::new();
    let path = folder.path("notes");
    std::fs::write(&path, "precious").unwrap();
    let bound = block_on(UnixListener::bind(&path));
    assert_eq!(bound.err().unwrap().kind(), ErrorKind::AddrInUse);
    assert_eq!(std::fs::read(&path).unwrap(), b"precious");
}
