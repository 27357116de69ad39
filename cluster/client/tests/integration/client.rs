//! The client over HTTP: choice of the API server, repeated requests, and errors.

use api::core::v1::ConfigMap;
use api::{ObjectExt, ObjectMeta};
use client::{Client, ClientConfig, DeleteOptions, Error, Fence, ListOptions, Method, WatchEvent, WatchOptions};
use http::header::{ACCEPT, FROM, HeaderValue};
use mockapi::{Api, Fault};
use rt::net::TcpListener;
use serde_json::json;
use simulator::block_on;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

const MAPS: &str = "/api/v1/namespaces/default/configmaps";

fn map(name: &str) -> ConfigMap {
    let metadata =
        ObjectMeta { name: Some(name.to_owned()), namespace: Some("default".to_owned()), ..ObjectMeta::default() };
    ConfigMap { metadata, ..ConfigMap::default() }
}

#[test]
fn every_verb_works_over_one_connection() {
    block_on(async {
        let api = Api::start().await;
        let client = api.client();
        let mut made = client.create(&map("a")).await.unwrap();
        assert_eq!(client.get::<ConfigMap>("default", "a").await.unwrap(), made);
        made.metadata.labels = Some([("k".to_owned(), "v".to_owned())].into());
        let changed = client.update(&made).await.unwrap();
        assert!(client.update(&made).await.unwrap_err().is_conflict());
        let patch = json!({"metadata": {"labels": {"k": "w"}}});
        let patched: ConfigMap = client.patch_merge("default", "a", &patch).await.unwrap();
        assert_eq!(patched.labels()["k"], "w");
        assert_ne!(patched.resource_version(), changed.resource_version());
        let list = client.list::<ConfigMap>("", &ListOptions::default()).await.unwrap();
        assert_eq!(
            (list.items, list.resource_version.to_string()),
            (vec![patched.clone()], patched.resource_version().to_owned())
        );
        client.delete::<ConfigMap>("default", "a", &DeleteOptions::default()).await.unwrap();
        assert!(client.get::<ConfigMap>("default", "a").await.unwrap_err().is_not_found());
        assert_eq!(api.state().connections, 1);
    });
}

#[test]
fn two_connections_are_kept_after_a_burst() {
    block_on(async {
        let api = Api::start().await;
        let client = api.client();
        let get = async || assert!(client.get::<ConfigMap>("default", "a").await.unwrap_err().is_not_found());
        tokio::join!(get(), get(), get());
        assert_eq!(api.state().connections, 3);
        rt::time::sleep(Duration::from_secs(3)).await;
        tokio::join!(get(), get(), get());
        assert_eq!(api.state().connections, 4);
    });
}

#[test]
fn headers_of_the_caller_keep_all_their_values() {
    block_on(async {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = Client::new(ClientConfig::new(vec![listener.local_addr().unwrap().to_string()], "test"));
        let server = async {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = [0; 1024];
            let read = stream.read(&mut request).await.unwrap();
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n").await.unwrap();
            String::from_utf8_lossy(&request[..read]).to_lowercase()
        };
        let own = [(ACCEPT, "text/plain"), (FROM, "a"), (FROM, "b")];
        let headers = own.map(|(name, value)| (name, HeaderValue::from_static(value))).into_iter().collect();
        let (request, answer) =
            tokio::join!(server, client.request_with(Method::GET, "/", headers, Default::default()));
        assert_eq!(answer.unwrap().code, 200);
        let values = |name: &str| -> Vec<&str> { request.lines().filter_map(|line| line.strip_prefix(name)).collect() };
        assert_eq!((values("accept: "), values("from: ")), (vec!["text/plain"], vec!["a", "b"]));
    });
}

