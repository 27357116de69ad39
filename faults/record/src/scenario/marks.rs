//! Checks the marks that faults wait for.

use crate::Config;
use faults::Trigger;

/// Checks that each fault that waits for a mark names one of `marks`.
///
/// # Errors
/// Returns one sentence with the unknown mark and the most similar one.
pub fn check_marks(config: &Config, marks: &[&str]) -> Result<(), String> {
    for (number, fault) in (1..).zip(config.rules.iter().flat_map(|rules| &rules.injections)) {
        if let Trigger::Marked { mark, .. } = &fault.when
            && mark != faults::injector::RARE_MARK
            && !marks.contains(&mark.as_str())
        {
            let nearest = crate::nearest(mark, marks).unwrap_or(&"");
            let place = match super::step_of(fault) {
                Some(step) => format!("{}, step {step}", config.scenario),
                None => format!("{}, entry {number} of `strikes`", config.scenario),
            };
            return Err(format!("{place}: `mark` is {mark:?}, which does not exist; the nearest is {nearest:?}"));
        }
    }
    Ok(())
}
