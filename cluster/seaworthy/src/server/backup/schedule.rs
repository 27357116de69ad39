//! Decides when a server takes a snapshot, and where it goes.
//!
//! Each server follows its own schedule, so that the snapshots do not all end up on the leader's disk. With a bucket,
//! the retention applies there, and the directory keeps only the newest file.
//!
//! **Invariant:** a cluster takes snapshots without being asked (`a_new_cluster_takes_snapshots_and_prunes_them`).

use super::bucket;
use super::error::{BackupError, at};
use super::file::{Verified, absolute};
use super::format::{Header, fingerprint};
use super::series::{Series, surplus};
use super::source::Source;
use crate::pki::identity::IdentityError;
use crate::pki::join::{JoinToken, Role};
use crate::server::admin::LastSnapshot;
use client::clock::wall;
use cloud::aws::Bucket;
use roles::{StoreHandle, files};
use rt::Live;
use rt::disk::Dir;
use rt::time::{Instant, sleep, timeout};
use std::io::ErrorKind;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// The defaults cover two days, so that a mistake can still be undone on the day after.
const DEFAULT_INTERVAL: Duration = Duration::from_secs(6 * 3600);
const DEFAULT_RETENTION: NonZeroUsize = NonZeroUsize::new(8).expect("it is not zero");

/// Interval between checks whether a snapshot is due. A check does no I/O.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum delay after a failure, because an attempt may write gigabytes before it fails. Also the interval at which
/// the server looks whether its snapshots are still there.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(60);
/// Time after which a directory counts as hung. A full store of 8 GiB is written and read in this time at 5 MB/s.
const TIMEOUT: Duration = Duration::from_secs(3600);

/// A new cluster is set up within hours. So a snapshot is also due after this time, if the revision has grown by this
/// factor.
const YOUNG_SECONDS: u64 = 300;
const GROWTH: i64 = 4;

/// Time for which the first snapshot waits for the controllers, which may be turned off.
const CONTROLLERS_TIMEOUT: Duration = Duration::from_secs(60);

/// The file in the data directory that names the last `--snapshot-dir` that got a snapshot.
const USED_DIR: &str = "snapshot-dir";
/// The file that tells that directory from an empty mount point. It is hidden, so that snapshots can be moved away.
const MARK: &str = ".seaworthy";

/// The settings of scheduled snapshots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schedule {
    pub destination: Destination,
    /// Time from the start of one snapshot to the start of the next.
    pub interval: Duration,
    /// Number of files that this server keeps, if they fit.
    pub retention: NonZeroUsize,
}

/// The place of scheduled snapshots.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Destination {
    /// On the disk of the encryption keys, because a snapshot and the token in the data directory reveal them.
    BesideKeys,
    /// A directory, which other servers and clusters may share.
    Dir(String),
    /// None are taken.
    None,
}

impl Default for Schedule {
    fn default() -> Self {
        Self { destination: Destination::BesideKeys, interval: DEFAULT_INTERVAL, retention: DEFAULT_RETENTION }
    }
}

/// Takes snapshots forever, and keeps `failure` up to date.
pub(super) async fn run(schedule: Schedule, source: Source, bucket: Option<Bucket>, failure: Live<Option<String>>) {
    let files = &source.shared.files;
    let dir = match (&schedule.destination, files.key_file()) {
        (Destination::None, _) => return std::future::pending().await,
        (Destination::Dir(dir), _) => dir.clone(),
        (Destination::BesideKeys, Some(file)) => format!("{file}.snapshots"),
        (Destination::BesideKeys, None) => format!("{}/snapshots", files.data_dir().trim_end_matches('/')),
    };
    let (began, mut last) = (Instant::now(), None);
    loop {
        sleep(CHECK_INTERVAL).await;
        // `seaworthy status` already reports both conditions.
        if source.store.joining().is_some() || !source.store.has_leader() {
            continue;
        }
        // A new store is empty until the controllers have begun.
        let is_new = source.last_recorded().is_none() && began.elapsed() < CONTROLLERS_TIMEOUT;
        if is_new && roles::alarm::leader_of(&source.store, roles::CONTROLLERS).is_none() {
            continue;
        }
        let attempt = timeout(TIMEOUT, schedule.take_if_due(&source, &dir, bucket.as_ref(), &mut last)).await;
        match attempt.unwrap_or_else(|_| Err(at(&dir)(ErrorKind::TimedOut.into()))) {
            Ok(()) => failure.set(None),
            Err(error) => {
                tracing::warn!(%error, "the scheduled snapshot failed");
                failure.set(Some(format!("the scheduled snapshot failed: {error}")));
                if !matches!(error, BackupError::Unavailable(_)) {
                    sleep(schedule.interval.min(MAX_RETRY_DELAY)).await;
                }
            }
        }
    }
}

/// The newest intact snapshot of this server.
struct LatestSnapshot {
    snapshot: Verified,
    token: JoinToken,
    /// True once it is uploaded and recorded. A retry takes no further snapshot.
    is_settled: bool,
    seen_at: Instant,
}

