//! `POST /seaworthy/join/ROLE`: see [`crate::join`].

use super::{Area, json, not_found};
use crate::join::{self, ClusterSecrets};
use api::Status;
use apiserver::{BoxFuture, ExtensionRequest, ExtensionResponse, User};
use rt::time::Timestamp;

/// The endpoint through which servers and agents join.
pub(crate) struct Join {
    pub(crate) shared: ClusterSecrets,
    /// Addresses of all API servers.
    pub(crate) servers: Vec<String>,
}

impl Area for Join {
    fn answer<'a>(
        &'a self,
        _role: &'a str,
        request: ExtensionRequest<'a>,
    ) -> BoxFuture<'a, Result<ExtensionResponse, Status>> {
        Box::pin(async move {
            let ExtensionRequest { method: "POST", path, user, body } = request else { return Err(not_found()) };
            json(&join::welcome(&self.shared, &self.servers, user, path, body, Timestamp::now())?)
        })
    }

    fn admits(&self, _user: &User) -> bool {
        true
    }
}
