//! Finds why an object is not ready, not rolled out, not reachable or not gone: the logic of `seaworthy why`.
//!
//! ```text
//! Question ──▶ decide (pure) ──▶ Answer: a tree of findings
//!                ▲       │ the reads that it lacks
//!              Facts ◀── fetch ◀──GET── API server
//! ```
//!
//! The decision is repeated until it lacks nothing, so only the objects on the way to a cause are read. Reasons come
//! from the components: the controllers' planners run on the fetched objects, and the scheduler and the kubelet have
//! left theirs in statuses and Events. An Event counts only while the object is in the state that it describes.
//!
//! **Invariant:** an object that cannot be read is never taken to be missing (`a_refused_read_is_no_cause`).
//!
//! **Invariant:** an answer is bounded, and has no control characters (`equal_pods_are_grouped`,
//! `text_of_users_is_escaped_and_cut`).

mod answer;
pub mod evidence;
mod fetch;
mod finding;
mod kinds;
pub mod kubeconfig;
mod planner;
mod question;
#[cfg(test)]
mod tests;
mod view;

pub use answer::{Answer, Verdict};
pub use fetch::ask;
pub use question::Question;

use answer::printable;
use view::{Read, View};

/// The reason why there is no answer, with a remedy.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The question or the kubeconfig is invalid.
    #[error("{}", printable(.0))]
    Usage(String),
    /// The object does not exist, or cannot be read.
    #[error("{}", printable(.0))]
    Failed(String),
}

/// Answers a question. The result is final if the view lacks no read afterwards.
fn decide(view: &View<'_>, question: &Question) -> Result<Answer, Error> {
    let resource = question.resource(view)?;
    let namespace = if resource.namespaced { question.namespace.as_str() } else { "" };
    let name = format!("{} {}", resource.kind, question.name);
    let found = view.metadata(Read::metadata(&resource, namespace, &question.name));
    let found = found.map_err(|unseen| unseen.into_error(&name))?;
    let Some(metadata) = found.first() else {
        let list = format!("kubectl get {}", resource.qualified());
        return Err(Error::Failed(match namespace {
            "" => format!("{name} does not exist; `{list}` lists those that do"),
            _ => format!("{name} does not exist in namespace {namespace}; find it with `{list} -A`, and set -n"),
        }));
    };
    Ok(Answer::new(view, kinds::examine(view, &resource, metadata)))
}
