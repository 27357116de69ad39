//! Connections to host names, which survive a silent name server and a silent address.
//!
//! A lookup runs in a task of its own, so it outlives the timeout of its caller, and serves the next attempt. With the
//! first of two name servers silent, glibc takes 5 s, which is longer than most callers wait.
//!
//! **Invariant:** a caller that retries connects, however slow lookups are
//! (`a_slow_name_server_delays_only_the_first_attempts`).

use crate::backend::{self, Statics, TcpStream};
use crate::time::{Sleep, sleep, timeout};
use crate::{lock, task, watch};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::Poll;
use std::time::Duration;

/// Time after which a connection uses the last addresses of a name instead of waiting for its lookup.
const LOOKUP_PATIENCE: Duration = Duration::from_millis(250);
/// Time after which the next address is tried beside a silent one, as RFC 8305 recommends.
const ATTEMPT_DELAY: Duration = Duration::from_millis(250);
/// Maximum number of names whose addresses are kept: far more than servers, webhooks and providers together.
const MAX_NAMES: usize = 1024;

/// The result of a lookup, in a form that can be cloned.
type Answer = Result<Vec<SocketAddr>, (ErrorKind, String)>;

/// The names that a process has looked up.
#[derive(Default)]
pub(crate) struct KnownNames(Mutex<BTreeMap<String, Name>>);

#[derive(Default)]
struct Name {
    /// The last addresses that were found.
    addresses: Vec<SocketAddr>,
    /// The running lookup. Callers share it, because each one occupies a thread.
    lookup: Option<watch::Receiver<Option<Answer>>>,
}

/// A running lookup. It is unregistered even if its task is dropped.
struct Lookup {
    statics: Arc<Statics>,
    address: String,
    answer: watch::Sender<Option<Answer>>,
}

/// Connects to `host:port` or `ip:port`.
pub(super) async fn connect(address: &str) -> io::Result<Box<dyn TcpStream>> {
    match address.parse() {
        Ok(address) => backend::current().connect_tcp(address).await,
        Err(_) => connect_to_any(resolve(address).await?).await,
    }
}

async fn resolve(address: &str) -> io::Result<Vec<SocketAddr>> {
    let (known, mut lookup) = look_up(address);
    let answered = async {
        let answer = lookup.wait_for(Option::is_some).await.ok().and_then(|answer| answer.clone());
        let answer = answer.ok_or(ErrorKind::Interrupted)?;
        answer.map_err(|(kind, text)| io::Error::new(kind, text))
    };
    if known.is_empty() {
        return answered.await;
    }
    match timeout(LOOKUP_PATIENCE, answered).await {
        Ok(Ok(addresses)) => Ok(addresses),
        Ok(Err(error)) if error.kind() == ErrorKind::NotFound => Err(error),
        Ok(Err(_)) | Err(_) => Ok(known),
    }
}

/// Starts a lookup unless one is running. Also returns the last addresses of the name.
fn look_up(address: &str) -> (Vec<SocketAddr>, watch::Receiver<Option<Answer>>) {
    let statics = backend::current().statics();
    let mut names = lock(&statics.names.0);
    if names.len() >= MAX_NAMES && !names.contains_key(address) {
        names.extract_if(.., |_, name| name.lookup.is_none()).next();
    }
    let name = names.entry(address.to_owned()).or_default();
    let known = name.addresses.clone();
    if let Some(running) = &name.lookup {
        return (known, running.clone());
    }
    let (answer, running) = watch::channel(None);
    name.lookup = Some(running.clone());
    drop(names);
    drop(task::spawn("lookup", Lookup { statics, address: address.to_owned(), answer }.run()));
    (known, running)
}

impl Lookup {
    async fn run(self) {
        let found = super::lookup_host(&self.address).await;
        self.answer.send_replace(Some(found.map_err(|error| (error.kind(), error.to_string()))));
    }
}

impl Drop for Lookup {
    fn drop(&mut self) {
        let mut names = lock(&self.statics.names.0);
        let known = names.remove(&self.address).map(|name| name.addresses).unwrap_or_default();
        let addresses = match self.answer.borrow().clone() {
            Some(Ok(found)) => found,
            Some(Err((ErrorKind::NotFound, _))) => Vec::new(),
            Some(Err(_)) | None => known,
        };
        if !addresses.is_empty() {
            names.insert(self.address.clone(), Name { addresses, lookup: None });
        }
    }
}

/// Returns the first connection that succeeds, or else the last error. Each attempt begins when the one before it has
/// failed or is late.
async fn connect_to_any(addresses: Vec<SocketAddr>) -> io::Result<Box<dyn TcpStream>> {
    let mut untried = addresses.into_iter();
    let mut attempts = Vec::new();
    let mut delay: Option<Sleep> = None;
    let mut last_error = None;
    poll_fn(|cx| {
        loop {
            if delay.as_mut().is_none_or(|delay| Pin::new(delay).poll(cx).is_ready()) {
                attempts.extend(untried.next().map(|address| backend::current().connect_tcp(address)));
                delay = (untried.len() > 0).then(|| sleep(ATTEMPT_DELAY));
                if delay.is_some() {
                    continue;
                }
            }
            if attempts.is_empty() {
                return Poll::Ready(Err(last_error.take().unwrap_or_else(|| ErrorKind::InvalidInput.into())));
            }
            let ended = attempts.iter_mut().enumerate().find_map(|(at, attempt)| match attempt.as_mut().poll(cx) {
                Poll::Ready(result) => Some((at, result)),
                Poll::Pending => None,
            });
            match ended {
                None => return Poll::Pending,
                Some((_, Ok(stream))) => return Poll::Ready(Ok(stream)),
                Some((at, Err(error))) => {
                    drop(attempts.remove(at));
                    last_error = Some(error);
                    delay = None;
                }
            }
        }
    })
    .await
}
