//! Admission webhooks: from a match to the call that the API server sends.

mod annotations;
mod response;

pub use response::{MAX_RESPONSE_BYTES, Outcome};

use crate::configuration::GROUP;
use crate::expressions::{Conditions, Declarations, Inputs};
use crate::matching::Criteria;
use crate::request::{Authorize, Objects, Request, with_cause};
use crate::spec::{self, MatchResources};
use api::Status;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;
use std::time::Duration;

/// The default and the maximum timeout of a webhook, as in upstream.
const DEFAULT_TIMEOUT_SECONDS: i32 = 10;
const MAX_TIMEOUT_SECONDS: i32 = 30;

#[derive(Debug)]
pub(crate) struct Webhook {
    name: String,
    configuration: String,
    phase: Phase,
    pub criteria: Criteria,
    conditions: Conditions,
    client: Client,
    timeout: Duration,
    /// The first of its `admissionReviewVersions` that the server knows, or the reason why there is none.
    review_version: Result<ReviewVersion, String>,
    ignores_failures: bool,
    supports_dry_run: bool,
    pub reinvocable: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Phase {
    Mutating,
    Validating,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReviewVersion {
    V1,
    V1Beta1,
}

/// The connection settings of a webhook. Calls with equal clients can share connections.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Client {
    pub endpoint: Endpoint,
    /// The certificates to trust, in PEM. If it is empty, those of the system.
    pub ca_bundle: Vec<u8>,
}

/// The address of a webhook.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Endpoint {
    /// An `https` URL.
    Url(String),
    /// A port of a Service, whose certificate is for `<name>.<namespace>.svc`. The path begins with a slash.
    Service { namespace: String, name: String, port: u16, path: String },
}

/// A webhook whose rules and selectors match a request.
#[derive(Clone, Copy, Debug)]
pub struct MatchedWebhook<'a> {
    /// The `apiVersion` in which it needs the objects, if that is not the one of the request.
    pub convert_to: Option<&'a str>,
    webhook: &'a Webhook,
    equivalent: Option<&'a str>,
    position: Position,
}

/// The position of a call among those of its request, as it appears in the keys of audit annotations.
#[derive(Clone, Copy, Debug, Default)]
struct Position {
    round: usize,
    index: usize,
}

/// A call to send: a POST of `body` as `application/json`. Upstream adds the query `timeout=10s`.
#[derive(Clone, Debug)]
pub struct Call<'a> {
    pub client: &'a Client,
    /// The timeout of the whole call, from connecting to the last byte.
    pub timeout: Duration,
    /// The AdmissionReview. [`Call::judge`] does not read it, so it can be taken.
    pub body: Vec<u8>,
    webhook: &'a Webhook,
    version: ReviewVersion,
    uid: String,
    position: Position,
}

impl Webhook {
    /// Parses the webhooks of one configuration, in their order.
    pub fn parse_all(configuration: &str, specs: Vec<spec::Webhook>, phase: Phase) -> Vec<Self> {
        let declarations = Declarations::of_webhook();
        specs.into_iter().map(|spec| Self::new(configuration, spec, phase, &declarations)).collect()
    }

    fn new(configuration: &str, spec: spec::Webhook, phase: Phase, declarations: &Declarations) -> Self {
        let timeout_seconds = spec.timeout_seconds.unwrap_or(DEFAULT_TIMEOUT_SECONDS).clamp(1, MAX_TIMEOUT_SECONDS);
        Self {
            name: spec.name,
            configuration: configuration.to_owned(),
            phase,
            criteria: Criteria::new(MatchResources {
                namespace_selector: spec.namespace_selector,
                object_selector: spec.object_selector,
                resource_rules: spec.rules,
                exclude_resource_rules: Vec::new(),
                match_policy: spec.match_policy,
            }),
            conditions: Conditions::compile(&spec.match_conditions, declarations),
            client: Client::new(spec.client_config),
            timeout: Duration::from_secs(timeout_seconds.unsigned_abs().into()),
            review_version: ReviewVersion::choose(&spec.admission_review_versions),
            ignores_failures: spec.failure_policy == "Ignore",
            supports_dry_run: matches!(spec.side_effects.as_str(), "None" | "NoneOnDryRun"),
            reinvocable: spec.reinvocation_policy == "IfNeeded",
        }
    }

