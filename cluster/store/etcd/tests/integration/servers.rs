//! Servers on an etcd that has other users.

use crate::fixture::{Etcd, delete, join, put, put_until, run, run_on, server, until};
use bytes::Bytes;
use etcd::{Config, Error, Identity, Mirror, ServerConfig};
use rt::time::sleep;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;
use store::roster::Roster;
use store::state::StateMachine;
use store::{ClientError, Compare, CompareResult, CompareTarget, Format, KeyValue, RangeRequest, Store, TxnRequest};

#[test]
fn reads_are_linearizable_beside_other_users() {
    run(async |etcd| {
        let (a, b) = tokio::join!(join(&etcd.config, "a"), join(&etcd.config, "b"));
        assert!(matches!(a.store().txn(put("-other/k", "")).await, Err(ClientError::Refused(_))));
        for _ in 0..30 {
            let written = a.store().txn(put("/k", "")).await.unwrap().header.revision;
            let foreign = etcd.write(put(etcd.key("-other/k"), "")).await;
            let tree = b.store().tree().await.unwrap();
            assert!(tree.revision() >= foreign);
            assert_eq!(tree.get(b"/k").unwrap().mod_revision, written);
        }
    });
}

#[test]
fn disconnected_server_resumes_its_watch_or_relists() {
    run(async |etcd| {
        let (config, target) = etcd.proxied().await;
        let mirror = join(&config, "a").await;
        let store = mirror.store();
        for is_compacted in [false, true] {
            let written = store.txn(put("/k", "")).await.unwrap().header.revision;
            target.set(None);
            until(async || store.unready().is_some()).await;
            assert!(matches!(store.txn(put("/k", "")).await, Err(ClientError::Unavailable(_))));
            let deleted = etcd.write(delete(etcd.key("/k"), Bytes::new())).await;
            if is_compacted {
                etcd.other.compact(deleted).await.unwrap();
            }
            target.set(Some(etcd.config.endpoints[0].clone()));
            until(async || store.tree().await.is_ok()).await;
            assert_eq!((store.latest().get(b"/k"), store.latest().compacted() > written), (None, is_compacted));
        }
    });
}

#[test]
fn newer_format_is_agreed_only_after_the_last_server_is_upgraded() {
    run(async |etcd| {
        let start_old =
            |name| Mirror::start(etcd.config.clone(), ServerConfig { format: Format::ROSTER, ..server(name) });
        let old = start_old("a");
        until(async || !old.store().running().is_empty()).await;
        let new = join(&etcd.config, "b").await;
        assert_eq!(new.store().format(), Format::ROSTER);
        old.shutdown().await;
        let upgraded = join(&etcd.config, "a").await;
        for store in [new.store(), upgraded.store()] {
            until(async || store.format() == Format::LATEST && store.is_connected()).await;
            until(async || store.txn(put("/k", "")).await.is_ok_and(|response| response.succeeded)).await;
        }
        assert_eq!(new.store().pinned().await.unwrap().formats().agreed(), Format::LATEST);
        assert_eq!(start_old("c").stopped().await, Error::Format(Format::LATEST.number()));
    });
}

#[test]
fn a_stale_read_does_not_stop_a_server() {
    run_on(None, async |etcd| {
        let (config, target) = etcd.proxied().await;
        let mirror = join(&Config { dialer: Arc::new(simetcd::Model::with_stale_reads()), ..config }, "a").await;
        let store = mirror.store();
        // The model's connections are stale in turn, and some are made while the proxy is closed.
        let reconnect = async {
            for _ in 0..8 {
                store.txn(put("/k", "")).await.unwrap();
                target.set(None);
                until(async || store.unready().is_some()).await;
                target.set(Some(etcd.config.endpoints[0].clone()));
                until(async || store.tree().await.is_ok()).await;
            }
        };
        tokio::select! {
            biased;
            reason = mirror.stopped() => panic!("{reason}"),
            () = reconnect => {}
        }
    });
}

