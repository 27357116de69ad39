//! Validates and applies the response of a webhook. Nothing in a response is trusted.

use super::{Call, Phase, ReviewVersion, internal};
use crate::json_patch::{self, MAX_OBJECT_BYTES};
use crate::remarks::Remarks;
use crate::spec::remove_nulls;
use api::Status;
use api::meta::v1::StatusDetails;
use api::schema::strict_parse;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::Value;
use std::collections::BTreeMap;

/// Maximum size of a response body. Many webhooks echo the request with both objects, and add a patch in base64.
pub const MAX_RESPONSE_BYTES: usize = 4 * MAX_OBJECT_BYTES;
/// Maximum size of the part of a response that is quoted in an error, as in upstream.
const MAX_QUOTED_BYTES: usize = 2048;
/// Maximum size of the message of a denial, and of its details. It has room for the reports of policy engines.
const MAX_MESSAGE_BYTES: usize = 64 << 10;
/// Maximum number of warnings that are read from a response. No more distinct ones can be sent to the client.
const MAX_WARNINGS: usize = 4096;

/// The reasons that clients know. Any other becomes upstream's unknown reason, which is empty.
const REASONS: [&str; 19] = [
    "AlreadyExists",
    "BadRequest",
    "Conflict",
    "Expired",
    "Forbidden",
    "Gone",
    "InternalError",
    "Invalid",
    "MethodNotAllowed",
    "NotAcceptable",
    "NotFound",
    "RequestEntityTooLarge",
    "ServerTimeout",
    "ServiceUnavailable",
    "StorageReadError",
    "Timeout",
    "TooManyRequests",
    "Unauthorized",
    "UnsupportedMediaType",
];