#[test]
fn fails_over_to_a_working_api_server_and_stays_there() {
    block_on(async {
        let api = Api::start().await;
        let dead = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap().to_string();
        let sick = Api::start().await;
        sick.fault(MAPS, Fault::Answer(503, -1));
        let endpoints = vec![dead, sick.address.clone(), api.address.clone()];
        let client = Client::new(ClientConfig::new(endpoints, "test"));
        client.create(&map("a")).await.unwrap();
        client.create(&map("b")).await.unwrap();
        assert_eq!((sick.count("POST"), api.count("POST")), (1, 2));
    });
}

#[test]
fn a_write_without_a_reachable_server_has_no_effect() {
    block_on(async {
        let dead = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap().to_string();
        let client = Client::new(ClientConfig::new(vec![dead], "test"));
        assert!(matches!(client.create(&map("a")).await, Err(Error::Unreachable(_))));
        let client = Client::new(ClientConfig::new(Vec::new(), "test"));
        assert!(matches!(client.create(&map("a")).await, Err(Error::Unreachable(_))));
    });
}

#[test]
fn a_write_is_repeated_only_if_it_had_no_effect() {
    block_on(async {
        let api = Api::start().await;
        let client = api.client();
        for (name, fault) in
            [("a", Fault::CutAfter), ("b", Fault::CutBefore), ("c", Fault::Hang), ("d", Fault::Answer(504, -1))]
        {
            api.fault("POST", fault);
            let error = client.create(&map(name)).await.unwrap_err();
            assert!(matches!(error, Error::Unknown(_)), "{name}: {error}");
        }
        assert_eq!((api.count("POST"), api.state().objects.len()), (4, 1));
        api.fault("POST", Fault::Answer(503, -1));
        api.fault("POST", Fault::Answer(429, 0));
        client.create(&map("e")).await.unwrap();
        assert_eq!((api.count("POST"), api.state().objects.len()), (7, 2));
    });
}

#[test]
fn a_delete_that_names_a_uid_and_a_read_are_repeated() {
    block_on(async {
        let api = Api::start().await;
        let client = api.client();
        let made = client.create(&map("a")).await.unwrap();
        for fault in [Fault::CutBefore, Fault::Hang, Fault::Answer(504, -1)] {
            api.fault("GET", fault);
        }
        assert_eq!(client.get::<ConfigMap>("default", "a").await.unwrap(), made);
        api.fault("DELETE", Fault::CutAfter);
        let options = DeleteOptions { uid: Some(made.uid().to_owned()), ..DeleteOptions::default() };
        let again = client.delete::<ConfigMap>("default", "a", &options).await;
        assert!(again.unwrap_err().is_not_found(), "the first attempt deleted it");
        client.create(&map("a")).await.unwrap();
        assert!(client.delete::<ConfigMap>("default", "a", &options).await.unwrap_err().is_conflict());
    });
}

#[test]
fn an_unconfirmed_repeated_delete_has_an_unknown_outcome() {
    block_on(async {
        let api = Api::start().await;
        let client = api.client().with_limits(Duration::from_secs(10), 2);
        let options = DeleteOptions { uid: Some("u".to_owned()), ..DeleteOptions::default() };
        for (codes, is_unknown) in [([503, 504], true), ([504, 429], true), ([504, 404], false), ([503, 503], false)] {
            codes.into_iter().for_each(|code| api.fault("DELETE", Fault::Answer(code, -1)));
            let error = client.delete::<ConfigMap>("default", "a", &options).await.unwrap_err();
            assert_eq!(error.is_unknown(), is_unknown, "{codes:?}");
        }
    });
}

#[test]
fn a_long_retry_after_is_returned_to_the_caller() {
    block_on(async {
        let api = Api::start().await;
        api.fault("GET", Fault::Answer(429, 3600));
        assert_eq!(api.client().get::<ConfigMap>("default", "a").await.unwrap_err().code(), 429);
        assert_eq!(api.count("GET"), 1);
    });
}