#[test]
fn etcd_is_compacted_only_with_an_interval() {
    run(async |etcd| {
        let (old, a) = (etcd.write(put("other", "")).await, join(&etcd.config, "a").await);
        a.store().compact(a.store().latest().revision()).await.unwrap();
        assert!(etcd.keys(old).await.is_ok());
        let _b =
            join(&Config { compaction_interval: Some(Duration::from_millis(500)), ..etcd.config.clone() }, "b").await;
        until(async || etcd.keys(old).await.is_err()).await;
        // kube-apiserver expires its caches up to this revision.
        until(async || recorded_compaction(&etcd).await >= old).await;
    });
}

/// The key in which kube-apiserver records its compactions.
const COMPACT_REV_KEY: &str = "compact_rev_key";

async fn recorded_compaction(etcd: &Etcd) -> i64 {
    let found = etcd.other.range(RangeRequest { key: COMPACT_REV_KEY.into(), ..RangeRequest::default() }).await;
    found.unwrap().kvs.first().map_or(0, |kv| String::from_utf8_lossy(&kv.value).parse().unwrap())
}

#[test]
fn compactions_take_turns_with_kube_apiserver() {
    run_on(None, async |etcd| {
        let (old, interval) = (etcd.write(put("other", "")).await, Duration::from_secs(4));
        let _a = join(&Config { compaction_interval: Some(interval), ..etcd.config.clone() }, "a").await;
        let mut last = 0;
        for _ in 0..6 {
            last = etcd.write(put(COMPACT_REV_KEY, "0")).await;
            sleep(interval / 2).await;
        }
        assert!(etcd.keys(old).await.is_ok());
        let mut recent = VecDeque::from([last]);
        while etcd.keys(old).await.is_ok() {
            recent.push_front(etcd.write(put("other", "")).await);
            recent.truncate(3);
            sleep(interval / 4).await;
        }
        assert!(etcd.keys(recent[recent.len() - 1]).await.is_ok());
    });
}

#[test]
fn a_prefix_within_that_of_another_cluster_is_refused() {
    run(async |etcd| {
        let _outer = join(&etcd.config, "a").await;
        let inner = Config { prefix: format!("{}/staging/b", etcd.config.prefix), ..etcd.config.clone() };
        let expected = Error::Nested(etcd.config.prefix.clone());
        assert_eq!(Mirror::start(inner.clone(), server("b")).stopped().await, expected);
        assert_eq!(restore(&inner, 7, &StateMachine::new()).await, Err(expected));
    });
}

#[test]
fn a_repeated_restore_does_not_erase_a_cluster_that_a_server_has_joined() {
    run(async |etcd| {
        for _ in 0..2 {
            restore(&etcd.config, 7, &StateMachine::new()).await.unwrap();
        }
        let a = join(&etcd.config, "a").await;
        // Writes fail while the server raises the restored format.
        until(async || a.store().txn(put("/k", "")).await.is_ok_and(|response| response.succeeded)).await;
        assert!(matches!(restore(&etcd.config, 7, &StateMachine::new()).await, Err(Error::ForeignKey(_))));
        assert!(etcd.keys(0).await.unwrap().iter().any(|kv| kv.key == etcd.key("/k")));
    });
}

#[test]
fn foreign_keys_are_left_alone() {
    run(async |etcd| {
        for key in ["/pods/default/web", "/meta/cluster"] {
            etcd.write(put(etcd.key(key), "k8s")).await;
            let (before, expected) = (etcd.keys(0).await, Error::ForeignKey(format!("{}{key}", etcd.config.prefix)));
            assert_eq!(Mirror::start(etcd.config.clone(), server("a")).stopped().await, expected);
            assert_eq!(restore(&etcd.config, 7, &StateMachine::new()).await, Err(expected));
            assert_eq!(etcd.keys(0).await, before);
        }
    });
}

#[test]
fn a_server_stops_if_its_keys_are_deleted() {
    run(async |etcd| {
        let a = join(&etcd.config, "a").await;
        a.store().txn(put("/pod", "")).await.unwrap();
        etcd.write(delete(etcd.key("/"), etcd.key("0"))).await;
        drop(a.store().txn(put("/late", "")).await);
        assert_eq!(a.stopped().await, Error::Missing);
        assert!(a.store().latest().get(b"/pod").is_some(), "watchers see no deletion");
        assert_eq!(etcd.keys(0).await, Ok(Vec::new()));
    });
}

