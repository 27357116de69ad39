//! A client for the objects of one resource, as plain JSON.
//!
//! Under faults, a request whose outcome is unknown is retried, and an effect of the first attempt counts as success.

use crate::context::Context;
use crate::failure::{Failure, Outcome};
use crate::request::{Sent, body};
use crate::watch::{Event, Watch};
use bytes::Bytes;
use client::{Error, Method};
use http::HeaderMap;
use http::header::{CONTENT_TYPE, HeaderValue};
use rt::time::sleep;
use serde_json::{Value, json};
use std::time::Duration;

/// The objects of a resource, in one namespace or in the cluster.
pub struct Objects<'a> {
    context: &'a Context,
    path: String,
}

/// The kinds of patches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Patch {
    /// A list of operations (RFC 6902).
    Json,
    /// A part of the object (RFC 7386).
    Merge,
    /// A part of the object whose lists are merged by key.
    Strategic,
    /// All fields that a manager wants to own: server-side apply.
    Apply,
}

impl Patch {
    fn content_type(self) -> &'static str {
        match self {
            Patch::Json => "application/json-patch+json",
            Patch::Merge => "application/merge-patch+json",
            Patch::Strategic => "application/strategic-merge-patch+json",
            Patch::Apply => "application/apply-patch+yaml",
        }
    }
}

impl<'a> Objects<'a> {
    pub(crate) fn new(context: &'a Context, api_version: &str, namespace: Option<&str>, plural: &str) -> Self {
        let root = if api_version.contains('/') { "/apis" } else { "/api" };
        let namespace = namespace.map(|namespace| format!("/namespaces/{namespace}")).unwrap_or_default();
        Self::at(context, format!("{root}/{api_version}{namespace}/{plural}"))
    }

    /// Returns the objects of the collection at a path.
    pub(crate) fn at(context: &'a Context, path: String) -> Self {
        Self { context, path }
    }

    /// Returns the path of the collection.
    pub fn path(&self) -> &str {
        &self.path
    }

    /// Creates an object and returns it as stored.
    ///
    /// # Errors
    /// Fails if the API refuses the request.
    pub async fn create(&self, new: &Value) -> Result<Value, Error> {
        let Sent { answer, again } = self.send(Method::POST, &self.path, JSON, new).await?;
        match (body(answer), new["metadata"]["name"].as_str()) {
            (Err(error), Some(name)) if again && error.is_already_exists() => self.get(name).await,
            (result, _) => result,
        }
    }

    /// Reads an object.
    ///
    /// # Errors
    /// Returns a `Status` error with code 404 if the object does not exist.
    pub async fn get(&self, name: &str) -> Result<Value, Error> {
        self.read(&format!("/{name}")).await
    }

    /// Reads a path relative to the collection, such as `/name/status` or `?labelSelector=a=b`.
    ///
    /// # Errors
    /// Fails if the API refuses the request.
    pub async fn read(&self, rest: &str) -> Result<Value, Error> {
        body(self.send(Method::GET, &format!("{}{rest}", self.path), JSON, &Value::Null).await?.answer)
    }

    /// Lists objects. `query` is empty, or begins with a question mark.
    ///
    /// # Errors
    /// Fails if the API refuses the request.
    pub async fn list(&self, query: &str) -> Result<Vec<Value>, Error> {
        match self.read(query).await?["items"].take() {
            Value::Array(items) => Ok(items),
            _ => Err(Error::Malformed("a list has no items".to_owned())),
        }
    }

    /// Replaces an object. `changed` must have its name, and may have its resource version.
    ///
    /// # Errors
    /// Returns a `Status` error with code 409 if the object has changed since it was read.
    pub async fn replace(&self, changed: &Value) -> Result<Value, Error> {
        self.replace_below("", changed).await
    }

    /// Replaces a subresource such as `status`, given as the whole object.
    ///
    /// # Errors
    /// Returns a `Status` error with code 409 if the object has changed since it was read.
    pub async fn replace_sub(&self, subresource: &str, changed: &Value) -> Result<Value, Error> {
        self.replace_below(&format!("/{subresource}"), changed).await
    }

    async fn replace_below(&self, rest: &str, changed: &Value) -> Result<Value, Error> {
        let name = changed["metadata"]["name"].as_str().unwrap_or_default();
        let path = format!("{}/{name}{rest}", self.path);
        let Sent { answer, again } = self.send(Method::PUT, &path, JSON, changed).await?;
        match body(answer) {
            Err(error) if again && error.is_conflict() => {
                let now = body(self.send(Method::GET, &path, JSON, &Value::Null).await?.answer)?;
                if has(&now, changed) { Ok(now) } else { Err(error) }
            }
            result => result,
        }
    }