/// The result of sending a [`Call`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome<'a> {
    /// No complete response arrived. Upstream's texts read `Post "https://...?timeout=10s": context deadline exceeded`.
    Failed(&'a str),
    /// The HTTP status code and the body, of at most [`MAX_RESPONSE_BYTES`].
    Response { code: u16, body: &'a [u8] },
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", expecting = "an AdmissionReview")]
struct Review {
    api_version: String,
    kind: String,
    response: Option<Response>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase", expecting = "an AdmissionResponse")]
struct Response {
    uid: String,
    allowed: bool,
    status: Denial,
    #[serde(deserialize_with = "bytes")]
    patch: Vec<u8>,
    patch_type: Option<String>,
    warnings: Vec<String>,
    audit_annotations: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(default, expecting = "a Status")]
struct Denial {
    code: i32,
    reason: String,
    message: String,
    details: StatusDetails,
}

impl Call<'_> {
    /// Evaluates the outcome of the call. `object` is the one that was sent. Returns `None` if the request is allowed
    /// unchanged, which includes failures that are ignored. Otherwise returns the patched object, of the same version
    /// and kind: decode and default it like a body, and respond with [`Status::internal`] if that fails.
    ///
    /// # Errors
    /// The webhook denies the request; the call failed and its failure policy is `Fail`; or its patch does not apply,
    /// which upstream never ignores.
    pub fn judge(
        &self,
        outcome: Outcome<'_>,
        object: Option<&Value>,
        remarks: &mut Remarks,
    ) -> Result<Option<Value>, Status> {
        let verdict = self.verdict(outcome, object, remarks);
        if let (Phase::Mutating, Some(annotations)) = (self.webhook.phase, &mut remarks.annotations) {
            self.annotate_mutation(matches!(&verdict, Ok(Some(patched)) if Some(patched) != object), annotations);
        }
        verdict
    }

    fn verdict(
        &self,
        outcome: Outcome<'_>,
        object: Option<&Value>,
        remarks: &mut Remarks,
    ) -> Result<Option<Value>, Status> {
        let webhook = self.webhook;
        let response = match receive(outcome).map(|review| self.verify(review)) {
            Ok(Ok(response)) => response,
            Ok(Err(why)) => {
                return self.failed(remarks, &format!("received invalid webhook response: {}", quoted(&why)));
            }
            Err(why) => return self.failed(remarks, &format!("failed to call webhook: {why}")),
        };
        response.warnings.iter().take(MAX_WARNINGS).for_each(|text| remarks.warnings.add(text));
        if let Some(annotations) = &mut remarks.annotations {
            for (key, value) in response.audit_annotations {
                annotations.add(format!("{}/{key}", webhook.name), value);
            }
        }
        if !response.allowed {
            return Err(response.status.into_status(&webhook.name));
        }
        if response.patch.is_empty() || webhook.phase == Phase::Validating {
            return Ok(None);
        }
        let operations = match parse(&response.patch).and_then(json_patch::operations) {
            Ok(operations) if operations.is_empty() => return Ok(None),
            Ok(operations) => operations,
            Err(why) => return self.failed(remarks, &format!("received undecodable patch in webhook response: {why}")),
        };
        let Some(object) = object else {
            let why = "attempted to modify the object, which is not supported for this operation";
            return Err(internal(&format!("admission webhook {:?} {why}", webhook.name)));
        };
        match (self.version, response.patch_type.as_deref()) {
            (ReviewVersion::V1, Some(other)) if other != "JSONPatch" => {
                self.failed(remarks, &format!("unsupported patch type {:?}", quoted(other)))
            }
            (ReviewVersion::V1 | ReviewVersion::V1Beta1, _) => {
                let patched = json_patch::apply(object, &operations).map_err(|it| internal(quoted(&it.why)))?;
                json_patch::check_size(&patched).map_err(|why| internal(quoted(&why)))?;
                if let Some(annotations) = &mut remarks.annotations {
                    self.annotate_patch(&operations, annotations);
                }
                Ok(Some(patched))
            }
        }
    }

    fn failed(&self, remarks: &mut Remarks, why: &str) -> Result<Option<Value>, Status> {
        if let (true, Some(annotations)) = (self.webhook.ignores_failures, &mut remarks.annotations) {
            self.annotate_failed_open(annotations);
        }
        self.webhook.failed(why)
    }

    /// Checks that a review is the response to this call. Upstream checks almost nothing in v1beta1.
    fn verify(&self, review: Review) -> Result<Response, String> {
        let response = review.response.ok_or("webhook response was absent")?;
        if self.version == ReviewVersion::V1Beta1 {
            return Ok(response);
        }
        if response.uid != self.uid {
            return Err(format!("expected response.uid={:?}, got {:?}", self.uid, response.uid));
        }
        let expected = self.version.api_version();
        if review.api_version != expected || review.kind != "AdmissionReview" {
            let slash = if review.api_version.contains('/') { "" } else { "/" };
            let got = format!("{slash}{}, Kind={}", review.api_version, review.kind);
            return Err(format!("expected webhook response of {expected}, Kind=AdmissionReview, got {got}"));
        }
        let why = match (self.webhook.phase, !response.patch.is_empty(), response.patch_type.as_deref()) {
            (Phase::Validating, true, _) => "validating webhook may not return response.patch",
            (Phase::Validating, false, Some(_)) => "validating webhook may not return response.patchType",
            (Phase::Mutating, true, None) => "webhook returned response.patch but not response.patchType",
            (Phase::Mutating, false, Some(_)) => "webhook returned response.patchType but not response.patch",
            (Phase::Mutating, true, Some("")) => "webhook returned invalid response.patchType of \"\"",
            (Phase::Mutating, true, Some(_)) | (Phase::Mutating | Phase::Validating, false, None) => {
                return Ok(response);
            }
        };
        Err(why.to_owned())
    }
}

fn receive(outcome: Outcome<'_>) -> Result<Review, String> {
    let (code, body) = match outcome {
        Outcome::Failed(why) => return Err(why.to_owned()),
        Outcome::Response { code, body } => (code, body),
    };
    if body.len() > MAX_RESPONSE_BYTES {
        return Err(format!("the response is larger than {MAX_RESPONSE_BYTES} bytes"));
    }
    if !(200..=206).contains(&code) {
        return Err(http_error(code, body));
    }
    if body.is_empty() {
        return Err(format!("0-length response with status code: {code} and content type: application/json"));
    }
    let mut review = parse(body).map_err(|why| format!("couldn't get version/kind; json parse error: {why}"))?;
    if let Some(fields) = review.as_object_mut() {
        fields.remove("request");
    }
    remove_nulls(&mut review);
    serde_json::from_value(review).map_err(|error| quoted(&error.to_string()).to_owned())
}

fn parse(json: &[u8]) -> Result<Value, String> {
    strict_parse(json, MAX_RESPONSE_BYTES).map(|(value, _)| value).map_err(|error| error.to_string())
}

/// Returns the message of upstream's client for a status code.
fn http_error(code: u16, body: &[u8]) -> String {
    let status = parse(body).ok().filter(|status| status["kind"] == "Status" && status["status"] == "Failure");
    if let Some(message) = status.as_ref().and_then(|status| status["message"].as_str()) {
        return quoted(message).to_owned();
    }
    let text = String::from_utf8_lossy(&body[..body.len().min(MAX_QUOTED_BYTES)]);
    let text = text.trim();
    match code {
        400 => "the server rejected our request for an unknown reason".to_owned(),
        401 => "the server has asked for the client to provide credentials".to_owned(),
        403 | 406 | 415 => text.to_owned(),
        404 => "the server could not find the requested resource".to_owned(),
        405 => "the server does not allow this method on the requested resource".to_owned(),
        409 => "the server reported a conflict".to_owned(),
        422 => "the server rejected our request due to an error in our request".to_owned(),
        429 => "the server has received too many requests and has asked us to try again later".to_owned(),
        503 => "the server is currently unable to handle the request".to_owned(),
        504 => "the server was unable to return a response in the time allotted, but may still be processing the \
                request"
            .to_owned(),
        500.. => format!("an error on the server ({text:?}) has prevented the request from succeeding"),
        _ => format!("the server responded with the status code {code} but did not return more information"),
    }
}

/// Decodes bytes as Go does: from base64, or from an array of numbers, which is what kube-rs sends.
fn bytes<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Vec<u8>, D::Error> {
    match Value::deserialize(deserializer)? {
        Value::String(text) => from_base64(&text),
        other => Vec::deserialize(other).map_err(|error| error.to_string()),
    }
    .map_err(serde::de::Error::custom)
}

fn from_base64(text: &str) -> Result<Vec<u8>, String> {
    // Go's decoder skips line breaks, which some encoders insert.
    let text = text.replace(['\r', '\n'], "");
    STANDARD.decode(&text).map_err(|error| {
        let at = match error {
            base64::DecodeError::InvalidByte(at, _) | base64::DecodeError::InvalidLastSymbol { offset: at, .. } => at,
            base64::DecodeError::InvalidLength(_) | base64::DecodeError::InvalidPadding => text.len() / 4 * 4,
        };
        format!("illegal base64 data at input byte {at}")
    })
}

impl Denial {
    fn into_status(self, webhook: &str) -> Status {
        let denied = format!("admission webhook {webhook:?} denied the request");
        let message = match [&self.message, &self.reason].into_iter().find(|text| !text.is_empty()) {
            Some(why) => format!("{denied}: {}", &why[..why.floor_char_boundary(MAX_MESSAGE_BYTES)]),
            None => format!("{denied} without explanation"),
        };
        // A denial must not look like a success, and HTTP has no codes of four digits.
        let code = u16::try_from(self.code).ok().filter(|code| (400..=999).contains(code)).unwrap_or(400);
        let reason = REASONS.into_iter().find(|known| *known == self.reason).unwrap_or_default();
        let fits = serde_json::to_vec(&self.details).is_ok_and(|json| json.len() <= MAX_MESSAGE_BYTES);
        let details = if fits { Box::new(self.details) } else { Box::default() };
        Status { details, ..Status::new(code, reason, message) }
    }
}

fn quoted(text: &str) -> &str {
    &text[..text.floor_char_boundary(MAX_QUOTED_BYTES)]
}
