//! The table of the backend's operations and their errors, from which the guards of all handles are generated.
//!
//! Processes get only guarded handles. So a new method of the backend does not compile until it has a row here, and a
//! row needs at least one error. A method with a default body consists of other operations.

use super::errors::*;
use super::paths::{self, SharedPath};
use super::streams::{self, Gate};
use super::{Hit, Operation, hit};
use crate::backend::{Machine, has_real_files};
use async_trait::async_trait;
use bytes::Bytes;
use rt::backend::{self, Change, KernelChange, Lock, Statics};
use rt::folder::{Held, Sharing};
use rt::fs::{Entry, Metadata, Shown, Space, Usage};
use rt::process::{self, MemoryLimit};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// A handle whose calls are subject to the faults of its host.
pub(crate) struct Guarded<T> {
    pub(super) inner: T,
    /// The path of its file or directory, if it has one.
    path: Option<SharedPath>,
    pub(super) reading: Gate,
    pub(super) writing: Gate,
}

impl<T> Guarded<T> {
    pub(crate) const fn new(inner: T) -> Self {
        Self { inner, path: None, reading: Gate::Open, writing: Gate::Open }
    }

    fn at(inner: T, path: String) -> Self {
        Self { path: Some(paths::open(path)), ..Self::new(inner) }
    }

    /// Returns the path of the handle's file, or of the one called `name` in its directory.
    fn file(&self, name: Option<&Path>) -> String {
        let own = self.path.as_ref().map(|path| rt::lock(path).clone()).unwrap_or_default();
        match name.filter(|name| !name.as_os_str().is_empty()) {
            Some(name) => Path::new(&own).join(name).to_string_lossy().into_owned(),
            None => own,
        }
    }
}

/// Returns all operations.
pub fn operations() -> impl Iterator<Item = Operation> {
    TABLE.iter().copied().chain([streams::READ, streams::WRITE])
}

/// Returns whether an operation belongs to [`rt::disk`], which reports all exhausted resources alike.
pub(super) fn is_of_disk(operation: &str) -> bool {
    ["dir.", "file.", "storage.open_dir"].iter().any(|prefix| operation.starts_with(prefix))
}

/// Implements traits of the backend for their guards, and declares `TABLE`. In a row, `at` names the argument with the
/// file, `to` that with its new name, and `in` the function that guards the result. The methods after `other` cannot
/// fail.
macro_rules! table {
    ($(impl $trait:ident for $inner:ty as $group:literal {
        $(async fn $name:ident($($argument:ident: $type:ty),*) $(at $file:ident)? $(to $target:ident)?
            $(in $guard:ident)? -> $output:ty: $($errno:ident)+;)*
    } sync {
        $(fn $sync_name:ident($($sync_argument:ident: $sync_type:ty),*) $(at $sync_file:ident)? -> $sync_output:ty:
            $($sync_errno:ident)+;)*
    } other { $($other:tt)* })*) => {
        const TABLE: &[Operation] = &[$(
            $(Operation { name: concat!($group, ".", stringify!($name)), errors: &[$($errno),+], can_wait: true },)*
            $(Operation {
                name: concat!($group, ".", stringify!($sync_name)),
                errors: &[$($sync_errno),+],
                can_wait: false,
            },)*
        )*];

        $(#[async_trait]
        impl backend::$trait for Guarded<$inner> {
            $(async fn $name(&self, $($argument: $type),*) -> io::Result<$output> {
                let file = || self.file([$(Some(Path::new(&$file)),)? None][0]);
                match hit(concat!($group, ".", stringify!($name)), &file) {
                    Some(Hit::Fail(error)) => return Err(error),
                    Some(Hit::Wait(wait)) => wait.await,
                    None => {}
                }
                $(let $guard = {
                    let path = file();
                    |output| $guard(output, path)
                };)?
                self.inner.$name($($argument),*).await $(.map($guard))?
                    $(.inspect(|()| paths::rename(&file(), self.file(Some(Path::new($target))))))?
            })*

            $(fn $sync_name(&self, $($sync_argument: $sync_type),*) -> io::Result<$sync_output> {
                let file = || self.file([$(Some(Path::new(&$sync_file)),)? None][0]);
                if let Some(Hit::Fail(error)) = hit(concat!($group, ".", stringify!($sync_name)), &file) {
                    return Err(error);
                }
                self.inner.$sync_name($($sync_argument),*)
            })*

            $($other)*
        })*
    };
}

