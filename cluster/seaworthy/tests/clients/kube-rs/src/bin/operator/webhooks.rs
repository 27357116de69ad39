//! The operator's webhooks: `/default` gives a Site an image, and `/validate` refuses the tag `latest`.

use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;
use kube::api::DynamicObject;
use kube::core::admission::{AdmissionRequest, AdmissionResponse, AdmissionReview};
use serde_json::json;
use std::sync::Arc;
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

/// Serves the webhooks until it cannot accept connections any more.
pub async fn serve(port: u16) -> anyhow::Result<()> {
    let (certificate, key) = (CertificateDer::from_pem_file("tls.crt")?, PrivateKeyDer::from_pem_file("tls.key")?);
    #[expect(deprecated, reason = "ring is the only provider, and naming it is deprecated too")]
    let config = ServerConfig::builder().with_no_client_auth().with_single_cert(vec![certificate], key)?;
    let tls = TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind(("127.0.0.1", port)).await?;
    loop {
        let handshake = tls.accept(listener.accept().await?.0);
        tokio::spawn(async move {
            let stream = TokioIo::new(handshake.await?);
            anyhow::Ok(http1::Builder::new().serve_connection(stream, service_fn(handle_review)).await?)
        });
    }
}

async fn handle_review(call: Request<Incoming>) -> anyhow::Result<Response<String>> {
    let (head, body) = call.into_parts();
    let review: AdmissionReview<DynamicObject> = serde_json::from_slice(&body.collect().await?.to_bytes())?;
    let request: AdmissionRequest<DynamicObject> = review.try_into()?;
    let image = request.object.as_ref().and_then(|site| site.data["spec"]["image"].as_str());
    let allowed = AdmissionResponse::from(&request);
    let response = match (head.uri.path(), image) {
        ("/default", None) => {
            let patch = json!([{"op": "add", "path": "/spec/image", "value": "nginx:1"}]);
            allowed.with_patch(serde_json::from_value(patch)?)?
        }
        ("/validate", Some(image)) if image.ends_with(":latest") => allowed.deny("the tag latest is not allowed"),
        _ => allowed,
    };
    let body = serde_json::to_string(&response.into_review())?;
    Ok(Response::builder().header("content-type", "application/json").body(body)?)
}
