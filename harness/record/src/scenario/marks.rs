//! Checks the marks that strikes wait for.

use crate::Config;
use faults::Trigger;
use std::collections::BTreeSet;

/// Checks that each strike that waits for a mark names one of `marks`.
///
/// # Errors
/// Returns one sentence with the unknown mark and the most similar one.
pub fn check_marks(config: &Config, marks: &[&str]) -> Result<(), String> {
    for (number, fault) in (1..).zip(config.rules.iter().flat_map(|rules| &rules.strikes)) {
        if let Trigger::Marked { mark, .. } = &fault.when
            && !marks.contains(&mark.as_str())
        {
            let nearest = marks.iter().min_by_key(|it| distance(it, mark)).unwrap_or(&"");
            let place = format!("{}, strike {number}", config.scenario);
            return Err(format!("{place}: `mark` is {mark:?}, which does not exist; the nearest is {nearest:?}"));
        }
    }
    Ok(())
}

/// Returns the number of pairs of adjacent bytes that only one of the texts has.
fn distance(one: &str, other: &str) -> usize {
    let pairs = [one, other].map(|text| text.as_bytes().windows(2).collect::<BTreeSet<_>>());
    pairs[0].symmetric_difference(&pairs[1]).count()
}
