//! The administrator of an application: sends requests to any cluster, and waits for their effects.

use super::{RETRY_DELAY, TICK};
use crate::application::Machine;
use crate::observer::Observer;
use crate::state::MAX_WAIT;
use crate::workload::Model;
use api::ObjectExt;
use api::core::v1::{Node, Pod};
use bytes::Bytes;
use client::{Client, JSON, MERGE_PATCH, Method};
use rt::lock;
use rt::time::sleep;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

pub(crate) struct Admin {
    pub model: Arc<Model>,
    pub client: Client,
    pub observer: Arc<Mutex<Observer>>,
}

impl Admin {
    pub(crate) fn observer(&self) -> MutexGuard<'_, Observer> {
        lock(&self.observer)
    }

    /// Waits until every workload is complete, or nothing will change any more.
    pub(crate) async fn settle(&self) {
        self.observer().note_progress();
        loop {
            sleep(TICK).await;
            let observer = self.observer();
            if observer.is_settled() || observer.is_stalled() {
                return;
            }
        }
    }

    /// Waits until ready pods are available. Rollouts treat them as unavailable until `minReadySeconds` have passed.
    pub(crate) async fn await_availability(&self) {
        let waits = self.model.workloads.iter().filter_map(|it| it.spec()["minReadySeconds"].as_u64());
        sleep(TICK + Duration::from_secs(waits.max().unwrap_or(0)).min(MAX_WAIT)).await;
    }

    /// Adds a node's extended resources to its status.
    pub(crate) async fn advertise(&self, node: &Machine) -> Result<(), client::Error> {
        let extended: BTreeMap<_, _> = node.allocatable.iter().filter(|(name, _)| name.contains('/')).collect();
        if extended.is_empty() {
            return Ok(());
        }
        let status = json!({"status": {"capacity": extended, "allocatable": extended}});
        self.patch(&(Node::resource().path("", &node.name) + "/status"), &status).await
    }

    pub(crate) async fn set_cordoned(&self, node: &str, is_cordoned: bool) -> Result<(), client::Error> {
        let patch = json!({"spec": {"unschedulable": is_cordoned.then_some(true)}});
        self.patch(&Node::resource().path("", node), &patch).await
    }

    pub(crate) async fn evict(&self, pod: &Pod) -> Result<(), client::Error> {
        let eviction = json!({
            "apiVersion": "policy/v1", "kind": "Eviction", "metadata": {"name": pod.name()},
            "deleteOptions": {"preconditions": {"uid": pod.uid()}},
        });
        let path = Pod::resource().path(pod.namespace(), pod.name()) + "/eviction";
        // The drain has its own pause between attempts.
        let once = self.client.with_limits(Duration::from_secs(30), 1);
        post(&once, &path, &eviction).await
    }

    pub(crate) async fn delete(&self, path: &str) -> Result<(), client::Error> {
        match self.send(Method::DELETE, path, JSON, &json!({"propagationPolicy": "Background"})).await {
            Err(error) if error.is_not_found() => Ok(()),
            result => result.map(drop),
        }
    }

    pub(crate) async fn patch(&self, path: &str, patch: &Value) -> Result<(), client::Error> {
        self.send(Method::PATCH, path, MERGE_PATCH, patch).await.map(drop)
    }

    /// Sends a request, and repeats it while the servers or a webhook are down and may recover. Null is no body.
    pub(crate) async fn send(
        &self,
        method: Method,
        path: &str,
        content_type: &'static str,
        body: &Value,
    ) -> Result<Bytes, client::Error> {
        let body = if body.is_null() { Bytes::new() } else { body.to_string().into() };
        loop {
            let response = self.client.request(method.clone(), path, content_type, body.clone()).await;
            match response.and_then(|it| it.success()) {
                Err(error) if !error.is_refusal() && !self.observer().is_stalled() => sleep(RETRY_DELAY).await,
                result => return result,
            }
        }
    }
}

pub(crate) async fn post(client: &Client, path: &str, object: &Value) -> Result<(), client::Error> {
    client.request(Method::POST, path, JSON, object.to_string().into()).await?.success().map(drop)
}
