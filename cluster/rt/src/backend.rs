//! The interface between this crate's modules and a backend: the real machine or a simulator.
//!
//! Each method serves the public function of the same name, whose documentation is its contract. Arguments are checked
//! before they get here. Nothing is generic, so a backend is compiled once and no caller depends on its code.
//!
//! Only backends use this module. Threads start with the real backend; a simulator selects its own with [`enter`].

use crate::folder::{Held, Sharing};
use crate::fs::{Entry, Metadata, Shown, Space, Usage};
use crate::net::{Filter, Names, OwnedReadHalf, OwnedWriteHalf, Redirects};
use crate::process;
use crate::random::Random;
use crate::real::Real;
use crate::task::{BoxFuture, JoinError};
use crate::tls::{PublicKey, TlsError};
use async_trait::async_trait;
use bytes::Bytes;
use rustls::crypto::CryptoProvider;
use std::any::Any;
use std::cell::Cell;
use std::ffi::OsString;
use std::io;
use std::marker::PhantomData;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncWrite};

pub use crate::real::map_exhaustion;
pub use crate::tls::provider::system_provider;

/// Everything outside the memory of a process.
#[async_trait]
pub trait Backend: Network + Process + Storage + Sync {
    fn spawn(
        &self,
        name: &'static str,
        supervision: Option<Supervision>,
        future: BoxFuture<'static, Output>,
    ) -> Box<dyn Task>;
    /// Runs a task on a thread of its own, which the process does not wait for when it exits.
    fn spawn_apart(&self, name: &'static str, future: BoxFuture<'static, ()>) -> io::Result<()>;
    async fn unblock(&self, name: &'static str, work: Work) -> Output;
    /// Calls `work` exactly once.
    fn compute(&self, work: &mut dyn FnMut());
    async fn shutdown_signal(&self);
    /// Returns the fault of all [contained](crate::contain) work on an object.
    fn poison(&self, _namespace: &str, _name: &str) -> Option<Poison> {
        None
    }
    /// Receives the payload of a panic that was contained.
    fn contained(&self, _payload: &(dyn Any + Send)) {}

    fn count(&self, work: crate::cpu::Work, amount: usize);
    /// Returns a time in nanoseconds that advances while the current task works.
    fn busy_ns(&self) -> u64;
    fn cores(&self) -> usize;

    /// Returns the nanoseconds since an origin that the backend chooses.
    fn monotonic_ns(&self) -> u64;
    /// Returns the nanoseconds since 1970 in UTC.
    fn wall_ns(&self) -> i64;
    /// Returns a timer that fires when [`Self::monotonic_ns`] reaches `deadline_ns`.
    fn timer(&self, deadline_ns: u64) -> Timer;

    fn random(&self, name: &str) -> Random;
    fn secret(&self, name: &str, bytes: &mut [u8]);
    fn boot_id(&self) -> String;

    /// Returns `None` on a host without TLS.
    fn cryptography(&self) -> Option<&'static dyn Cryptography>;
    /// Returns the signer of a [`TokenKey`](crate::tls::TokenKey) for which no key was loaded.
    fn default_signer(&self) -> Option<Arc<dyn Signer>>;
}

/// A fault of the work on an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Poison {
    Panic,
    /// Work that can wait does not begin.
    Hang,
}

thread_local!(static SELECTED: Cell<Option<&'static dyn Backend>> = const { Cell::new(None) });

/// Selects `backend` for this thread until the guard is dropped.
pub fn enter(backend: &'static dyn Backend) -> Entered {
    Entered { previous: SELECTED.replace(Some(backend)), not_send: PhantomData }
}

/// Guard that restores the previous backend of its thread.
#[must_use = "dropping it restores the previous backend"]
pub struct Entered {
    previous: Option<&'static dyn Backend>,
    not_send: PhantomData<*const ()>,
}

impl Drop for Entered {
    fn drop(&mut self) {
        SELECTED.set(self.previous);
    }
}

pub(crate) fn current() -> &'static dyn Backend {
    SELECTED.get().unwrap_or(&Real)
}

