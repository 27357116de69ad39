//! Execution of jobs: the only part of the scheduler that changes the cluster.

use crate::pod::PodInfo;
use crate::preemption::{Nomination, Preemption};
use crate::schedule::Failure;
use crate::scheduler::{Job, Outcome, Task};
use crate::{claims, writes};
use api::ObjectExt;
use api::core::v1::Pod;
use client::clock::wall;
use client::{Backoff, Client, Error, Note, Recorder, Write};
use mark::sometimes;
use rt::random::Random;
use std::time::Duration;

/// Maximum number of attempts at a pod write that conflicts, each on the newest version. If a pod changes even faster,
/// the write is abandoned; the pod's next failure reports the same again.
const MAX_WRITE_ATTEMPTS: usize = 3;
/// Initial delay before a write of unknown outcome is retried.
const RETRY_BASE: Duration = Duration::from_millis(500);
/// Maximum retry delay. It allows a few attempts per lease duration; after that, a leader without a connection is
/// replaced anyway.
const RETRY_LIMIT: Duration = Duration::from_secs(5);
/// Time without an attempt after which a pod is taken to be gone: twice the longest backoff.
const FAILURE_EXPIRY: Duration = Duration::from_secs(20);

/// Name under which the scheduler's effects are recorded.
const CONTROLLER: &str = "scheduler";

/// Executes the jobs of one scheduler during one term.
#[derive(Clone)]
pub(crate) struct Performer {
    pub(crate) client: Client,
    recorder: Recorder,
    bindings: client::Attempts,
}

/// Error when another process has become the leader: nothing more may be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Deposed;

/// Result of a write.
enum WriteResult {
    Done,
    Gone,
    Failed,
}

impl Performer {
    pub(crate) fn new(client: Client, recorder: Recorder) -> Self {
        let bindings = client.failures().attempts("bind the pod").with_expiry(FAILURE_EXPIRY);
        Self { client, recorder, bindings }
    }

    /// Executes a job completely.
    pub(crate) async fn perform(&self, job: &Job, random: Random) -> Result<Outcome, Deposed> {
        match &job.task {
            Task::Bind(node) => match claims::bind(&self.client, &job.pod.pod, node).await {
                Ok(true) => self.bind(&job.pod, node, random).await,
                Err(error) if error.is_stale_fence() => Err(Deposed),
                Ok(false) | Err(_) => Ok(Outcome::Failed),
            },
            Task::Fail(failure) => self.fail(&job.pod, failure).await,
            Task::ReportGated => {
                let wrote = self.write_with_retry(&job.pod, 0, |pod| writes::gated(pod, wall())).await?;
                Ok(match wrote {
                    WriteResult::Done => Outcome::Done,
                    WriteResult::Gone => Outcome::Gone,
                    WriteResult::Failed => Outcome::Failed,
                })
            }
        }
    }

    /// Binds a pod, and repeats this until it is certain whether the pod is bound.
    ///
    /// A request of unknown outcome may be applied at any later time. If another node were chosen meanwhile, the pod
    /// could end up on a node where it is not counted. So the same binding is sent until there is a definite response.
    async fn bind(&self, pod: &PodInfo, node: &str, mut random: Random) -> Result<Outcome, Deposed> {
        let write = writes::bind(&pod.pod, node);
        let mut backoff = Backoff::new(RETRY_BASE, RETRY_LIMIT);
        let mut in_flight = false;
        loop {
            let response = self.effect(pod, 0, &write).await;
            self.bindings.record_for(&pod.key(), response.as_ref().err());
            let mut step = after_response(&response, &mut in_flight);
            if let BindStep::Read { refused } = step {
                step = after_read(&self.bound_to(pod).await, node, refused, &mut in_flight);
            }
            match step {
                BindStep::Bound => {
                    self.record(pod, &writes::note_scheduled(pod, node));
                    return Ok(Outcome::Done);
                }
                BindStep::Gone => return Ok(Outcome::Gone),
                BindStep::Failed => {
                    tracing::debug!(pod = pod.key(), node, answer = ?response, "a binding failed");
                    return Ok(Outcome::Failed);
                }
                BindStep::Deposed => return Err(Deposed),
                // After the delay, the next response decides.
                BindStep::Read { .. } | BindStep::Again => {}
            }
            rt::time::sleep(backoff.next(&mut random)).await;
        }
    }

    /// Reads from the API server where a pod is bound.
    async fn bound_to(&self, pod: &PodInfo) -> Read {
        match self.client.get::<Pod>(pod.namespace(), pod.name()).await {
            Ok(found) if found.uid() != &*pod.uid => Read::Gone,
            Ok(found) => match found.spec.and_then(|spec| spec.node_name).filter(|node| !node.is_empty()) {
                Some(node) => Read::Node(node),
                None => Read::Unbound,
            },
            Err(error) if error.is_not_found() => Read::Gone,
            Err(_) => Read::Unknown,
        }
    }

