//! Checks real-time order: an operation must not see a state older than one that was known before it was invoked.

use faults::Ns;
use record::Operation;

/// An operation's place in the serial order.
#[derive(Clone, Copy)]
pub(crate) struct SerialPosition<'a> {
    pub(crate) op: &'a Operation,
    pub(crate) revision: i64,
    /// True if the client received the response, so that later operations have to respect it.
    pub(crate) answered: bool,
    /// True if the operation created its revision. Then it must be newer than every revision known before, not just as
    /// new.
    pub(crate) makes: bool,
}

/// An operation that is older in the serial order than something known before it was invoked.
pub(crate) struct StaleOperation<'a> {
    pub(crate) position: SerialPosition<'a>,
    /// Newest revision known when the operation was invoked.
    pub(crate) known: i64,
    /// Operation whose response contained that revision, or `None` if the harness saw it.
    pub(crate) by: Option<&'a Operation>,
}

/// Returns the operations that are older than a revision known at their invocation, from earlier responses or from the
/// harness (`seen`: time and revision). Responses at the same instant count as concurrent. Takes `O(n log n)`.
pub(crate) fn stale_operations<'a>(
    positions: &mut [SerialPosition<'a>],
    seen: impl Iterator<Item = (Ns, i64)>,
) -> Vec<StaleOperation<'a>> {
    let mut known: Vec<(Ns, i64, Option<&'a Operation>)> =
        positions.iter().filter(|p| p.answered).map(|p| (p.op.completed_ns, p.revision, Some(p.op))).collect();
    known.extend(seen.map(|(at_ns, revision)| (at_ns, revision, None)));
    known.sort_by_key(|(at_ns, revision, _)| (*at_ns, *revision));
    positions.sort_by_key(|p| p.op.invoked_ns);

    let mut known = known.into_iter().peekable();
    let mut newest = (i64::MIN, None);
    let mut stale = Vec::new();
    for position in positions.iter() {
        while let Some((_, revision, by)) = known.next_if(|(at_ns, ..)| *at_ns < position.op.invoked_ns) {
            if revision > newest.0 {
                newest = (revision, by);
            }
        }
        if position.revision < newest.0 || (position.makes && position.revision == newest.0) {
            stale.push(StaleOperation { position: *position, known: newest.0, by: newest.1 });
        }
    }
    stale
}

impl StaleOperation<'_> {
    /// Describes the violation.
    pub(crate) fn text(&self) -> String {
        let op = self.position.op;
        let verb = if self.position.makes { "created" } else { "returned" };
        let by = match self.by {
            Some(by) => format!("operation {} returned revision {}", by.id, self.known),
            None => format!("the testbed observed revision {}", self.known),
        };
        format!(
            "operation {} of client {} {verb} revision {}, but was invoked after {by}",
            op.id, op.client, self.position.revision
        )
    }
}
