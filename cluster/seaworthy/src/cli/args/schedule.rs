//! The flags for scheduled snapshots.

use crate::cli::args::config_file::File;
use crate::server::backup::Schedule;
use clap::Args;
use std::num::NonZeroUsize;
use std::time::Duration;

/// The defaults cover two days, so that a mistake can still be undone on the day after.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(6 * 3600);
const DEFAULT_RETENTION: NonZeroUsize = NonZeroUsize::new(8).expect("it is not zero");

#[derive(Debug, Default, Args)]
#[command(next_help_heading = "Scheduled snapshots")]
pub struct ScheduleArgs {
    /// Directory in which this server saves snapshots, preferably on another disk. [default: no scheduled snapshots]
    #[arg(long, value_name = "DIR")]
    pub snapshot_dir: Option<String>,
    /// Time between snapshots, such as 30m or 24h. [default: 6h]
    #[arg(long, value_name = "DURATION")]
    pub snapshot_interval: Option<String>,
    /// Number of its snapshots that this server keeps. [default: 8]
    #[arg(long, value_name = "N")]
    pub snapshot_retention: Option<String>,
}

impl ScheduleArgs {
    /// Builds the snapshot schedule from the flags and the file, if one is set.
    ///
    /// # Errors
    /// Returns a one-sentence message if a setting is invalid.
    pub fn schedule(self, file: &mut File<'_>) -> Result<Option<Schedule>, String> {
        let every = file.one(self.snapshot_interval, "snapshot-interval");
        let keep = file.one(self.snapshot_retention, "snapshot-retention");
        let dir = file.one(self.snapshot_dir, "snapshot-dir");
        let Some(dir) = dir.filter(|dir| !dir.value.is_empty()) else {
            let missing = "scheduled snapshots need a directory; set --snapshot-dir";
            return every.or(keep).map_or(Ok(None), |setting| setting.read(|_| Err(missing)));
        };
        Ok(Some(Schedule {
            dir: dir.value,
            interval: every.map_or(Ok(DEFAULT_INTERVAL), |setting| setting.read(interval))?,
            retention: keep.map_or(Ok(DEFAULT_RETENTION), |setting| setting.read(retention))?,
        }))
    }
}

fn interval(text: &str) -> Result<Duration, String> {
    let parsed = api::go::parse_unsigned_duration(text);
    let valid = parsed.filter(|interval| interval.as_secs() >= 1);
    valid.ok_or_else(|| format!("{text} is not a valid snapshot interval; use 1s or more, such as 30m or 24h"))
}

fn retention(text: &str) -> Result<NonZeroUsize, String> {
    text.parse().map_err(|_| format!("{text} is not a valid number of snapshots to keep; the minimum is 1"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::args::config_file::Source;

    fn schedule(text: &str) -> Result<Option<Schedule>, String> {
        let source = Source { path: "c.toml".to_owned(), text: text.to_owned() };
        ScheduleArgs::default().schedule(&mut source.parse::<ScheduleArgs>()?)
    }

    #[test]
    fn a_schedule_is_read_from_the_file_and_errors_include_the_line() {
        assert_eq!(schedule(""), Ok(None));
        let read =
            schedule("snapshot-dir = 'd'\nsnapshot-interval = '1h30m'\nsnapshot-retention = 3").unwrap().unwrap();
        assert_eq!((read.dir.as_str(), read.interval.as_secs(), read.retention.get()), ("d", 5400, 3));
        for wrong in ["interval = '5'", "interval = '-1h'", "interval = '10ms'", "retention = 0"] {
            let error = schedule(&format!("snapshot-dir = 'd'\nsnapshot-{wrong}")).unwrap_err();
            assert!(error.starts_with("c.toml, line 2: ") && error.contains("is not a valid"), "{error}");
        }
        assert!(schedule("snapshot-retention = 3").unwrap_err().ends_with("set --snapshot-dir"));
    }
}
