//! `serviceaccounts/NAME/token`, which issues tokens.

use crate::admission::dynamic::Reviews;
use crate::admission::{self, AdmissionRequest};
use crate::core::Core;
use crate::identity::auth::User;
use crate::identity::token::{Binding, Claims, MOUNTED_SECONDS, Reference};
use crate::ids::new_uid;
use crate::request::body::Expected;
use crate::request::route::Target;
use crate::storage::encryption::Encryption;
use api::authentication::v1::{BoundObjectReference, TokenRequest, TokenRequestStatus};
use api::codec::{Decode, Encode};
use api::status::FieldError;
use api::{Resource, SignedDuration, Status, Time, resource};
use rbac::SERVICE_ACCOUNT_PREFIX;
use serde::Deserialize;
use serde_json::Value;
use std::sync::Arc;
use store::mvcc::Tree;

/// Lifetime of a token whose request names none. It is upstream's, like all numbers in this file.
const DEFAULT_SECONDS: i64 = 3_600;
const MAX_SECONDS: i64 = 1 << 32;

const EXTENDED_SECONDS: i64 = 365 * 24 * 3_600;

/// The resource of the request. It is not in the table of resources, because it has no path of its own.
static TOKEN_REQUESTS: Resource = Resource::of_body(
    ["authentication.k8s.io", "v1", "TokenRequest", "tokenrequests"],
    "io.k8s.api.authentication.v1.TokenRequest",
);

/// The fields that matter in an object to which a token can be bound.
#[derive(Deserialize)]
struct Bound {
    metadata: BoundMeta,
    #[serde(default)]
    spec: BoundSpec,
}

#[derive(Deserialize)]
struct BoundMeta {
    uid: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct BoundSpec {
    service_account_name: String,
    node_name: String,
}

/// Returns the type that the body of a request must have.
pub fn expected() -> Expected<'static> {
    Expected::object(&TOKEN_REQUESTS)
}

impl Core {
    /// Issues a token for the service account that `target` names. Returns the request with the token in its status.
    ///
    /// # Errors
    /// 422 for an invalid lifetime, 404 if the account or the bound object does not exist, 409 if the bound object has
    /// another UID.
    pub fn create_token(
        &self,
        tree: &Tree,
        target: &Target,
        mut request: Value,
        user: &User,
        reviews: &Reviews,
    ) -> Result<Value, Status> {
        if let Some(request) = request.as_object_mut() {
            // Clients send an empty status, whose time is null.
            request.remove("status");
        }
        let mut request = TokenRequest::from_value(&request).map_err(|error| Status::bad_request(error.to_string()))?;
        let Target { resource: accounts, namespace, name, .. } = target;
        let metadata = &mut request.metadata;
        for (field, given, expected) in
            [("name", &mut metadata.name, name), ("namespace", &mut metadata.namespace, namespace)]
        {
            let given = given.get_or_insert_default();
            if given.is_empty() {
                given.clone_from(expected);
            } else if given != expected {
                let why = format!("must match the service account {field} if specified");
                let error = FieldError::invalid(format!("metadata.{field}"), format_args!("{given:?}"), &why);
                return Err(Status::invalid(&TOKEN_REQUESTS, name, &[error]));
            }
        }
        let account = read(tree, &self.config.encryption, accounts, namespace, name)?;
        let tokens = &self.config.tokens;
        let spec = request.spec.get_or_insert_default();
        spec.attestations = None;
        let audiences = spec.audiences.get_or_insert_default();
        let asked = AdmissionRequest { core: self, tree, target, user, reviews: Some(reviews) };
        admission::check_token(&asked, audiences, spec.bound_object_ref.as_ref())?;
        if audiences.is_empty() {
            audiences.clone_from(&tokens.audiences);
        }
        let seconds = *spec.expiration_seconds.get_or_insert(DEFAULT_SECONDS);
        check_seconds(seconds, tokens.min_seconds)?;
        let mut kubernetes = match &spec.bound_object_ref {
            Some(bound) => bind(tree, &self.config.encryption, target, bound)?,
            None => Binding::default(),
        };
        kubernetes.namespace.clone_from(namespace);
        kubernetes.serviceaccount = Reference { name: name.clone(), uid: account.metadata.uid };

        let now = self.now();
        let issued = now.as_second();
        let for_servers = audiences.iter().all(|audience| tokens.audiences.contains(audience));
        let mut valid = seconds;
        if seconds == MOUNTED_SECONDS && kubernetes.pod.is_some() && for_servers {
            kubernetes.warnafter = Some(issued + seconds);
            valid = EXTENDED_SECONDS;
        }
        let claims = Claims {
            aud: audiences.clone(),
            exp: issued + valid,
            iat: issued,
            iss: tokens.issuer.clone(),
            jti: new_uid(&mut self.random()),
            kubernetes,
            nbf: issued,
            sub: format!("{SERVICE_ACCOUNT_PREFIX}{namespace}:{name}"),
        };
        let expires = now.checked_add(SignedDuration::from_secs(seconds)).map_err(Status::internal)?;
        request.metadata.creation_timestamp = Some(Time(now));
        request.status =
            Some(TokenRequestStatus { token: Some(tokens.sign(&claims)?), expiration_timestamp: Some(Time(expires)) });
        reviews.annotate("authentication.kubernetes.io/issued-credential-id", format_args!("JTI={}", claims.jti));
        Ok(request.to_value())
    }
}

