//! The requests for objects of a known type: reads, lists, watches and writes.

use super::Client;
use crate::codec::{self, Codec, malformed};
use crate::error::Error;
use crate::held::{Erased, take};
use crate::options::{DeleteOptions, ListOptions, WatchOptions};
use crate::request::{ApiRequest, JSON, MERGE_PATCH, delete_body, request_for};
use crate::watch::{Events, WatchStream};
use crate::wire::{List, revision_of};
use crate::write::Write;
use api::authentication::v1::TokenRequest;
use api::codec::{Decode, Encode};
use api::core::v1::ServiceAccount;
use api::resource::Subresource;
use api::{Object, ObjectExt, PartialObjectMetadata, Resource};
use bytes::Bytes;
use http::Method;
use rt::task::BoxFuture;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Header with the round of a controller's write.
const ROUND_HEADER: &str = "seaworthy-round";

/// Result of a write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Written {
    /// Version of the returned object; 0 if the response is not an object.
    pub resource_version: i64,
    /// Response body.
    pub body: Bytes,
}

impl Client {
    /// Reads the current version of an object.
    ///
    /// # Errors
    /// `Status` of code 404 if there is none.
    pub async fn get<T: Object>(&self, namespace: &str, name: &str) -> Result<T, Error> {
        object(&self.read(T::resource().path(namespace, name)).await?)
    }

    /// Reads the current metadata of an object of any kind.
    ///
    /// # Errors
    /// `Status` of code 404 if there is none.
    pub async fn get_metadata(
        &self,
        resource: &Resource,
        namespace: &str,
        name: &str,
    ) -> Result<api::ObjectMeta, Error> {
        metadata(&self.read(resource.path(namespace, name)).await?)
    }

    /// Lists the objects of a namespace, or of all namespaces if it is empty.
    ///
    /// # Errors
    /// `Status` of code 410 if the requested version or page has expired.
    pub async fn list<T: Object>(&self, namespace: &str, options: &ListOptions) -> Result<List<T>, Error> {
        self.list_held(codec::of::<T>(), namespace, options).await.map(|list| list.map(take))
    }

    /// Watches the objects of a namespace, or of all namespaces if it is empty.
    ///
    /// # Errors
    /// `Status` of code 410 if the requested version has expired: list again.
    pub async fn watch<T: Object>(&self, namespace: &str, options: &WatchOptions) -> Result<WatchStream<T>, Error> {
        self.watch_held(codec::of::<T>(), namespace, options, None).await.map(WatchStream::new)
    }

    /// Creates an object.
    ///
    /// # Errors
    /// `Status` of code 409 and reason `AlreadyExists` if its name is taken.
    pub async fn create<T: Object>(&self, new: &T) -> Result<T, Error> {
        let path = T::resource().path(new.namespace(), "");
        object(&self.change(ApiRequest::new(Method::POST, path, JSON, codec::json(new).into())).await?)
    }

    /// Replaces an object if it still has the version of `changed`.
    ///
    /// # Errors
    /// `Status` of code 409 if it has changed.
    pub async fn update<T: Object>(&self, changed: &T) -> Result<T, Error> {
        let path = T::resource().path(changed.namespace(), changed.name());
        object(&self.change(ApiRequest::new(Method::PUT, path, JSON, codec::json(changed).into())).await?)
    }

    /// Replaces an object's status if the object still has the version of `changed`.
    ///
    /// # Errors
    /// `Status` of code 409 if it has changed.
    pub async fn update_status<T: Object>(&self, changed: &T) -> Result<T, Error> {
        let path = T::resource().path(changed.namespace(), changed.name()) + "/" + Subresource::Status.name();
        object(&self.change(ApiRequest::new(Method::PUT, path, JSON, codec::status_json(changed).into())).await?)
    }

    /// Requests a token for the ServiceAccount `name`.
    ///
    /// # Errors
    /// `Status` of code 404 if the account, or the object to which the token is to be bound, does not exist.
    pub async fn create_token(
        &self,
        namespace: &str,
        name: &str,
        request: &TokenRequest,
    ) -> Result<TokenRequest, Error> {
        let path = ServiceAccount::resource().path(namespace, name) + "/" + Subresource::Token.name();
        let call = ApiRequest::new(Method::POST, path, JSON, request.to_json().into());
        // An extra token is harmless.
        TokenRequest::from_json(&self.change(ApiRequest { repeatable: true, ..call }).await?).map_err(malformed)
    }