#[test]
fn only_servers_of_the_cluster_join_it() {
    run(async |etcd| {
        let (a, b) = (join(&etcd.config, "a").await, join(&etcd.config, "b").await);
        a.store().remove_member(2).await.unwrap();
        assert_eq!(b.stopped().await, Error::Removed);
        assert!(a.store().remove_member(1).await.is_err());

        let knowing = |identity| ServerConfig { identity, ..server("c") };
        for (server, expected) in [
            (knowing(Identity { member: 2, ..Identity::default() }), Error::Removed),
            (knowing(Identity { cluster: 7, ..Identity::default() }), Error::Missing),
            (knowing(Identity { revision: FAR_REVISION, ..Identity::default() }), Error::WentBack(FAR_REVISION)),
            (ServerConfig { authorities: vec!["other".to_owned()], ..server("c") }, Error::OtherAuthority),
        ] {
            assert_eq!(Mirror::start(etcd.config.clone(), server).stopped().await, expected);
        }

        let namesake = Mirror::start(etcd.config.clone(), server("a"));
        until(async || namesake.store().joining().unwrap().contains("waiting for a")).await;
        a.shutdown().await;
        until(async || namesake.store().roster().voters() == [3]).await;
    });
}

/// A revision that no etcd reaches.
const FAR_REVISION: i64 = 1 << 50;

async fn restore(config: &Config, cluster: u64, state: &StateMachine) -> Result<i64, Error> {
    etcd::restore(config, state, Roster { cluster, next_id: 1, ..Roster::default() }, "ca".to_owned(), FAR_REVISION)
        .await
}

#[test]
fn an_interrupted_restore_is_refused_and_can_be_repeated() {
    // More keys and bytes than fit into a transaction or a page.
    let state = |last_bytes| {
        let sizes = [vec![10; 700], vec![400_000; 5], vec![last_bytes]].concat();
        let kv = |(number, bytes)| KeyValue {
            key: format!("/{number:03}").into(),
            value: vec![0; bytes].into(),
            ..KeyValue::default()
        };
        StateMachine::from_keys(
            9,
            sizes.into_iter().enumerate().map(kv).collect(),
            |_| 0,
            Roster::default(),
            Format::LATEST,
        )
    };
    run(async |etcd| {
        assert!(restore(&etcd.config, 7, &state(2 << 20)).await.is_err());
        assert_eq!(Mirror::start(etcd.config.clone(), server("a")).stopped().await, Error::Unfinished);
        restore(&etcd.config, 7, &state(1 << 20)).await.unwrap();
        assert!(matches!(restore(&etcd.config, 8, &state(1)).await, Err(Error::ForeignKey(_))));

        let mirror = join(&etcd.config, "a").await;
        let store = mirror.store();
        let restored = store.latest().get(b"/000").unwrap().mod_revision;
        assert!(restored > FAR_REVISION);
        for (key, revision, expected) in
            [("/000", 9, false), ("/000", restored, true), ("/new", 9, false), ("/new", 0, true)]
        {
            let target = CompareTarget::ModRevision(revision);
            let compare =
                vec![Compare { key: key.into(), range_end: Bytes::new(), target, result: CompareResult::Equal }];
            assert_eq!(store.txn(TxnRequest { compare, ..put(key, "") }).await.unwrap().succeeded, expected);
        }

        store.txn(put_until("/event", "", store.lease(3600).await.unwrap())).await.unwrap();
        let saved = StateMachine::decode(store.pinned().await.unwrap().snapshot()).unwrap();
        let second = Config { prefix: format!("{}-2", etcd.config.prefix), ..etcd.config.clone() };
        restore(&second, 8, &saved).await.unwrap();
        let moved = etcd::read(&second, 8).await.unwrap();
        assert_eq!((moved.verify(), moved.tree().len()), (Ok(()), 708));
        assert!(moved.leases().get(moved.tree().get(b"/event").unwrap().lease).unwrap().ttl_s > 3000);
    });
}
