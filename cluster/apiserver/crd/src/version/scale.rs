//! The subresource `scale`, whose fields a definition places anywhere in the object.

use super::Version;
use crate::json::{entry, object, replace, text};
use api::Status;
use api::field::Errors;
use api::go::{Plain, type_name};
use api::meta::v1::StatusCause;
use api::schema::MAX_DEPTH;
use serde_json::{Map, Value};

/// The replicas in a Scale that is patched, if the object has none.
const UNSET: i64 = i32::MIN as i64;

/// Paths such as `.spec.replicas`.
#[derive(Debug)]
pub(super) struct ScalePaths {
    spec_replicas: String,
    status_replicas: String,
    selector: Option<String>,
}

impl ScalePaths {
    pub(super) fn parse(json: &Value) -> Option<Self> {
        json.is_object().then(|| Self {
            spec_replicas: text(&json["specReplicasPath"]).to_owned(),
            status_replicas: text(&json["statusReplicasPath"]).to_owned(),
            selector: json["labelSelectorPath"].as_str().filter(|path| !path.is_empty()).map(str::to_owned),
        })
    }

    pub(super) fn validate_spec(&self, object: &Value, errors: &mut Errors) {
        validate_replicas(object, &self.spec_replicas, errors);
    }

    pub(super) fn validate_status(&self, object: &Value, errors: &mut Errors) {
        validate_replicas(object, &self.status_replicas, errors);
        if let Some(path) = &self.selector
            && let Err(why) = find(object, path, "string")
        {
            errors.invalid_text(path, "", why);
        }
    }

    /// Returns the Scale of an object. `unset` stands in for missing replicas.
    fn read(&self, from: &Value, unset: Result<i64, Status>) -> Result<Value, Status> {
        let replicas =
            |path: &str| find(from, path, "int64").map(|it| it.and_then(Value::as_i64)).map_err(unknown_error);
        let (wanted, present) = (replicas(&self.spec_replicas)?, replicas(&self.status_replicas)?);
        let selector =
            self.selector.as_ref().map_or(Ok(None), |path| find(from, path, "string")).map_err(unknown_error)?;
        let wanted = wanted.map_or(unset, Ok)?;
        let (mut metadata, mut spec) = (object([]), object([]));
        for name in ["name", "namespace", "uid", "resourceVersion", "creationTimestamp"] {
            replace(&mut metadata, name, from["metadata"].get(name).cloned());
        }
        replace(&mut spec, "replicas", (wanted != 0).then(|| wanted.into()));
        let mut status = object([("replicas", present.unwrap_or_default().into())]);
        replace(&mut status, "selector", selector.filter(|selector| *selector != "").cloned());
        let (api_version, kind) = ("autoscaling/v1".into(), "Scale".into());
        Ok(object([
            ("apiVersion", api_version),
            ("kind", kind),
            ("metadata", metadata),
            ("spec", spec),
            ("status", status),
        ]))
    }
}

impl Version {
    /// Returns the path of the desired replicas, such as `["spec", "replicas"]`, if the version has a Scale.
    pub fn replicas_path(&self) -> Option<Vec<&str>> {
        self.scale_paths.as_ref().map(|paths| names(&paths.spec_replicas).collect())
    }

    /// Returns the Scale of an object, for a GET or as the response to an update.
    ///
    /// # Errors
    /// 500 if the object has no replicas, or fields of the wrong types.
    pub fn scale(&self, object: &Value) -> Result<Value, Status> {
        let paths = self.scale_paths()?;
        let why = format!("the spec replicas field {:?} does not exist", paths.spec_replicas);
        let mut missing = Status::internal(&why);
        missing.details.causes = Some(vec![StatusCause { message: Some(why), ..StatusCause::default() }]);
        paths.read(object, Err(missing))
    }

    /// Returns the Scale to which a patch applies. If the object has no replicas, it has a number that
    /// [`Self::set_scale`] refuses.
    ///
    /// # Errors
    /// 500 if the object has fields of the wrong types.
    pub fn scale_to_update(&self, object: &Value) -> Result<Value, Status> {
        self.scale_paths()?.read(object, Ok(UNSET))
    }

    /// Sets an object's replicas from a decoded Scale, and its version if the Scale has one. The result has to go
    /// through [`Self::prepare_update`].
    ///
    /// # Errors
    /// 400 if the Scale has no replicas, 500 if the object has no place for them.
    pub fn set_scale(&self, object: &mut Value, scale: &Value) -> Result<(), Status> {
        let path = &self.scale_paths()?.spec_replicas;
        let replicas = scale["spec"]["replicas"].as_i64().unwrap_or_default();
        if replicas == UNSET {
            return Err(Status::bad_request(format!("the spec replicas field {path:?} cannot be empty")));
        }
        let names: Vec<&str> = names(path).collect();
        if names.len() > MAX_DEPTH {
            return Err(Status::internal(format_args!("the spec replicas field is more than {MAX_DEPTH} levels deep")));
        }
        let mut place = &mut *object;
        for (i, name) in names.iter().enumerate() {
            let Value::Object(map) = place else {
                let parent = names[..i].join(".");
                return Err(unknown_error(format!(
                    "value cannot be set because .{parent} is not a map[string]interface{{}}"
                )));
            };
            place = map.entry(*name).or_insert_with(|| Value::Object(Map::new()));
        }
        *place = replicas.into();
        if let Some(version) = scale["metadata"].get("resourceVersion").filter(|version| !text(version).is_empty()) {
            *entry(entry(object, "metadata"), "resourceVersion") = version.clone();
        }
        self.prune(object);
        Ok(())
    }

    fn scale_paths(&self) -> Result<&ScalePaths, Status> {
        self.scale_paths.as_ref().ok_or_else(|| Status::internal(format_args!("{} has no scale", self.api_version)))
    }
}

/// Returns the status for an error to which upstream gives no reason.
fn unknown_error(message: String) -> Status {
    Status::new(500, "", message)
}

fn names(path: &str) -> impl Iterator<Item = &str> {
    path.strip_prefix('.').unwrap_or(path).split('.')
}

/// Returns the value at a path, which must have the Go type `expected`. The error is upstream's.
fn find<'a>(mut value: &'a Value, path: &str, expected: &str) -> Result<Option<&'a Value>, String> {
    let wrong = |depth: usize, value: &Value, expected: &str| {
        let (path, ty) = (names(path).take(depth).collect::<Vec<_>>().join("."), type_name(value));
        format!(".{path} accessor error: {} is of the type {ty}, expected {expected}", Plain(value))
    };
    for (i, name) in names(path).enumerate() {
        match (value, value.get(name)) {
            (_, Some(field)) => value = field,
            (Value::Null | Value::Object(_), None) => return Ok(None),
            _ => return Err(wrong(i + 1, value, "map[string]interface{}")),
        }
    }
    if type_name(value) == expected { Ok(Some(value)) } else { Err(wrong(usize::MAX, value, expected)) }
}

fn validate_replicas(object: &Value, path: &str, errors: &mut Errors) {
    match find(object, path, "int64").map(|found| found.and_then(Value::as_i64).unwrap_or_default()) {
        Err(why) => errors.invalid(&path, 0, why),
        Ok(replicas @ ..0) => errors.invalid(&path, replicas, "should be a non-negative integer"),
        Ok(replicas) if replicas > i32::MAX.into() => {
            errors.invalid(&path, replicas, format_args!("should be less than or equal to {}", i32::MAX));
        }
        Ok(_) => {}
    }
}