    /// Reports why a pod fits on no node, and carries out the preemption. The nomination is written before any pod is
    /// evicted, so that a new leader knows for which pod the place is reserved.
    async fn fail(&self, pod: &PodInfo, failure: &Failure) -> Result<Outcome, Deposed> {
        self.record(pod, &writes::note_failed(pod, failure));
        let say = |pod: &Pod| writes::unschedulable(pod, &failure.message, &failure.nomination, wall());
        let marked = self.write_with_retry(pod, 0, say).await?;
        let preemption = match &failure.nomination {
            Nomination::Keep | Nomination::Clear => None,
            Nomination::Preempt(preemption) => Some(preemption),
        };
        match (marked, preemption) {
            (WriteResult::Gone, _) => Ok(Outcome::Gone),
            (WriteResult::Done, None) => Ok(Outcome::Done),
            // Autoscalers add nodes only for pods that have the condition.
            (WriteResult::Failed, _) => Ok(Outcome::Failed),
            (WriteResult::Done, Some(preemption)) => self.preempt_victims(pod, preemption).await,
        }
    }

    async fn preempt_victims(&self, pod: &PodInfo, preemption: &Preemption) -> Result<Outcome, Deposed> {
        let mut outcome = Outcome::Done;
        let mut index = 1;
        for other in &preemption.no_longer_nominated {
            // Best effort: that pod's next decision writes it again.
            self.write_with_retry(other, index, writes::no_longer_nominated).await?;
            index += 1;
        }
        for victim in preemption.victims.iter().filter(|victim| !victim.pod.is_terminating()) {
            let say = |victim: &Pod| writes::preempted(victim, &pod.profile.name, wall());
            let marked = self.write_with_retry(victim, index, say).await?;
            if matches!(marked, WriteResult::Gone) {
                sometimes!("victim of preemption was gone already");
                index += 2;
                continue;
            }
            // Without the condition, a Job's failure policy would count the preemption as a failure of the pod.
            if matches!(marked, WriteResult::Failed) {
                return Ok(Outcome::Failed);
            }
            match self.effect(victim, index + 1, &Write::delete(&*victim.pod).in_any_version()).await {
                Ok(()) => self.record(pod, &writes::note_preempted(victim, pod, &preemption.node)),
                Err(error) if error.is_stale_fence() => return Err(Deposed),
                // The victim is gone, or another pod has its name now.
                Err(error) if error.is_not_found() || error.is_conflict() => {}
                Err(_) => {
                    sometimes!("victim of preemption could not be deleted");
                    outcome = Outcome::Failed;
                }
            }
            index += 2;
        }
        Ok(outcome)
    }

    /// Updates a pod, and retries on its newest version after a conflict or an internal error. If `write` returns
    /// `None`, there is nothing to write.
    async fn write_with_retry(
        &self,
        pod: &PodInfo,
        index: u64,
        write: impl Fn(&Pod) -> Option<Write>,
    ) -> Result<WriteResult, Deposed> {
        let mut newest = pod.pod.clone();
        for _ in 0..MAX_WRITE_ATTEMPTS {
            let Some(write) = write(&newest) else { return Ok(WriteResult::Done) };
            match self.effect(pod, index, &write).await {
                Ok(()) => return Ok(WriteResult::Done),
                Err(error) if error.is_stale_fence() => return Err(Deposed),
                Err(error) if error.is_not_found() => return Ok(WriteResult::Gone),
                Err(error) if error.is_conflict() || error.is_unknown() => {
                    sometimes!("status of a pod was written by others meanwhile");
                }
                Err(error) => {
                    tracing::debug!(pod = pod.key(), %error, "writing about a pod failed");
                    if error.code() != 500 {
                        return Ok(WriteResult::Failed);
                    }
                }
            }
            match self.client.get::<Pod>(pod.namespace(), pod.name()).await {
                Ok(found) if found.uid() == &*pod.uid => newest = found.into(),
                Ok(_) => return Ok(WriteResult::Gone),
                Err(error) if error.is_not_found() => return Ok(WriteResult::Gone),
                Err(_) => return Ok(WriteResult::Failed),
            }
        }
        Ok(WriteResult::Failed)
    }

    /// Records an Event in the name of the profile that schedules `pod`.
    fn record(&self, pod: &PodInfo, note: &Note) {
        self.recorder.named(&pod.profile.name).record(note);
    }

    async fn effect(&self, pod: &PodInfo, index: u64, write: &Write) -> Result<(), Error> {
        let key = pod.key();
        mark::effect(CONTROLLER, &key, index, true);
        let result = self.client.perform(write).await;
        mark::effect(CONTROLLER, &key, index, false);
        result.map(|_| ())
    }
}

/// Result of reading where a pod is bound.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Read {
    Node(String),
    Unbound,
    Gone,
    Unknown,
}

/// Next step of a binding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BindStep {
    /// Certain: the pod is bound to the chosen node.
    Bound,
    /// Certain: the pod is gone or on another node.
    Gone,
    /// Certain: the pod is not bound, and no earlier request will bind it.
    Failed,
    /// Another process is the leader.
    Deposed,
    /// The pod has to be read. `refused`: the API server has refused the binding.
    Read { refused: bool },
    /// The binding has to be sent again.
    Again,
}