/// The real backend. Another backend may use its files, whose system calls then run by [`Backend::unblock`].
pub const REAL: &dyn Backend = &Real;

pub(crate) fn is_real() -> bool {
    SELECTED.get().is_none()
}

/// The output of a task or of [`Work`], with its type erased.
pub type Output = Box<dyn Any + Send>;

/// A computation that may block.
pub type Work = Box<dyn FnOnce() -> Output + Send>;

/// A timer. It is not polled again after it has fired.
pub type Timer = Pin<Box<dyn Future<Output = ()> + Send + Sync>>;

/// A held lock, which is released when it is dropped.
pub type Lock = Box<dyn Send + Sync>;

/// The attributes of a task that is restarted after a panic.
#[derive(Clone, Debug, Default)]
pub struct Supervision {
    /// The subject that distinguishes it from other tasks of the same name.
    pub subject: Option<Arc<str>>,
}

/// The handle of a spawned task. Dropping it detaches the task.
pub trait Task: Send + Sync {
    fn poll_join(&mut self, cx: &mut Context<'_>) -> Poll<Result<Output, JoinError>>;
    fn abort(&self);
    fn is_finished(&self) -> bool;
}

/// The backend of [`process`].
pub trait Process {
    fn variable(&self, name: &str) -> Option<String>;
    fn write(&self, stream: process::Stream, text: &str) -> io::Result<()>;
    fn is_terminal(&self, stream: process::Stream) -> bool;
    /// Returns the absolute path of the working directory.
    fn directory(&self) -> io::Result<String>;
    fn read_input(&self, path: &str) -> io::Result<String>;
    fn host_name(&self) -> io::Result<String>;
    fn open_files_limit(&self) -> u64;
    fn memory_limit(&self) -> Option<process::MemoryLimit>;
    fn statics(&self) -> Arc<Statics>;
}

/// The state that this crate keeps for each process. A `static` would be shared by the processes of a simulation.
#[derive(Default)]
pub struct Statics {
    pub(crate) log: crate::log::Queue,
    pub(crate) names: crate::net::dial::KnownNames,
}

/// The backend of [`disk`](crate::disk), [`fs`](crate::fs) and [`log`](crate::log).
#[async_trait]
pub trait Storage {
    async fn open_dir(&self, path: &str) -> io::Result<Arc<dyn Dir>>;
    fn file_system(&self) -> Arc<dyn FileSystem>;
    /// Writes the first bytes to standard error, and returns their number. It may block the thread, so only a task of
    /// [`Backend::spawn_apart`] calls it.
    async fn write_log(&self, bytes: &[u8]) -> io::Result<usize>;
}

/// The backend of [`tls`](crate::tls): cryptographic operations that need randomness.
pub trait Cryptography: Sync {
    /// Returns the provider of handshakes, and of the signatures of certificates and tokens.
    fn provider(&self) -> Arc<CryptoProvider>;
    /// Creates a P-256 key, in PKCS#8 and DER.
    fn generate_key(&self) -> Result<Vec<u8>, TlsError>;
}

/// The backend of [`net`](crate::net).
#[async_trait]
pub trait Network {
    async fn connect_tcp(&self, address: SocketAddr) -> io::Result<Box<dyn TcpStream>>;
    /// Connects with a firewall mark on all packets. A network without marks ignores it.
    async fn connect_marked(&self, address: SocketAddr, _mark: u32) -> io::Result<Box<dyn TcpStream>> {
        self.connect_tcp(address).await
    }
    async fn bind_tcp(&self, address: &str) -> io::Result<Box<dyn TcpListener>>;
    async fn bind_or_stand_in(&self, address: SocketAddr) -> io::Result<Box<dyn TcpListener>>;
    async fn bind_udp(&self, address: &str) -> io::Result<Box<dyn UdpSocket>>;
    /// Returns a copy of the socket with which another process listens at `address`.
    fn share_tcp(&self, _address: SocketAddr, _pid: u32) -> io::Result<Box<dyn TcpListener>> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Returns a copy of the socket that another process has bound to `address`.
    fn share_udp(&self, _address: SocketAddr, _pid: u32) -> io::Result<Box<dyn UdpSocket>> {
        Err(io::ErrorKind::Unsupported.into())
    }
    async fn connect_unix(&self, path: &str) -> io::Result<Box<dyn Stream>>;
    async fn bind_unix(&self, path: &str, mode: u32) -> io::Result<Box<dyn UnixListener>>;
    async fn lookup_host(&self, address: &str) -> io::Result<Vec<SocketAddr>>;
    fn configure(&self, change: KernelChange) -> io::Result<()>;
}

/// A change to the network settings of a host.
#[derive(Debug)]
pub enum KernelChange {
    AddAddress(IpAddr),
    RemoveAddress(IpAddr),
    Redirects(Redirects),
    Names(Names),
    Filter(Filter),
}

/// A connection over TCP or a Unix socket.
pub trait Stream: AsyncRead + AsyncWrite + Send + Sync + Unpin {
    fn into_split(self: Box<Self>) -> (OwnedReadHalf, OwnedWriteHalf);
}

/// The backend of [`net::TcpStream`](crate::net::TcpStream).
pub trait TcpStream: Stream {
    fn local_addr(&self) -> io::Result<SocketAddr>;
    fn peer_addr(&self) -> io::Result<SocketAddr>;
    fn set_nodelay(&self, nodelay: bool) -> io::Result<()>;
    fn allow_pauses(&self) -> io::Result<()> {
        Ok(())
    }
}

/// The backend of [`net::TcpListener`](crate::net::TcpListener).
#[async_trait]
pub trait TcpListener: Send + Sync {
    async fn accept(&self) -> io::Result<(Box<dyn TcpStream>, SocketAddr)>;
    fn local_addr(&self) -> io::Result<SocketAddr>;
}

/// The backend of [`net::UnixListener`](crate::net::UnixListener).
#[async_trait]
pub trait UnixListener: Send + Sync {
    async fn accept(&self) -> io::Result<Box<dyn Stream>>;
}

/// The backend of [`net::UdpSocket`](crate::net::UdpSocket).
#[async_trait]
pub trait UdpSocket: Send + Sync {
    async fn connect(&self, address: &str) -> io::Result<()>;
    async fn send(&self, datagram: &[u8]) -> io::Result<usize>;
    async fn send_to(&self, datagram: &[u8], to: SocketAddr) -> io::Result<usize>;
    async fn recv_from(&self, buffer: &mut [u8]) -> io::Result<(usize, SocketAddr)>;
    fn local_addr(&self) -> io::Result<SocketAddr>;
}

/// The backend of [`disk::Dir`](crate::disk::Dir).
#[async_trait]
pub trait Dir: Send + Sync {
    async fn sub(&self, name: &str) -> io::Result<Arc<dyn Dir>>;
    async fn lock(&self, name: &str) -> io::Result<Lock>;
    async fn list(&self) -> io::Result<Vec<String>>;
    async fn sizes(&self) -> io::Result<std::collections::BTreeMap<String, u64>>;
    async fn exists(&self, name: &str) -> io::Result<bool>;
    async fn create(&self, name: &str) -> io::Result<Arc<dyn File>>;
    async fn open_file(&self, name: &str) -> io::Result<Arc<dyn File>>;
    async fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    async fn remove(&self, name: &str) -> io::Result<()>;
    async fn sync(&self) -> io::Result<()>;
    async fn replace(&self, name: &str, unfinished: &str, data: Bytes) -> io::Result<()> {
        self.remove(unfinished).await.or_else(crate::disk::ignore_not_found)?;
        let file = self.create(unfinished).await?;
        file.write_at(0, data).await?;
        file.sync_data().await?;
        self.rename(unfinished, name).await?;
        self.sync().await
    }
    fn path(&self) -> &str;
}

/// The backend of [`disk::File`](crate::disk::File).
#[async_trait]
pub trait File: Send + Sync {
    async fn size(&self) -> io::Result<u64>;
    async fn read_at(&self, offset: u64, len: usize) -> io::Result<Vec<u8>>;
    async fn write_at(&self, offset: u64, data: Bytes) -> io::Result<()>;
    async fn allocate(&self, len: u64) -> io::Result<()>;
    async fn set_len(&self, len: u64) -> io::Result<()>;
    async fn sync_data(&self) -> io::Result<()>;
    async fn size_at(&self, path: String) -> Option<u64>;
    async fn write_and_sync(&self, offset: u64, data: Bytes, path: String) -> io::Result<io::Result<Option<u64>>> {
        self.write_at(offset, data).await?;
        Ok(self.sync_data().await.and(Ok(self.size_at(path).await)))
    }
}

/// The backend of [`fs`](crate::fs). `path` is the file that a call reads, creates or changes.
#[async_trait]
pub trait FileSystem: Send + Sync {
    async fn create_dir(&self, path: &str, mode: u32) -> io::Result<()>;
    async fn create_dir_all(&self, path: &str, mode: u32) -> io::Result<()>;
    async fn read_at(&self, path: &str, offset: u64, limit: usize) -> io::Result<Vec<u8>>;
    async fn write(&self, path: &str, bytes: Bytes, mode: u32) -> io::Result<()>;
    async fn append(&self, path: &str, bytes: Bytes, mode: u32) -> io::Result<()>;
    async fn symlink(&self, path: &str, target: String) -> io::Result<()>;
    async fn read_link(&self, path: &str) -> io::Result<String>;
    async fn rename(&self, path: &str, to: String) -> io::Result<()>;
    async fn remove_file(&self, path: &str) -> io::Result<()>;
    async fn remove_dir(&self, path: &str) -> io::Result<()>;
    async fn metadata(&self, path: &str) -> io::Result<Metadata>;
    async fn read_dir(&self, path: &str) -> io::Result<Vec<Entry>>;
    async fn space(&self, path: &str) -> io::Result<Space>;
    async fn open_folder(&self, path: &str) -> io::Result<Arc<dyn Folder>>;
    async fn simulate_mount(&self, path: &str, shown: Shown) -> io::Result<()>;
    async fn simulate_unmount(&self, path: &str) -> io::Result<()>;
}

/// The backend of [`folder::Folder`](crate::folder::Folder). Paths consist of plain names, and may be empty.
#[async_trait]
pub trait Folder: Send + Sync {
    async fn hold(&self, path: PathBuf, create: Option<u32>) -> io::Result<Held>;
    async fn metadata(&self, path: PathBuf) -> io::Result<Metadata>;
    async fn entries(&self, path: PathBuf) -> io::Result<Vec<Entry<OsString>>>;
    async fn read_at(&self, path: PathBuf, offset: u64, limit: usize) -> io::Result<(Vec<u8>, Metadata)>;
    async fn read_link(&self, path: PathBuf) -> io::Result<PathBuf>;
    async fn usage(&self, path: PathBuf) -> io::Result<Usage>;
    async fn share(&self, sharing: Sharing) -> io::Result<()>;
    async fn change(&self, path: PathBuf, change: Change) -> io::Result<()>;
}

/// A change to one name in a [`Folder`].
#[derive(Debug)]
pub enum Change {
    CreateDir { mode: u32 },
    Write { bytes: Bytes, mode: u32 },
    Append { bytes: Bytes },
    Symlink { target: String },
    Rename { to: PathBuf },
    RemoveFile,
    RemoveDirAll,
    Owner { uid: u32, gid: u32 },
    Mode { mode: u32 },
}

/// The backend of [`TokenKey`](crate::tls::TokenKey).
pub trait Signer: Send + Sync {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, TlsError>;
    fn verifies(&self, message: &[u8], signature: &[u8]) -> bool;
    fn public(&self) -> Option<PublicKey>;
}
