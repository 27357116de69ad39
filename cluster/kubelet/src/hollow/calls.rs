//! Calls of the hollow runtime as the client of a real one sees them: refused, lost, unanswered or delayed.

use super::{Hollow, RuntimeTrouble};
use crate::runtime::{BoxFuture, RuntimeError};
use mark::sometimes;
use rt::time::sleep;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

/// Longest wait of a client for an answer that does not come. Kubernetes waits two minutes; simulations have less time.
const CALL_LIMIT: Duration = Duration::from_secs(5);

/// Longest delay of a flaky call: enough for other calls to overtake it.
const LONGEST_DELAY: Duration = Duration::from_secs(2);

/// The outcome of one call under faults.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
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

impl Fate {
    fn draw(trouble: RuntimeTrouble) -> Self {
        match trouble {
            RuntimeTrouble { down: true, .. } => Fate::Refused,
            // Most calls succeed, so that the later calls of a sequence are reached and fail too.
            RuntimeTrouble { flaky: true, mute: false, .. } => match rt::random::stream("hollow-calls").below(16) {
                0 => Fate::Refused,
                1 => Fate::Stuck,
                2 => Fate::Unanswered,
                3 => Fate::SlowRequest,
                4..=6 => Fate::SlowAnswer,
                _ => Fate::Answered,
            },
            RuntimeTrouble { .. } => Fate::Answered,
        }
    }

    async fn apply<T>(
        self,
        runtime: &Hollow,
        call: impl Future<Output = Result<T, RuntimeError>>,
    ) -> Result<T, RuntimeError> {
        match self {
            Fate::Refused => {
                sometimes!("hollow runtime away when it is called");
                return Err(RuntimeError::Refused("dial unix: connect: connection refused".to_owned()));
            }
            Fate::SlowRequest => {
                sleep(delay()).await;
                return call.await;
            }
            Fate::SlowAnswer => {
                let answer = call.await;
                sleep(delay()).await;
                return answer;
            }
            Fate::Stuck => {}
            Fate::Answered | Fate::Unanswered => {
                let answer = call.await?;
                // Read after the call, so that the fault also strikes calls that are under way.
                if self == Fate::Answered && !runtime.0.faults.runtime().mute {
                    return Ok(answer);
                }
                sometimes!("answer of the hollow runtime lost after the effect");
            }
        }
        sleep(CALL_LIMIT).await;
        Err(RuntimeError::Unanswered("context deadline exceeded".to_owned()))
    }
}

fn delay() -> Duration {
    rt::random::stream("hollow-delays").jitter(LONGEST_DELAY)
}

impl Hollow {
    /// Makes a call under the present faults of the runtime.
    pub(super) fn call<'a, T: Send + 'a>(
        &'a self,
        call: impl Future<Output = Result<T, RuntimeError>> + Send + 'a,
    ) -> BoxFuture<'a, Result<T, RuntimeError>> {
        Box::pin(Fate::draw(self.0.faults.runtime()).apply(self, call))
    }

    /// Starts a container under the present faults. A start that is stuck goes on after its client has given up, as in containerd.
    pub(super) fn call_start<'a>(&'a self, id: &'a str) -> BoxFuture<'a, Result<(), RuntimeError>> {
        let fate = Fate::draw(self.0.faults.runtime());
        if let Fate::Stuck = fate {
            let (state, id) = (Arc::downgrade(&self.0), id.to_owned());
            drop(rt::task::spawn("hollow-late-start", async move {
                sleep(CALL_LIMIT + delay()).await;
                state.upgrade()?.start(&id).await.ok()
            }));
        }
        Box::pin(fate.apply(self, self.0.start(id)))
    }
}