fn check_seconds(seconds: i64, min_seconds: i64) -> Result<(), Status> {
    let short = format!("may not specify a duration less than {} minutes", min_seconds / 60);
    let why = if seconds < min_seconds {
        &short
    } else if seconds > MAX_SECONDS {
        "may not specify a duration larger than 2^32 seconds"
    } else {
        return Ok(());
    };
    Err(Status::invalid(&TOKEN_REQUESTS, "", &[FieldError::invalid("spec.expirationSeconds", seconds, why)]))
}

/// Returns the object that the request binds the token to.
fn bind(
    tree: &Tree,
    encryption: &Encryption,
    target: &Target,
    bound: &BoundObjectReference,
) -> Result<Binding, Status> {
    let text = |text: &Option<String>| text.clone().unwrap_or_default();
    let (api_version, kind, name) = (text(&bound.api_version), text(&bound.kind), text(&bound.name));
    let (group, version) = api_version.split_once('/').unwrap_or(("", &api_version));
    let found = resource::find("", &kind).filter(|_| group.is_empty() && matches!(&*kind, "Pod" | "Secret" | "Node"));
    let resource = found.ok_or_else(|| {
        Status::bad_request(format!("cannot bind token to object of type {group}/{version}, Kind={kind}"))
    })?;
    let namespace = if resource.namespaced { &*target.namespace } else { "" };
    let object = read(tree, encryption, resource, namespace, &name)?;
    if kind == "Pod" && object.spec.service_account_name != target.name {
        let account = &target.name;
        return Err(Status::bad_request(format!(
            "cannot bind token for serviceaccount {account:?} to pod running with different serviceaccount name."
        )));
    }
    let uid = text(&bound.uid);
    if !uid.is_empty() && uid != object.metadata.uid {
        let why = format!(
            "the UID in the bound object reference ({uid}) does not match the UID in record. The object might have \
             been deleted and then recreated"
        );
        let mut status = Status::conflict(resource, &name, &why);
        // Upstream uses the kind here.
        status.message = format!("Operation cannot be fulfilled on {kind} {name:?}: {why}");
        return Err(status);
    }
    let named = Some(Reference { name, uid: object.metadata.uid });
    let mut binding = Binding::default();
    match &*kind {
        "Pod" => {
            binding.pod = named;
            binding.node = Some(object.spec.node_name).filter(|node| !node.is_empty()).map(|name| {
                let nodes = resource::find("", "Node").expect("nodes are in the table of resources");
                let uid = read(tree, encryption, nodes, "", &name).map(|node| node.metadata.uid).unwrap_or_default();
                Reference { name, uid }
            });
        }
        "Secret" => binding.secret = named,
        _ => binding.node = named,
    }
    Ok(binding)
}

fn read(
    tree: &Tree,
    encryption: &Encryption,
    resource: &Arc<Resource>,
    namespace: &str,
    name: &str,
) -> Result<Bound, Status> {
    encryption.object(tree, resource, namespace, name)?.ok_or_else(|| Status::not_found(resource, name))?.read()
}
