//! Periodic jobs. A loop that has ended or hangs reports no error, so only the age of its last round shows it.

use crate::{AtRest, Text};
use rt::lock;
use rt::time::Instant;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// Time that a round may take beyond its period, such as for the timeout of a request.
const ROUND_TIME: Duration = Duration::from_secs(10);

/// The time at which each periodic job of a process is due next. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Jobs(Arc<Mutex<BTreeMap<&'static str, Instant>>>);

impl Jobs {
    /// Returns the wait for the next round of a job. The job is expected to call this again for as long as its process
    /// runs.
    pub fn pause(&self, job: &'static str, period: Duration) -> rt::time::Sleep {
        let pause = rt::time::sleep(period);
        lock(&self.0).insert(job, pause.deadline());
        pause
    }

    /// Adds the delay of each job to the response to a scrape.
    pub fn write_metrics(&self, text: &mut Text) {
        let help = "Time since the next round of a periodic job was due.";
        let mut family = text.held("seaworthy_job_overdue_seconds", help, AtRest::AtMost(ROUND_TIME.as_secs()));
        let now = Instant::now();
        for (job, due) in lock(&self.0).iter() {
            family.count(&[("name", job)], (now.max(*due) - *due).as_secs());
        }
    }
}
