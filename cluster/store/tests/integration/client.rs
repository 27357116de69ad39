//! Tests of the client against mock members: the choice of member, the number of attempts, and broken connections.
#![expect(clippy::unwrap_used, reason = "a member played by the test fails by panicking")]

use rt::net::{OwnedReadHalf, OwnedWriteHalf, TcpListener};
use std::time::Duration;
use store::protocol::{
    FrameReader, MAX_REQUEST_FRAME, MAX_RESPONSE_FRAME, PREAMBLE, ToClient, ToClientBody, ToMember, ToMemberBody,
    decode, put_frame,
};
use store::*;
use tokio::io::AsyncWriteExt;

/// A member controlled by the test.
struct Member {
    listener: TcpListener,
    address: String,
}

/// A connection that the client has opened to a member.
struct Session {
    reader: FrameReader<OwnedReadHalf>,
    writer: OwnedWriteHalf,
}

impl Member {
    async fn new() -> Self {
        Self::at("127.0.0.1:0").await
    }

    async fn at(address: &str) -> Self {
        let listener = TcpListener::bind(address).await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        Self { listener, address }
    }

    async fn accept(&self) -> Session {
        let (stream, _) = self.listener.accept().await.unwrap();
        let (reader, mut writer) = stream.into_split();
        writer.write_all(&PREAMBLE).await.unwrap();
        let mut reader = FrameReader::new(reader, MAX_REQUEST_FRAME);
        reader.preamble(&PREAMBLE).await.unwrap();
        Session { reader, writer }
    }
}

impl Session {
    async fn next(&mut self) -> ToMember {
        decode(&self.reader.next().await.unwrap().expect("the client is still there")).unwrap()
    }

    /// Returns the id of the next request, which must be a put of `key`.
    async fn put(&mut self, key: &str) -> u64 {
        match self.next().await {
            ToMember { id, body: ToMemberBody::Request(Request::Put(put)) } if put.key == key => id,
            other => panic!("not a put of {key}: {other:?}"),
        }
    }

    /// Returns the id of the next request, which must be a watch from `start_revision`.
    async fn watch(&mut self, start_revision: i64) -> u64 {
        match self.next().await {
            ToMember { id, body: ToMemberBody::Watch(watch) } if watch.start_revision == start_revision => id,
            other => panic!("not a watch from {start_revision}: {other:?}"),
        }
    }

    async fn respond(&mut self, id: u64, body: ToClientBody) {
        let mut out = Vec::new();
        put_frame(&mut out, &ToClient { id, body }, MAX_RESPONSE_FRAME).unwrap();
        self.writer.write_all(&out).await.unwrap();
    }

    async fn event(&mut self, id: u64, revision: i64) {
        let kv = KeyValue { key: "k".into(), mod_revision: revision, ..KeyValue::default() };
        let events = vec![Event { kind: EventKind::Put, kv, prev_kv: None }];
        let message = WatchResponse::Events { header: Header::default(), revision, events };
        self.respond(id, ToClientBody::Watch(message)).await;
    }
}

fn put_done(revision: i64) -> ToClientBody {
    let header = Header { revision, ..Header::default() };
    ToClientBody::Response(Response::Put(PutResponse { header, prev_kv: None }))
}

fn unavailable() -> ToClientBody {
    ToClientBody::Error(ClientError::Unavailable("no leader".to_owned()))
}

fn client(members: &[&Member]) -> Client {
    let config = ClientConfig { backoff: Duration::from_millis(1), ..ClientConfig::default() };
    Client::new(members.iter().map(|member| member.address.clone()).collect(), config)
}

fn put(key: &'static str) -> PutRequest {
    PutRequest { key: key.into(), ..PutRequest::default() }
}

fn spawn_put(client: &Client, key: &'static str) -> rt::task::JoinHandle<Result<PutResponse, ClientError>> {
    let client = client.clone();
    rt::task::spawn("put", async move { client.put(put(key)).await })
}

#[test]
fn requests_share_a_connection_and_responses_come_in_any_order() {
    simulator::block_on(async {
        let member = Member::new().await;
        let client = client(&[&member]);
        let first = spawn_put(&client, "a");
        let mut session = member.accept().await;
        let a = session.put("a").await;
        let second = spawn_put(&client, "b");
        let b = session.put("b").await;
        session.respond(b, put_done(3)).await;
        assert_eq!(second.await.unwrap().unwrap().header.revision, 3);
        session.respond(a, put_done(2)).await;
        assert_eq!(first.await.unwrap().unwrap().header.revision, 2);
    });
}

#[test]
fn a_write_of_unknown_outcome_is_not_sent_again() {
    simulator::block_on(async {
        let member = Member::new().await;
        let client = client(&[&member]);
        let pending = spawn_put(&client, "a");
        let mut session = member.accept().await;
        session.put("a").await;
        drop(session);
        assert!(matches!(pending.await.unwrap(), Err(ClientError::Unknown(_))));
        // The next request arrives on a new connection, as the first one there.
        let pending = spawn_put(&client, "b");
        let mut session = member.accept().await;
        let b = session.put("b").await;
        session.respond(b, put_done(2)).await;
        assert!(pending.await.unwrap().is_ok());
    });
}

