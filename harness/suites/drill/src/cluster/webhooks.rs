//! A stand-in for the application's admission webhooks.
//!
//! The API server matches rules and selectors, and applies the `failurePolicy`. Its calls go to one server, which
//! allows every request while the webhook's Service has a ready pod, and fails otherwise.

use crate::application::REPLICA;
use crate::input::WEBHOOK_PORT;
use crate::observer::Observer;
use crate::workload::Model;
use crate::workload::containers::parse_replica;
use bytes::Bytes;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use rt::http::{Answer, Connections};
use rt::lock;
use rt::net::TcpListener;
use serde_json::{Value, json};
use simulator::World;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

const HOST: &str = "webhooks";
/// The place of the Service in the URL of a webhook that has none.
const DEAD: &str = "dead";
const ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 1, 0, 1);
/// The same as the API server's own.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// Returns whether objects of a kind have webhooks.
pub(super) fn is_configuration(kind: &str) -> bool {
    crate::input::WEBHOOKS.contains(&kind)
}

/// Points the webhooks of a configuration at the stand-in. One whose Service selects no workload is dropped if
/// the application is installed with it, since an operator may serve it, and is dead otherwise.
pub(super) fn redirect(configuration: &mut Value, model: &Model) {
    let Some(webhooks) = configuration.get_mut("webhooks").and_then(Value::as_array_mut) else { return };
    webhooks.retain_mut(|webhook| {
        let wanted = &webhook["clientConfig"]["service"];
        let found = model.services.iter().position(|it| {
            wanted["namespace"] == it.subject.namespace && wanted["name"] == it.subject.name && !it.workloads.is_empty()
        });
        let installed = model.application.objects.iter().chain(&model.application.previous);
        let mut installed = installed.filter_map(|it| it.object["webhooks"].as_array()).flatten();
        if found.is_none() && installed.any(|it| it["clientConfig"]["service"] == *wanted) {
            return false;
        }
        let service = found.map_or(DEAD.to_owned(), |it| it.to_string());
        let port = wanted["port"].as_u64().unwrap_or(WEBHOOK_PORT);
        let blocking = webhook["name"].as_str().filter(|_| webhook["failurePolicy"] != "Ignore").unwrap_or_default();
        webhook["clientConfig"] = json!({"url": format!("https://{HOST}/{service}/{port}/{blocking}")});
        true
    });
}

/// Returns the name of a redirected webhook that blocks every request, if a configuration has one.
pub(crate) fn blocking<'a>(configuration: &'a Value, observer: &Observer) -> Option<&'a str> {
    let webhooks = configuration["webhooks"].as_array().into_iter().flatten();
    webhooks.filter_map(|it| it["clientConfig"]["url"].as_str()).find_map(|url| {
        let [name, port, service, ..] = Vec::from_iter(url.rsplit('/'))[..] else { return None };
        let is_served = service.parse().ok().zip(port.parse().ok()).is_some_and(|(it, port)| observer.serves(it, port));
        (!is_served && !name.is_empty()).then_some(name)
    })
}

/// Starts the stand-in on a host of its own.
pub(crate) fn start(world: &World, observer: Arc<Mutex<Observer>>) {
    let host = world.add_host(HOST, ADDRESS.into());
    world.start(host, move || Box::pin(serve(observer.clone())));
}

async fn serve(observer: Arc<Mutex<Observer>>) {
    let listener = TcpListener::bind("0.0.0.0:443").await.expect("the port of a new host is free");
    while let Ok((stream, _)) = listener.accept().await {
        let observer = observer.clone();
        drop(rt::task::spawn("webhook-connection", async move {
            let respond = move |request| respond(observer.clone(), request);
            stream.set_nodelay(true).ok()?;
            Connections::new(IDLE_TIMEOUT).serve(stream, respond, std::future::pending()).await.ok()
        }));
    }
}

async fn respond(observer: Arc<Mutex<Observer>>, request: Request<Incoming>) -> Answer<Full<Bytes>> {
    let mut response = Response::default();
    match review(&observer, request).await {
        Some(review) => *response.body_mut() = Full::from(review.to_string()),
        None => *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE,
    }
    Answer { response, ends_by: None, upgraded: None }
}

/// Returns the AdmissionReview that allows a request, or `None` if the webhook is down.
async fn review(observer: &Mutex<Observer>, request: Request<Incoming>) -> Option<Value> {
    let (head, body) = request.into_parts();
    let review: Value = serde_json::from_slice(&body.collect().await.ok()?.to_bytes()).ok()?;
    let mut segments = head.uri.path().split('/').filter(|it| !it.is_empty());
    let service: usize = segments.next()?.parse().ok()?;
    let port = segments.next()?.parse().ok()?;
    let response = json!({"uid": review["request"]["uid"], "allowed": true});
    let allowed = json!({"apiVersion": review["apiVersion"], "kind": "AdmissionReview", "response": response});
    let blocking = segments.next();
    let mut observer = lock(observer);
    let request = &review["request"];
    let replica =
        request["object"]["metadata"]["annotations"][REPLICA].as_str().filter(|_| request["operation"] == "CREATE");
    if let Some(((workload, _), webhook)) = replica.and_then(parse_replica).zip(blocking)
        && observer.model.services[service].workloads == [workload]
    {
        observer.self_admitted.insert(workload, webhook.to_owned());
    }
    observer.call_webhook(service, port, blocking).then_some(allowed)
}
