//! A request as webhooks and policies see it.

use api::meta::v1::StatusCause;
use api::{Resource, Status};
use rbac::{Attributes, User};
use serde_json::{Value, json};

/// The operation of a request. A patch is an update, or a creation if it applies an object that does not exist.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Operation {
    Create,
    Update,
    Delete,
    Connect,
}

impl Operation {
    /// Returns its name in rules and reviews.
    pub fn name(self) -> &'static str {
        match self {
            Self::Create => "CREATE",
            Self::Update => "UPDATE",
            Self::Delete => "DELETE",
            Self::Connect => "CONNECT",
        }
    }
}

/// The parts of a request that do not change while it is admitted.
#[derive(Clone, Copy, Debug)]
pub struct Request<'a> {
    pub operation: Operation,
    /// The resource in the path, in the version of the path.
    pub resource: &'a Resource,
    /// Empty if there is none.
    pub subresource: &'a str,
    /// The group, version and kind of the objects: `resource`, except for a Scale, Eviction, PodExecOptions and the
    /// like.
    pub kind: &'a Resource,
    /// Every `apiVersion` in which the resource and subresource are served. It may leave out that of the request.
    pub equivalents: &'a [String],
    /// Empty if the name has yet to be generated.
    pub name: &'a str,
    /// Empty for cluster-scoped resources, including Namespaces.
    pub namespace: &'a str,
    /// The Namespace that `namespace` names, if it exists. For a subresource of a Namespace, it is not needed.
    pub namespace_object: Option<&'a Value>,
    pub user: &'a User,
    pub dry_run: bool,
    /// CreateOptions, UpdateOptions or DeleteOptions with `apiVersion` and `kind`; null for a connection.
    pub options: &'a Value,
}

/// The objects of a request, with `apiVersion` and `kind`.
#[derive(Clone, Copy, Debug, Default)]
pub struct Objects<'a> {
    /// The new object, or the options of a connection. A deletion has none.
    pub object: Option<&'a Value>,
    /// The stored object of an update or deletion.
    pub old: Option<&'a Value>,
}

/// The authorizer behind the variable `authorizer` of expressions. The user is not always that of the request.
pub type Authorize<'a> = &'a dyn Fn(&User, &Attributes<'_>) -> Decision;

/// The decision of an authorizer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    pub allowed: bool,
    /// May be empty.
    pub reason: String,
}

/// The version of a resource through which a rule matched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct GroupVersion<'a> {
    pub group: &'a str,
    pub version: &'a str,
}

impl<'a> GroupVersion<'a> {
    /// Splits an `apiVersion`. Without a slash, the group is the core group.
    pub fn parse(api_version: &'a str) -> Self {
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        Self { group, version }
    }

    /// Returns the group and version of a resource.
    pub fn of(resource: &'a Resource) -> Self {
        Self { group: &resource.group, version: &resource.version }
    }
}

impl<'a> Request<'a> {
    pub(crate) fn is_for_namespace(&self) -> bool {
        self.resource.group.is_empty() && self.resource.plural == "namespaces"
    }

    /// Returns the namespace that upstream reports, in which a Namespace is inside itself.
    pub(crate) fn reported_namespace(&self) -> &'a str {
        if self.is_for_namespace() { self.name } else { self.namespace }
    }

    /// Returns the `apiVersion` of the objects for a rule that matched through `equivalent`, unless they already have
    /// it. A Scale, for example, is the same in all versions of its resource.
    pub(crate) fn conversion(&self, equivalent: Option<&'a str>) -> Option<&'a str> {
        equivalent.filter(|_| self.kind.group == self.resource.group && self.kind.kind == self.resource.kind)
    }

    /// Returns the AdmissionRequest without its uid and objects, for a rule that matched through `equivalent`.
    pub(crate) fn describe(&self, equivalent: Option<&'a str>) -> Value {
        let kind = |api_version: Option<&str>| {
            let GroupVersion { group, version } = api_version.map_or(GroupVersion::of(self.kind), GroupVersion::parse);
            json!({"group": group, "version": version, "kind": self.kind.kind})
        };
        let resource = |api_version: Option<&str>| {
            let GroupVersion { group, version } =
                api_version.map_or(GroupVersion::of(self.resource), GroupVersion::parse);
            json!({"group": group, "version": version, "resource": self.resource.plural})
        };
        let User { name, uid, groups, extra } = self.user;
        let user = without_empty(json!({"username": name, "uid": uid, "groups": groups, "extra": extra}));
        let mut description = without_empty(json!({
            "kind": kind(self.conversion(equivalent)),
            "resource": resource(equivalent),
            "subResource": self.subresource,
            "requestKind": kind(None),
            "requestResource": resource(None),
            "requestSubResource": self.subresource,
            "name": self.name,
            "namespace": self.reported_namespace(),
            "operation": self.operation.name(),
            "dryRun": self.dry_run,
        }));
        description["userInfo"] = user;
        description["options"] = self.options.clone();
        description
    }

    /// Returns the status for a request whose namespace does not exist.
    pub(crate) fn namespace_not_found(&self) -> Status {
        const NAMESPACES: Resource = Resource::of_body(["", "v1", "Namespace", "namespaces"], "");
        Status::not_found(&NAMESPACES, self.reported_namespace())
    }
}

/// Removes the fields that Go's `omitempty` omits.
fn without_empty(mut object: Value) -> Value {
    if let Some(fields) = object.as_object_mut() {
        fields.retain(|_, value| match value {
            Value::String(text) => !text.is_empty(),
            Value::Array(items) => !items.is_empty(),
            Value::Object(fields) => !fields.is_empty(),
            Value::Null | Value::Bool(_) | Value::Number(_) => true,
        });
    }
    object
}

/// Adds a cause that has only a message.
pub(crate) fn with_cause(mut status: Status, message: &str) -> Status {
    let cause = StatusCause { message: Some(message.to_owned()), ..StatusCause::default() };
    status.details.causes.get_or_insert_default().push(cause);
    status
}
