//! The client and server sides of `seaworthy snapshot save`.
//!
//! | request | effect |
//! |---|---|
//! | `GET /seaworthy/snapshot` | streams a new snapshot |
//! | `POST /seaworthy/snapshot/saved` | records it, once the client has verified its file |

use super::file::{NewFile, Verified};
use super::{BackupError, Destination, Schedule, Source, schedule};
use crate::server::admin::{self, AdminClient, AdminError, Area, LastSnapshot, Report};
use api::Status;
use apiserver::{ExtensionBody, ExtensionRequest, ExtensionResponse};
use cloud::aws::Bucket;
use remedy::Remedy;
use roles::files;
use rt::Live;
use rt::task::{AbortOnDrop, BoxFuture};
use rt::time::{Instant, timeout};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};

/// Maximum number of concurrent downloads. Each pins a state in memory that the store may have compacted.
const MAX_DOWNLOADS: usize = 4;

/// Timeout for a client to read the next one-megabyte chunk.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Time after a start by which there is a scheduled snapshot, unless its disk hangs.
const FIRST_SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(300);

/// The snapshots of a server.
pub(crate) struct Snapshots {
    source: Source,
    schedule: Schedule,
    downloads: Arc<Semaphore>,
    /// The reason why the last scheduled snapshot failed, if it did.
    failure: Live<Option<String>>,
    began: Instant,
}

impl Snapshots {
    pub(crate) fn new(source: Source, schedule: Schedule) -> Self {
        let downloads = Arc::new(Semaphore::new(MAX_DOWNLOADS));
        Self { source, schedule, downloads, failure: Live::new(None), began: Instant::now() }
    }

    /// Starts the task that takes scheduled snapshots, and uploads them if there is a bucket.
    pub(crate) fn schedule(&self, bucket: Option<Bucket>) -> AbortOnDrop<()> {
        let (schedule, source, failure) = (self.schedule.clone(), self.source.clone(), self.failure.clone());
        rt::task::supervise("snapshot-schedule", move || {
            schedule::run(schedule.clone(), source.clone(), bucket.clone(), failure.clone())
        })
    }

    async fn download(&self) -> Result<ExtensionResponse, Status> {
        let busy =
            |_| Status::unavailable(format!("{MAX_DOWNLOADS} snapshots are in progress; wait for one to finish"));
        let permit = Arc::clone(&self.downloads).try_acquire_owned().map_err(busy)?;
        let capture = self.source.capture().await.map_err(|error| Status::unavailable(error.to_string()))?;
        let (sender, receiver) = mpsc::channel(1);
        drop(rt::task::spawn("snapshot-download", async move {
            for chunk in capture.chunks() {
                if !matches!(timeout(STALL_TIMEOUT, sender.send(chunk)).await, Ok(Ok(()))) {
                    break;
                }
            }
            drop(permit);
        }));
        Ok(ExtensionResponse { content_type: "application/octet-stream", body: ExtensionBody::Chunks(receiver) })
    }
}

impl Area for Snapshots {
    fn answer<'a>(
        &'a self,
        rest: &'a str,
        request: ExtensionRequest<'a>,
    ) -> BoxFuture<'a, Result<ExtensionResponse, Status>> {
        Box::pin(async move {
            match (request.method, rest) {
                ("GET", "") => self.download().await,
                ("POST", "saved") => {
                    let saved = admin::parse(&request)?;
                    self.source.record(&saved).await.map_err(|error| Status::unavailable(error.to_string()))?;
                    admin::json(&())
                }
                _ => Err(admin::not_found()),
            }
        })
    }

    fn report(&self, report: &mut Report) {
        report.last_snapshot = self.source.last_recorded();
        let is_coming = self.schedule.destination != Destination::None && self.began.elapsed() < FIRST_SNAPSHOT_TIMEOUT;
        let is_missing = report.last_snapshot.is_none() && !is_coming && self.source.store.unready().is_none();
        let missing = || is_missing.then(|| format!("the cluster has no snapshot; {}", Remedy::ScheduleSnapshots));
        report.problems.extend(self.failure.get().or_else(missing));
    }
}

/// Saves a snapshot of a running cluster to a new file, which is durable when this returns.
///
/// # Errors
/// Fails if the file exists or cannot be written, or no server delivers a whole snapshot.
pub fn save<'a>(admin: &'a AdminClient, path: &'a str) -> BoxFuture<'a, Result<Verified, BackupError>> {
    Box::pin(async move {
        let (dir, name) = files::split(path);
        let mut file = NewFile::create(dir, name, name).await?;
        let writing = async {
            let mut response = admin.download("snapshot").await?;
            while let Some(chunk) = response.next_chunk().await {
                file.append(chunk.map_err(AdminError::from)?).await?;
            }
            Ok(())
        }
        .await;
        let saved = file.finish(writing, &[]).await?;
        if let Err(error) = admin.post::<()>("snapshot/saved", &LastSnapshot::from(&saved)).await {
            tracing::warn!(%error, "the snapshot is saved, but `seaworthy status` may not show it");
        }
        Ok(saved)
    })
}
