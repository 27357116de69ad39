//! Installs and upgrades an application, as Helm does.

use super::admin::post;
use super::hooks::Halt;
use super::{Admin, TICK, release, webhooks};
use crate::application::{Manifest, Placed};
use crate::causes;
use crate::course::{Cause, Defect};
use crate::hooks::{self, Events, INSTALL};
use crate::outcome::{Violation, Weakness};
use crate::three_way;
use crate::trials::RunError;
use crate::workload::Kind;
use crate::workload::containers::Version;
use api::core::v1::{PersistentVolumeClaim, Pod};
use api::patch::PatchKind;
use api::{ObjectExt, volume};
use client::{JSON, Method};
use rt::time::sleep;
use serde_json::{Value, json};
use simcluster::Component;
use std::collections::{BTreeMap, BTreeSet};

impl Admin {
    /// Creates the objects of a rendering, and waits until nothing changes any more. With `placing`, it stops that
    /// cluster's scheduler until a snapshot's pods have their nodes.
    pub(crate) async fn install(
        &self,
        version: Version,
        placing: Option<&simcluster::Cluster>,
    ) -> Result<(), RunError> {
        self.observer().expect_rendering(version);
        let objects = release::render(&self.model, version);
        let (configurations, others): (Vec<_>, Vec<_>) =
            objects.iter().partition(|it| webhooks::is_configuration(it.kind()));
        if others.iter().any(|it| hooks::is_hook(it)) {
            let is_given = |it: &&Manifest| it.origin.is_none() || it.kind() == "Namespace";
            self.create_all(&Vec::from_iter(others.iter().copied().filter(is_given)), &objects).await?;
        }
        if !self.run_install_hooks(&objects, INSTALL[0]).await? {
            return Ok(());
        }
        placing.into_iter().for_each(|processes| processes.stop(Component::Scheduler));
        self.create_all(&Vec::from_iter(others.into_iter().filter(|it| !hooks::is_hook(it))), &objects).await?;
        if let Some(processes) = placing {
            self.place().await?;
            processes.restart(Component::Scheduler);
        }
        if !self.run_install_hooks(&objects, INSTALL[1]).await? {
            return Ok(());
        }
        self.settle().await;
        // In a real installation, the first pods race with the webhooks that they serve, and usually win.
        self.create_all(&Vec::from_iter(configurations.into_iter().filter(|it| hooks::is_lasting(it))), &objects).await
    }

    /// Returns false if a hook never completes.
    async fn run_install_hooks(&self, objects: &[Manifest], event: &str) -> Result<bool, RunError> {
        match self.run_hooks(objects, event).await {
            Ok(()) => Ok(true),
            Err(Halt::Unfinished) => Ok(false),
            Err(Halt::Refused(hook, error)) => {
                Err(RunError::Refused { subject: hook.subject(), message: error.to_string() })
            }
        }
    }

    async fn create_all(&self, manifests: &[&Manifest], rendering: &[Manifest]) -> Result<(), RunError> {
        let mut previous = "";
        for manifest in manifests {
            // Controllers get time to create service accounts and to count quotas.
            if std::mem::replace(&mut previous, manifest.kind()) != manifest.kind() {
                sleep(TICK).await;
            }
            let mut object = manifest.object.clone();
            if manifest.autoscaler_among(rendering).is_some() {
                object["spec"]["replicas"] = manifest.replicas_among(rendering).into();
            }
            match post(&self.client, &manifest.resource().path(manifest.namespace(), ""), &object).await {
                Err(error) if !error.is_already_exists() => {
                    return Err(RunError::Refused { subject: manifest.subject(), message: error.to_string() });
                }
                Ok(()) | Err(_) => {}
            }
        }
        Ok(())
    }

    /// Binds pods, as they appear, to the nodes that they have in the snapshot.
    async fn place(&self) -> Result<(), RunError> {
        // The pods of a DaemonSet name their nodes themselves.
        let mut open: Vec<_> = self.model.application.placement.iter().filter(|it| it.kind != "DaemonSet").collect();
        self.observer().note_progress();
        while !open.is_empty() && !self.observer().is_stalled() {
            sleep(TICK).await;
            let unbound = self.observer().pods_on("");
            for (index, pod) in unbound {
                let workload = &self.model.workloads[index];
                let subject = &workload.subject;
                let fits = |it: &&Placed| {
                    (&it.kind, &it.namespace, &it.workload) == (&subject.kind, &subject.namespace, &subject.name)
                        && (workload.kind != Kind::StatefulSet || it.pod == pod.name())
                };
                if let Some(found) = open.iter().position(fits) {
                    self.bind(&pod, &open.remove(found).node).await?;
                }
            }
        }
        Ok(())
    }

    async fn bind(&self, pod: &Pod, node: &str) -> Result<(), client::Error> {
        for (_, claim) in volume::claims_of(pod) {
            let selected = json!({"metadata": {"annotations": {volume::SELECTED_NODE: node}}});
            match self.patch(&PersistentVolumeClaim::resource().path(pod.namespace(), &claim), &selected).await {
                // A pod without its claim does not come up, which is reported with the reason.
                Err(error) if error.is_not_found() => {}
                result => result?,
            }
        }
        let binding = json!({
            "apiVersion": "v1", "kind": "Binding", "metadata": {"name": pod.name()}, "target": {"name": node},
        });
        post(&self.client, &(Pod::resource().path(pod.namespace(), pod.name()) + "/binding"), &binding).await
    }

