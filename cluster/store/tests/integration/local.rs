//! Tests of the handle for a member's own process, on a real disk. `tests/integration/member.rs` uses it in a cluster
//! of three.

use rt::time::timeout;
use std::collections::BTreeMap;
use std::time::Duration;
use store::server::{Local, Member, MemberAddress, MemberConfig, StopReason};
use store::{ClientError, CompactRequest, PutRequest, RangeRequest, RefusedKind, Request, Response};

/// The only member of its cluster, in a directory that is removed at the end.
struct SingleMember {
    member: Member,
    _dir: tempfile::TempDir,
}

impl SingleMember {
    async fn start() -> Self {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let address =
            MemberAddress { name: "s1".to_owned(), peer: "nowhere:1".to_owned(), client: "nowhere:2".to_owned() };
        let mut config =
            MemberConfig::new(1, BTreeMap::from([(1, address)]), dir.path().to_str().expect("its name is text"));
        (config.listen_peer, config.listen_client) = (None, None);
        let member = Member::start(config).await.expect("a member starts");
        assert_eq!(member.client_address(), None);
        let alone = Self { member, _dir: dir };
        while alone.member.view().leader == 0 {
            rt::time::sleep(Duration::from_millis(10)).await;
        }
        alone
    }
}

async fn put(local: &Local, key: &'static str, value: &'static str) -> i64 {
    let request = PutRequest { key: key.into(), value: value.into(), ..PutRequest::default() };
    match local.request(Request::Put(request)).await {
        Ok(Response::Put(response)) => response.header.revision,
        other => panic!("{other:?}"),
    }
}

#[test]
fn local_requests_behave_like_client_requests() {
    simulator::block_on(async {
        let alone = SingleMember::start().await;
        let local = alone.member.local();
        let pinned = local.latest();
        assert_eq!(put(&local, "a", "1").await, 2);
        assert_eq!(put(&local, "a", "2").await, 3);
        let tree = local.tree().await.unwrap();
        assert_eq!(tree.get(b"a").map(|kv| (&kv.value[..], kv.mod_revision)), Some((&b"2"[..], 3)));
        assert_eq!((pinned.revision(), tree.revision(), local.revision()), (1, 3, 3));
        assert!(local.has_leader());
        let range = RangeRequest { key: "a".into(), range_end: "b".into(), ..RangeRequest::default() };
        let Ok(Response::Range(read)) = local.request(Request::Range(range)).await else { panic!("it is a read") };
        assert_eq!((read.count, read.header.member), (1, 1));
        let future = local.request(Request::Compact(CompactRequest { revision: 9 })).await;
        assert_eq!(future, Err(ClientError::Refused(RefusedKind::FutureRevision)));
    });
}

#[test]
fn stopped_member_reports_unavailable() {
    simulator::block_on(async {
        let alone = SingleMember::start().await;
        let local = alone.member.local();
        let mut following = local.follow();
        put(&local, "a", "1").await;
        assert_eq!(following.changed().await, Ok(2));
        let waiter = rt::task::spawn("waiter", async move { following.changed().await });
        assert_eq!(alone.member.shutdown().await, StopReason::Shutdown);
        let told = timeout(Duration::from_secs(5), waiter).await.expect("who follows is told").unwrap();
        assert!(matches!(told, Err(ClientError::Unavailable(_))), "{told:?}");
        let put = PutRequest { key: "a".into(), ..PutRequest::default() };
        assert!(matches!(local.request(Request::Put(put)).await, Err(ClientError::Unavailable(_))));
        assert!(matches!(local.tree().await, Err(ClientError::Unavailable(_))));
        assert!(!local.has_leader());
        assert_eq!(local.latest().revision(), 2, "what was applied can still be looked at");
    });
}

#[test]
fn subscription_coalesces_new_revisions() {
    simulator::block_on(async {
        let alone = SingleMember::start().await;
        let local = alone.member.local();
        let mut following = local.follow();
        assert!(timeout(Duration::from_millis(20), following.changed()).await.is_err(), "nothing is new");
        put(&local, "a", "1").await;
        put(&local, "b", "1").await;
        assert_eq!(following.changed().await, Ok(3), "both at once");
        let next = rt::task::spawn("waiter", async move { following.changed().await });
        put(&local, "c", "1").await;
        assert_eq!(next.await.unwrap(), Ok(4));
    });
}
