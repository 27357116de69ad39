//! The sender of a write.

use crate::admission::dynamic::Reviews;
use crate::core::Writer;
use crate::identity::auth::User;
use crate::txn::fence::Fence;
use rbac::MASTERS;
use std::sync::LazyLock;

/// The sender of a write.
#[derive(Clone, Copy, Debug)]
pub struct Caller<'a> {
    pub user: &'a User,
    /// The fencing token of a leader's write.
    pub fence: Option<&'a Fence>,
    /// See [`Fence::as_sent`].
    pub epoch: &'a str,
    /// The parameter `fieldManager`; may be empty.
    pub field_manager: &'a str,
    pub user_agent: &'a str,
    /// `None` for the server's own writes, which no webhook or policy can refuse.
    pub reviews: Option<&'a Reviews>,
}

impl<'a> Caller<'a> {
    /// Returns the part that a transaction needs.
    pub fn writer(&self) -> Writer<'a> {
        Writer { user: &self.user.name, user_agent: self.user_agent, fence: self.fence, epoch: self.epoch }
    }
}

impl Caller<'static> {
    /// Returns the API server itself, under upstream's name.
    pub fn server() -> Self {
        static SERVER: LazyLock<User> = LazyLock::new(|| User::new("system:apiserver", &[MASTERS]));
        Self { user: &SERVER, fence: None, epoch: "", field_manager: "", user_agent: "kube-apiserver", reviews: None }
    }
}
