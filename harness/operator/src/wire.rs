//! Single requests to the API server, each on a connection of its own.

use bytes::Bytes;
use http::header::HOST;
use http::{HeaderValue, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use operator_checks::steps;
use rt::net::TcpStream;
use rt::task::AbortOnDrop;
use rt::time::{sleep, timeout};
use serde_json::Value;
use simcluster::API_SERVER;
use std::time::Duration;

/// Time limit for the head of a response. Bodies of watches may take longer.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Sends a request. The connection lives until the returned guard is dropped.
pub async fn send(mut request: Request<Bytes>) -> Result<(Response<Incoming>, AbortOnDrop<()>), String> {
    request.headers_mut().insert(HOST, HeaderValue::from_static(API_SERVER));
    let path = request.uri().path_and_query().map(ToString::to_string).unwrap_or_default();
    *request.uri_mut() = path.parse().map_err(|error| format!("{path}: {error}"))?;
    let exchange = async {
        let stream = TcpStream::connect(API_SERVER).await.map_err(|error| format!("{API_SERVER}: {error}"))?;
        let (mut sender, connection) =
            http1::handshake(rt::http::Io::new(stream)).await.map_err(|error| error.to_string())?;
        let drive = async move {
            // The exchange itself shows how the connection ended.
            let _ = connection.await;
        };
        let connection = rt::task::spawn("connection", drive).abort_on_drop();
        let response = sender.send_request(request.map(Full::new)).await.map_err(|error| error.to_string())?;
        Ok((response, connection))
    };
    timeout(TIMEOUT, exchange).await.map_err(|_| format!("{API_SERVER}: no response within {} s", TIMEOUT.as_secs()))?
}

/// Repeats a request until a response has a status below 500. Returns the status and the response's document.
pub async fn send_until_served(request: &steps::Request) -> (u16, Value) {
    loop {
        let head = Request::builder().method(request.method).uri(&request.path);
        if let Ok(request) = head.header("Content-Type", request.content_type).body(Bytes::from(request.body.clone()))
            && let Ok((response, _connection)) = send(request).await
            && response.status().as_u16() < 500
        {
            let code = response.status().as_u16();
            if let Ok(body) = response.into_body().collect().await {
                return (code, serde_json::from_slice(&body.to_bytes()).unwrap_or_default());
            }
        }
        sleep(Duration::from_millis(100)).await;
    }
}
