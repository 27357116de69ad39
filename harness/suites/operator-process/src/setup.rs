//! The input of a campaign, which all its runs share.

use crate::manifests::Manifests;
use operator_checks::Ignore;
use operator_checks::steps::Step;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// The operator, its manifests and the steps of its users.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Setup {
    /// The operator's program and its arguments.
    pub command: Vec<String>,
    pub manifests: Manifests,
    pub steps: Vec<Step>,
    /// True if the steps are derived from a sample.
    pub is_derived: bool,
    /// The first step that concerns the object under test. The operator must react to it or to a later one.
    pub first_tested_step: usize,
    /// The namespace of objects that name none.
    pub namespace: String,
    /// The namespace in the operator's kubeconfig.
    pub operator_namespace: String,
    /// The operator's identity. Without one, it may do anything.
    pub account: Option<Account>,
    pub ignore: Vec<Ignore>,
    /// Time without a change after which a calm run is at rest.
    pub rest: Duration,
    /// Time for which a trial waits for the operator's retry, while the same differences remain.
    pub recovery: Duration,
    /// Time in which the operator must start, and each step must come to rest.
    pub timeout: Duration,
    /// The port on which the operator serves its webhooks.
    pub webhook_port: u16,
    /// True if each run has a network namespace of its own.
    pub is_isolated: bool,
}

/// A service account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Account {
    pub namespace: String,
    pub name: String,
}

impl Account {
    pub(crate) fn user(&self) -> String {
        format!("system:serviceaccount:{}:{}", self.namespace, self.name)
    }

    pub(crate) fn groups(&self) -> [String; 3] {
        ["serviceaccounts".to_owned(), format!("serviceaccounts:{}", self.namespace), "authenticated".to_owned()]
            .map(|group| format!("system:{group}"))
    }
}

impl Setup {
    /// Returns the time that starts and the testbed's own requests may take.
    pub(crate) fn start_timeout(&self) -> Duration {
        /// A short `--timeout` is meant for the steps, and must not fail a large program or definition.
        const MINIMUM: Duration = Duration::from_secs(60);
        self.timeout.max(MINIMUM)
    }

    /// Returns whether the user has excluded a field of an object from the comparison.
    pub(crate) fn ignores(&self, object: &str, field: &str) -> bool {
        self.ignore.iter().any(|rule| rule.covers(object, field))
    }

    /// Returns whether the cluster comes to rest after a step, so that its state can be compared.
    pub(crate) fn rests_after(&self, step: usize) -> bool {
        self.steps.get(step).is_none_or(|next| next.at.is_none())
    }

    /// Returns the step with this number. Step 0 is the operator's start.
    pub(crate) fn step(&self, number: usize) -> Option<&Step> {
        self.steps.get(number.checked_sub(1)?)
    }

    /// Describes a step by its number and action.
    pub(crate) fn describe(&self, step: usize) -> String {
        match self.step(step) {
            Some(action) => format!("step {step} ({action})"),
            None => "the operator's start".to_owned(),
        }
    }
}