    /// Upgrades or rolls back to `new`, with its hooks for these events. Returns the refusals.
    pub(crate) async fn release(&self, old: &[Manifest], new: &[Manifest], [before, after]: Events) -> Vec<Defect> {
        let refusals_of = |halt| match halt {
            Halt::Refused(hook, error) => vec![self.refusal(hook, &error)],
            Halt::Unfinished => Vec::new(),
        };
        if let Err(halt) = self.run_hooks(new, before).await {
            return refusals_of(halt);
        }
        let (hooks, ordinary): (Vec<_>, Vec<_>) = new.iter().cloned().partition(hooks::is_hook);
        // A hook may have deleted the ordinary object of the same name, which is then created again.
        let twins = &paths(&hooks) & &paths(&ordinary);
        let old: Vec<_> = old.iter().filter(|it| !twins.contains(&it.path())).cloned().collect();
        let refusals = self.apply(&old, &ordinary).await;
        if !refusals.is_empty() {
            return refusals;
        }
        self.run_hooks(new, after).await.map_or_else(refusals_of, |()| Vec::new())
    }

    /// Creates and patches the objects of `new`, and then deletes those that only `old` has. Returns the refusals,
    /// after which nothing is deleted.
    pub(crate) async fn apply(&self, old: &[Manifest], new: &[Manifest]) -> Vec<Defect> {
        let mut refusals = Vec::new();
        let by_path: BTreeMap<_, _> = old.iter().map(|it| (it.path(), it)).collect();
        for manifest in new.iter().filter(|it| it.kind() != "Job" || self.model.is_scenario) {
            let result = match by_path.get(&manifest.path()) {
                Some(before) => self.update(before, manifest).await,
                None => self.create(manifest).await,
            };
            refusals.extend(result.err().map(|error| self.refusal(manifest, &error)));
        }
        if refusals.is_empty() {
            let remaining = paths(new);
            // Stand-ins and hooks are not part of the release.
            let is_deleted = |it: &&Manifest| {
                let is_kept = it.object["metadata"]["annotations"]["helm.sh/resource-policy"] == "keep";
                it.origin.is_some() && !hooks::is_hook(it) && !is_kept && !remaining.contains(&it.path())
            };
            for manifest in old.iter().filter(is_deleted) {
                refusals.extend(self.delete(&manifest.path()).await.err().map(|error| self.refusal(manifest, &error)));
            }
        }
        refusals
    }

    pub(super) async fn create(&self, manifest: &Manifest) -> Result<(), client::Error> {
        let collection = manifest.resource().path(manifest.namespace(), "");
        match self.send(Method::POST, &collection, JSON, &manifest.object).await {
            Err(error) if error.is_already_exists() => Ok(()),
            result => result.map(drop),
        }
    }

    async fn update(&self, old: &Manifest, new: &Manifest) -> Result<(), client::Error> {
        let workload = self.model.workloads.iter().position(|it| new.is(&it.subject));
        // Controllers change no field that a chart sets, except the replicas of workloads.
        if workload.is_none()
            && !self.model.is_scenario
            && (old.object == new.object || old.origin.is_none() || new.origin.is_none())
        {
            return Ok(());
        }
        let path = new.path();
        let live = match self.send(Method::GET, &path, JSON, &Value::Null).await {
            Err(error) if error.is_not_found() => return self.create(new).await,
            body => serde_json::from_slice(&body?).unwrap_or_default(),
        };
        let Some(patch) = three_way::patch(old, new, &live) else { return Ok(()) };
        // In a scenario, the size may come from an earlier step.
        if let Some(workload) = workload.filter(|_| !self.model.is_scenario) {
            self.check_replicas(workload, &live, &patch);
        }
        self.send(Method::PATCH, &path, PatchKind::Strategic.content_type(), &patch).await.map(drop)
    }

    /// Records it if a patch scales a workload below the size that its autoscaler wants.
    fn check_replicas(&self, index: usize, live: &Value, patch: &Value) {
        let workload = &self.model.workloads[index];
        let Some(applied) = patch["spec"].get("replicas").map(|it| it.as_u64().unwrap_or(1)) else { return };
        let size = live["spec"]["replicas"].as_u64().unwrap_or(1).min(workload.replicas.into());
        if applied < size {
            let mut observer = self.observer();
            observer.courses[index].reset_from = u32::try_from(size).ok();
            observer.note(Some(index), format!("the replicas of {} are set to {applied}", workload.subject));
        }
    }

    pub(crate) fn refusal(&self, manifest: &Manifest, error: &client::Error) -> Defect {
        let subject =
            self.model.subjects().position(|it| manifest.is(it)).unwrap_or_else(|| self.model.first_workload());
        let effect = format!("the API server refuses the change of {}", manifest.subject());
        let first = error.status().and_then(|status| status.details.causes.as_ref()?.first());
        let cause = causes::of_webhook(&self.observer(), &effect).unwrap_or_else(|| {
            let selected = subject.checked_sub(self.model.workloads.len()).map(|it| &self.model.services[it].workloads);
            let workload = selected.map_or(subject, |it| it.first().copied().unwrap_or(0));
            // The message of an invalid field can quote the whole object, and ends with the reason.
            let reason = first
                .and_then(|it| Some(format!("{}: {}", it.field.as_ref()?, it.message.as_ref()?.rsplit(": ").next()?)));
            let text = format!("{effect} ({})", reason.unwrap_or_else(|| error.to_string()));
            Cause { workload, weakness: Weakness::Immutable, text }
        });
        let field = first.and_then(|it| it.field.as_deref()).unwrap_or_default();
        let site = manifest.site(&field.replace('.', " "));
        let is_own = cause.weakness == Weakness::Immutable;
        let defect = Defect::new(subject, Violation::UpgradeRefused, cause);
        if is_own { defect.of(manifest.subject(), field, site) } else { defect }
    }
}

fn paths(objects: &[Manifest]) -> BTreeSet<String> {
    objects.iter().map(Manifest::path).collect()
}