#[test]
fn write_without_effect_is_retried_on_another_member() {
    simulator::block_on(async {
        let (one, other) = (Member::new().await, Member::new().await);
        let client = client(&[&one, &other]);
        let pending = spawn_put(&client, "a");
        let (first, second) = tokio::select! {
            biased;
            session = one.accept() => (session, &other),
            session = other.accept() => (session, &one),
        };
        let mut first = first;
        let id = first.put("a").await;
        first.respond(id, unavailable()).await;
        let mut session = second.accept().await;
        let id = session.put("a").await;
        session.respond(id, put_done(2)).await;
        assert!(pending.await.unwrap().is_ok());
    });
}

#[test]
fn a_refusal_is_final() {
    simulator::block_on(async {
        let member = Member::new().await;
        let client = client(&[&member]);
        let pending = spawn_put(&client, "a");
        let mut session = member.accept().await;
        let id = session.put("a").await;
        session.respond(id, ToClientBody::Error(RefusedKind::LeaseNotFound.into())).await;
        assert_eq!(pending.await.unwrap(), Err(ClientError::Refused(RefusedKind::LeaseNotFound)));
    });
}

#[test]
fn read_is_retried_when_its_connection_breaks() {
    simulator::block_on(async {
        let member = Member::new().await;
        let client = client(&[&member]);
        let pending = {
            let client = client.clone();
            let read = RangeRequest { key: "a".into(), ..RangeRequest::default() };
            rt::task::spawn("read", async move { client.range(read).await })
        };
        for last in [false, true] {
            let mut session = member.accept().await;
            let ToMember { id, body: ToMemberBody::Request(Request::Range(_)) } = session.next().await else {
                panic!("not a read");
            };
            if last {
                session.respond(id, ToClientBody::Response(Response::Range(RangeResponse::default()))).await;
                // The session must live until the response has arrived.
                assert!(pending.await.unwrap().is_ok());
                break;
            }
        }
    });
}

#[test]
fn protocol_version_mismatch_is_reported() {
    simulator::block_on(async {
        let member = Member::new().await;
        let config = ClientConfig { request_timeout: Duration::from_millis(200), ..ClientConfig::default() };
        let client = Client::new(vec![member.address.clone()], config);
        let serve = rt::task::spawn("foreign member", async move {
            let mut sessions = Vec::new();
            loop {
                let (stream, _) = member.listener.accept().await.unwrap();
                let (reader, mut writer) = stream.into_split();
                writer.write_all(b"SWKV\x63").await.unwrap();
                sessions.push((reader, writer));
            }
        })
        .abort_on_drop();
        let read = RangeRequest { key: "a".into(), ..RangeRequest::default() };
        let error = client.range(read).await.unwrap_err().to_string();
        assert!(error.contains("speaks version 99"), "{error}");
        drop(serve);
    });
}

#[test]
fn watch_resumes_after_the_last_received_revision() {
    simulator::block_on(async {
        let member = Member::new().await;
        let client = client(&[&member]);
        let request = WatchRequest { key: "k".into(), start_revision: 5, ..WatchRequest::default() };
        let mut watch = client.resuming_watch(request);
        let told = rt::task::spawn("watcher", async move {
            let mut told = Vec::new();
            while let Ok(message) = watch.next().await {
                match message {
                    WatchResponse::Events { revision, .. } => told.push(revision),
                    WatchResponse::Progress { .. } => panic!("nobody asked for bookmarks"),
                    WatchResponse::Canceled { compact_revision, .. } => {
                        told.push(-compact_revision);
                        break;
                    }
                }
            }
            told
        });
        let mut session = member.accept().await;
        let id = session.watch(5).await;
        session.event(id, 7).await;
        drop(session);
        let mut session = member.accept().await;
        let id = session.watch(8).await;
        session.event(id, 11).await;
        // A bookmark counts although the caller does not receive it.
        session.respond(id, ToClientBody::Watch(WatchResponse::Progress { revision: 20 })).await;
        drop(session);
        let mut session = member.accept().await;
        let id = session.watch(21).await;
        session.event(id, 21).await;
        session.respond(id, unavailable()).await;
        let id = session.watch(22).await;
        let over = WatchResponse::Canceled { compact_revision: 30, reason: String::new() };
        session.respond(id, ToClientBody::Watch(over)).await;
        assert_eq!(told.await.unwrap(), [7, 11, 21, -30]);
    });
}

#[test]
fn a_dropped_watch_is_cancelled_at_its_next_message() {
    simulator::block_on(async {
        let member = Member::new().await;
        let client = client(&[&member]);
        let mut watch = client.watch(WatchRequest { key: "k".into(), ..WatchRequest::default() });
        let told = rt::task::spawn("watcher", async move { watch.next().await });
        let mut session = member.accept().await;
        let id = session.watch(0).await;
        session.event(id, 7).await;
        assert!(told.await.unwrap().is_ok());
        session.event(id, 8).await;
        assert_eq!(session.next().await, ToMember { id, body: ToMemberBody::CancelWatch });
        drop(client);
    });
}
