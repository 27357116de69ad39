//! The attributes of a request that authorizers check: its user and its action.

use std::collections::BTreeMap;

/// The user who makes a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct User {
    /// The user's name, such as `system:node:n1`.
    pub name: String,
    /// Unique identifier, not reused for another user of the same name; may be empty.
    pub uid: String,
    /// Names of the groups that the user belongs to, such as `system:nodes`.
    pub groups: Vec<String>,
    /// Additional information from the authenticator.
    pub extra: BTreeMap<String, Vec<String>>,
}

impl User {
    /// Returns the user of requests without credentials.
    pub fn anonymous() -> Self {
        Self::new("system:anonymous", &["system:unauthenticated"])
    }

    /// Creates a user with a name and groups.
    pub fn new(name: &str, groups: &[&str]) -> Self {
        let groups = groups.iter().map(|group| (*group).to_owned()).collect();
        Self { name: name.to_owned(), groups, ..Self::default() }
    }

    /// Returns whether the user belongs to a group.
    pub fn is_in(&self, group: &str) -> bool {
        self.groups.iter().any(|its| its == group)
    }
}

/// The action of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attributes<'a> {
    /// `get`, `list`, `watch`, `create`, `update`, `patch`, `delete` or `deletecollection`; for paths that are not
    /// resources, the HTTP method in lower case.
    pub verb: &'a str,
    /// API group; empty for the core group.
    pub group: &'a str,
    /// Resource; empty for paths that are not resources.
    pub resource: &'a str,
    /// Subresource; may be empty.
    pub subresource: &'a str,
    /// Namespace; empty for cluster-scoped resources and for all namespaces.
    pub namespace: &'a str,
    /// Name; empty for collections, unless the field selector requires one.
    pub name: &'a str,
    pub path: &'a str,
    /// Fields that a list or watch requires to have a value, with that value.
    pub fields: Vec<(&'a str, &'a str)>,
}

impl Attributes<'_> {
    /// Returns whether the request is for a resource, as opposed to a non-resource path.
    pub fn is_resource(&self) -> bool {
        !self.resource.is_empty()
    }

    /// Returns whether a list or watch requires a field to have this value.
    pub fn requires(&self, field: &str, value: &str) -> bool {
        self.fields.contains(&(field, value))
    }
}
