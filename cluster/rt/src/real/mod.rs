//! The real backend: tokio and the operating system.

mod disk;
mod folder;
mod fs;
mod memory;
mod net;
mod pools;
mod process;
mod remove;
mod stand_in;
mod walk;

use crate::backend::{
    self, Backend, Cryptography, FileSystem, Output, Signer, Storage, Supervision, Task, Timer, Work,
};
use crate::cpu::{self, Pool};
use crate::random::Random;
use crate::task::{BoxFuture, JoinError, downcast};
use crate::time::nanoseconds;
use crate::tls::TlsError;
use async_trait::async_trait;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair};
use rustix::rand::{GetRandomFlags, getrandom};
use rustls::crypto::CryptoProvider;

use std::io::{self, Write};
use std::pin::Pin;
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll};
use std::time::{Duration, Instant, SystemTime};
use tokio::signal::unix::{SignalKind, signal};

pub use disk::map_exhaustion;
pub(crate) use pools::{RELEASE_MEMORY, block_on};

pub(crate) struct Real;

#[async_trait]
impl Backend for Real {
    fn spawn(&self, _: &'static str, _: Option<Supervision>, future: BoxFuture<'static, Output>) -> Box<dyn Task> {
        Box::new(pools::runtime(Pool::entered()).spawn(future))
    }

    fn spawn_apart(&self, name: &'static str, future: BoxFuture<'static, ()>) -> io::Result<()> {
        let run =
            move || tokio::runtime::Builder::new_current_thread().enable_time().build().map(|it| it.block_on(future));
        std::thread::Builder::new().name(name.to_owned()).spawn(run).map(drop)
    }

    async fn unblock(&self, name: &'static str, work: Work) -> Output {
        if let Some(output) = on_blocking_thread(work).await {
            return output;
        }
        // The runtime also drops the caller, at its next await point.
        tracing::debug!(name, "work is given up with the runtime");
        std::future::pending().await
    }

    fn compute(&self, work: &mut dyn FnMut()) {
        let runtime = tokio::runtime::Handle::try_current();
        if runtime.is_ok_and(|it| it.runtime_flavor() == tokio::runtime::RuntimeFlavor::MultiThread) {
            tokio::task::block_in_place(work)
        } else {
            work()
        }
    }

    async fn shutdown_signal(&self) {
        match (signal(SignalKind::terminate()), signal(SignalKind::interrupt())) {
            (Ok(mut terminate), Ok(mut interrupt)) => {
                tokio::select! {
                    biased;
                    _ = terminate.recv() => {}
                    _ = interrupt.recv() => {}
                }
            }
            // Without handlers, these signals terminate the process by default.
            _ => std::future::pending().await,
        }
    }

    fn count(&self, _: cpu::Work, _: usize) {}

    fn busy_ns(&self) -> u64 {
        self.monotonic_ns()
    }

    fn cores(&self) -> usize {
        static CORES: LazyLock<usize> = LazyLock::new(|| std::thread::available_parallelism().map_or(1, usize::from));
        *CORES
    }

    fn monotonic_ns(&self) -> u64 {
        static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
        nanoseconds(ORIGIN.elapsed())
    }

    fn wall_ns(&self) -> i64 {
        match SystemTime::now().duration_since(SystemTime::UNIX_EPOCH) {
            Ok(after) => i64::try_from(after.as_nanos()).unwrap_or(i64::MAX),
            Err(before) => i64::try_from(before.duration().as_nanos()).map_or(i64::MIN, |ns| -ns),
        }
    }

    fn timer(&self, deadline_ns: u64) -> Timer {
        // tokio's timer is created at the first poll, because only that is certain to happen inside its runtime.
        Box::pin(async move {
            tokio::time::sleep(Duration::from_nanos(deadline_ns.saturating_sub(Real.monotonic_ns()))).await;
        })
    }

    fn random(&self, name: &str) -> Random {
        let mut entropy = [0; 32];
        self.secret(name, &mut entropy);
        Random::from_entropy(entropy)
    }

    fn secret(&self, _: &str, bytes: &mut [u8]) {
        let mut filled = 0;
        while filled < bytes.len() {
            match getrandom(&mut bytes[filled..], GetRandomFlags::empty()) {
                Ok(n) => filled += n,
                Err(rustix::io::Errno::INTR) => {}
                Err(error) => panic!("the operating system has no randomness: {error}"),
            }
        }
    }

    fn boot_id(&self) -> String {
        match std::fs::read_to_string("/proc/sys/kernel/random/boot_id") {
            Ok(id) => id.trim().to_owned(),
            Err(_) => format!("unknown-{:016x}", self.random("boot").next_u64()),
        }
    }

    fn cryptography(&self) -> Option<&'static dyn Cryptography> {
        Some(&Real)
    }

    fn default_signer(&self) -> Option<Arc<dyn Signer>> {
        None
    }
}

#[async_trait]
impl Storage for Real {
    async fn open_dir(&self, path: &str) -> io::Result<Arc<dyn backend::Dir>> {
        Ok(Arc::new(disk::Dir::open(path).await?))
    }

    fn file_system(&self) -> Arc<dyn FileSystem> {
        Arc::new(Real)
    }

    async fn write_log(&self, bytes: &[u8]) -> io::Result<usize> {
        io::stderr().write(bytes)
    }
}

impl Cryptography for Real {
    fn provider(&self) -> Arc<CryptoProvider> {
        backend::system_provider()
    }

    fn generate_key(&self) -> Result<Vec<u8>, TlsError> {
        let key = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, &SystemRandom::new());
        Ok(key.map_err(|error| TlsError::Failed(error.to_string()))?.as_ref().to_vec())
    }
}

impl Task for tokio::task::JoinHandle<Output> {
    fn poll_join(&mut self, cx: &mut Context<'_>) -> Poll<Result<Output, JoinError>> {
        Pin::new(self)
            .poll(cx)
            .map_err(|error| if error.is_panic() { JoinError::PANICKED } else { JoinError::CANCELLED })
    }

    fn abort(&self) {
        self.abort();
    }

    fn is_finished(&self) -> bool {
        self.is_finished()
    }
}

/// Runs system calls on a blocking thread.
fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> impl Future<Output = io::Result<T>> {
    async fn run<T: 'static>(work: Work) -> io::Result<T> {
        downcast(backend::current().unblock("files", work).await)
    }
    run(Box::new(move || Box::new(work())))
}

/// Returns the output of `work`, or `None` if the runtime is shutting down. Propagates a panic to the caller.
async fn on_blocking_thread(work: Work) -> Option<Output> {
    match tokio::task::spawn_blocking(work).await {
        Ok(output) => Some(output),
        Err(error) => std::panic::resume_unwind(error.try_into_panic().ok()?),
    }
}