    /// Reads an object, changes it and replaces it, retrying on conflict.
    ///
    /// # Errors
    /// Fails if the API refuses the request for a reason other than a conflict.
    pub async fn change(&self, name: &str, change: impl Fn(&mut Value)) -> Result<Value, Error> {
        self.change_sub(name, "", change).await
    }

    /// Like `change`, but for a subresource such as `status`.
    ///
    /// # Errors
    /// Fails if the API refuses the request for a reason other than a conflict.
    pub async fn change_sub(&self, name: &str, subresource: &str, change: impl Fn(&mut Value)) -> Result<Value, Error> {
        let rest = if subresource.is_empty() { String::new() } else { format!("/{subresource}") };
        loop {
            let mut object = self.read(&format!("/{name}{rest}")).await?;
            change(&mut object);
            match self.replace_below(&rest, &object).await {
                Err(error) if error.is_conflict() => sleep(Duration::from_millis(10)).await,
                result => return result,
            }
        }
    }

    /// Patches an object, or one of its subresources if `name` is `NAME/SUBRESOURCE`.
    ///
    /// # Errors
    /// Fails if the API refuses the request.
    pub async fn patch(&self, name: &str, kind: Patch, patch: &Value) -> Result<Value, Error> {
        let path = format!("{}/{name}", self.path);
        body(self.send(Method::PATCH, &path, kind.content_type(), patch).await?.answer)
    }

    /// Creates a subresource such as `eviction` or `binding`.
    ///
    /// # Errors
    /// Fails if the API refuses the request.
    pub async fn create_sub(&self, name: &str, subresource: &str, new: &Value) -> Result<Value, Error> {
        body(self.send(Method::POST, &format!("{}/{name}/{subresource}", self.path), JSON, new).await?.answer)
    }

    /// Deletes an object with the default options of its kind. Returns the response.
    ///
    /// # Errors
    /// Returns a `Status` error with code 404 if the object does not exist.
    pub async fn delete(&self, name: &str) -> Result<Value, Error> {
        self.delete_with(name, &json!({})).await
    }

    /// Deletes an object with these `DeleteOptions`, or without any if they are null. Returns the response.
    ///
    /// # Errors
    /// Returns a `Status` error with code 404 if the object does not exist.
    pub async fn delete_with(&self, name: &str, options: &Value) -> Result<Value, Error> {
        let Sent { answer, again } =
            self.send(Method::DELETE, &format!("{}/{name}", self.path), JSON, &delete_options(options)).await?;
        match body(answer) {
            Err(error) if again && error.is_not_found() => Ok(Value::Null),
            result => result,
        }
    }

    /// Deletes all objects that `query` selects, such as `?labelSelector=a=b`.
    ///
    /// # Errors
    /// Fails if the API refuses the request.
    pub async fn delete_all(&self, query: &str) -> Result<Value, Error> {
        self.delete_all_with(query, &json!({})).await
    }

    /// Like `delete_all`, but with these `DeleteOptions`.
    ///
    /// # Errors
    /// Fails if the API refuses the request.
    pub async fn delete_all_with(&self, query: &str, options: &Value) -> Result<Value, Error> {
        let path = format!("{}{query}", self.path);
        body(self.send(Method::DELETE, &path, JSON, &delete_options(options)).await?.answer)
    }

