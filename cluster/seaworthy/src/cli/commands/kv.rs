//! `seaworthy kv`, a small client of the store.

use crate::cli::args::{KvArgs, KvCommand};
use crate::cli::console::say;
use anyhow::{Result, bail};
use bytes::Bytes;
use rt::time::sleep;
use std::time::Duration;
use store::{
    Client, ClientConfig, ClientError, CompactRequest, DeleteRangeRequest, Event, EventKind, KeyValue, PutRequest,
    RangeRequest, WatchRequest, WatchResponse,
};

/// Runs one command and prints the results on standard output, one per line.
pub async fn run(args: KvArgs) -> Result<()> {
    let client = Client::new(args.endpoints.clone(), ClientConfig::default());
    match args.command {
        KvCommand::Put { key, value } => {
            let request = PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() };
            let response = client.put(request).await?;
            say(&format!("revision {}", response.header.revision))
        }
        KvCommand::Get { key, prefix, revision } => {
            let (key, range_end) = range(key, prefix);
            let request = RangeRequest { key, range_end, revision, ..RangeRequest::default() };
            for kv in client.range(request).await?.kvs {
                say(&show(&kv))?;
            }
            Ok(())
        }
        KvCommand::Delete { key, prefix, force } => {
            // An unset variable of a shell is an empty prefix.
            anyhow::ensure!(force || !prefix || !key.is_empty(), "the empty prefix deletes all keys; add --force");
            let (key, range_end) = range(key, prefix);
            let request = DeleteRangeRequest { key, range_end, ..DeleteRangeRequest::default() };
            let response = client.delete_range(request).await?;
            say(&format!("{} deleted, revision {}", response.deleted, response.header.revision))
        }
        KvCommand::Watch { key, prefix, revision } => {
            let (key, range_end) = range(key, prefix);
            let progress_notify = true;
            let request =
                WatchRequest { key, range_end, start_revision: revision, progress_notify, ..WatchRequest::default() };
            watch(&client, request).await
        }
        KvCommand::Compact { revision } => {
            let revision = if revision > 0 { revision } else { current_revision(&client).await? };
            client.compact(CompactRequest { revision }).await?;
            say(&format!("compacted; the oldest readable revision is {revision}"))
        }
        KvCommand::Status => status(&client, &args.endpoints).await,
    }
}

/// Periodically compacts history older than `age`. Every member may do so, since repeating a compaction is harmless.
pub async fn compact_old(client: Client, age: Duration) {
    loop {
        let revision = current_revision(&client).await;
        sleep(age).await;
        let compacted = match revision {
            Ok(revision) => client.compact(CompactRequest { revision }).await.map(|_| ()),
            Err(error) => Err(error),
        };
        if let Err(error) = compacted {
            tracing::debug!(%error, "cannot compact old history yet");
        }
    }
}

async fn current_revision(client: &Client) -> Result<i64, ClientError> {
    let nothing = RangeRequest { key: Bytes::from_static(&[0]), ..RangeRequest::default() };
    Ok(client.range(nothing).await?.header.revision)
}

/// Returns the range of a single key, or of all keys that begin with it.
fn range(key: String, prefix: bool) -> (Bytes, Bytes) {
    let key = Bytes::from(key);
    let end = if prefix { after_prefix(&key) } else { Bytes::new() };
    // The empty prefix matches all keys, but the key of a request must not be empty.
    if key.is_empty() && prefix { (Bytes::from_static(&[0]), Bytes::from_static(&[0])) } else { (key, end) }
}

/// Returns the first key after all keys with `prefix`. If there is none, returns a zero byte, which means unbounded.
fn after_prefix(prefix: &[u8]) -> Bytes {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < 0xff {
            end.push(last + 1);
            return end.into();
        }
    }
    Bytes::from_static(&[0])
}

async fn watch(client: &Client, request: WatchRequest) -> Result<()> {
    let mut watch = client.resuming_watch(request);
    loop {
        match watch.next().await? {
            WatchResponse::Events { events, .. } => {
                for event in events {
                    say(&show_event(&event))?;
                }
            }
            WatchResponse::Progress { .. } => {}
            WatchResponse::Canceled { compact_revision, reason } => {
                bail!("the watch ended: {reason} (oldest readable revision: {compact_revision})")
            }
        }
    }
}

async fn status(client: &Client, endpoints: &[String]) -> Result<()> {
    let mut down = 0;
    for endpoint in endpoints {
        match client.status(endpoint).await {
            Ok(status) => {
                let header = status.header;
                let role = match status.leader {
                    0 => "no leader".to_owned(),
                    leader if leader == header.member => "leader".to_owned(),
                    leader => format!("follows {leader}"),
                };
                say(&format!(
                    "{endpoint}  member {}  {role}  term {}  applied {}  revision {}  compacted {}  {} bytes",
                    header.member,
                    header.term,
                    status.applied,
                    header.revision,
                    status.compacted_revision,
                    status.bytes
                ))?;
            }
            Err(error) => {
                down += 1;
                say(&format!("{endpoint}  {error}"))?;
            }
        }
    }
    if down > 0 {
        bail!("{down} of {} members did not respond", endpoints.len());
    }
    Ok(())
}

fn show(kv: &KeyValue) -> String {
    format!("{}\t{}\trevision {}", text(&kv.key), text(&kv.value), kv.mod_revision)
}

fn show_event(event: &Event) -> String {
    match event.kind {
        EventKind::Put => format!("put\t{}", show(&event.kv)),
        EventKind::Delete => format!("delete\t{}\trevision {}", text(&event.kv.key), event.kv.mod_revision),
    }
}

/// Returns the text, or escapes bytes that are not UTF-8.
fn text(bytes: &[u8]) -> String {
    std::str::from_utf8(bytes).map_or_else(|_| bytes.escape_ascii().to_string(), str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_range_covers_exactly_the_matching_keys() {
        assert_eq!(after_prefix(b"a/"), Bytes::from_static(b"a0"));
        assert_eq!(after_prefix(b"a\xff"), Bytes::from_static(b"b"));
        assert_eq!(after_prefix(b"\xff\xff"), Bytes::from_static(&[0]));
        assert_eq!(range(String::new(), true).0, Bytes::from_static(&[0]));
        assert_eq!(range("k".to_owned(), false), (Bytes::from_static(b"k"), Bytes::new()));
    }
}
