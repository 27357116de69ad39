//! A stored CustomResourceDefinition, parsed for serving its objects.

use crate::json::{flag, list, object, optional_text, replace, text, texts};
use crate::lifecycle::{is_established, is_terminating};
use crate::strategy::webhook::ca_bundle;
use crate::version::{self, Version};
use serde_json::Value;
use std::sync::Arc;

/// A stored definition. It is `Send` and `Sync`. Schemas are parsed and rules compiled on their first use.
#[derive(Debug)]
pub struct Definition {
    /// `metadata.name`.
    pub name: String,
    pub uid: String,
    pub group: String,
    /// `status.acceptedNames`, under which it is served. They are empty until they are accepted.
    pub names: Names,
    pub namespaced: bool,
    /// True if its objects are served and published in discovery.
    pub established: bool,
    /// True if it is being deleted: no objects may be created.
    pub terminating: bool,
    /// The name of the version in which objects are stored.
    pub storage_version: String,
    pub conversion: Conversion,
    /// The versions in the order of the spec, including those that are not served.
    pub versions: Vec<Version>,
}

const _: fn(Definition) -> Box<dyn Send + Sync> = |definition| Box::new(definition);

impl Definition {
    /// Parses a stored definition. Parts that are missing or malformed count as empty, and a version without a schema
    /// keeps all fields, so that a definition that was stored under weaker validation is still served.
    pub fn parse(crd: &Value) -> Self {
        let spec = &crd["spec"];
        let versions = list(&spec["versions"]);
        let storage = versions.iter().find(|version| flag(&version["storage"])).or(versions.first());
        let names = Names::parse(&crd["status"]["acceptedNames"]);
        let shared = Arc::new(version::Shared::new(spec, &names));
        Self {
            name: text(&crd["metadata"]["name"]).to_owned(),
            uid: text(&crd["metadata"]["uid"]).to_owned(),
            group: shared.group.clone(),
            names,
            namespaced: shared.namespaced,
            established: is_established(crd),
            terminating: is_terminating(crd),
            storage_version: storage.map_or("", |version| text(&version["name"])).to_owned(),
            conversion: match text(&spec["conversion"]["strategy"]) {
                "Webhook" => Conversion::Webhook(Webhook::parse(&spec["conversion"]["webhook"])),
                _ => Conversion::None,
            },
            versions: versions.iter().map(|version| Version::parse(version, shared.clone())).collect(),
        }
    }

    /// Returns a version by its name, even if it is not served.
    pub fn version(&self, name: &str) -> Option<&Version> {
        self.versions.iter().find(|version| version.name == name)
    }
}

/// The names of a custom resource.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Names {
    pub plural: String,
    pub singular: String,
    pub short_names: Vec<String>,
    pub kind: String,
    pub list_kind: String,
    pub categories: Vec<String>,
}

impl Names {
    pub(crate) fn parse(json: &Value) -> Self {
        Self {
            plural: text(&json["plural"]).to_owned(),
            singular: text(&json["singular"]).to_owned(),
            short_names: texts(&json["shortNames"]),
            kind: text(&json["kind"]).to_owned(),
            list_kind: text(&json["listKind"]).to_owned(),
            categories: texts(&json["categories"]),
        }
    }

    pub(crate) fn into_json(self) -> Value {
        let mut json = object([("plural", self.plural.into()), ("kind", self.kind.into())]);
        for (name, value) in [("singular", self.singular), ("listKind", self.list_kind)] {
            replace(&mut json, name, (!value.is_empty()).then(|| value.into()));
        }
        for (name, values) in [("shortNames", self.short_names), ("categories", self.categories)] {
            replace(&mut json, name, (!values.is_empty()).then(|| values.into()));
        }
        json
    }
}

/// The strategy for converting objects between versions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Conversion {
    /// Only `apiVersion` changes.
    None,
    Webhook(Webhook),
}

/// A conversion webhook. It has either a URL or a service.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Webhook {
    pub url: Option<String>,
    pub service: Option<Service>,
    /// Certificates in PEM, decoded from base64. Empty if there are none.
    pub ca_bundle: Vec<u8>,
    /// The versions of ConversionReview that it accepts, in the order of its preference.
    pub review_versions: Vec<String>,
}

impl Webhook {
    fn parse(json: &Value) -> Self {
        let service = &json["clientConfig"]["service"];
        Self {
            url: optional_text(&json["clientConfig"]["url"]),
            service: service.is_object().then(|| Service {
                namespace: text(&service["namespace"]).to_owned(),
                name: text(&service["name"]).to_owned(),
                path: text(&service["path"]).to_owned(),
                port: service["port"].as_u64().and_then(|port| port.try_into().ok()).unwrap_or(443),
            }),
            ca_bundle: ca_bundle(json),
            review_versions: texts(&json["conversionReviewVersions"]),
        }
    }
}

/// The service of a webhook.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Service {
    pub namespace: String,
    pub name: String,
    /// The path of the URL, or an empty string.
    pub path: String,
    pub port: u16,
}