table! {
    impl Storage for Machine as "storage" {
        async fn open_dir(path: &str) at path in dir -> Arc<dyn backend::Dir>: EIO EACCES EMFILE ENOSPC EROFS;
        async fn write_log(bytes: &[u8]) -> usize: EPIPE ENOSPC EIO;
    } sync {} other {
        fn file_system(&self) -> Arc<dyn backend::FileSystem> {
            Arc::new(Guarded::new(self.inner.file_system()))
        }
    }

    impl Process for Machine as "process" {} sync {
        fn write(stream: process::Stream, text: &str) -> (): EPIPE ENOSPC EIO;
        fn directory() -> String: EACCES ENOMEM;
        fn read_input(path: &str) at path -> String: EIO EACCES EMFILE;
        fn host_name() -> String: EMFILE;
    } other {
        fn variable(&self, name: &str) -> Option<String> {
            self.inner.variable(name)
        }
        fn is_terminal(&self, stream: process::Stream) -> bool {
            self.inner.is_terminal(stream)
        }
        fn open_files_limit(&self) -> u64 {
            self.inner.open_files_limit()
        }
        fn memory_limit(&self) -> Option<MemoryLimit> {
            self.inner.memory_limit()
        }
        fn statics(&self) -> Arc<Statics> {
            self.inner.statics()
        }
    }

    impl Network for Machine as "net" {
        async fn connect_tcp(address: SocketAddr) in tcp_stream -> Box<dyn backend::TcpStream>:
            EHOSTUNREACH ENETUNREACH ECONNREFUSED ETIMEDOUT EADDRNOTAVAIL EMFILE EPERM;
        async fn bind_tcp(address: &str) in tcp_listener -> Box<dyn backend::TcpListener>:
            EADDRINUSE EADDRNOTAVAIL EMFILE;
        async fn bind_or_stand_in(address: SocketAddr) in tcp_listener -> Box<dyn backend::TcpListener>:
            EADDRINUSE EADDRNOTAVAIL EMFILE;
        async fn bind_udp(address: &str) in udp_socket -> Box<dyn backend::UdpSocket>: EADDRINUSE EADDRNOTAVAIL EMFILE;
        async fn connect_unix(path: &str) at path in stream -> Box<dyn backend::Stream>: ECONNREFUSED EACCES EMFILE;
        async fn bind_unix(path: &str, mode: u32) at path in unix_listener -> Box<dyn backend::UnixListener>:
            EACCES EMFILE ENOSPC EROFS;
        async fn lookup_host(address: &str) -> Vec<SocketAddr>: EAI_AGAIN EMFILE;
    } sync {
        fn configure(change: KernelChange) -> (): ENOMEM ENOBUFS EPERM;
    } other {}

    impl TcpListener for Box<dyn backend::TcpListener> as "listener" {
        async fn accept() in accepted -> (Box<dyn backend::TcpStream>, SocketAddr): EMFILE ECONNABORTED ENOBUFS EPERM;
    } sync {
        fn local_addr() -> SocketAddr: ENOBUFS;
    } other {}

    impl UnixListener for Box<dyn backend::UnixListener> as "unix_listener" {
        async fn accept() in stream -> Box<dyn backend::Stream>: EMFILE ECONNABORTED ENOBUFS;
    } sync {} other {}

    impl TcpStream for Box<dyn backend::TcpStream> as "stream" {} sync {
        fn local_addr() -> SocketAddr: ENOBUFS;
        fn peer_addr() -> SocketAddr: ENOTCONN;
        fn set_nodelay(nodelay: bool) -> (): ENOBUFS;
        fn allow_pauses() -> (): ENOBUFS;
    } other {}

    impl UdpSocket for Box<dyn backend::UdpSocket> as "udp" {
        async fn connect(address: &str) -> (): ENETUNREACH EADDRNOTAVAIL;
        async fn send(datagram: &[u8]) -> usize: ENOBUFS ECONNREFUSED EPERM;
        async fn send_to(datagram: &[u8], to: SocketAddr) -> usize: ENOBUFS ENETUNREACH EPERM;
        async fn recv_from(buffer: &mut [u8]) -> (usize, SocketAddr): ECONNREFUSED ENOMEM;
    } sync {
        fn local_addr() -> SocketAddr: ENOBUFS;
    } other {}

    impl Dir for Arc<dyn backend::Dir> as "dir" {
        async fn sub(name: &str) at name in dir -> Arc<dyn backend::Dir>: EIO EMFILE ENOSPC EROFS;
        async fn lock(name: &str) at name -> Lock: EIO ENOLCK EMFILE EROFS;
        async fn list() -> Vec<String>: EIO EMFILE;
        async fn sizes() -> BTreeMap<String, u64>: EIO EMFILE;
        async fn exists(name: &str) at name -> bool: EIO EACCES ENOMEM;
        async fn create(name: &str) at name in open_file -> Arc<dyn backend::File>: EIO ENOSPC EDQUOT EMFILE EROFS;
        async fn open_file(name: &str) at name in open_file -> Arc<dyn backend::File>: EIO EACCES EMFILE EROFS;
        async fn rename(from: &str, new: &str) at from to new -> (): EIO ENOSPC EROFS;
        async fn remove(name: &str) at name -> (): EIO EPERM EROFS;
        async fn sync() -> (): EIO ENOSPC EROFS;
    } sync {} other {
        fn path(&self) -> &str {
            self.inner.path()
        }
    }

    impl File for Arc<dyn backend::File> as "file" {
        async fn size() -> u64: EIO ENOMEM;
        async fn read_at(offset: u64, len: usize) -> Vec<u8>: EIO;
        async fn write_at(offset: u64, data: Bytes) -> (): EIO ENOSPC EDQUOT EROFS;
        async fn allocate(len: u64) -> (): EIO ENOSPC EDQUOT EROFS;
        async fn set_len(len: u64) -> (): EIO EROFS;
        async fn sync_data() -> (): EIO ENOSPC EDQUOT EROFS;
    } sync {} other {
        async fn size_at(&self, path: String) -> Option<u64> {
            self.inner.size_at(path).await
        }
    }

    impl FileSystem for Arc<dyn backend::FileSystem> as "fs" {
        async fn create_dir(path: &str, mode: u32) at path -> (): EIO ENOSPC EROFS;
        async fn create_dir_all(path: &str, mode: u32) at path -> (): EIO ENOSPC EROFS;
        async fn read_at(path: &str, offset: u64, limit: usize) at path -> Vec<u8>: EIO EACCES EMFILE;
        async fn write(path: &str, bytes: Bytes, mode: u32) at path -> (): EIO ENOSPC EMFILE EROFS;
        async fn append(path: &str, bytes: Bytes, mode: u32) at path -> (): EIO ENOSPC EMFILE EROFS;
        async fn symlink(path: &str, target: String) at path -> (): EIO ENOSPC EROFS;
        async fn read_link(path: &str) at path -> String: EIO EACCES;
        async fn rename(path: &str, to: String) at path -> (): EIO ENOSPC EROFS;
        async fn remove_file(path: &str) at path -> (): EIO EPERM EROFS;
        async fn remove_dir(path: &str) at path -> (): EIO EPERM EROFS;
        async fn metadata(path: &str) at path -> Metadata: EIO EACCES;
        async fn read_dir(path: &str) at path -> Vec<Entry>: EIO EACCES EMFILE;
        async fn space(path: &str) at path -> Space: EIO;
        async fn open_folder(path: &str) at path in folder -> Arc<dyn backend::Folder>: EIO EACCES EMFILE;
        async fn simulate_mount(path: &str, shown: Shown) at path -> (): ENOMEM EPERM;
        async fn simulate_unmount(path: &str) at path -> (): ENOMEM EPERM;
    } sync {} other {}

    impl Folder for Arc<dyn backend::Folder> as "folder" {
        async fn hold(path: PathBuf, create: Option<u32>) at path -> Held: EIO ENOSPC EMFILE;
        async fn metadata(path: PathBuf) at path -> Metadata: EIO EMFILE;
        async fn entries(path: PathBuf) at path -> Vec<Entry<OsString>>: EIO EMFILE;
        async fn read_at(path: PathBuf, offset: u64, limit: usize) at path -> (Vec<u8>, Metadata): EIO EMFILE;
        async fn read_link(path: PathBuf) at path -> PathBuf: EIO EMFILE;
        async fn usage(path: PathBuf) at path -> Usage: EIO EMFILE;
        async fn share(sharing: Sharing) -> (): EIO EPERM EROFS;
        async fn change(path: PathBuf, change: Change) at path -> (): EIO ENOSPC EMFILE EROFS;
    } sync {} other {}
}

