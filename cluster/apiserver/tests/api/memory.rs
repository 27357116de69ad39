//! Bounds on the memory of lists, watches and history.

use crate::common::Api;
use crate::protobuf::{JSON, in_protobuf};
use bytes::Bytes;
use http_body_util::BodyExt;
use serde_json::{Value, json};
use simulator::block_on;
use std::sync::Arc;
use store::mvcc::Span;
use store::{PutRequest, RequestOp, TxnRequest};
use zlib_rs::{InflateConfig, ReturnCode, decompress_slice};

const CONTROLLERS_VIEW: &str = "application/json;drop=metadata.managedFields;view=controllers";
const SECRETS: &str = "/api/v1/namespaces/a/secrets";

async fn with_large_secrets(api: Api) -> Api {
    for n in 0..7 {
        let annotations = json!({"large": "x".repeat(100_000), "lines": "\nitems: []\n\n"});
        api.create(SECRETS, &json!({"metadata": {"name": format!("s{n}"), "annotations": annotations}})).await;
    }
    api
}

/// Reads a list that must come in small chunks.
async fn streamed(api: &Api, query: &str, accept: &str, compression: &str) -> Vec<u8> {
    let headers = [("accept", accept), ("accept-encoding", compression)];
    let mut body = api.open("GET", &[SECRETS, query].concat(), &headers, b"").await.into_body();
    let mut chunks = Vec::new();
    while let Some(frame) = body.frame().await {
        chunks.push(frame.expect("no error").into_data().expect("data"));
    }
    assert!(chunks.len() > 2 && chunks.iter().all(|chunk| chunk.len() < 400_000), "{accept}");
    chunks.concat()
}

/// Writes a key that is not an object.
async fn put(api: &Api, value: Bytes) {
    let put = RequestOp::Put(PutRequest { key: "/k".into(), value, ..PutRequest::default() });
    api.store.txn(TxnRequest { success: vec![put], ..TxnRequest::default() }).await.expect("the store works");
}

#[test]
fn a_long_list_is_streamed_in_every_form() {
    block_on(async {
        let api = with_large_secrets(Api::in_memory().await).await;
        let forms = [
            ("", "items"),
            (";as=PartialObjectMetadataList;g=meta.k8s.io;v=v1beta1", "items"),
            (";as=Table;g=meta.k8s.io;v=v1", "rows"),
        ];
        for (form, field) in forms {
            let json = streamed(&api, "", &[JSON, form].concat(), "").await;
            let pretty = streamed(&api, "?pretty=1", &[JSON, form].concat(), "").await;
            let yaml = streamed(&api, "", &["application/yaml", form].concat(), "").await;
            let gzip = streamed(&api, "", &[JSON, form].concat(), "gzip").await;
            let mut room = vec![0; 2 * json.len()];
            let (inflated, code) = decompress_slice(&mut room, &gzip, InflateConfig { window_bits: 31 });
            assert_eq!(code, ReturnCode::Ok);

            let parse = |json: &[u8]| serde_json::from_slice::<Value>(json).unwrap();
            let mut lists =
                [parse(&json), parse(&pretty), api::yaml::parse(&yaml, 1 << 22).unwrap().0, parse(inflated)];
            assert!(pretty == format!("{:#}", lists[1]).as_bytes() && yaml == api::yaml::write(&lists[2]).as_bytes());
            for row in lists.iter_mut().filter_map(|list| list.get_mut("rows")?.as_array_mut()).flatten() {
                // The last cell is the age.
                row["cells"].as_array_mut().unwrap().pop();
            }
            assert_eq!(lists[0][field].as_array().unwrap().len(), 7);
            assert!(lists.iter().all(|list| *list == lists[0]), "{form}");
            if field == "items" {
                assert!(
                    streamed(&api, "", &[api::protobuf::CONTENT_TYPE, form].concat(), "").await == in_protobuf(&json)
                );
            }
        }
    });
}

#[test]
fn a_list_that_fails_midway_is_aborted() {
    block_on(async {
        let api = with_large_secrets(Api::new().await).await;
        let body = api.open("GET", SECRETS, &[], b"").await.into_body();
        api.core.config.encryption.set(Some("another"), []);
        assert!(body.collect().await.is_err());
    });
}

