//! The part that runs in a node's agent: the driver that mounts volumes, and the watch for a spot notice.

use crate::DRIVER;
use crate::disk::{Disk, FILE_SYSTEM, prepare_mount_point};
use api::core::v1::Node;
use client::Client;
use cloud::Cloud;
use kubelet::csi::{Access, Call, Capabilities, Driver, DriverError, DriverInfo, Drivers};
use linux::Linux;
use linux::mounts::Bind;
use rt::task::{AbortOnDrop, BoxFuture};
use serde_json::json;
use std::io;
use std::sync::Arc;
use std::time::Duration;

/// Annotation of a Node with the time at which its instance is reclaimed. A node may not taint itself.
pub(crate) const SPOT_NOTICE: &str = "seaworthy.dev/spot-notice";

/// Interval between checks for a spot notice, as AWS recommends.
const SPOT_POLL: Duration = Duration::from_secs(5);
/// Most instance types have 28 slots, which volumes share with network interfaces and local disks.
const MAX_VOLUMES: i64 = 20;

/// The cloud of a node.
#[derive(Clone)]
pub struct Config {
    pub cloud: Arc<dyn Cloud>,
    /// The kernel that sees the volumes.
    pub linux: Linux,
}

impl Config {
    /// Returns the configuration for this machine.
    pub fn new(cloud: Arc<dyn Cloud>) -> Self {
        Self { cloud, linux: Linux::real() }
    }

    /// Registers the volume driver, and starts the watch for a spot notice.
    pub fn start(&self, node: &str, drivers: &Drivers, client: Client) -> AbortOnDrop<()> {
        let capabilities = Capabilities { stages: true, expands: true, ..Capabilities::default() };
        let info =
            DriverInfo { node_id: node.to_owned(), max_volumes: MAX_VOLUMES, capabilities, ..DriverInfo::default() };
        drivers.register(DRIVER, info, Arc::new(VolumeDriver(self.linux.clone())));
        let (cloud, node) = (Arc::clone(&self.cloud), node.to_owned());
        rt::task::supervise("spot-notice", move || report_notices(Arc::clone(&cloud), client.clone(), node.clone()))
    }
}

async fn report_notices(cloud: Arc<dyn Cloud>, client: Client, node: String) {
    loop {
        match cloud.spot_notice().await {
            Ok(Some(at)) => {
                let at = api::Timestamp::from_nanosecond(at.unix_ns.into()).unwrap_or_default();
                let patch = json!({"metadata": {"annotations": {SPOT_NOTICE: at.to_string()}}});
                if let Err(error) = client.patch_merge::<Node, _>("", &node, &patch).await {
                    tracing::warn!(%error, "cannot report the spot notice; retrying");
                }
            }
            Ok(None) => {}
            Err(error) => tracing::debug!(%error, "cannot check for a spot notice"),
        }
        rt::time::sleep(SPOT_POLL).await;
    }
}

struct VolumeDriver(Linux);

impl Driver for VolumeDriver {
    fn call<'a>(&'a self, call: &'a Call) -> BoxFuture<'a, Result<(), DriverError>> {
        Box::pin(async move {
            let result = match call {
                Call::Stage { volume, staging } => self.stage(volume, staging).await,
                Call::Publish { staging, target, read_only, .. } => self.publish(staging, target, *read_only).await,
                Call::Unstage { staging: target, .. } | Call::Unpublish { target, .. } => self.unmount(target).await,
                Call::Expand { volume, bytes, .. } => self.expand(volume, bytes.unsigned_abs()).await,
            };
            // A program that failed or timed out may still have mounted the volume.
            result.map_err(|error| DriverError::Unanswered(error.to_string()))
        })
    }
}

impl VolumeDriver {
    async fn stage(&self, volume: &Access, staging: &str) -> io::Result<()> {
        if !["", FILE_SYSTEM].contains(&&*volume.fs_type) {
            return Err(io::Error::other(format!("{DRIVER} supports only the fsType {FILE_SYSTEM}")));
        }
        let disk = Disk::find(&self.0, &volume.handle).await?;
        if disk.format_if_empty().await? {
            tracing::info!(volume = volume.handle, "formatted an empty volume");
        }
        disk.mount(staging, &volume.mount_options).await
    }

    async fn publish(&self, staging: &str, target: &str, read_only: bool) -> io::Result<()> {
        // Otherwise the pod would write to the node's own disk.
        if !self.0.mounts.is_mounted(staging).await? {
            return Err(io::Error::other(format!("the volume is not mounted at {staging}; delete the pod")));
        }
        if !prepare_mount_point(&self.0, target).await? {
            self.0.mounts.bind(staging, target, &Bind { read_only, ..Bind::default() }).await?;
        }
        Ok(())
    }

    async fn unmount(&self, target: &str) -> io::Result<()> {
        let removed = async {
            if self.0.mounts.is_mounted(target).await? {
                self.0.mounts.unmount(target.as_ref(), false).await?;
            }
            rt::fs::remove_dir(target).await
        };
        removed.await.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
    }

    async fn expand(&self, volume: &Access, bytes: u64) -> io::Result<()> {
        let disk = Disk::find(&self.0, &volume.handle).await?;
        if disk.bytes < bytes {
            return Err(io::Error::other("the kernel has not seen the volume's new size yet"));
        }
        disk.grow().await
    }
}
