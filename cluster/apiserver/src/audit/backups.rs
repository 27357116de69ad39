//! Rotated files: their names, their removal and their compression.
//!
//! As in Kubernetes, `audit.log` becomes `audit-2026-01-02T15-04-05.000.log`, with the time of the rotation in UTC.

use super::AuditFile;
use super::event::now;
use api::Timestamp;
use rt::disk::Dir;
use std::collections::BTreeSet;
use std::io;
use streams::Gzip;

const GZIP_SUFFIX: &str = ".gz";
/// The default level of gzip.
const GZIP_LEVEL: i32 = 6;
/// Bytes to compress at once, which takes milliseconds.
const CHUNK_BYTES: usize = 256 << 10;

/// The files of a directory to remove or compress.
#[derive(Debug, Default)]
struct Plan<'a> {
    remove: Vec<&'a str>,
    compress: Vec<&'a str>,
}

/// Returns the name of the backup of `log` that is made at `time`.
pub fn name(log: &str, time: Timestamp) -> String {
    let (stem, extension) = split(log);
    format!("{stem}-{}{extension}", time.strftime("%Y-%m-%dT%H-%M-%S%.3f"))
}

/// Returns the time of a backup of `log`, or `None` for any other file.
fn time_of(log: &str, file: &str) -> Option<Timestamp> {
    let (stem, extension) = split(log);
    let (date, clock) = file.strip_prefix(stem)?.strip_prefix('-')?.strip_suffix(extension)?.split_once('T')?;
    format!("{date}T{}Z", clock.replace('-', ":")).parse().ok().filter(|time| name(log, *time) == file)
}

fn split(log: &str) -> (&str, &str) {
    log.split_at(log.rfind('.').unwrap_or(log.len()))
}

/// Removes backups beyond the maximum age or count, and compresses the others if that is configured.
pub async fn tidy(file: &AuditFile) -> io::Result<()> {
    let dir = file.dir().await?;
    let names = dir.list().await?;
    let plan = plan(file, &names, now());
    for name in plan.remove {
        dir.remove(name).await?;
    }
    for name in plan.compress {
        let target = format!("{name}{GZIP_SUFFIX}");
        // An earlier attempt may have been interrupted.
        if names.contains(&target) {
            dir.remove(&target).await?;
        }
        let compressed = compress(&dir, name, &target).await;
        let removed = dir.remove(if compressed.is_ok() { name } else { &target }).await;
        compressed.and(removed)?;
    }
    Ok(())
}

fn plan<'a>(file: &AuditFile, names: &'a [String], now: Timestamp) -> Plan<'a> {
    let dated = |name: &'a String| {
        let time = time_of(file.name(), name).or_else(|| time_of(file.name(), name.strip_suffix(GZIP_SUFFIX)?));
        Some((time?, name))
    };
    let backups: BTreeSet<_> = names.iter().filter_map(dated).collect();
    let oldest = file.max_age.and_then(|age| now.checked_sub(age).ok());
    let (mut plan, mut newer) = (Plan::default(), BTreeSet::new());
    for (time, name) in backups.into_iter().rev() {
        // A backup and its compressed copy count as one.
        newer.insert(time);
        if file.max_backups.is_some_and(|most| newer.len() > most) || oldest.is_some_and(|oldest| time < oldest) {
            plan.remove.push(name);
        } else if file.compress && !name.ends_with(GZIP_SUFFIX) {
            plan.compress.push(name);
        }
    }
    plan
}

async fn compress(dir: &Dir, from: &str, to: &str) -> io::Result<()> {
    let (source, target) = (dir.open_file(from).await?, dir.create(to).await?);
    let (mut gzip, mut read, mut written) = (Gzip::new(GZIP_LEVEL), 0, 0);
    loop {
        let piece = source.read_at(read, CHUNK_BYTES).await?;
        let is_last = piece.len() < CHUNK_BYTES;
        let output = rt::task::compute(|| gzip.push(&piece, is_last)).map_err(io::Error::other)?;
        let at = written;
        (read, written) = (read + piece.len() as u64, written + output.len() as u64);
        target.write_at(at, output).await?;
        if is_last {
            target.sync_data().await?;
            return dir.sync().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn only_backups_of_this_log_are_removed_by_count_and_age() {
        let names = [
            "audit-2026-01-01T00-00-00.000.log.gz",
            "audit-2026-01-08T00-00-00.000.log",
            "audit-2026-01-09T15-04-05.120.log",
            "audit-2026-01-09T15-04-05.120.log.gz",
            "audit-2020-01-01T00-00.log",
            "audit-s2-2020-01-01T00-00-00.000.log",
            "audit.log",
        ]
        .map(str::to_owned);
        let check = |max_backups, days: Option<u64>, remove: &[usize], compress: &[usize]| {
            let max_age = days.map(|days| Duration::from_secs(days * 86_400));
            let file =
                AuditFile { path: "/a/audit.log".to_owned(), max_bytes: 1, max_backups, max_age, compress: true };
            let plan = plan(&file, &names, "2026-01-10T00:00:00Z".parse().unwrap());
            let named = |indices: &[usize]| indices.iter().map(|index| &*names[*index]).collect::<Vec<_>>();
            assert_eq!((plan.remove, plan.compress), (named(remove), named(compress)));
        };
        check(None, None, &[], &[2, 1]);
        check(Some(2), None, &[0], &[2, 1]);
        check(Some(5), Some(1), &[1, 0], &[2]);
    }
}
