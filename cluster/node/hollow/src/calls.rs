//! Calls of the hollow runtime as the client of a real one sees them: refused, lost, unanswered or delayed.

use crate::{Hollow, RuntimeTrouble};
use kubelet::runtime::{BoxFuture, RuntimeError};
use mark::sometimes;
use rt::time::sleep;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

/// Time for which a client waits for a response. Kubernetes waits two minutes; simulations have less time.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);

/// Maximum delay of a flaky call: enough for other calls to overtake it.
const MAX_DELAY: Duration = Duration::from_secs(2);

/// Given a call's name, such as `stop_container`, returns the phases that run before and after the call's effect.
pub type CallHook = dyn Fn(&'static str) -> [CallPhase; 2] + Send + Sync;

/// Work that a [`CallHook`] adds to a call. Its error becomes that of the call.
pub type CallPhase = BoxFuture<'static, Result<(), RuntimeError>>;

/// The outcome of one call under faults.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Answered,
    /// It fails at once and has no effect.
    Refused,
    /// It times out before it has an effect.
    Stuck,
    /// It has its effect and times out.
    Unanswered,
    SlowRequest,
    SlowAnswer,
}

impl Outcome {
    fn draw(trouble: RuntimeTrouble) -> Self {
        match trouble {
            RuntimeTrouble { down: true, .. } => Outcome::Refused,
            // Most calls succeed, so that the later calls of a sequence are reached and fail too.
            RuntimeTrouble { flaky: true, mute: false, .. } => match rt::random::stream("hollow-calls").below(16) {
                0 => Outcome::Refused,
                1 => Outcome::Stuck,
                2 => Outcome::Unanswered,
                3 => Outcome::SlowRequest,
                4..=6 => Outcome::SlowAnswer,
                _ => Outcome::Answered,
            },
            RuntimeTrouble { .. } => Outcome::Answered,
        }
    }

    async fn apply<T>(
        self,
        runtime: &Hollow,
        call: impl Future<Output = Result<T, RuntimeError>>,
    ) -> Result<T, RuntimeError> {
        match self {
            Outcome::Refused => {
                sometimes!("hollow runtime away when it is called");
                return Err(RuntimeError::Refused("dial unix: connect: connection refused".to_owned()));
            }
            Outcome::SlowRequest => {
                sleep(delay()).await;
                return call.await;
            }
            Outcome::SlowAnswer => {
                let answer = call.await;
                sleep(delay()).await;
                return answer;
            }
            Outcome::Stuck => {}
            Outcome::Answered | Outcome::Unanswered => {
                let answer = call.await?;
                // Read after the call, so that the fault also affects calls that are in progress.
                if self == Outcome::Answered && !runtime.0.faults.runtime().mute {
                    return Ok(answer);
                }
                sometimes!("answer of the hollow runtime lost after the effect");
            }
        }
        sleep(CALL_TIMEOUT).await;
        Err(RuntimeError::Unanswered("context deadline exceeded".to_owned()))
    }
}

fn delay() -> Duration {
    rt::random::stream("hollow-delays").jitter(MAX_DELAY)
}

impl Hollow {
    /// Makes a call under the current faults of the runtime.
    pub(crate) fn call<'a, T: Send + 'a>(
        &'a self,
        name: &'static str,
        call: impl Future<Output = Result<T, RuntimeError>> + Send + 'a,
    ) -> BoxFuture<'a, Result<T, RuntimeError>> {
        self.hooked(name, Box::pin(Outcome::draw(self.0.faults.runtime()).apply(self, call)))
    }

    /// Starts a container under the current faults. A stuck start continues after its client has given up, as in
    /// containerd.
    pub(crate) fn call_start<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<(), RuntimeError>> {
        let outcome = Outcome::draw(self.0.faults.runtime());
        if let Outcome::Stuck = outcome {
            let (state, id) = (Arc::downgrade(&self.0), id.to_owned());
            drop(rt::task::spawn("hollow-late-start", async move {
                sleep(CALL_TIMEOUT + delay()).await;
                state.upgrade()?.start(&id).await.ok()
            }));
        }
        self.hooked("start_container", Box::pin(outcome.apply(self, self.0.start(id))))
    }

    fn hooked<'a, T: Send + 'a>(
        &self,
        name: &'static str,
        call: BoxFuture<'a, Result<T, RuntimeError>>,
    ) -> BoxFuture<'a, Result<T, RuntimeError>> {
        let Some(hook) = self.0.faults.hook() else { return call };
        Box::pin(async move {
            let [before, after] = hook(name);
            before.await?;
            let answer = call.await?;
            after.await.map(|()| answer)
        })
    }
}
