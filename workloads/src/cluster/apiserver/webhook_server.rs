//! The server of the admission and conversion webhooks. During the faults it is sometimes slow, hangs, fails, or
//! returns invalid responses.

use super::custom_kinds::length_mut;
use super::webhooks::{KEYS, LOADS};
use crate::cluster::actor::{items, text};
use crate::cluster::{QUIET_NS, Setting};
use crate::random::stream;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use mark::sometimes;
use record::{Exchanged, MapData, client_address};
use rt::net::{TcpListener, TcpStream};
use rt::random::Random;
use rt::time::{sleep, timeout};
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// First segments of the paths of the webhooks.
pub(crate) const CONVERT: &str = "convert";
pub(crate) const MUTATING: &str = "mutating";
pub(crate) const VALIDATING: &str = "validating";

const PORT: u16 = 8443;

/// Delay of a slow response: within every timeout, and long enough for other writes to interleave.
const SLOW_MS: std::ops::Range<u64> = 100..1_500;

/// Delay of a call that hangs: longer than every timeout.
const HANG_DELAY: Duration = Duration::from_secs(35);

/// How the server handles a call.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Behavior {
    Prompt,
    Slow(Duration),
    Hung,
    Failing,
    /// Returns a mismatched response: for another request, or with the objects in another order.
    Confused,
}

struct Server {
    setting: Setting,
    random: Mutex<Random>,
}

/// Returns the URL of a webhook.
pub(crate) fn url(path: &str) -> String {
    format!("https://{}:{PORT}/{path}", client_address(0))
}

/// Serves the webhooks until shortly before the trial ends.
pub(crate) async fn serve(setting: Setting) {
    let listener = TcpListener::bind(&format!("{}:{PORT}", client_address(0))).await.expect("the port is free");
    let until_ns = (setting.config.faults_ns + setting.config.calm_ns).saturating_sub(QUIET_NS);
    let left = Duration::from_nanos(until_ns.saturating_sub(setting.recorder.now_ns()));
    let server = Arc::new(Server { random: Mutex::new(stream(setting.seed, "webhooks", 0)), setting });
    let accept = async {
        while let Ok((stream, _)) = listener.accept().await {
            drop(rt::task::spawn("webhook", Arc::clone(&server).serve_connection(stream)));
        }
    };
    let _ = timeout(left, accept).await;
}

impl Server {
    async fn serve_connection(self: Arc<Self>, stream: TcpStream) {
        let service = service_fn(|request| self.respond(request));
        // API servers drop connections when they crash or time out.
        let _ = http1::Builder::new().serve_connection(rt::http::Io::new(stream), service).await;
    }

    async fn respond(&self, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, hyper::Error> {
        let path = request.uri().path().to_owned();
        let review: Value = serde_json::from_slice(&request.collect().await?.to_bytes()).unwrap_or_default();
        let (asked, behavior) = (&review["request"], self.behavior());
        match behavior {
            Behavior::Prompt | Behavior::Confused => {}
            Behavior::Slow(delay) => sleep(delay).await,
            Behavior::Hung => {
                sometimes!("webhook hangs");
                sleep(HANG_DELAY).await;
            }
            Behavior::Failing => {
                let mut response = Response::new(Full::default());
                *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
                return Ok(response);
            }
        }
        let response = if path.ends_with(CONVERT) {
            convert(asked, behavior == Behavior::Confused)
        } else if behavior == Behavior::Confused {
            json!({"uid": "another", "allowed": true})
        } else {
            let (response, admitted) = admit(&path, asked);
            if let Some(data) = admitted {
                let name = text(&asked["name"]).to_owned();
                self.setting.recorder.exchanged(Exchanged::Admitted { path, name, data });
            }
            response
        };
        let answer = json!({"apiVersion": review["apiVersion"], "kind": review["kind"], "response": response});
        Ok(Response::new(Full::new(answer.to_string().into())))
    }

    fn behavior(&self) -> Behavior {
        if self.setting.recorder.now_ns() >= self.setting.config.faults_ns {
            return Behavior::Prompt;
        }
        let mut random = rt::lock(&self.random);
        match random.below(100) {
            0..2 => Behavior::Hung,
            2..6 => Behavior::Failing,
            6..12 => Behavior::Confused,
            12..30 => Behavior::Slow(Duration::from_millis(random.range(SLOW_MS))),
            _ => Behavior::Prompt,
        }
    }
}

/// Returns the response to a request for conversion.
fn convert(asked: &Value, reverses: bool) -> Value {
    let to = text(&asked["desiredAPIVersion"]);
    let convert = |boat: &Value| {
        let mut converted = json!({"apiVersion": to, "kind": boat["kind"], "metadata": boat["metadata"]});
        *length_mut(&mut converted, to) = length_mut(&mut boat.clone(), text(&boat["apiVersion"])).take();
        converted
    };
    let mut converted: Vec<Value> = items(&asked["objects"]).iter().map(convert).collect();
    if reverses {
        converted.reverse();
    }
    json!({"uid": asked["uid"], "result": {"status": "Success"}, "convertedObjects": converted})
}

/// Returns the response to an admission request, and the data that it admits. The mutating webhook writes the sum of
/// the ConfigMap's values into it, and the validating webhook denies a sum that is too large.
fn admit(path: &str, asked: &Value) -> (Value, Option<MapData>) {
    let mut data: MapData = serde_json::from_value(asked["object"]["data"].clone()).unwrap_or_default();
    let total: u64 = KEYS.iter().filter_map(|key| data.get(*key)?.parse::<u64>().ok()).sum();
    let mutates = path.contains(MUTATING);
    let allowed = mutates || total < LOADS.end * 3 / 2;
    let mut response = json!({"uid": asked["uid"], "allowed": allowed});
    if mutates {
        data.insert("total".to_owned(), total.to_string());
        let patch = json!([{"op": "add", "path": "/data/total", "value": total.to_string()}]);
        response["patchType"] = "JSONPatch".into();
        response["patch"] = STANDARD.encode(patch.to_string()).into();
    }
    (response, allowed.then_some(data))
}