/// Decides the next step after a response. `in_flight` is set while an earlier request may have been applied, or may be
/// applied later.
fn after_response(response: &Result<(), Error>, in_flight: &mut bool) -> BindStep {
    let Err(error) = response else { return BindStep::Bound };
    if error.is_stale_fence() {
        return BindStep::Deposed;
    }
    if error.is_not_found() {
        return BindStep::Gone;
    }
    if error.is_conflict() {
        sometimes!("bind conflict");
        return BindStep::Read { refused: true };
    }
    if error.is_unknown() || error.code() == 504 {
        sometimes!("outcome of a bind is unknown");
        *in_flight = true;
        return BindStep::Read { refused: false };
    }
    if error.is_refusal() || !*in_flight { BindStep::Failed } else { BindStep::Again }
}

/// Decides the next step after reading the pod. `refused` is set if the API server refused the binding; otherwise its
/// outcome is unknown.
fn after_read(read: &Read, node: &str, refused: bool, in_flight: &mut bool) -> BindStep {
    match read {
        Read::Node(bound) if bound == node => {
            sometimes!("bind that was not answered had been done");
            BindStep::Bound
        }
        Read::Node(_) | Read::Gone => BindStep::Gone,
        // The binding was refused for another reason than an existing one, such as the pod's deletion.
        Read::Unbound if refused && !*in_flight => BindStep::Failed,
        // An earlier request may still be applied.
        Read::Unbound => BindStep::Again,
        Read::Unknown => {
            *in_flight = true;
            BindStep::Again
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::Status;
    use expect_test::{Expect, expect};

    fn status(status: Status) -> Result<(), Error> {
        Err(Error::Status(Box::new(status)))
    }

    /// Shows the step after each response. Each response comes with the result of a read at that time.
    fn check(responses: &[(&str, Read)], expected: Expect) {
        let pods = api::resource::of::<Pod>();
        let (mut in_flight, mut steps) = (false, Vec::new());
        for (response, read) in responses {
            let response = match *response {
                "ok" => Ok(()),
                "conflict" => status(Status::conflict(pods, "a", "it changed")),
                "stale" => status(Status::conflict(pods, "a", "old").cause(client::error::STALE_FENCE, "", "")),
                "invalid" => status(Status::invalid(pods, "a", &[])),
                "missing" => status(Status::not_found(pods, "a")),
                "busy" => status(Status::too_many_requests("later", 1)),
                "unavailable" => status(Status::unavailable("no leader")),
                "timeout" => status(Status::timeout("no answer")),
                "unreachable" => Err(Error::Unreachable("refused".into())),
                other => Err(Error::Unknown(other.into())),
            };
            let mut step = after_response(&response, &mut in_flight);
            if let BindStep::Read { refused } = step {
                step = after_read(read, "n1", refused, &mut in_flight);
            }
            steps.push(format!("{step:?}"));
        }
        expected.assert_eq(&steps.join(", "));
    }

    fn on(node: &str) -> Read {
        Read::Node(node.to_owned())
    }

    #[test]
    fn a_definite_response_is_final() {
        for (response, expected) in [
            ("ok", expect!["Bound"]),
            ("missing", expect!["Gone"]),
            ("invalid", expect!["Failed"]),
            ("unavailable", expect!["Failed"]),
            ("busy", expect!["Failed"]),
            ("unreachable", expect!["Failed"]),
            ("stale", expect!["Deposed"]),
        ] {
            check(&[(response, Read::Unknown)], expected);
        }
    }

    #[test]
    fn after_a_conflict_the_pod_is_read() {
        check(&[("conflict", on("n1"))], expect!["Bound"]);
        check(&[("conflict", on("n2"))], expect!["Gone"]);
        check(&[("conflict", Read::Gone)], expect!["Gone"]);
        check(&[("conflict", Read::Unbound)], expect!["Failed"]);
    }

    #[test]
    fn a_binding_of_unknown_outcome_is_retried_until_it_is_certain() {
        check(&[("lost", on("n1"))], expect!["Bound"]);
        check(&[("lost", Read::Unbound), ("ok", Read::Unknown)], expect!["Again, Bound"]);
        check(&[("timeout", Read::Unbound), ("unavailable", Read::Unknown)], expect!["Again, Again"]);
        check(
            &[("lost", Read::Unknown), ("unreachable", Read::Unknown), ("busy", Read::Unknown)],
            expect!["Again, Again, Again"],
        );
        // A pod that is not bound yet may still be bound by an earlier request.
        check(
            &[("lost", Read::Unbound), ("conflict", Read::Unbound), ("conflict", on("n1"))],
            expect!["Again, Again, Bound"],
        );
        check(&[("lost", Read::Unbound), ("invalid", Read::Unknown)], expect!["Again, Failed"]);
    }

    #[test]
    fn expired_credentials_do_not_settle_a_binding_of_unknown_outcome() {
        let expired = Err(Error::Status(Box::new(api::Status::new(401, "Unauthorized", "expired"))));
        assert_eq!(after_response(&expired, &mut true), BindStep::Again);
        assert_eq!(after_response(&expired, &mut false), BindStep::Failed);
    }
}
