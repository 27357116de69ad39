//! The server of the admission and conversion webhooks. While the faults last, it is sometimes slow, hangs, fails, or answers
//! nonsense.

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

/// Delay of a slow answer: within every time limit, and long enough for other writes to come between.
const SLOW_MS: std::ops::Range<u64> = 100..1_500;

/// Delay of a call that hangs: beyond every time limit.
const HANG: Duration = Duration::from_secs(35);

/// The way in which the server treats a call.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mood {
    Prompt,
    Slow(Duration),
    Hung,
    Failing,
    /// Answers about something else: another request, or the objects in another order.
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
            drop(rt::task::spawn("webhook", Arc::clone(&server).converse(stream)));
        }
    };
    let _ = timeout(left, accept).await;
}

impl Server {
    async fn converse(self: Arc<Self>, stream: TcpStream) {
        let service = service_fn(|request| self.respond(request));
        // API servers drop connections when they crash or lose patience.
        let _ = http1::Builder::new().serve_connection(rt::http::Io::new(stream), service).await;
    }

    async fn respond(&self, request: Request<Incoming>) -> Result<Response<Full<Bytes>>, hyper::Error> {
        let path = request.uri().path().to_owned();
        let review: Value = serde_json::from_slice(&request.collect().await?.to_bytes()).unwrap_or_default();
        let (asked, mood) = (&review["request"], self.mood());
        match mood {
            Mood::Prompt | Mood::Confused => {}
            Mood::Slow(delay) => sleep(delay).await,
            Mood::Hung => {
                sometimes!("webhook hangs");
                sleep(HANG).await;
            }
            Mood::Failing => {
                let mut response = Response::new(Full::default());
                *response.status_mut() = StatusCode::INTERNAL_SERVER_ERROR;
                return Ok(response);
            }
        }
        let response = if path.ends_with(CONVERT) {
            convert(asked, mood == Mood::Confused)
        } else if mood == Mood::Confused {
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

    fn mood(&self) -> Mood {
        if self.setting.recorder.now_ns() >= self.setting.config.faults_ns {
            return Mood::Prompt;
        }
        let mut random = rt::lock(&self.random);
        match random.below(100) {
            0..2 => Mood::Hung,
            2..6 => Mood::Failing,
            6..12 => Mood::Confused,
            12..30 => Mood::Slow(Duration::from_millis(random.range(SLOW_MS))),
            _ => Mood::Prompt,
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

/// Returns the response to a request for admission, and the data that it admits. A mutating webhook writes the total load into
/// the ConfigMap, and a validating one denies a heavy load.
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