    /// Returns the match, or `None` if the request is not for this webhook.
    pub fn matches<'a>(
        &'a self,
        request: &Request<'a>,
        objects: Objects<'_>,
    ) -> Result<Option<MatchedWebhook<'a>>, Status> {
        if request.resource.group == GROUP {
            return Ok(None);
        }
        let equivalent = self.criteria.matches(request, objects)?.map(|found| found.equivalent);
        Ok(equivalent.map(|it| MatchedWebhook {
            convert_to: request.conversion(it),
            webhook: self,
            equivalent: it,
            position: Position::default(),
        }))
    }

    /// Applies the failure policy to a call that failed.
    fn failed<T>(&self, why: &str) -> Result<Option<T>, Status> {
        if self.ignores_failures {
            return Ok(None);
        }
        Err(internal(&format!("failed calling webhook {:?}: {why}", self.name)))
    }
}

impl<'a> MatchedWebhook<'a> {
    /// Returns the name of the webhook.
    pub fn name(&self) -> &'a str {
        &self.webhook.name
    }

    pub(crate) fn at(self, round: usize, index: usize) -> Self {
        Self { position: Position { round, index }, ..self }
    }

    /// Evaluates the match conditions, and returns the call to send, if any. `objects` are in the version that
    /// `convert_to` names, and `uid` is unique to this call.
    ///
    /// # Errors
    /// A match condition fails, or the webhook cannot be called, and its failure policy is `Fail`; or the request is a
    /// dry run and the webhook has side effects.
    pub fn call(
        &self,
        request: &Request<'_>,
        objects: Objects<'_>,
        uid: &str,
        authorize: Authorize<'_>,
    ) -> Result<Option<Call<'a>>, Status> {
        let webhook = self.webhook;
        let mut description = request.describe(self.equivalent);
        match webhook.conditions.hold(&Inputs::new(request, &description, objects, authorize)) {
            Ok(true) => {}
            Ok(false) => return Ok(None),
            Err(_) if webhook.ignores_failures => return Ok(None),
            Err(why) => return Err(Status::forbidden(request.resource, request.name, &why)),
        }
        if request.dry_run && !webhook.supports_dry_run {
            return Err(Status::bad_request(format!("admission webhook {:?} does not support dry run", webhook.name)));
        }
        let version = match &webhook.review_version {
            Ok(version) => *version,
            Err(why) => return webhook.failed(&format!("could not create admission objects: {why}")),
        };
        description["uid"] = json!(uid);
        description["object"] = objects.object.cloned().unwrap_or_default();
        description["oldObject"] = objects.old.cloned().unwrap_or_default();
        let mut review = json!({"apiVersion": version.api_version(), "kind": "AdmissionReview"});
        review["request"] = description;
        let body = review.to_string().into_bytes();
        Ok(Some(Call {
            client: &webhook.client,
            timeout: webhook.timeout,
            body,
            webhook,
            version,
            uid: uid.to_owned(),
            position: self.position,
        }))
    }
}

impl Client {
    fn new(config: spec::ClientConfig) -> Self {
        let endpoint = match config.service {
            Some(spec::Service { namespace, name, path, port }) => {
                let port = port.and_then(|port| u16::try_from(port).ok()).unwrap_or(443);
                Endpoint::Service { namespace, name, port, path: format!("/{}", path.trim_start_matches('/')) }
            }
            None => Endpoint::Url(config.url),
        };
        // A bundle that is not base64 must not become empty, which would trust the system's certificates.
        let ca_bundle = STANDARD.decode(&config.ca_bundle).unwrap_or_else(|_| config.ca_bundle.into_bytes());
        Self { endpoint, ca_bundle }
    }
}

impl ReviewVersion {
    fn choose(versions: &[String]) -> Result<Self, String> {
        let known = versions.iter().find_map(|version| match version.as_str() {
            "v1" => Some(Self::V1),
            "v1beta1" => Some(Self::V1Beta1),
            _ => None,
        });
        known.ok_or_else(|| "webhook does not accept known AdmissionReview versions (v1, v1beta1)".to_owned())
    }

    fn api_version(self) -> &'static str {
        match self {
            Self::V1 => "admission.k8s.io/v1",
            Self::V1Beta1 => "admission.k8s.io/v1beta1",
        }
    }
}

/// Returns upstream's internal error, which repeats its message as a cause.
fn internal(why: &str) -> Status {
    with_cause(Status::internal(why), why)
}
