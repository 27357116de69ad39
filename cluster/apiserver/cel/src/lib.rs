//! CEL as Kubernetes 1.35 uses it: type checking, estimated and counted costs, and Kubernetes' functions.
//!
//! ```text
//! source -> syntax -> check -> cost::estimate -> prepare -> Program
//!                                      Program + Bindings -> eval -> Evaluation
//!
//! let spec = Shape::object("Spec", [Field::new("replicas", Shape::integer())]);
//! let program = Environment::new().variable("self", spec).compile("self.replicas <= 5")?;
//! let evaluation = program.evaluate(&Bindings::new().json("self", &value), CALL_COST_LIMIT);
//! ```
//!
//! **Invariant:** results, errors and costs are those of cel-go in Kubernetes' environment
//! (`results_differ_from_upstream_only_where_recorded`; `workloads/differences.txt` lists the exceptions).
//!
//! **Invariant:** the time, memory and stack of an evaluation are bounded by counted steps, never by a clock
//! (`work_that_upstream_does_not_charge_reaches_the_limit`).
//!
//! # Why not the crates `cel` and `kube-cel`
//!
//! The interpreter of `cel` 0.15 has no hook at which steps could be counted or a comprehension stopped, and its maps
//! are hash maps, so a macro visits them in a different order in each run. It has no type checker, which the cost model
//! depends on. `kube-cel` 0.8 is written against the values of `cel` 0.13. That leaves the parser, which cannot be used
//! without the rest of the crate and the ANTLR runtime. Libraries are used for regular expressions, calendars and time
//! zones, semantic versions and Base64.

mod access;
mod bindings;
mod check;
mod cost;
mod eval;
mod issue;
mod library;
mod meter;
mod patch;
mod prepare;
mod program;
mod regex;
mod shape;
mod syntax;
mod tree;
mod types;
mod value;

pub use access::{AccessCheck, AccessTarget, Authorize, Decision, ResourceCheck};
pub use bindings::Bindings;
pub use program::{CompileError, Environment, EvalError, Evaluation, Output, Program};
pub use regex::{Regex, RegexError};
pub use shape::{Field, ListType, Object, REQUEST_MAX_BYTES, Shape, escape};
pub use types::{Opaque, Type};

/// Kubernetes' limit for the cost of one evaluation.
pub const CALL_COST_LIMIT: u64 = 1_000_000;
/// Kubernetes' budget for all rules of one custom resource, or all expressions of one policy binding.
pub const REQUEST_COST_BUDGET: u64 = 10_000_000;
/// Kubernetes' budget for the match conditions of one webhook or policy binding.
pub const MATCH_CONDITIONS_COST_BUDGET: u64 = 2_500_000;