    /// Merges `patch` into an object (RFC 7386). `metadata.uid` and `metadata.resourceVersion` in it are preconditions.
    ///
    /// # Errors
    /// `Status` of code 404 if there is none, 409 if a precondition does not hold.
    pub async fn patch_merge<T: Object, P: Serialize>(
        &self,
        namespace: &str,
        name: &str,
        patch: &P,
    ) -> Result<T, Error> {
        let path = T::resource().path(namespace, name);
        object(&self.change(ApiRequest::new(Method::PATCH, path, MERGE_PATCH, patch_json(patch)?)).await?)
    }

    /// Merges `patch` into an object's status.
    ///
    /// # Errors
    /// The same as those of [`Client::patch_merge`].
    pub async fn patch_status<T: Object, P: Serialize>(
        &self,
        namespace: &str,
        name: &str,
        patch: &P,
    ) -> Result<T, Error> {
        let path = T::resource().path(namespace, name) + "/" + Subresource::Status.name();
        object(&self.change(ApiRequest::new(Method::PATCH, path, MERGE_PATCH, patch_json(patch)?)).await?)
    }

    /// Deletes an object, or marks it for deletion if it has finalizers or a grace period.
    ///
    /// # Errors
    /// `Status` of code 404 if there is none, 409 if a precondition does not hold.
    pub async fn delete<T: Object>(&self, namespace: &str, name: &str, options: &DeleteOptions) -> Result<(), Error> {
        let path = T::resource().path(namespace, name);
        let repeatable = options.uid.is_some();
        let call = ApiRequest { repeatable, ..ApiRequest::new(Method::DELETE, path, JSON, delete_body(options)) };
        self.change(call).await.map(|_| ())
    }

    /// Performs a write.
    ///
    /// # Errors
    /// `Status` if it was refused, `Unreachable` if it had no effect; after any other error it may have taken effect.
    pub async fn perform(&self, write: &Write) -> Result<Written, Error> {
        written(self.change(request_for(write)).await?)
    }

    /// Like [`perform`](Self::perform), but in one of the leader's [`Rounds`](crate::fence::Rounds).
    pub(crate) async fn perform_in(&self, round: u64, write: &Write) -> Result<Written, Error> {
        let mut call = request_for(write);
        call.headers.insert(ROUND_HEADER, round.into());
        written(self.change(call).await?)
    }

    /// Type-erased [`Client::list`].
    pub(crate) fn list_held<'a>(
        &'a self,
        codec: &Arc<Codec>,
        namespace: &str,
        options: &ListOptions,
    ) -> BoxFuture<'a, Result<List<Erased>, Error>> {
        let path = codec.resource.path(namespace, "") + &options.query();
        let codec = Arc::clone(codec);
        Box::pin(async move {
            let page = self.read(path).await?;
            rt::cpu::count(rt::cpu::Work::DecodedByte, page.len());
            codec.list(&page)
        })
    }

    /// Type-erased [`Client::watch`]. `digest_at` asks for the [digest](Events::digest) at that revision.
    pub(crate) fn watch_held<'a>(
        &'a self,
        codec: &Arc<Codec>,
        namespace: &str,
        options: &WatchOptions,
        digest_at: Option<i64>,
    ) -> BoxFuture<'a, Result<Events, Error>> {
        let mut path = codec.resource.path(namespace, "") + &options.query();
        path.extend(digest_at.map(|revision| format!("&digestAt={revision}")));
        let (codec, idle_timeout) = (Arc::clone(codec), options.idle_timeout);
        Box::pin(async move { Ok(Events::new(self.lines(&path, idle_timeout).await?, codec)) })
    }
}

fn object<T: Object>(body: &[u8]) -> Result<T, Error> {
    (codec::of::<T>().object)(body).map(take).map_err(malformed)
}

fn metadata(body: &[u8]) -> Result<api::ObjectMeta, Error> {
    PartialObjectMetadata::from_json(body).map(|partial| partial.metadata).map_err(malformed)
}

fn written(body: Bytes) -> Result<Written, Error> {
    let BareVersion { metadata } = serde_json::from_slice(&body).map_err(malformed)?;
    let version = metadata.and_then(|metadata| metadata.resource_version);
    let resource_version = revision_of(version.as_deref().unwrap_or_default());
    Ok(Written { resource_version, body })
}

fn patch_json<P: Serialize>(patch: &P) -> Result<Bytes, Error> {
    let json = serde_json::to_vec(patch).map(Bytes::from);
    json.map_err(|error| Error::Unreachable(format!("cannot encode the object as JSON: {error}")))
}

/// The version in the metadata of an object or a Status.
#[derive(Deserialize)]
struct BareVersion {
    metadata: Option<VersionOf>,
}

#[derive(Deserialize)]
struct VersionOf {
    #[serde(rename = "resourceVersion")]
    resource_version: Option<String>,
}