#[test]
fn a_large_history_is_freed_although_clients_do_not_read() {
    block_on(async {
        let api = with_large_secrets(Api::new().await).await;
        let value = Bytes::from(vec![0; 1 << 20]);
        put(&api, value.clone()).await;
        let first = Arc::downgrade(api.store.latest().latest(&Span::Key("/k".into())).next().unwrap());
        let mut watch = api.watch(&format!("{SECRETS}?watch=1")).await;
        assert_eq!(watch.events(1).await, ["ADDED s0"]);
        let list = api.open("GET", SECRETS, &[], b"").await.into_body();
        for _ in 0..70 {
            put(&api, value.clone()).await;
        }
        let is_freed = || first.strong_count() == 0 && api.store.latest().history_bytes() <= 64 << 20;
        api.until("/api/v1/nodes?limit=1&resourceVersion=2", |answer| answer.code == 410 && is_freed()).await;
        assert_eq!(watch.events(6).await[5], "ADDED s6");
        assert!(list.collect().await.unwrap().to_bytes().ends_with(b"}]}"));
    });
}

#[test]
fn a_page_of_large_objects_ends_before_its_limit() {
    block_on(async {
        let api = Api::in_memory().await;
        for n in 0..20 {
            api.create(SECRETS, &json!({"metadata": {"name": format!("s{n}")}, "data": {"a": "x".repeat(1_000_000)}}))
                .await;
        }
        let page = async |query: &str| -> Value {
            let path = format!("{SECRETS}?{query}");
            serde_json::from_str(&api.send("GET", &path, &[("accept", CONTROLLERS_VIEW)], b"").await.text).unwrap()
        };
        let first = page("limit=500").await;
        assert_eq!(first["metadata"]["remainingItemCount"], 3);
        let second = page(&format!("limit=500&continue={}", first["metadata"]["continue"].as_str().unwrap())).await;
        let unlimited = page("").await;
        assert_eq!([first, second, unlimited].map(|it| it["items"].as_array().unwrap().len()), [17, 3, 20]);
    });
}

#[test]
fn controllers_get_only_the_data_that_they_manage() {
    block_on(async {
        let api = Api::in_memory().await;
        for (plural, name, type_, has_data) in [
            ("secrets", "chart", Some("helm.sh/release.v1"), false),
            ("secrets", "token", Some("bootstrap.kubernetes.io/token"), true),
            ("configmaps", "settings", None, false),
            ("configmaps", "kube-root-ca.crt", None, true),
        ] {
            let path = format!("/api/v1/namespaces/a/{plural}");
            let object =
                json!({"metadata": {"name": name, "finalizers": ["a.b/c"]}, "type": type_, "data": {"a": "Yg=="}});
            let mut created = api.create(&path, &object).await;
            created["metadata"].as_object_mut().unwrap().remove("managedFields");
            let watch = format!("{path}?watch=1&fieldSelector=metadata.name%3D{name}");
            let event = api.watch_as(&watch, CONTROLLERS_VIEW).await.next().await.unwrap();
            assert_eq!(event["object"]["metadata"], created["metadata"]);
            assert_eq!(event["object"]["data"].is_object(), has_data, "{name}");
        }
    });
}

#[test]
fn a_list_of_a_nodes_pods_reads_no_others_and_is_right_for_past_revisions() {
    const PODS: &str = "/api/v1/namespaces/a/pods";
    block_on(async {
        let api = Api::in_memory().await;
        let create = async |name: &str, node: &str| {
            let spec = json!({"nodeName": node, "containers": [{"name": "c", "image": "i"}]});
            api.create(PODS, &json!({"metadata": {"name": name}, "spec": spec})).await;
        };
        let names = async |query: &str| {
            let text = api.call("GET", &format!("{PODS}?fieldSelector=spec.nodeName%3Dn1{query}"), "").await.text;
            let list: Value = serde_json::from_str(&text).unwrap();
            Value::from_iter(list["items"].as_array().unwrap().iter().map(|pod| pod["metadata"]["name"].clone()))
        };
        for n in 0..40 {
            create(&format!("p{n}"), &format!("n{}", n % 20)).await;
        }
        assert_eq!(names("").await, json!(["p1", "p21"]));
        assert_eq!(api.core.facts.count(), 2);

        let earlier = format!("&resourceVersion={}&resourceVersionMatch=Exact", api.store.latest().revision());
        assert_eq!(api.call("DELETE", &format!("{PODS}/p1?gracePeriodSeconds=0"), "").await.code, 200);
        create("p1", "n2").await;
        create("q", "n1").await;
        assert_eq!(names("").await, json!(["p21", "q"]));
        assert_eq!(names(&earlier).await, json!(["p1", "p21"]));
    });
}
