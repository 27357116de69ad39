//! The limit on the work of validation.

use api::field::{Errors, ROOT};

/// Maximum number of steps for validating one request, about a second of work. A step checks one value against one
/// keyword, or reads one byte of a string. The largest body takes a few million with any schema that was not built to
/// be slow.
const MAX_STEPS: usize = 50_000_000;

/// The steps that the validation of a request has taken.
#[derive(Debug, Default)]
pub(crate) struct Steps(usize);

impl Steps {
    /// Counts steps, and returns whether they are within [`MAX_STEPS`].
    pub(crate) fn take(&mut self, steps: usize) -> bool {
        self.0 = self.0.saturating_add(steps);
        self.0 <= MAX_STEPS
    }

    /// Reports an error if validation exceeded the limit. Upstream has no such limit.
    pub(crate) fn report(&self, errors: &mut Errors) {
        if self.0 > MAX_STEPS {
            errors.forbidden(&ROOT, format_args!("validation takes more than {MAX_STEPS} steps; simplify the schema"));
        }
    }
}
