//! The authorization checks that expressions send to the caller's authorizer, and its decisions.

/// An authorization check made by `check(verb)`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AccessCheck {
    /// The namespace and name given to `authorizer.serviceAccount()`. `None` checks the user of the request.
    pub service_account: Option<(String, String)>,
    pub verb: String,
    pub target: AccessTarget,
}

/// The object of a check.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AccessTarget {
    /// A path that is not a resource, such as `/healthz`.
    Path(String),
    Resource(ResourceCheck),
}

/// The resource of a check, in any API version. Parts that the expression did not set are empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ResourceCheck {
    pub group: String,
    pub resource: String,
    pub subresource: String,
    pub namespace: String,
    pub name: String,
    /// As the expression wrote it, not parsed.
    pub field_selector: String,
    /// As the expression wrote it, not parsed.
    pub label_selector: String,
}

/// An authorizer's decision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    pub allowed: bool,
    pub reason: String,
    pub error: Option<String>,
}

/// The caller's authorizer.
pub type Authorize<'a> = &'a dyn Fn(&AccessCheck) -> Decision;
