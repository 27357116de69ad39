//! The behaviour of etcd on which servers rely.

use crate::fixture::{delete, put, put_until, run, until};
use bytes::Bytes;
use etcd::Update;
use rt::time::timeout;
use std::time::Duration;
use store::ClientError::Refused;
use store::CompareResult::{Equal, Greater, Less, NotEqual};
use store::CompareTarget::{CreateRevision, Lease, ModRevision, Value, Version};
use store::{Compare, EventKind, MAX_REQUEST_BYTES, MAX_TXN_OPS, RefusedKind, TxnRequest};

#[test]
fn requests_have_etcds_results() {
    run(async |etcd| {
        let created = etcd.write(put(etcd.key("/a"), "1")).await;
        let changed = etcd.write(put(etcd.key("/a"), "2")).await;
        for (key, target, result, expected) in [
            ("/a", ModRevision(changed), Equal, true),
            ("/a", ModRevision(0), Equal, false),
            ("/a", CreateRevision(created), NotEqual, false),
            ("/a", Version(1), Greater, true),
            ("/a", Value("2".into()), Equal, true),
            ("/a", Lease(0), Equal, true),
            ("/b", ModRevision(0), Equal, true),
            ("/b", Value("".into()), Equal, false),
            ("/", ModRevision(changed), Less, false),
            ("/", ModRevision(changed + 1), Less, true),
        ] {
            let range_end = if key == "/" { etcd.key("0") } else { Bytes::new() };
            let txn = TxnRequest {
                compare: vec![Compare { key: etcd.key(key), range_end, target, result }],
                ..put("other", "")
            };
            assert_eq!(etcd.other.txn(txn.clone()).await.unwrap().succeeded, expected, "{txn:?}");
        }

        let success = (0..=MAX_TXN_OPS).flat_map(|number| put(format!("other{number}"), "").success).collect();
        let large = |bytes| put("other", vec![0; bytes]);
        for txn in
            [TxnRequest { success, ..TxnRequest::default() }, large(MAX_REQUEST_BYTES + (64 << 10)), large(3 << 20)]
        {
            let result = etcd.other.txn(txn).await;
            assert!(matches!(result, Err(Refused(RefusedKind::InvalidArgument(_)))), "{result:?}");
        }

        etcd.other.compact(changed).await.unwrap();
        assert_eq!(etcd.keys(changed).await.unwrap()[0].value, "2");
        assert!(matches!(etcd.keys(created).await, Err(Refused(RefusedKind::Compacted(_)))));
        assert!(matches!(etcd.other.compact(changed).await, Err(Refused(RefusedKind::Compacted(_)))));
        assert_eq!(etcd.keys(changed + 1000).await, Err(RefusedKind::FutureRevision.into()));

        let lease = etcd.other.grant(2).await.unwrap();
        etcd.write(put_until(etcd.key("/a"), "", lease)).await;
        until(async || etcd.keys(0).await.unwrap().is_empty()).await;
        assert_eq!(etcd.other.time_to_live(lease).await, Ok(-1));
        assert_eq!(etcd.other.txn(put_until("other", "", lease)).await, Err(RefusedKind::LeaseNotFound.into()));
    });
}

#[test]
fn a_watch_reports_progress_only_after_its_events() {
    run(async |etcd| {
        let keys = (etcd.key("/"), etcd.key("0"));
        let first = etcd.write(put(etcd.key("/a"), "")).await;
        let deleted = etcd.write(delete(etcd.key("/a"), Bytes::new())).await;
        let last = etcd.write(put("other", "")).await;
        etcd.other.compact(deleted).await.unwrap();

        let ((mut watch, mut progress), mut seen) =
            (etcd.other.watch(keys.clone(), deleted).await.unwrap(), Vec::new());
        loop {
            progress();
            match timeout(Duration::from_millis(20), watch.next()).await.map(Result::unwrap) {
                Ok(Update::Events(events)) => {
                    seen.extend(events.iter().map(|event| (event.kind, event.kv.mod_revision)))
                }
                Ok(Update::Progress(revision)) if revision >= last => break,
                Ok(Update::Progress(_)) | Err(_) => {}
            }
        }
        assert_eq!(seen, [(EventKind::Delete, deleted)]);

        let (mut watch, _progress) = etcd.other.watch(keys, first).await.unwrap();
        assert_eq!(watch.next().await, Err(RefusedKind::Compacted(deleted).into()));
    });
}
