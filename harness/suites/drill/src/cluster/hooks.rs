//! Runs Helm's hooks in a cluster.

use super::{Admin, TICK, webhooks};
use crate::application::Manifest;
use crate::hooks::{self, Hook, INSTALL, Step};
use client::{JSON, Method};
use rt::time::sleep;
use serde_json::Value;

/// The reason why Helm gives up.
pub(super) enum Halt<'a> {
    Refused(&'a Manifest, Box<client::Error>),
    /// A Job or Pod never completes. The observer has it as the only incomplete workload.
    Unfinished,
}

impl Admin {
    /// Runs the hooks of one event.
    pub(super) async fn run_hooks<'a>(&self, objects: &'a [Manifest], event: &str) -> Result<(), Halt<'a>> {
        let is_install = INSTALL.contains(&event);
        // An installation creates namespaces first and webhooks last. A hook that would destroy data is reported from
        // the manifests, and not run.
        let is_run = |it: &&Manifest| match it.kind() {
            "Namespace" => false,
            "PersistentVolumeClaim" => is_install || !hooks::is_lasting(it),
            kind => !(is_install && webhooks::is_configuration(kind)),
        };
        let steps = hooks::steps(objects.iter().filter(is_run), event);
        self.observer().blocking_hook = None;
        if !steps.is_empty() {
            // Controllers get time to create service accounts.
            sleep(TICK).await;
        }
        for step in steps {
            match step {
                Step::Delete(manifest) => self.delete_hook(manifest).await?,
                Step::Create(manifest) => self.create_hook(manifest, event).await?,
            }
        }
        Ok(())
    }

    async fn create_hook<'a>(&self, manifest: &'a Manifest, event: &str) -> Result<(), Halt<'a>> {
        let workload = self.model.workloads.iter().position(|it| manifest.is(&it.subject));
        self.observer().note(workload, format!("Helm creates the {event} hook {}", manifest.subject()));
        self.create(manifest).await.map_err(|error| Halt::Refused(manifest, error.into()))?;
        if Hook::of(manifest).is_none_or(|hook| !hook.is_awaited) {
            return Ok(());
        }
        let has_succeeded = |status: &Value| status["phase"] == "Succeeded" || status["succeeded"].as_u64() > Some(0);
        if !self.await_object(manifest, |it| it.is_some_and(|it| has_succeeded(&it["status"]))).await {
            self.observer().blocking_hook = workload;
            return Err(Halt::Unfinished);
        }
        // The drills stand for the time after that limit.
        if manifest.object["spec"]["ttlSecondsAfterFinished"].is_number() {
            self.delete_hook(manifest).await?;
        }
        Ok(())
    }

    async fn delete_hook<'a>(&self, manifest: &'a Manifest) -> Result<(), Halt<'a>> {
        self.delete(&manifest.path()).await.map_err(|error| Halt::Refused(manifest, error.into()))?;
        // If the object stays, the pods that need its successor show that.
        self.await_object(manifest, |it| it.is_none()).await;
        Ok(())
    }

    /// Waits until a condition holds for an object or its absence. Returns false if nothing changes any more.
    async fn await_object(&self, manifest: &Manifest, holds: impl Fn(Option<Value>) -> bool) -> bool {
        self.observer().note_progress();
        while !self.observer().is_stalled() {
            let body = self.send(Method::GET, &manifest.path(), JSON, &Value::Null).await;
            if holds(body.ok().and_then(|it| serde_json::from_slice(&it).ok())) {
                return true;
            }
            sleep(TICK).await;
        }
        false
    }
}
