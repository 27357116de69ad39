//! Paths outside the API. The program that runs the server handles them, at the same address and under the same rules.

use crate::identity::auth::User;
use crate::storage::store::BoxFuture;
use api::Status;
use bytes::Bytes;
use tokio::sync::mpsc;

/// An authorized request for such a path.
#[derive(Clone, Copy, Debug)]
pub struct ExtensionRequest<'a> {
    pub method: &'a str,
    pub path: &'a str,
    pub user: &'a User,
    pub body: &'a Bytes,
}

/// A response with status code 200.
#[derive(Debug)]
pub struct ExtensionResponse {
    /// Media type of the body.
    pub content_type: &'static str,
    pub body: ExtensionBody,
}

/// The body of an [`ExtensionResponse`].
#[derive(Debug)]
pub enum ExtensionBody {
    /// A complete body.
    Whole(Vec<u8>),
    /// A body that ends when its sender is dropped. The channel closes when the client disconnects.
    Chunks(mpsc::Receiver<Bytes>),
}

/// A handler for paths that the API does not know.
pub trait Extension: Send + Sync + 'static {
    /// Returns the response, or `None` for a path that is not known here either.
    fn answer<'a>(&'a self, asked: ExtensionRequest<'a>) -> Option<BoxFuture<'a, Result<ExtensionResponse, Status>>>;
}