impl Schedule {
    async fn take_if_due(
        &self,
        source: &Source,
        dir: &str,
        bucket: Option<&Bucket>,
        last: &mut Option<LatestSnapshot>,
    ) -> Result<(), BackupError> {
        let stem = format!("{}-{}", source.cluster_id(), source.origin.server.name.replace('/', "_"));
        let store = match &source.store {
            StoreHandle::Embedded(local) => Some((source.shared.files.data_dir(), local.quota_bytes())),
            StoreHandle::Etcd(_) => None,
        };
        let series = Series { dir, stem, store };
        let token = source.shared.token(Role::Server).map_err(IdentityError::from)?;
        let (data_dir, is_default) = (source.shared.files.data_dir(), self.destination == Destination::BesideKeys);
        if let Some(seen) = last.as_mut().filter(|last| last.seen_at.elapsed() >= MAX_RETRY_DELAY) {
            let file = &seen.snapshot.file;
            if !is_default {
                check_not_vanished(data_dir, dir).await?;
            } else if is_missing(file).await? {
                tracing::warn!("{file} is gone, so another snapshot is due");
                *last = None;
            }
            last.iter_mut().for_each(|last| last.seen_at = Instant::now());
        }
        // Continues the schedule after a restart, so that a crash loop does not displace the older snapshots.
        if last.is_none() {
            // The restart may have interrupted its upload or its record.
            let is_settled = bucket.is_none() && source.last_recorded().is_some();
            let intact = series.newest_intact().await?;
            *last = intact.map(|snapshot| LatestSnapshot {
                snapshot,
                token: token.clone(),
                is_settled,
                seen_at: Instant::now(),
            });
        }
        let now_s = wall().as_second();
        let revision = source.store.latest().revision();
        let is_outdated =
            |last| is_due(last, self.interval, &fingerprint(&token), now_s) || is_outgrown(last, revision, now_s);
        if last.as_ref().map(|last| &last.snapshot.header).is_none_or(is_outdated) {
            // A directory that was moved or unmounted must not be created again. `seaworthy status` reports it.
            if is_default && source.shared.files.obstacle(&source.shared.keyring()).await.is_some() {
                return Ok(());
            }
            if !is_default {
                check_not_vanished(data_dir, dir).await?;
            }
            let capture = source.capture().await?;
            let snapshot = series.add(&capture).await?;
            tracing::info!(file = snapshot.file, bytes = snapshot.bytes, "saved and verified a snapshot");
            let new = last.insert(LatestSnapshot {
                snapshot,
                token: capture.token,
                is_settled: false,
                seen_at: Instant::now(),
            });
            series.prune(&new.snapshot, if bucket.is_some() { NonZeroUsize::MIN } else { self.retention }).await?;
            if !is_default {
                remember(data_dir, dir).await?;
            }
        }
        if let Some(last) = last.as_mut().filter(|last| !last.is_settled) {
            self.settle(source, bucket, &series.stem, last).await?;
            last.is_settled = true;
        }
        Ok(())
    }

    async fn settle(
        &self,
        source: &Source,
        bucket: Option<&Bucket>,
        stem: &str,
        last: &LatestSnapshot,
    ) -> Result<(), BackupError> {
        let LatestSnapshot { snapshot, token, .. } = last;
        let mut record = LastSnapshot::from(snapshot);
        if let Some(bucket) = bucket {
            let others = bucket::upload(bucket, snapshot, token).await?;
            for name in surplus(&others, stem, &snapshot.header, self.retention) {
                bucket::remove(bucket, name).await?;
            }
            record.file = bucket::url(bucket, snapshot);
        }
        if source.last_recorded().is_some_and(|recorded| recorded.revision > record.revision) {
            return Ok(());
        }
        source.record(&record).await.map_err(|error| BackupError::Unavailable(error.to_string()))
    }
}

/// Records that `dir` has had snapshots.
async fn remember(data_dir: &str, dir: &str) -> Result<(), BackupError> {
    for (place, name, text) in [(dir, MARK, ""), (data_dir, USED_DIR, &plain(dir)?)] {
        async { files::replace(&Dir::open(place).await?, name, text).await }.await.map_err(at(place))?;
    }
    Ok(())
}

/// Fails if `dir` has had snapshots and is gone, because a new one would lie on another disk than the operator thinks.
async fn check_not_vanished(data_dir: &str, dir: &str) -> Result<(), BackupError> {
    let record = format!("{}/{USED_DIR}", data_dir.trim_end_matches('/'));
    let used = files::peek(&record).await.map_err(at(&record))?;
    if used == Some(plain(dir)?.into_bytes()) && is_missing(&format!("{dir}/{MARK}")).await? {
        return Err(BackupError::Vanished { dir: dir.to_owned(), record });
    }
    Ok(())
}

/// Returns a path in one spelling. It keeps its links, which may dangle now.
fn plain(path: &str) -> Result<String, BackupError> {
    Ok(PathBuf::from_iter(Path::new(&absolute(path)?).components()).to_string_lossy().into_owned())
}

async fn is_missing(path: &str) -> Result<bool, BackupError> {
    Ok(rt::fs::metadata(&absolute(path)?).await.is_err_and(|error| error.kind() == ErrorKind::NotFound))
}

/// A snapshot is also due if the clock was set far back, or if the current token does not decrypt the last one.
fn is_due(last: &Header, interval: Duration, token_fingerprint: &str, now_s: i64) -> bool {
    now_s.abs_diff(last.unix_seconds) >= interval.as_secs() || last.token_fingerprint != token_fingerprint
}

fn is_outgrown(last: &Header, revision: i64, now_s: i64) -> bool {
    now_s.abs_diff(last.unix_seconds) >= YOUNG_SECONDS && revision >= last.revision.saturating_mul(GROWTH)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_is_due_after_the_interval_a_clock_jump_or_a_new_token() {
        let last = Header { unix_seconds: 1000, token_fingerprint: "a".to_owned(), ..Header::default() };
        let due = |(token, now_s)| is_due(&last, Duration::from_secs(60), token, now_s);
        assert_eq!([("a", 1059), ("a", 999)].map(due), [false; 2]);
        assert_eq!([("a", 1060), ("a", 5), ("b", 1001)].map(due), [true; 3]);
    }
}
