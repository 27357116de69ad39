//! Admission webhooks and policies as pure functions: matching, requests and decisions.
//!
//! The module `admission` of the crate `apiserver` calls these functions and the webhooks. It also has the built-in
//! admission plugins, such as LimitRanger and PodSecurity.
//!
//! ```text
//! stored objects ──rebuilt──▶ Configuration ──could_match──▶ no: nothing else to do
//!                                  │
//!   1. mutation ──next──▶ Step::Policies ─▶ Patching ─▶ patched object
//!                     └─▶ Step::Webhook ─┐
//!   3. validating_webhooks ──────────────┴▶ MatchedWebhook ──call──▶ Call ──HTTPS──▶ Outcome ──judge──▶ patched object
//!   2. policies ──────────────────────────▶ MatchedPolicy ──evaluate──▶ allowed or denied
//! ```
//!
//! The API server does all I/O: it reads the store, converts objects, sends the calls and applies their timeouts.
//! Matching has two steps because conversion can be a call too: a match first reports the version that it needs, and is
//! then given the objects in that version. Every `Err(Status)` is the response to the client.
//!
//! [`validate`] checks the expressions of a configuration that is being written, and [`policy_status`] computes the
//! status of a policy. Behaviour and messages follow `k8s.io/apiserver/pkg/admission/plugin`.
//!
//! **Invariant:** nothing can block a change of a policy, and only a policy can block a change of a webhook, so a
//! broken one can always be removed (`configurations_are_exempt`).

mod configuration;
mod expressions;
mod json_patch;
mod matching;
mod mutation;
mod policy;
mod remarks;
mod request;
mod spec;
mod validation;
mod warnings;
mod webhook;

pub use configuration::{Configuration, GROUP, KINDS};
pub use mutation::{Mutation, Step};
pub use policy::{MatchedPolicy, ParamKind, Params, Patch, Patching, Run, built_in_shape, policy_status};
pub use remarks::{Annotations, Remarks};
pub use request::{Authorize, Decision, Objects, Operation, Request};
pub use validation::validate;
pub use warnings::Warnings;
pub use webhook::{Call, Client, Endpoint, MAX_RESPONSE_BYTES, MatchedWebhook, Outcome};

#[cfg(test)]
mod tests;
