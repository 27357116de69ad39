//! An aggregated API whose server sometimes fails or hangs during the faults, and whose APIService is replaced.

use crate::cluster::actor::Actor;
use crate::cluster::outcomes::{Look, compare, condition, read};
use crate::cluster::requests::ApiWrite;
use crate::cluster::routine::{NAMESPACE, Routine, create};
use crate::cluster::tasks::Tasks;
use crate::random::one_of;
use bytes::Bytes;
use client::{Client, JSON, Method};
use http::{Response, StatusCode};
use http_body_util::Full;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use record::client_address;
use rt::net::TcpListener;
use rt::random::Random;
use serde_json::json;
use std::convert::Infallible;

const API_SERVICE: &str = "v1.tides.example.com";
const GROUP: &str = "tides.example.com";
const PATH: &str = "/apis/tides.example.com/v1";
/// Name of its Service, and of the slice with the address of the client host.
const SERVICE: &str = "tides";
const PORT: u16 = 9443;

pub(crate) fn start(tasks: &mut Tasks) {
    tasks.routine(|_| Routine { first: objects(), action, pause_ms: 2_000..9_000, last: vec![api_service()] });
    tasks.actor(serve);
    tasks.actor(async |mut actor| {
        while actor.pause_during_faults(200..1_500).await {
            let path = if actor.random.chance(700) { PATH } else { "/apis" };
            actor.get(path).await;
        }
    });
    tasks.look_at("the aggregated API", look);
}

fn objects() -> Vec<ApiWrite> {
    let slice = json!({
        "metadata": {"name": SERVICE, "labels": {"kubernetes.io/service-name": SERVICE}},
        "addressType": "IPv4",
        "endpoints": [{"addresses": [client_address(0)]}],
        "ports": [{"port": PORT}],
    });
    vec![
        create("services", SERVICE, &json!({"clusterIP": "None", "ports": [{"port": PORT}]})),
        ApiWrite::create_object("endpointslices", NAMESPACE, SERVICE, slice),
        api_service(),
    ]
}

fn api_service() -> ApiWrite {
    let spec = json!({
        "group": GROUP,
        "version": "v1",
        "service": {"namespace": NAMESPACE, "name": SERVICE, "port": PORT},
        "insecureSkipTLSVerify": true,
        "groupPriorityMinimum": 100,
        "versionPriority": 10,
    });
    ApiWrite::create_object("apiservices", "", API_SERVICE, json!({"metadata": {"name": API_SERVICE}, "spec": spec}))
}

/// Replaces the APIService, so that the servers check it at once.
fn action(_: &mut Random) -> Vec<ApiWrite> {
    vec![ApiWrite::delete_object("apiservices", "", API_SERVICE, json!({})), api_service()]
}

#[derive(Clone, Copy)]
enum Trouble {
    Hang,
    Error,
    NoJson,
}

/// Serves an API without resources. No two connections in a row fail, so that no outage lasts long enough for an alarm.
async fn serve(Actor { setting, mut random, .. }: Actor) {
    let listener = TcpListener::bind(&format!("{}:{PORT}", client_address(0))).await.expect("the port is free");
    let mut trouble = None;
    while let Ok((stream, _)) = listener.accept().await {
        let may_fail = trouble.is_none() && setting.recorder.now_ns() < setting.config.faults_ns;
        trouble = (may_fail && random.chance(600))
            .then(|| one_of(&mut random, &[Trouble::Hang, Trouble::Error, Trouble::NoJson]));
        let respond = move |_| async move {
            let list = json!({"kind": "APIResourceList", "groupVersion": format!("{GROUP}/v1"), "resources": []});
            let mut response = Response::new(Full::new(Bytes::from(list.to_string())));
            match trouble {
                Some(Trouble::Hang) => std::future::pending().await,
                Some(Trouble::Error) => *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR,
                Some(Trouble::NoJson) => *response.body_mut() = Full::from("<html>"),
                None => {}
            }
            Ok::<_, Infallible>(response)
        };
        let mut server = http1::Builder::new();
        let serving = server.keep_alive(false).serve_connection(rt::http::Io::new(stream), service_fn(respond));
        drop(rt::task::spawn("aggregated-api", serving));
    }
}

async fn look(api: Client) -> Look {
    let object = read(&api, "apiservices", "", API_SERVICE).await?;
    let forwarded = api.request(Method::GET, PATH, JSON, <_>::default()).await.ok()?.code;
    compare((condition(&object, "Available"), forwarded), if object.is_null() { ("", 404) } else { ("True", 200) })
}