    /// Watches objects. `query` is empty or a list of parameters, such as `labelSelector=a=b&resourceVersion=7`.
    ///
    /// # Errors
    /// Returns a `Status` error with code 410 if the requested version has expired.
    pub async fn watch(&self, query: &str) -> Result<Watch<'a>, Error> {
        Watch::open(self.context, &self.path, query).await
    }

    /// Watches objects until an event satisfies `is`, and returns that event. `query` is as for [`Self::watch`]. `what`
    /// completes the message "timed out waiting for an event that".
    ///
    /// # Errors
    /// Fails if no such event arrives within `limit`, or the server reports an error.
    #[track_caller]
    pub fn wait_for_event(
        &self,
        query: &str,
        what: &str,
        limit: Duration,
        is: impl Fn(&Event) -> bool + Send + Sync,
    ) -> impl Future<Output = Outcome<Event>> + Send {
        let timed_out = Failure::from(format!("timed out waiting for an event that {what}"));
        async move { self.watch(query).await?.find(timed_out, limit, is).await }
    }

    /// Waits until an object exists and satisfies `is`. `what` completes the sentence "timed out waiting until NAME".
    ///
    /// # Errors
    /// Fails after `limit`; the message contains the last observed state.
    #[track_caller]
    pub fn wait_for(
        &self,
        name: &str,
        what: &str,
        limit: Duration,
        is: impl Fn(&Value) -> bool + Send + Sync,
    ) -> impl Future<Output = Outcome<Value>> + Send {
        let mut wait = self.context.wait(&format!("{name} {what}"), limit);
        async move {
            loop {
                let last = match self.get(name).await {
                    Ok(object) if is(&object) => return Ok(object),
                    Ok(object) => object,
                    Err(error) if error.is_not_found() => Value::Null,
                    Err(error) => return Err(error.into()),
                };
                wait.again_after(&last).await?;
            }
        }
    }

    /// Waits until an object does not exist or, if `uid` is not empty, has another UID.
    ///
    /// # Errors
    /// Fails if it still exists after `limit`.
    #[track_caller]
    pub fn wait_gone(&self, name: &str, uid: &str, limit: Duration) -> impl Future<Output = Outcome> + Send {
        let mut wait = self.context.wait(&format!("{name} is gone"), limit);
        async move {
            loop {
                let last = match self.get(name).await {
                    Ok(object) if uid.is_empty() || object["metadata"]["uid"] == uid => object,
                    Ok(_) => return Ok(()),
                    Err(error) if error.is_not_found() => return Ok(()),
                    Err(error) => return Err(error.into()),
                };
                wait.again_after(&last).await?;
            }
        }
    }

    /// Waits until the list that `query` selects satisfies the predicate `are`. `what` completes the message "timed out
    /// waiting until".
    ///
    /// # Errors
    /// Fails after `limit`; the message contains the last observed state.
    #[track_caller]
    pub fn wait_for_list(
        &self,
        query: &str,
        what: &str,
        limit: Duration,
        are: impl Fn(&[Value]) -> bool + Send + Sync,
    ) -> impl Future<Output = Outcome<Vec<Value>>> + Send {
        let mut wait = self.context.wait(what, limit);
        async move {
            loop {
                let items = self.list(query).await?;
                if are(&items) {
                    return Ok(items);
                }
                wait.again_after(&Value::Array(items)).await?;
            }
        }
    }

    async fn send(&self, method: Method, path: &str, kind: &'static str, content: &Value) -> Result<Sent, Error> {
        let mut headers = HeaderMap::new();
        let content = if content.is_null() {
            Bytes::new()
        } else {
            headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
            content.to_string().into()
        };
        self.context.send(method, path, headers, content).await
    }
}

const JSON: &str = "application/json";

fn delete_options(options: &Value) -> Value {
    if options.is_null() {
        return Value::Null;
    }
    let mut all = json!({"apiVersion": "v1", "kind": "DeleteOptions"});
    for (name, value) in options.as_object().into_iter().flatten() {
        all[name] = value.clone();
    }
    all
}

/// Returns whether `object` contains all of `wanted`, apart from the fields that every write changes.
fn has(object: &Value, wanted: &Value) -> bool {
    const CHANGING: [&str; 3] = ["resourceVersion", "generation", "managedFields"];
    match (object, wanted) {
        (Value::Object(object), Value::Object(wanted)) => wanted.iter().all(|(name, value)| {
            CHANGING.contains(&name.as_str()) || object.get(name).is_some_and(|found| has(found, value))
        }),
        (Value::Array(object), Value::Array(wanted)) => {
            object.len() == wanted.len() && object.iter().zip(wanted).all(|(object, wanted)| has(object, wanted))
        }
        _ => object == wanted,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_added_by_the_server_are_ignored() {
        let stored = json!({"metadata": {"resourceVersion": "8", "uid": "u"}, "spec": {"list": [{"a": 1, "b": 2}]}});
        assert!(has(&stored, &json!({"metadata": {"resourceVersion": "7"}, "spec": {"list": [{"a": 1}]}})));
        assert!(!has(&stored, &json!({"spec": {"list": [{"a": 2}]}})));
        assert!(!has(&stored, &json!({"spec": {"list": []}})));
        assert!(!has(&stored, &json!({"status": {}})));
    }
}
