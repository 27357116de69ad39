//! Checks objects with the API server's own rules, before any simulation starts.

use super::documents::Document;
use super::{InputError, creation_rank, text};
use api::quantity::QuantityError;
use api::resource::{Kinds, Source};
use api::schema::Mistake;
use api::{Resource, kinds, schema};
use serde_json::{Value, json};

/// Returns an object's resource, or `None` if it is not built in and can be left out.
pub(super) fn resource(document: &Document) -> Result<Option<&'static Resource>, InputError> {
    let (version, kind) = (text(&document.manifest.object["apiVersion"]), document.manifest.kind());
    for (field, value) in [("kind", kind), ("apiVersion", version)] {
        if value.is_empty() {
            return Err(document.error(field, "Required value; pass only Kubernetes manifests"));
        }
    }
    let similar = || Kinds::built_in().served().filter(|it| it.kind.eq_ignore_ascii_case(kind));
    if let Some(resource) = similar().find(|it| it.kind == kind && it.api_version() == version) {
        return Ok(Some(resource));
    }
    // The group of a custom resource always has a dot. Upstream gives none the kind of a built-in one.
    let is_misspelt = version.contains(".k8s.io/") && matters(kind) && similar().any(|it| it.kind == kind);
    if (version.contains('.') && !is_misspelt) || matches!(kind, "PodSecurityPolicy" | "ComponentStatus") {
        return Ok(None);
    }
    match similar().next() {
        None => Err(document.error("kind", &format!("{version} has no such kind"))),
        Some(known) if known.kind != kind => Err(document.error("kind", &format!("write it as {}", known.kind))),
        Some(known) if matters(kind) => {
            let served = known.api_version();
            // Without a cluster, charts that probe for the newer version fall back to the older one.
            let is_rendered = document.manifest.origin.as_ref().is_some_and(|it| it.template.is_some());
            let hint = format!(", or pass --api-versions {served}/{kind} to helm template");
            let why = format!("{version} is not served; use {served}{}", if is_rendered { &hint } else { "" });
            Err(document.error("apiVersion", &why))
        }
        Some(_) => Ok(None),
    }
}

/// Returns whether objects of a built-in kind have an effect on drills.
pub(super) fn matters(kind: &str) -> bool {
    let is_special =
        [&super::OF_REQUESTS[..], &super::CONFIGURATION, &super::RIGHTS].iter().any(|it| it.contains(&kind));
    (creation_rank(kind).is_some() && !is_special) || kind == "Node"
}

/// Checks the types of an object's fields and normalizes their values. Removes unknown fields and returns their paths.
pub(super) fn decode(document: &mut Document, resource: &Resource) -> Result<Vec<String>, InputError> {
    let decode = |object| schema::decode(schema::find_or_custom(&resource.type_name), object);
    let decoded = decode(document.manifest.object.clone()).map_err(|error| {
        let field = failing_field(&document.manifest.object, &|part| decode(part).is_err_and(|other| other == error));
        let why = match &error.mistake {
            Mistake::Type { expected, found } => format!("expected {expected}, found {found}"),
            Mistake::Quantity(QuantityError::Format) => "expected a quantity such as 2, 500m or 16Gi".to_owned(),
            Mistake::Quantity(QuantityError::Suffix) | Mistake::Base64 | Mistake::Time => error.message.clone(),
        };
        document.error(field.trim_start_matches('.'), &why)
    })?;
    document.manifest.object = decoded.value;
    Ok(decoded.unknown.iter().map(|it| it.trim_start_matches("unknown field ").trim_matches('"').to_owned()).collect())
}

/// Returns the path of the innermost field that fails on its own. Kubernetes' messages name no index, and often no
/// field.
fn failing_field(value: &Value, fails: &dyn Fn(Value) -> bool) -> String {
    let within = |step: String, child: &Value, wrap: &dyn Fn(Value) -> Value| {
        fails(wrap(child.clone())).then(|| step + &failing_field(child, &|part| fails(wrap(part))))
    };
    let path = match value {
        Value::Object(map) if !fails(json!({})) => {
            map.iter().find_map(|(name, child)| within(format!(".{name}"), child, &|part| json!({ name: part })))
        }
        Value::Array(items) if !fails(json!([])) => {
            items.iter().enumerate().find_map(|(at, child)| within(format!("[{at}]"), child, &|part| json!([part])))
        }
        _ => None,
    };
    path.unwrap_or_default()
}

/// Checks that a decoded object could be created.
pub(super) fn check(document: &Document, resource: &Resource) -> Result<(), InputError> {
    if resource.source != Source::Store {
        return Ok(());
    }
    let mut object = document.manifest.object.clone();
    // The selector of a Job is derived from its UID.
    object["metadata"]["uid"] = "0".into();
    let Err(status) = kinds::prepare_create(resource, object) else { return Ok(()) };
    let cause = status.details.causes.iter().flatten().next();
    let field = cause.and_then(|cause| cause.field.as_deref()).unwrap_or_default();
    Err(document.error(field, cause.and_then(|cause| cause.message.as_deref()).unwrap_or(&status.message)))
}