/// A real directory stays unguarded, because it replaces the default method `replace`.
fn dir(inner: Arc<dyn backend::Dir>, _: String) -> Arc<dyn backend::Dir> {
    let path = inner.path().to_owned();
    if has_real_files() { inner } else { Arc::new(Guarded::at(inner, path)) }
}

fn open_file(inner: Arc<dyn backend::File>, path: String) -> Arc<dyn backend::File> {
    Arc::new(Guarded::at(inner, path))
}

fn folder(inner: Arc<dyn backend::Folder>, path: String) -> Arc<dyn backend::Folder> {
    Arc::new(Guarded::at(inner, path))
}

fn stream(inner: Box<dyn backend::Stream>, _: String) -> Box<dyn backend::Stream> {
    Box::new(Guarded::new(inner))
}

fn tcp_stream(inner: Box<dyn backend::TcpStream>, _: String) -> Box<dyn backend::TcpStream> {
    Box::new(Guarded::new(inner))
}

fn accepted(
    (inner, from): (Box<dyn backend::TcpStream>, SocketAddr),
    path: String,
) -> (Box<dyn backend::TcpStream>, SocketAddr) {
    (tcp_stream(inner, path), from)
}

fn tcp_listener(inner: Box<dyn backend::TcpListener>, _: String) -> Box<dyn backend::TcpListener> {
    Box::new(Guarded::new(inner))
}

fn unix_listener(inner: Box<dyn backend::UnixListener>, path: String) -> Box<dyn backend::UnixListener> {
    Box::new(Guarded::at(inner, path))
}

fn udp_socket(inner: Box<dyn backend::UdpSocket>, _: String) -> Box<dyn backend::UdpSocket> {
    Box::new(Guarded::new(inner))
}
