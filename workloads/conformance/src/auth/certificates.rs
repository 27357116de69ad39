//! CertificateSigningRequests.

use crate::behaviour::table;
use crate::checks::{has_version, is_discovered, is_newer, version};
use crate::context::Context;
use crate::failure::{Outcome, ensure, equal};
use crate::objects::Patch;
use crate::values::list;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use std::time::Duration;

table! {
    "Certificates API [Privileged:ClusterAdmin] should support CSR API operations"
        => certificate_requests_can_be_managed,
}

const API_VERSION: &str = "certificates.k8s.io/v1";
const PLURAL: &str = "certificatesigningrequests";

/// A request for `example.com`, and a matching certificate.
const REQUEST: &[u8] = include_bytes!("../../facts/request.pem");
const CERTIFICATE: &[u8] = include_bytes!("../../facts/certificate.pem");

const EVENT_TIMEOUT: Duration = Duration::from_secs(30);

async fn certificate_requests_can_be_managed(context: &Context) -> Outcome {
    for below in ["", "/approval", "/status"] {
        is_discovered(context, API_VERSION, &format!("{PLURAL}{below}")).await?;
    }
    let signer = format!("example.com/{}", context.name("signer"));
    let selected = format!("?fieldSelector=spec.signerName={signer}");
    let requests = context.cluster(API_VERSION, PLURAL);
    let outcome = manage(context, &signer, &selected).await;
    // The requests are cluster-scoped, so deleting the test's namespace does not remove them.
    requests.delete_all(&selected).await?;
    outcome
}

async fn manage(context: &Context, signer: &str, selected: &str) -> Outcome {
    let requests = context.cluster(API_VERSION, PLURAL);
    let new = || {
        json!({
            "apiVersion": API_VERSION,
            "kind": "CertificateSigningRequest",
            "metadata": context.generated_name("conformance-"),
            "spec": {
                "request": STANDARD.encode(REQUEST),
                "signerName": signer,
                "expirationSeconds": 3600,
                "usages": ["digital signature", "key encipherment", "server auth"],
            },
        })
    };
    requests.create(&new()).await?;
    requests.create(&new()).await?;
    let created = requests.create(&new()).await?;
    let (name, uid) = (created["metadata"]["name"].as_str().unwrap_or_default(), &created["metadata"]["uid"]);
    let read = requests.get(name).await?;
    equal("the UID", &read["metadata"]["uid"], uid.clone())?;
    equal("the requested time", &read["spec"]["expirationSeconds"], 3600)?;
    has_version(&read)?;
    let all = requests.read(selected).await?;
    ensure(list(&all["items"]).len() == 3, format!("{} requests are selected, not 3", list(&all["items"]).len()))?;

    let query = format!("fieldSelector=metadata.name={name}&resourceVersion={}", version(&all));
    let mut watch = requests.watch(&query).await?;
    let annotation = |object: &Value, name: &str| object["metadata"]["annotations"][name] == "true";
    let patch = json!({"metadata": {"annotations": {"patched": "true"}}});
    let mut patched = requests.patch(name, Patch::Merge, &patch).await?;
    ensure(annotation(&patched, "patched"), "the patched request lacks its annotation")?;
    is_newer(&patched, &read)?;
    patched["metadata"]["annotations"]["updated"] = "true".into();
    let updated = requests.replace(&patched).await?;
    ensure(annotation(&updated, "updated"), "the updated request lacks its annotation")?;
    loop {
        let event = watch.next(EVENT_TIMEOUT).await?;
        ensure(event.kind == "MODIFIED", format!("the watch shows {}, not MODIFIED", event.kind))?;
        if annotation(&event.object, "patched") {
            break;
        }
    }

    for subresource in ["approval", "status"] {
        let read = requests.read(&format!("/{name}/{subresource}")).await?;
        equal("the kind of a subresource", &read["kind"], "CertificateSigningRequest")?;
        equal("the version of a subresource", &read["apiVersion"], API_VERSION)?;
        equal("the UID of a subresource", &read["metadata"]["uid"], uid.clone())?;
    }
    let types = |request: &Value| -> Vec<Value> {
        list(&request["status"]["conditions"]).iter().map(|condition| condition["type"].clone()).collect()
    };
    let patch = json!({
        "metadata": {"annotations": {"patched-approval": "true"}},
        "status": {"conditions": [{"type": "Patched", "status": "True", "reason": "test"}]},
    });
    let mut patched = requests.patch(&format!("{name}/approval"), Patch::Merge, &patch).await?;
    equal("the types of conditions", &types(&patched).into(), json!(["Patched"]))?;
    ensure(annotation(&patched, "patched-approval"), "the patched approval lacks its annotation")?;
    add_condition(&mut patched, "Approved");
    let updated = requests.replace_sub("approval", &patched).await?;
    equal("the types of conditions", &types(&updated).into(), json!(["Patched", "Approved"]))?;

    let certificate = STANDARD.encode(CERTIFICATE);
    let patch = json!({
        "metadata": {"annotations": {"patched-status": "true"}},
        "status": {"certificate": certificate},
    });
    let mut patched = requests.patch(&format!("{name}/status"), Patch::Merge, &patch).await?;
    equal("the certificate", &patched["status"]["certificate"], certificate)?;
    ensure(annotation(&patched, "patched-status"), "the patched status lacks its annotation")?;
    add_condition(&mut patched, "Updated");
    let updated = requests.replace_sub("status", &patched).await?;
    equal("the types of conditions", &types(&updated).into(), json!(["Patched", "Approved", "Updated"]))?;

    requests.delete(name).await?;
    ensure(requests.get(name).await.is_err_and(|error| error.is_not_found()), "the deleted request is still there")?;
    let left = requests.list(selected).await?.len();
    ensure(left == 2, format!("{left} requests are left, not 2"))?;
    requests.delete_all(selected).await?;
    let left = requests.list(selected).await?.len();
    ensure(left == 0, format!("{left} requests are left, not 0"))
}

fn add_condition(request: &mut Value, kind: &str) {
    let new = json!({"type": kind, "status": "True", "reason": "Test", "message": "Set by a test"});
    let mut conditions = list(&request["status"]["conditions"]).to_vec();
    conditions.push(new);
    request["status"]["conditions"] = conditions.into();
}
