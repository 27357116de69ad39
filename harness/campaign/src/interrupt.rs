//! Ctrl-C and SIGTERM: the first signal stops the campaign early, and the second one exits at once.

use crate::exit::Exit;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::signal::unix::{SignalKind, signal};

static IS_LISTENING: AtomicBool = AtomicBool::new(false);
static IS_INTERRUPTED: AtomicBool = AtomicBool::new(false);

/// Returns whether a signal has arrived since the first [`crate::Runner`] started.
pub fn is_interrupted() -> bool {
    IS_INTERRUPTED.load(Ordering::Relaxed)
}

/// Installs the signal handlers, unless they are installed already.
pub(crate) fn listen() -> std::io::Result<()> {
    if IS_LISTENING.swap(true, Ordering::Relaxed) {
        return Ok(());
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_io().build()?;
    for kind in [SignalKind::interrupt(), SignalKind::terminate()] {
        let _context = runtime.enter();
        let mut signals = signal(kind)?;
        runtime.spawn(async move {
            while signals.recv().await.is_some() {
                if IS_INTERRUPTED.swap(true, Ordering::Relaxed) {
                    std::process::exit(Exit::INTERRUPTED.code().into());
                }
                anstream::eprintln!(
                    "interrupted: reporting the trials completed so far; press Ctrl-C again to quit immediately"
                );
            }
        });
    }
    std::thread::spawn(move || runtime.block_on(std::future::pending::<()>()));
    Ok(())
}
