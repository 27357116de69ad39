//! Schedules of CronJobs: the searches forwards and backwards agree on a tick.

use super::Outcome;
use api::Timestamp;
use api::cron::{self, Schedule};

/// Half an hour before the clocks in Berlin skip an hour, on 29 March 2026.
const NOW_S: i64 = 1_774_744_200;

/// Returns schedules with every kind of range and descriptor.
pub fn samples() -> Vec<Vec<u8>> {
    ["*/5 1-4,23 ? jan-Jun/2 mon", "30 2 29 2 *", "0 0 1,15 * 0-6/3", "@every 1h30m5.5s", "@weekly"]
        .map(Vec::from)
        .into()
}

/// Checks the next tick of a schedule.
pub fn check(input: &[u8]) -> Outcome {
    let schedule = Schedule::parse(&String::from_utf8_lossy(input))?;
    let zone = cron::time_zone("Europe/Berlin").expect("the zones are compiled in");
    let now = Timestamp::from_second(NOW_S).expect("it is in range");
    let Some(next) = schedule.next(&zone, now) else { return Ok("never".to_owned()) };
    assert!(next > now, "the next tick is at {next}");
    let later = schedule.next(&zone, next).unwrap_or(next);
    assert_eq!(schedule.latest(&zone, now, later), Some(later));
    Ok(String::new())
}
