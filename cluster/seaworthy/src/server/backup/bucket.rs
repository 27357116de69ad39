//! Snapshots in the bucket of a cluster on AWS. Their tokens have a separate prefix, so that a policy can restrict
//! access to each.

use super::error::{BackupError, at};
use super::file::{Verified, absolute, verify};
use super::format::fingerprint;
use super::restore::{Target, restore_as};
use crate::pki::join::JoinToken;
use crate::server::aws::records::{SNAPSHOT_TOKENS, SNAPSHOTS};
use crate::server::membership::Named;
use cloud::aws::Bucket;
use roles::files;

/// Size of the ranges in which a snapshot is downloaded, which bounds memory.
const RANGE_BYTES: u64 = 8 << 20;

/// Uploads a snapshot after its token, unless it is there already. Returns the names of the others in the bucket.
pub(super) async fn upload(
    bucket: &Bucket,
    snapshot: &Verified,
    token: &JoinToken,
) -> Result<Vec<String>, BackupError> {
    let key = format!("{SNAPSHOTS}{}", files::split(&snapshot.file).1);
    let (same, others): (Vec<_>, _) = bucket.list(SNAPSHOTS).await?.into_iter().partition(|listed| *listed == key);
    if same.is_empty() {
        bucket.put(&format!("{SNAPSHOT_TOKENS}{}", fingerprint(token)), token.to_string().into()).await?;
        bucket.upload(&key, &snapshot.file).await?;
    }
    Ok(others.iter().filter_map(|key| key.strip_prefix(SNAPSHOTS)).map(str::to_owned).collect())
}

pub(super) fn url(bucket: &Bucket, snapshot: &Verified) -> String {
    format!("s3://{}/{SNAPSHOTS}{}", bucket.name(), files::split(&snapshot.file).1)
}

pub(super) async fn remove(bucket: &Bucket, name: &str) -> Result<(), BackupError> {
    Ok(bucket.delete(&format!("{SNAPSHOTS}{name}")).await?)
}

/// Restores the snapshot `name` as the `data_dir` of `server`, through a file in `scratch_dir`. Safe to retry.
pub(crate) async fn restore_from_bucket(
    bucket: &Bucket,
    name: &str,
    server: &Named,
    scratch_dir: &str,
    data_dir: &str,
) -> Result<(), BackupError> {
    let path = absolute(&format!("{scratch_dir}/downloaded.snapshot"))?;
    download(bucket, &format!("{SNAPSHOTS}{name}"), &path).await?;
    let key = format!("{SNAPSHOT_TOKENS}{}", verify(&path, &[]).await?.header.token_fingerprint);
    let token = bucket.get(&key).await?.and_then(|text| String::from_utf8_lossy(&text).parse().ok());
    let missing = || BackupError::Refused(format!("the bucket lacks the server token of {name}; upload it as {key}"));
    // The restore request abandons the old cluster, whose machines may still be shutting down.
    let target = Target { data_dir, key_file: None, etcd: None, force: true };
    restore_as(Some(server), &path, &[token.ok_or_else(missing)?], target).await?;
    rt::fs::remove_file(&path).await.map_err(at(&path))
}

async fn download(bucket: &Bucket, key: &str, path: &str) -> Result<(), BackupError> {
    rt::fs::write(path, Vec::new(), 0o600).await.map_err(at(path))?;
    let mut offset = 0;
    loop {
        let range = bucket.get_range(key, offset, RANGE_BYTES).await?;
        let length = range.len() as u64;
        rt::fs::append(path, range, 0o600).await.map_err(at(path))?;
        if length < RANGE_BYTES {
            return Ok(());
        }
        offset += length;
    }
}