#[test]
fn watches_fail_over_when_other_requests_time_out() {
    block_on(async {
        let api = Api::start().await;
        let servers = client::Servers::new(vec![api.address.clone()]);
        let [client, other] =
            ["a", "b"].map(|name| Client::with_servers(ClientConfig::new(Vec::new(), name), &servers));
        let mut watch = client.watch::<ConfigMap>("", &WatchOptions::default()).await.unwrap();
        assert!(matches!(watch.next().await, Some(Ok(WatchEvent::Bookmark(_)))));
        api.fault("GET", Fault::Hang);
        let asked = other.with_limits(Duration::from_millis(300), 1);
        let ask = async { asked.get::<ConfigMap>("default", "a").await.unwrap_err() };
        let (error, ended) = tokio::join!(ask, rt::time::timeout(Duration::from_secs(10), watch.next()));
        assert!(matches!(error, Error::Unreachable(_)), "{error:?}");
        assert!(matches!(ended, Ok(Some(Err(Error::Unreachable(_))))), "{ended:?}");
    });
}

#[test]
fn a_write_of_an_older_epoch_is_refused_as_stale() {
    block_on(async {
        let api = Api::start().await;
        let fence = |transitions| Fence { namespace: "kube-system".into(), name: "x".into(), transitions };
        let (old, new) = (api.client().with_fence(fence(3)), api.client().with_fence(fence(4)));
        old.create(&map("a")).await.unwrap();
        new.create(&map("b")).await.unwrap();
        assert!(old.create(&map("c")).await.unwrap_err().is_stale_fence());
        api.client().create(&map("d")).await.unwrap();
    });
}

#[test]
fn a_watch_reports_events_and_times_out_when_idle() {
    block_on(async {
        let api = Api::start().await;
        let client = api.client();
        let list = client.list::<ConfigMap>("", &ListOptions::default()).await.unwrap();
        let options = WatchOptions {
            resource_version: list.resource_version.to_string(),
            idle_timeout: Duration::from_millis(200),
            ..WatchOptions::default()
        };
        let mut watch = client.watch::<ConfigMap>("", &options).await.unwrap();
        assert_eq!(watch.next().await, Some(Ok(WatchEvent::Bookmark(list.resource_version))));
        let made = client.create(&map("a")).await.unwrap();
        assert_eq!(watch.next().await, Some(Ok(WatchEvent::Added(made.clone()))));
        client.delete::<ConfigMap>("default", "a", &DeleteOptions::default()).await.unwrap();
        let Some(Ok(WatchEvent::Deleted(gone))) = watch.next().await else { panic!("it was deleted") };
        assert_eq!(gone.uid(), made.uid());
        assert!(matches!(watch.next().await, Some(Err(Error::Unreachable(_)))));
        assert_eq!(watch.next().await, None);
        api.cut_watches(true);
        assert!(client.watch::<ConfigMap>("", &options).await.err().unwrap().is_expired());
    });
}

#[test]
fn a_large_response_times_out_only_for_lack_of_progress() {
    const BYTES: usize = 3_000_000;
    let is_received = |bytes_per_second: usize| {
        block_on(async {
            let listener = TcpListener::bind("127.0.0.1:80").await.unwrap();
            rt::task::spawn("server", async move {
                let (mut stream, _) = listener.accept().await.unwrap();
                assert!(stream.read(&mut [0; 1024]).await.unwrap() > 0);
                stream
                    .write_all(format!("HTTP/1.1 200 OK\r\ncontent-length: {BYTES}\r\n\r\n").as_bytes())
                    .await
                    .unwrap();
                while stream.write_all(&vec![b' '; bytes_per_second]).await.is_ok() {
                    rt::time::sleep(Duration::from_secs(1)).await;
                }
            });
            let config = ClientConfig { max_attempts: 1, ..ClientConfig::new(vec!["127.0.0.1:80".to_owned()], "test") };
            Client::new(config).request(Method::GET, MAPS, client::JSON, "".into()).await.is_ok()
        })
    };
    assert_eq!([100_000, 10_000].map(is_received), [true, false]);
}
