//! The flags for scheduled snapshots.

use crate::cli::args::config_file::File;
use crate::server::backup::{Destination, Schedule};
use clap::Args;
use std::num::NonZeroUsize;
use std::time::Duration;

#[derive(Debug, Default, Args)]
#[command(next_help_heading = "Scheduled snapshots")]
pub struct ScheduleArgs {
    /// Directory in which this server saves snapshots, preferably on another disk, or `none` to save none. [default:
    /// DATA-DIR/snapshots, or FILE.snapshots with --encryption-key-file]
    #[arg(long, value_name = "DIR")]
    pub snapshot_dir: Option<String>,
    /// Time between snapshots, such as 30m or 24h. [default: 6h]
    #[arg(long, value_name = "DURATION")]
    pub snapshot_interval: Option<String>,
    /// Number of its snapshots that this server keeps, if the disk has room for them. [default: 8]
    #[arg(long, value_name = "N")]
    pub snapshot_retention: Option<String>,
}

impl ScheduleArgs {
    /// Builds the snapshot schedule from the flags and the file.
    ///
    /// # Errors
    /// Returns a one-sentence message if a setting is invalid.
    pub fn schedule(self, file: &mut File<'_>) -> Result<Schedule, String> {
        let every = file.one(self.snapshot_interval, "snapshot-interval");
        let keep = file.one(self.snapshot_retention, "snapshot-retention");
        let destination = match file.one(self.snapshot_dir, "snapshot-dir").map(|dir| dir.value).as_deref() {
            None | Some("") => Destination::BesideKeys,
            Some("none") => Destination::None,
            Some(dir) => Destination::Dir(dir.to_owned()),
        };
        let default = Schedule::default();
        Ok(Schedule {
            destination,
            interval: every.map_or(Ok(default.interval), |setting| setting.read(interval))?,
            retention: keep.map_or(Ok(default.retention), |setting| setting.read(retention))?,
        })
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

    fn schedule(text: &str) -> Result<Schedule, String> {
        let source = Source { path: "c.toml".to_owned(), text: text.to_owned() };
        ScheduleArgs::default().schedule(&mut source.parse::<ScheduleArgs>()?)
    }

    #[test]
    fn a_schedule_is_read_from_the_file_and_errors_include_the_line() {
        assert_eq!(schedule(""), Ok(Schedule::default()));
        let read = schedule("snapshot-dir = 'd'\nsnapshot-interval = '1h30m'\nsnapshot-retention = 3").unwrap();
        assert_eq!((read.interval.as_secs(), read.retention.get()), (5400, 3));
        assert_eq!(read.destination, Destination::Dir("d".to_owned()));
        for wrong in ["interval = '5'", "interval = '-1h'", "interval = '10ms'", "retention = 0"] {
            let error = schedule(&format!("snapshot-dir = 'd'\nsnapshot-{wrong}")).unwrap_err();
            assert!(error.starts_with("c.toml, line 2: ") && error.contains("is not a valid"), "{error}");
        }
        assert_eq!(schedule("snapshot-dir = 'none'").unwrap().destination, Destination::None);
    }
}
