//! The object that a user asks about, named as for kubectl.

use crate::Error;
use crate::view::{Read, Unseen, View, items, text};
use api::Resource;
use api::resource::{Kinds, Source};
use serde_json::Value;
use std::sync::Arc;

/// A kind, a name and a namespace. The kind may be one that the cluster lacks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Question {
    kind: String,
    pub(crate) name: String,
    pub(crate) namespace: String,
}

impl Question {
    /// Parses `KIND/NAME`, or `KIND` and `NAME`, in the namespace `default`.
    ///
    /// # Errors
    /// The words do not name exactly one object.
    pub fn parse(first: &str, second: Option<&str>) -> Result<Self, Error> {
        let words: Vec<&str> = first.split('/').chain(second).collect();
        match words[..] {
            [kind, name] if !kind.is_empty() && !name.is_empty() && api::names::path_segment(name).is_empty() => {
                Ok(Self { kind: kind.to_lowercase(), name: name.to_owned(), namespace: "default".to_owned() })
            }
            _ => Err(Error::Usage("name one object as KIND/NAME or KIND NAME, such as deployment/web".to_owned())),
        }
    }

    /// Sets the namespace, which cluster-scoped kinds ignore.
    ///
    /// # Errors
    /// No namespace can have this name.
    pub fn in_namespace(self, namespace: String) -> Result<Self, Error> {
        if !api::names::dns1123_label(&namespace).is_empty() {
            return Err(Error::Usage(format!("{namespace:?} is not a valid namespace; see `kubectl get namespaces`")));
        }
        Ok(Self { namespace, ..self })
    }

    /// Finds the kind among the built-in ones, or else by discovery, which needs no role.
    pub(crate) fn resource(&self, view: &View<'_>) -> Result<Arc<Resource>, Error> {
        if let Some(found) = Kinds::built_in().stored().find(|it| self.names(it)) {
            return Ok(Arc::clone(found));
        }
        let failed = |unseen: Unseen| unseen.into_error("the kinds of the cluster");
        let root = view.values(Read::document("/apis".to_owned())).map_err(failed)?;
        let mut found = None;
        let mut failure = None;
        for group in root.iter().flat_map(|root| items(&root["groups"])) {
            let name = text(&group["name"]);
            if found.is_some() || Kinds::built_in().served().any(|it| it.group == name) {
                continue;
            }
            for version in items(&group["versions"]).map(|it| text(&it["version"])) {
                let list = view.values(Read::document(format!("/apis/{name}/{version}")));
                let entries = list.iter().copied().flatten().flat_map(|it| items(&it["resources"]));
                found = found.or(entries.filter_map(|it| discovered(name, version, it)).find(|it| self.names(it)));
                failure = failure.or(list.err());
            }
        }
        found.map(Arc::new).ok_or_else(|| {
            let unread = failure.map(|it| format!(", unless it is in a group that cannot be read ({})", it.message));
            let unread = unread.unwrap_or_default();
            Error::Usage(format!("the cluster stores no kind {:?}{unread}; see `kubectl api-resources`", self.kind))
        })
    }

    fn names(&self, resource: &Resource) -> bool {
        let (kind, group) = self.kind.split_once('.').unwrap_or((&self.kind, &resource.group));
        let mut names = [&resource.kind, &resource.plural, &resource.singular].into_iter().chain(&resource.short_names);
        names.any(|name| name.eq_ignore_ascii_case(kind))
            && (group == resource.group || group == format!("{}.{}", resource.version, resource.group))
    }
}

/// Parses an entry of a discovery document, unless it is a subresource.
fn discovered(group: &str, version: &str, entry: &Value) -> Option<Resource> {
    let name = |value: &Value| text(value).to_owned().into();
    (!text(&entry["name"]).contains('/')).then(|| Resource {
        group: group.to_owned().into(),
        version: version.to_owned().into(),
        kind: name(&entry["kind"]),
        plural: name(&entry["name"]),
        singular: name(&entry["singularName"]),
        short_names: items(&entry["shortNames"]).map(name).collect(),
        namespaced: entry["namespaced"] == true,
        source: Source::Store,
        ..Resource::of_body([""; 4], "")
    })
}
