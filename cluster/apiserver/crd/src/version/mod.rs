//! A version of a custom resource, and the decoding of its objects.

mod openapi;
mod scale;
mod table;
mod writes;

pub use openapi::OpenApi;
pub use table::Column;

use crate::Names;
use crate::conversion::by_priority;
use crate::json::{flag, list, normalize_numbers, optional_text, remove, replace, text};
use crate::jsonpath::JsonPath;
use crate::metadata;
use crate::schema::prune::{self, Unknown};
use crate::schema::{Schema, defaults, embedded, structural};
use api::field::ROOT;
use scale::ScalePaths;
use serde_json::Value;
use std::sync::{Arc, OnceLock};

/// A version of a custom resource, with the rules for its objects.
#[derive(Debug)]
pub struct Version {
    /// The name, such as `v1`.
    pub name: String,
    /// The group and the name, such as `example.com/v1`.
    pub api_version: String,
    pub served: bool,
    /// The warning for every request, if it is deprecated.
    pub deprecation_warning: Option<String>,
    /// `schema.openAPIV3Schema` as it is stored, or null.
    pub schema: Value,
    pub has_status: bool,
    pub has_scale: bool,
    shared: Arc<Shared>,
    scale_paths: Option<ScalePaths>,
    columns: Vec<Column>,
    /// The paths of all columns but the first.
    column_paths: Vec<JsonPath>,
    selectable_fields: Vec<String>,
    /// `None` if there is no structural schema.
    structural: OnceLock<Option<Schema>>,
}

/// The parts of a definition that all its versions need.
#[derive(Debug)]
pub(crate) struct Shared {
    pub group: String,
    pub namespaced: bool,
    names: Names,
    preserves_unknown_fields: bool,
    /// The best version that is served and not deprecated.
    recommended: Option<String>,
}

impl Shared {
    pub(crate) fn new(spec: &Value, accepted: &Names) -> Self {
        let current = list(&spec["versions"]).iter().filter(|it| flag(&it["served"]) && !flag(&it["deprecated"]));
        Self {
            group: text(&spec["group"]).to_owned(),
            namespaced: spec["scope"] == "Namespaced",
            names: if accepted.kind.is_empty() { Names::parse(&spec["names"]) } else { accepted.clone() },
            preserves_unknown_fields: flag(&spec["preserveUnknownFields"]),
            recommended: current.map(|it| text(&it["name"])).min_by(|a, b| by_priority(a, b)).map(str::to_owned),
        }
    }

    fn deprecation_warning(&self, version: &str) -> String {
        let (group, kind) = (&self.group, &self.names.kind);
        match self.recommended.as_ref().filter(|better| by_priority(better, version).is_lt()) {
            Some(better) => format!("{group}/{version} {kind} is deprecated; use {group}/{better} {kind}"),
            None => format!("{group}/{version} {kind} is deprecated"),
        }
    }
}

/// The results of decoding a body.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decoded {
    /// `unknown field "spec.foo"` for each dropped field, in upstream's order.
    pub unknown: Vec<String>,
}

impl Version {
    pub(crate) fn parse(json: &Value, shared: Arc<Shared>) -> Self {
        let name = text(&json["name"]);
        let warning = || optional_text(&json["deprecationWarning"]).unwrap_or_else(|| shared.deprecation_warning(name));
        let scale_paths = ScalePaths::parse(&json["subresources"]["scale"]);
        let (columns, column_paths) = table::parse_columns(list(&json["additionalPrinterColumns"]));
        let label = |field: &Value| Some(text(&field["jsonPath"]).strip_prefix('.')?.to_owned());
        Self {
            name: name.to_owned(),
            api_version: format!("{}/{name}", shared.group),
            served: flag(&json["served"]),
            deprecation_warning: flag(&json["deprecated"]).then(warning),
            schema: json["schema"]["openAPIV3Schema"].clone(),
            has_status: json["subresources"]["status"].is_object(),
            has_scale: scale_paths.is_some(),
            shared,
            scale_paths,
            columns,
            column_paths,
            selectable_fields: list(&json["selectableFields"]).iter().filter_map(label).collect(),
            structural: OnceLock::new(),
        }
    }

    /// Returns the schema if it is structural. Only an older release can have stored another one; it is ignored.
    fn structural(&self) -> Option<&Schema> {
        let parse = || {
            let mut schema = Some(Schema::parse(&self.schema)).filter(structural::is_structural)?;
            defaults::prune_all(&mut schema);
            Some(schema)
        };
        self.structural.get_or_init(parse).as_ref()
    }

    /// Decodes a body, or the result of a patch: decodes the metadata (of the object itself too), drops unknown fields
    /// and nulls, and sets defaults. The caller has checked that it is an object of this group and version.
    ///
    /// # Errors
    /// The reason for `api::schema::cannot_be_handled`: metadata is malformed, or the defaults add too much.
    pub fn decode(&self, object: &mut Value) -> Result<Decoded, String> {
        let metadata = remove(object, "metadata").map(metadata::decode).transpose()?;
        let mut paths: Vec<String> =
            metadata.iter().flat_map(|it| &it.unknown).map(|path| format!("metadata.{path}")).collect();
        normalize_numbers(object);
        if let Some(schema) = self.structural() {
            let mut unknown = Unknown::recorded();
            self.drop_fields(schema, object, &mut unknown);
            paths.extend(unknown.take_sorted());
            embedded::decode(schema, object, &ROOT, &mut unknown).map_err(|error| error.to_string())?;
            paths.extend(unknown.take_sorted());
            if !defaults::apply(schema, object) {
                return Err(format!("defaults add more than {} bytes", defaults::MAX_ADDED_BYTES));
            }
        }
        replace(object, "metadata", metadata.map(|decoded| decoded.value));
        Ok(Decoded { unknown: paths.iter().map(|path| format!("unknown field \"{path}\"")).collect() })
    }

    fn drop_fields(&self, schema: &Schema, object: &mut Value, unknown: &mut Unknown) {
        if !self.shared.preserves_unknown_fields {
            prune::unknown_fields(schema, object, unknown);
            prune::nulls(schema, object);
        }
    }

    /// Drops unknown fields, nulls and malformed embedded metadata, as upstream does after a conversion.
    pub fn prune(&self, object: &mut Value) {
        if let Some(schema) = self.structural() {
            self.drop_fields(schema, object, &mut Unknown::ignored());
            embedded::repair(schema, object);
        }
    }

    /// Prunes an object that was stored in this version, and sets defaults up to the limit on their size. Upstream does
    /// so for the response to a write too, which then has the defaults of a status that was dropped.
    pub fn read_stored(&self, object: &mut Value) {
        self.prune(object);
        if let Some(schema) = self.structural() {
            defaults::apply(schema, object);
        }
    }

    /// Returns the type of its objects as admission policies see them, or `None` if there is no structural schema.
    pub fn shape(&self) -> Option<cel::Shape> {
        Some(self.structural()?.shape_with_metadata())
    }

    /// Returns whether the schema has any default.
    pub fn has_defaults(&self) -> bool {
        self.structural().is_some_and(|schema| schema.contains.defaults)
    }
}
