//! Prepares a server's data directory, so that the server needs no secret in its configuration.

use super::{BootError, repeat};
use crate::data_dir::{DataDir, Purpose};
use crate::pki::keyring::Keyring;
use crate::server::aws::records::{BucketError, MARKER, Marker, RESTORED, Records, RestoreRequest, TOKEN};
use crate::server::membership::{Named, Stage, bootstrap};
use crate::server::prepared::PreparedCluster;
use crate::server::{ServerProcessError, backup};
use cloud::aws::Bucket;
use rt::task::BoxFuture;
use rt::time::{Timestamp, timeout};
use std::time::Duration;

/// Timeout of a join attempt. Long enough for an election and for handshakes with servers that are down.
const JOIN_TIMEOUT: Duration = Duration::from_secs(20);

/// The next step towards a data directory that a server can start from.
enum Step<'a> {
    Resume,
    /// Uploads new keys to the bucket. Only the first upload succeeds.
    Offer,
    Found(&'a PreparedCluster),
    /// Fetches the keys from another server, to replace the member of this name.
    Join,
    Restore(&'a RestoreRequest),
    /// Records that the restore is complete, which lets the other servers join.
    Confirm(&'a RestoreRequest),
    AwaitRestore(&'a RestoreRequest),
}

/// Plans the next step. `is_used` is true if the directory that the records select has been part of a cluster.
fn plan<'a>(records: &'a Records, name: &str, is_used: bool) -> Step<'a> {
    match (records.pending_restore(), &records.marker) {
        (Some(request), _) if request.server != name => Step::AwaitRestore(request),
        (Some(request), _) if is_used => Step::Confirm(request),
        (Some(request), _) => Step::Restore(request),
        (None, _) if is_used => Step::Resume,
        (None, _) if records.restored > 0 => Step::Join,
        (None, Some(Marker::Founded)) => Step::Join,
        (None, Some(Marker::Founding { keys })) => Step::Found(keys),
        (None, None) => Step::Offer,
    }
}

/// Prepares a data directory under `volume` for the server `own`, one of `servers`, and returns its path. Retries
/// indefinitely, and logs each reason.
pub fn prepare<'a>(bucket: &'a Bucket, own: &'a Named, servers: &'a [Named], volume: &'a str) -> BoxFuture<'a, String> {
    Box::pin(repeat(move || step(bucket, own, servers, volume)))
}

async fn step(bucket: &Bucket, own: &Named, servers: &[Named], volume: &str) -> Result<Option<String>, BootError> {
    let (name, records) = (&own.name, Records::read(bucket).await?);
    let path = format!("{volume}/{}", records.directory());
    match plan(&records, name, Stage::has_been_member(&path).await?) {
        Step::Resume => {
            tracing::info!("{name} resumes with the data on its volume");
            Ok(Some(path))
        }
        Step::Offer => {
            let keys = Box::new(PreparedCluster::create(Timestamp::now()).map_err(ServerProcessError::from)?);
            bucket.create(MARKER, Marker::Founding { keys }.encode()).await?;
            Ok(None)
        }
        Step::Found(keys) => {
            keys.place(&path, None).await?;
            tracing::info!("{name} founds the cluster, once all servers have booted");
            Ok(Some(path))
        }
        Step::Join => {
            prepare_join_dir(&fetch_keys(bucket, name, servers).await?, &path).await?;
            tracing::info!("{name} has no data, and joins the cluster as a new member");
            Ok(Some(path))
        }
        Step::Restore(request) => {
            backup::restore_from_bucket(bucket, &request.snapshot, own, volume, &path)
                .await
                .map_err(BootError::Restore)?;
            tracing::info!("{name} has restored {}", request.snapshot);
            Ok(None)
        }
        Step::Confirm(request) => {
            bucket.put(RESTORED, request.number.to_string().into()).await?;
            Ok(None)
        }
        Step::AwaitRestore(RestoreRequest { server, snapshot, .. }) => {
            Err(BootError::Waiting(format!("waiting for {server} to restore {snapshot}")))
        }
    }
}

/// Reads the token for each attempt, because a rotation or a restore changes it.
async fn fetch_keys(bucket: &Bucket, name: &str, servers: &[Named]) -> Result<Keyring, BootError> {
    let missing = || BootError::Waiting(format!("waiting for a running server to publish {TOKEN}"));
    let token = bucket.get(TOKEN).await?.ok_or_else(missing)?;
    let token = String::from_utf8_lossy(&token).parse().map_err(|_| BucketError::Damaged(TOKEN))?;
    let others = servers.iter().filter(|server| server.name != name);
    let apis: Vec<String> = others.map(|server| server.api.clone()).collect();
    let answer = timeout(JOIN_TIMEOUT, bootstrap::ask_for_keys(&apis, &token, name)).await;
    Ok(answer.map_err(|_| BootError::NoMajority(apis.join(" or ")))??)
}

async fn prepare_join_dir(keyring: &Keyring, path: &str) -> Result<(), ServerProcessError> {
    let data = DataDir::open(path, Purpose::Server).await?;
    Stage::enter(&data.dir, true).await?;
    Ok(keyring.write(&data.dir, None).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the directory, and the steps of s1 and s2 without and with data in it.
    fn steps(records: &Records) -> String {
        let step = |(name, is_used)| match plan(records, name, is_used) {
            Step::Resume => "resume",
            Step::Offer => "offer",
            Step::Found(_) => "found",
            Step::Join => "join",
            Step::Restore(_) => "restore",
            Step::Confirm(_) => "confirm",
            Step::AwaitRestore(_) => "wait",
        };
        let steps = [("s1", false), ("s1", true), ("s2", false), ("s2", true)].map(step);
        format!("{}: {}", records.directory(), steps.join(" "))
    }

    #[test]
    fn an_empty_volume_founds_only_before_the_marker() {
        let with =
            |json: &[u8]| steps(&Records { marker: serde_json::from_slice(json).unwrap(), ..Records::default() });
        let keys = Box::new(PreparedCluster::create(Timestamp::now()).unwrap());
        assert_eq!(with(b"null"), "data-0: offer resume offer resume");
        assert_eq!(with(&Marker::Founding { keys }.encode()), "data-0: found resume found resume");
        assert_eq!(with(br#"{"state": "founded"}"#), "data-0: join resume join resume");
    }

    #[test]
    fn one_server_restores_once_and_the_others_join() {
        let with = |requested: Option<u64>, restored| {
            let request = |number| RestoreRequest { number, snapshot: String::new(), server: "s1".to_owned() };
            steps(&Records { marker: None, request: requested.map(request), restored })
        };
        assert_eq!(with(Some(7), 5), "data-7: restore confirm wait wait");
        // Neither a deleted nor an older request leads back to the data from before the restore.
        for requested in [Some(7), Some(5), None] {
            assert_eq!(with(requested, 7), "data-7: join resume join resume");
        }
    }
}
