//! The parameters that a binding selects for its policy.

use crate::matching::selects;
use crate::request::GroupVersion;
use crate::spec::{ParamKind, ParamRef};
use api::Status;
use api::selector::Labels;
use serde_json::Value;

/// The stored objects that can be parameters.
pub trait Params {
    /// Returns whether the kind is namespaced, or `None` if it is not served in that version.
    fn is_namespaced(&self, kind: &ParamKind) -> Option<bool>;

    /// Returns the objects of a kind in a namespace, which is empty for cluster-scoped kinds. With a `name`, returns
    /// only that object, if it exists.
    ///
    /// # Errors
    /// They cannot be read. The policy's failure policy decides.
    fn list(&self, kind: &ParamKind, namespace: &str, name: Option<&str>) -> Result<Vec<Value>, Status>;
}

/// The source of a policy's parameters.
pub enum Source<'a> {
    Nowhere,
    Kind { kind: &'a ParamKind, namespaced: bool, params: &'a dyn Params },
}

impl<'a> Source<'a> {
    /// Resolves a policy's `paramKind`. Fails if the kind is not served.
    pub fn find(kind: Option<&'a ParamKind>, params: &'a dyn Params) -> Result<Self, String> {
        let Some(kind) = kind else { return Ok(Self::Nowhere) };
        let namespaced = params.is_namespaced(kind).ok_or_else(|| {
            let GroupVersion { group, version } = GroupVersion::parse(&kind.api_version);
            format!("failed to find resource referenced by paramKind: '{group}/{version}, Kind={}'", kind.kind)
        })?;
        Ok(Self::Kind { kind, namespaced, params })
    }

    /// Returns the parameters for each run of the policy. Without a kind or a reference, it runs once, with none.
    pub fn select(&self, reference: Option<&ParamRef>, request_namespace: &str) -> Result<Vec<Option<Value>>, String> {
        let (Self::Kind { kind, namespaced, params }, Some(reference)) = (self, reference) else {
            return Ok(vec![None]);
        };
        let namespace = match (namespaced, reference.namespace.as_str(), request_namespace) {
            (false, "", _) => "",
            (false, _, _) => {
                return Err("paramRef.namespace must not be provided for a cluster-scoped `paramKind`".into());
            }
            (true, "", "") => {
                return Err(
                    "cannot use namespaced paramRef in policy binding that matches cluster-scoped resources".into()
                );
            }
            (true, "", namespace) | (true, namespace, _) => namespace,
        };
        let (name, selector) = match (reference.name.as_str(), &reference.selector) {
            ("", None) => return Err("one of name or selector must be provided".into()),
            ("", Some(selector)) => (None, Labels::from_selector(selector).map_err(|error| error.0)?),
            (name, None) => (Some(name), Labels::default()),
            (_, Some(_)) => return Err("paramRef.name and paramRef.selector are mutually exclusive".into()),
        };
        let mut found = params.list(kind, namespace, name).map_err(|status| status.message)?;
        found.retain(|object| selects(&selector, object));
        if found.is_empty() && reference.parameter_not_found_action == "Deny" {
            return Err("no params found for policy binding with `Deny` parameterNotFoundAction".into());
        }
        Ok(found.into_iter().map(Some).collect())
    }
}
